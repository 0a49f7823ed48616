//! Uploads what a deleted tiered topic has only on its last leader's disk, so that `milena undo` can return it.
//!
//! The log is opened again in its renamed directory, which the broker keeps until this is done, the deletion delay ends,
//! or the disk is full. The segments get no record in `__remote_log_metadata`; a [`Deletion`] stands for them.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join_all, join3};
use milena_base::{Now, Offset, Timestamp, TopicIdPartition, TopicPartition, Uuid};
use milena_disk::{Disk, read_all, replace, run_blocking};
use milena_log::{Cleanup, ClosedSegment, Log, LogOptions, OpenHints, SegmentSummary, Tiering};
use milena_tiered::plan::segment_epochs;
use milena_tiered::{RemoteError, SegmentId, SegmentMetadata, SegmentState};
use tracing::{info, warn};

use super::{Host, TICK, Task, Writer};
use crate::Error;
use crate::deletions::Deletion;

/// Lets a restarted broker continue. Its lines are the version, the name of the note, and the recovery point.
const FILE: &str = "final-upload";
const VERSION: &str = "1";
const CONCURRENT_LOGS: usize = 4;
const CONCURRENT_NOTES: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The directory of a deleted tiered partition that this broker has led.
#[derive(Clone, Debug)]
pub struct DeletedLog {
    pub deletion: Deletion,
    pub path: PathBuf,
    /// The index in `log.dirs`.
    pub dir: usize,
    pub recovery_point: Offset,
}

impl DeletedLog {
    /// Describes a leader's log just before it is closed. The caller sets the path once it has renamed the directory.
    pub fn new(
        log: &Log,
        topic_id: Uuid,
        high_watermark: Offset,
        dir: usize,
        now: Timestamp,
    ) -> DeletedLog {
        let reader = log.reader();
        let uploaded = reader.highest_remote().map_or(Offset::ZERO, |it| it + 1);
        let next = uploaded.max(reader.local_start());
        let name = log.partition();
        DeletedLog {
            deletion: Deletion {
                topic: name.topic.clone(),
                id: TopicIdPartition::new(topic_id, name.partition),
                log_start: log.log_start(),
                first_upload: if next < high_watermark {
                    reader.segment_base_of(next)
                } else {
                    high_watermark
                },
                high_watermark,
                time: now,
            },
            path: log.dir().to_path_buf(),
            dir,
            recovery_point: log.recovery_point(),
        }
    }

    /// Returns the log in a deleted directory, if an earlier process has not finished its upload.
    pub fn find(disk: &dyn Disk, path: &Path, dir: usize) -> Option<DeletedLog> {
        let bytes = read_all(disk, &path.join(FILE), 1024).ok()??;
        let [VERSION, name, recovery_point] =
            Vec::from_iter(str::from_utf8(&bytes).ok()?.lines())[..]
        else {
            return None;
        };
        Some(DeletedLog {
            deletion: Deletion::parse(name)?,
            path: path.to_owned(),
            dir,
            recovery_point: Offset(recovery_point.parse().ok()?),
        })
    }

    fn name(&self) -> TopicPartition {
        TopicPartition::new(self.deletion.topic.as_str(), self.deletion.id.partition)
    }

    fn save(&self, disk: &dyn Disk) {
        let text = format!(
            "{VERSION}\n{}\n{}\n",
            self.deletion.name(),
            self.recovery_point
        );
        if let Err(error) = run_blocking(|| replace(disk, &self.path.join(FILE), text.as_bytes())) {
            warn!(
                "A restart would end the final upload of {}: {error}",
                self.name()
            );
        }
    }

    /// Opens the log with all its committed records in closed segments.
    fn open(&self, disk: &Arc<dyn Disk>, now: Now) -> Result<Log, Error> {
        if !matches!(disk.stat(&self.path), Ok(Some(_))) {
            return Err(Error::local(
                "its directory was removed, probably because the disk was full",
            ));
        }
        let options = LogOptions {
            cleanup: Cleanup {
                delete: false,
                compact: false,
            },
            tiering: Some(Tiering::default()),
            ..LogOptions::default()
        };
        let hints = OpenHints {
            clean: false,
            recovery_point: self.recovery_point,
            log_start: self.deletion.log_start,
        };
        let opened = Log::open(disk.clone(), &self.path, self.name(), options, hints, now);
        let (mut log, _) = opened.map_err(Error::local)?;
        log.truncate_to(self.deletion.high_watermark, now)
            .map_err(Error::local)?;
        log.cover_with_epochs();
        drop(log.roll(now).map_err(Error::local)?);
        Ok(log)
    }
}

struct Upload {
    log: DeletedLog,
    /// The base offset of the next segment.
    next: Offset,
}

type Outcome = Result<(), Error>;

/// The logs of both queues for which the last attempt has failed. The success of another log does not end their outage.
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
pub(super) async fn run<H: Host>(writer: Arc<Writer<H>>) {
    let notes = Queue::default();
    let uploads = Queue::default();
    let failing = FailingLogs::default();
    join3(
        accept_logs(&writer, &notes),
        announce_logs(&writer, &notes, &uploads, &failing),
        upload_logs(&writer, &uploads, &failing),
    )
    .await;
}

/// This never waits for the store, so that a restart during its outage finds every log.
async fn accept_logs<H: Host>(writer: &Writer<H>, notes: &Queue) {
    loop {
        for log in writer.host.take_deleted_logs() {
            let next = log.deletion.first_upload;
            let upload = Upload { log, next };
            if !upload.is_complete() {
                upload.log.save(&*writer.identity.disk);
            }
            notes.push(upload);
        }
        writer.storage.runtime().sleep(TICK).await;
    }
}

async fn announce_logs<H: Host>(
    writer: &Writer<H>,
    notes: &Queue,
    uploads: &Queue,
    failing: &FailingLogs,
) {
    loop {
        let batch = notes.next_batch(writer, CONCURRENT_NOTES).await;
        let attempts = Vec::from_iter(batch.iter().map(|it| it.write_note(writer)));
        let results = join_all(attempts).await;
        let (ended, failure) = notes.requeue_failures(batch, results, failing);
        for (upload, result) in ended {
            if result.is_ok() && !upload.is_complete() {
                uploads.push(upload);
            } else {
                upload.finish(writer, result);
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

impl Upload {
    fn is_complete(&self) -> bool {
        self.next >= self.log.deletion.high_watermark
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
        self.log.deletion.write(&writer.storage, cluster_id).await
    }

    async fn attempt<H: Host>(&mut self, writer: &Writer<H>) -> Outcome {
        self.check_delay(writer)?;
        let storage = &writer.storage;
        let mut log = run_blocking(|| {
            self.log
                .open(&writer.identity.disk, storage.runtime().now())
        })?;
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
        let name = self.log.name();
        let deletion = &self.log.deletion;
        let last = deletion.high_watermark - 1;
        if self.next <= last {
            let reason = result
                .err()
                .map_or("the log has lost them".into(), |it| it.to_string());
            warn!(
                "The offsets {} to {last} of the deleted {name} are not uploaded, and cannot be returned: {reason}.",
                self.next
            );
        } else if deletion.first_upload <= last {
            info!(
                "Uploaded the deleted {name} up to offset {last}, so that milena undo can return it."
            );
            // If the file stays, a restart before the removal of the directory only repeats the upload.
            drop(writer.identity.disk.remove_file(&self.log.path.join(FILE)));
        }
        writer.host.release(&self.log);
    }
}

#[cfg(test)]
mod tests {
    use milena_tiered::store::StoreError;

    use super::*;

    fn upload(partition: i32) -> Upload {
        let deletion = Deletion {
            topic: "orders".into(),
            id: TopicIdPartition::new(Uuid::ZERO, partition),
            log_start: Offset::ZERO,
            first_upload: Offset::ZERO,
            high_watermark: Offset(10),
            time: Timestamp(0),
        };
        let log = DeletedLog {
            deletion,
            path: PathBuf::new(),
            dir: 0,
            recovery_point: Offset::ZERO,
        };
        Upload {
            log,
            next: Offset::ZERO,
        }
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
