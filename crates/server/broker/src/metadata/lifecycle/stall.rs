//! Logs that a serving broker's metadata has stopped advancing, although the quorum works.
//!
//! The controller does not fence such a broker, because its heartbeats continue. It keeps acting on old leaderships, so
//! writes that it acknowledges with `acks=1` can be lost.
//!
//! An unchanged offset alone proves nothing, because an idle controller may write no records. The broker must also be
//! *behind*: it cannot fetch the committed records, or has not applied those that it has. A successful heartbeat shows
//! that the quorum has a leader meanwhile.

use std::time::Duration;

use milena_base::{Instant, Offset};
use tracing::{info, warn};

use crate::broker::Broker;

/// Longer than it takes to find a new leader of the quorum.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(15);
const REPORT_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct StallMonitor {
    broker: Broker,
    stall: Option<Stall>,
    /// Whether a warning was logged, and its end was not.
    has_warned: bool,
}

/// Consecutive successful heartbeats at which the broker was behind, with the same published offset.
struct Stall {
    offset: Offset,
    since: Instant,
    report_at: Instant,
}

impl StallMonitor {
    pub fn new(broker: Broker) -> StallMonitor {
        StallMonitor {
            broker,
            stall: None,
            has_warned: false,
        }
    }

    pub fn on_heartbeat_response(&mut self, has_succeeded: bool, now: Instant) {
        let view = &self.broker.view;
        let offset = view.published_offset();
        let has_fetched_all = view.counts.quorum.caught_up.get() == 1;
        let has_applied_all = offset.0 + 1 >= view.counts.quorum.high_watermark.get();
        let is_behind = !has_fetched_all || !has_applied_all;
        if !is_behind && std::mem::take(&mut self.has_warned) {
            info!(
                offset = offset.0,
                "this broker's metadata is up to date again"
            );
        }

        let behind_at = (has_succeeded && is_behind).then_some(offset);
        let Some(duration) = update_stall(&mut self.stall, behind_at, now) else {
            return;
        };
        self.has_warned = true;
        let cause = if has_fetched_all {
            "It has not applied the records that it has fetched: check its log directories"
        } else {
            "It cannot copy the metadata log: check its connections to the controllers and the disk of that log"
        };
        warn!(
            offset = offset.0,
            "this broker's metadata has not advanced for {} s although the controller responds, so it may act as the \
             leader of partitions that have moved. {cause}",
            duration.as_secs()
        );
    }
}

/// Records the offset at which the broker is behind, if it is. Returns the duration of the stall if a warning is due.
fn update_stall(
    stall: &mut Option<Stall>,
    behind_at: Option<Offset>,
    now: Instant,
) -> Option<Duration> {
    stall.take_if(|it| Some(it.offset) != behind_at);
    let stall = stall.get_or_insert(Stall {
        offset: behind_at?,
        since: now,
        report_at: now + FIRST_REPORT_DELAY,
    });
    if now < stall.report_at {
        return None;
    }
    stall.report_at = now + REPORT_INTERVAL;
    Some(now.since(stall.since))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The durations in the warnings of 100 seconds, with a heartbeat in each second.
    fn warnings(behind_at: fn(i64) -> Option<i64>) -> Vec<u64> {
        let mut stall = None;
        let durations = (0..100).filter_map(|second| {
            let now = Instant::from_millis(second as u64 * 1000);
            update_stall(&mut stall, behind_at(second).map(Offset), now)
        });
        durations.map(|it| it.as_secs()).collect()
    }

    #[test]
    fn only_an_uninterrupted_stall_is_reported() {
        assert_eq!(warnings(|_| Some(7)), [15, 75]);
        assert!(warnings(|second| Some(second / 10)).is_empty());
        assert!(warnings(|second| (second % 10 != 0).then_some(7)).is_empty());
    }
}
