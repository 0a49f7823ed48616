//! Known bugs of Kafka that the simulator brings back, one at a time, to see that it would find them. A plant reverts one
//! fix, where that is. Only the simulator's own build has the feature `plants`: in any other nothing is planted, and the
//! compiler leaves the other way out.

/// A fix that can be reverted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// A follower truncates to its high watermark instead of to where its log parts from the leader's.
    Kip101,
    /// A leader tells where an epoch ends, but not that it never knew that epoch.
    Kip279,
    /// A follower joins the in-sync replicas before it has reached the start of the leader's epoch.
    Kafka7128,
    /// A broker's earlier life joins the in-sync replicas.
    Kafka14617,
    /// A leader of the quorum that is cut off from the others goes on leading.
    Kafka15489,
    /// Nobody asks whether a producer has a transaction before its batch opens one.
    Kafka14402,
    /// A log is written to after a write failed.
    Kafka10778,
    /// A directory is not synced after files were made in it.
    Kafka3968,
    /// An election by log comparison waits forever for a replica whose log directory has failed.
    OfflineReplicaBlocks,
    /// In an election by log comparison, a stale replica beats a log that was emptied by retention.
    EmptiedLogLoses,
    /// A broker that came back without its page cache is still eligible to lead.
    Kip966,
    /// A broker that stops before it has recovered its logs from a crash has stopped cleanly.
    Kafka10471,
    /// A log that was cut still knows the producers of what was cut off.
    Kafka12153,
    /// A crash that left a log without `partition.metadata` keeps the broker from starting.
    Kafka16814,
    /// A marker is in the log when noting its transaction fails, and the next batch gets its offset.
    Kafka7866,
    /// A flush does not wait for the leader epochs' checkpoint.
    Kafka16541,
    /// A producer is forgotten by the age of its records, even if its last transaction has just ended.
    Kafka9144,
    /// What lies in a log directory that failed is made anew in another.
    Kafka16234,
    /// An offset that was committed without an expiry of its own counts as expired.
    Kafka8069,
    /// A broker that is fenced joins the in-sync replicas.
    Kip841,
    /// Who reads is not asked which epoch of the leader it believes in.
    Kip320,
    /// An active controller that was removed from the voters goes on leading.
    Kafka17608,
    /// A transaction has no epoch of its own: an end that comes late is the next one's.
    Kafka17754,
    /// The completion of a transaction is written again when its commit is late, whatever came after it.
    Kafka10080,
    /// The epoch that ends a transaction counts, though the log refused it.
    Kafka9666,
    /// Whoever comes back first leads, however little is left of its log.
    LessMayLead,
    /// The share coordinator writes a snapshot without compacting it or checking its size.
    OversizedSnapshot,
    /// The log of a topic that was made anew begins where the deleted one's checkpoint says.
    OldLogStart,
    /// Recovery takes the gap that a cleaning left for a loss, and drops every segment behind it.
    OrdinaryGap,
    /// A topic that was made anew counts as cleaned as far as the deleted one was.
    OldCleanerOffset,
    /// The recovery point stays where it was when a log is truncated below it.
    OldRecoveryPoint,
}

impl Plant {
    /// What every change is tested with comes first (`.ci/run`).
    pub const ALL: [Plant; 31] = [
        Plant::Kip101,
        Plant::Kip279,
        Plant::Kafka7128,
        Plant::Kafka14617,
        Plant::Kafka15489,
        Plant::Kafka14402,
        Plant::Kafka10778,
        Plant::Kafka3968,
        Plant::OfflineReplicaBlocks,
        Plant::EmptiedLogLoses,
        Plant::Kip966,
        Plant::Kafka10471,
        Plant::Kafka12153,
        Plant::Kafka16814,
        Plant::Kafka7866,
        Plant::Kafka16541,
        Plant::Kafka9144,
        Plant::Kafka16234,
        Plant::Kafka8069,
        Plant::Kip841,
        Plant::Kip320,
        Plant::Kafka17608,
        Plant::Kafka17754,
        Plant::Kafka10080,
        Plant::Kafka9666,
        Plant::LessMayLead,
        Plant::OversizedSnapshot,
        Plant::OldLogStart,
        Plant::OrdinaryGap,
        Plant::OldCleanerOffset,
        Plant::OldRecoveryPoint,
    ];

    /// Its name in Kafka's tracker, or what it does where Kafka's tracker has none.
    pub fn name(self) -> &'static str {
        match self {
            Plant::Kip101 => "KIP-101",
            Plant::Kip279 => "KIP-279",
            Plant::Kafka7128 => "KAFKA-7128",
            Plant::Kafka14617 => "KAFKA-14617",
            Plant::Kafka15489 => "KAFKA-15489",
            Plant::Kafka14402 => "KAFKA-14402",
            Plant::Kafka10778 => "KAFKA-10778",
            Plant::Kafka3968 => "KAFKA-3968",
            Plant::OfflineReplicaBlocks => "offline-replica-blocks",
            Plant::EmptiedLogLoses => "emptied-log-loses",
            Plant::Kip966 => "KIP-966",
            Plant::Kafka10471 => "KAFKA-10471",
            Plant::Kafka12153 => "KAFKA-12153",
            Plant::Kafka16814 => "KAFKA-16814",
            Plant::Kafka7866 => "KAFKA-7866",
            Plant::Kafka16541 => "KAFKA-16541",
            Plant::Kafka9144 => "KAFKA-9144",
            Plant::Kafka16234 => "KAFKA-16234",
            Plant::Kafka8069 => "KAFKA-8069",
            Plant::Kip841 => "KIP-841",
            Plant::Kip320 => "KIP-320",
            Plant::Kafka17608 => "KAFKA-17608",
            Plant::Kafka17754 => "KAFKA-17754",
            Plant::Kafka10080 => "KAFKA-10080",
            Plant::Kafka9666 => "KAFKA-9666",
            Plant::LessMayLead => "less-may-lead",
            Plant::OversizedSnapshot => "oversized-snapshot",
            Plant::OldLogStart => "old-log-start",
            Plant::OrdinaryGap => "ordinary-gap",
            Plant::OldCleanerOffset => "old-cleaner-offset",
            Plant::OldRecoveryPoint => "old-recovery-point",
        }
    }
}

#[cfg(feature = "plants")]
mod planting {
    use std::cell::Cell;

    use super::Plant;

    thread_local!(static PLANTED: Cell<Option<Plant>> = const { Cell::new(None) });

    /// Plants a bug on this thread, instead of the one before. False where the build knows no plants.
    pub fn plant(plant: Option<Plant>) -> bool {
        PLANTED.set(plant);
        true
    }

    /// Whether this fix is reverted.
    pub fn planted(plant: Plant) -> bool {
        PLANTED.get() == Some(plant)
    }
}

#[cfg(not(feature = "plants"))]
mod planting {
    use super::Plant;

    /// Plants a bug on this thread, instead of the one before. False where the build knows no plants.
    pub fn plant(plant: Option<Plant>) -> bool {
        plant.is_none()
    }

    /// Whether this fix is reverted.
    #[inline(always)]
    pub const fn planted(_: Plant) -> bool {
        false
    }
}

pub use planting::{plant, planted};
