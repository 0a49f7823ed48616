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

/// A wait that compared data has ended with a wrong result, which is final.
pub fn wrong_result(error: String) -> String {
    error.replacen(&format!("{TIMEOUT} "), "", 1)
}

pub fn is_timeout(error: &str) -> bool {
    first_line(error).contains(TIMEOUT)
}

pub fn is_marked(error: &str) -> bool {
    is_timeout(error) || first_line(error).contains(SETUP)
}

fn first_line(error: &str) -> &str {
    error.lines().next().unwrap_or_default()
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

    #[test]
    fn a_wrong_result_loses_the_mark_of_its_wait() {
        assert!(!is_marked(&wrong_result(timeout("the logs differ"))));
    }
}
