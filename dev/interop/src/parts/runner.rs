//! Runs several parts at once, each in a process of its own, and prints a summary with their durations.
//!
//! A wrong result is final, because its cause may be a race in Milena. Only a part that could not be set up or that
//! timed out runs again, alone and after all others. The summary lists it as RETRIED, with the first failure.
//! A part that lacks a prerequisite is listed as NOT RUN, which also fails the command.

use std::io::{self, Read, Seek};
use std::num::NonZeroUsize;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::{prerequisites, retriable, server};

/// Parts spend much of their time waiting for timeouts, so this is more than the two cores of CI.
pub const JOBS_DEFAULT: NonZeroUsize = NonZeroUsize::new(3).unwrap();
/// The parts that take longest start first, so that none of them runs alone at the end.
const LONGEST: &[&str] = &[
    "goldens",
    "spring",
    "embedded",
    "older",
    "txn",
    "differential",
    "cluster",
    "quorum",
];
/// These parts measure rates, so they run alone, after the others.
const ALONE: &[&str] = &["quotas"];
/// How much of a failed part's output the summary repeats.
const FAILURE_LINES_MAX: usize = 30;
/// Begins the error of a part.
pub const ERROR_PREFIX: &str = "the part failed: ";

/// One run of one part.
struct Attempt {
    part: &'static str,
    duration: Duration,
    /// An excerpt of the output, if the part failed.
    failure: Option<String>,
    is_retriable: bool,
    has_run: bool,
}

/// A part's first attempt, and the second if the first could be retried.
struct Outcome {
    first: Attempt,
    second: Option<Attempt>,
}

impl Outcome {
    fn last(&self) -> &Attempt {
        self.second.as_ref().unwrap_or(&self.first)
    }

    fn verdict(&self) -> &'static str {
        match &self.last().failure {
            None if self.second.is_some() => "RETRIED",
            None => "ok",
            Some(_) if self.last().has_run => "FAILED",
            Some(_) => "NOT RUN",
        }
    }
}

pub fn run_all(parts: &[&'static str], jobs: NonZeroUsize) -> Result<(), String> {
    // Built before the parts start, so that they share one binary.
    let milena = server::milena()?;
    let attempt = |part| {
        let mut command = Command::new(std::env::current_exe()?);
        attempt(
            part,
            command.args(["part", part]).env("MILENA_BIN", &milena),
        )
    };
    let outcomes = run_with_retries(parts, jobs, attempt);
    let outcomes = outcomes.map_err(|error| format!("cannot run a part: {error}"))?;
    print!("{}", summary(&outcomes));
    require_all_passed(&outcomes)
}

fn require_all_passed(outcomes: &[Outcome]) -> Result<(), String> {
    let failed: Vec<String> = outcomes
        .iter()
        .filter(|outcome| outcome.last().failure.is_some())
        .map(|outcome| format!("{} ({})", outcome.first.part, outcome.verdict()))
        .collect();
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "error: these parts did not pass: {}",
            failed.join(", ")
        ))
    }
}

fn run_with_retries(
    parts: &[&'static str],
    jobs: NonZeroUsize,
    attempt: impl Fn(&'static str) -> io::Result<Attempt> + Sync,
) -> io::Result<Vec<Outcome>> {
    let (alone, mut ordered): (Vec<&str>, Vec<&str>) =
        parts.iter().partition(|part| ALONE.contains(part));
    ordered.sort_by_key(|part| !LONGEST.contains(part));
    let (queue, attempts) = (Mutex::new(ordered.into_iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no panic while locked").next();
    std::thread::scope(|scope| {
        for _ in 0..jobs.get() {
            scope.spawn(|| {
                while let Some(result) = next().map(&attempt) {
                    attempts.lock().expect("no panic while locked").push(result);
                }
            });
        }
    });
    let retry = |first: io::Result<Attempt>| {
        let first = first?;
        let second = first
            .is_retriable
            .then(|| attempt(first.part))
            .transpose()?;
        Ok(Outcome { first, second })
    };
    let mut attempts = attempts.into_inner().expect("no panic while locked");
    attempts.extend(alone.into_iter().map(&attempt));
    attempts.into_iter().map(retry).collect()
}

/// Prints the part's output in one piece when it ends. The output goes to a file, because a process that a failed part
/// leaves behind would keep a pipe open.
fn attempt(part: &'static str, command: &mut Command) -> io::Result<Attempt> {
    let started = Instant::now();
    let mut file = tempfile::tempfile()?;
    command
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file.try_clone()?);
    let status = command.status()?;
    let duration = started.elapsed();
    let mut output = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut output)?;
    let output = String::from_utf8_lossy(&output);
    println!(
        "{output}interop {part}: {status} after {} s",
        duration.as_secs()
    );
    let lines: Vec<&str> = output.lines().collect();
    let failure = (!status.success()).then(|| failure_lines(&lines).join("\n"));
    Ok(Attempt {
        part,
        duration,
        failure,
        is_retriable: status.code() == Some(retriable::STATUS.into()),
        has_run: status.code() != Some(prerequisites::STATUS.into()),
    })
}

/// The beginning of the part's error, and as much of the output before it as fits. Many errors only refer to that
/// output, and the summary may be all that is kept of a run.
fn failure_lines<'a>(lines: &'a [&'a str]) -> &'a [&'a str] {
    let error = lines
        .iter()
        .rposition(|line| line.starts_with(ERROR_PREFIX));
    let end = error.map_or(lines.len(), |error| {
        lines.len().min(error + FAILURE_LINES_MAX)
    });
    &lines[end.saturating_sub(FAILURE_LINES_MAX)..end]
}

fn summary(outcomes: &[Outcome]) -> String {
    let mut text = String::from("\ninterop summary\n");
    for outcome in outcomes {
        let (part, seconds) = (outcome.first.part, outcome.first.duration.as_secs());
        text += &format!("{part:<20} {seconds:>5} s  {}\n", outcome.verdict());
    }
    for outcome in outcomes {
        if let Some(failure) = &outcome.first.failure {
            let (verdict, part) = (outcome.verdict(), outcome.first.part);
            text += &format!("\n{verdict} {part}, first failure:\n{failure}\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_that_did_not_run_is_listed_and_fails_the_command() {
        let script = format!("echo it needs root; exit {}", prerequisites::STATUS);
        let run = |part| attempt(part, Command::new("sh").args(["-c", &script]));
        let outcomes = run_with_retries(&["image"], JOBS_DEFAULT, run).unwrap();
        assert!(summary(&outcomes).contains("NOT RUN image, first failure:\nit needs root\n"));
        let error = require_all_passed(&outcomes).unwrap_err();
        assert!(error.ends_with("image (NOT RUN)"), "{error}");
    }

    #[test]
    fn the_excerpt_of_a_short_error_includes_the_output_before_it() {
        let error = format!("{ERROR_PREFIX}see above");
        let output = [vec!["progress"; 100], vec!["a difference", &error]].concat();
        assert!(failure_lines(&output).ends_with(&["a difference", &error]));

        let output = [output, vec!["a line of a log"; 100]].concat();
        assert_eq!(failure_lines(&output)[0], error);
    }

    #[test]
    fn a_timeout_is_retried_and_a_wrong_result_is_not() {
        let dir = milena_testkit::temp_dir();
        let run = |part| {
            let script = match part {
                "good" => "true",
                "racy" => "test -e seen || { touch seen; echo lost a race; false; }",
                "slow" => "test -e waited || { touch waited; echo no leader; exit 75; }",
                _ => "exit 75",
            };
            attempt(
                part,
                Command::new("sh")
                    .args(["-c", script])
                    .current_dir(dir.path()),
            )
        };
        let mut outcomes =
            run_with_retries(&["good", "racy", "slow", "bad"], JOBS_DEFAULT, run).unwrap();
        outcomes.sort_by_key(|outcome| outcome.first.part);
        let verdicts: Vec<&str> = outcomes.iter().map(Outcome::verdict).collect();
        assert_eq!(verdicts, ["FAILED", "ok", "FAILED", "RETRIED"]);
        assert!(summary(&outcomes).contains("RETRIED slow, first failure:\nno leader\n"));
    }
}
