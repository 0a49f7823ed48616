//! Tests open transactions in a directory that moves from Milena to Apache Kafka and back, transactions in a mixed
//! cluster, and exactly-once copies of a topic while the copier and the node are killed. Except for the copiers, the
//! clients are in `dev/interop/java/Transactions.java`.

mod copier;
mod copy;
mod dirs;
mod mixed;

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout};

use super::form::Form;
use super::java;

pub fn run(form: Form) -> Result<(), String> {
    mixed::run()?;
    dirs::run(form)?;
    copy::run_each(form)
}

/// A JVM that runs commands with Apache Kafka's clients. Dropping it stops the JVM.
struct Clients {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Clients {
    fn start(bootstrap: &str) -> Result<Clients, String> {
        let mut child = java::start_piped("Transactions", java::KAFKA, &["say", bootstrap])?;
        let input = child.stdin.take().ok_or("no pipe to java")?;
        let output = child.stdout.take().ok_or("no pipe from java")?;
        Ok(Clients {
            child,
            input,
            output: BufReader::new(output),
        })
    }

    fn request(&mut self, command: &str) -> Result<String, String> {
        writeln!(self.input, "{command}").map_err(|e| format!("to java: {e}"))?;
        let mut line = String::new();
        let read = self.output.read_line(&mut line);
        match read.map_err(|e| format!("from java: {e}"))? {
            0 => Err(format!("the clients ended at {command}")),
            _ => Ok(line.trim_end().to_owned()),
        }
    }

    /// Runs a command and checks its reply.
    fn expect(&mut self, command: &str, expected: &str) -> Result<(), String> {
        let output = self.request(command)?;
        if output == expected {
            Ok(())
        } else {
            Err(format!("{command}: {output:?} instead of {expected:?}"))
        }
    }

    /// Runs commands that must succeed.
    fn all(&mut self, commands: &[&str]) -> Result<(), String> {
        commands.iter().try_for_each(|c| self.expect(c, "ok"))
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        // It may already have exited.
        let _ended = self.child.kill();
        let _status = self.child.wait();
    }
}
