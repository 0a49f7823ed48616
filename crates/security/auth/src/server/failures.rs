//! Logs failed logins, at a limited rate for each peer and reason, because a client may try a thousand times a second.

use std::net::IpAddr;

use milena_base::{Digest, Instant, LogCause, LogLimit, WhenFull, one_line};
use tracing::warn;

/// Peers are hashed into this many buckets, each with its own limit.
const BUCKETS: usize = 256;
/// The most lines in a minute.
const LINES_MAX: usize = 4 * BUCKETS;

/// Longer text from the wire is truncated in the log.
const CHARACTERS_MAX: usize = 400;

pub struct Failures(LogLimit<(usize, LogCause)>);

impl Default for Failures {
    fn default() -> Failures {
        Failures(LogLimit::new(LINES_MAX, WhenFull::Skip))
    }
}

impl Failures {
    pub fn log(&self, peer: IpAddr, listener: &str, mechanism: &str, reason: &str, now: Instant) {
        let cause = LogCause::of(&[listener, mechanism, reason]);
        let Some(suppressed) = self.count(peer, cause, now) else {
            return;
        };
        let mechanism = match mechanism {
            "" => "none".into(),
            name => sanitize(name),
        };
        let reason = sanitize(reason);
        match suppressed {
            0 => warn!(%peer, listener, mechanism, "login refused: {reason}"),
            _ => {
                warn!(%peer, listener, mechanism, "login refused: {reason}; {suppressed} more were not logged")
            }
        }
    }

    /// Returns the number of failures that were suppressed before this one, or `None` if this one is suppressed too.
    fn count(&self, peer: IpAddr, cause: LogCause, now: Instant) -> Option<u64> {
        let mut digest = Digest::default();
        match peer {
            IpAddr::V4(address) => digest.bytes(&address.octets()),
            IpAddr::V6(address) => digest.bytes(&address.octets()),
        }
        let bucket = digest.value() as usize % BUCKETS;
        let count = self.0.count_cause(bucket, cause, now)?;
        Some(count - 1)
    }
}

/// Escapes and truncates a client's input to one short line.
fn sanitize(text: &str) -> String {
    let mut rest = text.chars();
    let start: String = rest.by_ref().take(CHARACTERS_MAX).collect();
    let mut line = one_line(&start);
    line.extend(rest.next().map(|_| '…'));
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_one_short_line() {
        assert_eq!(sanitize("it's u\nWARN"), r"it's u\nWARN");
        assert_eq!(sanitize(&"ä".repeat(500_000)), "ä".repeat(400) + "…");
    }

    #[test]
    fn a_peer_is_logged_once_a_minute() {
        let failures = Failures::default();
        let peer = IpAddr::from([10, 0, 0, 7]);
        let cause = LogCause::of(&["no login"]);
        let counts = [0, 1, 59_999, 60_000, 60_001]
            .map(|millis| failures.count(peer, cause, Instant::from_millis(millis)));
        assert_eq!(counts, [Some(0), None, None, Some(2), None]);
        let second_mistake = LogCause::of(&["wrong password"]);
        assert_eq!(
            failures.count(peer, second_mistake, Instant::from_millis(60_002)),
            Some(0)
        );
        let other = IpAddr::from([10, 0, 0, 8]);
        assert_eq!(
            failures.count(other, cause, Instant::from_millis(1)),
            Some(0)
        );
    }
}
