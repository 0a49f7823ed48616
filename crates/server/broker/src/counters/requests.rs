//! Request metrics: counts by API and version, error codes, and latencies.
//!
//! The first thousand requests of each API are timed, and one in eight after that. This is enough for quantiles, and
//! most requests cost only two additions.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use milena_base::Instant;
use milena_metrics::{Counter, Histogram};
use milena_protocol::{ApiKey, ErrorCounts};

/// Each stripe times this many initial requests of an API.
const ALWAYS_TIMED_REQUESTS: u64 = 250;
/// After that, one in this many requests is timed.
const TIMING_SAMPLE_PERIOD: u64 = 8;
/// Connections are spread over stripes to reduce contention between cores.
const STRIPE_COUNT: usize = 4;
/// An upper bound on the number of versions of any API.
const API_VERSIONS_MAX: usize = 31;
/// An upper bound on the number of APIs.
const REQUEST_KINDS_MAX: usize = 128;
const CONSUMER_FETCH_INDEX: usize = REQUEST_KINDS_MAX - 2;
const FOLLOWER_FETCH_INDEX: usize = REQUEST_KINDS_MAX - 1;

/// The request type as in Kafka's metrics, which count follower fetches separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    Api(ApiKey),
    ConsumerFetch,
    FollowerFetch,
}

impl RequestKind {
    pub fn new(api: ApiKey, is_follower: bool) -> RequestKind {
        match api {
            ApiKey::Fetch if is_follower => RequestKind::FollowerFetch,
            ApiKey::Fetch => RequestKind::ConsumerFetch,
            api => RequestKind::Api(api),
        }
    }

    fn index(self) -> usize {
        match self {
            RequestKind::Api(api) => api.code() as usize,
            RequestKind::ConsumerFetch => CONSUMER_FETCH_INDEX,
            RequestKind::FollowerFetch => FOLLOWER_FETCH_INDEX,
        }
    }
}

/// The time that a request spent in each stage.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestTimings {
    pub body_bytes: usize,
    /// Time before processing started.
    pub queued: Duration,
    /// Processing time until the request completed or was parked.
    pub local: Duration,
    /// Time spent waiting for data, replicas or another node.
    pub remote: Duration,
    /// The throttle time applied after the response.
    pub throttled: Duration,
    /// Time spent queued behind earlier responses.
    pub response_queued: Duration,
    pub send_time: Duration,
}

#[repr(align(128))]
#[derive(Debug, Default)]
struct Stripe {
    versions: [Counter; API_VERSIONS_MAX],
    /// Responses, or response entries, without an error.
    successes: Counter,
}

/// All times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct TimingHistograms {
    pub body_bytes: Histogram,
    pub queued: Histogram,
    pub local: Histogram,
    pub remote: Histogram,
    pub throttled: Histogram,
    pub response_queued: Histogram,
    pub send_time: Histogram,
    pub total: Histogram,
}

#[derive(Debug, Default)]
pub(crate) struct RequestKindCounts {
    stripes: [Stripe; STRIPE_COUNT],
    errors: Mutex<BTreeMap<i16, u64>>,
    pub times: TimingHistograms,
}

/// Request metrics by request kind.
#[derive(Debug)]
pub struct RequestCounts {
    kinds: [OnceLock<Box<RequestKindCounts>>; REQUEST_KINDS_MAX],
    /// Nanoseconds spent handling client requests, extrapolated from the timed ones.
    busy_nanos: Counter,
}

impl Default for RequestCounts {
    fn default() -> RequestCounts {
        RequestCounts {
            kinds: [const { OnceLock::new() }; REQUEST_KINDS_MAX],
            busy_nanos: Counter::new(),
        }
    }
}

/// A version that is out of range is counted as version 0, the version of its response.
fn version_index(version: i16) -> usize {
    usize::try_from(version)
        .ok()
        .filter(|v| *v < API_VERSIONS_MAX)
        .unwrap_or(0)
}

impl RequestCounts {
    fn kind(&self, index: usize) -> &RequestKindCounts {
        self.kinds[index].get_or_init(Box::default)
    }

    /// If the next request of this API and connection is to be timed, returns the number of requests that it
    /// represents.
    pub fn next_sample_weight(&self, api: ApiKey, version: i16, connection: u64) -> Option<u64> {
        let count = |index: usize| {
            let kind = self.kinds[index].get();
            kind.map_or(0, |kind| kind.version_counter(version, connection).get())
        };
        let seen_requests = match api {
            ApiKey::Fetch => count(CONSUMER_FETCH_INDEX) + count(FOLLOWER_FETCH_INDEX),
            api => count(api.code() as usize),
        };
        match seen_requests {
            ..ALWAYS_TIMED_REQUESTS => Some(1),
            _ => seen_requests
                .is_multiple_of(TIMING_SAMPLE_PERIOD)
                .then_some(TIMING_SAMPLE_PERIOD),
        }
    }

    pub fn record_request(&self, kind: RequestKind, version: i16, connection: u64) {
        self.kind(kind.index())
            .version_counter(version, connection)
            .increment();
    }

    pub fn record_response(&self, api: ApiKey, errors_by_code: &ErrorCounts, connection: u64) {
        let kind = self.kind(api.code() as usize);
        if errors_by_code.none > 0 {
            kind.stripe(connection)
                .successes
                .add(errors_by_code.none.into());
        }
        if !errors_by_code.errors.is_empty() {
            let mut errors = kind.errors.lock().expect("no panic while held");
            for (code, count) in &errors_by_code.errors {
                *errors.entry(*code).or_default() += u64::from(*count);
            }
        }
    }

    /// Records a timed request.
    pub fn record_timings(&self, kind: RequestKind, timings: &RequestTimings) {
        self.kind(kind.index()).times.record(timings);
        if kind.index() >= CONSUMER_FETCH_INDEX {
            self.kind(ApiKey::Fetch.code() as usize)
                .times
                .record(timings);
        }
    }

    /// Records the busy time of a network thread, scaled by `weight` to cover untimed requests.
    pub fn record_busy(&self, local: Duration, weight: u64) {
        self.busy_nanos.add(local.as_nanos() as u64 * weight);
    }

    /// The total busy time of all network threads since startup.
    pub fn busy_time(&self) -> Duration {
        Duration::from_nanos(self.busy_nanos.get())
    }

    /// The request kinds seen so far, by their Kafka names.
    pub(crate) fn all(&self) -> Vec<(&'static str, &RequestKindCounts)> {
        let apis = ApiKey::ALL.iter();
        let apis = apis.map(|api| (api.name(), api.code() as usize));
        let fetches = [
            ("FetchConsumer", CONSUMER_FETCH_INDEX),
            ("FetchFollower", FOLLOWER_FETCH_INDEX),
        ];
        let all = apis.chain(fetches);
        all.filter_map(|(name, index)| Some((name, &**self.kinds[index].get()?)))
            .collect()
    }

    /// Request counts by version. The Fetch total includes both consumer and follower fetches.
    pub(crate) fn counts_by_version(
        &self,
        name: &str,
        kind: &RequestKindCounts,
    ) -> Vec<(i32, u64)> {
        let fetches = [CONSUMER_FETCH_INDEX, FOLLOWER_FETCH_INDEX];
        let parts: Vec<&RequestKindCounts> = if name == ApiKey::Fetch.name() {
            fetches
                .iter()
                .filter_map(|index| self.kinds[*index].get())
                .map(|kind| &**kind)
                .collect()
        } else {
            vec![kind]
        };
        let count = |version: usize| -> u64 {
            let stripes = parts.iter().flat_map(|kind| &kind.stripes);
            stripes.map(|stripe| stripe.versions[version].get()).sum()
        };
        let all = (0..API_VERSIONS_MAX).map(|version| (version as i32, count(version)));
        all.filter(|(_, count)| *count > 0).collect()
    }
}

impl RequestKindCounts {
    fn stripe(&self, connection: u64) -> &Stripe {
        &self.stripes[connection as usize % STRIPE_COUNT]
    }

    fn version_counter(&self, version: i16, connection: u64) -> &Counter {
        &self.stripe(connection).versions[version_index(version)]
    }

    /// The number of times that each error code was returned.
    pub fn errors(&self) -> Vec<(i16, u64)> {
        let successes = self
            .stripes
            .iter()
            .map(|stripe| stripe.successes.get())
            .sum();
        let errors = self.errors.lock().expect("no panic while held");
        let others = errors.iter().map(|(code, count)| (*code, *count));
        let all = [(0, successes)].into_iter().chain(others);
        all.filter(|(_, count)| *count > 0).collect()
    }
}

impl TimingHistograms {
    fn record(&self, timings: &RequestTimings) {
        let record_micros = |histogram: &Histogram, time: Duration| {
            histogram.record(time.as_micros() as u64);
        };
        self.body_bytes.record(timings.body_bytes as u64);
        record_micros(&self.queued, timings.queued);
        record_micros(&self.local, timings.local);
        record_micros(&self.remote, timings.remote);
        record_micros(&self.throttled, timings.throttled);
        record_micros(&self.response_queued, timings.response_queued);
        record_micros(&self.send_time, timings.send_time);
        let stages = [timings.queued, timings.local, timings.remote];
        let total: Duration = stages
            .iter()
            .chain([&timings.response_queued, &timings.send_time])
            .sum();
        record_micros(&self.total, total);
    }
}

/// Times one request. The connection's owner records each stage.
#[derive(Clone, Copy, Debug)]
pub struct RequestTimer {
    pub kind: RequestKind,
    /// See [`RequestCounts::next_sample_weight`].
    pub weight: u64,
    pub body_bytes: usize,
    pub arrived_at: Instant,
    pub started_at: Instant,
    /// When the request completed or was parked.
    pub handled_at: Option<Instant>,
    pub responded_at: Option<Instant>,
    pub throttled: Duration,
    /// When the response reached the front of the queue.
    pub dequeued_at: Option<Instant>,
}

impl RequestTimer {
    /// Finishes timing after the response has been sent.
    pub fn finish(&self, now: Instant) -> RequestTimings {
        let dequeued_at = self.dequeued_at.unwrap_or(now);
        let responded_at = self.responded_at.unwrap_or(dequeued_at);
        // Work done entirely on another thread counts as local time.
        let handled_at = self.handled_at.unwrap_or(responded_at);
        RequestTimings {
            body_bytes: self.body_bytes,
            queued: self.started_at.since(self.arrived_at),
            local: handled_at.since(self.started_at),
            remote: responded_at.since(handled_at),
            throttled: self.throttled,
            response_queued: dequeued_at.since(responded_at),
            send_time: now.since(dequeued_at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetches_are_counted_by_fetcher_type_and_in_total() {
        let counts = RequestCounts::default();
        let kind = |is_follower| RequestKind::new(ApiKey::Fetch, is_follower);
        for connection in 0..3 {
            counts.record_request(kind(false), 17, connection);
        }
        counts.record_request(kind(true), 18, 9);
        counts.record_timings(kind(true), &RequestTimings::default());
        let errors_by_code = ErrorCounts {
            none: 5,
            errors: vec![(3, 1), (6, 1), (3, 2)],
        };
        counts.record_response(ApiKey::Fetch, &errors_by_code, 0);
        let all = counts.all();
        let actual: Vec<_> = all
            .iter()
            .map(|(name, kind)| (*name, counts.counts_by_version(name, kind)))
            .collect();
        let expected = [
            ("Fetch", vec![(17, 3), (18, 1)]),
            ("FetchConsumer", vec![(17, 3)]),
            ("FetchFollower", vec![(18, 1)]),
        ];
        assert_eq!(actual, expected);
        assert_eq!(all[0].1.errors(), [(0, 5), (3, 3), (6, 1)]);
        assert_eq!(all[0].1.times.total.count(), 1);
    }

    #[test]
    fn initial_requests_are_all_timed_and_later_ones_are_sampled() {
        let counts = RequestCounts::default();
        let requests = 10_000;
        let weights = (0..requests).filter_map(|_| {
            let weight = counts.next_sample_weight(ApiKey::Heartbeat, 4, 1);
            counts.record_request(RequestKind::Api(ApiKey::Heartbeat), 4, 1);
            weight
        });
        let total: u64 = weights.sum();
        assert!(total.abs_diff(requests) < TIMING_SAMPLE_PERIOD, "{total}");
    }
}
