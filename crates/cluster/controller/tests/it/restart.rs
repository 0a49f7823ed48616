//! A broker registers after its earlier process was killed.

use milena_base::{ErrorCode, Uuid};
use milena_metadata::MetadataVersion;
use milena_protocol::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, BrokerRegistrationResponse, Str,
    broker_registration_request::{Feature, Listener},
};

use super::harness::{CLUSTER_ID, Harness, response_of};

fn register(harness: &mut Harness, incarnation: u64) -> BrokerRegistrationResponse {
    register_at(harness, incarnation, 9092, 1)
}

fn register_at(
    harness: &mut Harness,
    incarnation: u64,
    port: u16,
    directory: u64,
) -> BrokerRegistrationResponse {
    let supported = milena_metadata::supported_features();
    let features = supported.iter();
    let request = BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: Str::from_static(CLUSTER_ID),
        incarnation_id: Uuid::from_parts(1, incarnation),
        features: features
            .map(|(name, range)| Feature {
                name: Str::from(*name),
                min_supported_version: range.min,
                max_supported_version: range.max,
            })
            .collect(),
        listeners: vec![Listener {
            name: Str::from_static("PLAINTEXT"),
            host: Str::from_static("here"),
            port,
            ..Listener::default()
        }],
        log_dirs: vec![Uuid::from_parts(1 << 20, directory)],
        previous_broker_epoch: -1,
        ..BrokerRegistrationRequest::default()
    };
    response_of(harness.send(request, 4))
}

/// A controller and a broker that sends heartbeats.
fn alive() -> (Harness, BrokerRegistrationResponse) {
    let mut harness = Harness::new(MetadataVersion::LATEST_PRODUCTION, "", 1);
    harness.elect();
    let first = register(&mut harness, 1);
    assert_eq!(first.error_code, 0);
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: first.broker_epoch,
        current_metadata_offset: harness.end.0 - 1,
        ..BrokerHeartbeatRequest::default()
    };
    harness.send(heartbeat, 1);
    (harness, first)
}

/// Whether a registration is refused because another process seems to be alive.
fn is_duplicate(response: &BrokerRegistrationResponse) -> bool {
    response.error_code == ErrorCode::DuplicateBrokerRegistration.code()
}

#[test]
fn a_node_does_not_wait_for_the_session_of_its_own_earlier_process() {
    let (mut harness, first) = alive();
    // From another address, this may be a second broker with the same id.
    let other = register(&mut harness, 2);
    assert!(is_duplicate(&other));
    harness.is_local = true;
    let next = register(&mut harness, 3);
    assert_eq!(next.error_code, 0);
    assert!(next.broker_epoch > first.broker_epoch);
}

#[test]
fn a_disconnected_process_is_replaced_by_one_with_the_same_address_and_disk() {
    let (mut harness, _) = alive();
    assert!(is_duplicate(&register(&mut harness, 2)));
    harness.previous_disconnected = true;
    assert!(is_duplicate(&register_at(&mut harness, 2, 9093, 1)));
    assert!(is_duplicate(&register_at(&mut harness, 2, 9092, 2)));
    assert_eq!(register(&mut harness, 2).error_code, 0);
}
