//! When a mailbox's tick runs, if events are waiting too. `node` and `sim` both follow this rule.
//!
//! Once a tick is due, it waits for the events that are queued at that moment, and for no later ones. A steady stream
//! of events therefore cannot starve the timers, and a heartbeat that arrived in time is handled before its timeout.

/// The state of the rule for one mailbox.
#[derive(Debug, Default)]
pub struct TickOrder {
    /// The number of events that still precede the due tick.
    events_before_tick: Option<usize>,
}

impl TickOrder {
    /// Whether the next step is the tick. Otherwise it is the next event. Call this once for each step.
    pub fn is_tick_next(&mut self, is_due: bool, queued_events: usize) -> bool {
        let before = self.events_before_tick.unwrap_or(queued_events);
        let before = before.min(queued_events);
        self.events_before_tick = before.checked_sub(1).filter(|_| is_due);
        is_due && before == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_due_tick_follows_the_queued_events_and_precedes_later_ones() {
        let mut order = TickOrder::default();
        assert!(!order.is_tick_next(false, 0));
        assert!(!order.is_tick_next(false, 9));
        let steps = [3, 10, 20, 30, 1, 5].map(|queued| order.is_tick_next(true, queued));
        assert_eq!(steps, [false, false, false, true, false, true]);
        assert!(order.is_tick_next(true, 0));
    }
}
