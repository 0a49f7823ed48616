//! The load of this broker and of its topics over the last hour, for the console's charts. It is kept in memory only.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use milena_base::Instant;
use milena_protocol::describe_cluster_response::LoadSample;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// One hour.
const SAMPLES_MAX: usize = 360;
/// The number of topics that have a history. Each takes up to 6 KiB.
const TOPICS_MAX: usize = 2_000;

/// Bytes in and bytes out since the broker started.
pub(crate) type ByteTotals = [u64; 2];

/// The broker's counters at one moment.
#[derive(Debug, Default)]
pub(crate) struct CounterReading {
    pub broker: ByteTotals,
    pub topics: BTreeMap<String, ByteTotals>,
    pub produce_requests: u64,
    pub produce_p99_micros: i64,
    pub under_replicated: i32,
}

#[derive(Debug)]
struct Sample {
    sequence: u32,
    at: Instant,
    rates: [f32; 2],
    produce_p99_micros: i64,
    under_replicated: i32,
    /// Whether a topic with traffic was left out because of [`TOPICS_MAX`].
    omits_topics: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LoadHistory {
    previous: Option<(Instant, CounterReading)>,
    samples: VecDeque<Sample>,
    /// The rates of each topic by sequence number. Intervals without traffic are not stored.
    topics: BTreeMap<String, VecDeque<(u32, [f32; 2])>>,
}

impl LoadHistory {
    /// Adds a sample for the interval since the previous reading.
    pub fn record(&mut self, reading: CounterReading, now: Instant) {
        if let Some((previous_at, before)) = self.previous.take() {
            self.add_sample(&before, &reading, now.since(previous_at), now);
        }
        self.previous = Some((now, reading));
    }

    fn add_sample(
        &mut self,
        before: &CounterReading,
        after: &CounterReading,
        elapsed: Duration,
        now: Instant,
    ) {
        let seconds = elapsed.as_secs_f32().max(0.001);
        let rates = |from: &ByteTotals, to: &ByteTotals| {
            [0, 1].map(|index| to[index].saturating_sub(from[index]) as f32 / seconds)
        };
        let sequence = self.samples.back().map_or(0, |last| last.sequence + 1);
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        let oldest = self.samples.front().map_or(0, |first| first.sequence);
        self.topics.retain(|_, samples| {
            samples.retain(|(sequence, _)| *sequence >= oldest);
            !samples.is_empty()
        });
        let mut omits_topics = false;
        for (topic, totals) in &after.topics {
            let earlier = before.topics.get(topic).unwrap_or(&[0; 2]);
            if earlier == totals {
                continue;
            }
            if self.topics.len() < TOPICS_MAX || self.topics.contains_key(topic) {
                let samples = self.topics.entry(topic.clone()).or_default();
                samples.push_back((sequence, rates(earlier, totals)));
            } else {
                omits_topics = true;
            }
        }
        let has_produced = after.produce_requests > before.produce_requests;
        self.samples.push_back(Sample {
            sequence,
            at: now,
            rates: rates(&before.broker, &after.broker),
            produce_p99_micros: if has_produced {
                after.produce_p99_micros
            } else {
                -1
            },
            under_replicated: after.under_replicated,
            omits_topics,
        });
    }

    /// The samples of the whole broker, oldest first.
    pub fn broker_samples(&self, now: Instant) -> Vec<LoadSample> {
        let to_load_sample = |sample: &Sample| LoadSample {
            produce_p99_micros: sample.produce_p99_micros,
            under_replicated_partitions: sample.under_replicated,
            ..throughput(sample, sample.rates, now)
        };
        self.samples.iter().map(to_load_sample).collect()
    }

    /// The throughput of one topic, oldest first. Intervals in which it is unknown are omitted.
    pub fn topic_samples(&self, topic: &str, now: Instant) -> Vec<LoadSample> {
        let stored: BTreeMap<_, _> = self
            .topics
            .get(topic)
            .into_iter()
            .flatten()
            .copied()
            .collect();
        let to_load_sample = |sample: &Sample| {
            let idle_rates = (!sample.omits_topics).then_some([0.0; 2]);
            let rates = stored.get(&sample.sequence).copied().or(idle_rates)?;
            Some(throughput(sample, rates, now))
        };
        self.samples.iter().filter_map(to_load_sample).collect()
    }
}

fn throughput(sample: &Sample, rates: [f32; 2], now: Instant) -> LoadSample {
    LoadSample {
        seconds_ago: now.since(sample.at).as_secs() as i32,
        bytes_in_per_sec: rates[0].ceil() as i64,
        bytes_out_per_sec: rates[1].ceil() as i64,
        produce_p99_micros: -1,
        under_replicated_partitions: -1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(interval: u64) -> Instant {
        Instant::from_millis(interval * 10_000)
    }

    fn reading(topics: usize, bytes: u64) -> CounterReading {
        CounterReading {
            broker: [bytes * topics as u64, 0],
            topics: (0..topics)
                .map(|n| (format!("t{n:04}"), [bytes, 0]))
                .collect(),
            ..CounterReading::default()
        }
    }

    fn bytes_in(samples: &[LoadSample]) -> Vec<(i32, i64)> {
        samples
            .iter()
            .map(|s| (s.seconds_ago, s.bytes_in_per_sec))
            .collect()
    }

    #[test]
    fn samples_are_rates_and_expire_after_an_hour() {
        let mut history = LoadHistory::default();
        for (interval, bytes) in [(0, 500), (1, 1500), (2, 1500)] {
            history.record(reading(2, bytes), at(interval));
        }
        assert_eq!(
            bytes_in(&history.broker_samples(at(2))),
            [(10, 200), (0, 0)]
        );
        assert_eq!(
            bytes_in(&history.topic_samples("t0001", at(2))),
            [(10, 100), (0, 0)]
        );
        for interval in 3..400 {
            history.record(reading(2, 1500), at(interval));
        }
        assert_eq!(
            (history.samples.len(), history.topics.len()),
            (SAMPLES_MAX, 0)
        );
    }

    #[test]
    fn a_topic_beyond_the_limit_is_unknown_rather_than_idle() {
        let mut history = LoadHistory::default();
        history.record(reading(TOPICS_MAX + 1, 0), at(0));
        history.record(reading(TOPICS_MAX + 1, 10), at(1));
        assert_eq!(bytes_in(&history.topic_samples("t0000", at(1))), [(0, 1)]);
        assert_eq!(history.topic_samples(&format!("t{TOPICS_MAX}"), at(1)), []);
    }
}
