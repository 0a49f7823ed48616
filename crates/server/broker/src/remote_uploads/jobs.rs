//! Runs uploads and deletions. A *job* writes a first record to the metadata topic, works in the object store, and
//! writes a last record:
//!
//! | Job | First record | Work in the store | Last record |
//! |---|---|---|---|
//! | Upload of one segment | `CopyStarted` | Writes its objects | `CopyFinished` |
//! | Deletion of up to 32 segments | `DeleteStarted` | Deletes their objects | `DeleteFinished` |
//!
//! The first record lets another leader find the objects of a job that was interrupted. A record counts only once it
//! has been *read back*, which means that the replay has reached it. A successful write is not enough, because a record
//! that was appended locally can be lost before it is committed. It is then written again.
//!
//! # Rules
//!
//! - Each job takes a *slot*. Uploads and deletions have separate numbers of slots, and a partition has at most one
//!   upload and one deletion of expired segments at a time.
//! - A job checks that its reason still holds before it writes any record but `DeleteFinished` (`may_continue`).
//! - An upload is *abandoned* if its task fails, or ends after the leader has resigned. It never gets `CopyFinished`,
//!   and a deletion job removes its objects. The next attempt uses another segment id.
//! - An upload whose `CopyFinished` is not read back is *unconfirmed*. It is abandoned once its deletion is recorded,
//!   because another leader may have deleted its objects before the last one was written.
//! - If deletions are delayed, one job writes the first record, and a later one does the rest.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Instant, Now, Prng, TopicIdPartition, Uuid, reached};
use milena_log::ClosedSegment;
use milena_tiered::SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use milena_tiered::catalog::MetadataRecord;
use milena_tiered::{RemoteError, SegmentId, SegmentMetadata, SegmentState, plan};
use tracing::debug;

use super::RemoteLogManager;
use super::options::Backoff;
use super::topic::describe_error;
use super::tracking::TieringMode;
use crate::counters::tiering::TieringActivity;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;
use crate::events::tiering::TieringEvent;

/// A partition returns to the end of the queue after this many deletions.
const SEGMENTS_PER_DELETION_MAX: usize = 32;
/// A record that has not been read back after this long is written again.
const REWRITE_AFTER: Duration = Duration::from_secs(10);

/// Partitions that wait for a slot, in order of arrival. Those whose last job failed wait separately, and take at most
/// half of the slots, so that they do not delay the others.
#[derive(Debug, Default)]
pub(super) struct JobQueue {
    queue: VecDeque<TopicIdPartition>,
    retries: VecDeque<TopicIdPartition>,
    queued: BTreeSet<TopicIdPartition>,
}

impl JobQueue {
    pub fn enqueue(&mut self, id: TopicIdPartition, backoff: Backoff) {
        if self.queued.insert(id) {
            match backoff.failures {
                0 => self.queue.push_back(id),
                _ => self.retries.push_back(id),
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    /// The next partition. `may_retry` is whether a slot for retries is free.
    fn dequeue(&mut self, may_retry: bool, prng: &mut Prng) -> Option<TopicIdPartition> {
        let picks_retry =
            may_retry && !self.retries.is_empty() && (self.queue.is_empty() || prng.chance(1, 2));
        let queue = if picks_retry {
            &mut self.retries
        } else {
            &mut self.queue
        };
        queue.pop_front().inspect(|id| _ = self.queued.remove(id))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JobKind {
    Upload(Epoch),
    /// Deletes segments that the partition's mode made unnecessary.
    Expire(TieringMode),
    /// Deletes a failed upload of this process.
    DeleteAbandoned,
}

#[derive(Clone, Copy, Debug)]
enum JobPhase {
    /// Waits until the segments are read back in this state. The records are written at `write_at`, unless a write is
    /// in flight. At `deadline`, the job is aborted.
    WritingMetadata {
        state: SegmentState,
        write_at: Instant,
        deadline: Instant,
    },
    /// A task works in the object store.
    InObjectStore,
    /// The task is still running, but its result is ignored.
    Cancelled,
}

#[derive(Debug)]
pub(super) struct Job {
    partition: TopicIdPartition,
    kind: JobKind,
    phase: JobPhase,
    segments: Vec<SegmentMetadata>,
    /// The files of an upload that has not begun.
    files: Option<ClosedSegment>,
}

impl Job {
    pub fn deadline(&self) -> Instant {
        match self.phase {
            JobPhase::WritingMetadata {
                write_at, deadline, ..
            } => write_at.min(deadline),
            JobPhase::InObjectStore | JobPhase::Cancelled => Instant::NEVER,
        }
    }

    fn is_upload(&self) -> bool {
        matches!(self.kind, JobKind::Upload(_))
    }
}

impl RemoteLogManager {
    /// Fills the free slots from the queues.
    pub(super) fn start_jobs(&mut self, now: Now, out: &mut Outbox) {
        if !self.store_check.is_available() || !self.storage.gate().may_write() {
            return;
        }

        while let Some(may_retry) = self.check_free_slot(true, self.options.uploads_max)
            && !self.upload_queue.is_empty()
            && self.is_within_quota(now.mono)
            && let Some(id) = self.upload_queue.dequeue(may_retry, &mut self.prng)
        {
            self.start_upload(id, now, out);
        }

        // Expired segments and abandoned uploads share the slots of deletions. Each kind gets an even chance.
        while self.storage.gate().may_delete()
            && let Some(may_retry) = self.check_free_slot(false, self.options.deletions_max)
        {
            let may_delete_abandoned = self.abandoned_uploads.has_deletions()
                && now.mono >= self.abandoned_uploads.backoff.until;
            if !(may_delete_abandoned && self.prng.chance(1, 2))
                && let Some(id) = self.deletion_queue.dequeue(may_retry, &mut self.prng)
            {
                self.start_deletion(id, now);
            } else if may_delete_abandoned
                && let Some(segment) = self.abandoned_uploads.next_deletion()
            {
                self.add_job(JobKind::DeleteAbandoned, vec![segment], None, now);
            } else {
                break;
            }
        }
    }

    /// `None` if all slots of uploads or deletions are taken, and otherwise whether a retry may take the next one.
    fn check_free_slot(&self, is_upload: bool, slots: usize) -> Option<bool> {
        let jobs = || {
            self.jobs
                .values()
                .filter(|job| job.is_upload() == is_upload)
        };
        let is_retry = |job: &&Job| {
            let tracked = self.tracked_partitions.get(&job.partition);
            let backoff = tracked.map(|it| {
                if is_upload {
                    it.upload_backoff
                } else {
                    it.delete_backoff
                }
            });
            backoff.is_some_and(|backoff| backoff.failures > 0)
        };
        (jobs().count() < slots).then(|| jobs().filter(is_retry).count() < slots.div_ceil(2))
    }

    /// Whether the copy quota permits another upload. If not, the mailbox wakes again when it does.
    fn is_within_quota(&mut self, now: Instant) -> bool {
        let quota = self.options.copy_bytes_per_second_max as f64;
        let wait = self
            .copy_rate
            .throttle_time(quota, self.options.copy_windows, now);
        if !wait.is_zero() && now >= self.throttled_until {
            self.throttled_until = now + wait;
            self.counts().record_throttle(wait, now);
        }
        wait.is_zero()
    }

    /// Starts the upload of a partition's next segment. Returns `None` if there is nothing to upload now.
    fn start_upload(&mut self, id: TopicIdPartition, now: Now, out: &mut Outbox) -> Option<()> {
        let tracked = self.tracked_partitions.get(&id)?;
        let (TieringMode::Leader(epoch), Some(lag)) = (tracked.mode, tracked.copy_lag) else {
            return None;
        };
        let is_busy = self
            .jobs
            .values()
            .any(|job| job.partition == id && job.is_upload());
        if is_busy || tracked.upload_backoff.until > now.mono || !self.options.may_upload {
            return None;
        }

        // The log may have changed while the partition was queued, so the segment is chosen only now.
        let topic = tracked.topic.clone();
        let view = self.refresh_remote_offsets(id, now, out)?;
        let upload = plan::next_upload(
            &view.segments,
            &view.local,
            view.highest_remote,
            lag,
            now.wall,
        )?;

        // Take its files. A predecessor's segments may have other boundaries, so its first records may be uploaded
        // already.
        let next_base = upload.next_base?;
        let base = upload.base;
        let from = view.highest_remote.map_or(base, |highest| highest + 1);
        let (start, files) =
            self.call_on_replica(&view.hosted, out, move |partitions, hosted, out| {
                let files = hosted
                    .partition
                    .with_log(|log| log.closed_segment_from(base, from))?;
                files
                    .map_err(|fault| partitions.on_fault(fault, out))
                    .ok()?
            })??;
        // A replica is truncated only as a follower, so the files are those of the view if the epoch is unchanged.
        self.hosted_as_leader(id, epoch)?;

        // Describe the segment under a new id. Its whole size counts against the quota at once.
        let segment = SegmentMetadata {
            id: SegmentId {
                topic,
                partition: id,
                id: Uuid::random(&mut self.prng),
            },
            start_offset: start,
            end_offset: next_base - 1,
            broker: self.broker.view.node(),
            max_timestamp: upload.max_timestamp,
            event_timestamp: now.wall,
            epochs: plan::segment_epochs(&view.local.epochs, start, next_base),
            size: files.records.length,
            custom_metadata: None,
            state: CopyStarted,
            is_txn_index_empty: files.txn_index.is_none(),
        };
        self.copy_rate
            .record(segment.size.into(), self.options.copy_windows, now.mono);
        self.add_job(JobKind::Upload(epoch), vec![segment], Some(files), now);
        Some(())
    }

    /// Starts a job for the partition's oldest expired segments, unless it has one already.
    fn start_deletion(&mut self, id: TopicIdPartition, now: Now) {
        let is_busy = |job: &Job| job.partition == id && matches!(job.kind, JobKind::Expire(_));
        let remote = self.remote_log(id);
        let Some(tracked) = self.tracked_partitions.get_mut(&id) else {
            return;
        };
        if self.jobs.values().any(is_busy) {
            return;
        }

        let mut segments = Vec::new();
        while segments.len() < SEGMENTS_PER_DELETION_MAX
            && let Some((start, id, size)) = tracked.expired_segments.pop_front()
        {
            tracked.expired_bytes -= u64::from(size);
            segments.extend(remote.get(start, id).map(|entry| remote.metadata(entry)));
        }

        let kind = JobKind::Expire(tracked.mode);
        self.add_job(kind, segments, None, now);
    }

    /// Adds a job in its first phase. `poll_jobs` then writes its first records.
    fn add_job(
        &mut self,
        kind: JobKind,
        segments: Vec<SegmentMetadata>,
        files: Option<ClosedSegment>,
        now: Now,
    ) {
        let Some(first) = segments.first() else {
            return;
        };

        let state = if files.is_some() {
            CopyStarted
        } else {
            DeleteStarted
        };
        let job = Job {
            partition: first.id.partition,
            kind,
            phase: self.writing_metadata_phase(state, now),
            segments,
            files,
        };
        self.last_job_id += 1;
        self.jobs.insert(self.last_job_id, job);
    }

    fn writing_metadata_phase(&self, state: SegmentState, now: Now) -> JobPhase {
        JobPhase::WritingMetadata {
            state,
            write_at: now.mono,
            deadline: now.mono + self.metadata_topic.options.consume_wait,
        }
    }

    /// Whether the reason for a job still holds.
    fn may_continue(&self, job: &Job) -> bool {
        let mode = self
            .tracked_partitions
            .get(&job.partition)
            .map(|tracked| tracked.mode);
        let is_leader = |epoch| self.hosted_as_leader(job.partition, epoch).is_some();
        match job.kind {
            JobKind::Upload(epoch) => {
                self.options.may_upload
                    && mode == Some(TieringMode::Leader(epoch))
                    && is_leader(epoch)
            }
            JobKind::Expire(reason) => self.storage.gate().may_delete() && mode == Some(reason),
            JobKind::DeleteAbandoned => self.storage.gate().may_delete(),
        }
    }

    /// Whether tiering was enabled again while the deletion of finished segments is about to be recorded.
    pub(super) fn has_unrecorded_purge(&self, id: TopicIdPartition) -> bool {
        self.jobs.values().any(|job| {
            job.partition == id
                && matches!(job.kind, JobKind::Expire(TieringMode::Disabled(_)))
                && matches!(
                    job.phase,
                    JobPhase::WritingMetadata {
                        state: DeleteStarted,
                        ..
                    }
                )
        })
    }

    fn is_deletion_delayed(&self, segment: &SegmentMetadata, now: Now) -> bool {
        let log = self.metadata_topic.log(segment.id.partition);
        let entry = log.and_then(|log| log.get(segment.start_offset, segment.id.id));
        let tracked = self.tracked_partitions.get(&segment.id.partition);
        let waited = tracked.map(|it| it.deletion_wait(segment.id.id, now.mono));
        let delay_ms = self.options.deletion_delay_ms;
        entry.is_some_and(|it| {
            it.is_deletion_delayed(delay_ms, now.wall, waited.unwrap_or_default())
        })
    }

    /// Whether the segment has reached or passed this state. An unknown segment counts as deleted, because the replay
    /// forgets a segment at `DeleteFinished`.
    fn is_recorded(&self, segment: &SegmentMetadata, state: SegmentState) -> bool {
        match self.metadata_topic.state_of(segment) {
            Some(found) => found >= state,
            None => state != CopyStarted,
        }
    }

    /// Advances the jobs that wait for the metadata topic: each continues, is aborted, or writes its records.
    pub(super) fn poll_jobs(&mut self, now: Now, out: &mut Outbox) {
        self.abandoned_uploads
            .resolve_unconfirmed(|segment| self.metadata_topic.state_of(segment));
        for job_id in Vec::from_iter(self.jobs.keys().copied()) {
            let job = &self.jobs[&job_id];
            let JobPhase::WritingMetadata {
                state,
                write_at,
                deadline,
            } = job.phase
            else {
                continue;
            };

            if job
                .segments
                .iter()
                .all(|segment| self.is_recorded(segment, state))
            {
                self.on_metadata_recorded(job_id, state, now, out);
            } else if now.mono >= deadline {
                let error = "a record was not read back within remote.log.metadata.consume.wait.ms";
                self.outages
                    .record_failure(TieringActivity::WriteMetadata, error, now.mono);
                self.abort_job(job_id, now);
            } else if now.mono >= write_at {
                self.write_records(job_id, state, now);
            }
        }
    }

    /// Writes the records that have not been read back yet.
    fn write_records(&mut self, job_id: u64, state: SegmentState, now: Now) {
        let job = &self.jobs[&job_id];
        let node_id = self.broker.view.node();

        // Objects that are deleted must be recorded as such, whatever has changed since.
        if state != DeleteFinished && !self.may_continue(job) {
            self.give_up_job(job_id);
            return;
        }

        let missing = job
            .segments
            .iter()
            .filter(|segment| !self.is_recorded(segment, state));
        let records = missing.map(|segment| {
            let value = MetadataRecord::transition(segment, state, node_id, now.wall).encode();
            value.map(|value| (self.metadata_topic.shard_of_segment(segment), value))
        });

        match records.collect() {
            Ok(values) => {
                self.metadata_topic.write(Some(job_id), values);
                self.set_write_time(job_id, Instant::NEVER);
            }
            Err(error) => {
                let error = format!("{}: {error}", job.segments[0].id.topic);
                self.outages
                    .record_failure(TieringActivity::WriteMetadata, &error, now.mono);
                self.abort_job(job_id, now);
            }
        }
    }

    fn set_write_time(&mut self, job_id: u64, at: Instant) {
        let phase = self.jobs.get_mut(&job_id).map(|job| &mut job.phase);
        if let Some(JobPhase::WritingMetadata { write_at, .. }) = phase {
            *write_at = at;
        }
    }

    /// Handles the result of a write. A success does not advance the job, which waits until its records are read back.
    pub(super) fn on_metadata_written(
        &mut self,
        job: Option<u64>,
        result: Result<(), ErrorCode>,
        now: Now,
    ) {
        let Err(code) = result else {
            if let Some(job_id) = job {
                // A record that was appended locally is lost if the shard's leader changes before it is committed.
                self.set_write_time(job_id, now.mono + REWRITE_AFTER);
            }
            return;
        };

        self.outages.record_failure(
            TieringActivity::WriteMetadata,
            &describe_error(code),
            now.mono,
        );

        let phase = job.and_then(|job_id| Some((job_id, self.jobs.get(&job_id)?.phase)));
        match phase {
            // Only a finished upload is worth holding a slot for.
            Some((
                job_id,
                JobPhase::WritingMetadata {
                    state: CopyFinished,
                    ..
                },
            )) => {
                self.set_write_time(job_id, now.mono + self.options.retry.initial_backoff);
            }
            Some((job_id, JobPhase::WritingMetadata { .. })) => self.abort_job(job_id, now),
            _ => {}
        }
    }

    /// Continues a job whose records were read back: a first record starts the task in the store, and a last one ends
    /// the job.
    fn on_metadata_recorded(
        &mut self,
        job_id: u64,
        state: SegmentState,
        now: Now,
        out: &mut Outbox,
    ) {
        self.outages
            .record_success(TieringActivity::WriteMetadata, now.mono);

        let mut job = self.jobs.remove(&job_id).expect("the job is running");
        match (state, job.files.take()) {
            (CopyStarted, Some(files)) if self.may_continue(&job) => {
                out.post(self.upload_task(job_id, job.segments[0].clone(), files));
            }
            (DeleteStarted, _) => {
                job.segments
                    .retain(|segment| !self.is_deletion_delayed(segment, now));
                if job.segments.is_empty() {
                    return self.continue_deletions(job.partition, now);
                }
                out.post(self.deletion_task(job_id, job.segments.clone()));
            }
            (CopyFinished, _)
                if self.metadata_topic.state_of(&job.segments[0]) == Some(CopyFinished) =>
            {
                return self.on_copy_finished(&job);
            }
            // Leadership moved, or another broker has deleted the segment and may have missed its objects.
            (CopyStarted | CopyFinished, _) => return self.abandoned_uploads.add(job.segments),
            (DeleteFinished, _) => return self.on_delete_finished(&job, now),
        }

        job.phase = JobPhase::InObjectStore;
        self.jobs.insert(job_id, job);
    }

    fn upload_task(&self, job_id: u64, segment: SegmentMetadata, files: ClosedSegment) -> Action {
        let mut counts = self.counts();
        counts.record_traffic(&segment.id.topic, |traffic| traffic.copy_requests += 1);
        let storage = self.storage.clone();
        Action::Remote(RemoteTask(Box::pin(async move {
            let result = storage.upload(&segment, files).await;
            TieringEvent::Uploaded { job_id, result }.into()
        })))
    }

    /// Deletes the segments in order, until one fails or the gate closes.
    fn deletion_task(&self, job_id: u64, segments: Vec<SegmentMetadata>) -> Action {
        let storage = self.storage.clone();
        let remote = self.remote_log(segments[0].id.partition);
        Action::Remote(RemoteTask(Box::pin(async move {
            let mut count = 0;
            let mut error = None;
            while error.is_none() && count < segments.len() && storage.gate().may_delete() {
                // Without a proof, another broker has already finished the deletion.
                if let Some(proof) = remote.deletion_of(&segments[count]) {
                    error = storage.delete(&proof).await.err();
                }
                count += usize::from(error.is_none());
            }
            TieringEvent::Deleted {
                job_id,
                count,
                error,
            }
            .into()
        })))
    }

    /// Removes the job whose task has ended, and returns it unless it was cancelled.
    fn take_finished_job(&mut self, job_id: u64) -> Option<Job> {
        let job = self.jobs.remove(&job_id);
        job.filter(|job| matches!(job.phase, JobPhase::InObjectStore))
    }

    /// Handles the end of an upload's task. The job goes on to its last record, or the upload is abandoned.
    pub(super) fn on_uploaded(
        &mut self,
        job_id: u64,
        result: Result<Option<Bytes>, RemoteError>,
        now: Now,
    ) {
        let Some(mut job) = self.take_finished_job(job_id) else {
            return;
        };

        // The check shows whether the whole store fails, or only this partition.
        if matches!(result, Err(RemoteError::Store(_))) {
            self.store_check.check_now();
        }

        job.segments[0].custom_metadata = result.clone().unwrap_or_default();
        let custom_bytes = job.segments[0]
            .custom_metadata
            .as_ref()
            .map_or(0, Bytes::len);
        let is_too_large = custom_bytes > self.options.custom_metadata_bytes_max;

        if !self.may_continue(&job) {
            // In Apache Kafka's reader, a late record would displace the segments of the next leader.
            reached("an upload ends after its leader has resigned");
            return self.abandoned_uploads.add(job.segments);
        }

        let error = match result {
            Err(error) => error.to_string(),
            Ok(_) if is_too_large => format!(
                "{custom_bytes} bytes of custom metadata exceed remote.log.metadata.custom.metadata.max.bytes"
            ),
            Ok(_) => {
                self.outages.record_partition_success(
                    TieringActivity::Upload,
                    Some(job.partition),
                    now.mono,
                );
                job.phase = self.writing_metadata_phase(CopyFinished, now);
                self.jobs.insert(job_id, job);
                return;
            }
        };

        // The upload has failed. The partition backs off, and whatever the task has written is deleted.
        let id = &job.segments[0].id;
        let error = format!("{}-{}: {error}", id.topic, id.partition.partition);
        self.outages.record_partition_failure(
            TieringActivity::Upload,
            Some(job.partition),
            &error,
            now.mono,
        );
        let counts = &self.broker.view.counts.tiering;
        counts
            .lock()
            .record_traffic(&id.topic, |traffic| traffic.copy_errors += 1);
        self.retry_later(&job, now);
        self.abandoned_uploads.add(job.segments);
    }

    /// Counts the upload, and queues the partition again, because it may have more segments.
    fn on_copy_finished(&mut self, job: &Job) {
        let segment = &job.segments[0];
        debug!(topic = %segment.id.topic, partition = job.partition.partition, start = segment.start_offset.0,
            end = segment.end_offset.0, bytes = segment.size, "Uploaded a segment.");
        if let Some(tracked) = self.tracked_partitions.get_mut(&job.partition) {
            let counts = &self.broker.view.counts.tiering;
            let bytes = u64::from(segment.size);
            counts
                .lock()
                .record_traffic(&segment.id.topic, |traffic| traffic.copy_bytes += bytes);
            tracked.upload_backoff = Backoff::default();
            self.upload_queue
                .enqueue(job.partition, tracked.upload_backoff);
        }
    }

    /// Handles the end of a deletion's task, which has deleted the first `count` segments.
    pub(super) fn on_deleted(
        &mut self,
        job_id: u64,
        count: usize,
        error: Option<RemoteError>,
        now: Now,
    ) {
        let Some(mut job) = self.take_finished_job(job_id) else {
            return;
        };

        let topic = job.segments[0].id.topic.clone();
        let errors = u64::from(error.is_some());
        self.counts().record_traffic(&topic, |traffic| {
            traffic.delete_requests += count as u64 + errors;
            traffic.delete_errors += errors;
        });

        if let Some(error) = error {
            self.store_check.check_now();
            let error = format!("{topic}-{}: {error}", job.partition.partition);
            self.outages.record_partition_failure(
                TieringActivity::Delete,
                Some(job.partition),
                &error,
                now.mono,
            );
        } else if count > 0 {
            self.outages.record_partition_success(
                TieringActivity::Delete,
                Some(job.partition),
                now.mono,
            );
        }

        // Only the deleted segments stay in the job.
        let remaining = job.segments.split_off(count);
        if !remaining.is_empty() {
            self.retry_later(&job, now);
        }

        // The partition's leader repeats a deletion that has a record.
        if job.kind == JobKind::DeleteAbandoned
            && remaining
                .iter()
                .any(|it| self.metadata_topic.state_of(it).is_none())
        {
            self.retry_abandoned(remaining, now);
        } else if !self.abandoned_uploads.has_deletions() {
            self.abandoned_uploads.backoff = Backoff::default();
        }

        if count > 0 {
            job.phase = self.writing_metadata_phase(DeleteFinished, now);
            self.jobs.insert(job_id, job);
        }
    }

    fn on_delete_finished(&mut self, job: &Job, now: Now) {
        debug!(topic = %job.segments[0].id.topic, partition = job.partition.partition,
            segments = job.segments.len(), "Deleted remote segments.");
        self.continue_deletions(job.partition, now);
    }

    /// Queues the partition again, unless it is backing off.
    fn continue_deletions(&mut self, id: TopicIdPartition, now: Now) {
        if let Some(tracked) = self.tracked_partitions.get_mut(&id)
            && tracked.delete_backoff.until <= now.mono
        {
            tracked.delete_backoff = Backoff::default();
            self.deletion_queue.enqueue(id, tracked.delete_backoff);
        }
    }

    /// Removes a job that has not completed.
    fn give_up_job(&mut self, job_id: u64) -> Option<Job> {
        let job = self.jobs.remove(&job_id)?;
        if let JobPhase::WritingMetadata {
            state: CopyFinished,
            ..
        } = job.phase
        {
            self.abandoned_uploads.add_unconfirmed(&job.segments);
        }
        Some(job)
    }

    fn retry_abandoned(&mut self, segments: Vec<SegmentMetadata>, now: Now) {
        let backoff = &mut self.abandoned_uploads.backoff;
        backoff.record_failure(self.options.retry, &mut self.prng, now.mono);
        self.abandoned_uploads.add(segments);
    }

    /// Ends a job whose record may or may not have been written. The partition's next inspection finds what remains,
    /// except for an abandoned upload: another leader may have deleted it before this one wrote its last object.
    fn abort_job(&mut self, job_id: u64, now: Now) {
        let Some(job) = self.give_up_job(job_id) else {
            return;
        };
        match job.kind {
            JobKind::DeleteAbandoned => self.retry_abandoned(job.segments, now),
            JobKind::Upload(_) | JobKind::Expire(_) => self.retry_later(&job, now),
        }
    }

    /// Backs off the job's partition, and inspects it again when the backoff ends.
    fn retry_later(&mut self, job: &Job, now: Now) {
        let Some(tracked) = self.tracked_partitions.get_mut(&job.partition) else {
            return;
        };
        let backoff = match job.kind {
            JobKind::Upload(_) => &mut tracked.upload_backoff,
            JobKind::Expire(_) => &mut tracked.delete_backoff,
            JobKind::DeleteAbandoned => return,
        };
        backoff.record_failure(self.options.retry, &mut self.prng, now.mono);
        let until = backoff.until;
        self.schedule_inspection(job.partition, until);
    }

    /// Abandons all jobs, because the replayed metadata can no longer show whether their records were written.
    pub(super) fn cancel_jobs(&mut self) {
        self.abandoned_uploads.clear();
        self.jobs.retain(|_, job| {
            let is_running = !matches!(job.phase, JobPhase::WritingMetadata { .. });
            job.phase = JobPhase::Cancelled;
            is_running
        });
    }
}
