//! The recent requests that an operator should know of, because their clients may never report them.
//!
//! The doctor reads them from DescribeLogDirs. Clients choose the topics and the texts, so both the number of entries
//! and their sizes are bounded. Each kind has its own entries, so that a flood of one does not hide the others.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_base::{ErrorCode, Instant};
use milena_protocol::ApiKey;
use milena_protocol::describe_log_dirs_response::ClientProblem;

/// How long an entry is reported after its last case.
const RECENT: Duration = Duration::from_mins(15);
/// Waiting dead letters are retried within this time.
const DEAD_LETTERS_RETRIED: Duration = Duration::from_mins(1);
const ENTRIES_MAX: usize = 32;
/// The longest name of a topic fits.
const TEXT_BYTES_MAX: usize = 256;

/// The sender of a request.
#[derive(Clone, Copy)]
pub struct Sender<'a> {
    pub client_id: &'a str,
    pub host: IpAddr,
}

/// The latest case of a problem.
#[derive(Debug)]
struct Case {
    reason: String,
    client_id: String,
    host: IpAddr,
    at: Instant,
    /// The number of cases since the problem was last absent.
    count: i64,
}

#[derive(Debug)]
struct RecentCases<K>(Mutex<BTreeMap<K, Case>>);

impl<K> Default for RecentCases<K> {
    fn default() -> RecentCases<K> {
        RecentCases(Mutex::default())
    }
}

fn truncated(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

impl<K: Ord + Clone> RecentCases<K> {
    fn recent(&self, now: Instant) -> MutexGuard<'_, BTreeMap<K, Case>> {
        let mut cases = self.0.lock().expect("no panic while held");
        cases.retain(|_, case| now < case.at + RECENT);
        cases
    }

    fn record(&self, key: K, reason: &str, sender: Sender<'_>, now: Instant) {
        let mut cases = self.recent(now);
        let earlier = cases.remove(&key).map_or(0, |case| case.count);
        if cases.len() >= ENTRIES_MAX
            && let Some((rarest, _)) = cases.iter().min_by_key(|(_, case)| (case.count, case.at))
        {
            let rarest = rarest.clone();
            cases.remove(&rarest);
        }

        let case = Case {
            reason: truncated(reason),
            client_id: truncated(sender.client_id),
            host: sender.host.to_canonical(),
            at: now,
            count: earlier + 1,
        };
        cases.insert(key, case);
    }

    fn describe(
        &self,
        kind: &'static str,
        subject: fn(&K) -> String,
        now: Instant,
    ) -> Vec<ClientProblem> {
        let describe = |(key, case): (&K, &Case)| ClientProblem {
            kind: kind.into(),
            subject: subject(key).into(),
            reason: case.reason.clone().into(),
            client: format!("'{}' at {}", case.client_id, case.host).into(),
            count: case.count,
        };
        self.recent(now).iter().map(describe).collect()
    }
}

/// For example, `OffsetCommit v1`.
pub(crate) fn request_name((api, version): &(ApiKey, i16)) -> String {
    format!("{api} v{version}")
}

#[derive(Debug, Default)]
pub struct ClientProblems {
    /// By topic and error code.
    rejected_writes: RecentCases<(String, i16)>,
    refused_versions: RecentCases<(ApiKey, i16)>,
    deprecated_versions: RecentCases<(ApiKey, i16)>,
    /// By share group.
    waiting_dead_letters: RecentCases<String>,
}

impl ClientProblems {
    pub(crate) fn record_rejected_write(
        &self,
        topic: &str,
        code: ErrorCode,
        detail: Option<&str>,
        sender: Sender<'_>,
        now: Instant,
    ) {
        let reason = match detail {
            Some(detail) => format!("{}: {detail}", code.name()),
            None => code.name().to_owned(),
        };
        let key = (truncated(topic), code.code());
        self.rejected_writes.record(key, &reason, sender, now);
    }

    pub fn record_refused_version(&self, request: (ApiKey, i16), sender: Sender<'_>, now: Instant) {
        self.refused_versions.record(request, "", sender, now);
    }

    pub(crate) fn record_deprecated_version(
        &self,
        request: (ApiKey, i16),
        sender: Sender<'_>,
        now: Instant,
    ) {
        self.deprecated_versions.record(request, "", sender, now);
    }

    /// Returns whether the wait has just begun.
    pub(crate) fn record_dead_letter_wait(&self, group: &str, reason: &str, now: Instant) -> bool {
        let group = truncated(group);
        let is_new = !self.waiting_dead_letters.recent(now).contains_key(&group);
        let broker = Sender {
            client_id: "",
            host: Ipv4Addr::LOCALHOST.into(),
        };
        self.waiting_dead_letters.record(group, reason, broker, now);
        is_new
    }

    pub(crate) fn end_dead_letter_wait(&self, group: &str) {
        let mut cases = self
            .waiting_dead_letters
            .0
            .lock()
            .expect("no panic while held");
        cases.remove(&truncated(group));
    }

    pub(crate) fn describe(&self, now: Instant) -> Vec<ClientProblem> {
        let rejected =
            self.rejected_writes
                .describe("rejected-write", |(topic, _)| topic.clone(), now);
        let refused = self
            .refused_versions
            .describe("refused-version", request_name, now);
        let deprecated = self
            .deprecated_versions
            .describe("deprecated-version", request_name, now);
        // The wait also ends if another broker becomes the leader.
        self.waiting_dead_letters
            .recent(now)
            .retain(|_, case| now < case.at + DEAD_LETTERS_RETRIED);
        let waiting =
            self.waiting_dead_letters
                .describe("waiting-dead-letters", String::clone, now);
        [rejected, refused, deprecated, waiting].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_names_is_bounded_hides_no_repeated_problem_and_expires() {
        let problems = ClientProblems::default();
        let long = "é".repeat(10_000);
        let sender = Sender {
            client_id: &long,
            host: [127, 0, 0, 1].into(),
        };
        let invented = (0..1000).map(|number| format!("{number}{long}"));
        for topic in ["orders"; 2].map(str::to_owned).into_iter().chain(invented) {
            problems.record_rejected_write(
                &topic,
                ErrorCode::InvalidRecord,
                Some(&long),
                sender,
                Instant::ZERO,
            );
        }

        let described = problems.describe(Instant::ZERO);
        assert!(format!("{described:?}").len() < 1000 * ENTRIES_MAX);
        assert!(
            described
                .iter()
                .any(|it| it.subject == "orders" && it.count == 2)
        );
        assert_eq!(problems.describe(Instant::ZERO + RECENT), []);
    }
}
