//! Measures how long a broker takes to load the metadata of many remote segments, and how much memory that needs.
//!
//! Usage: `cargo bench -p milena-tiered --bench startup -- [SEGMENTS [PARTITIONS]]` (defaults: 1,000,000 and
//! 10,000). The program applies the records and writes a snapshot, and a second process loads it.
#![allow(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::error::Error;
use std::path::Path;
use std::process::{self, Command};
use std::time::Instant;
use std::{env, fs};

use milena_base::{BrokerId, Epoch, Offset, Prng, Timestamp, TopicIdPartition, Uuid};
use milena_disk::OsDisk;
use milena_log::EpochEntry;
use milena_tiered::catalog::snapshot::{self, Origin};
use milena_tiered::catalog::{MetadataRecord, Shard, partition_for};
use milena_tiered::{Catalog, SegmentId, SegmentMetadata, SegmentState};

const ORIGIN: Origin<'static> = Origin {
    cluster_id: "cluster",
    topic_id: Uuid([1; 16]),
    shards: 50,
};

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).filter(|arg| arg != "--bench").collect();
    if let [mode, path] = &args[..]
        && mode == "--load"
    {
        return load(Path::new(path));
    }
    let number = |at: usize, default| args.get(at).map_or(Ok(default), |text| text.parse());
    let (segments, partitions): (i64, i64) = (number(0, 1_000_000)?, number(1, 10_000)?.max(1));
    let started_at = Instant::now();
    let mut shards: Vec<Shard> = (0..ORIGIN.shards).map(|_| Shard::default()).collect();
    let mut prng = Prng::new(1);
    for n in 0..segments {
        let segment = segment((n % partitions) as i32, n / partitions, &mut prng);
        let shard = &mut shards[partition_for(segment.id.partition, ORIGIN.shards)];
        for state in [SegmentState::CopyStarted, SegmentState::CopyFinished] {
            let record = MetadataRecord::transition(&segment, state, BrokerId(1), Timestamp(1));
            shard.apply(&record);
        }
    }
    report("apply all records", started_at)?;
    let path = env::temp_dir().join(format!("{}-{}", snapshot::FILE, process::id()));
    let started_at = Instant::now();
    snapshot::write(&OsDisk, &path, ORIGIN, shards.iter())?;
    report("write the snapshot", started_at)?;
    let mut second = Command::new(env::current_exe()?);
    let status = second.arg("--load").arg(&path).status();
    fs::remove_file(&path)?;
    process::exit(status?.code().unwrap_or(1))
}

fn segment(partition: i32, index: i64, prng: &mut Prng) -> SegmentMetadata {
    let start_offset = Offset(index * 1000);
    SegmentMetadata {
        id: SegmentId {
            topic: "orders".into(),
            partition: TopicIdPartition::new(Uuid([2; 16]), partition),
            id: Uuid::random(prng),
        },
        start_offset,
        end_offset: start_offset + 999,
        broker: BrokerId(1),
        max_timestamp: Timestamp(index),
        event_timestamp: Timestamp(index),
        epochs: vec![EpochEntry {
            epoch: Epoch::ZERO,
            start_offset,
        }],
        size: 1 << 30,
        custom_metadata: None,
        state: SegmentState::CopyStarted,
        is_txn_index_empty: true,
    }
}

fn load(path: &Path) -> Result<(), Box<dyn Error>> {
    let started_at = Instant::now();
    let shards = snapshot::read(&OsDisk, path, ORIGIN)?.ok_or("the snapshot is missing")?;
    let (catalog, mut segments) = (Catalog::default(), 0);
    for log in shards.iter().flat_map(Shard::logs) {
        segments += log.len();
        catalog.publish(log.clone());
    }
    report(&format!("start with {segments} segments"), started_at)
}

fn report(step: &str, started_at: Instant) -> Result<(), Box<dyn Error>> {
    let seconds = started_at.elapsed().as_secs_f64();
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.and_then(|line| line.split_whitespace().next());
    let peak_kib: u64 = peak.ok_or("the peak memory is unknown")?.parse()?;
    println!(
        "{step}: {seconds:.2} s, peak memory {} MiB",
        peak_kib / 1024
    );
    Ok(())
}
