//! Uploads the records of a deleted topic that only the brokers' disks have, so that `milena undo` can restore them.
//!
//! The last leader of each partition first writes a note, which states where the log ended (see `deletions.rs`). It
//! then uploads the remaining segments of a tiered log, or completes the backup of any other. An excluded log gets
//! only the note. An ordinary log can lack its whole first backup, so it obeys the same quota. Failures of the store
//! are retried. The logs take turns with one piece or segment each, so that none waits for the backlog of another.
//!
//! The log is opened again in its renamed directory, which the broker keeps until this is done, the deletion delay ends,
//! or the disk is full. The segments get no record in `__remote_log_metadata`; the note stands for them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join_all, join3};
use milena_base::{Offset, Timestamp, TopicIdPartition, Uuid};
use milena_disk::run_blocking;
use milena_log::{ClosedSegment, Log, SegmentSummary};
use milena_tiered::plan::segment_epochs;
use milena_tiered::{RemoteError, SegmentId, SegmentMetadata, SegmentState};
use tracing::{info, warn};

use super::stream_copy::{Gap, StreamCopy};
use super::{DeletedLog, Host, TICK, Task, Writer, final_piece};
use crate::Error;
use crate::layout::Layout;
use crate::topic_description::LogKind;

const CONCURRENT_LOGS: usize = 4;
const CONCURRENT_NOTES: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

struct Upload {
    log: DeletedLog,
    /// The first offset that the bucket may lack.
    next: Offset,
    /// Set while the log needs another turn, and its last one has succeeded.
    rest: Option<Rest>,
}

/// What a turn leaves for the next one.
enum Rest {
    Segments(Log),
    Stream(Log, Layout, VecDeque<Gap>),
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
/// Tiered logs do not wait for a backup, and only ordinary ones obey the quota, so each kind has its own queue too.
pub(super) async fn run<H: Host>(writer: Arc<Writer<H>>) {
    let notes = Queue::default();
    let uploads: [Queue; 3] = Default::default();
    let failing = FailingLogs::default();
    let queues = uploads.iter().flat_map(|queue| [queue; CONCURRENT_LOGS]);
    let workers = Vec::from_iter(queues.map(|queue| upload_logs(&writer, queue, &failing)));
    join3(
        accept_logs(&writer, &notes),
        announce_logs(&writer, &notes, &uploads, &failing),
        join_all(workers),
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
    [tiered, compacted, ordinary]: &[Queue; 3],
    failing: &FailingLogs,
) {
    loop {
        let mut batch = notes.next_batch(writer, CONCURRENT_NOTES).await;
        let attempts = Vec::from_iter(batch.iter_mut().map(|it| it.write_note(writer)));
        let results = join_all(attempts).await;
        let (ended, failure) = notes.requeue_failures(batch, results, failing);
        for (upload, result) in ended {
            if result.is_err() || upload.is_complete() {
                upload.finish(writer, result);
                continue;
            }
            match upload.log.kind() {
                LogKind::Tiered | LogKind::Plain => tiered.push(upload),
                LogKind::Compacted => compacted.push(upload),
                LogKind::Ordinary => ordinary.push(upload),
            }
        }
        report(writer, failure, failing).await;
    }
}

/// Gives one log at a time its turn.
async fn upload_logs<H: Host>(writer: &Writer<H>, uploads: &Queue, failing: &FailingLogs) {
    loop {
        let mut batch = uploads.next_batch(writer, 1).await;
        let result = batch[0].attempt(writer).await;
        let (ended, failure) = uploads.requeue_failures(batch, vec![result], failing);
        for (upload, result) in ended {
            if upload.rest.is_some() {
                uploads.push(upload);
            } else {
                upload.finish(writer, result);
            }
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

fn check_delay<H: Host>(writer: &Writer<H>, deleted_at: Timestamp) -> Result<(), Error> {
    let settings = writer.host.settings();
    let delay = settings.map_or(Duration::ZERO, |it| it.deletion_delay);
    let now = writer.storage.runtime().now().wall;
    let age_ms = now.0.saturating_sub(deleted_at.0);
    if Duration::from_millis(age_ms.max(0) as u64) >= delay {
        return Err(Error::local("the deletion delay has ended"));
    }
    Ok(())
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
        Upload {
            log,
            next,
            rest: None,
        }
    }

    fn is_complete(&self) -> bool {
        self.next >= self.log.deletion.log_end
    }

    async fn write_note<H: Host>(&mut self, writer: &Writer<H>) -> Outcome {
        check_delay(writer, self.log.deletion.time)?;
        let cluster_id = &writer.identity.cluster_id;
        let description = self.log.description.as_ref();
        let note = &self.log.deletion;
        note.write(&writer.storage, cluster_id, description).await
    }

    /// Writes one piece or segment.
    async fn attempt<H: Host>(&mut self, writer: &Writer<H>) -> Outcome {
        let rest = self.rest.take();
        check_delay(writer, self.log.deletion.time)?;
        match (rest, self.log.kind()) {
            (Some(Rest::Segments(log)), _) => self.upload_segment(writer, log).await,
            (Some(Rest::Stream(log, layout, gaps)), _) => {
                self.extend_stream(writer, log, layout, Some(gaps)).await
            }
            (None, LogKind::Compacted | LogKind::Ordinary) => self.begin_backup(writer).await,
            (None, LogKind::Tiered | LogKind::Plain) => {
                let log = self.open(writer)?;
                self.upload_segment(writer, log).await
            }
        }
    }

    fn open<H: Host>(&self, writer: &Writer<H>) -> Result<Log, Error> {
        let now = writer.storage.runtime().now();
        run_blocking(|| self.log.open(&writer.identity.disk, now))
    }

    async fn begin_backup<H: Host>(&mut self, writer: &Writer<H>) -> Outcome {
        let layout = loop {
            if let Some(layout) = writer.last_claim.after(self.log.closed_at) {
                break layout;
            }
            writer.storage.runtime().sleep(TICK).await;
            check_delay(writer, self.log.deletion.time)?;
        };
        let log = self.open(writer)?;
        if self.log.kind() == LogKind::Ordinary {
            return self.extend_stream(writer, log, layout, None).await;
        }
        let reader = log.reader();
        final_piece::write(&writer.storage, &layout, &self.log, &reader).await?;
        self.next = reader.log_end();
        Ok(())
    }

    /// `gaps` are those that the previous turn has left.
    async fn extend_stream<H: Host>(
        &mut self,
        writer: &Writer<H>,
        log: Log,
        layout: Layout,
        gaps: Option<VecDeque<Gap>>,
    ) -> Outcome {
        let reader = log.reader();
        let copy = StreamCopy {
            storage: &writer.storage,
            layout: &layout,
            id: self.log.deletion.id,
            reader: &reader,
            throttle: &writer.throttle,
        };
        let mut gaps = match gaps {
            Some(gaps) => gaps,
            None => final_piece::find_gaps(&copy).await?,
        };
        let deleted_at = self.log.deletion.time;
        final_piece::extend_stream(&copy, &mut gaps, || check_delay(writer, deleted_at)).await?;

        if gaps.is_empty() {
            self.next = reader.log_end();
        } else {
            self.rest = Some(Rest::Stream(log, layout, gaps));
        }
        Ok(())
    }

    async fn upload_segment<H: Host>(&mut self, writer: &Writer<H>, mut log: Log) -> Outcome {
        let summaries = log.reader().segment_summaries().map_err(Error::local)?;
        let next = summaries.into_iter().find_map(|summary| {
            let end = summary.next_base.filter(|end| *end > self.next)?;
            Some((summary, end))
        });
        let Some((summary, end)) = next else {
            return Ok(());
        };

        let files = run_blocking(|| log.closed_segment(summary.base)).map_err(Error::local)?;
        let files = files.ok_or_else(|| Error::local("a segment is missing"))?;
        let segment = self.describe(writer, &log, summary, end, &files);
        writer.storage.upload(&segment, files).await?;
        self.next = end;
        if !self.is_complete() {
            self.rest = Some(Rest::Segments(log));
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
