//! A child process under test. Its output is captured, and it is never left running.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The output so far, and the number of streams that have closed.
#[derive(Debug, Default)]
struct Output {
    lines: Vec<String>,
    streams_ended: u32,
}

type Shared = Arc<(Mutex<Output>, Condvar)>;

fn lock(output: &Mutex<Output>) -> MutexGuard<'_, Output> {
    output.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A running child; dropping it kills it.
#[derive(Debug)]
pub struct Process {
    child: Child,
    output: Shared,
}

impl Process {
    /// Starts a command with its output captured and nothing on its input.
    pub fn start(command: &mut Command) -> Process {
        command.stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command
            .spawn()
            .unwrap_or_else(|e| panic!("{command:?}: {e}"));
        let output = Shared::default();
        capture(child.stdout.take().expect("it is piped"), output.clone());
        capture(child.stderr.take().expect("it is piped"), output.clone());
        Process { child, output }
    }

    /// Waits for a line of stdout or stderr that contains `text`, searching from the start of the output. Panics with
    /// the output if the process exits first or `limit` expires.
    pub fn wait_for(&self, text: &str, limit: Duration) -> String {
        let deadline = Instant::now() + limit;
        let (output, changed) = &*self.output;
        let mut output = lock(output);
        loop {
            if let Some(line) = output.lines.iter().find(|line| line.contains(text)) {
                return line.clone();
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if output.streams_ended == 2 || remaining.is_zero() {
                let captured = output.lines.join("\n");
                panic!("no line with {text:?} within {limit:?}; output:\n{captured}");
            }
            let waited = changed.wait_timeout(output, remaining);
            output = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// The output of both streams so far, line by line.
    pub fn output(&self) -> String {
        lock(&self.output.0).lines.join("\n")
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, or `None` while it is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// `kill -9`, and waits until it is gone.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).unwrap_or_else(|e| panic!("{signal:?} to {pid:?}: {e}"));
    }

    /// Sends SIGTERM and waits for the process to exit. Panics with its output if `limit` expires.
    pub fn stop(&mut self, limit: Duration) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait(limit)
    }

    /// Waits for the process to exit. Panics with its output if `limit` expires.
    pub fn wait(&mut self, limit: Duration) -> ExitStatus {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.exit_status() {
                return status;
            }
            let is_timed_out = Instant::now() > deadline;
            assert!(
                !is_timed_out,
                "the process did not exit; output:\n{}",
                self.output()
            );
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            eprintln!("--- output of process {}\n{}", self.id(), self.output());
        }
    }
}

fn capture(stream: impl Read + Send + 'static, output: Shared) {
    thread::spawn(move || {
        let (output, changed) = &*output;
        for line in BufReader::new(stream).split(b'\n') {
            let Ok(line) = line else { break };
            let line = String::from_utf8_lossy(&line).into_owned();
            lock(output).lines.push(line);
            changed.notify_all();
        }
        lock(output).streams_ended += 1;
        changed.notify_all();
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    #[test]
    fn output_is_captured_and_the_process_is_stopped() {
        let mut shell = Command::new("sh");
        let script = "trap 'echo bye; exit 3' TERM; echo ready >&2; while :; do sleep 0.01; done";
        let mut process = Process::start(shell.args(["-c", script]));
        assert_eq!(process.wait_for("read", LIMIT), "ready");
        assert_eq!(process.exit_status(), None);
        assert_eq!(process.stop(LIMIT).code(), Some(3));
        process.wait_for("bye", LIMIT);
        assert_eq!(process.output(), "ready\nbye");
    }

    #[test]
    #[should_panic = "output:\nonly this"]
    fn waiting_fails_immediately_if_the_process_exits_without_the_line() {
        let process = Process::start(Command::new("echo").arg("only this"));
        process.wait_for("ready", LIMIT);
    }
}
