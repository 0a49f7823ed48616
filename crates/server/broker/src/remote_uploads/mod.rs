//! The remote log manager of tiered storage (KIP-405): the mailbox that uploads closed segments to an object store, and
//! deletes them there. `milena_tiered::plan` selects the segments, and this folder carries that out.
//!
//! Once a segment is uploaded, every replica may delete its own copy. All brokers must therefore agree on what the
//! store has, although a leader can fail in the middle of an upload. So each upload and deletion is *recorded* in the
//! topic `__remote_log_metadata`, before and after its work in the store, and every broker replays that topic.
//!
//! The mailbox never waits for the store. It posts a task, whose result arrives as an event. Start at
//! `run_pending_work`, which follows every event and timer.
//!
//! # Terms
//!
//! - The *metadata topic* is `__remote_log_metadata`, and a *shard* is one of its partitions.
//! - A partition's *remote log* lists its remote segments, as replayed from that topic. A segment is *finished* from
//!   the last record of its upload until the first record of its deletion.
//! - A partition's metadata is *current* once this broker has replayed all records that were committed when the
//!   partition got its present role. A *barrier* detects that.
//! - The *highest remote offset* is the last offset up to which finished segments hold a replica's log. Local retention
//!   does not pass it.
//! - An *inspection* compares a partition's log with its remote log, and queues the *jobs* that upload and delete.
//! - The *marker* is an object that identifies the cluster's store. The *gate* of `milena_tiered` permits writes and
//!   deletions only if the configuration allows them, and the marker was found and has not been missing since.
//!
//! # Rules
//!
//! - Every record from the log start offset on is in a local segment or in a finished one. So retention raises the log
//!   start offset before it deletes a remote segment.
//! - A record of the metadata topic takes effect only when it is replayed, even on the broker that wrote it.
//! - A partition is inspected only while its metadata is current. A new leader thus knows its predecessor's uploads.
//! - Nothing is deleted because it is missing or unknown. The segments of a deleted topic are deleted only after the
//!   metadata topic has recorded that deletion.
//! - A partition whose jobs fail backs off on its own. Only a failed check of the store pauses all partitions.
//!
//! # Example
//!
//! Broker 1 leads a partition whose closed segment has the offsets 0 to 99. Broker 2 follows.
//!
//! 1. An inspection on broker 1 queues the partition. Its job records the segment as `CopyStarted`.
//! 2. Broker 1 replays that record, uploads the segment's objects, and records `CopyFinished`.
//! 3. Both brokers replay this. Their highest remote offset is now 99, so local retention may delete the segment.
//! 4. After `retention.ms`, an inspection on broker 1 raises the log start offset to 100. A job records
//!    `DeleteStarted`, deletes the objects, and records `DeleteFinished`.
//!
//! If broker 1 fails in step 2, the segment stays unfinished, and broker 2 uploads the same offsets under another
//! segment id. If it fails in the job of step 4, broker 2 finds `DeleteStarted` and completes the deletion.
//!
//! # Files
//!
//! - `topic/` replays and writes the metadata topic.
//! - `tracking` follows each partition's role and configuration, and `inspection` finds its work.
//! - `jobs` takes an upload or a deletion through its records and its work in the store. `abandoned` keeps the
//!   uploads that have not finished.
//! - `store` checks that the store is the cluster's, and `adoption` creates its marker.
//! - `deleted` remembers the deletions of topics until they are recorded.
//! - `rebuild` records segments again whose records were lost.
//! - `backup` connects the backup writer, and `options` has the configuration.
//!
//! The mailbox also runs the folder `continuation/`, for the leaders that may have lost records.

mod abandoned;
mod adoption;
pub(crate) mod backup;
mod deleted;
mod inspection;
mod jobs;
mod options;
mod rebuild;
mod store;
mod topic;
mod tracking;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use milena_base::{Epoch, Instant, Now, Prng, TopicIdPartition};
use milena_quota::Rate;
use milena_tiered::{RemoteLog, RemoteStorage};

use crate::broker::Broker;
use crate::continuation::{Continuations, RemoteLogs};
use crate::counters::tiering::{TieringActivity, TieringStats};
use crate::events::mailbox::Mailbox;
use crate::events::reply::Outbox;
use crate::events::tiering::TieringEvent;
use crate::partitions::Partitions;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;
use crate::view::tiering_outages::OutageReporter;
use abandoned::AbandonedUploads;
use deleted::PendingDeletions;
use jobs::{Job, JobQueue};
pub(crate) use options::check;
use options::{TieringOptions, TopicOptions};
use rebuild::Rebuilds;
use store::StoreCheck;
use topic::MetadataTopic;
use tracking::{TieringMode, TrackedPartition};

/// The mailbox of tiered storage. It is finished from the start on a node without tiered storage.
pub struct Tiering(Option<Box<(RemoteLogManager, Continuations)>>);

impl Tiering {
    pub fn new(broker: Broker, prng: Prng) -> Tiering {
        let is_broker = broker.view.layers().current().is_broker();
        let storage = broker.remote.storage.clone().filter(|_| is_broker);
        Tiering(storage.map(|storage| {
            let continuations = Continuations::new(broker.clone(), storage.clone());
            Box::new((RemoteLogManager::new(broker, storage, prng), continuations))
        }))
    }
}

impl Mailbox for Tiering {
    type Event = TieringEvent;

    fn step(&mut self, event: TieringEvent, now: Now, out: &mut Outbox) {
        let Some((manager, continuations)) = self.0.as_deref_mut() else {
            return;
        };
        match event {
            TieringEvent::Published(changed) => manager.on_published(&changed, continuations, now),
            TieringEvent::TopicsDeleted(deleted) => manager.on_topics_deleted(&deleted, now),
            TieringEvent::Response(response) => {
                manager.metadata_topic.on_response(response, now.mono)
            }
            TieringEvent::MetadataTopicReadable => manager.metadata_topic.on_readable(),
            TieringEvent::Uploaded { job_id, result } => manager.on_uploaded(job_id, result, now),
            TieringEvent::Deleted {
                job_id,
                count,
                error,
            } => {
                manager.on_deleted(job_id, count, error, now);
            }
            TieringEvent::StoreVerified {
                result,
                segments,
                key,
            } => {
                manager.on_store_verified(result, segments, now.mono);
                if let Some((segment, key)) = key {
                    manager.report_key_pair(&segment, &key, now.mono);
                }
            }
            TieringEvent::EmptyLeader(leader) => continuations.add_empty_log(leader),
            TieringEvent::UncleanLeader(leader) => continuations.add_shorter_log(leader, now.mono),
            TieringEvent::BackedUpEnds(leaders, end_offsets) => {
                continuations.on_backed_up_ends(&leaders, end_offsets, manager, now)
            }
            TieringEvent::EmptyLogsLookedUp(results) => {
                continuations.on_empty_logs_looked_up(results, &mut manager.prng, now, out)
            }
            TieringEvent::SegmentsListed { id, result } => {
                manager.on_segments_listed(id, result, now, out)
            }
            TieringEvent::StoreMarked(result) => manager.on_store_marked(result, now.mono, out),
            TieringEvent::Stop => {
                continuations.save_losses_if_due(now);
                manager.metadata_topic.save_snapshot();
                self.0 = None;
            }
        }
        self.tick(now, out);
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        if let Some((manager, continuations)) = self.0.as_deref_mut() {
            manager.run_pending_work(continuations, now, out);
        }
    }

    fn deadline(&self) -> Instant {
        let parts = self.0.as_deref();
        parts.map_or(Instant::NEVER, |(manager, _)| manager.deadline)
    }

    fn is_finished(&self) -> bool {
        self.0.is_none()
    }
}

/// The state of the mailbox on a broker with tiered storage. The files of this folder add the methods of their
/// subjects.
struct RemoteLogManager {
    broker: Broker,
    storage: Arc<RemoteStorage>,
    store_check: StoreCheck,
    options: TieringOptions,
    prng: Prng,
    /// Whether the first metadata image is published.
    is_started: bool,
    metadata_topic: MetadataTopic,
    pending_deletions: PendingDeletions,
    rebuilds: Rebuilds,
    tracked_partitions: BTreeMap<TopicIdPartition, TrackedPartition>,
    /// The partitions that wait for a barrier, by shard and barrier.
    loading_partitions: BTreeMap<usize, BTreeMap<u64, TopicIdPartition>>,
    /// The next inspection of each partition.
    inspection_timers: BTreeSet<(Instant, TopicIdPartition)>,
    jobs: BTreeMap<u64, Job>,
    last_job_id: u64,
    upload_queue: JobQueue,
    deletion_queue: JobQueue,
    abandoned_uploads: AbandonedUploads,
    copy_rate: Rate,
    throttled_until: Instant,
    outages: OutageReporter,
    deadline: Instant,
}

impl RemoteLogManager {
    fn new(broker: Broker, storage: Arc<RemoteStorage>, prng: Prng) -> RemoteLogManager {
        let layers = broker.view.layers();
        let config = layers.current();
        let topic_options = TopicOptions::parse(config).expect("checked at startup");
        let cluster_id = &broker.view.settings.cluster_id;
        let path = |name: &str| config.metadata_log_dir().join(name);
        RemoteLogManager {
            storage,
            store_check: StoreCheck::default(),
            options: TieringOptions::from_config(config),
            prng,
            is_started: false,
            metadata_topic: MetadataTopic::new(broker.clone(), topic_options),
            pending_deletions: PendingDeletions::new(
                path(deleted::CHECKPOINT_FILE_NAME),
                cluster_id,
            ),
            rebuilds: Rebuilds::default(),
            tracked_partitions: BTreeMap::new(),
            loading_partitions: BTreeMap::new(),
            inspection_timers: BTreeSet::new(),
            jobs: BTreeMap::new(),
            last_job_id: 0,
            upload_queue: JobQueue::default(),
            deletion_queue: JobQueue::default(),
            abandoned_uploads: AbandonedUploads::default(),
            copy_rate: Rate::default(),
            throttled_until: Instant::ZERO,
            outages: OutageReporter::new(broker.view.clone()),
            deadline: Instant::NEVER,
            broker,
        }
    }

    /// Applies a new metadata image, in which the roles or the configuration of these partitions have changed.
    fn on_published(
        &mut self,
        changed: &[TopicIdPartition],
        continuations: &mut Continuations,
        now: Now,
    ) {
        self.options = TieringOptions::from_config(self.broker.view.layers().current());
        self.storage
            .gate()
            .configure(self.broker.view.layers().current());

        // If the metadata topic was created or replaced, the remote logs that were replayed so far no longer apply.
        if self.metadata_topic.apply_metadata() {
            self.reload_all_partitions(now);
        }

        // With the first image, load the lists that an earlier process has saved.
        if !mem::replace(&mut self.is_started, true) {
            continuations.load_losses(now);
            self.pending_deletions
                .load(&*self.broker.partitions.dirs.disk);
            let deleted = Vec::from_iter(mem::take(&mut self.pending_deletions.partitions));
            self.on_topics_deleted(&deleted, now);
        }

        self.track_partitions(changed, now);
    }

    /// Remembers the deletions until they are recorded. Without a metadata topic, there are no segments to delete.
    fn on_topics_deleted(&mut self, deleted: &[TopicIdPartition], now: Now) {
        let has_metadata = self
            .broker
            .view
            .topic_id(milena_tiered::catalog::TOPIC)
            .is_some();
        if !self.is_started || has_metadata {
            self.pending_deletions.partitions.extend(deleted);
        }

        if self.is_started {
            self.pending_deletions
                .save(&*self.broker.partitions.dirs.disk);
            self.track_partitions(deleted, now);
        }
    }

    /// Does all work that is possible now, and sets the deadline.
    fn run_pending_work(&mut self, continuations: &mut Continuations, now: Now, out: &mut Outbox) {
        self.deadline = Instant::NEVER;
        if !self.is_started || self.broker.partitions.is_stopping() {
            return;
        }

        let is_needed = || {
            self.tracked_partitions
                .values()
                .any(TrackedPartition::is_tiered)
        };

        self.metadata_topic.create_if_needed(is_needed, now, out);
        // Replay the records that have arrived, and apply them to the partitions and the jobs.
        self.metadata_topic.send_due_requests(now, out);
        self.apply_changes(now, out);

        // Find new work.
        self.check_store(now.mono, out);
        self.run_due_inspections(now, out);
        let continue_at = continuations.run(self, now, out);
        self.start_rebuilds(now.mono, out);

        // Start the jobs, and send their records in this same step.
        self.start_jobs(now, out);
        self.poll_jobs(now, out);
        self.metadata_topic.send_due_requests(now, out);

        self.metadata_topic.save_snapshot_if_due(now.mono);
        self.publish_status(now.mono);

        // Sleep until the earliest timer. Times that have passed belong to work that waits for an event.
        let wake_times = [
            self.store_check.next_check_at,
            self.abandoned_uploads.backoff.until,
            self.throttled_until,
        ];
        let wake_times = wake_times.into_iter().filter(|at| *at > now.mono);
        let timer = self.inspection_timers.first().map(|(at, _)| *at);
        let immediate_deadline = self
            .has_pending_work()
            .then_some(now.mono + Duration::from_millis(1));
        let times = wake_times.chain(timer).chain(immediate_deadline);
        let times = times.chain([continue_at]);
        let times = times.chain(self.jobs.values().map(Job::deadline));
        self.deadline = times.fold(self.metadata_topic.deadline(now.mono), Instant::min);
    }

    /// Whether the last steps of `run_pending_work` left work for its first steps.
    fn has_pending_work(&self) -> bool {
        let changes = &self.metadata_topic.changes;
        let is_barrier_reached = |(index, barrier_ids): (&usize, &BTreeMap<u64, _>)| {
            let first = barrier_ids.keys().next();
            first.is_some_and(|barrier_id| {
                *barrier_id <= self.metadata_topic.reached_barrier(*index)
            })
        };
        changes.is_reset
            || !changes.partitions.is_empty()
            || !changes.write_results.is_empty()
            || self.loading_partitions.iter().any(is_barrier_reached)
    }

    /// Applies what the replay has found since the last call.
    fn apply_changes(&mut self, now: Now, out: &mut Outbox) {
        let changes = mem::take(&mut self.metadata_topic.changes);
        if changes.is_reset {
            self.reload_all_partitions(now);
        }
        for (job, result) in changes.write_results {
            self.on_metadata_written(job, result, now);
        }
        for id in changes.partitions {
            self.on_segments_changed(id, now, out);
        }
        self.finish_loading(now, out);
        self.poll_jobs(now, out);
    }

    /// Runs work that may wait for a replica's log directory. Returns `None` if that does not respond.
    fn call_on_replica<T: Send + 'static>(
        &self,
        hosted: &Arc<Hosted>,
        out: &mut Outbox,
        work: impl FnOnce(&Partitions, &Hosted, &mut Outbox) -> T + Send + 'static,
    ) -> Option<T> {
        self.broker
            .partitions
            .call_on_replica(DirCaller::Tiering, hosted, out, work)
    }

    fn hosted(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        self.broker.partitions.hosted_for(DirCaller::Tiering, id)
    }

    fn counts(&self) -> MutexGuard<'_, TieringStats> {
        self.broker.view.counts.tiering.lock()
    }

    fn publish_status(&mut self, now: Instant) {
        match self.metadata_topic.failure_reason(now) {
            Some(problem) => {
                self.outages
                    .record_failure(TieringActivity::ReadMetadata, &problem, now)
            }
            None => self
                .outages
                .record_success(TieringActivity::ReadMetadata, now),
        }
        let slots = self.options.uploads_max + self.options.deletions_max;
        let remote_segments = self.metadata_topic.segment_count();
        let mut counts = self.counts();
        counts.remote_segments = remote_segments;
        counts.idle_ratio = slots.saturating_sub(self.jobs.len()) as f64 / slots as f64;
        let loading = self
            .loading_partitions
            .values()
            .filter(|_| self.metadata_topic.is_in_use());
        counts.loading_partitions = loading.map(BTreeMap::len).sum();
    }
}

impl RemoteLogs for RemoteLogManager {
    fn may_upload(&self) -> bool {
        self.options.may_upload
    }

    fn is_loading(&self, id: TopicIdPartition) -> bool {
        let tracked = self.tracked_partitions.get(&id);
        tracked.is_some_and(|it| !it.is_metadata_current())
    }

    fn is_loaded_as_leader(&self, id: TopicIdPartition, epoch: Epoch) -> bool {
        let tracked = self.tracked_partitions.get(&id);
        tracked.is_some_and(|it| it.mode == TieringMode::Leader(epoch) && it.is_metadata_current())
    }

    fn has_recorded_log(&self, id: TopicIdPartition) -> bool {
        self.metadata_topic.log(id).is_some()
    }

    fn recorded_log(&self, id: TopicIdPartition) -> RemoteLog {
        self.remote_log(id)
    }
}
