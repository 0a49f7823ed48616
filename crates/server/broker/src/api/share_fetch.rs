//! ShareFetch (KIP-932). v2: a strict record limit, and lock renewal (KIP-1206, KIP-1222).
//!
//! A request first applies its acknowledgements, then fetches. The response lists the acquired offset ranges next to
//! the records.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_auth::TopicAccess;
use milena_base::{ErrorCode, HeldBytes, Now, TopicIdPartition, Uuid};
use milena_protocol::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use milena_protocol::{Records, ShareFetchRequest, ShareFetchResponse};
use milena_share::Acknowledgement;

use super::fetch::{POLL_INTERVAL, SMALL_FETCH_BYTES_MAX};
use super::share_acknowledge::{
    authorize_partitions, check_caller, current_leader, validate_batches,
};
use super::{Broker, Caller, Outbox, Reply};
use crate::events::reply::ReplyTo;
use crate::remote_reads::reads::share_cached_bytes;
use crate::shares::ack_result::PartitionErrors;
use crate::shares::sessions::{FINAL_EPOCH, INITIAL_EPOCH, Member, SessionUpdate};
use crate::shares::waiting_fetch::{ShareFetchParameters, ShareFetchResult};
use crate::view::quotas::{ClientQuota, QuotaKind};

/// The memory of a partition in a waiting fetch, which keeps its own list even after its session has ended.
const PARTITION_BYTES: usize = 64;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ShareFetchRequest,
    out: &mut Outbox,
) -> Reply {
    let checked = check_caller(broker, caller, &request.group_id, &request.member_id);
    let member = match checked {
        Ok(member) => member,
        Err((code, reason)) => return reject(caller, code, reason),
    };
    if let Some(reason) = validation_error(&request) {
        return reject(caller, ErrorCode::InvalidRequest, Some(reason));
    }
    let session_change = SessionUpdate {
        epoch: request.share_session_epoch,
        added: &added_partitions(&request),
        forgotten: &forgotten_partitions(&request),
        connection: caller.to.connection,
        requests_records: request.max_records > 0,
    };
    let partitions = match broker.shares.sessions.apply_fetch(&member, &session_change) {
        Ok(partitions) => partitions,
        Err(code @ ErrorCode::ShareSessionLimitReached) => {
            let until = caller.now.mono + max_wait(&request);
            let reply = reject(caller, code, None);
            broker.waiting.delay_reply(caller.to, reply, until, out);
            return Reply::Parked;
        }
        Err(code) => return reject(caller, code, None),
    };
    let fetch = Fetch::new(broker, caller, &request, member, partitions);
    if !has_acknowledgements(&request) {
        fetch.fetch_records(Vec::new(), caller.now, out);
        return Reply::Parked;
    }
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
    let member = fetch.member.clone();
    let callback =
        Box::new(move |results, now, out: &mut Outbox| fetch.fetch_records(results, now, out));
    let shares = &broker.shares;
    shares.acknowledge(&member, acks, errors, callback, caller.now, out);
    Reply::Parked
}

fn has_acknowledgements(request: &ShareFetchRequest) -> bool {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| !partition.acknowledgement_batches.is_empty())
}

fn validation_error(request: &ShareFetchRequest) -> Option<&'static str> {
    if request.is_renew_ack && requests_records(request) {
        Some("A request that renews locks must not fetch records.")
    } else if request.max_records < 0 || !matches!(request.share_acquire_mode, 0 | 1) {
        Some("MaxRecords is negative, or ShareAcquireMode is unknown.")
    } else if request.share_session_epoch == INITIAL_EPOCH && has_acknowledgements(request) {
        Some("A request that opens a session must not contain acknowledgements.")
    } else {
        None
    }
}

fn requests_records(request: &ShareFetchRequest) -> bool {
    let limits = [
        request.max_bytes,
        request.min_bytes,
        request.max_records,
        request.max_wait_ms,
    ];
    limits.iter().any(|number| *number != 0)
}

fn max_wait(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(request.max_wait_ms.max(0) as u64)
}

fn reject(caller: &Caller, code: ErrorCode, reason: Option<&'static str>) -> Reply {
    caller.respond(&ShareFetchResponse {
        error_code: code.code(),
        error_message: reason.map(Into::into),
        ..ShareFetchResponse::default()
    })
}

fn added_partitions(request: &ShareFetchRequest) -> Vec<TopicIdPartition> {
    let all = request.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|p| TopicIdPartition::new(topic.topic_id, p.partition_index))
    });
    all.collect()
}

fn forgotten_partitions(request: &ShareFetchRequest) -> Vec<TopicIdPartition> {
    let all = request.forgotten_topics_data.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|index| TopicIdPartition::new(topic.topic_id, *index))
    });
    all.collect()
}

/// A fetch that waits for its acknowledgements to be stored, or for records.
struct Fetch {
    broker: Broker,
    to: ReplyTo,
    listener: usize,
    member: Member,
    partitions: Vec<TopicIdPartition>,
    errors: PartitionErrors,
    parameters: ShareFetchParameters,
    /// The member's quota, if it has one.
    quota: Option<ClientQuota>,
    session_epoch: i32,
    /// `None` if the pool for parked fetches has no room.
    held_bytes: Option<HeldBytes>,
}

impl Fetch {
    fn new(
        broker: &Broker,
        caller: &Caller,
        request: &ShareFetchRequest,
        member: Member,
        partitions: Vec<TopicIdPartition>,
    ) -> Fetch {
        let bytes = partitions.len() * PARTITION_BYTES;
        let held_bytes = broker.view.pools.parked_fetches.try_hold(bytes);
        let held_bytes = held_bytes.map(|it| it.held_by_if_scarce(caller.client_id()));
        let mut wait = max_wait(request);
        if held_bytes.is_none() && bytes > SMALL_FETCH_BYTES_MAX {
            wait = wait.min(POLL_INTERVAL);
        }

        let (partitions, errors) = authorize_partitions(caller, broker, partitions);
        for of_topic in partitions.chunk_by(|a, b| a.topic_id == b.topic_id) {
            caller.record_access(of_topic[0].topic_id, TopicAccess::Read);
        }
        let quota = broker.view.quotas.find(QuotaKind::FetchBytes, caller);
        let quota_bytes_max = quota
            .as_ref()
            .map(|s| broker.view.quotas.fetch_bytes_max(s));
        let max_bytes = (request.max_bytes.max(0) as usize)
            .min(broker.view.settings.fetch_bytes_max)
            .min(quota_bytes_max.unwrap_or(usize::MAX));
        let parameters = ShareFetchParameters {
            caller: caller.for_parking(),
            member: member.id.clone(),
            connection: caller.to.connection,
            records_max: i64::from(request.max_records),
            batch_size: i64::from(request.batch_size.max(1)),
            is_record_limit_strict: request.share_acquire_mode == 1,
            min_bytes: (request.min_bytes.max(0) as usize).min(max_bytes),
            max_bytes,
            deadline: caller.now.mono + wait,
        };
        Fetch {
            broker: broker.clone(),
            to: caller.to,
            listener: caller.listener,
            member,
            partitions,
            errors,
            parameters,
            quota,
            session_epoch: request.share_session_epoch,
            held_bytes,
        }
    }

    fn fetch_records(self, ack_results: PartitionErrors, now: Now, out: &mut Outbox) {
        let Fetch {
            broker,
            to,
            listener,
            member,
            partitions,
            errors,
            parameters,
            quota,
            session_epoch,
            held_bytes,
        } = self;
        if session_epoch == FINAL_EPOCH {
            broker.shares.remove_member(&member, now, out);
        }
        let shares = broker.shares.clone();
        let connection = to.connection;
        // The client may have disconnected while its acknowledgements were being stored.
        let skips_fetch = parameters.records_max <= 0
            || parameters.max_bytes == 0
            || partitions.is_empty()
            || !shares.sessions.is_connected(&member, connection);
        let quotas = &broker.view.quotas;
        // A throttled member acquires nothing, because acquired records would not be delivered.
        let throttle_ms = quota
            .as_ref()
            .and_then(|quota| quotas.record_fetch(quota, 0, now.mono).err());
        let throttle_ms = throttle_ms.into_iter().chain([to.throttle_time_ms]).max();
        let to = ReplyTo {
            throttle_time_ms: throttle_ms.unwrap_or_default(),
            ..to
        };
        let group = member.group.clone();
        let respond = Responder {
            broker,
            to,
            listener,
            ack_results,
            errors,
            quota,
            always_listed: match session_epoch {
                INITIAL_EPOCH => partitions.clone(),
                _ => Vec::new(),
            },
            lock_ms: shares.rules(&group).lock_ms(),
            _held_bytes: held_bytes,
        };
        if skips_fetch || to.throttle_time_ms > 0 {
            return respond.send(ShareFetchResult::default(), now, out);
        }
        let owner = shares.clone();
        let respond = Box::new(move |fetch_result, now, out: &mut Outbox| {
            owner.release_if_disconnected(&member, connection, &fetch_result, now, out);
            respond.send(fetch_result, now, out);
        });
        shares.fetch(&group, &partitions, parameters, respond, now, out);
    }
}

/// The parts of the response other than the records.
struct Responder {
    broker: Broker,
    to: ReplyTo,
    listener: usize,
    ack_results: PartitionErrors,
    errors: PartitionErrors,
    quota: Option<ClientQuota>,
    /// As in Kafka, the response that opens a session also lists the partitions without records or errors.
    always_listed: Vec<TopicIdPartition>,
    lock_ms: i32,
    _held_bytes: Option<HeldBytes>,
}

impl Responder {
    fn send(self, fetch_result: ShareFetchResult, now: Now, out: &mut Outbox) {
        let mut to = self.to;
        if let Some(quota) = &self.quota {
            let throttle =
                self.broker
                    .view
                    .quotas
                    .record_fetch(quota, fetch_result.bytes(), now.mono);
            let (Ok(ms) | Err(ms)) = throttle;
            to.throttle_time_ms = to.throttle_time_ms.max(ms);
        }
        let mut response = ShareFetchResponse {
            acquisition_lock_timeout_ms: self.lock_ms,
            ..ShareFetchResponse::default()
        };
        let mut slices = Vec::new();
        let mut response_index = ResponseIndex::default();
        let mut remote = Vec::new();
        for fetched in fetch_result.slices {
            let data = response_index.partition_entry(&mut response, fetched.id);
            let records = fetched.acquired.iter().map(|acquired| AcquiredRecords {
                first_offset: acquired.first,
                last_offset: acquired.last,
                delivery_count: acquired.deliveries,
            });
            data.acquired_records = records.collect();
            data.records = Records::External {
                id: slices.len() as u64,
                length: fetched.slice.length,
            };
            slices.push(fetched.slice);
            remote.extend(fetched.remote);
        }
        for (id, code) in self.errors.iter().chain(&fetch_result.errors) {
            let (leader, endpoint) = current_leader(&self.broker.view, self.listener, *id, *code);
            if let Some((id, host, port, rack)) = endpoint {
                let is_listed = response
                    .node_endpoints
                    .iter()
                    .any(|node| node.node_id == id);
                let node = NodeEndpoint {
                    node_id: id,
                    host,
                    port,
                    rack,
                };
                response.node_endpoints.extend((!is_listed).then_some(node));
            }
            let data = response_index.partition_entry(&mut response, *id);
            data.error_code = code.code();
            if let Some((leader_id, leader_epoch)) = leader {
                data.current_leader = LeaderIdAndEpoch {
                    leader_id,
                    leader_epoch,
                };
            }
        }
        for (id, code) in &self.ack_results {
            response_index
                .partition_entry(&mut response, *id)
                .acknowledge_error_code = code.code();
        }
        for id in self.always_listed {
            response_index.partition_entry(&mut response, id);
        }
        let reply = share_cached_bytes(to.respond(&response, slices), remote.iter());
        out.replies.push((to, reply));
    }
}

/// The positions of the topics and partitions in a response.
#[derive(Default)]
struct ResponseIndex {
    topics: BTreeMap<Uuid, usize>,
    partitions: BTreeMap<TopicIdPartition, usize>,
}

impl ResponseIndex {
    /// Returns the entry of a partition, adding it if necessary.
    fn partition_entry<'a>(
        &mut self,
        response: &'a mut ShareFetchResponse,
        id: TopicIdPartition,
    ) -> &'a mut PartitionData {
        let topics = &mut response.responses;
        let topic = *self.topics.entry(id.topic_id).or_insert_with(|| {
            topics.push(ShareFetchableTopicResponse {
                topic_id: id.topic_id,
                ..ShareFetchableTopicResponse::default()
            });
            topics.len() - 1
        });
        let partitions = &mut topics[topic].partitions;
        let at = *self.partitions.entry(id).or_insert_with(|| {
            partitions.push(PartitionData {
                partition_index: id.partition,
                records: Records::default(),
                ..PartitionData::default()
            });
            partitions.len() - 1
        });
        &mut partitions[at]
    }
}
