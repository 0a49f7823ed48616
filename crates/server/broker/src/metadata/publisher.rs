//! Applies committed metadata to this broker: opens logs, assigns roles, elects coordinators, and finally updates the
//! view that requests see.
//!
//! # Example
//!
//! One committed batch deletes the topic `orders` and recreates it, with broker 1 as the leader of partition 0 and
//! broker 2 as its follower. The loader turns the batch into one delta, which each broker publishes:
//! 1. Changed configs are applied to the open logs.
//! 2. The old `orders-0` is closed and its directory renamed. Deletions come first because the new partition needs that
//!    name.
//! 3. The new `orders-0` gets a log. Broker 1 becomes its leader, and broker 2 starts fetching it.
//! 4. The view gets the new image. Only now do Metadata responses include the new topic, so a client that is directed
//!    to broker 1 finds the leader there.
//! 5. The coordinators drop the offsets of the deleted topic. The broker's next heartbeat reports the batch's offset.
//!
//! A snapshot also arrives as a delta. So does the complete metadata at startup, which is published once the broker has
//! caught up (`initial`). Its logs are opened in parallel (`preload`).

mod configs;
mod deposition;
mod directories;
mod elections;
mod empty_logs;
mod incomplete_replicas;
mod initial;
mod logs;
mod name_conflicts;
mod opening;
mod preload;
mod retry;
mod roles;
mod tiering;
mod unfinished_moves;
mod unlocated;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Instant, Now, Prng, TopicIdPartition, TopicPartition, Uuid};
use milena_config::TopicSettings;
use milena_group::{DeletedTopic, TopicsDeleted};
use milena_metadata::{Delta, LeaderRecoveryState, Loader, Partition as Assigned, PartitionDelta};
use milena_node_dirs::metadata_log::{replay_batch, replay_snapshot};
use milena_protocol::Str;
use milena_raft::{Fault, walk};
use milena_replica::Assignment;

use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::coordinators::{GroupsEvent, LogEvent};
use crate::events::mailbox::{Action, Mailbox};
use crate::events::maintenance::HousekeepingTask;
use crate::events::metadata::{LifecycleEvent, MetadataEvent, PublishedMetadata, QuorumEvent};
use crate::events::replication::{FollowerAssignment, FollowersEvent, InSyncEvent};
use crate::events::reply::Outbox;
use crate::events::share_state::ShareStateEvent;
use crate::partitions::dir_calls::LateResult;
use crate::view::topics;

/// The mailbox that applies committed metadata to this broker.
pub struct Publisher {
    broker: Broker,
    loader: Loader,
    prng: Prng,
    /// The incarnation id of the registration that the first publish waits for. `None` on a controller-only node.
    incarnation: Option<Uuid>,
    published_once: bool,
    losses: incomplete_replicas::Losses,
    caught_up: bool,
    /// Logs that were opened in advance, with their directory index. The boxes are freed one by one as the logs are
    /// hosted.
    preloaded: BTreeMap<TopicIdPartition, (DirIndex, Box<preload::OpenResult>)>,
    /// The topic that was looked up last, while one delta is published.
    cached_topic: Option<(String, Arc<TopicSettings>)>,
    /// The number of partitions in each log directory, once a placement of the current delta has needed it.
    partitions_per_dir: Vec<usize>,
    unlocated: unlocated::UnlocatedReplicas,
    /// The directories in which the start has found copies of each replica, until its log is open.
    unfinished_moves: BTreeMap<TopicIdPartition, Vec<DirIndex>>,
    retries: retry::PendingRetries,
    empty_logs: BTreeMap<TopicIdPartition, empty_logs::EmptyLog>,
    /// Directories that were set aside since the last log line about them.
    stray_dirs: Vec<PathBuf>,
    /// The results of overdue removals, which may set a directory aside.
    late_stray_dirs: Vec<LateResult<Option<PathBuf>>>,
    /// Replicas that a snapshot no longer assigns to this broker, until their logs are set aside.
    missing_from_snapshot: BTreeSet<TopicIdPartition>,
    stopped: bool,
}

impl Publisher {
    pub fn new(broker: Broker, incarnation: Option<Uuid>, prng: Prng) -> Publisher {
        Publisher {
            broker,
            loader: Loader::default(),
            prng,
            incarnation,
            published_once: false,
            losses: incomplete_replicas::Losses::default(),
            caught_up: false,
            preloaded: BTreeMap::new(),
            cached_topic: None,
            partitions_per_dir: Vec::new(),
            unlocated: unlocated::UnlocatedReplicas::default(),
            unfinished_moves: BTreeMap::new(),
            retries: retry::PendingRetries::default(),
            empty_logs: BTreeMap::new(),
            stray_dirs: Vec::new(),
            late_stray_dirs: Vec::new(),
            missing_from_snapshot: BTreeSet::new(),
            stopped: false,
        }
    }

    fn load_batch(&mut self, bytes: Bytes) -> Result<Vec<Delta>, Fault> {
        let batch = walk(bytes).next();
        let batch = batch.ok_or_else(|| Fault::corrupt("a committed batch is incomplete"))?;
        replay_batch(&mut self.loader, &batch?)
    }

    fn publish(&mut self, delta: &Delta, now: Now, out: &mut Outbox) {
        let image = delta.image();
        self.depose_leaders(delta);
        self.count_elections(delta);
        self.cached_topic = None;
        self.reconfigure(delta, now, out);
        self.preload_logs(delta, now);
        let id_and_name = |change: &PartitionDelta<'_>| {
            let id = TopicIdPartition::new(change.topic_id, change.partition);
            let name = TopicPartition::new(change.topic.name.as_str(), change.partition);
            (id, name)
        };
        // Deleted partitions are handled first, because a recreated topic needs the directory names of the deleted one.
        for change in delta.partitions() {
            if !change
                .new
                .is_some_and(|assigned| self.is_assigned_here(assigned))
            {
                let (id, name) = id_and_name(&change);
                self.unassign_replica(id, &name, now, out);
            }
        }
        for change in delta.partitions() {
            if let Some(assigned) = change
                .new
                .filter(|assigned| self.is_assigned_here(assigned))
            {
                let (id, name) = id_and_name(&change);
                self.assign_replica(image, id, &name, assigned, now, out);
            }
        }
        self.preloaded.clear();
        self.partitions_per_dir.clear();
        let demotions = self.broker.view.stored_demotions();
        self.broker.publish_image(image.clone());
        if demotions.enforced().is_some() && demotions != self.broker.view.stored_demotions() {
            out.post(InSyncEvent::DemotionsChanged);
        }
        self.notify_role_changes(delta.partitions(), now, out);
        self.notify_groups(delta, out);
        self.notify_tiering(delta, out);
        notify_deleted_topics(delta, out);
        self.report_unlocated_replicas(delta, out);
        self.report_unassigned_replicas(delta, out);
        self.recheck_offline_followers(delta, out);
        self.notify_lifecycle(delta, out);
        if !self.published_once {
            self.published_once = true;
            self.broker.partitions.dirs.set_in_use();
            self.report_losses(out);
            out.post(LifecycleEvent::LogsLoaded);
            out.post(HousekeepingTask::LogsLoaded);
        }
    }

    fn notify_lifecycle(&self, delta: &Delta, out: &mut Outbox) {
        let image = delta.image();
        let version = image.metadata_version();
        let registration = image.cluster.broker(self.node_id());
        out.post(LifecycleEvent::Published(PublishedMetadata {
            offset: image.provenance.offset,
            version,
            is_unfenced: registration.is_some_and(|broker| !broker.fenced),
            lacks_directories: registration.is_some_and(|broker| broker.directories.is_empty()),
            cordoned_dirs: self.broker.partitions.dirs.cordoned_dir_ids(version),
        }));
    }

    fn node_id(&self) -> BrokerId {
        self.broker.view.node()
    }

    fn is_assigned_here(&self, assigned: &Assigned) -> bool {
        assigned.replicas.contains(&self.node_id())
    }

    /// Only a metadata record proves that a replica was deleted or reassigned. A snapshot may also lack it because the
    /// controllers have lost metadata, so its log is set aside instead of deleted.
    fn track_missing_from_snapshot(&mut self, delta: &Delta) {
        if !self.published_once {
            return;
        }
        for change in delta.partitions() {
            let is_assigned_here =
                |p: Option<&Arc<Assigned>>| p.is_some_and(|p| self.is_assigned_here(p));
            if is_assigned_here(change.old) && !is_assigned_here(change.new) {
                let id = TopicIdPartition::new(change.topic_id, change.partition);
                self.missing_from_snapshot.insert(id);
            }
        }
    }

    /// Notifies the mailboxes that depend on this broker's roles, after the roles are applied.
    fn notify_role_changes<'a>(
        &self,
        changes: impl Iterator<Item = PartitionDelta<'a>>,
        now: Now,
        out: &mut Outbox,
    ) {
        let changes: Vec<PartitionDelta<'a>> = changes.collect();
        self.notify_followers(&changes, out);
        for change in &changes {
            self.notify_coordinator(change, out);
            let id = TopicIdPartition::new(change.topic_id, change.partition);
            self.broker.waiting.wake(id, out);
        }
        self.wake_follower_fetches(&changes, now, out);
    }

    /// An in-sync follower has to add a partition to its fetch after a change of the leader epoch, and after it has
    /// joined the ISR.
    fn wake_follower_fetches(&self, changes: &[PartitionDelta<'_>], now: Now, out: &mut Outbox) {
        let node_id = self.node_id();
        let mut followers = BTreeSet::new();
        for change in changes {
            let Some(new) = change.new.filter(|new| new.leader == node_id) else {
                continue;
            };
            let old = change
                .old
                .filter(|old| old.leader_epoch == new.leader_epoch);
            for &id in &new.isr {
                if id != node_id && old.is_none_or(|old| !old.isr.contains(&id)) {
                    followers.insert(id);
                }
            }
        }
        for follower in followers {
            self.broker.waiting.wake_follower(follower, now, out);
        }
    }

    /// Reports the replicas that this broker starts or stops following. Single-replica partitions are skipped.
    fn notify_followers(&self, changes: &[PartitionDelta<'_>], out: &mut Outbox) {
        let mut assignments = Vec::new();
        for change in changes {
            let replica_count = |p: Option<&Arc<Assigned>>| p.map_or(0, |p| p.replicas.len());
            if replica_count(change.new).max(replica_count(change.old)) < 2 {
                continue;
            }
            let id = TopicIdPartition::new(change.topic_id, change.partition);
            let dir = self.broker.partitions.hosted_if_open(id).map(|it| it.dir());
            let is_dir_online =
                dir.is_some_and(|dir| !self.broker.partitions.dirs.get(dir).is_offline());
            let local = change
                .new
                .filter(|p| is_dir_online && self.is_assigned_here(p));
            let leader = local.filter(|p| p.has_leader() && p.leader != self.node_id());
            let leader = leader.map(|p| (p.leader, Epoch(p.leader_epoch)));
            let in_sync = local.is_some_and(|p| p.isr.contains(&self.node_id()));
            assignments.push(FollowerAssignment {
                id,
                leader,
                in_sync,
                dir: dir.unwrap_or(DirIndex::FIRST),
            });
            let recovering = LeaderRecoveryState::Recovering;
            if local.is_some_and(|p| p.leader_recovery_state == recovering && leader.is_none()) {
                out.post(InSyncEvent::CheckIsr(id));
            }
        }
        if !assignments.is_empty() {
            out.post(FollowersEvent::Assigned(assignments));
        }
    }

    /// A follower is fetched by a shard of its log directory. A move copies only batches, so a loss is stored again.
    fn on_replica_moved(&self, id: TopicIdPartition, out: &mut Outbox) {
        let hosted = self.broker.partitions.hosted_if_open(id);
        if let Some(hosted) = hosted.filter(|hosted| hosted.has_lost_records()) {
            self.store_loss(hosted, out);
        }

        let topics = &self.loader.image().topics;
        let change = topics.get(id.topic_id).map(|topic| PartitionDelta {
            topic_id: id.topic_id,
            topic,
            partition: id.partition,
            old: None,
            new: topic.partitions.get(&id.partition),
        });
        self.notify_followers(change.as_slice(), out);
    }

    /// Notifies the coordinator that owns the partition of its election or resignation.
    fn notify_coordinator(&self, change: &PartitionDelta<'_>, out: &mut Outbox) {
        let topic = change.topic.name.as_str();
        let shard = change.partition;
        if !topics::is_internal(topic) {
            return;
        }
        let epoch = change.new.map(|p| Epoch(p.leader_epoch));
        let elected = change.new.filter(|p| p.leader == self.node_id());
        if elected.is_none() || self.missed_leader_change(change) {
            let resigned = LogEvent::Resigned { shard, epoch };
            out.actions
                .extend(topics::coordinator_action(topic, resigned));
        }
        if let Some(elected) = elected {
            let epoch = Epoch(elected.leader_epoch);
            let elected = LogEvent::Elected { shard, epoch };
            out.actions
                .extend(topics::coordinator_action(topic, elected));
        }
    }

    /// Makes a coordinator drop a shard whose log was missing. A failed load is not repeated in the same epoch.
    fn reset_coordinator(topic: &str, shard: i32, out: &mut Outbox) {
        let resigned = LogEvent::Resigned { shard, epoch: None };
        out.actions
            .extend(topics::coordinator_action(topic, resigned));
    }

    /// Whether this broker was and still is the leader, but another broker may have led in between. A snapshot records
    /// only the last leader.
    fn missed_leader_change(&self, change: &PartitionDelta<'_>) -> bool {
        let is_leader = |p: &&Arc<Assigned>| p.leader == self.node_id();
        match (change.old.filter(is_leader), change.new.filter(is_leader)) {
            (Some(old), Some(new)) => new.leader_epoch > old.leader_epoch + 1,
            _ => false,
        }
    }

    /// Group assignments depend on the set of partitions and on their racks.
    fn notify_groups(&self, delta: &Delta, out: &mut Outbox) {
        let replicas = |p: Option<&Arc<Assigned>>| p.map(|p| p.replicas.clone());
        let changed = delta
            .partitions()
            .filter(|change| replicas(change.old) != replicas(change.new));
        let names: BTreeSet<Str> = changed.map(|change| change.topic.name.clone()).collect();
        if !names.is_empty() {
            out.post(GroupsEvent::TopicsChanged {
                names: names.into_iter().collect(),
                has_new_topics: delta.created_topics().next().is_some(),
            });
        }
    }

    fn halt(&mut self, reason: String, out: &mut Outbox) {
        self.stopped = true;
        out.post(Action::Halt(reason));
    }
}

/// Lets the coordinators delete the offsets and share states of all deleted topics at once.
fn notify_deleted_topics(delta: &Delta, out: &mut Outbox) {
    let deleted = delta.deleted_topics().map(|topic| DeletedTopic {
        id: topic.id,
        name: topic.name.clone(),
    });
    let deleted: Vec<DeletedTopic> = deleted.collect();
    if !deleted.is_empty() {
        let ids = deleted.iter().map(|topic| topic.id).collect();
        out.post(GroupsEvent::TopicsDeleted(TopicsDeleted(deleted.into())));
        out.post(ShareStateEvent::TopicsDeleted(ids));
    }
}

fn to_assignment(assigned: &Assigned) -> Assignment {
    Assignment {
        leader: assigned.leader,
        leader_epoch: Epoch(assigned.leader_epoch),
        partition_epoch: assigned.partition_epoch,
        replicas: assigned.replicas.clone(),
        isr: assigned.isr.clone(),
        recovering: assigned.leader_recovery_state == LeaderRecoveryState::Recovering,
    }
}

impl Mailbox for Publisher {
    type Event = MetadataEvent;

    fn step(&mut self, event: MetadataEvent, now: Now, out: &mut Outbox) {
        let loaded = match event {
            MetadataEvent::Batch(bytes) => self
                .load_batch(bytes)
                .inspect(|deltas| self.report_deleted_topics(deltas, out)),
            MetadataEvent::Snapshot { bytes, last_record } => {
                replay_snapshot(&mut self.loader, bytes, last_record)
                    .inspect(|delta| self.track_missing_from_snapshot(delta))
                    .map(|delta| vec![delta])
            }
            MetadataEvent::CaughtUp => {
                self.caught_up = true;
                self.publish_initial(now, out);
                return self.log_stray_dirs();
            }
            MetadataEvent::Responses(responses) => {
                out.replies.extend(responses);
                return;
            }
            MetadataEvent::OpenFailed(id, dir) => return self.on_open_failed(id, dir, now),
            MetadataEvent::ReplicaMoved(id) => return self.on_replica_moved(id, out),
            MetadataEvent::EmptyLogResumed(id, epoch) => {
                return self.on_empty_log_resumed(id, epoch, now, out);
            }
            MetadataEvent::SnapshotDue => {
                let image = Box::new(self.loader.image().clone());
                out.post(QuorumEvent::SnapshotImage(image));
                return;
            }
            MetadataEvent::Stop => {
                self.stopped = true;
                return;
            }
        };
        match loaded {
            Ok(_) if !self.published_once => self.publish_initial(now, out),
            Ok(deltas) => deltas
                .iter()
                .for_each(|delta| self.publish(delta, now, out)),
            Err(reason) => self.halt(
                format!("committed metadata can't be applied: {reason}"),
                out,
            ),
        }
        self.log_stray_dirs();
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.retry_due(now, out);
        self.log_stray_dirs();
    }

    fn deadline(&self) -> Instant {
        self.retries.retry_at()
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
