//! Brings the streams of a broker's ordinary logs up to the offsets of one round. That is a *pass*.
//!
//! The first backup can take days, so a pass runs in a task of its own, and the rounds continue meanwhile. The logs take turns
//! with one piece each. A long pass ends early, and the next one continues it with newer offsets, so that a large log does
//! not keep the others back. The end of each stream is remembered, so only an inspection lists its pieces.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use milena_base::{Epoch, Instant, Offset, TopicIdPartition};

use super::stream_copy::{Gap, Inspection, StreamCopy};
use super::{Host, INSPECTION_INTERVALS, LeaderPartition, Settings, Writer};
use crate::Error;
use crate::blobs::Positions;
use crate::layout::Layout;
use crate::streams::NO_LINK;

const CONCURRENT_LOGS: usize = 16;
/// A pass begins no further turn after an interval, or after this long if that is longer.
const PASS_TIME_MIN: Duration = Duration::from_mins(1);

/// One log of a pass.
#[derive(Clone)]
pub(super) struct Goal {
    pub id: TopicIdPartition,
    pub leader_epoch: Epoch,
    pub offsets: std::ops::Range<Offset>,
}

pub(super) enum Outcome {
    Complete,
    /// The next pass has to continue.
    Unfinished,
    /// This log has lost records that its stream has.
    Truncated(String),
    Failed(Error),
}

#[derive(Clone)]
struct Stream {
    inspection: Inspection,
    leader_epoch: Epoch,
    inspected_at: Instant,
}

#[derive(Default)]
struct State {
    /// Grows when the generation or the store changes, which ends a running pass.
    resets: u64,
    streams: BTreeMap<TopicIdPartition, Stream>,
    /// The keys of the pieces that the verification could not read.
    damaged: BTreeMap<TopicIdPartition, BTreeSet<String>>,
    /// The keys of the pieces that were written again.
    replaced: Vec<String>,
    /// The log start offsets that have passed records before their copy.
    skipped_to: BTreeMap<TopicIdPartition, Offset>,
    /// The logs that the latest pass has given up, because their topics were deleted.
    deleted: BTreeSet<TopicIdPartition>,
    /// Those of the latest pass.
    goals: Vec<Goal>,
    is_running: bool,
    outcome: Option<Outcome>,
}

/// What the rounds, the passes and the verification share.
#[derive(Default)]
pub(super) struct Streams(Mutex<State>);

impl Streams {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while held")
    }

    pub fn reset(&self) {
        let mut state = self.lock();
        *state = State {
            resets: state.resets + 1,
            ..State::default()
        };
    }

    pub fn take_outcome(&self) -> Option<Outcome> {
        self.lock().outcome.take()
    }

    pub fn take_replaced(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().replaced)
    }

    /// Removes the records that were deleted before their copy from the offsets of a part, or a restore would report
    /// them as lost. Other start offsets stay, so that a restore of the part's time still undoes a later deletion.
    pub fn remove_skipped(&self, positions: &mut Positions) {
        let state = self.lock();
        positions.retain(|id, _| !state.deleted.contains(id));
        for (id, start) in &state.skipped_to {
            if let Some(position) = positions.get_mut(id) {
                position.log_start = position.log_start.max(*start);
                position.high_watermark = position.high_watermark.max(*start);
            }
        }
    }

    pub fn forget(&self, id: TopicIdPartition) {
        self.lock().streams.remove(&id);
    }

    pub fn add_damaged(&self, id: TopicIdPartition, key: String) {
        let mut state = self.lock();
        state.damaged.entry(id).or_default().insert(key);
        state.streams.remove(&id);
    }

    /// Whether a stream has a piece that ends at or below this offset.
    pub fn has_piece_below(&self, id: TopicIdPartition, offset: Offset) -> bool {
        let state = self.lock();
        let first_end = state
            .streams
            .get(&id)
            .and_then(|it| it.inspection.first_end);
        first_end.is_some_and(|end| end <= offset)
    }

    /// Whether a stream is known to have all batches of its log below this offset.
    pub fn has_reached(&self, id: TopicIdPartition, offset: Offset) -> bool {
        let state = self.lock();
        let stream = state.streams.get(&id);
        stream.is_some_and(|it| it.inspection.gaps[0].offsets.start >= offset)
    }

    /// The number of offsets that the latest pass has yet to copy.
    pub fn backlog(&self) -> i64 {
        let state = self.lock();
        let lacking = |goal: &Goal| match state.streams.get(&goal.id) {
            None => goal.offsets.end - goal.offsets.start,
            Some(stream) => {
                let gaps = stream.inspection.gaps.iter();
                gaps.map(|it| (it.offsets.end.min(goal.offsets.end) - it.offsets.start).max(0))
                    .sum()
            }
        };
        let goals = state.goals.iter();
        goals
            .filter(|it| !state.deleted.contains(&it.id))
            .map(lacking)
            .sum()
    }
}

/// Returns false if the previous pass is still running, or its outcome was not taken.
pub(super) fn start<H: Host + 'static>(
    writer: &Arc<Writer<H>>,
    layout: &Layout,
    is_restored: bool,
    goals: Vec<Goal>,
) -> bool {
    let mut state = writer.streams.lock();
    if state.is_running || state.outcome.is_some() {
        return false;
    }
    let ids = BTreeSet::from_iter(goals.iter().map(|it| it.id));
    state.streams.retain(|id, _| ids.contains(id));
    state.damaged.retain(|id, _| ids.contains(id));
    state.skipped_to.retain(|id, _| ids.contains(id));
    state.deleted.clear();
    state.goals.clone_from(&goals);
    state.is_running = true;
    let pass = Pass {
        writer: writer.clone(),
        layout: layout.clone(),
        is_restored,
        resets: state.resets,
        has_ended: AtomicBool::new(false),
    };
    drop(state);

    writer.storage.runtime().spawn(Box::pin(async move {
        let outcome = pass.run(goals).await;
        if let Some(mut state) = pass.state() {
            state.is_running = false;
            pass.end(&mut state, outcome);
        }
    }));
    true
}

struct Pass<H> {
    writer: Arc<Writer<H>>,
    layout: Layout,
    /// Whether a restore has begun the generation.
    is_restored: bool,
    resets: u64,
    /// Whether the outcome is published. No turn begins afterwards.
    has_ended: AtomicBool,
}

impl<H: Host> Pass<H> {
    /// Publishes the outcome, unless the pass has one.
    fn end(&self, state: &mut State, outcome: Outcome) {
        if !self.has_ended.swap(true, Ordering::Relaxed) {
            state.outcome = Some(outcome);
        }
    }

    fn now(&self) -> Instant {
        self.writer.storage.runtime().now().mono
    }

    /// `None` once this pass is outdated.
    fn state(&self) -> Option<MutexGuard<'_, State>> {
        Some(self.writer.streams.lock()).filter(|it| it.resets == self.resets)
    }

    async fn run(&self, mut goals: Vec<Goal>) -> Outcome {
        let started_at = self.now();
        let mut failure = None;
        while !goals.is_empty() && !self.has_ended.load(Ordering::Relaxed) {
            let settings = self.writer.host.settings();
            let has_time =
                |it: &Settings| self.now().since(started_at) < it.interval.max(PASS_TIME_MIN);
            let Some(settings) = settings.filter(has_time).filter(|_| self.state().is_some())
            else {
                return failure.map_or(Outcome::Unfinished, Outcome::Failed);
            };

            let turns = std::mem::take(&mut goals)
                .into_iter()
                .map(|goal| self.take_turn(goal, settings));
            let mut turns = stream::iter(Vec::from_iter(turns)).buffer_unordered(CONCURRENT_LOGS);
            // The running turns are always awaited, because a dropped upload would leave its records in the bucket.
            while let Some((goal, result)) = turns.next().await {
                let outcome = match result {
                    Ok(Outcome::Complete) => continue,
                    Ok(Outcome::Unfinished) => {
                        goals.push(goal);
                        continue;
                    }
                    Ok(outcome) => outcome,
                    // Each further request to a failing store would take its whole timeout.
                    Err(error @ Error::Remote(_)) => Outcome::Failed(error),
                    Err(error) => {
                        failure = failure.or(Some(error));
                        continue;
                    }
                };
                if let Some(mut state) = self.state() {
                    self.end(&mut state, outcome);
                }
            }
        }
        failure.map_or(Outcome::Complete, Outcome::Failed)
    }

    async fn take_turn(&self, goal: Goal, settings: Settings) -> (Goal, Result<Outcome, Error>) {
        let log_start = || self.leader(&goal).ok().map(|it| it.reader.log_start());
        let earlier_start = log_start();
        // The turns of all logs are created at once, and most have nothing to do.
        let result = match Box::pin(self.advance(&goal, settings)).await {
            Err(Error::Local(_)) if self.writer.is_deleted(goal.id) => {
                if let Some(mut state) = self.state() {
                    state.deleted.insert(goal.id);
                }
                Ok(Outcome::Complete)
            }
            // The piece may have been deleted while it was read, so the next turn cuts it again.
            Err(Error::Local(_)) if log_start() > earlier_start => Ok(Outcome::Unfinished),
            result => result,
        };
        if result.is_err()
            && let Some(mut state) = self.state()
        {
            state.streams.remove(&goal.id);
        }
        (goal, result)
    }

    /// Only a follower truncates its log.
    fn leader(&self, goal: &Goal) -> Result<LeaderPartition, Error> {
        self.check_leader(goal, self.writer.host.leader_partition(goal.id))
    }

    fn check_leader(
        &self,
        goal: &Goal,
        leader: Option<LeaderPartition>,
    ) -> Result<LeaderPartition, Error> {
        let leader =
            leader.filter(|it| it.leader_epoch == goal.leader_epoch && self.state().is_some());
        leader.ok_or_else(|| Error::local("the leader of a partition changed during its backup"))
    }

    /// Writes at most one piece of a log.
    async fn advance(&self, goal: &Goal, settings: Settings) -> Result<Outcome, Error> {
        // The turns of many large logs take hours, during which backups can be disabled.
        if self.writer.host.settings().is_none() || self.has_ended.load(Ordering::Relaxed) {
            return Ok(Outcome::Unfinished);
        }
        let leader = self.leader(goal)?;
        let copy = StreamCopy {
            storage: &self.writer.storage,
            layout: &self.layout,
            id: goal.id,
            reader: &leader.reader,
            throttle: &self.writer.throttle,
        };
        let Some(mut stream) = self.stream(goal, &copy, settings).await? else {
            self.leader(goal)?;
            return Ok(Outcome::Truncated(leader.reader.partition().to_string()));
        };

        let gaps = &mut stream.inspection.gaps;
        let (tail, repairs) = gaps.split_last().expect("the last gap has no end");
        let first_repair = repairs.first().map(|it| it.offsets.clone());
        let ranges = [
            tail.offsets.start..goal.offsets.end,
            first_repair.unwrap_or_default(),
        ];
        let _permit = copy.admit(&ranges).await?;
        self.skip_deleted(goal, &leader, gaps)?;

        let check = || self.leader(goal).map(drop);
        let is_complete =
            write_piece(&copy, &mut stream.inspection, goal.offsets.end, check).await?;
        self.remember(goal.id, stream);
        Ok(if is_complete {
            Outcome::Complete
        } else {
            Outcome::Unfinished
        })
    }

    /// Removes the deleted records from the gaps, and records it if the goal had any of them.
    fn skip_deleted(
        &self,
        goal: &Goal,
        leader: &LeaderPartition,
        gaps: &mut [Gap],
    ) -> Result<(), Error> {
        let log_start = leader.reader.log_start();
        for gap in gaps.iter_mut().filter(|it| it.offsets.start < log_start) {
            gap.offsets.start = log_start;
            gap.link = NO_LINK;
        }

        // An inspection also begins a gap without a link at the log start offset.
        let unlinked = gaps.iter().filter(|it| it.link == NO_LINK);
        let start = unlinked.map(|it| it.offsets.start).max();
        let Some(start) = start.filter(|it| *it > goal.offsets.start) else {
            return Ok(());
        };
        let start = start.min(leader.reader.proven_start());
        self.check_leader(goal, self.writer.leader_in(&self.layout, goal.id))?;
        if let Some(mut state) = self.state() {
            state.skipped_to.insert(goal.id, start);
        }
        Ok(())
    }

    /// The last inspection if that is still valid, or else a new one.
    async fn stream(
        &self,
        goal: &Goal,
        copy: &StreamCopy<'_>,
        settings: Settings,
    ) -> Result<Option<Stream>, Error> {
        let now = self.now();
        let (known, damaged) = {
            let state = self.writer.streams.lock();
            (
                state.streams.get(&goal.id).cloned(),
                state.damaged.get(&goal.id).cloned(),
            )
        };
        // A repair is finished first, because an inspection would find its pieces again.
        let is_valid = |it: &Stream| {
            let is_recent = now.since(it.inspected_at) < settings.intervals(INSPECTION_INTERVALS);
            it.leader_epoch == goal.leader_epoch && (is_recent || it.inspection.gaps.len() > 1)
        };
        if let Some(known) = known.filter(is_valid) {
            return Ok(Some(known));
        }

        let inspection = copy
            .inspect(&damaged.unwrap_or_default(), self.is_restored)
            .await?;
        Ok(inspection.map(|inspection| Stream {
            inspection,
            leader_epoch: goal.leader_epoch,
            inspected_at: now,
        }))
    }

    fn remember(&self, id: TopicIdPartition, mut stream: Stream) {
        let Some(mut state) = self.state() else {
            return;
        };
        let inspection = &mut stream.inspection;
        if inspection.gaps.len() == 1 && !inspection.replaced.is_empty() {
            state.damaged.remove(&id);
            state.replaced.append(&mut inspection.replaced);
        }
        state.streams.insert(id, stream);
    }
}

/// Writes the next piece that a stream lacks below `goal`. Returns whether none is left.
///
/// New records come before repairs. A new key pair makes every piece defective, so a repair can take days.
async fn write_piece(
    copy: &StreamCopy<'_>,
    inspection: &mut Inspection,
    goal: Offset,
    check: impl Fn() -> Result<(), Error>,
) -> Result<bool, Error> {
    let Inspection {
        gaps,
        first_end,
        replaced,
    } = inspection;
    let (tail, repairs) = gaps.split_last_mut().expect("the last gap has no end");
    if let Some(piece) = copy.write_next(tail, goal, &check).await? {
        first_end.get_or_insert(piece.to);
        return Ok(repairs.is_empty() && piece.to >= goal);
    }
    let Some(gap) = repairs.first_mut() else {
        return Ok(true);
    };

    let end = gap.offsets.end;
    if !gap.offsets.is_empty() {
        let piece = match copy.write_next(gap, end, &check).await? {
            Some(piece) => piece,
            None => copy.fill(gap, &check).await?,
        };
        first_end.get_or_insert(piece.to);
        let old = gap.replaces.filter(|_| piece.to == end);
        replaced.extend(old.map(|it| copy.key(&it)));
    }
    if gap.offsets.is_empty() {
        gaps.remove(0);
    }
    Ok(gaps.len() == 1)
}
