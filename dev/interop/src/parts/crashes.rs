//! Remembers the Milena processes that failed during a part, so that neither a retry nor a result that happens to be
//! right hides the failure.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Mutex;

use super::retriable;

/// Parts send SIGINT, SIGKILL and SIGTERM themselves.
const SENT_SIGNALS: [i32; 3] = [2, 9, 15];
const PANIC_STATUS: i32 = 101;
const PANIC_TEXT: &str = "panicked at";

/// Each part runs in its own process.
static FAILURES: Mutex<Vec<Failure>> = Mutex::new(Vec::new());

struct Failure {
    /// A part can provoke an exit with an error, but never a crash.
    is_crash: bool,
    description: String,
}

/// Examines a process that has ended, by itself or by a signal of the part.
pub fn examine(status: Option<ExitStatus>, log: &str) {
    let mut failures = FAILURES.lock().expect("no panic while locked");
    failures.extend(failure_of(status, log));
}

/// The result of the part, given the processes that it ran.
pub fn apply(result: Result<(), String>) -> Result<(), String> {
    verdict(result, &FAILURES.lock().expect("no panic while locked"))
}

fn failure_of(status: Option<ExitStatus>, log: &str) -> Option<Failure> {
    if let Some(line) = log.lines().find(|line| line.contains(PANIC_TEXT)) {
        return Some(Failure {
            is_crash: true,
            description: format!("Milena's log has a panic: {line}"),
        });
    }
    let status = status.filter(|status| !status.success())?;
    let is_crash = match status.signal() {
        Some(signal) if SENT_SIGNALS.contains(&signal) => return None,
        Some(_) => true,
        None => status.code() == Some(PANIC_STATUS),
    };
    let last_line = log.lines().last().unwrap_or_default();
    Some(Failure {
        is_crash,
        description: format!("Milena ended with {status}: {last_line}"),
    })
}

fn verdict(result: Result<(), String>, failures: &[Failure]) -> Result<(), String> {
    let is_timeout = (result.as_ref()).is_err_and(|reason| retriable::is_timeout(reason));
    let is_relevant = |failure: &&Failure| failure.is_crash || is_timeout;
    match (failures.iter().find(is_relevant), result) {
        (None, result) => result,
        (Some(failure), Ok(())) => Err(failure.description.clone()),
        (Some(failure), Err(reason)) => Err(format!("{}\n{reason}", failure.description)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_fails_the_part_and_an_exit_forbids_its_retry() {
        let (killed, aborted, exited) = (Some(9), Some(6), Some(1 << 8));
        for (status, log, passes, is_retried) in [
            (None, "", true, true),
            (killed, "", true, true),
            (exited, "", true, false),
            (aborted, "", false, false),
            (None, "thread 'a' panicked at log.rs:1", false, false),
        ] {
            let failures = Vec::from_iter(failure_of(status.map(ExitStatus::from_raw), log));
            assert_eq!(verdict(Ok(()), &failures).is_ok(), passes, "{status:?}");
            let reason = verdict(Err(retriable::timeout("no leader")), &failures).unwrap_err();
            assert_eq!(retriable::is_marked(&reason), is_retried, "{status:?}");
        }
    }
}
