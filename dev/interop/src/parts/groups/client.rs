//! A JVM with members of one group.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout};

use crate::parts::java;

pub struct Client {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

/// The members' observations.
pub struct Report {
    /// The number of callbacks that assigned partitions to a member.
    pub rebalances: u64,
    /// How often two members owned the same partition.
    pub shared: u64,
    pub records: u64,
    pub duplicates: u64,
}

impl Client {
    pub fn start(
        bootstrap: &str,
        group: &str,
        topic: &str,
        properties: &[String],
    ) -> Result<Client, String> {
        let mut arguments = vec![bootstrap, group, topic];
        arguments.extend(properties.iter().map(String::as_str));
        let mut child = java::start_piped("GroupFacts", java::KAFKA, &arguments)?;
        let stdin = child.stdin.take().ok_or("no pipe to java")?;
        let stdout = child.stdout.take().ok_or("no pipe from java")?;
        Ok(Client {
            child,
            stdin,
            stdout: BufReader::new(stdout),
        })
    }

    /// Sends a line and returns the reply.
    pub fn request(&mut self, line: &str) -> Result<String, String> {
        let io = |error: std::io::Error| format!("{line}: {error}");
        writeln!(self.stdin, "{line}").map_err(io)?;
        self.stdin.flush().map_err(io)?;
        let mut response = String::new();
        self.stdout.read_line(&mut response).map_err(io)?;
        match response.trim_end() {
            ok if ok.starts_with("ok") => Ok(ok.to_owned()),
            other => Err(format!("{line}: {other:?}")),
        }
    }

    /// Sends a line and parses the reply as a number.
    pub fn number(&mut self, line: &str) -> Result<u64, String> {
        let response = self.request(line)?;
        let number = response.strip_prefix("ok ").and_then(|n| n.parse().ok());
        number.ok_or_else(|| format!("{line}: {response:?}"))
    }

    pub fn report(&mut self) -> Result<Report, String> {
        let response = self.request("report")?;
        let numbers: Vec<u64> = response
            .split(' ')
            .skip(1)
            .filter_map(|n| n.parse().ok())
            .collect();
        match numbers[..] {
            [rebalances, shared, records, duplicates, _] => Ok(Report {
                rebalances,
                shared,
                records,
                duplicates,
            }),
            _ => Err(format!("report: {response:?}")),
        }
    }

    pub fn kill(mut self) -> Result<(), String> {
        self.child.kill().map_err(|e| e.to_string())
    }

    /// Makes the members leave the group.
    pub fn end(mut self) -> Result<(), String> {
        let members = self.number("members")?;
        self.request(&format!("close {members}")).map(drop)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
