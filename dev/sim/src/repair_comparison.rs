//! Compares a combined plan that damages files with the same plan under `log.segment.repair.enable=false`.
//!
//! Damage that stays can cost records and availability, so the other checks cannot judge a damaged partition, and such a
//! run need not converge. Instead, no partition may lose more with the repair than without it. That is meaningful only
//! if the two runs are otherwise alike. The second run therefore gets the faults of the first one, at the same times and
//! on the same nodes. Random delays depend on the time of an event, not on the number of earlier ones, and both runs end
//! at the same time.
//!
//! Three kinds of differences remain that depend on chance, in both directions. They are counted and reported, but do not
//! fail a run:
//! - Damage that stays changes who leads, and stops reassignments and compaction. Even a repair's few microseconds can
//!   decide a close election, or whether a node joins an ISR before a fault hits it. The runs have then *diverged*,
//!   because later faults hit other roles or records.
//! - If a power failure or an unclean election may lose records, microseconds decide which ones. That includes the
//!   unflushed records of one replica, which may have been the only intact copy.
//! - Any event that the repair shifts gets other random delays, and one lost packet can cost a second. A longer outage
//!   therefore counts only if it remains in further pairs of runs, whose delays differ from the first damage on.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::path::Path;

use milena_base::{BrokerId, Digest, Prng, TopicIdPartition};
use milena_disk::SimDisk;
use milena_metadata::Partition;

use crate::node::{ExitKind, Node};
use crate::partition_checks::mixed::{IntactLog, Losses};
use crate::partition_checks::{Violation, violation};
use crate::plan::{Fault, Kind, Plan, SECOND, Target, Time, is_mixed};
use crate::world::{Phase, World};
use crate::{Transcript, run_variant};

/// A run ends this long after its faults have healed.
pub const SETTLES_WITHIN: Time = 8 * SECOND;
/// The repair may not add this much to the time in which a partition refuses writes.
const EXTRA_OUTAGE_LIMIT: Time = SECOND;
/// The limit for a partition without damage. A shift of microseconds can cost any partition a backoff or a heartbeat.
const UNDAMAGED_EXTRA_OUTAGE_LIMIT: Time = 2 * SECOND;

/// The number of further pairs of runs that must all show a longer outage.
const VARIANTS: u64 = 3;

/// What has happened to a partition.
#[derive(Debug, Default)]
pub struct Fate {
    /// For how long it could not commit a write.
    outage: Time,
    roles: Vec<Roles>,
    /// The digest of each file that was damaged.
    damage: Vec<u64>,
    /// The bytes of its segments that each power failure has taken from a replica, if any.
    unflushed_losses: Vec<usize>,
    /// `None` if the run has ended before all of its brokers were serving again.
    losses: Option<Losses>,
    /// Whether a fault other than damage has lost records of it, as its settings allow.
    has_permitted_loss: bool,
}

#[derive(Debug)]
struct Roles {
    since: Time,
    leader: BrokerId,
    replicas: Vec<BrokerId>,
}

impl Roles {
    fn are_same(&self, other: &Roles) -> bool {
        self.leader == other.leader && self.replicas == other.replicas
    }
}

impl Fate {
    fn has_diverged_from(&self, other: &Fate) -> bool {
        let is_alike = |(a, b): (&Roles, &Roles)| {
            a.are_same(b) && a.since.abs_diff(b.since) < EXTRA_OUTAGE_LIMIT
        };
        let has_same_roles = self.roles.len() == other.roles.len()
            && self.roles.iter().zip(&other.roles).all(is_alike);
        self.damage != other.damage || !has_same_roles
    }

    fn has_longer_outage_than(&self, other: &Fate) -> bool {
        let limit = if self.damage.is_empty() {
            UNDAMAGED_EXTRA_OUTAGE_LIMIT
        } else {
            EXTRA_OUTAGE_LIMIT
        };
        self.outage >= other.outage + limit
    }

    fn has_lost_more_than(&self, other: &Fate) -> bool {
        let losses = self.losses.as_ref().zip(other.losses.as_ref());
        losses.is_some_and(|(own, its)| !own.is_subset(its))
    }

    fn is_worse_than(&self, other: &Fate) -> bool {
        self.has_longer_outage_than(other) || self.has_lost_more_than(other)
    }
}

/// How some partitions have fared with the repair. One that has lost other records is both better and worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub partitions: u64,
    pub better: u64,
    pub worse: u64,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.partitions += other.partitions;
        self.better += other.better;
        self.worse += other.worse;
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The damaged partitions that may not fare worse.
    pub strict: Tally,
    /// The damaged partitions whose fate depends on chance.
    pub by_chance: Tally,
    /// The undamaged partitions whose fate does. No repair touches them, so they show how much chance alone does.
    pub controls: Tally,
}

impl World {
    /// Derives all random outcomes of the next event from its time.
    pub fn reseed(&mut self) {
        let variant = if self.damaged_files.is_empty() {
            0
        } else {
            self.variant
        };
        let mut prng = Prng::new(Prng::new(self.plan.seed ^ variant).next_u64() ^ self.now);
        self.net.prng = prng.fork();
        for node in &mut self.nodes {
            node.disk.reseed(prng.next_u64());
            node.mutations_before_event = node.disk.mutations();
        }
        self.prng = prng;
    }

    /// Notes a fault that is applied now, for the second run. An armed crash is noted when it occurs, because the calls
    /// of a repair count towards it.
    pub fn record_fault(&mut self, node: usize, kind: &Kind) {
        if !matches!(
            kind,
            Kind::Kill {
                at_call: Some(_),
                ..
            } | Kind::Power {
                at_call: Some(_),
                ..
            }
        ) {
            self.record_fault_at(self.now, node, kind.clone());
        }
    }

    /// Notes a crash during the current event. The second run crashes at the same call, or directly afterwards if that
    /// call was the repair's.
    pub fn record_crash(&mut self, node: usize, exit: ExitKind, down: Time) {
        let target = &self.nodes[node];
        let call = target.disk.mutations() - target.mutations_before_event;
        for (at, at_call) in [(self.now, Some(call)), (self.now + 1, None)] {
            let kind = match exit {
                ExitKind::PowerLoss => Kind::Power { down, at_call },
                _ => Kind::Kill { down, at_call },
            };
            self.record_fault_at(at, node, kind);
        }
    }

    fn record_fault_at(&mut self, at: Time, node: usize, kind: Kind) {
        let Phase::Working(since) = self.phase else {
            return;
        };
        let hits_node = !matches!(kind, Kind::Operate { .. } | Kind::DamageFile { .. });
        if hits_node && self.plan.shape.combines_damage() {
            self.isrs_at_faults.insert((at, node), self.isrs_with(node));
        }
        self.applied_faults
            .push(Fault::new(at - since, Target::Node(node), kind));
    }

    fn isrs_with(&self, node: usize) -> Vec<(String, bool)> {
        let broker = self.nodes[node].id();
        let all = self.latest_partitions().into_iter();
        all.filter(|(.., partition)| partition.isr.contains(&broker))
            .map(|(id, topic, it)| (format!("{topic}-{}", id.partition), it.leader == broker))
            .collect()
    }

    pub fn record_damage(&mut self, partition: String, bytes: &[u8]) {
        let mut digest = Digest::default();
        digest.bytes(bytes);
        self.fates
            .entry(partition)
            .or_default()
            .damage
            .push(digest.value());
    }

    /// Cuts a node's power, and notes what each partition has lost.
    pub fn cut_power(&mut self, node: usize) {
        let disk = &self.nodes[node].disk;
        if !self.plan.shape.combines_damage() {
            return disk.power_cut();
        }

        let before = segment_bytes(disk);
        disk.power_cut();
        let after = segment_bytes(disk);
        for (partition, bytes) in before {
            let lost = bytes.saturating_sub(after.get(&partition).copied().unwrap_or(0));
            if let Some(fate) = self.fates.get_mut(&partition).filter(|_| lost > 0) {
                fate.unflushed_losses.push(lost);
            }
        }
    }

    /// The plan of the second run.
    pub fn plan_without_repair(&self) -> Plan {
        let mut plan = self.plan.clone();
        plan.shape.repairs_in_place = false;
        plan.faults.clone_from(&self.applied_faults);
        plan
    }

    /// Notes the roles of each partition, and adds `interval` to its outage if it cannot commit a write now.
    pub fn observe_fates(&mut self, interval: Time) {
        for (id, topic, partition) in self.partitions() {
            let can_commit = self.can_commit(id, &partition);
            let fate = self
                .fates
                .entry(format!("{topic}-{}", id.partition))
                .or_default();
            fate.outage += if can_commit { 0 } else { interval };
            let roles = Roles {
                since: self.now,
                leader: partition.leader,
                replicas: partition.replicas.clone(),
            };
            if partition.has_leader()
                && !fate.roles.last().is_some_and(|last| last.are_same(&roles))
            {
                fate.roles.push(roles);
            }
        }
    }

    fn are_serving(&self, brokers: &[BrokerId]) -> bool {
        let is_down = |node: &Node| node.serving().is_none() && brokers.contains(&node.id());
        !self.nodes.iter().any(is_down)
    }

    fn can_commit(&self, id: TopicIdPartition, partition: &Partition) -> bool {
        if !self.are_serving(&partition.isr) {
            return false;
        }
        let leader = self.nodes.iter().find(|it| it.id() == partition.leader);
        let hosted = leader.and_then(|it| it.serving()?.broker.partitions.hosted(id));
        hosted.is_some_and(|hosted| {
            let role = hosted.partition.role();
            let min_isr = partition
                .replicas
                .len()
                .min(hosted.rules().min_isr as usize);
            role.is_leader && !role.offline && partition.isr.len() >= min_isr
        })
    }

    pub fn find_losses(&mut self) {
        for (id, topic, partition) in self.partitions().into_iter().filter(|it| is_mixed(&it.1)) {
            let logs = self.nodes.iter().filter_map(|node| {
                let hosted = node.live.as_ref()?.broker.partitions.hosted(id)?;
                Some(IntactLog::read(
                    &hosted,
                    node,
                    partition.isr.contains(&node.id()),
                ))
            });
            let found = self
                .partition_checks
                .mixed
                .losses(id, &topic, &Vec::from_iter(logs));
            let losses = self.are_serving(&partition.replicas).then_some(found);
            let fate = self
                .fates
                .entry(format!("{topic}-{}", id.partition))
                .or_default();
            fate.losses = losses;
            fate.has_permitted_loss = self.partition_checks.mixed.has_permitted_loss(id);
        }
    }
}

/// The size of the segments in each partition's directory.
fn segment_bytes(disk: &SimDisk) -> BTreeMap<String, usize> {
    let mut sizes = BTreeMap::new();
    for (path, bytes) in disk.files(Path::new("/")) {
        if let Some(partition) = path.rsplit('/').nth(1).filter(|_| path.ends_with(".log")) {
            *sizes.entry(partition.to_owned()).or_default() += bytes.len();
        }
    }
    sizes
}

/// Whether the repair prolongs a partition's outage in every variant of the second run's plan.
fn always_prolongs_outage(partition: &str, off: &World) -> Result<bool, Violation> {
    let fate = |variant, repairs| {
        let mut plan = off.plan.clone();
        plan.shape.repairs_in_place = repairs;
        let mut world = run_variant(&plan, variant, Transcript::default());
        match world.failure {
            Some(failure) => Err(failure.violation),
            None => Ok(world.fates.remove(partition).unwrap_or_default()),
        }
    };
    for variant in 1..=VARIANTS {
        if !fate(variant, true)?.has_longer_outage_than(&fate(variant, false)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// \[84\]: the repair in place costs no record, key or second of availability that doing nothing keeps.
pub fn compare(on: &World, off: &World) -> Result<Outcomes, Violation> {
    // In a run that has diverged, an operation may have added a partition that the other one lacks.
    let pairs = || {
        on.fates
            .iter()
            .filter_map(|(name, fate)| Some((name, fate, off.fates.get(name)?)))
    };
    let starts = |world: &World| Vec::from_iter(world.nodes.iter().map(|node| node.starts));
    let hits_other_isrs =
        |(fault, isrs)| off.isrs_at_faults.get(fault).is_some_and(|it| it != isrs);
    let has_diverged = starts(on) != starts(off)
        || on.isrs_at_faults.iter().any(hits_other_isrs)
        || pairs().any(|(_, fate, baseline)| fate.has_diverged_from(baseline));

    let mut outcomes = Outcomes::default();
    for (name, fate, baseline) in pairs() {
        let has_other_loss =
            fate.has_permitted_loss || fate.unflushed_losses != baseline.unflushed_losses;
        let has_longer_outage = fate.has_longer_outage_than(baseline);
        let is_harmed = !has_diverged
            && (!has_other_loss && fate.has_lost_more_than(baseline)
                || has_longer_outage && always_prolongs_outage(name, off)?);
        if is_harmed {
            return violation(
                "repairs-do-no-harm",
                format!("{name} has {fate:?} instead of {baseline:?}"),
            );
        }

        let is_by_chance = has_diverged || has_other_loss || has_longer_outage;
        let tally = match (fate.damage.is_empty(), is_by_chance) {
            (false, false) => &mut outcomes.strict,
            (false, true) => &mut outcomes.by_chance,
            (true, true) => &mut outcomes.controls,
            (true, false) => continue,
        };
        *tally += Tally {
            partitions: 1,
            better: baseline.is_worse_than(fate).into(),
            worse: fate.is_worse_than(baseline).into(),
        };
    }
    Ok(outcomes)
}

/// Describes each partition that has fared worse with the repair, for the transcript.
pub fn describe_worse(on: &World, off: &World) -> Vec<String> {
    let describe = |(name, fate): (&String, &Fate)| {
        let baseline = off.fates.get(name).filter(|it| fate.is_worse_than(it))?;
        Some(format!("{name} has {fate:?} instead of {baseline:?}"))
    };
    on.fates.iter().filter_map(describe).collect()
}
