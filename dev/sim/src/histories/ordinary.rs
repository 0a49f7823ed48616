//! An ordinary topic with transactions, retention, DeleteRecords and unclean elections. After each of them, a restore
//! is compared with the leader's log.
//!
//! An unclean election loses acknowledged records, so the producers' results cannot be the reference.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use milena_backup::restore::Backup;
use milena_base::{Instant, Now, Offset, Timestamp, TopicIdPartition, TopicPartition};
use milena_disk::SimDisk;
use milena_log::{Log, LogOptions, LogReader, OpenHints};
use milena_protocol::CreateTopicsRequest;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_records::{Batch, ControlType, Limits, batches};

use super::{Run, SETTLES_WITHIN, STARTS_WITHIN};
use crate::backup_checks::{Command, wall_clock};
use crate::clients::Client;
use crate::clients::transactor::Transactor;
use crate::clients::trimmer::Trimmer;
use crate::partition_checks::{Check, Violation, violation};
use crate::plan::{MILLI, SECOND};

/// The transactors commit their group offsets for a topic with this name.
const LEDGER: &str = "t0";
const CONFIGS: [(&str, &str); 4] = [
    ("internal.segment.bytes", "1024"),
    ("retention.ms", "-1"),
    ("min.insync.replicas", "1"),
    ("unclean.leader.election.enable", "true"),
];
/// The producers need over ten seconds for this many bytes, so the checks see each record before it is deleted.
const RETENTION_BYTES: &str = "20000";
const TRANSACTORS: usize = 2;
const ROUNDS: usize = 6;

/// The values by their offsets.
type Records = BTreeMap<Offset, u64>;

/// What a `read_committed` consumer gets from a log, once its open transactions have ended.
struct Contents {
    log_start: Offset,
    committed: Records,
}

impl Run {
    pub(super) fn ledger_clients(&mut self, nodes: usize) -> Vec<Client> {
        let brokers = Vec::from_iter(0..nodes);
        let trimmer = Trimmer::new(brokers.clone(), LEDGER, self.deleted_below.clone());
        let mut clients = vec![self.client("trimmer", trimmer)];
        for at in 0..TRANSACTORS {
            let targets = (brokers.clone(), vec![LEDGER.to_owned()]);
            let first_value = (at as u64 + 1) << 32;
            let transactor = Transactor::new(at, targets, &self.plan.shape, 1 << 20, first_value);
            clients.push(self.client(&format!("transactor{at}"), transactor));
        }
        clients
    }

    pub(super) fn ordinary_topic(&mut self) -> Check {
        let id = self.create_ledger()?;
        let mut events = Vec::from_iter((0..ROUNDS).map(|round| round % 3));
        self.prng.shuffle(&mut events);
        let mut restored_count = 0;
        for event in events {
            match event {
                0 => self.elect_uncleanly(id)?,
                1 => self.delete_records(id),
                _ => {
                    let is_limited = self.prng.chance(3, 4);
                    let bytes = if is_limited { RETENTION_BYTES } else { "-1" };
                    self.configure(LEDGER, "retention.bytes", bytes);
                }
            }
            if event != 0 {
                self.begin_faults();
            }
            self.advance(SETTLES_WITHIN)?;
            restored_count += self.restore_is_exact(id)?;
        }
        if restored_count == 0 {
            return violation("it-begins", "no transaction was committed");
        }
        Ok(())
    }

    fn create_ledger(&mut self) -> Result<TopicIdPartition, Violation> {
        let configs = CONFIGS.map(|(name, value)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        });
        // The third node keeps the quorum alive during an unclean election.
        let topic = CreatableTopic {
            name: LEDGER.into(),
            num_partitions: 1,
            replication_factor: 2,
            configs: configs.into(),
            ..CreatableTopic::default()
        };
        self.request(CreateTopicsRequest {
            topics: vec![topic],
            ..CreateTopicsRequest::default()
        });
        self.advance(SETTLES_WITHIN)?;
        let image = self.clusters[0].world.newest_image();
        let id = image.and_then(|it| it.topics.id(LEDGER));
        Ok(TopicIdPartition::new(
            id.expect("no fault prevents its creation"),
            0,
        ))
    }

    fn delete_records(&mut self, id: TopicIdPartition) {
        if let Some(leader) = self.leader(id) {
            let start = leader.partition.reader().log_start();
            let count = leader.partition.high_watermark() - start;
            let offset = start.0 + self.prng.below(count.max(0) as u64 + 1) as i64;
            self.deleted_below.set(offset);
        }
    }

    /// The follower is down while the leader continues, and returns when that has failed.
    fn elect_uncleanly(&mut self, id: TopicIdPartition) -> Check {
        let image = self.clusters[0].world.newest_image();
        let partition = image.and_then(|it| it.topics.partition(id.topic_id, 0).cloned());
        let Some(partition) = partition.filter(|it| it.has_leader()) else {
            return violation("it-begins", "the ledger has no leader");
        };
        let follower = partition
            .replicas
            .iter()
            .find(|it| **it != partition.leader);
        let follower = follower.expect("it has two replicas").0 as usize - 1;

        let lag = 4 * SECOND + self.prng.below(5 * SECOND);
        self.clusters[0].world.kill(follower, lag);
        self.advance(lag - 100 * MILLI)?;
        let leader = partition.leader.0 as usize - 1;
        self.clusters[0].world.kill(leader, 12 * SECOND);
        self.stats.faults += 2;
        self.advance(12 * SECOND)
    }

    /// A restore has all that was committed before the last backup began, and nothing that the leader has not
    /// committed. Returns the number of its records.
    fn restore_is_exact(&mut self, id: TopicIdPartition) -> Result<usize, Violation> {
        let before = self.leader_contents(id)?;
        let began = wall_clock(self.now);
        let deadline = self.now + STARTS_WITHIN;
        let mut committed = before.committed.clone();
        let (command, backup) = loop {
            // The restore can therefore meet a backup at any of its steps.
            let pause = 100 * MILLI + self.prng.below(SECOND);
            self.advance(pause)?;
            committed.extend(self.leader_contents(id)?.committed);
            let command = Command::start(&self.bucket, self.now);
            let newest = command.list().pop();
            if let Some(backup) = newest.filter(|it| it.complete_at > Some(began)) {
                break (command, backup);
            }
            if self.now > deadline {
                return violation("backups-are-written", "no backup is complete");
            }
        };

        let after = self.leader_contents(id)?;
        let restored = self.restored_contents(&command, &backup, id)?;
        let start = restored.log_start;
        let origin = backup.generation.origin.name();
        let count = restored.committed.len();
        let note = format!("a {origin} generation restores {count} records from {start}");
        self.transcript.line(self.now, "---", note);

        if !(before.log_start..=after.log_start).contains(&start) {
            let details = format!(
                "{start} is not from {} to {}",
                before.log_start, after.log_start
            );
            return violation("restores-keep-the-log-start", details);
        }
        if let Some(offset) = first_absent(
            &before.committed.clone().split_off(&start),
            &restored.committed,
        ) {
            return violation(
                "committed-records-return",
                format!("offset {offset} is missing"),
            );
        }
        if let Some(offset) = first_absent(&restored.committed, &committed) {
            return violation(
                "aborted-records-stay-aborted",
                format!("offset {offset} is visible"),
            );
        }
        Ok(count)
    }

    /// The leader's markers decide, and not its transaction index.
    fn leader_contents(&self, id: TopicIdPartition) -> Result<Contents, Violation> {
        let Some(leader) = self.leader(id) else {
            return violation("it-begins", "the ledger has no leader");
        };
        let reader = leader.partition.reader();
        let mut committed = Records::new();
        let mut open = BTreeMap::<i64, Records>::new();
        for batch in read(&reader, leader.partition.high_watermark()) {
            let producer = batch.header().producer_id();
            if !batch.header().is_control() {
                open.entry(producer).or_default().extend(values(&batch));
                continue;
            }
            let key = batch
                .records(Limits::default())
                .flatten()
                .find_map(|it| it.key);
            let is_commit =
                key.and_then(|it| ControlType::of_key(&it)) == Some(ControlType::Commit);
            committed.extend(
                open.remove(&producer)
                    .filter(|_| is_commit)
                    .unwrap_or_default(),
            );
        }
        Ok(Contents {
            log_start: reader.log_start(),
            committed: committed.split_off(&reader.log_start()),
        })
    }

    /// The transaction index and the last stable offset decide, as they do for a consumer.
    fn restored_contents(
        &self,
        command: &Command,
        backup: &Backup,
        id: TopicIdPartition,
    ) -> Result<Contents, Violation> {
        let config = &self.template.config;
        let restored = command.plan(backup, config).and_then(|plan| {
            let disk = command.disk_of_copy(&plan, config)?;
            Ok((disk, plan.partitions[&id].start))
        });
        let (disk, log_start) = match restored {
            Ok(restored) => restored,
            Err(error) => return violation("backups-restore", error.to_string()),
        };

        let log = open(disk, log_start, wall_clock(self.now));
        let reader = log.reader();
        let end = reader.last_stable_offset(reader.log_end());
        let aborted = reader.aborted_transactions(log_start, end);
        let aborted = aborted.expect("the disk is healthy");
        let is_visible = |batch: &Batch| {
            let header = batch.header();
            let mut own = aborted
                .iter()
                .filter(|it| it.producer_id == header.producer_id());
            !header.is_control()
                && !own.any(|it| (it.first_offset..it.last_offset).contains(&header.base_offset()))
        };
        let visible = read(&reader, end).into_iter().filter(is_visible);
        let mut committed = Records::from_iter(visible.flat_map(|it| values(&it)));
        Ok(Contents {
            log_start,
            committed: committed.split_off(&log_start),
        })
    }
}

fn open(disk: SimDisk, log_start: Offset, wall: Timestamp) -> Log {
    let hints = OpenHints {
        clean: true,
        recovery_point: Offset::MAX,
        log_start,
    };
    let now = Now {
        mono: Instant::ZERO,
        wall,
    };
    let path = Path::new("/data").join(format!("{LEDGER}-0"));
    let name = TopicPartition::new(LEDGER, 0);
    let opened = Log::open(
        Arc::new(disk),
        &path,
        name,
        LogOptions::default(),
        hints,
        now,
    );
    opened.expect("the disk is healthy").0
}

fn read(reader: &LogReader, end: Offset) -> Vec<Batch> {
    let mut found = Vec::<Batch>::new();
    loop {
        let next = found
            .last()
            .map_or(reader.log_start(), |it| it.header().next_offset());
        let slice = reader
            .read(next, u32::MAX, end, true)
            .expect("the disk is healthy");
        let Some(file) = slice.file else {
            return found;
        };
        let bytes = file.read().expect("the disk is healthy");
        found.extend(batches(bytes.into()).map(|it| it.expect("the disk is healthy")));
    }
}

fn values(batch: &Batch) -> Records {
    let records = batch.records(Limits::default()).flatten();
    let values = records.filter_map(|it| {
        Some((
            it.offset,
            u64::from_be_bytes(it.value?[..].try_into().ok()?),
        ))
    });
    values.collect()
}

/// The offset of the first of `records` that `others` lack.
fn first_absent(records: &Records, others: &Records) -> Option<Offset> {
    let absent = records
        .iter()
        .find(|(offset, value)| others.get(offset) != Some(value));
    absent.map(|(offset, _)| *offset)
}
