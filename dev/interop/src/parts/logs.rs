//! Compares partition directories with Kafka's. The same operations on both logs must return the same results and,
//! after a clean shutdown, leave the same bytes. Each then continues in the other's directory, sometimes after a crash.
//! Some logs have keys and are compacted by both cleaners.

mod milena_log;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout};

use bytes::Bytes;
use milena_base::{Epoch, Offset, Prng, Timestamp};
use milena_records::{BatchBuilder, Compression, ControlType, NewRecord, ValidBatch, marker_batch};

use super::java;
use milena_log::MilenaLog;

const SEEDS: u64 = 40;
const STEPS: u64 = 150;
const CLEANINGS_MAX: u64 = 1_000;

pub fn run() -> Result<(), String> {
    let mut kafka = Kafka::start()?;
    let (mut compared, mut cleaned, mut known) = (0, 0, 0);
    // `SEED` selects a single run.
    let only_seed: Option<u64> = std::env::var("SEED")
        .ok()
        .and_then(|seed| seed.parse().ok());
    for seed in only_seed.map_or(0..SEEDS, |seed| seed..seed + 1) {
        let result = Run::new(seed)?.execute(&mut kafka);
        let run = result.map_err(|error| format!("seed {seed}: {error}"))?;
        compared += run.compared;
        cleaned += run.cleanings.count;
        known += run.known_retries;
    }
    println!(
        "logs: {SEEDS} lives, {compared} answers and files are the same, {cleaned} compactions; {known} retries are known to us \
         and refused by Apache Kafka"
    );
    kafka.stop()
}

/// Kafka's log in a JVM.
struct Kafka {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Kafka {
    fn start() -> Result<Kafka, String> {
        let mut child = java::start_piped("LogFiles", java::KAFKA, &[])?;
        let input = Some(child.stdin.take().ok_or("no pipe to java")?);
        let output = child.stdout.take().ok_or("no pipe from java")?;
        Ok(Kafka {
            child,
            input,
            output: BufReader::new(output),
        })
    }

    fn execute(&mut self, command: &str) -> Result<String, String> {
        let input = self.input.as_mut().ok_or("java was told to end")?;
        writeln!(input, "{command}").map_err(|e| format!("to java: {e}"))?;
        let mut line = String::new();
        let read = self
            .output
            .read_line(&mut line)
            .map_err(|e| format!("from java: {e}"))?;
        match read {
            0 => Err(format!("Kafka's log ended at {command}")),
            _ => Ok(line.trim_end().to_string()),
        }
    }

    fn stop(mut self) -> Result<(), String> {
        self.input = None;
        let status = self.child.wait().map_err(|e| e.to_string())?;
        status
            .success()
            .then_some(())
            .ok_or_else(|| "java failed".into())
    }
}

/// Stops the JVM even if a run failed.
impl Drop for Kafka {
    fn drop(&mut self) {
        // It may already have exited.
        let _ended = self.child.kill();
        let _status = self.child.wait();
    }
}

/// What a producer wrote last: epoch, first and last sequence of the last batch, open transaction.
#[derive(Clone, Copy, Default)]
struct Producer {
    epoch: i16,
    first: i32,
    next: i32,
    open: bool,
}

/// The end of a log's clean section, and the time of its last cleaning.
#[derive(Clone, Copy)]
struct Cleanings {
    to: i64,
    now: i64,
    count: usize,
}

/// One run of random operations.
struct Run {
    prng: Prng,
    milena: MilenaLog,
    /// The current directories of Milena's log and Kafka's.
    dirs: [PathBuf; 2],
    options: String,
    segment_bytes: usize,
    epoch: i32,
    clock: i64,
    /// Records have keys, and the cleaners run.
    keyed: bool,
    cleanings: Cleanings,
    producers: BTreeMap<i64, Producer>,
    /// The offset of the first batch of any producer.
    first_producer_offset: i64,
    compared: usize,
    /// The number of retries that only Kafka rejects.
    known_retries: usize,
    /// The last operations, for the report.
    recent: Vec<String>,
}

impl Run {
    fn new(seed: u64) -> Result<Run, String> {
        let root = java::target_dir().join("interop/logs");
        if root.join(format!("{seed}a")).exists() {
            std::fs::remove_dir_all(&root).map_err(|e| e.to_string())?;
        }
        let mut prng = Prng::new(seed);
        let segment_bytes = 2_000 + prng.below(8_000);
        let interval = prng.below(1_000);
        let keyed = seed % 4 == 3;
        let policy = if keyed { "compact,delete" } else { "delete" };
        Ok(Run {
            milena: MilenaLog {
                log: None,
                compacted: seed % 2 == 1,
            },
            dirs: ["a", "b"].map(|name| root.join(format!("{seed}{name}/t-0"))),
            segment_bytes: segment_bytes as usize,
            options: format!("{segment_bytes} {interval} 30000 {policy}"),
            keyed,
            cleanings: Cleanings {
                to: 0,
                now: 1_000,
                count: 0,
            },
            prng,
            epoch: 0,
            clock: 100,
            producers: BTreeMap::new(),
            first_producer_offset: i64::MAX,
            compared: 0,
            known_retries: 0,
            recent: Vec::new(),
        })
    }

    fn execute(mut self, kafka: &mut Kafka) -> Result<Run, String> {
        self.open(kafka, true, "0")?;
        for _ in 0..STEPS {
            self.step(kafka)?;
        }
        self.stop_and_swap(kafka)?;
        self.run_on_both(kafka, "close")?;
        Ok(self)
    }

    fn open(&mut self, kafka: &mut Kafka, clean: bool, start: &str) -> Result<(), String> {
        let [milena_dir, kafka_dir] = self.dirs.clone();
        let rest = format!("{clean} 0 {start} {}", self.options);
        let expected = kafka.execute(&format!("open {} {rest}", kafka_dir.display()))?;
        let actual = self
            .milena
            .execute(&format!("open {} {rest}", milena_dir.display()), None)?;
        self.check_equal("open", &actual, &expected)
    }

    fn run_on_both(&mut self, kafka: &mut Kafka, command: &str) -> Result<(), String> {
        let expected = kafka.execute(command)?;
        let actual = self.milena.execute(command, None)?;
        self.check_equal(command, &actual, &expected)
    }

    fn check_equal(&mut self, command: &str, actual: &str, expected: &str) -> Result<(), String> {
        self.compared += 1;
        self.recent.push(command.to_string());
        let recent = self.recent.len().saturating_sub(20);
        if actual.trim_end() == expected {
            Ok(())
        } else {
            Err(format!(
                "after {:?}\n  ours:   {actual}\n  kafkas: {expected}",
                &self.recent[recent..]
            ))
        }
    }

    fn step(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        match self.prng.below(40) {
            0..15 => self.append_plain(kafka)?,
            15..22 => self.append_of_producer(kafka)?,
            22..25 => self.end_transaction(kafka)?,
            25..28 => self.replicate(kafka)?,
            28 => self.run_on_both(kafka, "roll")?,
            29 => self.run_on_both(kafka, "flush")?,
            30 => self.run_on_both(kafka, "retain")?,
            31 => self.move_start(kafka)?,
            32 => self.truncate(kafka)?,
            33 => {
                self.epoch += 1;
                self.run_on_both(kafka, &format!("lead {}", self.epoch))?;
            }
            34 => self.stop_and_swap(kafka)?,
            35 => self.crash_and_swap(kafka)?,
            36..39 if self.keyed => self.clean(kafka)?,
            _ => self.repeat(kafka)?,
        }
        self.compare_queries(kafka)
    }

    /// Compares the results of every query on both logs.
    fn compare_queries(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        self.run_on_both(kafka, "high")?;
        self.run_on_both(kafka, "describe")?;
        let (start, end) = self.milena.range();
        let from = start + self.prng.below((end - start) as u64 + 1) as i64;
        let bytes = self.prng.below(3_000);
        self.run_on_both(kafka, &format!("read {from} {bytes}"))?;
        self.aborted(kafka, from, bytes)?;
        let epoch = self.prng.below(self.epoch as u64 + 2);
        self.run_on_both(kafka, &format!("end {epoch}"))?;
        self.compare_newest_record(kafka)?;
        let command = format!("time {}", self.prng.below(self.clock as u64 + 20));
        let expected = kafka.execute(&command)?;
        let actual = self.milena.execute(&command, None)?;
        // Kafka finds nothing if the first matching record is below the log start offset.
        if expected == "none" && self.milena.starts_inside_a_segment() {
            Ok(())
        } else {
            self.check_equal(&command, &actual, &expected)
        }
    }

    /// Kafka finds nothing if compaction has emptied the batch with the maximum timestamp. Its searches by time must then
    /// confirm Milena's record.
    fn compare_newest_record(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        let command = "time -3";
        let expected = kafka.execute(command)?;
        let actual = self.milena.execute(command, None)?;
        let timestamp = actual
            .split(' ')
            .nth(1)
            .and_then(|it| it.parse::<i64>().ok());
        let Some(timestamp) = timestamp.filter(|_| self.keyed && expected == "none") else {
            return self.check_equal(command, &actual, &expected);
        };

        let found = kafka.execute(&format!("time {timestamp}"))?;
        self.check_equal(command, &actual, &found)?;
        let later = kafka.execute(&format!("time {}", timestamp + 1))?;
        self.check_equal(command, "none", &later)
    }

    fn append(
        &mut self,
        kafka: &mut Kafka,
        origin: &str,
        batch: ValidBatch,
    ) -> Result<bool, String> {
        let bytes = batch.to_bytes();
        let end = self.milena.range().1;
        let command = format!("append {origin} {} {}", self.epoch, hex(&bytes));
        let expected = kafka.execute(&command)?;
        let actual = self.milena.execute(&command, Some(vec![batch]))?;
        let is_known = self.is_known_retry(end, &actual, &expected);
        if !is_known {
            self.check_equal(&command[..command.len().min(60)], &actual, &expected)?;
        }
        // Kafka rolls a full segment before it validates the append, and Milena afterwards.
        let rolled = kafka
            .execute("describe")?
            .ends_with(&format!(",{}+0", self.milena.range().1));
        if rolled && self.milena.range().1 > end {
            return Err("the active segment is empty after an append".into());
        }
        if rolled {
            self.milena.execute("roll", None)?;
        }
        Ok(!expected.starts_with("refused"))
    }

    /// Kafka remembers only each producer's last batches and rejects a retry of an earlier one, whereas
    /// Milena finds it in the log. Neither appends anything.
    fn is_known_retry(&mut self, end: i64, actual: &str, expected: &str) -> bool {
        let last = actual.split(' ').nth(1).and_then(|word| word.parse().ok());
        let is_known = expected == "refused OUT_OF_ORDER_SEQUENCE_NUMBER"
            && last.is_some_and(|last: i64| last < end);
        self.known_retries += usize::from(is_known);
        is_known
    }

    fn aborted(&mut self, kafka: &mut Kafka, from: i64, bytes: u64) -> Result<(), String> {
        let command = format!("aborted {from} {bytes}");
        let expected = kafka.execute(&command)?;
        let actual = self.milena.execute(&command, None)?;
        if lists_aborted(&actual, &expected) {
            Ok(())
        } else {
            self.check_equal(&command, &actual, &expected)
        }
    }

    /// Returns whether the map was full before the end of the dirty part.
    fn clean_once(&mut self, kafka: &mut Kafka, keys: u64) -> Result<bool, String> {
        let Cleanings { to, now, .. } = self.cleanings;
        let command = format!("clean {to} {keys} {now}");
        let expected = kafka.execute(&command)?;
        let actual = self.milena.execute(&command, None)?;
        self.check_equal(&command, &actual, &expected)?;

        let offsets = actual.split(' ').filter_map(|word| word.parse().ok());
        let [_, end, cleaned_to] = Vec::<i64>::from_iter(offsets)[..] else {
            return Ok(false);
        };
        self.cleanings.to = cleaned_to;
        self.cleanings.count += 1;
        Ok(cleaned_to < end)
    }

    /// Runs both cleaners, with an offset map that may or may not fit all keys.
    fn clean(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        self.run_on_both(kafka, "high")?;
        // Only Milena removes the records of such a transaction, as KAFKA.md describes.
        if self.milena.has_deleted_abort()? {
            return Ok(());
        }
        self.cleanings.now += self.prng.below(400) as i64;
        let keys = 3 + self.prng.below(30);
        // A full map leaves delete horizons in the dirty part, which only Milena renews. At the same time, they stay equal.
        for _ in 0..CLEANINGS_MAX {
            if !self.clean_once(kafka, keys)? {
                break;
            }
        }
        if self.prng.chance(1, 2) {
            self.stop_and_swap(kafka)
        } else {
            Ok(())
        }
    }

    fn key(&mut self) -> Option<Vec<u8>> {
        let key = |prng: &mut Prng| format!("key-{}", prng.below(20)).into_bytes();
        self.keyed.then(|| key(&mut self.prng))
    }

    fn fill(&mut self, mut builder: BatchBuilder) -> ValidBatch {
        let value = vec![b'v'; self.prng.below(400) as usize];
        for _ in 0..1 + self.prng.below(4) {
            let key = self.key();
            let is_tombstone = self.keyed && self.prng.chance(1, 5);
            self.clock += self.prng.below(8) as i64;
            let early = self.prng.below(30) as i64;
            let record = NewRecord {
                timestamp: Timestamp((self.clock - early).max(0)),
                key: key.as_deref(),
                value: (!is_tombstone).then_some(&value),
                ..NewRecord::default()
            };
            builder.append(record).expect("a record fits");
        }
        builder.build()
    }

    fn append_plain(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        // The two compression libraries produce different bytes when the cleaner recompresses a batch.
        let codec = if self.prng.chance(1, 4) && !self.keyed {
            Compression::Zstd
        } else {
            Compression::None
        };
        let batch = self.fill(BatchBuilder::new(codec));
        self.append(kafka, "CLIENT", batch).map(drop)
    }

    fn append_of_producer(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        self.first_producer_offset = self.first_producer_offset.min(self.milena.range().1);
        let id = self.prng.below(6) as i64;
        let mut producer = self.producers.get(&id).copied().unwrap_or_default();
        if self.prng.chance(1, 10) {
            producer.epoch += 1;
            producer.next = 0;
        }
        // Occasionally leave a sequence gap.
        producer.first = producer.next + i32::from(self.prng.chance(1, 8));
        let builder = BatchBuilder::new(Compression::None)
            .producer(id, producer.epoch, producer.first)
            .transactional(id < 3);
        let batch = self.fill(builder);
        producer.next = batch.header().last_sequence() + 1;
        producer.open = id < 3;
        if self.append(kafka, "CLIENT", batch)? {
            self.producers.insert(id, producer);
        }
        Ok(())
    }

    fn repeat(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        let Some((id, producer)) = self.producers.last_key_value() else {
            return Ok(());
        };
        let mut builder = BatchBuilder::new(Compression::None)
            .producer(*id, producer.epoch, producer.first)
            .transactional(*id < 3);
        let record = NewRecord {
            key: self.keyed.then_some(b"key-0"),
            ..NewRecord::default()
        };
        for _ in producer.first..producer.next {
            builder.append(record).expect("a record fits");
        }
        self.append(kafka, "CLIENT", builder.build()).map(drop)
    }

    fn end_transaction(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        let commit = self.prng.chance(1, 2);
        let open = self
            .producers
            .iter_mut()
            .find(|(_, producer)| producer.open);
        let Some((id, producer)) = open else {
            return Ok(());
        };
        producer.open = false;
        let kind = if commit {
            ControlType::Commit
        } else {
            ControlType::Abort
        };
        let marker = marker_batch(kind, *id, producer.epoch, 7, Timestamp(self.clock));
        let marker = marker.expect("a marker fits");
        self.append(kafka, "COORDINATOR", marker).map(drop)
    }

    /// Appends several batches as a follower, possibly with a compaction gap.
    fn replicate(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        let gap = self.prng.below(3) as i64 * i64::from(self.milena.compacted);
        let mut next = self.milena.range().1 + gap;
        let mut batches = Vec::new();
        let mut bytes = Vec::new();
        for _ in 0..1 + self.prng.below(5) {
            let mut batch = self.fill(BatchBuilder::new(Compression::None));
            batch.stamp(Offset(next), Epoch(self.epoch), None);
            if bytes.len() + batch.len() > self.segment_bytes {
                // Kafka rejects an append that is larger than a segment, whereas Milena accepts it.
                break;
            }
            next = batch.header().last_offset().0 + 1;
            bytes.extend_from_slice(&batch.to_bytes());
            batches.push(batch);
        }
        let command = format!("append REPLICATION {} {}", self.epoch, hex(&bytes));
        let expected = kafka.execute(&command)?;
        let actual = self.milena.execute(&command, Some(batches))?;
        self.check_equal("append REPLICATION", &actual, &expected)
    }

    /// Moves the log start to a batch boundary. Inside a batch, Kafka's last stable offset would fall below the log
    /// start.
    fn move_start(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        let (start, end) = self.milena.range();
        let target = start + self.prng.below((end - start) as u64 + 1) as i64;
        let target = self.milena.batch_at(target)?.max(start);
        self.run_on_both(kafka, &format!("start {target}"))
    }

    /// Truncates inside a batch only if the log may have gaps.
    fn truncate(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        let (start, end) = self.milena.range();
        let mut target = start + self.prng.below((end - start) as u64 + 1) as i64;
        if !self.milena.compacted && target < end {
            target = self.milena.batch_at(target)?.max(start);
        }
        let snapshots = snapshots(&self.dirs[0]).map_err(|e| e.to_string())?;
        let has_snapshot = snapshots.range(start + 1..).any(|(at, _)| *at <= target);
        if self.first_producer_offset < start && !has_snapshot {
            // Kafka would drop the producers below the log start offset, whereas Milena keeps them.
            return Ok(());
        }
        self.producers.clear();
        self.cleanings.to = self.cleanings.to.min(target);
        self.run_on_both(kafka, &format!("truncate {target}"))
    }

    /// Stops both logs cleanly, checks that the files are identical, and swaps the directories.
    fn stop_and_swap(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        let (start, end) = self.milena.range();
        self.run_on_both(kafka, "close")?;
        for dir in &self.dirs {
            remove_snapshots_up_to(dir, start).map_err(|e| e.to_string())?;
        }
        self.compared += compare(&self.dirs[0], &self.dirs[1], end)?;
        self.dirs.swap(0, 1);
        if start > 0 {
            // An outdated flag would make Milena rebuild the producers, and keep deleted ones as in `crash_and_swap`.
            remove_abort_flags(&self.dirs[0]).map_err(|e| e.to_string())?;
        }
        self.open(kafka, true, &start.to_string())
    }

    /// Crashes both logs. Each then recovers the other's directory.
    fn crash_and_swap(&mut self, kafka: &mut Kafka) -> Result<(), String> {
        if self.milena.range().0 > 0 {
            // Kafka would drop producers and transactions below the log start offset, whereas Milena keeps them.
            return Ok(());
        }
        let start = self.milena.range().0.to_string();
        self.run_on_both(kafka, "abandon")?;
        self.dirs.swap(0, 1);
        self.open(kafka, false, &start)
    }
}

/// Compares two results of the form `SIZE TRANSACTION,…`. If a slice ends at an index entry, Kafka's search may use the
/// next entry. Only the transactions that begin after the slice, which Java marks with `?`, may therefore be missing.
fn lists_aborted(actual: &str, expected: &str) -> bool {
    let mut actual = actual.trim_end().split([' ', ',']).peekable();
    let has_all = expected.split([' ', ',']).all(|word| {
        let is_listed = actual.next_if_eq(&word.trim_end_matches('?')).is_some();
        is_listed || word.ends_with('?')
    });
    has_all && actual.next().is_none()
}

/// The producer snapshots by their offsets.
fn snapshots(dir: &Path) -> std::io::Result<BTreeMap<i64, PathBuf>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let offset = name
            .strip_suffix(".snapshot")
            .and_then(|it| it.parse().ok());
        found.extend(offset.map(|offset| (offset, entry.path())));
    }
    Ok(found)
}

/// Kafka removes these when it opens the log. Milena keeps the last one, to recognize the retries of deleted batches.
fn remove_snapshots_up_to(dir: &Path, start: i64) -> std::io::Result<()> {
    let snapshots = snapshots(dir)?;
    let mut below = snapshots.range(..=start);
    below.try_for_each(|(_, path)| std::fs::remove_file(path))
}

fn remove_abort_flags(dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "aborts") {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Compares two partition directories whose logs end at `end`, byte by byte. Returns the number of files.
fn compare(milena_dir: &Path, kafka_dir: &Path, end: i64) -> Result<usize, String> {
    let (milena_files, kafka_files) = (files(milena_dir, end)?, files(kafka_dir, end)?);
    let names = |files: &BTreeMap<String, Bytes>| files.keys().cloned().collect::<Vec<_>>();
    if names(&milena_files) != names(&kafka_files) {
        return Err(format!(
            "files\n  ours:   {:?}\n  kafkas: {:?}",
            names(&milena_files),
            names(&kafka_files)
        ));
    }
    for (name, bytes) in &milena_files {
        if *bytes != kafka_files[name] {
            let (milena_dir, kafka_dir) = (milena_dir.display(), kafka_dir.display());
            return Err(format!(
                "{name} differs between {milena_dir} and {kafka_dir}"
            ));
        }
    }
    Ok(milena_files.len())
}

fn files(dir: &Path, end: i64) -> Result<BTreeMap<String, Bytes>, String> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).map_err(|e| e.to_string())? {
        let entry = entry.map_err(|e| e.to_string())?;
        let bytes = std::fs::read(entry.path()).map_err(|e| e.to_string())?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "leader-epoch-checkpoint" {
            files.insert(name, epochs_with_records(&bytes, end).into())
        } else if name.ends_with(".snapshot") {
            files.insert(name, last_entries(&bytes).into())
        } else {
            files.insert(name, bytes.into())
        };
    }
    // Before the first epoch, Kafka has an empty file, and Milena has no file or one without entries.
    files.retain(|name, bytes: &mut Bytes| name != "leader-epoch-checkpoint" || !bytes.is_empty());
    // Skip Milena's gap marker and purge offset. They are named like indexes of impossible segments, so Kafka deletes them.
    files.retain(|name, _| name.starts_with("00") || !name.ends_with(".txnindex"));
    files.retain(|name, _| !name.ends_with(".aborts"));
    // Milena creates the first segment only with the first record.
    let is_first = |name: &str| name.starts_with("00000000000000000000.");
    if files
        .iter()
        .all(|(name, bytes)| bytes.is_empty() && is_first(name))
    {
        files.clear();
    }
    Ok(files)
}

/// The entries of a producer snapshot, without those that only Milena has for a producer's earlier batches.
fn last_entries(snapshot: &[u8]) -> Vec<u8> {
    let entries = snapshot.get(10..).unwrap_or_default().as_chunks::<46>().0;
    let producers = entries.chunk_by(|a, b| a[..8] == b[..8]);
    producers.flat_map(|it| it[it.len() - 1]).collect()
}

/// Both drop an epoch without records on reopening. Kafka persists that immediately, and Milena with the next record.
fn epochs_with_records(checkpoint: &[u8], end: i64) -> String {
    let text = String::from_utf8_lossy(checkpoint);
    let starts = |line: &str| line.split_once(' ')?.1.parse::<i64>().ok();
    let entries = text.lines().skip(2);
    let with_records = entries.filter(|line| starts(line).is_none_or(|start| start < end));
    with_records.flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_transaction_after_the_slice_may_be_missing() {
        for actual in ["90 1@4", "90 1@4,2@9"] {
            assert!(lists_aborted(actual, "90 1@4,2@9?"), "{actual}");
        }
        for actual in ["90 ", "90 2@9", "80 1@4", "90 1@4,3@5"] {
            assert!(!lists_aborted(actual, "90 1@4,2@9?"), "{actual}");
        }
    }
}
