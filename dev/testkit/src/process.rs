//! A child process under test. It is never left running. The Rust tests and `interop` start their nodes with it.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// The output so far, and the number of captured streams that are still open.
#[derive(Debug, Default)]
struct Output {
    lines: Vec<String>,
    open_streams: u32,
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
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        Process::spawn(command).unwrap_or_else(|e| panic!("{command:?}: {e}"))
    }

    /// Starts a command that appends its output to a file.
    pub fn spawn_with_log(command: &mut Command, log: &Path) -> io::Result<Process> {
        let file = File::options().create(true).append(true).open(log)?;
        Process::spawn(command.stdout(file.try_clone()?).stderr(file))
    }

    /// Starts a command with nothing on its input. Only the streams that the command pipes are captured.
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        let mut child = command.stdin(Stdio::null()).spawn()?;
        let output = Shared::default();
        if let Some(stdout) = child.stdout.take() {
            capture(stdout, output.clone());
        }
        if let Some(stderr) = child.stderr.take() {
            capture(stderr, output.clone());
        }
        Ok(Process { child, output })
    }

    /// Waits for a line of stdout or stderr that contains `text`, searching from the start of the output. Panics with
    /// the output if the process exits first or `limit` expires.
    pub fn wait_for(&self, text: &str, limit: Duration) -> String {
        self.find_line(text, limit).unwrap_or_else(|| {
            let captured = self.output();
            panic!("no line with {text:?} within {limit:?}; output:\n{captured}")
        })
    }

    /// Waits for the first line of output. Returns `None` if the process exits first or `limit` expires.
    pub fn first_line(&self, limit: Duration) -> Option<String> {
        self.find_line("", limit)
    }

    fn find_line(&self, text: &str, limit: Duration) -> Option<String> {
        let deadline = Instant::now() + limit;
        let (output, changed) = &*self.output;
        let mut output = lock(output);
        loop {
            if let Some(line) = output.lines.iter().find(|line| line.contains(text)) {
                return Some(line.clone());
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if output.open_streams == 0 || remaining.is_zero() {
                return None;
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
        let status = self.wait_timeout(limit);
        status.unwrap_or_else(|| panic!("the process did not exit; output:\n{}", self.output()))
    }

    /// Waits for the process to exit. Returns `None` if `limit` expires.
    pub fn wait_timeout(&mut self, limit: Duration) -> Option<ExitStatus> {
        poll(limit, || self.exit_status())
    }

    /// Sends SIGSTOP, and waits until it has taken effect. The other threads keep running until the one that receives
    /// the signal is scheduled. Panics if `limit` expires.
    pub fn pause(&self, limit: Duration) {
        self.signal(Signal::STOP);
        let pid = Pid::from_child(&self.child);
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let stopped = || waitid(WaitId::Pid(pid), options).expect("a child can be waited for");
        assert!(poll(limit, stopped).is_some(), "the process did not pause");
    }
}

fn poll<T>(limit: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        let result = attempt();
        if result.is_some() || Instant::now() > deadline {
            return result;
        }
        thread::sleep(Duration::from_millis(5));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() && !self.output().is_empty() {
            eprintln!("--- output of process {}\n{}", self.id(), self.output());
        }
    }
}

fn capture(stream: impl Read + Send + 'static, output: Shared) {
    lock(&output.0).open_streams += 1;
    thread::spawn(move || {
        let (output, changed) = &*output;
        for line in BufReader::new(stream).split(b'\n') {
            let Ok(line) = line else { break };
            let line = String::from_utf8_lossy(&line).into_owned();
            lock(output).lines.push(line);
            changed.notify_all();
        }
        lock(output).open_streams -= 1;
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
