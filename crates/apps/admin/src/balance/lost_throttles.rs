//! Notices that another client keeps deleting our throttles. They are set again after the next snapshot, but until then
//! the moves run at full speed.

use super::State;
use super::tags::Tags;

/// One loss can be a user's command, or a snapshot from a broker whose metadata lags.
const LOSSES_BEFORE_WARNING: usize = 2;

#[derive(Debug, Default)]
pub(super) struct LostThrottles {
    /// What the previous snapshot had.
    tags: Tags,
    had_rates: bool,
    losses: usize,
}

impl LostThrottles {
    /// Compares a snapshot with the previous one. `written` are the tags that should exist. Returns a warning once.
    pub fn check(&mut self, state: &State, written: &Tags) -> Option<String> {
        let present = state.tags();
        let lost = match self
            .tags
            .intersection(written)
            .find(|tag| !present.contains(tag))
        {
            Some(tag) => Some(format!("the throttled replicas of topic {}", tag.topic())),
            None if self.had_rates && state.is_rate_missing() && !written.is_empty() => {
                Some("the throttle's rates".to_owned())
            }
            None => None,
        };
        self.tags = present;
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
