//! The shards of one internal topic on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, Prng};

use crate::context::ShardOutput;
use crate::event::{Batch, Event, LoadedRecord, LogEnd};
use crate::shard::Shard;
use crate::slot::{RuntimeContext, Slot};

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How long a response waits for the high watermark (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
    /// The maximum batch size for non-atomic writes.
    pub batch_bytes_max: usize,
    /// No record is added to a larger atomic batch. Each record repeats its group's id, so the records of a small
    /// request could take gigabytes before the log rejects them.
    pub atomic_batch_bytes_max: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            commit_timeout: Duration::from_millis(5000),
            batch_bytes_max: 512 * 1024,
            atomic_batch_bytes_max: 64 << 20,
        }
    }
}

/// The state of a partition that this node leads.
enum LoadState<S: Shard> {
    Loading(Slot<S>),
    Active(Slot<S>),
    Failed,
}

struct LeaderPartition<S: Shard> {
    epoch: Epoch,
    load_state: LoadState<S>,
    /// Why the load has failed, until the owner takes it.
    load_error: Option<String>,
    /// Its deadline in [`Runtime::deadlines`]; [`Instant::NEVER`] if it has none there.
    deadline: Instant,
}

/// All shards of one kind that this node leads.
pub struct Runtime<S: Shard> {
    options: Options,
    shared: S::Shared,
    prng: Prng,
    shards: BTreeMap<i32, LeaderPartition<S>>,
    /// The next deadline of each shard, sorted so that a request to one shard does not have to scan the others.
    deadlines: BTreeSet<(Instant, i32)>,
}

impl<S: Shard> Runtime<S> {
    pub(crate) fn new(shared: S::Shared, prng: Prng) -> Runtime<S> {
        Runtime {
            options: S::options(&shared),
            shared,
            prng,
            shards: BTreeMap::new(),
            deadlines: BTreeSet::new(),
        }
    }

    pub(crate) fn shared(&self) -> &S::Shared {
        &self.shared
    }

    /// Handles an event and appends the resulting actions to `outputs`.
    pub(crate) fn step(&mut self, event: Event, now: Now, outputs: &mut Vec<ShardOutput<S::Task>>) {
        match event {
            Event::Elected { shard, epoch } => self.on_elected(shard, epoch, outputs),
            Event::Resigned { shard, epoch } => self.on_resigned(shard, epoch, now, outputs),
            Event::Records {
                shard,
                epoch,
                records,
                high_watermark,
            } => self.load_records(shard, epoch, records, high_watermark),
            Event::Loaded {
                shard,
                epoch,
                result,
            } => self.on_loaded(shard, epoch, result, now, outputs),
            Event::Appended { shard, result } => {
                self.with_slot(shard, now, outputs, |slot, context| {
                    slot.on_appended(result, context)
                });
            }
            Event::HighWatermark { shard, offset } => {
                self.with_slot(shard, now, outputs, |slot, context| {
                    slot.on_high_watermark(offset, context)
                });
            }
            Event::Tick => {
                let due = self.deadlines.iter();
                let due = due.take_while(|(deadline, _)| *deadline <= now.mono);
                for shard in due.map(|(_, shard)| *shard).collect::<Vec<_>>() {
                    self.with_slot(shard, now, outputs, |slot, context| slot.tick(context));
                }
            }
        }
    }

    /// When the next [`Event::Tick`] is due. An earlier tick is harmless.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Checks that a shard can serve requests. Errors: `NOT_COORDINATOR`, `COORDINATOR_LOAD_IN_PROGRESS`.
    pub fn check_available(&self, shard: i32) -> Result<(), ErrorCode> {
        match self
            .shards
            .get(&shard)
            .map(|partition| &partition.load_state)
        {
            Some(LoadState::Active(_)) => Ok(()),
            Some(LoadState::Loading(_)) => Err(ErrorCode::CoordinatorLoadInProgress),
            Some(LoadState::Failed) | None => Err(ErrorCode::NotCoordinator),
        }
    }

    pub(crate) fn take_load_error(&mut self, shard: i32) -> Option<String> {
        self.shards.get_mut(&shard)?.load_error.take()
    }

    /// The leader epoch of a partition that this node leads.
    pub fn epoch(&self, shard: i32) -> Option<Epoch> {
        self.shards.get(&shard).map(|partition| partition.epoch)
    }

    /// All partitions that this node leads.
    pub fn leader_partitions(&self) -> impl Iterator<Item = i32> + '_ {
        self.shards.keys().copied()
    }

    /// Partitions whose shards are loaded, in ascending order.
    pub fn active_shards(&self) -> impl Iterator<Item = i32> + '_ {
        let if_active = |(&shard, partition): (&i32, &LeaderPartition<S>)| {
            matches!(partition.load_state, LoadState::Active(_)).then_some(shard)
        };
        self.shards.iter().filter_map(if_active)
    }

    /// A loaded shard and its committed state, for metrics and tests.
    pub fn loaded_shard(&self, shard: i32) -> Option<(&S, S::Snapshot)> {
        match &self.shards.get(&shard)?.load_state {
            LoadState::Active(slot) => Some((slot.shard(), slot.committed_state())),
            LoadState::Loading(_) | LoadState::Failed => None,
        }
    }

    /// A shard with everything that it has replayed, even if it is still loading.
    pub fn shard_in_memory(&self, shard: i32) -> Option<&S> {
        match &self.shards.get(&shard)?.load_state {
            LoadState::Active(slot) | LoadState::Loading(slot) => Some(slot.shard()),
            LoadState::Failed => None,
        }
    }

    /// The offset below which a loaded shard treats its records as committed.
    pub fn committed_offset(&self, shard: i32) -> Option<Offset> {
        match &self.shards.get(&shard)?.load_state {
            LoadState::Active(slot) => Some(slot.committed_offset()),
            LoadState::Loading(_) | LoadState::Failed => None,
        }
    }

    pub(crate) fn loading_slot(&mut self, shard: i32) -> Option<&mut Slot<S>> {
        match &mut self.shards.get_mut(&shard)?.load_state {
            LoadState::Loading(slot) => Some(slot),
            LoadState::Active(_) | LoadState::Failed => None,
        }
    }

    /// Keep a shard that is loaded or loading. If there had been another leader in between, [`Event::Resigned`] would
    /// have dropped it. A failed load is repeated in the same epoch too, because the log may not have been open yet.
    fn on_elected(&mut self, shard: i32, epoch: Epoch, outputs: &mut Vec<ShardOutput<S::Task>>) {
        if let Some(partition) = self.shards.get_mut(&shard) {
            let has_failed = matches!(partition.load_state, LoadState::Failed);
            if epoch < partition.epoch || (epoch == partition.epoch && !has_failed) {
                return;
            }
            if let LoadState::Active(_) = partition.load_state {
                partition.epoch = epoch;
                return;
            }
        }
        let mut slot = Slot::new(shard, S::new(shard, &self.shared));
        if let Some(abandoned) = self.loading_slot(shard) {
            slot.inherit_queue(abandoned);
        }
        let load_state = LoadState::Loading(slot);
        let deadline = Instant::NEVER;
        let partition = LeaderPartition {
            epoch,
            load_state,
            load_error: None,
            deadline,
        };
        self.shards.insert(shard, partition);
        outputs.push(ShardOutput::Load(shard, epoch));
    }

    fn on_resigned(
        &mut self,
        shard: i32,
        epoch: Option<Epoch>,
        now: Now,
        outputs: &mut Vec<ShardOutput<S::Task>>,
    ) {
        let is_stale =
            |partition: &LeaderPartition<S>| epoch.is_some_and(|epoch| epoch <= partition.epoch);
        if self.shards.get(&shard).is_none_or(is_stale) {
            return;
        }
        let Some(partition) = self.shards.remove(&shard) else {
            return;
        };
        self.deadlines.remove(&(partition.deadline, shard));
        if let LoadState::Active(slot) | LoadState::Loading(slot) = partition.load_state {
            slot.unload(&mut RuntimeContext {
                now,
                prng: &mut self.prng,
                epoch: partition.epoch,
                options: self.options,
                outputs,
            });
        }
    }

    fn load_records(
        &mut self,
        shard: i32,
        epoch: Epoch,
        records: Vec<LoadedRecord>,
        high_watermark: Offset,
    ) {
        let Some(partition) = self.shards.get_mut(&shard).filter(|it| it.epoch == epoch) else {
            return;
        };
        let LoadState::Loading(slot) = &mut partition.load_state else {
            return;
        };
        if let Err(reason) = slot.load(records, high_watermark) {
            tracing::error!(shard, "failed to load a coordinator partition: {reason}");
            partition.load_state = LoadState::Failed;
            partition.load_error = Some(reason);
        }
    }

    fn on_loaded(
        &mut self,
        shard: i32,
        epoch: Epoch,
        result: Result<LogEnd, String>,
        now: Now,
        outputs: &mut Vec<ShardOutput<S::Task>>,
    ) {
        let Some(partition) = self.shards.get_mut(&shard).filter(|it| it.epoch == epoch) else {
            return;
        };
        let load_state = std::mem::replace(&mut partition.load_state, LoadState::Failed);
        let LoadState::Loading(slot) = load_state else {
            partition.load_state = load_state;
            return;
        };
        match result {
            Ok(end) => {
                partition.load_state = LoadState::Active(slot);
                self.with_slot(shard, now, outputs, |slot, context| {
                    slot.finish_load(end, context)
                });
            }
            Err(reason) => {
                tracing::error!(shard, "failed to read a coordinator partition: {reason}");
                partition.load_error = Some(reason);
            }
        }
    }

    /// Calls a loaded shard and forwards its output: responses first, then the append.
    pub(crate) fn with_slot(
        &mut self,
        shard: i32,
        now: Now,
        outputs: &mut Vec<ShardOutput<S::Task>>,
        work: impl FnOnce(&mut Slot<S>, &mut RuntimeContext<'_, S::Task>) -> Option<Batch>,
    ) {
        let Some(partition) = self.shards.get_mut(&shard) else {
            return;
        };
        let LoadState::Active(slot) = &mut partition.load_state else {
            return;
        };
        let batch = work(
            slot,
            &mut RuntimeContext {
                now,
                prng: &mut self.prng,
                epoch: partition.epoch,
                options: self.options,
                outputs,
            },
        );
        let deadline = slot.next_deadline().unwrap_or(Instant::NEVER);
        if deadline != partition.deadline {
            self.deadlines.remove(&(partition.deadline, shard));
            if deadline != Instant::NEVER {
                self.deadlines.insert((deadline, shard));
            }
            partition.deadline = deadline;
        }
        outputs.extend(batch.map(|batch| ShardOutput::Append(shard, partition.epoch, batch)));
    }
}
