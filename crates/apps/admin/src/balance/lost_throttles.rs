//! Notices that another client keeps deleting our throttles. They are set again after the next snapshot, but until then
//! the moves run at full speed.

use super::State;
use super::marks::Marks;

/// One loss can be a user's command, or a snapshot from a broker whose metadata lags.
const LOSSES_BEFORE_WARNING: usize = 2;

#[derive(Debug, Default)]
pub(super) struct LostThrottles {
    /// What the previous snapshot had.
    marks: Marks,
    had_rates: bool,
    losses: usize,
}

impl LostThrottles {
    /// Compares a snapshot with the previous one. `written` are the marks that should exist. Returns a warning once.
    pub fn check(&mut self, state: &State, written: &Marks) -> Option<String> {
        let present = state.marks();
        let lost = match self
            .marks
            .intersection(written)
            .find(|mark| !present.contains(mark))
        {
            Some(mark) => Some(format!("the throttled replicas of topic {}", mark.topic())),
            None if self.had_rates && state.is_rate_missing() && !written.is_empty() => {
                Some("the throttle's rates".to_owned())
            }
            None => None,
        };
        self.marks = present;
        self.had_rates = !state.is_rate_missing();
        let lost = lost?;
        self.losses += 1;
        (self.losses == LOSSES_BEFORE_WARNING).then(|| {
            format!(
                "Another client keeps deleting {lost}, so the moves are unthrottled until they are set again. \
                 Strimzi's topic operator does that: annotate the KafkaTopic with strimzi.io/pause-reconciliation=true \
                 until the moves have finished."
            )
        })
    }
}
