//! Brings the streams of a broker's ordinary logs up to the offsets of one round. That is a *pass*.
//!
//! The first backup can take days, so a pass runs in a task of its own, and the rounds continue meanwhile. The logs take turns
//! with one piece each. A long pass ends early, and the next one continues it with newer offsets, so that a large log does
//! not keep the others back. The end of each stream is remembered, so only an inspection lists its pieces.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use milena_base::{Epoch, Instant, Offset, TopicIdPartition};

use super::stream_copy::{Inspection, StreamCopy};
use super::{Host, INSPECTION_INTERVALS, LeaderPartition, Settings, Writer};
use crate::Error;
use crate::layout::Layout;
use crate::streams::NO_LINK;

const CONCURRENT_LOGS: usize = 16;
/// A pass begins no further turn after an interval, or after this long if that is longer.
const PASS_TIME_MIN: Duration = Duration::from_secs(60);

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
        state.goals.iter().map(lacking).sum()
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
    state.goals.clone_from(&goals);
    state.is_running = true;
    let pass = Pass {
        writer: writer.clone(),
        layout: layout.clone(),
        is_restored,
        resets: state.resets,
    };
    drop(state);

    writer.storage.runtime().spawn(Box::pin(async move {
        let outcome = pass.run(goals).await;
        if let Some(mut state) = pass.state() {
            state.is_running = false;
            state.outcome = Some(outcome);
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
}

impl<H: Host> Pass<H> {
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
        while !goals.is_empty() {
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
            while let Some((goal, result)) = turns.next().await {
                match result {
                    Ok(Outcome::Complete) => {}
                    Ok(Outcome::Unfinished) => goals.push(goal),
                    Ok(outcome) => return outcome,
                    // Each further request to a failing store would take its whole timeout.
                    Err(error @ Error::Remote(_)) => return Outcome::Failed(error),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        failure.map_or(Outcome::Complete, Outcome::Failed)
    }

    async fn take_turn(&self, goal: Goal, settings: Settings) -> (Goal, Result<Outcome, Error>) {
        // The turns of all logs are created at once, and most have nothing to do.
        let result = Box::pin(self.advance(&goal, settings)).await;
        if result.is_err()
            && let Some(mut state) = self.state()
        {
            state.streams.remove(&goal.id);
        }
        (goal, result)
    }

    /// Only a follower truncates its log.
    fn leader(&self, goal: &Goal) -> Result<LeaderPartition, Error> {
        let leader = self.writer.host.leader_partition(goal.id);
        let leader =
            leader.filter(|it| it.leader_epoch == goal.leader_epoch && self.state().is_some());
        leader.ok_or_else(|| Error::local("the leader of a partition changed during its backup"))
    }

    /// Writes at most one piece of a log.
    async fn advance(&self, goal: &Goal, settings: Settings) -> Result<Outcome, Error> {
        // The turns of many large logs take hours, during which backups can be disabled.
        if self.writer.host.settings().is_none() {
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
    let log_start = copy.reader.log_start();
    for gap in gaps.iter_mut().filter(|it| it.offsets.start < log_start) {
        gap.offsets.start = log_start;
        gap.link = NO_LINK;
    }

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
