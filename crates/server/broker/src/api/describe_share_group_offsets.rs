//! DescribeShareGroupOffsets (KIP-932). v1: lag (KIP-1226).

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_coordinator::TopicAuthorizer;
use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic as RequestTopic;
use milena_protocol::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};
use milena_protocol::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, Failable, Str,
};

use super::{Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters};
use super::{remove_unauthorized, to_coordinator};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: DescribeShareGroupOffsetsRequest,
    out: &mut Outbox,
) -> Reply {
    if copied_id_bytes(&request) > broker.view.memory_budget().decoded_request_bytes() {
        return caller.reject(&request, ErrorCode::InvalidRequest);
    }

    // All offsets of a group are returned only once, for the reason given in `repeats`.
    let mut whole_groups = BTreeSet::new();
    request
        .groups
        .retain(|group| group.topics.is_some() || whole_groups.insert(group.group_id.clone()));

    let mut filters = ResponseFilters::default();
    // An unauthorized topic gets an error if the request names it. Otherwise it is omitted.
    let mut unauthorized: BTreeMap<Str, Vec<ResponseTopic>> = BTreeMap::new();
    for group in &mut request.groups {
        let Some(topics) = &mut group.topics else {
            continue;
        };
        let is_denied =
            |topic: &mut RequestTopic| caller.authorize_describe(&topic.topic_name).is_err();
        let denied = topics.extract_if(.., is_denied).map(unauthorized_topic);
        unauthorized
            .entry(group.group_id.clone())
            .or_default()
            .extend(denied);
    }
    let client = caller.clone();
    filters.add(move |response: &mut DescribeShareGroupOffsetsResponse| {
        let groups = response.groups.iter_mut();
        for group in groups.filter(|group| group.error_code == 0) {
            // Every entry is filtered: a request can name a group twice, with and without topics.
            group
                .topics
                .retain(|topic| client.may_describe(&topic.topic_name));
            group
                .topics
                .extend(unauthorized.remove(&group.group_id).unwrap_or_default());
        }
    });
    remove_unauthorized(
        caller,
        &mut request,
        |request| &mut request.groups,
        |response| &mut response.groups,
        |group| caller.authorize(Operation::Describe, Resource::Group(&group.group_id)),
        &mut filters,
    );
    to_coordinator(Action::Groups, caller, request, filters, out)
}

/// Each partition becomes a request to the share coordinator, with its own copy of the group's id.
fn copied_id_bytes(request: &DescribeShareGroupOffsetsRequest) -> usize {
    let mut bytes = 0;
    for group in &request.groups {
        for topic in group.topics.iter().flatten() {
            bytes += group.group_id.len() * topic.partitions.len();
        }
    }
    bytes
}

fn unauthorized_topic(topic: RequestTopic) -> ResponseTopic {
    let partitions = topic.partitions.into_iter().map(|partition_index| {
        let partition = DescribeShareGroupOffsetsResponsePartition {
            partition_index,
            ..Default::default()
        };
        DescribeShareGroupOffsetsResponsePartition {
            start_offset: -1,
            ..partition.failed(ErrorCode::TopicAuthorizationFailed)
        }
    });
    ResponseTopic {
        topic_name: topic.topic_name,
        partitions: partitions.collect(),
        ..Default::default()
    }
}
