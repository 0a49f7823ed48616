//! ShareAcknowledge (KIP-932). v2: lock renewal, and the lock duration in the response (KIP-1222).

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Now, TopicIdPartition};
use milena_protocol::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use milena_protocol::{ShareAcknowledgeRequest, ShareAcknowledgeResponse, Str};
use milena_share::{Acknowledgement, acknowledge_type};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::shares::PartitionAcks;
use crate::shares::ack_result::PartitionErrors;
use crate::shares::sessions::{FINAL_EPOCH, Member};
use crate::view::View;

/// The maximum length of a member id, which is that of a UUID.
const MEMBER_ID_CHARS_MAX: usize = 36;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ShareAcknowledgeRequest,
    out: &mut Outbox,
) -> Reply {
    let epoch = request.share_session_epoch;
    let checked = check_caller(broker, caller, &request.group_id, &request.member_id);
    let checked = checked.and_then(|member| {
        let session = broker.shares.sessions.acknowledge(&member, epoch);
        session.map_err(|code| (code, None)).map(|()| member)
    });
    let member = match checked {
        Ok(member) => member,
        Err((code, reason)) => {
            return caller.respond(&ShareAcknowledgeResponse {
                error_code: code.code(),
                error_message: reason.map(Into::into),
                ..ShareAcknowledgeResponse::default()
            });
        }
    };
    let batches = request.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| {
            let id = TopicIdPartition::new(topic.topic_id, partition.partition_index);
            let batches = partition.acknowledgement_batches.iter();
            let batches = batches.map(|batch| Acknowledgement {
                first: batch.first_offset,
                last: batch.last_offset,
                types: &batch.acknowledge_types,
            });
            (id, batches.collect())
        })
    });
    let (acks, errors) = validate_batches(caller, broker, batches.collect(), request.is_renew_ack);
    let callback_broker = broker.clone();
    let to = caller.to;
    let listener = caller.listener;
    let leaving_member = (epoch == FINAL_EPOCH).then(|| member.clone());
    let lock_ms = broker.shares.rules(&member.group).lock_ms();
    let callback = move |results: PartitionErrors, now: Now, out: &mut Outbox| {
        if let Some(member) = leaving_member {
            callback_broker.shares.remove_member(&member, now, out);
        }
        let mut response = build_response(&callback_broker.view, listener, &results);
        response.acquisition_lock_timeout_ms = lock_ms;
        out.reply(to, &response);
    };
    let shares = &broker.shares;
    shares.acknowledge(&member, acks, errors, Box::new(callback), caller.now, out);
    Reply::Parked
}

fn build_response(
    view: &View,
    listener: usize,
    results: &PartitionErrors,
) -> ShareAcknowledgeResponse {
    let mut response = ShareAcknowledgeResponse::default();
    let mut positions = BTreeMap::new();
    for (id, code) in results {
        let (leader, endpoint) = current_leader(view, listener, *id, *code);
        let mut data = PartitionData {
            partition_index: id.partition,
            error_code: code.code(),
            ..PartitionData::default()
        };
        if let Some((leader_id, leader_epoch)) = leader {
            data.current_leader = LeaderIdAndEpoch {
                leader_id,
                leader_epoch,
            };
        }
        if let Some((node_id, host, port, rack)) = endpoint {
            let mut nodes = response.node_endpoints.iter();
            if !nodes.any(|node| node.node_id == node_id) {
                response.node_endpoints.push(NodeEndpoint {
                    node_id,
                    host,
                    port,
                    rack,
                });
            }
        }
        let topics = &mut response.responses;
        let topic = *positions.entry(id.topic_id).or_insert_with(|| {
            topics.push(ShareAcknowledgeTopicResponse {
                topic_id: id.topic_id,
                partitions: Vec::new(),
            });
            topics.len() - 1
        });
        topics[topic].partitions.push(data);
    }
    response
}

/// Returns the member, after checking that share groups are enabled, the caller is authorized for the group, and the
/// group and member ids are valid.
pub(super) fn check_caller(
    broker: &Broker,
    caller: &Caller,
    group: &Option<Str>,
    member: &Option<Str>,
) -> Result<Member, (ErrorCode, Option<&'static str>)> {
    if broker.view.image().features.level("share.version") < 1 {
        return Err((ErrorCode::UnsupportedVersion, None));
    }
    let invalid = |reason| (ErrorCode::InvalidRequest, Some(reason));
    let group = group
        .as_ref()
        .ok_or(invalid("The request names no group."))?;
    let authorized = caller.authorize(Operation::Read, Resource::Group(group));
    authorized.map_err(|code| (code, None))?;
    let is_valid_id = |id: &&Str| !id.is_empty() && id.chars().count() <= MEMBER_ID_CHARS_MAX;
    let member = member.as_ref().filter(is_valid_id);
    let member = member.ok_or(invalid("The request names no member."))?;
    Ok(Member {
        group: group.detached(),
        id: member.detached(),
        principal: caller.principal.text().clone(),
    })
}

/// Removes the partitions of unknown or unauthorized topics.
pub(super) fn authorize_partitions(
    caller: &Caller,
    broker: &Broker,
    ids: Vec<TopicIdPartition>,
) -> (Vec<TopicIdPartition>, PartitionErrors) {
    let mut allowed = Vec::new();
    let mut denied = Vec::new();
    for id in ids {
        match authorize_partition(caller, broker, id) {
            Ok(()) => allowed.push(id),
            Err(code) => denied.push((id, code)),
        }
    }
    (allowed, denied)
}

fn authorize_partition(
    caller: &Caller,
    broker: &Broker,
    id: TopicIdPartition,
) -> Result<(), ErrorCode> {
    let name = broker.view.topic_name(id.topic_id);
    let name = name.ok_or(ErrorCode::UnknownTopicId)?;
    caller.authorize(Operation::Read, Resource::Topic(&name))
}

/// Removes acknowledgements that are invalid or refer to topics that the caller may not read.
pub(super) fn validate_batches<'a>(
    caller: &Caller,
    broker: &Broker,
    ack_batches: Vec<(TopicIdPartition, Vec<Acknowledgement<'a>>)>,
    is_renew: bool,
) -> (Vec<PartitionAcks<'a>>, PartitionErrors) {
    let mut acks = Vec::new();
    let mut errors = Vec::new();
    for (id, batches) in ack_batches {
        let authorized = authorize_partition(caller, broker, id);
        match authorized
            .and_then(|()| check_ack_batches(&batches, caller.version() >= 2 && is_renew))
        {
            Err(code) => errors.push((id, code)),
            Ok(()) if batches.is_empty() => {
                let image = broker.view.image();
                if image.topics.partition(id.topic_id, id.partition).is_none() {
                    errors.push((id, ErrorCode::UnknownTopicOrPartition));
                }
            }
            Ok(()) => acks.push(PartitionAcks { id, acks: batches }),
        }
    }
    (acks, errors)
}

fn check_ack_batches(batches: &[Acknowledgement<'_>], is_renew: bool) -> Result<(), ErrorCode> {
    let ack_type_max = if is_renew {
        acknowledge_type::RENEW
    } else {
        acknowledge_type::REJECT
    };
    let mut previous_last = -1;
    for batch in batches {
        let records = batch.last.checked_sub(batch.first);
        let has_type_per_record = records == Some(batch.types.len() as i64 - 1);
        let is_valid = batch.first <= batch.last
            && batch.first >= previous_last
            && batch.first >= 0
            && (batch.types.len() == 1 || has_type_per_record)
            && batch.types.iter().all(|t| (0..=ack_type_max).contains(t));
        if !is_valid {
            return Err(ErrorCode::InvalidRequest);
        }
        previous_last = batch.last;
    }
    Ok(())
}

type LeaderAndEpoch = Option<(i32, i32)>;
type Endpoint = Option<(i32, Str, i32, Option<Str>)>;

/// The partition's current leader, for a client that contacted the wrong broker.
pub(super) fn current_leader(
    view: &View,
    listener: usize,
    id: TopicIdPartition,
    code: ErrorCode,
) -> (LeaderAndEpoch, Endpoint) {
    let is_wrong_leader = matches!(
        code,
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
    );
    let image = view.image();
    let partition = image.topics.partition(id.topic_id, id.partition);
    let Some(partition) = partition.filter(|_| is_wrong_leader) else {
        return (None, None);
    };
    let broker = image.cluster.broker(partition.leader);
    let endpoint = broker.and_then(|broker| {
        let endpoint = broker.listeners.get(view.listener_name(listener))?;
        let port = i32::from(endpoint.port);
        let host = endpoint.host.clone();
        Some((broker.id.0, host, port, broker.rack.clone()))
    });
    (Some((partition.leader.0, partition.leader_epoch)), endpoint)
}
