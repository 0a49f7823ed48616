//! Uploads the records of a deleted topic that only the brokers' disks have, so that `milena undo` can restore them.
//!
//! The last leader of each partition first writes a note, which states where the log ended (see `deletions.rs`). It
//! then uploads the remaining segments of a tiered log, or completes the backup of any other. An excluded log gets
//! only the note. An ordinary log can lack its whole first backup, so it obeys the same quota. Failures of the store
//! are retried.
//!
//! The log is opened again in its renamed directory, which the broker keeps until this is done, the deletion delay ends,
//! or the disk is full. The segments get no record in `__remote_log_metadata`; the note stands for them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join_all, join4};
use milena_base::{Offset, TopicIdPartition, Uuid};
use milena_disk::run_blocking;
use milena_log::{ClosedSegment, Log, SegmentSummary};
use milena_tiered::plan::segment_epochs;
use milena_tiered::{RemoteError, SegmentId, SegmentMetadata, SegmentState};
use tracing::{info, warn};

use super::stream_copy::StreamCopy;
use super::{DeletedLog, Host, TICK, Task, Writer, final_piece};
use crate::Error;
use crate::topic_description::LogKind;

const CONCURRENT_LOGS: usize = 4;
const CONCURRENT_NOTES: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

struct Upload {
    log: DeletedLog,
    /// The first offset that the bucket may lack.
    next: Offset,
}

type Outcome = Result<(), Error>;

/// The logs of all queues for which the last attempt has failed. The success of another log does not end their outage.
#[derive(Default)]
struct FailingLogs(Mutex<BTreeSet<TopicIdPartition>>);

impl FailingLogs {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<TopicIdPartition>> {
        self.0.lock().expect("no panic while held")
    }

    fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }
}

/// The logs that wait for their turn.
#[derive(Default)]
struct Queue(Mutex<VecDeque<Upload>>);

impl Queue {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Upload>> {
        self.0.lock().expect("no panic while held")
    }

    fn push(&self, upload: Upload) {
        self.lock().push_back(upload);
    }

    fn take(&self, count_max: usize) -> Vec<Upload> {
        let mut uploads = self.lock();
        let count = uploads.len().min(count_max);
        Vec::from_iter(uploads.drain(..count))
    }

    /// Waits until the queue has a log.
    async fn next_batch<H: Host>(&self, writer: &Writer<H>, count_max: usize) -> Vec<Upload> {
        loop {
            let batch = self.take(count_max);
            if !batch.is_empty() {
                return batch;
            }
            writer.storage.runtime().sleep(TICK).await;
        }
    }

    /// Appends the logs for which the store has failed. Returns the others, and the last such failure.
    fn requeue_failures(
        &self,
        batch: Vec<Upload>,
        results: Vec<Outcome>,
        failing: &FailingLogs,
    ) -> (Vec<(Upload, Outcome)>, Option<Error>) {
        let mut ended = Vec::new();
        let mut failure = None;
        for (upload, result) in batch.into_iter().zip(results) {
            let id = upload.log.deletion.id;
            match result {
                Err(error @ Error::Remote(RemoteError::Store(_))) => {
                    failure = Some(error);
                    failing.lock().insert(id);
                    self.push(upload);
                }
                result => {
                    failing.lock().remove(&id);
                    ended.push((upload, result));
                }
            }
        }
        (ended, failure)
    }
}

/// Each stage has its own queue, so the notes never wait for uploads. `milena undo` waits only for what they announce.
/// The other logs wait for a backup, so they do not share the queue of the tiered ones.
pub(super) async fn run<H: Host>(writer: Arc<Writer<H>>) {
    let notes = Queue::default();
    let tiered = Queue::default();
    let others = Queue::default();
    let failing = FailingLogs::default();
    join4(
        accept_logs(&writer, &notes),
        announce_logs(&writer, &notes, [&tiered, &others], &failing),
        upload_logs(&writer, &tiered, &failing),
        upload_logs(&writer, &others, &failing),
    )
    .await;
}

/// This never waits for the store, so that a restart during its outage finds every log.
async fn accept_logs<H: Host>(writer: &Writer<H>, notes: &Queue) {
    loop {
        for log in writer.host.take_deleted_logs() {
            if log.is_retained() {
                log.save(&*writer.identity.disk);
            }
            notes.push(Upload::new(log));
        }
        writer.storage.runtime().sleep(TICK).await;
    }
}

async fn announce_logs<H: Host>(
    writer: &Writer<H>,
    notes: &Queue,
    [tiered, others]: [&Queue; 2],
    failing: &FailingLogs,
) {
    loop {
        let batch = notes.next_batch(writer, CONCURRENT_NOTES).await;
        let attempts = Vec::from_iter(batch.iter().map(|it| it.write_note(writer)));
        let results = join_all(attempts).await;
        let (ended, failure) = notes.requeue_failures(batch, results, failing);
        for (upload, result) in ended {
            if result.is_err() || upload.is_complete() {
                upload.finish(writer, result);
            } else if upload.log.kind() != LogKind::Tiered {
                others.push(upload);
            } else {
                tiered.push(upload);
            }
        }
        report(writer, failure, failing).await;
    }
}

async fn upload_logs<H: Host>(writer: &Writer<H>, uploads: &Queue, failing: &FailingLogs) {
    loop {
        let mut batch = uploads.next_batch(writer, CONCURRENT_LOGS).await;
        let attempts = Vec::from_iter(batch.iter_mut().map(|it| it.attempt(writer)));
        let results = join_all(attempts).await;
        let (ended, failure) = uploads.requeue_failures(batch, results, failing);
        for (upload, result) in ended {
            upload.finish(writer, result);
        }
        report(writer, failure, failing).await;
    }
}

/// Reports the result of a batch, and pauses after a failure of the store.
async fn report<H: Host>(writer: &Writer<H>, failure: Option<Error>, failing: &FailingLogs) {
    let has_failed = failure.is_some();
    if has_failed || failing.is_empty() {
        writer
            .host
            .report(Task::FinalUpload, failure.map_or(Ok(()), Err));
    }
    if has_failed {
        writer.storage.runtime().sleep(RETRY_PAUSE).await;
    }
}

fn first_offset(log: &DeletedLog) -> Offset {
    match log.kind() {
        LogKind::Compacted | LogKind::Ordinary => log.deletion.log_start,
        LogKind::Tiered | LogKind::Plain => log.deletion.first_upload,
    }
}

impl Upload {
    fn new(log: DeletedLog) -> Upload {
        let next = first_offset(&log);
        Upload { log, next }
    }

    fn is_complete(&self) -> bool {
        self.next >= self.log.deletion.log_end
    }

    fn check_delay<H: Host>(&self, writer: &Writer<H>) -> Result<(), Error> {
        let delay = writer
            .host
            .settings()
            .map_or(Duration::ZERO, |it| it.deletion_delay);
        let age_ms = writer
            .storage
            .runtime()
            .now()
            .wall
            .0
            .saturating_sub(self.log.deletion.time.0);
        if Duration::from_millis(age_ms.max(0) as u64) >= delay {
            return Err(Error::local("the deletion delay has ended"));
        }
        Ok(())
    }

    async fn write_note<H: Host>(&self, writer: &Writer<H>) -> Outcome {
        self.check_delay(writer)?;
        let cluster_id = &writer.identity.cluster_id;
        let description = self.log.description.as_ref();
        let note = &self.log.deletion;
        note.write(&writer.storage, cluster_id, description).await
    }

    async fn attempt<H: Host>(&mut self, writer: &Writer<H>) -> Outcome {
        self.check_delay(writer)?;
        match self.log.kind() {
            LogKind::Compacted | LogKind::Ordinary => self.complete_backup(writer).await,
            LogKind::Tiered | LogKind::Plain => self.upload_segments(writer).await,
        }
    }

    fn open<H: Host>(&self, writer: &Writer<H>) -> Result<Log, Error> {
        let now = writer.storage.runtime().now();
        run_blocking(|| self.log.open(&writer.identity.disk, now))
    }

    async fn complete_backup<H: Host>(&mut self, writer: &Writer<H>) -> Outcome {
        let layout = loop {
            if let Some(layout) = writer.last_claim.after(self.log.closed_at) {
                break layout;
            }
            writer.storage.runtime().sleep(TICK).await;
            self.check_delay(writer)?;
        };
        let log = self.open(writer)?;
        let reader = log.reader();
        if self.log.kind() == LogKind::Compacted {
            final_piece::write(&writer.storage, &layout, &self.log, &reader).await?;
        } else {
            let copy = StreamCopy {
                storage: &writer.storage,
                layout: &layout,
                id: self.log.deletion.id,
                reader: &reader,
                throttle: &writer.throttle,
            };
            final_piece::complete_stream(copy, || self.check_delay(writer)).await?;
        }
        self.next = reader.log_end();
        Ok(())
    }

    async fn upload_segments<H: Host>(&mut self, writer: &Writer<H>) -> Outcome {
        let storage = &writer.storage;
        let mut log = self.open(writer)?;
        for summary in log.reader().segment_summaries().map_err(Error::local)? {
            let Some(end) = summary.next_base.filter(|end| *end > self.next) else {
                continue;
            };
            self.check_delay(writer)?;
            let files = run_blocking(|| log.closed_segment(summary.base)).map_err(Error::local)?;
            let files = files.ok_or_else(|| Error::local("a segment is missing"))?;
            let segment = self.describe(writer, &log, summary, end, &files);
            storage.upload(&segment, files).await?;
            self.next = end;
        }
        Ok(())
    }

    fn describe<H: Host>(
        &self,
        writer: &Writer<H>,
        log: &Log,
        summary: SegmentSummary,
        end: Offset,
        files: &ClosedSegment,
    ) -> SegmentMetadata {
        let runtime = writer.storage.runtime();
        let mut id = Uuid::ZERO;
        runtime.fill_random(&mut id.0);
        SegmentMetadata {
            id: SegmentId {
                topic: self.log.deletion.topic.as_str().into(),
                partition: self.log.deletion.id,
                id,
            },
            start_offset: summary.base,
            end_offset: end - 1,
            broker: writer.identity.node,
            max_timestamp: summary.max_timestamp,
            event_timestamp: runtime.now().wall,
            epochs: segment_epochs(&log.reader().epochs(), summary.base, end),
            size: summary.size,
            custom_metadata: None,
            state: SegmentState::CopyStarted,
            is_txn_index_empty: files.txn_index.is_none(),
        }
    }

    fn finish<H: Host>(self, writer: &Writer<H>, result: Outcome) {
        if !self.log.is_retained() {
            return;
        }
        let name = self.log.name();
        let last = self.log.deletion.log_end - 1;
        if self.next <= last {
            let reason = result
                .err()
                .map_or("the log has lost them".into(), |it| it.to_string());
            warn!(
                "The offsets {} to {last} of the deleted {name} are not uploaded, and only those in a backup can be restored: {reason}.",
                self.next
            );
        } else if first_offset(&self.log) <= last {
            info!(
                "Uploaded the deleted {name} up to offset {last}, so that milena undo can restore it."
            );
        }
        if self.is_complete() {
            self.log.mark_uploaded(&*writer.identity.disk);
        }
        writer.host.release(&self.log);
    }
}

#[cfg(test)]
mod tests {
    use milena_tiered::store::StoreError;

    use super::*;

    fn upload(partition: i32) -> Upload {
        let file = format!("1\norders/{}.{partition}.0.0.10.0\n0\n", Uuid::ONE);
        Upload::new(DeletedLog::parse(file.as_bytes(), "".as_ref(), 0).unwrap())
    }

    #[test]
    fn the_note_of_another_log_does_not_end_the_outage_of_an_upload() {
        let notes = Queue::default();
        let uploads = Queue::default();
        let failing = FailingLogs::default();
        let refused = RemoteError::Store(StoreError::Refused("too large".into()));
        uploads.requeue_failures(vec![upload(0)], vec![Err(Error::Remote(refused))], &failing);
        notes.requeue_failures(vec![upload(1)], vec![Ok(())], &failing);
        assert!(!failing.is_empty());
        uploads.requeue_failures(uploads.take(1), vec![Ok(())], &failing);
        assert!(failing.is_empty());
    }
}
