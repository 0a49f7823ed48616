//! Tests the responses of a node without security: created resources are visible, and disabled features return errors.

use milena_base::ErrorCode;
use milena_protocol::create_acls_request::AclCreation;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::delete_acls_request::DeleteAclsFilter;
use milena_protocol::delete_topics_request::DeleteTopicState;
use milena_protocol::{
    CreateAclsRequest, CreateDelegationTokenRequest, CreateTopicsRequest, DeleteAclsRequest,
    DeleteTopicsRequest, DescribeAclsRequest, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, RenewDelegationTokenRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, Str,
};

use crate::node::NodeDir;
use crate::wire::Wire;

/// Enough topics that some would be missed if responses preceded the metadata update.
const TOPICS: usize = 100;

#[test]
fn a_client_finds_what_it_created_with_its_next_request() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for topic in (0..TOPICS).map(|at| Str::from(format!("topic-{at}"))) {
        let create = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: topic.clone(),
                num_partitions: 3,
                replication_factor: 1,
                ..CreatableTopic::default()
            }],
            timeout_ms: 30_000,
            ..CreateTopicsRequest::default()
        };
        assert_eq!(wire.call(&create, 7).topics[0].error_code, 0);
        for partition in 0..3 {
            assert_eq!(
                wire.list_offset(&topic, partition, -1).0,
                0,
                "{topic}-{partition}"
            );
        }
        let delete = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(topic.clone()),
                ..DeleteTopicState::default()
            }],
            timeout_ms: 30_000,
            ..DeleteTopicsRequest::default()
        };
        let Some(response) = wire.try_call(&delete, 6) else {
            panic!("{topic}: {}", node_dir.log())
        };
        assert_eq!(response.responses[0].error_code, 0);
        let unknown_topic = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(wire.list_offset(&topic, 0, -1).0, unknown_topic, "{topic}");
    }
    println!("created, found, deleted and not found: {TOPICS} topics");
}

#[test]
fn disabled_security_features_return_errors() {
    let node = NodeDir::new().start();
    let mut wire = Wire::connect(&node.address);
    let disabled = ErrorCode::SecurityDisabled.code();
    let response = wire.call(&DescribeAclsRequest::default(), 3);
    assert_eq!(
        (response.error_code, response.resources.len()),
        (disabled, 0)
    );
    let creations = vec![AclCreation::default(); 2];
    let response = wire.call(&CreateAclsRequest { creations }, 3);
    let codes: Vec<i16> = response.results.iter().map(|r| r.error_code).collect();
    assert_eq!(codes, [disabled, disabled]);
    let filters = vec![DeleteAclsFilter::default()];
    let response = wire.call(&DeleteAclsRequest { filters }, 3);
    assert_eq!(response.filter_results[0].error_code, disabled);

    let state = ErrorCode::IllegalSaslState.code();
    let response = wire.call(&SaslHandshakeRequest::default(), 1);
    assert_eq!(response.error_code, state);
    let response = wire.call(&SaslAuthenticateRequest::default(), 2);
    assert_eq!(response.error_code, state);

    let codes = [
        wire.call(&CreateDelegationTokenRequest::default(), 3)
            .error_code,
        wire.call(&RenewDelegationTokenRequest::default(), 2)
            .error_code,
        wire.call(&ExpireDelegationTokenRequest::default(), 2)
            .error_code,
        wire.call(&DescribeDelegationTokenRequest::default(), 3)
            .error_code,
    ];
    assert_eq!(
        codes,
        [ErrorCode::DelegationTokenRequestNotAllowed.code(); 4]
    );
}
