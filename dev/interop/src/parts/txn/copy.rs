//! Copies a topic exactly once with Kafka's copier, librdkafka and Kafka Streams, while the copier and the node are
//! killed repeatedly.

use std::time::{Duration, Instant};

use milena_base::Prng;

use super::copier::{Copier, CopierKind, Progress};
use super::dirs::configured_dir;
use crate::parts::form::Form;
use crate::parts::java;
use crate::parts::node_dir::NodeDir;
use crate::parts::server::{End, Server, Vendor};

const ALL: [CopierKind; 3] = [
    CopierKind::Librdkafka,
    CopierKind::Streams,
    CopierKind::Java,
];
const PARTITIONS: u64 = 4;
/// About how long a transaction of the copier takes.
const TRANSACTION_MS: u64 = 40;
const WAIT_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Clone, Copy)]
struct Size {
    records: u64,
    /// Kills of the node, each followed by one of the copier.
    rounds: u64,
}

pub fn run_each(form: Form) -> Result<(), String> {
    let size = match form {
        Form::Short => Size {
            records: 8_000,
            rounds: 1,
        },
        Form::Long => Size {
            records: 100_000,
            rounds: 4,
        },
    };
    form.select(ALL, 1)
        .try_for_each(|kind| run(kind, size).map_err(|reason| format!("{kind:?}: {reason}")))
}

fn run(kind: CopierKind, size: Size) -> Result<(), String> {
    let node_dir = configured_dir()?;
    node_dir.format(Vendor::Milena)?;
    let mut run = Run {
        kind,
        size,
        log: node_dir.root.path().join("milena.log"),
        bootstrap: node_dir.bootstrap(),
        node_dir,
        copied: 0,
        deadline: Instant::now() + WAIT_TIMEOUT,
    };
    let server = run.start()?;
    let records = size.records;
    let each = (records / PARTITIONS).to_string();
    let filled = run.java(&["fill", &run.bootstrap, "in", &PARTITIONS.to_string(), &each])?;
    if filled != [records.to_string()] {
        return Err(format!("the topic was filled with {filled:?}"));
    }
    let server = run.copy(server)?;
    let checked = run.check();
    checked.map_err(|reason| format!("{reason}\n-- the broker said:\n{}", server.log_tail()))?;
    server.end(End::Clean)
}

struct Run {
    kind: CopierKind,
    size: Size,
    node_dir: NodeDir,
    log: std::path::PathBuf,
    bootstrap: String,
    /// The progress that killed copiers reported. It may omit their last transactions.
    copied: u64,
    deadline: Instant,
}

/// The outcome of following a copier.
#[derive(PartialEq, Eq)]
enum CopierState {
    Running,
    Done,
}

impl Run {
    fn start(&self) -> Result<Server, String> {
        Server::start(
            Vendor::Milena,
            &self.node_dir.properties(),
            self.node_dir.port,
            &self.log,
        )
    }

    fn java(&self, args: &[&str]) -> Result<Vec<String>, String> {
        let child = java::start_piped("Transactions", java::KAFKA, args)?;
        let output = child.wait_with_output().map_err(|e| e.to_string())?;
        if !output.status.success() {
            return Err(format!("Transactions {args:?}: {}", output.status));
        }
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.lines().map(str::to_owned).collect())
    }

    fn copier(&self) -> Result<Copier, String> {
        Copier::start(self.kind, &self.bootstrap, self.node_dir.root.path())
    }

    /// Copies all records and returns the node that is running at the end.
    fn copy(&mut self, mut server: Server) -> Result<Server, String> {
        let mut copier = self.copier()?;
        let faults = 2 * self.size.rounds;
        for fault in 0..faults {
            let until = self.size.records * (fault + 1) / (faults + 1);
            if self.follow(&mut copier, until)? == CopierState::Done {
                return Err(format!("all was copied before the kill at {until} records"));
            }
            // Kill at a random point within a transaction, not always between two.
            let pause = Prng::new(fault).below(TRANSACTION_MS);
            std::thread::sleep(Duration::from_millis(pause));
            match fault % 2 {
                0 => {
                    server.end(End::Killed)?;
                    server = self.start()?;
                }
                _ => {
                    self.copied += copier.copied;
                    drop(copier);
                    copier = self.copier()?;
                }
            }
        }
        match self.follow(&mut copier, u64::MAX)? {
            CopierState::Done => Ok(server),
            CopierState::Running => Err("the copier did not end".into()),
        }
    }

    /// Waits until `until` records, or all records, are copied.
    fn follow(&self, copier: &mut Copier, until: u64) -> Result<CopierState, String> {
        while self.copied + copier.copied < until {
            let progress = copier.next(self.deadline);
            let so_far = self.copied + copier.copied;
            match progress.map_err(|reason| format!("{reason}, after {so_far} records"))? {
                Progress::Copied(count) => copier.copied = count,
                Progress::Done => return Ok(CopierState::Done),
            }
        }
        Ok(CopierState::Running)
    }

    fn check(&self) -> Result<(), String> {
        let Size { records, rounds } = self.size;
        let lines = self.java(&["check", &self.bootstrap, "in"])?;
        // The numbers of records, misplaced records and distinct last numbers, and the sum of the last numbers.
        let expected = format!("read_committed {records} 0 1 {records}");
        let [committed, all] = &lines[..] else {
            return Err(format!("the check says {lines:?}"));
        };
        if *committed != expected {
            return Err(format!("the copy is {committed:?} instead of {expected:?}"));
        }
        let written: u64 = all
            .split(' ')
            .nth(1)
            .and_then(|count| count.parse().ok())
            .ok_or_else(|| format!("the check says {all:?}"))?;
        println!(
            "  {:?} copied {records} records of {PARTITIONS} partitions exactly once and in order; kills of the node: {rounds}, of \
             the copier: {rounds}; {} records more were written and not committed",
            self.kind,
            written - records,
        );
        Ok(())
    }
}
