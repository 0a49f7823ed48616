//! Remembers the failed attempts for one damaged segment, and decides when the next one begins.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{BrokerId, Instant};

use super::attempt::Failure;
use super::obstacles::Obstacle;

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_DOUBLINGS_MAX: u32 = 6;
/// The backoff is a second longer for each this many bytes that the round has written in vain. A large segment is thus
/// copied only every few hours.
const WASTED_BYTES_PER_SECOND: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct Rounds {
    /// The other in-sync replicas, and all that have been among them.
    sources: Vec<BrokerId>,
    known_sources: BTreeSet<BrokerId>,
    /// The failures of the current round.
    failures: Vec<Failure>,
    failed_rounds: u32,
    retry_at: Instant,
    /// Why the last round has failed.
    causes: Vec<Obstacle>,
    /// Why no attempt is possible now.
    blocker: Option<Obstacle>,
    logged: Option<String>,
}

impl Rounds {
    /// The source with which an attempt may begin now.
    pub fn next_source(
        &mut self,
        sources: Result<Vec<BrokerId>, Obstacle>,
        disk: Result<(), Obstacle>,
        now: Instant,
    ) -> Option<BrokerId> {
        self.blocker = sources.clone().and(disk).err();
        self.sources = sources.ok().filter(|_| self.blocker.is_none())?;
        for source in &self.sources {
            if self.known_sources.insert(*source) {
                self.retry_at = now;
            }
        }

        if self.untried_source().is_none() {
            self.end_round(now);
        }
        self.untried_source().filter(|_| self.retry_at <= now)
    }

    fn untried_source(&self) -> Option<BrokerId> {
        let has_failed = |source| self.failures.iter().any(|it| it.source == source);
        self.sources.iter().copied().find(|it| !has_failed(*it))
    }

    pub fn on_failure(&mut self, failure: Failure, now: Instant) {
        // Any other obstacle applies to all sources.
        let ends_round = !matches!(failure.obstacle, Obstacle::Source(..));
        self.failures.push(failure);
        if ends_round || self.untried_source().is_none() {
            self.end_round(now);
        }
    }

    fn end_round(&mut self, now: Instant) {
        let failures = std::mem::take(&mut self.failures);
        let wasted_bytes: u64 = failures.iter().map(|it| it.written_bytes).sum();
        let unit = BACKOFF_MIN + Duration::from_secs(wasted_bytes / WASTED_BYTES_PER_SECOND);
        self.retry_at = now + unit * (1 << self.failed_rounds.min(BACKOFF_DOUBLINGS_MAX));
        self.failed_rounds = self.failed_rounds.saturating_add(1);

        self.causes = Vec::from_iter(failures.into_iter().map(|it| it.obstacle));
    }

    pub fn is_abandoned(&self) -> bool {
        self.blocker == Some(Obstacle::FailingDisk)
    }

    /// Why the segment waits, as a clause.
    pub fn obstacle(&self) -> Option<String> {
        if let Some(blocker) = &self.blocker {
            return Some(blocker.to_string());
        }
        let causes = Vec::from_iter(self.causes.iter().map(Obstacle::to_string));
        (!causes.is_empty()).then(|| causes.join(", and "))
    }

    /// The obstacle, if it has changed since the last call.
    pub fn take_unlogged_obstacle(&mut self) -> Option<String> {
        let obstacle = self
            .obstacle()
            .filter(|it| Some(it) != self.logged.as_ref())?;
        self.logged = Some(obstacle.clone());
        Some(obstacle)
    }
}
