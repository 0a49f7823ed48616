//! Scenes by name, for `--scene` and `plants.txt`. Most are one ingredient of the random plans, alone on a small
//! cluster. No other fault interrupts it there, so many of its seeds reach the state that it was written for.

use milena_base::Prng;

use super::{
    DiskScene, Fault, MILLI, Mistake, Plan, Roles, SECOND, Shape, SickScene, Time, changes,
    combined, damage, directed, extras, levels, losses, scenes, shape, standalone, tiered,
};
use Source::{Backup, Disk, Extra, Faults, Plans, Sick, Tiered};

/// Enough batches for each producer to write several times per second.
const BATCHES: u64 = 120;
const ONSET: Time = 3 * SECOND;

/// A named series of plans, one for each seed.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    pub name: &'static str,
    source: Source,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    Faults(fn(&mut Shape, &mut Prng) -> Vec<Fault>),
    Extra(fn(&mut Shape, &mut Vec<Fault>, &mut Prng)),
    Tiered(fn(&mut Shape, &mut Prng) -> Vec<Fault>),
    Disk(DiskScene),
    Sick(SickScene),
    Backup(Mistake),
    Plans(fn(u64) -> Plan),
}

const SCENES: &[(&str, Source)] = &[
    ("random", Plans(Plan::of_seed)),
    ("combined", Plans(combined::plan)),
    ("combined-damage", Plans(combined::with_damage)),
    ("combined-purges", Plans(combined::with_purges)),
    ("mirrors", Plans(Plan::with_mirrors)),
    (
        "damage",
        Plans(|seed| alone(seed, |shape, prng| damage::draw(seed, shape, prng))),
    ),
    ("scanned", Plans(damage::scanned)),
    ("older-levels", Plans(older_levels)),
    ("oldest-level", Faults(levels::oldest_level)),
    ("slow-syncs", Plans(slow_syncs)),
    (
        "stale-high-watermark",
        Faults(directed::stale_high_watermark),
    ),
    ("stale-isr-proposal", Faults(directed::stale_isr_proposal)),
    ("late-isr-change", Faults(directed::late_isr_change)),
    ("late-write", Faults(directed::late_write)),
    ("late-marker", Faults(directed::late_marker)),
    ("late-end", Faults(directed::late_end)),
    (
        "full-transaction-index",
        Faults(directed::full_transaction_index),
    ),
    ("failed-flush", Faults(directed::failed_flush)),
    (
        "recreated-trimmed-topic",
        Faults(directed::recreated_trimmed_topic),
    ),
    ("late-commits", Faults(directed::late_commits)),
    (
        "full-transaction-log",
        Faults(directed::full_transaction_log),
    ),
    (
        "stop-before-recovery",
        Faults(directed::stop_before_recovery),
    ),
    ("late-last-leader", Faults(directed::late_last_leader)),
    ("slow-returns", Faults(directed::slow_returns)),
    ("second-crash", Faults(directed::second_crash)),
    ("stale-consumer", Faults(directed::stale_consumer)),
    (
        "deposed-leaders",
        Faults(|_, prng| scenes::deposed_leaders(ONSET, prng)),
    ),
    (
        "late-requests",
        Faults(|shape, prng| scenes::late_requests(ONSET, shape, prng)),
    ),
    ("unknown-epoch", Faults(standalone::unknown_epoch)),
    ("failed-directory", Faults(standalone::failed_directory)),
    ("emptied-log", Faults(standalone::emptied_log)),
    (
        "deposed-coordinator",
        Faults(standalone::deposed_coordinator),
    ),
    (
        "late-calls",
        Extra(|shape, faults, prng| {
            extras::share_group(shape, faults, prng);
            extras::late_calls(shape, faults, prng);
        }),
    ),
    ("voters", Extra(extras::voters)),
    ("share-group", Extra(extras::share_group)),
    (
        "last-replica-loses-power",
        Extra(extras::last_replica_loses_power),
    ),
    ("blackout", Extra(losses::blackout)),
    ("checkpoints", Extra(losses::checkpoints)),
    (
        "recreated-keyed-topic",
        Extra(changes::recreated_keyed_topic),
    ),
    ("interrupted-uploads", Tiered(tiered::interrupted_uploads)),
    ("tiered-deletions", Tiered(tiered::deletions)),
    ("unclean-elections", Tiered(tiered::unclean_elections)),
    ("new-replicas", Tiered(tiered::new_replicas)),
    ("tiered-corruption", Tiered(tiered::corruption)),
    ("tiered-late-write", Tiered(directed::late_write)),
    (
        "unmounted-store",
        Tiered(|_, prng| tiered::unmounted_store(prng).into()),
    ),
    ("hung-sync", Disk(DiskScene::HungSync)),
    ("flushed-offloads", Disk(DiskScene::Offloads)),
    ("flushed-transactions", Disk(DiskScene::Transactions)),
    ("failed-sync", Disk(DiskScene::FailedSync)),
    ("absent-replica", Disk(DiskScene::AbsentReplica)),
    ("damaged-voter", Disk(DiskScene::DamagedVoter)),
    ("blank-voter", Faults(super::disks::blank_voter)),
    ("deleted-topic", Disk(DiskScene::DeletedTopic)),
    ("new-disk", Disk(DiskScene::NewDisk)),
    ("late-snapshot", Disk(DiskScene::LateSnapshot)),
    ("all-required", Sick(SickScene::AllRequired)),
    ("compared", Plans(Plan::with_comparison)),
    ("second-failure", Sick(SickScene::SecondFailure)),
    ("reformat", Backup(Mistake::Reformat)),
    ("running-copy", Backup(Mistake::RunningCopy)),
    ("stale-survivor", Backup(Mistake::StaleSurvivor)),
    ("missing-manifest", Backup(Mistake::MissingManifest)),
    ("lost-logs", Backup(Mistake::LostLogs)),
    ("expired-objects", Backup(Mistake::ExpiredObjects)),
    ("undo", Backup(Mistake::Undo)),
    ("slow-drill", Backup(Mistake::SlowDrill)),
];

impl Scene {
    pub fn named(name: &str) -> Result<Scene, String> {
        let found = SCENES.iter().find(|(known, _)| *known == name);
        let Some(&(name, source)) = found else {
            let names: Vec<&str> = SCENES.iter().map(|(name, _)| *name).collect();
            return Err(format!("{name} is none of the scenes {}", names.join(", ")));
        };
        Ok(Scene { name, source })
    }

    pub fn plan(self, seed: u64) -> Plan {
        match self.source {
            Faults(draw) => alone(seed, draw),
            Extra(add) => alone(seed, |shape, prng| {
                let mut faults = Vec::new();
                add(shape, &mut faults, prng);
                faults
            }),
            Tiered(draw) => alone(seed, |shape, prng| {
                shape.tiered = Some(tiered::settings(prng));
                draw(shape, prng)
            }),
            Disk(scene) => select(Plan::with_disks, seed, |it| it.disk_scene == Some(scene)),
            Sick(scene) => select(Plan::with_sickness, seed, |it| it.sick_scene == Some(scene)),
            Backup(mistake) => select(Plan::with_backups, seed, |it| it.mistake == Some(mistake)),
            Plans(generate) => generate(seed),
        }
    }
}

/// Three nodes with one partition and a steady network. The scene adds the clients that it needs besides producers.
fn alone(seed: u64, draw: impl FnOnce(&mut Shape, &mut Prng) -> Vec<Fault>) -> Plan {
    let prng = &mut Prng::new(seed ^ 0x616c_6f6e);
    let combined = Roles {
        controller: true,
        broker: true,
    };
    let mut shape = Shape {
        nodes: vec![combined; 3],
        topics: vec![1],
        delay: 2 * MILLI,
        spikes: 0,
        skew: 0,
        transactors: 0,
        members: 0,
        ..shape(prng)
    };
    let faults = draw(&mut shape, prng);
    Plan::new(seed, shape, faults, BATCHES)
}

/// The first matching plan of a generator, from a position that the seed determines.
fn select(generate: fn(u64) -> Plan, seed: u64, matches: impl Fn(&Shape) -> bool) -> Plan {
    let first = Prng::new(seed).below(1 << 32);
    let mut plans = (first..first + 1000).map(generate);
    let found = plans.find(|plan| matches(&plan.shape));
    found.expect("a generator has its scenes in turn")
}

fn slow_syncs(seed: u64) -> Plan {
    let matches = |shape: &Shape| shape.has_slow_syncs && shape.disk_scene.is_none();
    select(Plan::of_seed, seed, matches)
}

fn older_levels(seed: u64) -> Plan {
    select(Plan::of_seed, seed, |shape| shape.levels.is_some())
}
