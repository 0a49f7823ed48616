//! The log lines about rebalances, at a limited rate.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::Instant;
use milena_coordinator::RequestContext;
use milena_protocol::Str;
use milena_protocol::list_groups_response::Rebalance;

use super::{Cause, truncated};

const WINDOW: Duration = Duration::from_mins(1);
/// For each group and reason, so that the joins of a deployment do not hide a timeout.
const REASON_LINES_MAX: u32 = 30;
const SHARD_LINES_MAX: u32 = 300;

#[derive(Debug, Default)]
pub(super) struct RebalanceLog {
    window_end: Instant,
    /// The lines in this window, by group and reason.
    lines: BTreeMap<(Str, &'static str), u32>,
    /// The shard's lines that were omitted since the last one.
    omitted: u64,
}

impl RebalanceLog {
    pub(super) fn write(&mut self, group: Str, cause: Cause, rebalance: &Rebalance, now: Instant) {
        if !self.admit(&group, cause, now) {
            self.omitted += 1;
            return;
        }
        let omitted = std::mem::take(&mut self.omitted);
        // The subscriber quotes and escapes string fields.
        tracing::info!(
            group = group.as_str(),
            epoch = rebalance.epoch,
            member = non_empty(&rebalance.member_id),
            client = non_empty(&rebalance.client_id),
            host = non_empty(&rebalance.client_host),
            client_reason = non_empty(&rebalance.client_reason),
            setting = non_empty(&rebalance.setting),
            omitted_lines = (omitted > 0).then_some(omitted),
            "rebalance: {}",
            cause.reason()
        );
    }

    /// A restart of a static member looks the same, so this is no warning.
    pub(super) fn write_fencing(
        &mut self,
        group: &str,
        instance_id: &str,
        new: &RequestContext,
        (old_id, old_host): (&str, &str),
        now: Instant,
    ) {
        let group = truncated(group);
        if !self.admit(&group, Cause::Replaced, now) {
            self.omitted += 1;
            return;
        }
        tracing::info!(
            group = group.as_str(),
            instance = truncated(instance_id).as_str(),
            client = truncated(&new.client_id).as_str(),
            host = %new.client_host,
            fenced_client = truncated(old_id).as_str(),
            fenced_host = old_host.trim_start_matches('/'),
            "a static member has fenced its predecessor. If both still run, give each its own group.instance.id"
        );
    }

    fn admit(&mut self, group: &Str, cause: Cause, now: Instant) -> bool {
        if now >= self.window_end {
            self.window_end = now + WINDOW;
            self.lines.clear();
        }
        if self.lines.values().sum::<u32>() >= SHARD_LINES_MAX {
            return false;
        }
        let lines = self
            .lines
            .entry((group.clone(), cause.reason()))
            .or_default();
        let has_capacity = *lines < REASON_LINES_MAX;
        *lines += u32::from(has_capacity);
        has_capacity
    }
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_limited_for_each_reason_and_in_total() {
        let mut log = RebalanceLog::default();
        let mut admit = |group: u32, cause, ms| {
            log.admit(&group.to_string().into(), cause, Instant::from_millis(ms))
        };
        assert_eq!((0..1000).filter(|_| admit(0, Cause::Joined, 0)).count(), 30);
        assert!(admit(0, Cause::JoinTimeout, 0));
        assert_eq!(
            (1..1000).filter(|id| admit(*id, Cause::Joined, 0)).count(),
            269
        );
        assert!(admit(0, Cause::Joined, 60_000));
    }
}
