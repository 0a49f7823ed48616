//! Marks the two kinds of failure after which a part runs again. Any other failure is a wrong result, which is final.
//!
//! A mark is part of the error's first line, so that it survives the context that callers put around it.

use std::fmt::Display;

/// The exit status of a part that may run again (`EX_TEMPFAIL`).
pub const STATUS: u8 = 75;
const SETUP: &str = "[setup]";
const TIMEOUT: &str = "[timeout]";

/// Something other than Milena could not be installed or started.
pub fn setup(reason: impl Display) -> String {
    format!("{SETUP} {reason}")
}

/// A wait has ended without a result.
pub fn timeout(reason: impl Display) -> String {
    format!("{TIMEOUT} {reason}")
}

pub fn is_marked(error: &str) -> bool {
    let line = error.lines().next().unwrap_or_default();
    line.contains(SETUP) || line.contains(TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_in_a_quoted_log_does_not_count() {
        assert!(is_marked(&format!(
            "Kafka: {}\nits log",
            timeout("no leader")
        )));
        assert!(!is_marked(&format!("a record is lost\n{}", setup("a log"))));
    }
}
