//! Dead letters (KIP-1191): records that a group abandons are written to a topic of its choice. They stay in the state
//! ARCHIVING until then, so retriable failures are retried, also by the next leader.
//!
//! # Steps
//!
//! 1. The share partition starts a [`DeadLetterWrite`] for each range of such records.
//! 2. An attempt finds the target partition (`target.rs`), builds one batch (`records.rs`), and appends it with
//!    `acks=all`, either locally or with a Produce request.
//! 3. After a success, the next attempt continues behind that batch. A batch that is too large is retried with one
//!    record, and then with only its headers. Other retriable errors back off.
//! 4. After the last batch, the share partition finishes the records.
//!
//! The writes are not idempotent, so a retry or a new leader can repeat a dead letter. If the target does not accept
//! dead letters, they wait until an operator corrects it, or removes the group's topic name.

mod creation_event;
mod records;
mod target;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Now, Offset, TopicIdPartition};
use milena_log::AppendOrigin;
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{ProduceRequest, ProduceResponse, Records};
use milena_share::DeadLetter;
use tracing::{error, warn};

use super::leader::ShareLeader;
use crate::counters::client_problems::ClientProblems;
use crate::counters::dead_letters::HeldCount;
use crate::dir_index::DirIndex;
use crate::events::coordinators::Deferred;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::share_state::call_broker;
use crate::waiting::parked::{Parked, ParkedSlot, WatchKey};
use records::{BatchOptions, DeadLetterBatch, build_dead_letter_batch};
use target::{DeadLetterTarget, TargetError};

/// The backoff between attempts, as in Kafka.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The maximum number of dead letters in one batch.
const BATCH_RECORDS_MAX: i64 = 500;
/// The last version of Produce that identifies topics by name.
const PRODUCE_BY_NAME_VERSION: i16 = 12;

/// Writes the dead letters of a range of records.
pub(super) struct DeadLetterWrite {
    leader: Arc<ShareLeader>,
    letter: DeadLetter,
    /// The first offset whose dead letter is not written yet.
    next_offset: i64,
    /// The last offset of the current attempt.
    last_sent_offset: i64,
    records_max: i64,
    copies_record: bool,
    backoff: Duration,
    /// The result of the last attempt.
    outcome: Option<ErrorCode>,
    /// The remaining records, in the metric of those that wait for an operator.
    waiting_count: Option<HeldCount>,
}

impl fmt::Debug for DeadLetterWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "dead letters of {}: {:?}",
            self.leader.share_partition, self.letter
        )
    }
}

impl Deferred for DeadLetterWrite {
    fn dir(&self) -> Option<DirIndex> {
        Some(self.leader.hosted.dir())
    }

    /// Continues according to the result of the last attempt.
    fn execute(mut self: Box<Self>, now: Now, out: &mut Outbox) {
        if self.leader.closed_error().is_some() {
            return; // the next leader finds them
        }

        match self.outcome.take() {
            None => self.attempt_write(now, out),
            Some(ErrorCode::None) => {
                self.next_offset = self.last_sent_offset + 1;
                self.backoff = BACKOFF_MIN;
                self.waiting_count = None;
                self.problems()
                    .end_dead_letter_wait(&self.leader.share_partition.group);
                // One oversized record must not cost the following ones their contents.
                self.copies_record = true;
                self.records_max = (2 * self.records_max).min(BATCH_RECORDS_MAX);
                if self.next_offset > self.letter.last {
                    self.leader.dead_letter_written(self.letter.clone(), out);
                } else {
                    self.attempt_write(now, out);
                }
            }
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
                self.retry_with_smaller_batch(now, out);
            }
            Some(code @ (ErrorCode::InvalidRecord | ErrorCode::InvalidTopicException)) => {
                let reason = format!(
                    "the topic rejects them with {}. It must not be compacted",
                    code.name()
                );
                self.await_operator(&reason, now, out);
            }
            Some(_) => self.retry_later(now, out),
        }
    }
}

impl DeadLetterWrite {
    pub fn begin(leader: &Arc<ShareLeader>, letter: DeadLetter, out: &mut Outbox) {
        let write = DeadLetterWrite {
            leader: leader.clone(),
            next_offset: letter.first,
            last_sent_offset: letter.first - 1,
            letter,
            records_max: BATCH_RECORDS_MAX,
            copies_record: true,
            backoff: BACKOFF_MIN,
            outcome: None,
            waiting_count: None,
        };
        out.actions.push(Action::Deferred(Box::new(write)));
    }

    /// Builds the next batch and appends it. `execute` runs again with the result.
    fn attempt_write(mut self: Box<Self>, now: Now, out: &mut Outbox) {
        let rules = self.leader.rules();
        let view = &self.leader.waiting.partitions.view;
        let partition = self.leader.share_partition.partition;
        let audit_log = self.leader.audit_log();
        let topic = &rules.dead_letter_topic;
        if topic.is_empty() {
            return self.drop_dead_letters(out);
        }
        let target = match DeadLetterTarget::resolve(view, audit_log, topic, partition, now, out) {
            Ok(target) => target,
            Err(TargetError::Permanent(reason)) => return self.await_operator(&reason, now, out),
            Err(TargetError::Retriable) => return self.retry_later(now, out),
        };

        let options = BatchOptions {
            copies_record: self.copies_record && rules.copies_records_to_dlq,
            records_max: self.records_max,
            bytes_max: target
                .bytes_max
                .min(view.memory_budget().rewritten_batch_bytes()),
        };
        let dlq_batch = match build_dead_letter_batch(
            &self.leader,
            &self.letter,
            self.next_offset,
            &options,
            now,
            out,
        ) {
            Ok(dlq_batch) => dlq_batch,
            Err(code) => {
                warn!(partition = %self.leader.hosted.partition.name, offset = self.next_offset,
                    "Cannot read a record for its dead letter, and will retry: {}.", code.name());
                return self.retry_later(now, out);
            }
        };

        self.last_sent_offset = dlq_batch.last_offset;
        if target.leader == view.node() {
            self.append_locally(&target, dlq_batch, now, out);
        } else {
            self.send_to_leader(&target, dlq_batch, now, out);
        }
    }

    /// Appends to a target that this broker leads, and waits for its replicas. It applies the topic's limits itself,
    /// because the batch does not pass the Produce handler.
    fn append_locally(
        self: Box<Self>,
        target: &DeadLetterTarget,
        dlq_batch: DeadLetterBatch,
        now: Now,
        out: &mut Outbox,
    ) {
        let waiting = self.leader.waiting.clone();
        let appended = waiting
            .partitions
            .find_leader(target.id)
            .and_then(|(hosted, _)| {
                let bytes_max = hosted.rules().check.message_bytes_max;
                if dlq_batch.batch.len() > bytes_max {
                    return Err(ErrorCode::MessageTooLarge);
                }
                if hosted.is_compacted() {
                    return Err(ErrorCode::InvalidRecord); // dead letters may lack a key
                }

                let origin = AppendOrigin::Client;
                let io_guard = waiting.partitions.begin_io(&hosted);
                let appended =
                    hosted
                        .partition
                        .append_as_leader(dlq_batch.batch, true, origin, now);
                drop(io_guard);
                let appended = waiting.on_appended(&hosted, appended, out);
                let appended = appended.map_err(|(code, _)| code)?;
                Ok((appended.leader_epoch, appended.end))
            });

        match appended {
            Err(code) => self.resume_with(code, out),
            Ok((epoch, required_offset)) => {
                let deadline = now.mono + waiting.partitions.view.settings.request_timeout;
                let replicating = AwaitingReplication {
                    id: target.id,
                    epoch,
                    required_offset,
                    write: Mutex::new(Some(self)),
                };
                let watch_keys = vec![WatchKey::Partition(target.id)];
                waiting.park(replicating, None, watch_keys, deadline, out);
            }
        }
    }

    /// Sends the batch to the target's leader, or backs off if the requests in flight hold too much memory.
    fn send_to_leader(
        self: Box<Self>,
        target: &DeadLetterTarget,
        dlq_batch: DeadLetterBatch,
        now: Now,
        out: &mut Outbox,
    ) {
        let view = &self.leader.waiting.partitions.view;
        let Some(held_bytes) = view
            .pools
            .dead_letters
            .hold_unless_full(dlq_batch.batch.len())
        else {
            return self.retry_later(now, out);
        };
        let held_bytes = held_bytes.held_by_if_scarce(&self.leader.share_partition.group);

        let settings = &view.settings;
        let records = Records::Bytes(dlq_batch.batch.to_bytes());
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: settings.request_timeout.as_millis() as i32,
            topic_data: vec![TopicProduceData {
                name: target.topic.clone(),
                partition_data: vec![PartitionProduceData {
                    index: target.id.partition,
                    records: Some(records),
                }],
                ..TopicProduceData::default()
            }],
            ..ProduceRequest::default()
        };

        let deadline = now.mono + settings.call_timeout();
        let callback = move |response: Result<ProduceResponse, _>, out: &mut Outbox| {
            drop(held_bytes);
            let code = response.map_or(ErrorCode::NetworkException, |response| {
                let mut partitions = response
                    .responses
                    .iter()
                    .flat_map(|t| &t.partition_responses);
                let code = partitions.next().map(|partition| partition.error_code);
                let code = code.and_then(ErrorCode::from_code);
                code.unwrap_or(ErrorCode::UnknownServerError)
            });
            self.resume_with(code, out);
        };
        call_broker(
            target.leader,
            request,
            PRODUCE_BY_NAME_VERSION,
            deadline,
            callback,
            out,
        );
    }

    fn resume_with(mut self: Box<Self>, outcome: ErrorCode, out: &mut Outbox) {
        self.count_write(outcome);
        self.outcome = Some(outcome);
        out.actions.push(Action::Deferred(self));
    }

    fn count_write(&self, outcome: ErrorCode) {
        let counts = &self.leader.waiting.partitions.view.counts.dead_letters;
        let group = &self.leader.share_partition.group;
        counts.writes.add(group, 1);
        if outcome == ErrorCode::None {
            let records = self.last_sent_offset + 1 - self.next_offset;
            counts.written_records.add(group, records as u64);
        } else {
            counts.failed_writes.add(group, 1);
        }
    }

    /// Retries with a single record, and then without the record's contents.
    fn retry_with_smaller_batch(mut self: Box<Self>, now: Now, out: &mut Outbox) {
        if self.last_sent_offset > self.next_offset {
            self.records_max = 1;
        } else if self.copies_record && self.leader.rules().copies_records_to_dlq {
            warn!(group = %self.leader.share_partition.group, partition = %self.leader.hosted.partition.name, offset = self.next_offset,
                "The record exceeds max.message.bytes of the dead-letter topic, so its dead letter has only headers.");
            self.records_max = 1;
            self.copies_record = false;
        } else {
            self.copies_record = true;
            return self.await_operator(
                "their headers alone exceed the topic's max.message.bytes",
                now,
                out,
            );
        }
        self.attempt_write(now, out);
    }

    fn retry_later(self: Box<Self>, now: Now, out: &mut Outbox) {
        let waiting = self.leader.waiting.clone();
        let backoff = self.backoff;
        let mut write = self;
        write.backoff = (2 * backoff).min(BACKOFF_MAX);
        let retry = Arc::new(DelayedRetry(Mutex::new(Some(write))));
        waiting.park_without_recheck(retry, None, Vec::new(), now.mono + backoff, out);
    }

    fn remaining_records(&self) -> u64 {
        (self.letter.last + 1 - self.next_offset).max(0) as u64
    }

    fn problems(&self) -> &ClientProblems {
        &self.leader.waiting.partitions.view.counts.client_problems
    }

    fn await_operator(mut self: Box<Self>, reason: &str, now: Now, out: &mut Outbox) {
        let group = &self.leader.share_partition.group;
        let counts = &self.leader.waiting.partitions.view.counts.dead_letters;
        let records = self.remaining_records();
        self.waiting_count
            .get_or_insert_with(|| counts.waiting_records.hold(group, records));
        if self
            .problems()
            .record_dead_letter_wait(group, reason, now.mono)
        {
            warn!(%group, "Dead letters wait, because {reason}.");
        }
        self.retry_later(now, out);
    }

    /// Logs the offsets, so that an operator can still find the records in their own topic.
    fn drop_dead_letters(&self, out: &mut Outbox) {
        let share_partition = &self.leader.share_partition;
        let name = &self.leader.hosted.partition.name;
        let first = self.next_offset;
        let last = self.letter.last;
        let counts = &self.leader.waiting.partitions.view.counts;
        counts
            .dead_letters
            .lost_records
            .add(&share_partition.group, self.remaining_records());
        error!(group = %share_partition.group, partition = %name, first, last, "Dead letters are dropped, because the group no longer has a topic for them.");
        self.problems().end_dead_letter_wait(&share_partition.group);
        self.leader.dead_letter_written(self.letter.clone(), out);
    }
}

/// A write that waits for its next attempt.
struct DelayedRetry(Mutex<Option<Box<DeadLetterWrite>>>);

impl Parked for DelayedRetry {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        if slot.expired && slot.unpark() {
            let write = self.0.lock().expect("no panic while held").take();
            out.actions
                .extend(write.map(|write| Action::Deferred(write)));
        }
    }
}

/// Dead letters that were appended locally and wait for replication.
struct AwaitingReplication {
    id: TopicIdPartition,
    epoch: Epoch,
    required_offset: Offset,
    write: Mutex<Option<Box<DeadLetterWrite>>>,
}

impl Parked for AwaitingReplication {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        let hosted = slot.waiting.partitions.hosted(self.id);
        let outcome = match hosted.map(|h| h.partition.replicated(self.required_offset, self.epoch))
        {
            Some(Some(Ok(()))) => ErrorCode::None,
            Some(Some(Err(code))) => code,
            Some(None) if !slot.expired => return,
            _ => ErrorCode::RequestTimedOut,
        };
        if slot.unpark() {
            let write = self.write.lock().expect("no panic while held").take();
            if let Some(write) = write {
                write.resume_with(outcome, out);
            }
        }
    }
}
