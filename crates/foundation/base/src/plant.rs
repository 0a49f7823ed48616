//! Planted bugs: known Kafka bugs that the simulator reintroduces one at a time, to verify that it detects them. Each
//! plant reverts one fix at its site, and any other safeguard that would mask it. Only the simulator's build enables
//! the `plants` feature; other builds compile the faulty branches out.

/// Declares the plants with their names, so that none can be missing from [`Plant::ALL`].
macro_rules! plants {
    ($($(#[$doc:meta])* $plant:ident = $name:literal,)*) => {
        /// A fix that can be reverted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Plant {
            $($(#[$doc])* $plant,)*
        }

        impl Plant {
            /// Every plant. `dev/sim/plants.txt` names a run that detects each.
            pub const ALL: &[Plant] = &[$(Plant::$plant,)*];

            /// The Kafka issue key, or a description if there is no issue.
            pub fn name(self) -> &'static str {
                match self {
                    $(Plant::$plant => $name,)*
                }
            }
        }
    };
}

plants! {
    /// A follower truncates to its high watermark instead of to the point where its log diverges from the leader's.
    Kip101 = "KIP-101",
    /// A leader returns an epoch's end offset without indicating that it never had that epoch.
    Kip279 = "KIP-279",
    /// A follower joins the in-sync replicas before it has reached the start of the leader's epoch.
    Kafka7128 = "KAFKA-7128",
    /// A previous incarnation of a broker joins the ISR.
    Kafka14617 = "KAFKA-14617",
    /// The controller accepts an AlterPartition request with a stale partition epoch.
    StaleIsrChange = "stale-isr-change",
    /// A leader of the quorum that is cut off from the others goes on leading.
    Kafka15489 = "KAFKA-15489",
    /// A batch opens a transaction without verification by the coordinator.
    Kafka14402 = "KAFKA-14402",
    /// A log is written to after a write failed.
    Kafka10778 = "KAFKA-10778",
    /// A directory is not synced after files were created in it.
    Kafka3968 = "KAFKA-3968",
    /// An election by log comparison waits forever for a replica whose log directory has failed.
    OfflineReplicaBlocks = "offline-replica-blocks",
    /// In an election by log comparison, a stale replica beats a log that was emptied by retention.
    EmptiedLogLoses = "emptied-log-loses",
    /// The time for a replica to report its log counts from the start of the wait, so a last leader that returns late
    /// is elected without a comparison.
    LateReplicaLeads = "late-replica-leads",
    /// An election waits without a limit only for the last leader, although another replica had all committed records.
    IntactReplicaTimesOut = "intact-replica-times-out",
    /// A broker that came back without its page cache is still eligible to lead.
    Kip966 = "KIP-966",
    /// A broker that stops before it has recovered its logs from a crash records a clean shutdown.
    Kafka10471 = "KAFKA-10471",
    /// A truncated log retains the producer state of the removed batches.
    Kafka12153 = "KAFKA-12153",
    /// A crash that left a log without `partition.metadata` keeps the broker from starting.
    Kafka16814 = "KAFKA-16814",
    /// A marker is already in the log when recording its transaction fails, and the next batch reuses its offset.
    Kafka7866 = "KAFKA-7866",
    /// A flush does not wait for the leader epochs' checkpoint.
    Kafka16541 = "KAFKA-16541",
    /// A producer expires by the age of its records, even if its last transaction has just ended.
    Kafka9144 = "KAFKA-9144",
    /// The partitions of a failed log directory are recreated in another one.
    Kafka16234 = "KAFKA-16234",
    /// An offset that was committed without an expiry time is treated as expired.
    Kafka8069 = "KAFKA-8069",
    /// A broker that is fenced joins the in-sync replicas.
    Kip841 = "KIP-841",
    /// A reader's current leader epoch is not validated.
    Kip320 = "KIP-320",
    /// An active controller that was removed from the voters goes on leading.
    Kafka17608 = "KAFKA-17608",
    /// Transactions share an epoch, so a late EndTxn ends the next transaction.
    Kafka17754 = "KAFKA-17754",
    /// The completion of a transaction is rewritten when its commit is late, regardless of later records.
    Kafka10080 = "KAFKA-10080",
    /// The epoch that ends a transaction takes effect even though its append failed.
    Kafka9666 = "KAFKA-9666",
    /// A coordinator reads the high watermark without its leader epoch, after it has lost the partition.
    Kafka20634 = "KAFKA-20634",
    /// The first replica to return becomes leader, regardless of how much of its log remains.
    LessMayLead = "less-may-lead",
    /// The share coordinator writes a snapshot without compacting it or checking its size.
    OversizedSnapshot = "oversized-snapshot",
    /// The log of a recreated topic starts at the deleted topic's checkpointed offset.
    OldLogStart = "old-log-start",
    /// Recovery mistakes a compaction gap for data loss and drops all later segments.
    OrdinaryGap = "ordinary-gap",
    /// A recreated topic inherits the deleted topic's cleaner checkpoint.
    OldCleanerOffset = "old-cleaner-offset",
    /// The recovery point stays where it was when a log is truncated below it.
    OldRecoveryPoint = "old-recovery-point",
    /// A backup belongs to a cluster id, so a cluster that was formatted again replaces it.
    BackupByClusterId = "backup-by-cluster-id",
    /// A backup writer does not notice that a copy of its cluster writes to the same generation.
    UnnoticedSecondWriter = "unnoticed-second-writer",
    /// A restore records the segments before a gap, so the restored cluster deletes them.
    DeleteBeforeGap = "delete-before-gap",
    /// A recovered quorum deletes remote segments according to its older metadata.
    RecoveryDeletes = "recovery-deletes",
    /// A leader that has lost its log starts at offset 0, although the bucket has its records.
    EmptyLeaderAtZero = "empty-leader-at-zero",
    /// Remote segments stay unreadable after `__remote_log_metadata` has lost their records.
    UnrecordedSegmentsAreLost = "unrecorded-segments-are-lost",
    /// The backup of an unchanged log is never read back or listed again.
    UnverifiedBackup = "unverified-backup",
    /// The objects of a segment are deleted despite `remote.storage.deletion.delay.ms`.
    UndelayedDeletion = "undelayed-deletion",
    /// A restore fails if a running cluster replaces an object that it has listed.
    RestoreListsOnce = "restore-lists-once",
    /// Local retention deletes a segment whose upload has started but is not recorded as finished.
    DeleteBeforeRecorded = "delete-before-recorded",
    /// A remote segment counts as part of the log although its leader epochs belong to a truncated history.
    ForeignLineage = "foreign-lineage",
    /// A segment is uploaded before the last stable offset has passed it.
    UploadUnstable = "upload-unstable",
    /// Remote segments are deleted because their topic id is unknown, without a recorded deletion.
    SweepUnknownTopic = "sweep-unknown-topic",
    /// Batches from the object store are served without verifying their checksums.
    UncheckedRemoteRead = "unchecked-remote-read",
    /// A follower that starts from remote storage does not install the producer snapshot.
    RemoteStartWithoutState = "remote-start-without-state",
    /// A broker writes to a store without looking for the cluster's marker in it.
    UnverifiedStore = "unverified-store",
    /// A mirror ignores an aborted transaction that began before the offset of its fetch.
    MirrorCopiesAborted = "mirror-copies-aborted",
    /// After a failed append, a mirror adopts the target's log end offset but fetches on from where it was.
    MirrorKeepsFetchOffset = "mirror-keeps-fetch-offset",
    /// A sync is credited with the records that were appended while it ran.
    SyncCoversLaterAppends = "sync-covers-later-appends",
    /// A follower fetches from its log end offset before the records below it are synced.
    FetchBeforeSync = "fetch-before-sync",
    /// A broker whose log directory hangs goes on leading after another leader was elected.
    DeposedWhileStalled = "deposed-while-stalled",
    /// A local segment is deleted before the record of its upload is flushed.
    UnflushedUploadRecord = "unflushed-upload-record",
    /// The state of a transaction is not flushed although its records are.
    UnflushedTransactionState = "unflushed-transaction-state",
    /// Recovery accepts the cached pages of a sync that has failed.
    TrustedCache = "trusted-cache",
    /// Compaction removes a tombstone that an offline replica has not fetched.
    UnreplicatedTombstone = "unreplicated-tombstone",
    /// A follower continues its log although its leader has removed a tombstone or marker that it lacks.
    MissedPurge = "missed-purge",
    /// A voter that has lost flushed records takes part in elections.
    DamagedVoterVotes = "damaged-voter-votes",
    /// A voter with a new disk elects a candidate that has records, although it may have lost later ones.
    BlankVoterVotes = "blank-voter-votes",
    /// A metadata follower takes a batch that its snapshot replaced during the fetch for divergence.
    StaleMetadataFetch = "stale-metadata-fetch",
    /// A restart removes the directories of deleted partitions before their delay has passed.
    RestartEndsDeleteDelay = "restart-ends-delete-delay",
    /// The only replica of a partition is not elected when it reports a new log directory.
    OnlyReplicaWaits = "only-replica-waits",
    /// A demoted broker leaves an ISR that then has fewer than `min.insync.replicas` members.
    DemotionBelowMinIsr = "demotion-below-min-isr",
    /// A demoted broker stays out of an ISR that has fallen below `min.insync.replicas`.
    DemotedNeverRejoins = "demoted-never-rejoins",
    /// A leader with a bad disk hands over a partition whose followers lack acknowledged records.
    EarlyHandover = "early-handover",
    /// A follower does not sync the segment that it has truncated.
    UnsyncedTruncation = "unsynced-truncation",
    /// DeleteRecords succeeds although a replica that can be elected has not stored the deletion.
    UnstoredDeletion = "unstored-deletion",
    /// A leader appends a transaction marker that arrives after its retry.
    LateMarker = "late-marker",
}

#[cfg(feature = "plants")]
mod planting {
    use std::cell::Cell;

    use super::Plant;

    thread_local!(static PLANTED: Cell<Option<Plant>> = const { Cell::new(None) });

    /// Plants a bug on this thread, replacing the previous one. Returns false if the build has no plants.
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

    /// Plants a bug on this thread, replacing the previous one. Returns false if the build has no plants.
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
