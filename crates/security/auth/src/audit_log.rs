//! The audit log's queue. Any thread adds events without waiting for the destination, and one thread writes them.
//!
//! A client can cause rejections at will and without a permission. They are coalesced and limited, so that they cannot
//! rotate the changes out of the log. Equal logins are coalesced too, but never suppressed.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_base::{Instant, Now, Timestamp};

use crate::audit_event::{AuditEvent, EventKind, Outcome, line};

const QUEUED_BYTES_MAX: usize = 8 << 20;
/// Other events than changes are dropped first.
const OTHERS_QUEUED_BYTES_MAX: usize = QUEUED_BYTES_MAX / 4;

/// Within this time, a rejection or a login is written once, and then only counted.
const WINDOW: Duration = Duration::from_mins(1);
/// The size of the different rejections of one window: in total, and for one principal at one address.
const WINDOW_BYTES_MAX: usize = 64 << 10;
const SOURCE_BYTES_MAX: usize = 16 << 10;
/// The size of the different logins that a window remembers. Others are written each time.
const LOGIN_BYTES_MAX: usize = OTHERS_QUEUED_BYTES_MAX / 2;
/// A writer that has not taken lines for this long is blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(30);

pub struct AuditLog {
    node: i32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lines: Vec<String>,
    queued_bytes: usize,
    window: Option<Window>,
    dropped: u64,
    /// How many of the dropped lines the log itself has reported.
    reported: u64,
    drained_at: Option<Instant>,
    /// Why the last attempt to open or write the destination failed.
    failure: Option<String>,
}

/// The rejections and logins since a point in time.
struct Window {
    start: Instant,
    /// The number of repetitions, by the members of the event.
    repetitions: BTreeMap<String, u64>,
    login_bytes: usize,
    /// The size of the rejections.
    bytes: usize,
    bytes_by_source: BTreeMap<(Option<String>, IpAddr), usize>,
    /// The rejections beyond the limits.
    suppressed: u64,
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuditLog")
    }
}

impl AuditLog {
    /// `node` is the id in each line, or −1 for a process that is not a node.
    pub fn new(node: i32) -> AuditLog {
        AuditLog {
            node,
            state: Mutex::default(),
        }
    }

    pub fn record(&self, event: &AuditEvent, now: Now) {
        let members = event.members();
        let is_rejection = matches!(event.outcome, Outcome::Denied | Outcome::Failed);
        let mut state = self.state();
        if is_rejection || event.kind == EventKind::Login {
            self.end_window_if_due(&mut state, now);
            let window = state.window.get_or_insert_with(|| Window::new(now.mono));
            if !window.admit(event, &members) {
                return;
            }
        }
        let is_change = event.kind == EventKind::Change && !is_rejection;
        let bytes_max = if is_change {
            QUEUED_BYTES_MAX
        } else {
            OTHERS_QUEUED_BYTES_MAX
        };
        state.push(line(self.node, now.wall, &members, 1), bytes_max);
    }

    /// The number of lines that did not fit into the queue, or could not be written.
    pub fn dropped(&self) -> u64 {
        self.state().dropped
    }

    /// Records the result of the writer's last attempt to open or write the destination.
    pub fn set_failure(&self, failure: Option<String>) {
        self.state().failure = failure;
    }

    /// Why lines cannot be written at present.
    pub fn failure(&self, now: Instant) -> Option<String> {
        let state = self.state();
        if state.drained_at.is_some_and(|at| now >= at + BLOCKED_AFTER) {
            return Some("the destination blocks".into());
        }
        state.failure.clone()
    }

    /// Queues the counts of the current window without waiting for its end.
    pub fn flush_counts(&self, now: Now) {
        self.end_window(&mut self.state(), now.wall);
    }

    /// Passes the queued lines to `write`, which may block and returns whether it succeeded. Only one thread may call
    /// this.
    pub fn drain(&self, now: Now, mut write: impl FnMut(&str) -> bool) {
        let mut state = self.state();
        self.end_window_if_due(&mut state, now);
        let lines = std::mem::take(&mut state.lines);
        let unreported = state.dropped - state.reported;
        state.queued_bytes = 0;
        state.drained_at = Some(now.mono);
        drop(state);
        let failed = lines.iter().filter(|line| !write(line)).count() as u64;
        let report = || line(self.node, now.wall, r#""type":"dropped""#, unreported);
        let is_reported = unreported > 0 && write(&report());
        let mut state = self.state();
        state.dropped += failed;
        if is_reported {
            state.reported += unreported;
        }
    }

    fn end_window_if_due(&self, state: &mut State, now: Now) {
        if state
            .window
            .as_ref()
            .is_some_and(|it| now.mono >= it.start + WINDOW)
        {
            self.end_window(state, now.wall);
        }
    }

    fn end_window(&self, state: &mut State, time: Timestamp) {
        let Some(window) = state.window.take() else {
            return;
        };
        let suppressed = (r#""type":"suppressed""#.to_owned(), window.suppressed);
        for (members, count) in window.repetitions.into_iter().chain([suppressed]) {
            if count > 0 {
                state.push(
                    line(self.node, time, &members, count),
                    OTHERS_QUEUED_BYTES_MAX,
                );
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn push(&mut self, line: String, bytes_max: usize) {
        if self.queued_bytes + line.len() > bytes_max {
            self.dropped += 1;
        } else {
            self.queued_bytes += line.len();
            self.lines.push(line);
        }
    }
}

impl Window {
    fn new(start: Instant) -> Window {
        Window {
            start,
            repetitions: BTreeMap::new(),
            login_bytes: 0,
            bytes: 0,
            bytes_by_source: BTreeMap::new(),
            suppressed: 0,
        }
    }

    /// Returns whether an event is written now. Otherwise it is counted.
    fn admit(&mut self, event: &AuditEvent, members: &str) -> bool {
        if let Some(count) = self.repetitions.get_mut(members) {
            *count += 1;
            return false;
        }
        if event.outcome == Outcome::Success {
            if self.login_bytes + members.len() <= LOGIN_BYTES_MAX {
                self.login_bytes += members.len();
                self.repetitions.insert(members.to_owned(), 0);
            }
            return true;
        }
        let source = (event.actor.principal.clone(), event.actor.address);
        let source_bytes = self.bytes_by_source.get(&source).unwrap_or(&0) + members.len();
        if source_bytes > SOURCE_BYTES_MAX || self.bytes + members.len() > WINDOW_BYTES_MAX {
            self.suppressed += 1;
            return false;
        }
        self.bytes += members.len();
        self.bytes_by_source.insert(source, source_bytes);
        self.repetitions.insert(members.to_owned(), 0);
        true
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::Json;
    use serde_json::{Value, json};

    use super::*;
    use crate::Actor;

    fn event(user: &str, name: &str, outcome: Outcome) -> AuditEvent {
        AuditEvent {
            kind: EventKind::Change,
            actor: Actor {
                principal: Some(user.into()),
                address: [10, 0, 0, 7].into(),
                client_id: None,
            },
            operation: "DeleteTopics".into(),
            resource_type: "topic",
            resource_name: name.into(),
            value: Json::Null,
            outcome,
            error: None,
            reason: None,
        }
    }

    fn at(seconds: u64) -> Now {
        Now::from_millis(seconds * 1000, 1_700_000_000_007)
    }

    fn drain(log: &AuditLog, now: Now) -> Vec<Value> {
        let mut lines = Vec::new();
        log.drain(now, |line| {
            lines.push(serde_json::from_str(line).unwrap());
            true
        });
        lines
    }

    #[test]
    fn a_line_has_the_documented_members_and_stays_one_line() {
        let log = AuditLog::new(3);
        let name = "a\"}\n{\\\u{85}\u{2028}\u{1b}";
        log.record(&event("User:eve", name, Outcome::Success), at(0));
        let mut text = String::new();
        log.drain(at(0), |line| {
            text += line;
            true
        });
        assert!(
            text.trim_end()
                .bytes()
                .all(|byte| (b' '..=b'~').contains(&byte))
        );
        let expected = json!({
            "version": 1, "time": "2023-11-14T22:13:20.007Z", "node": 3, "type": "change", "principal": "User:eve",
            "address": "10.0.0.7", "clientId": null, "operation": "DeleteTopics",
            "resource": {"type": "topic", "name": name}, "value": null, "outcome": "success", "error": null,
            "reason": null, "count": 1,
        });
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
    }

    #[test]
    fn a_flood_of_rejections_is_counted_and_hides_no_other_event() {
        let log = AuditLog::new(1);
        for number in 0..10_000 {
            log.record(&event("User:eve", "same", Outcome::Denied), at(1));
            log.record(
                &event("User:eve", &number.to_string(), Outcome::Denied),
                at(1),
            );
        }
        log.record(&event("User:bob", "other", Outcome::Denied), at(2));
        log.record(&event("User:eve", "own", Outcome::Success), at(2));
        let mut lines = drain(&log, at(3));
        assert!(lines.len() < 100, "{}", lines.len());
        let names = Vec::from_iter(
            lines
                .iter()
                .rev()
                .take(2)
                .map(|it| it["resource"]["name"].clone()),
        );
        assert_eq!(names, ["own", "other"]);
        let counts = drain(&log, at(61));
        assert_eq!(counts[0]["count"], 9_999);
        assert_eq!(counts[1]["type"], "suppressed");
        lines.extend(counts);
        let total: u64 = lines
            .iter()
            .map(|line| line["count"].as_u64().unwrap())
            .sum();
        assert_eq!(total, 20_002);
    }

    #[test]
    fn equal_logins_are_counted_and_use_no_budget_of_rejections() {
        let log = AuditLog::new(1);
        let login = |user: &str| AuditEvent {
            kind: EventKind::Login,
            value: Json::Text("g".repeat(65_000).into()),
            ..event(user, "TEAMS", Outcome::Success)
        };
        (0..8).for_each(|_| log.record(&login("User:ann"), at(0)));
        assert_eq!(drain(&log, at(1)).len(), 1);
        (0..20).for_each(|number| log.record(&login(&number.to_string()), at(1)));
        log.record(&event("User:ann", "orders", Outcome::Denied), at(1));
        assert_eq!(drain(&log, at(2)).len(), 21);
        let counts = drain(&log, at(60));
        assert_eq!(Vec::from_iter(counts.iter().map(|it| &it["count"])), [7]);
    }

    #[test]
    fn a_writer_that_does_not_return_is_a_failure() {
        let log = AuditLog::new(1);
        drain(&log, at(0));
        assert_eq!(log.failure(at(29).mono), None);
        assert!(log.failure(at(30).mono).is_some());
        drain(&log, at(31));
        assert_eq!(log.failure(at(31).mono), None);
    }

    #[test]
    fn lines_that_are_not_written_are_counted_and_reported() {
        let log = AuditLog::new(1);
        let change = event("User:bob", &"t".repeat(1000), Outcome::Success);
        for _ in 0..10_000 {
            log.record(&change, at(0));
        }
        assert!((1..10_000).contains(&log.dropped()), "the queue is bounded");
        log.drain(at(0), |_| false);
        assert_eq!(log.dropped(), 10_000);
        let lines = drain(&log, at(1));
        assert_eq!(
            (&lines[0]["type"], &lines[0]["count"]),
            (&json!("dropped"), &json!(10_000))
        );
        assert!(drain(&log, at(2)).is_empty());
    }
}
