//! An admin client. It creates the topics, and alters them or moves leaders when a fault requests it.

use std::collections::VecDeque;

use milena_base::{BrokerId, ErrorCode, TopicPartition, Uuid};
use milena_broker::peers::RawResponse;
use milena_protocol::{
    AddRaftVoterRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest, RemoveRaftVoterRequest, UpdateFeaturesRequest,
};

use super::share_member::SHARE_GROUP;
use super::{Actor, Cx, RETRY_BACKOFF, admin_requests, jobs};
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{
    COMPARED_TOPICS, COPY_PREFIX, DiskScene, KEYED_TOPIC, RESULTS_TOPIC, SECOND, SOLE_TOPIC, Shape,
    SickScene, TRANSIENT_TOPIC, Time, UNCLEAN_TOPIC,
};

/// A topic and its configs.
#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: String,
    pub partitions: i32,
    pub replicas: i16,
    pub configs: Vec<(&'static str, &'static str)>,
}

/// The topics of a run.
pub fn topics(shape: &Shape) -> Vec<NewTopic> {
    let mut configs = vec![("min.insync.replicas", "2")];
    if let Some(tiered) = shape.tiered {
        configs.extend([
            ("remote.storage.enable", "true"),
            ("internal.segment.bytes", tiered.segment_bytes),
            ("local.retention.bytes", tiered.local_retention_bytes),
        ]);
    } else if shape.small_segments {
        configs.push(("internal.segment.bytes", "1024"));
    }
    if shape.flushes_by_topic() {
        configs.push(("flush.messages", "1"));
    }
    let plain = |name: String, partitions| NewTopic {
        name,
        partitions,
        replicas: 3,
        configs: configs.clone(),
    };
    let numbered = shape.topics.iter().enumerate();
    let numbered = numbered.map(|(at, partitions)| plain(topic_name(at), *partitions));
    let mut topics: Vec<NewTopic> = numbered.collect();
    if shape.mirroring.is_some() {
        topics.push(plain(RESULTS_TOPIC.to_owned(), 1));
        let copy =
            |topic: &NewTopic| plain(format!("{COPY_PREFIX}{}", topic.name), topic.partitions);
        topics.extend(topics.iter().map(copy).collect::<Vec<_>>());
    }
    if shape.has_transient_topic {
        topics.push(plain(TRANSIENT_TOPIC.to_owned(), 1));
    }
    if shape.tiered.is_some_and(|tiered| tiered.has_unclean_topic) {
        let mut topic = plain(UNCLEAN_TOPIC.to_owned(), 1);
        topic.replicas = 2;
        topic.configs[0] = ("min.insync.replicas", "1");
        topic
            .configs
            .push(("unclean.leader.election.enable", "true"));
        topics.push(topic);
    }
    if shape.disk_scene == Some(DiskScene::NewDisk) {
        topics.push(NewTopic {
            replicas: 1,
            ..plain(SOLE_TOPIC.to_owned(), 1)
        });
    }
    topics.extend(special_topics(shape));
    topics
}

/// The topics that have configs of their own.
fn special_topics(shape: &Shape) -> Vec<NewTopic> {
    let mixed = shape.mixed_topics().iter().map(|topic| NewTopic {
        name: topic.name.to_owned(),
        partitions: 1,
        replicas: topic.replicas,
        configs: topic.configs.clone(),
    });
    let mut topics = Vec::from_iter(mixed);
    if shape.delays_jobs {
        topics.extend(jobs::topics());
    }
    if shape.sick_scene == Some(SickScene::Compared) {
        topics.extend(COMPARED_TOPICS.iter().map(|topic| NewTopic {
            name: topic.name.to_owned(),
            partitions: topic.partitions,
            replicas: topic.replicas,
            configs: vec![("min.insync.replicas", topic.min_isr)],
        }));
    }
    if shape.compacts {
        let compacted = |name: &str, partitions| NewTopic {
            name: name.to_owned(),
            partitions,
            replicas: 3,
            configs: COMPACTED.to_vec(),
        };
        topics.push(compacted(KEYED_TOPIC, 1));
        topics.push(compacted("__consumer_offsets", 2));
    }
    topics
}

/// Any closed segment makes the log eligible for cleaning.
const COMPACTED: &[(&str, &str)] = &[
    ("min.insync.replicas", "2"),
    ("cleanup.policy", "compact"),
    ("internal.segment.bytes", "600"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

/// No request is in transit for longer, even on a partitioned connection.
const IN_TRANSIT_MAX: Time = 20 * SECOND;

/// The tag of requests that bypass the queue, and whose responses are ignored.
pub const UNTRACKED_TAG: u64 = u64::MAX;
/// The tags from here on number the operator's DeleteRecords requests.
pub const FIRST_DELETION_TAG: u64 = 1 << 32;

/// An admin operation.
#[derive(Clone, Debug)]
pub enum AdminOp {
    /// Runs before any topic exists, so that every leader has the config.
    ConfigureShareGroup(&'static str, &'static str),
    Create(NewTopic),
    Delete(Uuid),
    /// Deletes a partition's records before an offset, through its leader.
    DeleteRecords(usize, TopicPartition, i64),
    /// Topic, key and value.
    Configure(&'static str, &'static str, &'static str),
    SetDemotionMode(&'static str),
    /// Raises these features to these levels.
    Upgrade(Vec<(&'static str, i16)>),
    /// Increases a topic's partition count to this number.
    CreatePartitions(String, i32),
    Elect,
    Permit {
        may_see: bool,
    },
    /// Puts a partition's replicas in another order.
    Reassign(String, i32, Vec<BrokerId>),
    /// Moves a node's replica to another of its log directories.
    Move(usize, TopicPartition, String),
    /// A controller with its metadata directory.
    AddVoter(BrokerId, Uuid),
    RemoveVoter(BrokerId, Uuid),
}

/// An administrator.
pub struct Admin {
    brokers: Vec<usize>,
    ops: VecDeque<AdminOp>,
    in_flight: bool,
    /// No topic is deleted before this time. An unanswered request may still arrive, and must not affect a recreated
    /// topic.
    deletes_after: Time,
    wake: Time,
    done: u64,
}

impl Admin {
    pub fn new(brokers: Vec<usize>, shape: &Shape) -> Admin {
        Admin {
            brokers,
            ops: jobs::group_settings(shape)
                .map(|(key, value)| AdminOp::ConfigureShareGroup(key, value))
                .chain(topics(shape).into_iter().map(AdminOp::Create))
                .collect(),
            in_flight: false,
            deletes_after: 0,
            wake: 0,
            done: 0,
        }
    }

    /// Whether an operation has completed or was abandoned.
    fn is_done(&mut self, op: &AdminOp, response: Option<RawResponse>, cx: &mut Cx<'_>) -> bool {
        let has_response = response.is_some();
        let code = response.and_then(|response| code_of(op, response));
        if code != Some(ErrorCode::None) {
            cx.note(format!("{op:?}: {code:?}"));
        }
        match op {
            // Topic creation and deletion are always retried.
            AdminOp::Create(..) => {
                matches!(code, Some(ErrorCode::None | ErrorCode::TopicAlreadyExists))
            }
            AdminOp::Delete(..) => {
                matches!(code, Some(ErrorCode::None | ErrorCode::UnknownTopicId))
            }
            AdminOp::ConfigureShareGroup(..)
            | AdminOp::SetDemotionMode(_)
            | AdminOp::Upgrade(_) => code == Some(ErrorCode::None),
            AdminOp::DeleteRecords(..) | AdminOp::Configure(..) => {
                if !has_response {
                    self.deletes_after = cx.now + IN_TRANSIT_MAX;
                }
                // A configuration may have been sent to a broker that is down, and scenes depend on it.
                has_response || matches!(op, AdminOp::DeleteRecords(..))
            }
            AdminOp::Elect => has_response,
            _ => true,
        }
    }
}

pub fn topic_name(at: usize) -> String {
    format!("t{at}")
}

impl Actor for Admin {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.wake = cx.now + RETRY_BACKOFF;
        if self.in_flight {
            return Ok(());
        }
        let waits =
            |op: &&AdminOp| matches!(op, AdminOp::Delete(..)) && cx.now < self.deletes_after;
        let Some(op) = self.ops.front().filter(|op| !waits(op)) else {
            return Ok(());
        };
        self.in_flight = true;
        let (node, tag) = (cx.random_node(&self.brokers), self.done);
        match op {
            AdminOp::Create(topic) => cx.send(node, admin_requests::create_topic(topic), 7, tag),
            AdminOp::Delete(topic_id) => {
                cx.send(node, admin_requests::delete_topic(*topic_id), 6, tag)
            }
            AdminOp::DeleteRecords(leader, name, offset) => {
                let request = admin_requests::delete_records(&name.topic, name.partition, *offset);
                cx.send(*leader, request, 2, tag);
            }
            AdminOp::Configure(topic, key, value) => {
                let request = admin_requests::alter_topic_config(topic, key, value);
                cx.send(node, request, 1, tag);
            }
            AdminOp::ConfigureShareGroup(key, value) => {
                let request = admin_requests::alter_group_config(SHARE_GROUP, key, value);
                cx.send(node, request, 1, tag);
            }
            AdminOp::SetDemotionMode(mode) => {
                cx.send(node, admin_requests::set_demotion_mode(mode), 1, tag)
            }
            AdminOp::CreatePartitions(topic, count) => cx.send(
                node,
                admin_requests::create_partitions(topic, *count),
                3,
                tag,
            ),
            AdminOp::Upgrade(levels) => cx.send(node, admin_requests::upgrade(levels), 2, tag),
            AdminOp::Elect => cx.send(node, admin_requests::elect_leaders(), 2, tag),
            AdminOp::Permit { may_see: true } => {
                cx.send(node, admin_requests::create_acl(), 3, tag)
            }
            AdminOp::Permit { may_see: false } => {
                cx.send(node, admin_requests::delete_acls(), 3, tag)
            }
            AdminOp::Reassign(topic, partition, replicas) => {
                cx.send(
                    node,
                    admin_requests::reassign(topic, *partition, replicas),
                    0,
                    tag,
                );
            }
            AdminOp::AddVoter(id, directory) => {
                cx.send(node, admin_requests::add_voter(*id, *directory), 0, tag);
            }
            AdminOp::RemoveVoter(id, directory) => {
                cx.send(node, admin_requests::remove_voter(*id, *directory), 0, tag);
            }
            AdminOp::Move(node, name, path) => {
                cx.send(*node, admin_requests::alter_log_dir(name, path), 2, tag)
            }
        }
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == UNTRACKED_TAG {
            return Ok(());
        }
        if let Some(number) = tag.checked_sub(FIRST_DELETION_TAG) {
            if response.and_then(deletion_code) == Some(0) {
                cx.acknowledged_deletion = Some(number);
            }
            return Ok(());
        }
        self.in_flight = false;
        let Some(op) = self.ops.pop_front() else {
            return Ok(());
        };
        if self.is_done(&op, response, cx) {
            self.done += 1;
        } else {
            self.ops.push_front(op);
        }
        Ok(())
    }

    fn enqueue_admin_op(&mut self, op: AdminOp) {
        self.ops.push_back(op);
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        let remaining = self.ops.len();
        (remaining > 0).then(|| format!("{remaining} wishes of the administrator are open"))
    }

    fn completed(&self) -> u64 {
        self.done
    }
}

/// The operation's error code, or `None` if it is unknown.
fn code_of(op: &AdminOp, response: RawResponse) -> Option<ErrorCode> {
    let code = match op {
        AdminOp::Create(..) => {
            let decoded = response.decode::<CreateTopicsRequest>().ok()?;
            decoded.topics.first()?.error_code
        }
        AdminOp::Delete(..) => {
            let decoded = response.decode::<DeleteTopicsRequest>().ok()?;
            decoded.responses.first()?.error_code
        }
        AdminOp::DeleteRecords(..) => deletion_code(response)?,
        AdminOp::ConfigureShareGroup(..) | AdminOp::SetDemotionMode(_) => {
            let decoded = response.decode::<IncrementalAlterConfigsRequest>().ok()?;
            decoded.responses.first()?.error_code
        }
        AdminOp::Upgrade(_) => response.decode::<UpdateFeaturesRequest>().ok()?.error_code,
        AdminOp::AddVoter(..) => response.decode::<AddRaftVoterRequest>().ok()?.error_code,
        AdminOp::RemoveVoter(..) => response.decode::<RemoveRaftVoterRequest>().ok()?.error_code,
        _ => 0,
    };
    ErrorCode::from_code(code)
}

fn deletion_code(response: RawResponse) -> Option<i16> {
    let decoded = response.decode::<DeleteRecordsRequest>().ok()?;
    Some(decoded.topics.first()?.partitions.first()?.error_code)
}
