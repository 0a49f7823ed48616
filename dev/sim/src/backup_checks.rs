//! Restores every generation in the bucket, and checks what comes back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use milena_backup::Error;
use milena_backup::restore::{Backup, Plan, Progress, Target, restore};
use milena_base::{Instant, Now, Offset, Timestamp, TopicIdPartition};
use milena_config::NodeConfig;
use milena_disk::SimDisk;
use milena_records::{Limits, batches};
use milena_tiered::store::SimRuntime;
use milena_tiered::{RemoteStorage, StorageSettings};

use crate::bucket::Bucket;
use crate::clients::history_writer::{COMPACTED_TOPIC, ORDINARY_TOPIC, TIERED_TOPIC};
use crate::node::WALL_AT_ZERO;
use crate::partition_checks::{Check, violation};
use crate::plan::{MILLI, Time};

/// The access of an offline command to the bucket.
pub struct Command {
    pub storage: RemoteStorage,
    pub runtime: Arc<SimRuntime>,
}

impl Command {
    pub fn start(bucket: &Bucket, now: Time) -> Command {
        let (mono, wall) = (Instant::ZERO, wall_clock(now));
        let runtime = SimRuntime::new(now, Now { mono, wall });
        let store = Arc::new(bucket.store.client(runtime.clone()));
        let storage = RemoteStorage::new(store, runtime.clone(), StorageSettings::default());
        storage.gate().open_for_command();
        Command { storage, runtime }
    }

    pub fn list(&self) -> Vec<Backup> {
        self.list_as_of(None)
    }

    fn list_as_of(&self, time: Option<Timestamp>) -> Vec<Backup> {
        let listed = Backup::list_as_of(&self.storage, None, time);
        self.runtime.run(listed).expect("this client has no faults")
    }

    pub fn plan(&self, backup: &Backup, config: &NodeConfig) -> Result<Plan, Error> {
        let (backups, progress) = (self.list(), Progress::new(drop));
        let plan = Plan::read(&self.storage, &backups, backup, config, &progress);
        self.runtime.run(plan)
    }

    fn write(
        &self,
        plan: &Plan,
        (disk, config): (&SimDisk, &NodeConfig),
        adjust: impl FnOnce(&mut Target),
    ) -> Result<(), Error> {
        let mut target = Target::new(plan, config, None, false)?;
        // A fault can interrupt a backup after its offsets were read.
        target.accepts_loss = plan.findings.losses.is_empty();
        adjust(&mut target);
        let (disk, progress) = (Arc::new(disk.clone()), Progress::new(drop));
        let restored = restore(&self.storage, plan, &target, disk, config, &progress, || {});
        self.runtime.run(restored)
    }

    /// The disk of a read-only copy.
    pub fn disk_of_copy(&self, plan: &Plan, config: &NodeConfig) -> Result<SimDisk, Error> {
        let disk = SimDisk::new(0);
        self.write(plan, (&disk, config), |it| it.is_read_only = true)?;
        Ok(disk)
    }

    /// The values that a read-only copy gets from a plan.
    pub fn values_of_copy(
        &self,
        plan: &Plan,
        bucket: &Bucket,
        config: &NodeConfig,
    ) -> Result<BTreeSet<u64>, Error> {
        let disk = self.disk_of_copy(plan, config)?;
        let mut restored = BTreeSet::new();
        for (path, bytes) in disk.files(Path::new("/data")) {
            if [COMPACTED_TOPIC, ORDINARY_TOPIC]
                .iter()
                .any(|it| path.starts_with(it))
                && path.ends_with(".log")
            {
                restored.extend(values(bytes.into(), Offset::ZERO..Offset::MAX));
            }
        }
        if let Some(topic) = plan.image.topics.id(TIERED_TOPIC) {
            let log = &plan.partitions[&TopicIdPartition::new(topic, 0)];
            for segment in &log.segments {
                restored.extend(values(bucket.read(segment)?, log.start..log.end));
            }
        }
        Ok(restored)
    }

    /// Restores a generation to an empty disk. `adjust` applies the operator's flags.
    pub fn restore(
        &self,
        backup: &Backup,
        (disk, config): (&SimDisk, &NodeConfig),
        adjust: impl FnOnce(&mut Target),
    ) -> Result<Plan, Error> {
        let plan = self.plan(backup, config)?;
        self.write(&plan, (disk, config), adjust)?;
        Ok(plan)
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        self.runtime.clear();
    }
}

pub fn wall_clock(now: Time) -> Timestamp {
    Timestamp(WALL_AT_ZERO + (now / MILLI) as i64)
}

/// The values that were restorable at some time.
#[derive(Default)]
pub struct BackupChecks {
    seen: BTreeSet<u64>,
    /// Two histories that have diverged.
    pub diverged: Option<[u64; 2]>,
    /// The time that the restores return to.
    pub as_of: Option<Timestamp>,
}

impl BackupChecks {
    /// A record that was restorable stays restorable: no plan lets retention, compaction or a user delete one.
    pub fn restorable_records_stay(
        &mut self,
        bucket: &Bucket,
        config: &NodeConfig,
        now: Time,
    ) -> Check {
        let generations = match restore_all(bucket, config, now, self.as_of) {
            Ok(generations) => generations,
            Err(error) => return violation("backups-restore", error.to_string()),
        };
        let current = BTreeSet::from_iter(generations.values().flatten().copied());
        if let Some(lost) = self.seen.difference(&current).next() {
            let (history, number) = (lost >> 32, *lost as u32);
            let details = format!("record {number} of history {history} is in no generation");
            return violation("restorable-records-stay", details);
        }
        self.seen = current;
        self.histories_are_separate(&generations)
    }

    fn histories_are_separate(&self, generations: &BTreeMap<String, BTreeSet<u64>>) -> Check {
        for (id, values) in generations {
            let has = |history: &u64| values.iter().any(|value| value >> 32 == *history);
            if let Some(diverged) = self.diverged.filter(|diverged| diverged.iter().all(has)) {
                let details = format!("generation {id} has records of the histories {diverged:?}");
                return violation("histories-are-apart", details);
            }
        }
        Ok(())
    }

    pub fn has_restored(&self, history: u64) -> bool {
        self.seen.iter().any(|value| value >> 32 == history)
    }

    pub fn count(&self) -> u64 {
        self.seen.len() as u64
    }
}

/// The values that each generation restores as a read-only copy.
fn restore_all(
    bucket: &Bucket,
    config: &NodeConfig,
    now: Time,
    as_of: Option<Timestamp>,
) -> Result<BTreeMap<String, BTreeSet<u64>>, Error> {
    let (command, mut generations) = (Command::start(bucket, now), BTreeMap::new());
    let backups = command.list_as_of(as_of);
    for backup in backups.iter().filter(|it| it.image.is_some()) {
        let plan = command.plan(backup, config)?;
        if let Some(loss) = plan.findings.losses.first() {
            let id = &backup.generation.id;
            return Err(Error::Refused(format!("generation {id}: {loss}")));
        }

        let restored = command.values_of_copy(&plan, bucket, config)?;
        generations.insert(backup.generation.id.clone(), restored);
    }
    Ok(generations)
}

fn values(bytes: Bytes, offsets: std::ops::Range<Offset>) -> Vec<u64> {
    let mut found = Vec::new();
    for batch in batches(bytes).flatten() {
        let records = batch.records(Limits::default()).flatten();
        let records = records.filter(|record| offsets.contains(&record.offset));
        let values = records.filter_map(|record| record.value?[..].try_into().ok());
        found.extend(values.map(u64::from_be_bytes));
    }
    found
}
