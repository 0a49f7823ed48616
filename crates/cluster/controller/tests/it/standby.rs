//! A controller that is not active rejects every request in a way that makes its sender look for the active one.

use milena_base::ErrorCode;
use milena_controller::ControllerRequest;
use milena_metadata::MetadataVersion;
use milena_protocol::*;

use super::harness::Harness;

#[test]
fn a_broker_recognizes_the_rejection_of_each_of_its_requests() {
    let create = CreateTopicsRequest {
        topics: vec![Default::default()],
        ..Default::default()
    };
    let requests: [ControllerRequest; 7] = [
        BrokerRegistrationRequest::default().into(),
        BrokerHeartbeatRequest::default().into(),
        ControllerRegistrationRequest::default().into(),
        AllocateProducerIdsRequest::default().into(),
        AlterPartitionRequest::default().into(),
        AssignReplicasToDirsRequest::default().into(),
        create.into(),
    ];
    let mut harness = Harness::new(MetadataVersion::LATEST_PRODUCTION, "", 1);
    harness.elect();
    assert_eq!(harness.controller.active_epoch(), Some(1));
    harness.controller.on_resigned(None);
    for request in requests {
        let other_error = request.error_response(ErrorCode::InvalidRequest, 0);
        assert!(!other_error.is_not_controller(), "{request:?}");
        let decision = harness.send(request.clone(), 0);
        assert_eq!(decision.records, []);
        assert!(
            decision.response.unwrap().is_not_controller(),
            "{request:?}"
        );
    }
}
