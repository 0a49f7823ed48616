//! Runs the programs that copy a whole topic in transactions, and tracks their reported progress.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Instant;

use crate::parts::{examples, java};

#[derive(Clone, Copy, Debug)]
pub enum CopierKind {
    /// Apache Kafka's TransactionalMessageCopier.
    Java,
    Librdkafka,
    /// With exactly_once_v2.
    Streams,
}

impl CopierKind {
    fn start(self, bootstrap: &str, dir: &Path) -> Result<Child, String> {
        match self {
            CopierKind::Java => {
                let mut command = Command::new(java::root().join("dev/interop/apache-kafka"));
                command.args([java::KAFKA, "tool", "kafka-transactional-message-copier"]);
                command.args(["--broker-list", bootstrap, "--input-topic", "in"]);
                command.args(["--input-partition", "0", "--output-topic", "in-copy"]);
                command.args(["--consumer-group", "copiers", "--group-mode"]);
                command.args(["--use-group-metadata", "--transactional-id", "copier"]);
                spawn(command)
            }
            CopierKind::Librdkafka => {
                let mut command = Command::new(examples::python()?);
                command.arg(java::root().join("dev/interop/python/copier.py"));
                command.args([bootstrap, "in", "copiers", "copier"]);
                spawn(command)
            }
            CopierKind::Streams => {
                let state = dir.join("streams").display().to_string();
                let args = [bootstrap, "in", "copiers", "copier", &state];
                java::start_piped("StreamsCopy", java::KAFKA, &args)
            }
        }
    }
}

fn spawn(mut command: Command) -> Result<Child, String> {
    let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
    command.spawn().map_err(|e| format!("{command:?}: {e}"))
}

/// A copier that runs; dropping it kills it.
pub struct Copier {
    child: Child,
    lines: Receiver<String>,
    /// The progress that it has reported.
    pub copied: u64,
}

/// A copier's progress report, which counts the records in confirmed commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Copied(u64),
    Done,
}

impl Copier {
    /// Copies the topic `in` to `in-copy`. `dir` is the copier's working directory.
    pub fn start(kind: CopierKind, bootstrap: &str, dir: &Path) -> Result<Copier, String> {
        let mut child = kind.start(bootstrap, dir)?;
        let stdout = child.stdout.take().ok_or("no pipe from the copier")?;
        let lines = lines_of(stdout);
        Ok(Copier {
            child,
            lines,
            copied: 0,
        })
    }

    pub fn next(&self, deadline: Instant) -> Result<Progress, String> {
        let remaining = deadline.saturating_duration_since(Instant::now());
        match self.lines.recv_timeout(remaining) {
            Ok(line) => parse_progress(&line).ok_or_else(|| format!("the copier says {line:?}")),
            Err(RecvTimeoutError::Timeout) => Err("the copier is not done in time".into()),
            Err(RecvTimeoutError::Disconnected) => Err("the copier failed".into()),
        }
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        // It may already have exited.
        let _ended = self.child.kill();
        let _status = self.child.wait();
    }
}

fn lines_of(stdout: ChildStdout) -> Receiver<String> {
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// This project's copiers print `copied N` and `done`. Kafka's prints JSON, ending with the stage `ShutdownComplete`.
fn parse_progress(line: &str) -> Option<Progress> {
    let number = |key: &str| {
        let digits = line.split_once(key)?.1;
        let end = digits.find(|c: char| !c.is_ascii_digit());
        digits[..end.unwrap_or(digits.len())].parse().ok()
    };
    let ended = line.contains("\"ShutdownComplete\"") && number("\"remaining\":") == Some(0);
    if ended || line == "done" {
        return Some(Progress::Done);
    }
    number("copied ")
        .or_else(|| number("\"totalProcessed\":"))
        .map(Progress::Copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copier_that_ends_with_something_left_is_not_done() {
        let end = |remaining| {
            format!(r#"{{"stage":"ShutdownComplete","totalProcessed":7,"remaining":{remaining}}}"#)
        };
        assert_eq!(parse_progress(&end(0)), Some(Progress::Done));
        assert_eq!(parse_progress(&end(3)), Some(Progress::Copied(7)));
        assert_eq!(parse_progress("copied 12"), Some(Progress::Copied(12)));
        assert_eq!(parse_progress("Exception in thread"), None);
    }
}
