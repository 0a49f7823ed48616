//! The memory pools that have recently refused a client.
//!
//! Clients retry most refusals silently, so a group can go without partitions while every other sign is normal. Each
//! pool only counts. This module compares samples of those counts, and is the source of both the log line and the
//! doctor's finding.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_base::Instant;
use milena_protocol::Str;
use milena_protocol::describe_log_dirs_response::RefusingPool;

use super::machine::PoolUsage;

/// A pool is reported until it has refused nothing for this long.
const REPORTED_FOR: Duration = Duration::from_mins(5);
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// What the names of a pool's holders are.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HolderKind {
    Group,
    ClientId,
    TransactionalId,
    Principal,
}

impl HolderKind {
    fn name(self) -> &'static str {
        match self {
            HolderKind::Group => "group",
            HolderKind::ClientId => "client id",
            HolderKind::TransactionalId => "transactional id",
            HolderKind::Principal => "principal",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct RefusingPools(Mutex<BTreeMap<&'static str, PoolHistory>>);

#[derive(Debug, Default)]
struct PoolHistory {
    /// The pool's count in the last sample.
    total: u64,
    /// The pool at its latest refusal. Its count restarts after a pause of [`REPORTED_FOR`].
    report: RefusingPool,
    reported_until: Instant,
    next_log_at: Instant,
}

impl RefusingPools {
    /// Takes a sample of a pool. Returns its report if it has refused since the last sample, and a log line is due.
    pub(crate) fn observe(
        &self,
        pool: &PoolUsage,
        holder_kind: HolderKind,
        largest_holder: impl FnOnce() -> Option<(Arc<str>, u64)>,
        now: Instant,
    ) -> Option<RefusingPool> {
        let total = pool.refusals?;
        let mut pools = self.pools();
        let history = pools.entry(pool.name).or_default();
        let new = total.checked_sub(history.total).filter(|it| *it > 0)?;

        let is_continued = now < history.reported_until;
        let earlier = if is_continued {
            history.report.refusals
        } else {
            0
        };
        let holder = largest_holder();
        history.total = total;
        history.reported_until = now + REPORTED_FOR;
        history.report = RefusingPool {
            name: pool.name.into(),
            refusals: earlier + new as i64,
            used_bytes: pool.used_bytes as i64,
            limit_bytes: i64::try_from(pool.limit_bytes).unwrap_or(i64::MAX),
            holder_kind: holder_kind.name().into(),
            largest_holder: holder.as_ref().map(|(name, _)| Str::copy(name)),
            largest_holder_bytes: holder.map_or(0, |(_, bytes)| bytes as i64),
        };

        if now < history.next_log_at {
            return None;
        }
        history.next_log_at = now + LOG_INTERVAL;
        Some(history.report.clone())
    }

    pub(crate) fn describe(&self, now: Instant) -> Vec<RefusingPool> {
        let pools = self.pools();
        let recent = pools.values().filter(|it| now < it.reported_until);
        recent.map(|it| it.report.clone()).collect()
    }

    fn pools(&self) -> MutexGuard<'_, BTreeMap<&'static str, PoolHistory>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_logged_once_a_minute_and_reported_for_five() {
        let pools = RefusingPools::default();
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let logged = |total, seconds| {
            let usage = PoolUsage {
                name: "p",
                limit_bytes: 8,
                used_bytes: 7,
                waiting: None,
                refusals: Some(total),
            };
            let holder = || Some(("g".into(), 5));
            let report = pools.observe(&usage, HolderKind::Group, holder, at(seconds));
            report.map(|it| it.refusals)
        };
        let samples = [(0, 1), (2, 2), (3, 30), (3, 70), (7, 80)];
        let lines = samples.map(|(total, seconds)| logged(total, seconds));
        assert_eq!(lines, [None, Some(2), None, None, Some(7)]);
        assert_eq!(pools.describe(at(379))[0].largest_holder, Some("g".into()));
        assert!(pools.describe(at(380)).is_empty());
        assert_eq!(logged(8, 400), Some(1));
    }
}
