//! The speed at which replicas are being copied.
//!
//! A throttled copy advances in bursts with pauses between them, so a short measurement is far too high or zero. The speed
//! is therefore taken between two moments at which the size grew, over the refreshes of the page.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use milena_base::BrokerId;
use milena_protocol::TopicPartition;

/// The shortest measurement spans two of the brokers' quota windows.
const SPAN_MIN: Duration = Duration::from_secs(22);
/// Older sizes are dropped, so that a new throttle shows.
const SPAN_MAX: Duration = Duration::from_mins(3);
/// Together with the span, these bound the memory.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(4);
const COPIES_MAX: usize = 2000;

/// A replica that is being copied: the broker, the partition, and whether it moves between directories of that broker.
pub type ReplicaCopy = (BrokerId, TopicPartition, bool);
/// The distinct sizes of a copy, each with the time at which it was first seen.
type Sizes = VecDeque<(Instant, i64)>;

#[derive(Default)]
pub struct CopySpeeds(Mutex<BTreeMap<ReplicaCopy, Sizes>>);

impl CopySpeeds {
    /// Adds the current sizes, and returns the bytes per second of the copies that were observed for long enough.
    pub fn observe<'a>(
        &self,
        now: Instant,
        copies: impl Iterator<Item = (&'a ReplicaCopy, i64)>,
    ) -> BTreeMap<&'a ReplicaCopy, f64> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, sizes| {
            sizes.retain(|(at, _)| now - *at <= SPAN_MAX);
            !sizes.is_empty()
        });

        let mut speeds = BTreeMap::new();
        for (copy @ (broker, (topic, index), is_dir_move), bytes) in copies {
            if all.len() >= COPIES_MAX && !all.contains_key(copy) {
                continue;
            }
            let sizes = all
                .entry((*broker, (topic.detached(), *index), *is_dir_move))
                .or_default();
            // A smaller size belongs to a new copy.
            sizes.retain(|(_, earlier)| *earlier <= bytes);
            if sizes
                .back()
                .is_none_or(|(at, last)| *last < bytes && now - *at >= SAMPLE_INTERVAL_MIN)
            {
                sizes.push_back((now, bytes));
            }
            speeds.extend(speed(sizes, now).map(|speed| (copy, speed)));
        }
        speeds
    }
}

fn speed(sizes: &Sizes, now: Instant) -> Option<f64> {
    // The first size was seen at an unknown point of a pause.
    let (start, first) = sizes.get(1)?;
    let (end, last) = sizes.back()?;
    let span = *end - *start;
    let is_stalled = now - *end > span;
    (span >= SPAN_MIN && !is_stalled).then(|| (last - first) as f64 / span.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bursts_are_averaged_with_their_pauses() {
        let speeds = CopySpeeds::default();
        let start = Instant::now();
        let copy: ReplicaCopy = (BrokerId(1), ("t".into(), 0), false);
        let observe = |seconds: u64, bytes: u64| {
            let found = speeds.observe(
                start + Duration::from_secs(seconds),
                [(&copy, bytes as i64)].into_iter(),
            );
            found.get(&copy).copied()
        };
        for seconds in (10..120).step_by(5) {
            let expected = (seconds >= 45).then_some(100.0);
            assert_eq!(observe(seconds, seconds / 15 * 1500), expected, "{seconds}");
        }
        assert_eq!(observe(200, 105 * 100), None);
    }
}
