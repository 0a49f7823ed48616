//! Requests: how many of each API and version, which errors they were told, and how long they took.
//!
//! Of each API the first thousand requests are timed, and one of eight after that. That is enough for quantiles, and so a request is
//! seldom asked for more than two additions.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use milena_base::Instant;
use milena_metrics::{Counter, Histogram};
use milena_protocol::{ApiKey, ErrorCounts};

/// So many requests of an API are all timed, by each stripe.
const ALL_TIMED: u64 = 250;
/// Later one of so many is.
const ONE_OF: u64 = 8;
/// Connections count into different ones, so that cores seldom wait for each other.
const STRIPES: usize = 4;
/// More than any API has.
const VERSIONS: usize = 31;
/// More than there are APIs.
const KINDS: usize = 128;
const CONSUMER_FETCH: usize = KINDS - 2;
const FOLLOWER_FETCH: usize = KINDS - 1;

/// What a request is, as Kafka tells them apart: fetches of other nodes are counted by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    Api(ApiKey),
    ConsumerFetch,
    FollowerFetch,
}

impl RequestKind {
    pub fn of(api: ApiKey, is_of_follower: bool) -> RequestKind {
        match api {
            ApiKey::Fetch if is_of_follower => RequestKind::FollowerFetch,
            ApiKey::Fetch => RequestKind::ConsumerFetch,
            api => RequestKind::Api(api),
        }
    }

    fn index(self) -> usize {
        match self {
            RequestKind::Api(api) => api.code() as usize,
            RequestKind::ConsumerFetch => CONSUMER_FETCH,
            RequestKind::FollowerFetch => FOLLOWER_FETCH,
        }
    }
}

/// How long the parts of a request's way took.
#[derive(Clone, Copy, Debug, Default)]
pub struct Took {
    pub body_bytes: usize,
    /// Until it was begun.
    pub queued: Duration,
    /// Until it was answered, or had to wait for something.
    pub local: Duration,
    /// For data, replicas or another node.
    pub remote: Duration,
    /// The client is held back for so long behind the answer.
    pub throttled: Duration,
    /// Behind earlier answers.
    pub answer_queued: Duration,
    pub sent: Duration,
}

#[repr(align(128))]
#[derive(Debug, Default)]
struct Stripe {
    versions: [Counter; VERSIONS],
    /// Answers, or parts of them, without an error.
    fine: Counter,
}

/// All times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct Times {
    pub body_bytes: Histogram,
    pub queued: Histogram,
    pub local: Histogram,
    pub remote: Histogram,
    pub throttled: Histogram,
    pub answer_queued: Histogram,
    pub sent: Histogram,
    pub total: Histogram,
}

#[derive(Debug, Default)]
pub(crate) struct OfKind {
    stripes: [Stripe; STRIPES],
    errors: Mutex<BTreeMap<i16, u64>>,
    pub times: Times,
}

/// See the module's words.
#[derive(Debug)]
pub struct RequestCounts {
    kinds: [OnceLock<Box<OfKind>>; KINDS],
    /// Nanoseconds in which clients' requests were executed, as the timed ones tell.
    busy: Counter,
}

impl Default for RequestCounts {
    fn default() -> RequestCounts {
        RequestCounts {
            kinds: [const { OnceLock::new() }; KINDS],
            busy: Counter::new(),
        }
    }
}

/// A version that no API has is answered as version 0.
fn known(version: i16) -> usize {
    usize::try_from(version)
        .ok()
        .filter(|v| *v < VERSIONS)
        .unwrap_or(0)
}

impl RequestCounts {
    fn of(&self, index: usize) -> &OfKind {
        self.kinds[index].get_or_init(Box::default)
    }

    /// For how many the next request of this API and connection stands, if it is to be timed.
    pub fn weight_of_next(&self, api: ApiKey, version: i16, connection: u64) -> Option<u64> {
        let count = |index: usize| {
            let kind = self.kinds[index].get();
            kind.map_or(0, |kind| kind.version(version, connection).get())
        };
        let before = match api {
            ApiKey::Fetch => count(CONSUMER_FETCH) + count(FOLLOWER_FETCH),
            api => count(api.code() as usize),
        };
        match before {
            ..ALL_TIMED => Some(1),
            _ => before.is_multiple_of(ONE_OF).then_some(ONE_OF),
        }
    }

    pub fn came(&self, kind: RequestKind, version: i16, connection: u64) {
        self.of(kind.index()).version(version, connection).one();
    }

    pub fn answered(&self, api: ApiKey, told: &ErrorCounts, connection: u64) {
        let kind = self.of(api.code() as usize);
        if told.none > 0 {
            kind.stripe(connection).fine.add(told.none.into());
        }
        if !told.errors.is_empty() {
            let mut errors = kind.errors.lock().expect("no panic while held");
            for (code, count) in &told.errors {
                *errors.entry(*code).or_default() += u64::from(*count);
            }
        }
    }

    /// A request was timed.
    pub fn took(&self, kind: RequestKind, took: &Took) {
        self.of(kind.index()).times.record(took);
        if kind.index() >= CONSUMER_FETCH {
            self.of(ApiKey::Fetch.code() as usize).times.record(took);
        }
    }

    /// A thread for clients was busy so long, and as long again for each request that was not timed.
    pub fn was_busy(&self, local: Duration, weight: u64) {
        self.busy.add(local.as_nanos() as u64 * weight);
    }

    /// How long threads for clients were busy since the start, all together.
    pub fn busy(&self) -> Duration {
        Duration::from_nanos(self.busy.get())
    }

    /// Every kind that there was, by Kafka's name.
    pub(crate) fn all(&self) -> Vec<(&'static str, &OfKind)> {
        let apis = ApiKey::ALL.iter();
        let apis = apis.map(|api| (api.name(), api.code() as usize));
        let fetches = [
            ("FetchConsumer", CONSUMER_FETCH),
            ("FetchFollower", FOLLOWER_FETCH),
        ];
        let all = apis.chain(fetches);
        all.filter_map(|(name, index)| Some((name, &**self.kinds[index].get()?)))
            .collect()
    }

    /// Versions of a kind that there were, and how often. All fetches are those of consumers and followers together.
    pub(crate) fn versions(&self, name: &str, kind: &OfKind) -> Vec<(i32, u64)> {
        let fetches = [CONSUMER_FETCH, FOLLOWER_FETCH];
        let parts: Vec<&OfKind> = match name == ApiKey::Fetch.name() {
            true => fetches
                .iter()
                .filter_map(|index| self.kinds[*index].get())
                .map(|kind| &**kind)
                .collect(),
            false => vec![kind],
        };
        let count = |version: usize| -> u64 {
            let stripes = parts.iter().flat_map(|kind| &kind.stripes);
            stripes.map(|stripe| stripe.versions[version].get()).sum()
        };
        let all = (0..VERSIONS).map(|version| (version as i32, count(version)));
        all.filter(|(_, count)| *count > 0).collect()
    }
}

impl OfKind {
    fn stripe(&self, connection: u64) -> &Stripe {
        &self.stripes[connection as usize % STRIPES]
    }

    fn version(&self, version: i16, connection: u64) -> &Counter {
        &self.stripe(connection).versions[known(version)]
    }

    /// Each error code that was told, and how often.
    pub fn errors(&self) -> Vec<(i16, u64)> {
        let fine = self.stripes.iter().map(|stripe| stripe.fine.get()).sum();
        let errors = self.errors.lock().expect("no panic while held");
        let others = errors.iter().map(|(code, count)| (*code, *count));
        let all = [(0, fine)].into_iter().chain(others);
        all.filter(|(_, count)| *count > 0).collect()
    }
}

impl Times {
    fn record(&self, took: &Took) {
        let micros = |histogram: &Histogram, time: Duration| {
            histogram.record(time.as_micros() as u64);
        };
        self.body_bytes.record(took.body_bytes as u64);
        micros(&self.queued, took.queued);
        micros(&self.local, took.local);
        micros(&self.remote, took.remote);
        micros(&self.throttled, took.throttled);
        micros(&self.answer_queued, took.answer_queued);
        micros(&self.sent, took.sent);
        let ways = [took.queued, took.local, took.remote];
        let total: Duration = ways.iter().chain([&took.answer_queued, &took.sent]).sum();
        micros(&self.total, total);
    }
}

/// Times one request; whoever serves the connection tells it how far the request is.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub kind: RequestKind,
    /// See [`RequestCounts::weight_of_next`].
    pub weight: u64,
    pub body_bytes: usize,
    pub arrived: Instant,
    pub begun: Instant,
    /// It was answered then, or had to wait.
    pub decided: Option<Instant>,
    pub answered: Option<Instant>,
    pub throttled: Duration,
    /// The answer was next.
    pub taken: Option<Instant>,
}

impl Timing {
    /// Its answer is out.
    pub fn end(&self, now: Instant) -> Took {
        let taken = self.taken.unwrap_or(now);
        let answered = self.answered.unwrap_or(taken);
        // What another thread did as a whole counts as done here.
        let decided = self.decided.unwrap_or(answered);
        Took {
            body_bytes: self.body_bytes,
            queued: self.begun.since(self.arrived),
            local: decided.since(self.begun),
            remote: answered.since(decided),
            throttled: self.throttled,
            answer_queued: taken.since(answered),
            sent: now.since(taken),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetches_are_counted_by_who_fetches_and_together() {
        let counts = RequestCounts::default();
        let kind = |is_of_follower| RequestKind::of(ApiKey::Fetch, is_of_follower);
        for connection in 0..3 {
            counts.came(kind(false), 17, connection);
        }
        counts.came(kind(true), 18, 9);
        counts.took(kind(true), &Took::default());
        let told = ErrorCounts {
            none: 5,
            errors: vec![(3, 1), (6, 1), (3, 2)],
        };
        counts.answered(ApiKey::Fetch, &told, 0);
        let all = counts.all();
        let seen: Vec<_> = all
            .iter()
            .map(|(name, of)| (*name, counts.versions(name, of)))
            .collect();
        let wanted = [
            ("Fetch", vec![(17, 3), (18, 1)]),
            ("FetchConsumer", vec![(17, 3)]),
            ("FetchFollower", vec![(18, 1)]),
        ];
        assert_eq!(seen, wanted);
        assert_eq!(all[0].1.errors(), [(0, 5), (3, 3), (6, 1)]);
        assert_eq!(all[0].1.times.total.count(), 1);
    }

    #[test]
    fn all_are_timed_and_later_some_for_all() {
        let counts = RequestCounts::default();
        let requests = 10_000;
        let weights = (0..requests).filter_map(|_| {
            let weight = counts.weight_of_next(ApiKey::Heartbeat, 4, 1);
            counts.came(RequestKind::Api(ApiKey::Heartbeat), 4, 1);
            weight
        });
        let total: u64 = weights.sum();
        assert!(total.abs_diff(requests) < ONE_OF, "{total}");
    }
}
