//! Detects that a connection between nodes has reached the wrong peer. A host name can resolve to an old address for a
//! while, and another node can have that address by then.
//!
//! ApiVersions v5 names the expected cluster and node, and any other peer rejects it (KIP-1242). An older peer, or one
//! whose node id is unknown, can be recognized only by its errors. These also occur during a leader change, so they
//! only make the link connect again, which resolves the name again.

use std::time::Duration;

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::{
    AddPartitionsToTxnRequest, AlterPartitionRequest, ApiKey, BeginQuorumEpochRequest,
    BrokerHeartbeatRequest, BrokerRegistrationRequest, EnvelopeRequest, FetchRequest, Str,
    VoteRequest, WriteTxnMarkersRequest,
};

use crate::{CallError, RawResponse};

/// The first ApiVersions version with the cluster id and the node id.
pub(crate) const VERIFYING_VERSION: i16 = 5;
/// Errors close only a connection that is at least this old, so that they cannot cause a flood of connections.
pub(crate) const UNVERIFIED_AGE_MIN: Duration = Duration::from_secs(5);

/// The errors of a node that does not have the role for which it was contacted.
const WRONG_PEER_ERRORS: [ErrorCode; 7] = [
    ErrorCode::InconsistentClusterId,
    ErrorCode::InvalidVoterKey,
    ErrorCode::NotController,
    ErrorCode::NotCoordinator,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::UnknownTopicId,
    ErrorCode::UnknownTopicOrPartition,
];

/// The node that a link must reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedPeer {
    pub cluster_id: Str,
    /// `None` for a bootstrap server, which can be any node.
    pub node: Option<BrokerId>,
}

/// Whether a response has only errors that a wrong peer would return.
pub(crate) fn suggests_wrong_peer(api: ApiKey, response: RawResponse) -> bool {
    let is_sign = |code: &i16| WRONG_PEER_ERRORS.iter().any(|error| error.code() == *code);
    let codes = error_codes(api, response).unwrap_or_default();
    !codes.is_empty() && codes.iter().all(is_sign)
}

/// The top-level error of a response, or else the error code of each partition.
fn error_codes(api: ApiKey, response: RawResponse) -> Result<Vec<i16>, CallError> {
    macro_rules! codes {
        ($request:ty, $topics:ident) => {{
            let response = response.decode::<$request>()?;
            let partitions = response.$topics.iter().flat_map(|it| &it.partitions);
            match response.error_code {
                0 => partitions.map(|partition| partition.error_code).collect(),
                code => vec![code],
            }
        }};
    }
    Ok(match api {
        ApiKey::Fetch => codes!(FetchRequest, responses),
        ApiKey::Vote => codes!(VoteRequest, topics),
        ApiKey::BeginQuorumEpoch => codes!(BeginQuorumEpochRequest, topics),
        ApiKey::AlterPartition => codes!(AlterPartitionRequest, topics),
        ApiKey::BrokerHeartbeat => vec![response.decode::<BrokerHeartbeatRequest>()?.error_code],
        ApiKey::BrokerRegistration => {
            vec![response.decode::<BrokerRegistrationRequest>()?.error_code]
        }
        ApiKey::Envelope => vec![response.decode::<EnvelopeRequest>()?.error_code],
        ApiKey::WriteTxnMarkers => {
            let markers = response.decode::<WriteTxnMarkersRequest>()?.markers;
            let topics = markers.iter().flat_map(|marker| &marker.topics);
            let partitions = topics.flat_map(|topic| &topic.partitions);
            partitions.map(|partition| partition.error_code).collect()
        }
        ApiKey::AddPartitionsToTxn => {
            let response = response.decode::<AddPartitionsToTxnRequest>()?;
            let transactions = response.results_by_transaction.iter();
            let topics = transactions.flat_map(|it| &it.topic_results);
            let partitions = topics.flat_map(|topic| &topic.results_by_partition);
            partitions.map(|it| it.partition_error_code).collect()
        }
        _ => Vec::new(),
    })
}
