//! Detects that a connection between nodes has reached the wrong peer. A host name can resolve to an old address for a
//! while, and another node can have that address by then.
//!
//! ApiVersions v5 names the expected cluster and node, and any other peer rejects it (KIP-1242). That is not enough: an
//! older peer lacks this version, Apache Kafka ignores the ids before a SASL login, and the id of a bootstrap server is
//! unknown. A link therefore also samples its responses. If they keep showing the errors of a node that lacks the
//! expected role, it connects again, which resolves the name again.

use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant};
use milena_protocol::{
    AddPartitionsToTxnRequest, AlterPartitionRequest, ApiKey, BeginQuorumEpochRequest,
    BrokerHeartbeatRequest, BrokerRegistrationRequest, EnvelopeRequest, FetchRequest,
    ListOffsetsRequest, ProduceRequest, ReadShareGroupStateRequest, Str, VoteRequest,
    WriteShareGroupStateRequest, WriteTxnMarkersRequest,
};

use crate::{CallError, RawResponse};

/// The first ApiVersions version with the cluster id and the node id.
pub(crate) const VERIFYING_VERSION: i16 = 5;
/// A leader change causes the same errors as a wrong peer, but not for this long.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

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

/// The samples of one connection.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    next_at: Instant,
    was_suspect: bool,
}

impl Samples {
    /// Inspects a response if a sample is due. Returns true if it and the previous sample suggest a wrong peer.
    pub fn is_wrong_peer(&mut self, api: ApiKey, response: &RawResponse, now: Instant) -> bool {
        if now < self.next_at {
            return false;
        }
        self.next_at = now + SAMPLE_INTERVAL;
        let is_suspect = suggests_wrong_peer(api, response.clone());
        std::mem::replace(&mut self.was_suspect, is_suspect) && is_suspect
    }
}

/// Whether a response has only errors that a wrong peer would return.
fn suggests_wrong_peer(api: ApiKey, response: RawResponse) -> bool {
    let is_sign = |code: &i16| WRONG_PEER_ERRORS.iter().any(|error| error.code() == *code);
    let codes = error_codes(api, response).unwrap_or_default();
    !codes.is_empty() && codes.iter().all(is_sign)
}

/// The top-level error of a response, or else the error code of each partition.
fn error_codes(api: ApiKey, response: RawResponse) -> Result<Vec<i16>, CallError> {
    macro_rules! partition_codes {
        ($topics:expr, $partitions:ident) => {{
            let partitions = $topics.into_iter().flat_map(|topic| topic.$partitions);
            partitions.map(|partition| partition.error_code).collect()
        }};
    }
    macro_rules! codes {
        ($request:ty, $topics:ident) => {{
            let response = response.decode::<$request>()?;
            match response.error_code {
                0 => partition_codes!(response.$topics, partitions),
                code => vec![code],
            }
        }};
    }
    Ok(match api {
        ApiKey::Fetch => codes!(FetchRequest, responses),
        ApiKey::Vote => codes!(VoteRequest, topics),
        ApiKey::BeginQuorumEpoch => codes!(BeginQuorumEpochRequest, topics),
        ApiKey::AlterPartition => codes!(AlterPartitionRequest, topics),
        ApiKey::Produce => {
            let topics = response.decode::<ProduceRequest>()?.responses;
            partition_codes!(topics, partition_responses)
        }
        ApiKey::ListOffsets => {
            let topics = response.decode::<ListOffsetsRequest>()?.topics;
            partition_codes!(topics, partitions)
        }
        ApiKey::ReadShareGroupState => {
            let topics = response.decode::<ReadShareGroupStateRequest>()?.results;
            partition_codes!(topics, partitions)
        }
        ApiKey::WriteShareGroupState => {
            let topics = response.decode::<WriteShareGroupStateRequest>()?.results;
            partition_codes!(topics, partitions)
        }
        ApiKey::BrokerHeartbeat => vec![response.decode::<BrokerHeartbeatRequest>()?.error_code],
        ApiKey::BrokerRegistration => {
            vec![response.decode::<BrokerRegistrationRequest>()?.error_code]
        }
        ApiKey::Envelope => vec![response.decode::<EnvelopeRequest>()?.error_code],
        ApiKey::WriteTxnMarkers => {
            let markers = response.decode::<WriteTxnMarkersRequest>()?.markers;
            let topics = markers.into_iter().flat_map(|marker| marker.topics);
            partition_codes!(topics, partitions)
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
