//! The human-readable description of a topology (KIP-1331). Apache Kafka passes it to a plugin. Milena stores the
//! request in the topology record, and requests the description from a member if it is missing.

use std::time::Duration;

use bytes::Bytes;
use milena_base::{ApiError, ErrorCode, Now, Standing, exponential_backoff};
use milena_protocol::streams_group_describe_response as response;
use milena_protocol::streams_group_topology_description_update_request as request;
use milena_protocol::{
    Str, StreamsGroupTopologyDescriptionUpdateRequest, decode_versioned, encode_versioned,
};

use crate::kind::{reject, unknown_member_error};
use crate::record::{GroupRecord, RecordedTopology, StreamsRecord};
use crate::streams::group::StreamsGroup;
use crate::streams::soft_state::{DescriptionRequestBackoff, StreamsGroups};
use crate::streams::topology::Topology;

const VERSION: i16 = 0;
/// Kafka's node type codes.
const SOURCE_NODE: i8 = 1;
const PROCESSOR_NODE: i8 = 2;
const SINK_NODE: i8 = 3;

/// The initial backoff before the description is requested again. It doubles, up to an hour.
const RETRY_BACKOFF: Duration = Duration::from_secs(30);
const RETRY_BACKOFF_MAX: Duration = Duration::from_hours(1);

impl StreamsGroups {
    /// Whether this member should send the description. It is requested from one member at a time.
    pub(crate) fn should_request_description(
        &mut self,
        group_id: &Str,
        topology: &Topology,
        now: Now,
    ) -> bool {
        if topology.record.description.is_some() {
            return false;
        }
        let epoch = topology.epoch();
        let requests = &mut self.soft_state_mut(group_id).description_backoff;
        let previous = requests
            .as_ref()
            .filter(|requests| requests.topology_epoch == epoch);
        if previous.is_some_and(|requests| now.mono < requests.retry_at) {
            return false;
        }
        let attempts = previous.map_or(0, |requests| requests.attempts + 1);
        let backoff = exponential_backoff(RETRY_BACKOFF, attempts, RETRY_BACKOFF_MAX);
        *requests = Some(DescriptionRequestBackoff {
            topology_epoch: epoch,
            attempts,
            retry_at: now.mono + backoff,
        });
        true
    }

    /// The record that holds the description. `group` is committed.
    pub(crate) fn description_record(
        &self,
        group: &StreamsGroup,
        request: &StreamsGroupTopologyDescriptionUpdateRequest,
    ) -> Result<GroupRecord, ApiError> {
        let id = &request.member_id;
        if !group.members.contains_key(id) {
            return unknown_member_error(id, &group.id);
        }
        let topology = group.topology.as_ref();
        let topology = topology.filter(|it| it.epoch() == request.topology_epoch);
        let Some(topology) = topology else {
            let current = group.topology.as_ref().map_or(-1, |it| it.epoch());
            let reason = format!(
                "Topology epoch {} does not match the group's current topology epoch {current}.",
                request.topology_epoch
            );
            return reject(ErrorCode::StreamsInvalidTopologyEpoch, reason);
        };
        validate(&request.topology_description)?;
        let description_only = StreamsGroupTopologyDescriptionUpdateRequest {
            topology_description: request.topology_description.clone(),
            ..Default::default()
        };
        let too_large_error = || ApiError {
            code: ErrorCode::StreamsTopologyDescriptionUpdateFailed,
            message: Some("The topology description is too large to be kept.".to_owned()),
        };
        let description =
            encode_versioned(&description_only, VERSION).map_err(|_| too_large_error())?;
        let previous_bytes = topology.record.description.as_ref().map_or(0, Bytes::len);
        let growth = description.len().saturating_sub(previous_bytes);
        // An application runs without its description.
        self.config
            .memory
            .check_growth(growth, Standing::Newcomer)
            .map_err(|_| too_large_error())?;
        let record = RecordedTopology {
            description: Some(description),
            ..topology.record.clone()
        };
        let bytes = record.encode().map_err(|_| too_large_error())?.len();
        if bytes <= self.config.batch_bytes_max {
            Ok(group.record(StreamsRecord::Topology(Some(record))))
        } else {
            Err(too_large_error())
        }
    }
}

fn validate(description: &request::TopologyDescription) -> Result<(), ApiError> {
    let mut nodes = description.subtopologies.iter().flat_map(|it| &it.nodes);
    if let Some(node) = nodes.find(|node| !(SOURCE_NODE..=SINK_NODE).contains(&node.node_type)) {
        let reason = format!("Unknown topology node type: {}", node.node_type);
        return reject(ErrorCode::InvalidRequest, reason);
    }
    let mut stores = description.global_stores.iter();
    let is_valid = |store: &request::TopologyDescriptionGlobalStore| {
        (store.source.node_type, store.processor.node_type) == (SOURCE_NODE, PROCESSOR_NODE)
    };
    if stores.all(is_valid) {
        Ok(())
    } else {
        reject(
            ErrorCode::InvalidRequest,
            "Global store must be composed of a source and a processor node.",
        )
    }
}

/// Returns `None` if a later release wrote the description in an unknown format.
pub(crate) fn read(description: &Bytes) -> Option<response::TopologyDescription> {
    let decoded = decode_versioned::<StreamsGroupTopologyDescriptionUpdateRequest>(description);
    let description = decoded.ok()?.0.topology_description;
    let subtopologies = description.subtopologies.into_iter().map(|it| {
        let nodes = it.nodes.into_iter().map(describe_node).collect();
        response::TopologyDescriptionSubtopology {
            subtopology_id: it.subtopology_id,
            nodes,
        }
    });
    let stores = description.global_stores.into_iter();
    let stores = stores.map(|store| response::TopologyDescriptionGlobalStore {
        source: describe_node(store.source),
        processor: describe_node(store.processor),
    });
    Some(response::TopologyDescription {
        subtopologies: subtopologies.collect(),
        global_stores: stores.collect(),
    })
}

fn describe_node(node: request::TopologyDescriptionNode) -> response::TopologyDescriptionNode {
    response::TopologyDescriptionNode {
        name: node.name,
        node_type: node.node_type,
        source_topics: node.source_topics,
        sink_topic: node.sink_topic,
        stores: node.stores,
        successors: node.successors,
    }
}
