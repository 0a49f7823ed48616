//! Histograms like Kafka's: quantiles over roughly the last five minutes, and a total count.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_base::Instant;

/// The number of buckets per power of two, which gives a precision of one eighth.
const STEP_BITS: u32 = 3;
const STEPS: u64 = 1 << STEP_BITS;
/// Larger values are clamped to this power of two: more than an hour in microseconds, or 4 GiB.
const POWER_MAX: u32 = 32;
const BUCKETS: usize = ((POWER_MAX - STEP_BITS + 1) as usize) << STEP_BITS;

/// The exponential decay rate per second, as in Kafka's histograms.
const DECAY_PER_SECOND: f64 = 0.015;

/// Kafka's quantiles, and their names in Prometheus.
pub const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.50),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

/// A histogram. Recording costs one addition; decay is applied when it is read.
#[derive(Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    recent: Mutex<DecayedCounts>,
}

/// The state after the last read.
#[derive(Debug, Default)]
struct DecayedCounts {
    last_read: Instant,
    /// Empty before the first read.
    seen: Vec<u64>,
    weights: Vec<f64>,
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram {
            buckets: [const { AtomicU64::new(0) }; BUCKETS],
            recent: Mutex::default(),
        }
    }
}

impl Histogram {
    pub fn record(&self, value: u64) {
        self.buckets[bucket(value)].fetch_add(1, Ordering::Relaxed);
    }

    /// The number of values since the node started.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|b| b.load(Ordering::Relaxed)).sum()
    }

    /// The values at [`QUANTILES`], or zeros if nothing was recorded.
    pub fn quantiles(&self, now: Instant) -> [f64; QUANTILES.len()] {
        let mut recent = self.recent.lock().expect("no panic while held");
        recent.merge(&self.buckets, now);
        QUANTILES.map(|(_, quantile)| recent.at(quantile))
    }

    /// The other attributes of Kafka's histograms. As there, they cover all values since the node started. Each value
    /// counts as the middle of its bucket.
    pub(crate) fn statistics(&self) -> [(&'static str, f64); 4] {
        let mut count = 0.0;
        let mut sum = 0.0;
        let mut squares = 0.0;
        let mut min = None;
        let mut max = 0.0;
        for (index, bucket) in self.buckets.iter().enumerate() {
            let weight = bucket.load(Ordering::Relaxed) as f64;
            if weight > 0.0 {
                let (from, width) = bounds(index);
                let middle = from + (width - 1.0) / 2.0;
                count += weight;
                sum += weight * middle;
                squares += weight * middle * middle;
                min.get_or_insert(from);
                max = from + width - 1.0;
            }
        }
        let mean = sum / f64::max(count, 1.0);
        let variance = (squares - sum * mean).max(0.0) / f64::max(count - 1.0, 1.0);
        [
            ("Min", min.unwrap_or(0.0)),
            ("Max", max),
            ("Mean", mean),
            ("StdDev", variance.sqrt()),
        ]
    }
}

impl DecayedCounts {
    /// Merges new values. If there are none, no decay is applied, so the last quantiles remain.
    fn merge(&mut self, buckets: &[AtomicU64], now: Instant) {
        self.seen.resize(BUCKETS, 0);
        self.weights.resize(BUCKETS, 0.0);
        let counts: Vec<u64> = buckets.iter().map(|b| b.load(Ordering::Relaxed)).collect();
        if counts == self.seen {
            return;
        }
        let seconds = now.since(self.last_read).as_secs_f64();
        let decay = (-DECAY_PER_SECOND * seconds).exp();
        for ((weight, seen), count) in self.weights.iter_mut().zip(&self.seen).zip(&counts) {
            *weight = *weight * decay + (count - seen) as f64;
        }
        self.seen = counts;
        self.last_read = now;
    }

    /// Values are assumed to be uniformly distributed within a bucket.
    fn at(&self, quantile: f64) -> f64 {
        let mut remaining = self.weights.iter().sum::<f64>() * quantile;
        let mut last = 0.0;
        for (index, weight) in self.weights.iter().enumerate() {
            if *weight > 0.0 {
                let (from, width) = bounds(index);
                if remaining <= *weight {
                    return from + (width - 1.0) * remaining / weight;
                }
                last = from + width - 1.0;
            }
            remaining -= weight;
        }
        last
    }
}

/// Values below [`STEPS`] have a bucket each, others share one with those that begin with the same four bits.
fn bucket(value: u64) -> usize {
    let value = value.min((1 << POWER_MAX) - 1);
    if value < STEPS {
        return value as usize;
    }
    let shift = value.ilog2() - STEP_BITS;
    ((u64::from(shift) << STEP_BITS) + (value >> shift)) as usize
}

/// The lowest value of a bucket, and how many values it has.
fn bounds(index: usize) -> (f64, f64) {
    let index = index as u64;
    if index < STEPS {
        return (index as f64, 1.0);
    }
    let shift = (index >> STEP_BITS) - 1;
    let from = (index - (shift << STEP_BITS)) << shift;
    (from as f64, (1u64 << shift) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_within_its_bucket() {
        let near = |power: u32| (0..3).map(move |by| (1u64 << power) - 1 + by);
        for value in (0..POWER_MAX - 1).flat_map(near) {
            let (from, width) = bounds(bucket(value));
            let value = value as f64;
            assert!(from <= value && value < from + width, "{value} in {from}");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_are_near_the_values() {
        let histogram = Histogram::default();
        (1..=10_000).for_each(|value| histogram.record(value));
        let shown = histogram.quantiles(Instant::from_millis(1_000));
        for ((_, quantile), shown) in QUANTILES.iter().zip(shown) {
            let off = (shown / (quantile * 10_000.0) - 1.0).abs();
            assert!(off < 0.03, "{quantile}: {shown}");
        }
        assert_eq!(histogram.count(), 10_000);
    }

    #[test]
    fn statistics_cover_all_values() {
        let histogram = Histogram::default();
        let values = || histogram.statistics().map(|(_, value)| value);
        assert_eq!(values(), [0.0; 4]);
        for value in [2, 4, 6] {
            histogram.record(value);
        }
        assert_eq!(values(), [2.0, 6.0, 4.0, 2.0]);
    }

    #[test]
    fn old_values_decay_once_new_ones_arrive() {
        let histogram = Histogram::default();
        (0..1_000).for_each(|_| histogram.record(7));
        assert_eq!(histogram.quantiles(Instant::from_millis(1_000))[0], 7.0);
        let later = Instant::from_millis(3_600_000);
        assert_eq!(histogram.quantiles(later)[0], 7.0);
        histogram.record(3);
        assert_eq!(histogram.quantiles(later)[0], 3.0);
        assert_eq!(histogram.count(), 1_001);
    }
}
