//! Random operations on a partition from a seed. They are the same up to the crash.

use milena_base::{Epoch, Now, Offset, Prng};
use milena_disk::{Disk, SimDisk};
use milena_log::{AppendOrigin, DeletionRequest};

use super::expected::ExpectedState;
use super::node::{Node, TestResult, build, marker};
use super::root;

const STEPS: u64 = 60;
const PRODUCERS: u64 = 3;

/// The next sequence number of a producer, and whether it has an open transaction.
#[derive(Clone, Copy, Debug, Default)]
struct Producer {
    next_sequence: i32,
    in_transaction: bool,
}

pub struct Script {
    prng: Prng,
    disk: SimDisk,
    expected_state: ExpectedState,
    producers: [Producer; PRODUCERS as usize],
}

/// The result of a script.
pub struct Run {
    pub disk: SimDisk,
    pub expected_state: ExpectedState,
    /// Number of disk operations since the first start.
    pub changes: u64,
}

impl Script {
    pub fn new(seed: u64) -> Script {
        let disk = SimDisk::new(seed);
        // Small records fit into one page, large ones need many.
        let scale = if seed.is_multiple_of(2) { 1 } else { 25 };
        // The data directory itself is durable, as after formatting.
        disk.create_dir_all(root()).expect("a fresh disk");
        disk.sync_dir(root().parent().expect("it is below /"))
            .expect("a fresh disk");
        Script {
            prng: Prng::new(seed),
            disk,
            expected_state: ExpectedState::new(Now::from_millis(0, 1_700_000_000_000), scale),
            producers: Default::default(),
        }
    }

    /// Runs the script to its end, or until the crash at the operation with this number.
    pub fn run(mut self, crash_at: Option<u64>) -> Run {
        let before = self.disk.mutations();
        if let Some(nth) = crash_at {
            self.disk.crash_at(nth);
        }
        let result = self.run_steps();
        let crashed = self.disk.crashed();
        assert_eq!(
            result.is_err(),
            crashed.is_some(),
            "only the crash fails: {result:?}"
        );
        assert_eq!(crash_at.is_some(), crashed.is_some());
        Run {
            changes: self.disk.mutations() - before,
            disk: self.disk,
            expected_state: self.expected_state,
        }
    }

    fn run_steps(&mut self) -> TestResult {
        let mut node = Node::start(&self.disk, &self.expected_state)?;
        node.assign_id(&mut self.expected_state)?;
        for _ in 0..STEPS {
            let passed = self.prng.below(50);
            self.expected_state.now.wall.0 += passed as i64;
            self.expected_state.now.mono += std::time::Duration::from_millis(passed);
            node = self.step(node)?;
        }
        node.stop_cleanly(&mut self.expected_state)
    }

    fn step(&mut self, mut node: Node) -> Result<Node, super::node::TestError> {
        let expected_state = &mut self.expected_state;
        match self.prng.below(100) {
            0..24 => node.append_plain(expected_state, self.prng.below(200) as usize)?,
            24..30 => node.append_replicated(expected_state, self.prng.below(100) as usize)?,
            30..55 => self.append_of_producer(&mut node)?,
            55..62 => self.end_transaction(&mut node)?,
            62..71 => node.flush(expected_state)?,
            71..75 => {
                let rolled = node.log.roll(expected_state.now)?;
                node.pending_flushes.extend(rolled);
            }
            75..80 => node.run_pending_flush(expected_state)?,
            80..86 => node.checkpoint()?,
            86..88 => self.delete_records(&mut node)?,
            88..91 => self.retain(&mut node)?,
            91..93 => self.truncate(&mut node)?,
            93..96 => node.epoch = Epoch(node.epoch.0 + 1),
            _ => {
                node.stop_cleanly(expected_state)?;
                return Node::start(&self.disk, expected_state);
            }
        }
        Ok(node)
    }

    /// Appends the next batch of a producer, or repeats an earlier one. It may be part of a transaction.
    fn append_of_producer(&mut self, node: &mut Node) -> TestResult {
        let index = self.prng.below(PRODUCERS);
        let producer = &mut self.producers[index as usize];
        // Producer 0 is idempotent, but not transactional.
        let transactional = index > 0;
        let count = 1 + self.prng.below(3) as usize;
        let bytes = self.prng.below(150) as usize * self.expected_state.scale;
        let identity = (index as i64, 0, producer.next_sequence, transactional);
        let batch = build(self.expected_state.now.wall, Some(identity), bytes, count);
        producer.next_sequence += count as i32;
        producer.in_transaction |= transactional;
        let again = self.prng.chance(1, 5).then(|| batch.clone());
        node.append(&mut self.expected_state, batch, AppendOrigin::Client)?;
        match again {
            Some(batch) => node.append(&mut self.expected_state, batch, AppendOrigin::Client),
            None => Ok(()),
        }
    }

    fn end_transaction(&mut self, node: &mut Node) -> TestResult {
        let open = (0..PRODUCERS).find(|index| self.producers[*index as usize].in_transaction);
        let Some(index) = open else { return Ok(()) };
        self.producers[index as usize].in_transaction = false;
        let end = marker(
            self.expected_state.now.wall,
            index as i64,
            0,
            self.prng.chance(1, 2),
        );
        node.append(&mut self.expected_state, end, AppendOrigin::Coordinator)
    }

    fn delete_records(&mut self, node: &mut Node) -> TestResult {
        let (start, end) = (node.log.log_start(), node.log.log_end());
        let offset = start + self.prng.below((end - start) as u64 + 1) as i64;
        // Deleted records are below the high watermark. With a single node, that means that they are flushed.
        node.flush(&mut self.expected_state)?;
        self.expected_state.start = self.expected_state.start.max(offset);
        node.log.advance_log_start(&DeletionRequest(offset));
        node.checkpoint_start(&mut self.expected_state)
    }

    fn retain(&mut self, node: &mut Node) -> TestResult {
        let end = node.log.log_end();
        self.expected_state.start = end;
        let retained = node.log.retention(self.expected_state.now, end)?;
        self.expected_state.start = node.log.log_start();
        node.pending_flushes.extend(retained.rolled);
        let later = self.expected_state.now.mono + std::time::Duration::from_hours(1);
        for path in node.log.take_due_deletions(later) {
            self.disk.remove_file(&path)?;
        }
        Ok(())
    }

    /// Truncates the log at a batch, as a follower does. The producers begin again.
    fn truncate(&mut self, node: &mut Node) -> TestResult {
        let candidates: Vec<Offset> = self
            .expected_state
            .batches
            .iter()
            .map(|batch| batch.base)
            .collect();
        let within = candidates
            .into_iter()
            .filter(|base| *base > node.log.log_start());
        let within: Vec<Offset> = within.collect();
        if within.is_empty() {
            return Ok(());
        }
        let at = within[self.prng.below(within.len() as u64) as usize];
        node.truncate(&mut self.expected_state, at)?;
        for (index, producer) in self.producers.iter_mut().enumerate() {
            let entry = node
                .log
                .active_producers()
                .find(|entry| entry.producer_id == index as i64);
            producer.next_sequence = entry.map_or(0, |entry| entry.last_sequence() + 1);
            producer.in_transaction = entry.is_some_and(|entry| entry.txn_first_offset.is_some());
        }
        node.epoch = Epoch(node.epoch.0 + 1);
        Ok(())
    }
}
