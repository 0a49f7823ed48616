//! The state machine of one partition.
//!
//! ```text
//! Probe -> SourceStart -> SourceEnd -> Compare -> (Gap ->) Copy
//! ```
//!
//! The probe reads the target's high watermark, which is the only position. The next three phases establish that the
//! source's log is still the one that was copied. Any failure, any unexpected log end offset and any change of the
//! source's leader discards what was fetched and returns to the probe, so there is a single path of recovery.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{
    ErrorCode, Instant, MirrorState, Now, Plant, exponential_backoff, planted, reached,
};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::produce_response::PartitionProduceResponse;
use milena_records::BatchHeader;

use super::compare::{Comparison, Missing};
use super::fetched::{Chunk, committed_chunk, records_of};
use super::progress::{Progress, State, StopReason};
use super::{Leader, MirroredTopic, Mode, Side, Step};

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A deposed leader can report a short log, and a batch can be damaged in transit, so these must be seen repeatedly.
const CONFIRMATIONS: u32 = 3;
/// After this many fetches that returned nothing although they could have, a compacted log has no record left.
const EMPTY_FETCHES_MAX: u32 = 8;
const EMPTY_FETCH_PAUSE: Duration = Duration::from_millis(250);
/// The pause once the empty fetches are reported. They can last until the next record is written.
const NO_RECORDS_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a fetch that reached the end of the log. It bounds the rate of small requests.
const TAIL_PAUSE: Duration = Duration::from_millis(25);
/// A partition without new records for this long joins its broker's long poll.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Without topic ids, a topic can be recreated unnoticed between two fetches that are further apart than this.
const FETCH_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The search for a record that both clusters have gives up after this many bytes.
const SEARCH_BYTES_MAX: usize = 64 << 20;

/// The part of a fetch response that was available to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Share {
    /// The broker enforces a quota, and may have withheld records.
    Throttled,
    /// What earlier partitions have left.
    Remainder,
    /// No earlier partition has records. A broker then returns at least one batch, unless it has reserved the response
    /// for a remote read.
    First,
    /// The request had no other partition.
    Whole,
}

#[derive(Debug)]
enum Phase {
    Probe,
    SourceStart,
    SourceEnd,
    Compare(Box<Comparison>),
    /// The source has deleted offsets that were not read. The caller decides whether copying continues after them.
    Gap,
    Copy,
    /// Finds the first record that is not copied, and reads its timestamp.
    Inspect,
    Finished,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub topic: Arc<MirroredTopic>,
    pub progress: Progress,
    pub leaders: [Option<Leader>; 2],
    mode: Mode,
    phase: Phase,
    /// The calls whose responses are awaited. A response to any other call is outdated.
    pub read_call: Option<u64>,
    pub append_call: Option<u64>,
    pub not_before: Instant,
    /// When a fetch last had capacity for this partition. The longest wait goes first in the next request.
    pub served_at: Instant,
    active_until: Instant,
    fetched_at: Option<Instant>,
    pub restarts: u64,
    failures: u32,
    suspicions: u32,
    empty_fetches: u32,
    /// See [`Replicator::allow_final_gaps`](super::Replicator::allow_final_gaps).
    pub allows_final_gap: bool,
    /// The end of a suspected gap, while its last offset is fetched to confirm it.
    gap_end: Option<i64>,
    /// Whether the source's metadata has lacked the partition since the last successful comparison.
    was_deleted: bool,
    /// The truncation that an earlier leader reported. Only an equal record disproves it.
    truncation: Option<StopReason>,
    /// The target's log end offset at the probe, which may be above its high watermark.
    probed_end: i64,
    /// The log end offset that the next append expects.
    append_offset: i64,
    fetch_offset: i64,
    /// The source may delete everything below this offset without causing a new gap: it was read, or lies in a gap.
    accounted_to: i64,
    /// The offset at which reading began after the last probe.
    first_offset: i64,
    /// See [`Replicator::close_at`](super::Replicator::close_at).
    pub closes_at: Option<i64>,
    queue: VecDeque<Chunk>,
    /// The last chunk of the append in flight, without its bytes.
    appending: Option<Chunk>,
    /// Only chunks up to this offset may be appended, because their schemas are copied.
    pub released_to: i64,
    pub next_release: i64,
}

impl Partition {
    pub fn new(topic: Arc<MirroredTopic>, index: i32, mode: Mode) -> Partition {
        Partition {
            progress: Progress::new(topic.name.clone(), index),
            topic,
            leaders: [None; 2],
            mode,
            phase: Phase::Probe,
            read_call: None,
            append_call: None,
            not_before: Instant::ZERO,
            served_at: Instant::ZERO,
            active_until: Instant::ZERO,
            fetched_at: None,
            restarts: 0,
            failures: 0,
            suspicions: 0,
            empty_fetches: 0,
            allows_final_gap: false,
            gap_end: None,
            was_deleted: false,
            truncation: None,
            probed_end: 0,
            append_offset: 0,
            fetch_offset: 0,
            accounted_to: 0,
            first_offset: 0,
            closes_at: None,
            queue: VecDeque::new(),
            appending: None,
            released_to: 0,
            next_release: 0,
        }
    }

    pub fn is_finished(&self) -> bool {
        (matches!(self.phase, Phase::Finished) || self.is_deleted())
            && self.progress.copied.is_some()
    }

    pub fn is_verifying(&self) -> bool {
        matches!(self.mode, Mode::Verify | Mode::VerifyEnd)
    }

    /// Whether an empty response can lead to a gap in the target, so that no other partition may share the request.
    pub fn needs_own_fetch(&self) -> bool {
        self.allows_final_gap && self.empty_fetches > 0 && matches!(self.phase, Phase::Copy)
    }

    fn is_deleted(&self) -> bool {
        self.progress.state == State::Stopped(StopReason::Deleted)
    }

    pub fn is_behind(&self) -> bool {
        self.progress
            .source_stable
            .is_none_or(|stable| self.fetch_offset < stable)
    }

    /// Whether the next fetch looks for the first record of an open transaction, whose age is part of the lag.
    pub fn reads_uncommitted(&self) -> bool {
        matches!(self.phase, Phase::Inspect) && !self.is_behind()
    }

    pub fn memory_bytes(&self) -> usize {
        match &self.phase {
            Phase::Compare(comparison) => comparison.memory_bytes(),
            _ => self.queue.iter().map(|chunk| chunk.bytes.len()).sum(),
        }
    }

    /// The next request other than an append. Nothing is fetched while `queue_bytes_max` wait to be appended.
    pub fn next_step(&self, queue_bytes_max: usize, now: Instant) -> Option<Step> {
        if self.read_call.is_some() || self.is_finished() {
            return None;
        }
        Some(match &self.phase {
            // Even a stopped partition reports how far it got.
            Phase::Probe | Phase::Finished => Step::Probe,
            Phase::SourceStart => Step::SourceStart,
            Phase::SourceEnd => Step::SourceEnd,
            Phase::Compare(comparison) => Step::Compare(comparison.next_read()?.0),
            Phase::Gap => return None,
            Phase::Copy if self.memory_bytes() >= queue_bytes_max => return None,
            Phase::Copy if self.is_behind() || now < self.active_until => Step::Fetch,
            Phase::Copy => Step::LongPoll,
            Phase::Inspect => Step::Inspect,
        })
    }

    /// The offset of the next fetch.
    pub fn read_offset(&self) -> i64 {
        match &self.phase {
            Phase::Compare(comparison) => comparison.next_read().map_or(0, |(_, offset)| offset),
            _ => self.gap_end.map_or(self.fetch_offset, |end| end - 1),
        }
    }

    /// Compares the logs again if the source may have been recreated since the last fetch.
    pub fn check_fetch_interval(&mut self, now: Instant) {
        let is_overdue = self
            .fetched_at
            .is_some_and(|at| now.since(at) > FETCH_INTERVAL_MAX);
        let is_at_rest =
            self.read_call.is_none() && self.append_call.is_none() && self.queue.is_empty();
        if is_overdue && self.topic.source.topic_id.is_zero() {
            if is_at_rest {
                self.restart();
            } else {
                self.not_before = self.not_before.max(now + TAIL_PAUSE);
            }
        }
    }

    pub fn on_sent(&mut self, call: u64, now: Instant) {
        self.read_call = Some(call);
        if matches!(self.phase, Phase::Copy) {
            self.fetched_at = Some(now);
        }
    }

    /// Whether records wait for [`Replicator::release`](super::Replicator::release).
    pub fn awaits_release(&self) -> bool {
        self.queue
            .back()
            .is_some_and(|chunk| chunk.end > self.released_to)
    }

    fn is_released(&self, chunk: &Chunk) -> bool {
        self.mode != Mode::CopyAfterSchemas || chunk.end <= self.released_to
    }

    pub fn can_append(&self) -> bool {
        self.append_call.is_none()
            && self
                .queue
                .front()
                .is_some_and(|chunk| self.is_released(chunk))
    }

    /// The expected log end offset and the batches of the next append. They are not kept, since a retry fetches again.
    pub fn take_append(&mut self, call: u64) -> (i64, Bytes) {
        let count = self
            .queue
            .iter()
            .take_while(|chunk| self.is_released(chunk))
            .count();
        let mut parts = Vec::with_capacity(count);
        for mut chunk in self.queue.drain(..count) {
            parts.push(std::mem::take(&mut chunk.bytes));
            self.appending = Some(chunk);
        }
        self.append_call = Some(call);
        let bytes = if count == 1 {
            parts.remove(0)
        } else {
            parts.concat().into()
        };
        (self.append_offset, bytes)
    }

    pub fn set_leader(&mut self, side: Side, leader: Option<Leader>) {
        if side == Side::Source && self.is_deleted() {
            self.progress.state = State::Checking;
        }
        let previous = self.leaders[side as usize];
        // A broker that is cut off from its controller names a deposed leader. Epochs start again in a recreated topic,
        // which only an id distinguishes.
        let has_id = side == Side::Target || !self.topic.source.topic_id.is_zero();
        let is_stale = previous
            .zip(leader)
            .is_some_and(|(old, new)| (0..old.epoch).contains(&new.epoch));
        if previous == leader || has_id && is_stale {
            return;
        }
        self.leaders[side as usize] = leader;
        if let State::Stopped(reason @ StopReason::Truncated { .. }) = &self.progress.state
            && side == Side::Source
            && leader.is_some()
        {
            // The short log may have been that of a deposed leader.
            self.truncation = Some(reason.clone());
            self.phase = Phase::Probe;
            self.suspicions = 0;
            self.restart();
        } else if previous.is_some() {
            self.restart();
        }
    }

    /// The source's metadata lacks the partition. A broker that has just started may only not know it yet.
    pub fn set_deleted(&mut self) {
        self.set_leader(Side::Source, None);
        if !matches!(self.phase, Phase::Finished) {
            self.restart();
            self.was_deleted = true;
            self.progress.state = State::Stopped(StopReason::Deleted);
        }
    }

    /// Stops the partition, unless it has already finished.
    pub fn stop(&mut self, reason: StopReason) {
        if !matches!(self.phase, Phase::Finished) {
            self.progress.verified = None;
            self.finish(State::Stopped(reason));
        }
    }

    fn finish(&mut self, state: State) {
        self.restart();
        self.phase = Phase::Finished;
        self.progress.state = state;
        self.progress.error = None;
    }

    fn restart(&mut self) {
        if matches!(self.phase, Phase::Finished) {
            return;
        }
        if !self.is_deleted() {
            self.progress.state = State::Checking;
        }
        self.phase = Phase::Probe;
        self.progress.gap = None;
        self.restarts += 1;
        self.read_call = None;
        self.append_call = None;
        self.appending = None;
        self.fetched_at = None;
        self.released_to = 0;
        self.next_release = 0;
        self.empty_fetches = 0;
        self.queue = VecDeque::new();
        self.gap_end = None;
    }

    pub fn fail(&mut self, error: String, now: Instant) {
        self.restart();
        self.not_before = now + exponential_backoff(BACKOFF_MIN, self.failures, BACKOFF_MAX);
        self.failures += 1;
        self.progress.error = Some(error);
    }

    fn suspect(&mut self, reason: StopReason, now: Instant) {
        self.suspicions += 1;
        if self.suspicions >= CONFIRMATIONS {
            self.stop(reason);
        } else {
            self.fail("the source's log is being checked again".into(), now);
        }
    }

    fn succeed(&mut self) {
        self.failures = 0;
        self.suspicions = 0;
        self.progress.error = None;
    }

    pub fn on_probe(&mut self, result: &PartitionProduceResponse, now: Instant) {
        self.progress.copied = Some(result.high_watermark);
        self.progress.target_end = Some(result.high_watermark);
        self.progress.target_start = Some(result.log_start_offset);
        self.append_offset = result.high_watermark;
        self.probed_end = result.log_end_offset;
        let state = MirrorState::from_id(result.mirror_state);
        let is_promoted = self.topic.is_promoted || state == Some(MirrorState::Promoted);
        match state {
            _ if matches!(self.phase, Phase::Finished) => {}
            _ if is_promoted && !self.is_verifying() => self.finish(State::Promoted),
            Some(MirrorState::Started | MirrorState::Promoted) => self.phase = Phase::SourceStart,
            Some(MirrorState::Unmarked) if self.probed_end > 0 => self.stop(StopReason::Unmarked),
            _ => self.fail(
                "the target's leader does not have the mirror's mark yet".into(),
                now,
            ),
        }
    }

    pub fn on_source_start(&mut self, source_start: i64, now: Instant) {
        self.progress.source_start = Some(source_start);
        if self.append_offset < self.probed_end && self.append_offset < source_start {
            self.fail(
                "the target has not replicated its last records yet".into(),
                now,
            );
        } else {
            self.phase = Phase::SourceEnd;
        }
    }

    pub fn on_source_end(&mut self, source_end: i64, now: Now) {
        self.progress.source_end = Some(source_end);
        let copied = self.append_offset;
        if source_end < copied && !self.topic.is_promoted {
            return self.suspect(StopReason::Truncated { source_end, copied }, now.mono);
        }
        let end = copied.min(source_end);
        let start = if self.mode == Mode::Verify {
            0
        } else {
            end - 1
        };
        self.compare(start..end, 0, now);
    }

    /// The first offset that both clusters may still have.
    fn common_start(&self) -> i64 {
        self.progress
            .source_start
            .max(self.progress.target_start)
            .unwrap_or(0)
    }

    fn compare(&mut self, range: std::ops::Range<i64>, bytes_read: usize, now: Now) {
        let missing = match (self.topic.is_compacted, self.mode) {
            (false, _) => Missing::IsDifference,
            (true, Mode::Verify) => Missing::NeedsNewerRecord,
            (true, _) => Missing::IsAllowed,
        };
        // A verification also counts the records that the target has deleted.
        let start = match self.mode {
            Mode::Verify => self.progress.source_start.unwrap_or(0),
            _ => self.common_start(),
        };
        let range = range.start.max(start)..range.end;
        let mut comparison = Comparison::new(range, self.common_start(), missing);
        comparison.bytes_read = bytes_read;
        self.phase = Phase::Compare(Box::new(comparison));
        self.conclude_comparison(now);
    }

    /// Moves on if the comparison is complete. Before copying, ever larger ranges are compared backwards from the end,
    /// until one has a record that both clusters have.
    fn conclude_comparison(&mut self, now: Now) {
        let Phase::Compare(comparison) = &self.phase else {
            return;
        };
        if let Some((_, offset)) = comparison.next_read() {
            self.progress.compared_to = self.progress.compared_to.max(offset);
            return;
        }
        let range = comparison.range.clone();
        let totals = comparison.totals;
        let bytes_read = comparison.bytes_read;
        if let Some(offset) = comparison.difference() {
            reached("a mirror finds that its source has diverged");
            self.stop(StopReason::Diverged(offset));
        } else if self.mode == Mode::Verify {
            self.progress.verified = Some(totals);
            self.begin_copy(false, now);
        } else if totals.equal == 0
            && range.start > self.common_start()
            && bytes_read < SEARCH_BYTES_MAX
        {
            let length = (range.end - range.start).saturating_mul(8);
            self.compare(
                range.start.saturating_sub(length)..range.start,
                bytes_read,
                now,
            );
        } else {
            self.begin_copy(totals.equal == 0 && self.append_offset > 0, now);
        }
    }

    /// Whether either log has no record left, so that none can differ. Retention does that to every quiet partition.
    fn is_emptied(&self) -> bool {
        let progress = &self.progress;
        progress.source_start >= progress.source_end || progress.target_start >= progress.target_end
    }

    fn begin_copy(&mut self, is_uncompared: bool, now: Now) {
        if is_uncompared && self.was_deleted && self.topic.source.topic_id.is_zero() {
            return self.stop(StopReason::Recreated);
        }
        if let Some(reason) = self.truncation.take().filter(|_| is_uncompared) {
            return self.stop(reason);
        }
        self.was_deleted = false;
        self.progress.is_uncompared =
            is_uncompared && (self.mode == Mode::VerifyEnd || !self.is_emptied());
        let start = self.progress.source_start.unwrap_or(0);
        let position = self.append_offset.max(self.accounted_to);
        if position == 0 && !self.topic.source.began_at_zero(self.progress.partition) {
            self.accounted_to = start;
        } else if position < start && !self.topic.is_promoted {
            self.phase = Phase::Gap;
            self.progress.gap = Some(position..start);
            return;
        }
        self.begin_reading(now.mono);
    }

    /// Continues after the gap that ends at `end`, or stops. It has no effect unless the partition waits for that gap.
    pub fn decide_gap(&mut self, end: i64, is_accepted: bool, now: Instant) {
        let Some(gap) = self.progress.gap.take_if(|gap| gap.end == end) else {
            return;
        };
        if is_accepted {
            self.accounted_to = end;
            self.begin_reading(now);
        } else {
            self.stop(StopReason::Overtaken {
                source_start: end,
                copied: gap.start,
            });
        }
    }

    fn begin_reading(&mut self, now: Instant) {
        self.progress.state = State::Copying;
        let offset = self
            .append_offset
            .max(self.progress.source_start.unwrap_or(0));
        if !planted(Plant::MirrorKeepsFetchOffset) || self.fetch_offset < offset {
            self.fetch_offset = offset;
        }
        self.first_offset = offset;
        if self.mode != Mode::VerifyEnd {
            self.progress.copied = Some(offset);
        }
        self.progress.source_stable = None;
        self.active_until = now + IDLE_AFTER;
        self.phase = Phase::Copy;
        match self.mode {
            Mode::Copy | Mode::CopyAfterSchemas => {}
            Mode::Inspect | Mode::Verify if self.progress.lag_records() != Some(0) => {
                self.phase = Phase::Inspect;
            }
            Mode::Inspect | Mode::Verify | Mode::VerifyEnd => self.finish(State::Copying),
        }
    }

    /// Queues the marker that closes a gap at the end of the log, once everything before it is copied.
    pub fn close_if_due(&mut self) {
        let end = self.fetch_offset;
        if self.closes_at == Some(end)
            && matches!(self.phase, Phase::Copy)
            && self.is_drained()
            && self.append_offset < end
        {
            self.queue.push_back(Chunk::closing(end));
            self.released_to = self.released_to.max(end);
        }
    }

    fn is_drained(&self) -> bool {
        self.queue.is_empty() && self.appending.is_none()
    }

    fn advance_position(&mut self, position: i64) {
        self.progress.copied = Some(position);
        self.accounted_to = self.accounted_to.max(position);
    }

    /// A fetch session omits the partitions that have not changed. All partitions of a long poll pause together, so
    /// that they stay in the session.
    pub fn on_polled(&mut self, now: Now) {
        self.not_before = self.not_before.max(now.mono + TAIL_PAUSE);
        self.progress.source_seen_at = Some(now.wall);
    }

    /// Markers and aborted records at the end of the log are no lag, so they are read past.
    fn inspect(&mut self, data: &PartitionData, share: Share, was_uncommitted: bool) {
        let header = BatchHeader::parse(&records_of(data));
        let offset = self.fetch_offset;
        let chunk = committed_chunk(data, offset, offset).ok().flatten();
        match chunk.filter(|_| !was_uncommitted) {
            Some(chunk) if chunk.bytes.is_empty() => {
                self.fetch_offset = chunk.end;
                self.advance_position(chunk.end);
                if self.progress.lag_records() != Some(0) {
                    return;
                }
            }
            Some(chunk) => self.progress.pending_since = chunk.oldest,
            None if !was_uncommitted && !self.is_behind() => return,
            None if share == Share::Remainder && (header.is_none() || !was_uncommitted) => return,
            None => self.progress.pending_since = header.and_then(|it| it.first_timestamp()),
        }
        self.finish(State::Copying);
    }

    pub fn on_fetch(&mut self, side: Side, data: &PartitionData, share: Share, now: Now) {
        let was_uncommitted = self.reads_uncommitted();
        if side == Side::Source {
            self.progress.source_seen_at = Some(now.wall);
            self.progress.source_end = Some(data.high_watermark);
            self.progress.source_stable = Some(stable_offset(data));
            self.progress.source_start =
                self.progress.source_start.max(Some(data.log_start_offset));
        }
        if matches!(self.phase, Phase::Inspect) {
            return self.inspect(data, share, was_uncommitted);
        }
        let offset = self.read_offset();
        let result = self.read(side, data, share, now.mono).and_then(|chunk| {
            let Phase::Compare(comparison) = &mut self.phase else {
                self.enqueue(chunk, now);
                return Ok(());
            };
            comparison.set_stable(side, stable_offset(data));
            chunk.map_or(Ok(()), |chunk| comparison.add(side, &chunk))
        });
        match result {
            Ok(()) => self.conclude_comparison(now),
            Err(error) => {
                let reason =
                    format!("the {side} has an invalid batch at or after offset {offset}: {error}");
                self.suspect(StopReason::InvalidBatch(reason), now.mono);
            }
        }
    }

    fn read(
        &mut self,
        side: Side,
        data: &PartitionData,
        share: Share,
        now: Instant,
    ) -> Result<Option<Chunk>, milena_records::BatchError> {
        let offset = self.read_offset();
        let stable = stable_offset(data);
        let is_copying = matches!(self.phase, Phase::Copy);
        if self.gap_end.is_some() && !records_of(data).is_empty() {
            self.gap_end = None;
            self.empty_fetches = 0;
            self.report_no_records(side, now);
            return Ok(None);
        }
        let log_end = if is_copying { offset } else { 0 };
        let chunk = committed_chunk(data, offset, log_end)?;
        if chunk.is_some() || offset >= stable {
            self.served_at = now;
            self.empty_fetches = 0;
            if chunk.as_ref().is_none_or(|chunk| chunk.end >= stable) {
                self.not_before = now + TAIL_PAUSE;
            }
            return Ok(chunk);
        }
        if !records_of(data).is_empty() {
            return Ok(None);
        }
        Ok(self.on_empty_fetch(side, stable, share, now))
    }

    /// Handles a response without records although the log ends at `stable`, after the requested offset. Returns the
    /// gap up to there, once it is confirmed.
    fn on_empty_fetch(
        &mut self,
        side: Side,
        stable: i64,
        share: Share,
        now: Instant,
    ) -> Option<Chunk> {
        if share == Share::Throttled {
            self.gap_end = None;
            self.empty_fetches = 0;
        }
        if share < Share::First || share < Share::Whole && self.needs_own_fetch() {
            return None;
        }
        self.served_at = now;
        self.not_before = now + EMPTY_FETCH_PAUSE;
        self.empty_fetches += 1;
        if self.empty_fetches < EMPTY_FETCHES_MAX {
            return None;
        }
        let is_copying = matches!(self.phase, Phase::Copy);
        if !self.topic.is_compacted || is_copying && !self.allows_final_gap {
            // The next record ends a real gap, so waiting for it loses nothing.
            self.report_no_records(side, now);
            return None;
        }
        if is_copying && self.gap_end.is_none() {
            // A slow remote read also returns nothing. Then the last offset, which is the newest, still has a batch.
            self.gap_end = Some(stable);
            self.empty_fetches = EMPTY_FETCHES_MAX / 2;
            return None;
        }
        reached("a mirror finds a gap at the end of a log");
        self.empty_fetches = 0;
        Some(Chunk::gap(self.gap_end.take().unwrap_or(stable)))
    }

    fn report_no_records(&mut self, side: Side, now: Instant) {
        let offset = self.read_offset();
        let hint = if self.topic.is_compacted {
            ". If compaction has removed them, the next record or the promotion covers the gap"
        } else {
            ""
        };
        self.not_before = now + NO_RECORDS_PAUSE;
        self.empty_fetches = 0;
        self.progress.error = Some(format!(
            "the {side} returns no records for offset {offset}{hint}"
        ));
    }

    fn enqueue(&mut self, chunk: Option<Chunk>, now: Now) {
        let is_drained = self.is_drained();
        if let Some(chunk) = &chunk {
            self.fetch_offset = chunk.end;
            self.active_until = now.mono + IDLE_AFTER;
        }
        let Some(chunk) = chunk.filter(|chunk| !chunk.bytes.is_empty()) else {
            if is_drained {
                self.advance_position(self.fetch_offset);
            }
            if is_drained && !self.is_behind() {
                self.succeed();
            }
            // The records of an open transaction cannot be read, so its age counts from when it was first seen.
            let has_lag = self.progress.lag_records() != Some(0);
            self.progress.pending_since =
                has_lag.then(|| self.progress.pending_since.unwrap_or(now.wall));
            return;
        };
        if is_drained {
            self.progress.pending_since = chunk.oldest.or(Some(now.wall));
        }
        self.queue.push_back(chunk);
    }

    /// With acks=all, success means that the batches are below the high watermark.
    pub fn on_appended(&mut self, result: &PartitionProduceResponse) {
        let Some(chunk) = self.appending.take() else {
            return;
        };
        self.succeed();
        if self.append_offset == 0 {
            self.progress.initial_start = Some(self.first_offset);
        }
        self.append_offset = chunk.log_end;
        self.progress.target_end = Some(chunk.log_end);
        self.advance_position(if self.queue.is_empty() {
            self.fetch_offset
        } else {
            chunk.end
        });
        self.progress.target_start = self
            .progress
            .target_start
            .max(Some(result.log_start_offset));
        let next = self
            .queue
            .front()
            .and_then(|next| next.oldest)
            .or(chunk.newest);
        self.progress.pending_since = next.filter(|_| self.progress.lag_records() != Some(0));
    }

    pub fn on_error(&mut self, side: Side, code: ErrorCode, message: Option<&str>, now: Instant) {
        let detail = message
            .map(|message| format!(": {message}"))
            .unwrap_or_default();
        let error = format!("the {side} returned {}{detail}", code.name());
        match code {
            ErrorCode::CorruptMessage | ErrorCode::InvalidRecord | ErrorCode::MessageTooLarge => {
                self.suspect(StopReason::InvalidBatch(error), now);
            }
            _ => self.fail(error, now),
        }
    }
}

/// The last stable offset. A broker without transactions may report none.
fn stable_offset(data: &PartitionData) -> i64 {
    match data.last_stable_offset {
        ..0 => data.high_watermark,
        stable => stable,
    }
}
