//! Delivers committed records, and the responses that waited for them.
//!
//! A record is *committed* once a majority of the voters has it. Until then a new leader may discard it, so this node
//! must neither act on it nor confirm it to a client. When raft's high watermark rises, the batches below it are read
//! back from the log, on the leader as on any other node. They go to the *publisher*, the mailbox that applies metadata
//! to this node's partitions and makes it visible to requests.

use bytes::Bytes;
use milena_base::{Now, Offset};
use milena_node_dirs::metadata_log::replay_batch;
use milena_protocol::MetadataRecord;
use milena_raft::{Fault, MetadataBatch, walk};

use super::{Quorum, READ_CHUNK_BYTES};
use crate::events::metadata::MetadataEvent;
use crate::events::reply::Outbox;

impl Quorum {
    /// Reads newly committed records, passes them to the publisher, and releases the responses that waited for them.
    pub(super) fn deliver_committed(
        &mut self,
        high_watermark: Offset,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let latest = self.raft.log().latest_snapshot();
        // After a start, the latest snapshot replaces the records below it, which may have been deleted.
        if let Some(id) = latest.filter(|id| id.offset > self.next_offset) {
            self.load_snapshot(id, out)?;
        }

        while self.next_offset < high_watermark {
            let bytes = self.raft.log().read(self.next_offset, READ_CHUNK_BYTES)?;
            let from = self.next_offset;
            for batch in walk(bytes) {
                let batch = batch?;
                if batch.last_offset >= high_watermark {
                    break;
                }
                self.next_offset = batch.last_offset + 1;
                if batch.base_offset >= from || batch.last_offset >= from {
                    self.deliver_batch(batch, now, out)?;
                }
            }
            if self.next_offset == from {
                return Err(Fault::corrupt("a committed batch can't be read"));
            }
        }

        if !self.caught_up {
            self.caught_up = true;
            out.post(MetadataEvent::CaughtUp);
        }
        self.send_committed_responses(out);
        Ok(())
    }

    fn deliver_batch(
        &mut self,
        batch: MetadataBatch,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let counts = &self.broker.view.counts.quorum;
        counts.committed_at.set(batch.append_timestamp.0);
        if let Some(committed) = &mut self.committed_loader {
            replay_batch(committed, &batch)?;
        }

        let is_snapshot_due = self.snapshots.loaded(batch.bytes.len() as u64, now.mono);
        let needs_snapshot = is_snapshot_due && !self.snapshot_in_progress;
        // An idle controller writes a NoOp record twice a second. It changes nothing, so if the publisher is up to
        // date, the published offset is advanced without waking it.
        let is_no_op = batch.values.iter().all(is_no_op);
        if is_no_op && !needs_snapshot && self.is_published_to(batch.base_offset) {
            self.broker.view.set_published_offset(batch.last_offset);
            return Ok(());
        }

        out.post(MetadataEvent::Batch(batch.bytes));
        if needs_snapshot {
            self.snapshot_in_progress = true;
            out.post(MetadataEvent::SnapshotDue);
        }
        Ok(())
    }

    /// Whether the publisher has processed everything before `next_offset`.
    pub(super) fn is_published_to(&self, next_offset: Offset) -> bool {
        self.caught_up && self.broker.view.published_offset() + 1 >= next_offset
    }

    /// Sends the responses whose records are committed. Client responses pass through the publisher after those
    /// records, so a client that creates a topic here sees it in its next request.
    pub(super) fn send_committed_responses(&mut self, out: &mut Outbox) {
        let Some(committed) = self.raft.high_watermark() else {
            return;
        };
        self.log_committed_changes(committed);

        let earlier_replies = out.replies.len();
        while let Some(entry) = self.parked.first_entry()
            && *entry.key() <= committed
        {
            for parked in entry.remove() {
                parked.call.respond(parked.response, out);
            }
        }

        let responses = out.replies.split_off(earlier_replies);
        if !responses.is_empty() {
            out.post(MetadataEvent::Responses(responses));
        }
    }
}

fn is_no_op(value: &Bytes) -> bool {
    matches!(MetadataRecord::decode(value), Ok(MetadataRecord::NoOp(_)))
}
