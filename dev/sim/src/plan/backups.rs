//! Plans in which an operator makes a mistake with backups, a restore or a quorum recovery. They involve several
//! clusters with one bucket, so [`crate::histories`] runs them.

use milena_base::Prng;

use super::{MICRO, MILLI, Plan, Roles, Tiered, shape};

/// What the operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// After the disks are lost, the nodes are formatted again with the same cluster id.
    Reformat,
    /// A copy of the disks is started while the original runs.
    RunningCopy,
    /// A copy of the disks is recovered while the original runs.
    Drill,
    /// After the disks are lost, an old copy with a shorter retention is recovered.
    StaleSurvivor,
    /// A manifest is missing during a restore, and deletions are enabled afterwards.
    MissingManifest,
    /// A generation is restored on two nodes.
    SecondRestore,
    /// All logs are lost while the metadata survives, and the nodes start while the store is down.
    LostLogs,
    /// A lifecycle rule expires the backup of an idle log, and a bit flips in the next one.
    ExpiredObjects,
    /// Topics are deleted or expire while deletions are delayed, and the operator returns to an earlier time.
    Undo,
    /// The cluster deletes the objects that a restore of a copy has listed.
    SlowDrill,
    /// No mistake: the cluster can be lost at any time, while an ordinary topic has transactions, retention,
    /// DeleteRecords and unclean elections.
    None,
}

impl Mistake {
    /// All except [`Mistake::None`].
    pub const ALL: [Mistake; 10] = [
        Mistake::Reformat,
        Mistake::RunningCopy,
        Mistake::Drill,
        Mistake::StaleSurvivor,
        Mistake::MissingManifest,
        Mistake::SecondRestore,
        Mistake::LostLogs,
        Mistake::ExpiredObjects,
        Mistake::Undo,
        Mistake::SlowDrill,
    ];
}

impl Plan {
    /// The seeds take turns through the mistakes, first with one node and then with three. The last ten of
    /// every 50 have [`Mistake::None`].
    pub fn with_backups(seed: u64) -> Plan {
        let mut prng = Prng::new(seed ^ 0x6261_636b);
        let mut shape = shape(&mut prng);
        let count = Mistake::ALL.len() as u64;
        let roles = Roles {
            controller: true,
            broker: true,
        };
        shape.mistake = Some(Mistake::ALL[(seed % count) as usize]);
        shape.nodes = vec![roles; [1, 3][(seed / count % 2) as usize]];
        if seed % 50 >= 40 {
            shape.mistake = Some(Mistake::None);
            shape.nodes = vec![roles; 3];
        }
        (shape.dynamic_quorum, shape.slow_fetchers) = (true, 0);
        (shape.delay, shape.spikes) = (300 * MICRO, 0);
        shape.tiered = Some(Tiered {
            latency: MILLI + prng.below(10 * MILLI),
            chunk_bytes: 256 << 10,
            cache_bytes: 8 << 20,
            compresses: false,
            segment_bytes: "1024",
            local_retention_bytes: "1",
            rolls_early: true,
            starts_after_uploads: false,
            has_unclean_topic: false,
        });
        Plan {
            seed,
            shape,
            faults: Vec::new(),
            batches: 0,
            plant: None,
            digests_effects: true,
        }
    }
}
