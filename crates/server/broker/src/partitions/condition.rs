//! Decides what a replica may do while it may lack records.
//!
//! The publisher, the scanner, the cleaner and tiered storage each find their own kinds of [`Defect`], and only record
//! them in the [`ReplicaCondition`]. Code that is about to use a replica names its [`Activity`], and this table
//! decides. An activity needs the consent of all rows that apply, and an empty cell consents. The role is checked
//! separately.
//!
//! | Defect | Lead | Be preferred | Serve consumers | Serve followers | Compact | Upload | Back up |
//! |---|---|---|---|---|---|---|---|
//! | `UnknownEnd` | no | | no | no | | no | no |
//! | `UncomparedEnd` | | | | | | | no |
//! | `LostRecords` | | | as the leader | | | | |
//! | `DamagedRecords` | | no | | | no | | |
//! | `StoredDamage` | | no | | | | | |
//! | `MissingStart` | | no | | | | | |
//! | `DamagedIndex` | | | | | no | | |
//! | `FailedCleaning` | | | | | no | | |
//!
//! - An incomplete follower would return OFFSET_OUT_OF_RANGE for committed offsets, and consumers would discard their
//!   positions. If the controller elects it nevertheless, its log defines the partition.
//! - A backup of an uncompared log would replace the end offset with which that log still has to be compared.
//! - Damage stops neither reads nor uploads, because those fail only at the affected offsets.
//! - Compaction would write a segment in which the damage no longer shows.

use std::sync::atomic::{AtomicU16, Ordering};

use milena_log::{DamageKind, LogReader};

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// It is elected, and waits until remote storage shows where its log continues.
    UnknownEnd,
    /// It has continued at its own end before the backups could show whether it has lost later offsets.
    UncomparedEnd,
    /// It lacks records that it once had, and has not been in sync since.
    LostRecords,
    /// A check has confirmed that batches are invalid or missing.
    DamagedRecords,
    /// An earlier process has found such damage. Checking a large segment again takes minutes.
    StoredDamage,
    /// It has lost its first segments.
    MissingStart,
    /// A check has confirmed damage in an index, and cannot rebuild it.
    DamagedIndex,
    /// A cleaning has failed on the content of its log.
    FailedCleaning,
}

/// A column of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Activity {
    Lead,
    /// Be elected although another replica is just as eligible.
    BePreferred,
    ServeConsumers,
    ServeFollowers,
    Compact,
    /// Write segments to remote storage.
    Upload,
    /// Write its offsets, and its records if it is compacted, to a backup.
    BackUp,
}

impl Activity {
    fn forbidding_defects(self, is_leader: bool) -> &'static [Defect] {
        use Defect as D;
        match self {
            Activity::Lead | Activity::ServeFollowers | Activity::Upload => &[D::UnknownEnd],
            Activity::BackUp => &[D::UnknownEnd, D::UncomparedEnd],
            Activity::BePreferred => &[D::DamagedRecords, D::StoredDamage, D::MissingStart],
            Activity::ServeConsumers if is_leader => &[D::UnknownEnd],
            Activity::ServeConsumers => &[D::UnknownEnd, D::LostRecords],
            Activity::Compact => &[D::DamagedRecords, D::DamagedIndex, D::FailedCleaning],
        }
    }
}

impl Defect {
    fn of_confirmed(kind: DamageKind) -> Option<Defect> {
        use DamageKind as K;
        Some(match kind {
            K::MissingStart => Defect::MissingStart,
            K::MissingRecords
            | K::MissingFile
            | K::Unreadable
            | K::PartialBatch
            | K::InvalidHeader
            | K::Checksum
            | K::OffsetOrder => Defect::DamagedRecords,
            K::OffsetIndex | K::TimeIndex | K::TxnIndex => Defect::DamagedIndex,
            K::LeaderEpoch => return None,
        })
    }

    fn bit(self) -> u16 {
        1 << self as u8
    }
}

/// The defects of one replica. Every fetch reads them, so they share one atomic value.
#[derive(Debug, Default)]
pub(crate) struct ReplicaCondition(AtomicU16);

impl ReplicaCondition {
    pub fn of_opened_log(log: &LogReader) -> ReplicaCondition {
        let condition = ReplicaCondition::default();
        if log.was_suspected() {
            // The update keeps this only if the log has such a finding.
            condition.set(Defect::StoredDamage, true);
            condition.update_findings(log);
        }
        condition
    }

    pub fn has(&self, defect: Defect) -> bool {
        self.0.load(Ordering::Acquire) & defect.bit() != 0
    }

    /// Whether a defect follows from the findings of a log.
    pub fn has_damage(&self) -> bool {
        use Defect as D;
        [
            D::DamagedRecords,
            D::StoredDamage,
            D::MissingStart,
            D::DamagedIndex,
        ]
        .into_iter()
        .any(|it| self.has(it))
    }

    pub fn set(&self, defect: Defect, is_present: bool) {
        if is_present {
            self.0.fetch_or(defect.bit(), Ordering::AcqRel);
        } else {
            self.0.fetch_and(!defect.bit(), Ordering::AcqRel);
        }
    }

    /// Derives the defects that follow from the findings of the replica's log.
    pub fn update_findings(&self, log: &LogReader) {
        let confirmed = Vec::from_iter(
            log.confirmed_damage()
                .into_iter()
                .filter_map(Defect::of_confirmed),
        );
        for defect in [
            Defect::DamagedRecords,
            Defect::MissingStart,
            Defect::DamagedIndex,
        ] {
            self.set(defect, confirmed.contains(&defect));
        }

        let found = Vec::from_iter(
            log.findings()
                .iter()
                .filter_map(|it| Defect::of_confirmed(it.kind)),
        );
        if !found.contains(&Defect::DamagedRecords) {
            self.set(Defect::StoredDamage, false);
        }
    }

    /// `is_leader` is called only if the replica has a defect.
    pub(super) fn allows(&self, activity: Activity, is_leader: impl FnOnce() -> bool) -> bool {
        let bits = self.0.load(Ordering::Acquire);
        let is_absent = |defect: &Defect| bits & defect.bit() == 0;
        bits == 0
            || activity
                .forbidding_defects(is_leader())
                .iter()
                .all(is_absent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFECTS: [Defect; 8] = [
        Defect::UnknownEnd,
        Defect::UncomparedEnd,
        Defect::LostRecords,
        Defect::DamagedRecords,
        Defect::StoredDamage,
        Defect::MissingStart,
        Defect::DamagedIndex,
        Defect::FailedCleaning,
    ];
    const ACTIVITIES: [Activity; 7] = [
        Activity::Lead,
        Activity::BePreferred,
        Activity::ServeConsumers,
        Activity::ServeFollowers,
        Activity::Compact,
        Activity::Upload,
        Activity::BackUp,
    ];

    /// The cells of a defect's first row in a text.
    fn row_in(text: &str, defect: Defect) -> Vec<&str> {
        let name = format!("| `{defect:?}` |");
        let (_, cells) = text
            .lines()
            .find_map(|line| line.split_once(&name))
            .unwrap();
        cells.split_terminator('|').map(str::trim).collect()
    }

    fn consents(cell: &str, is_leader: bool) -> bool {
        match cell {
            "" => true,
            "no" => false,
            "as the leader" => is_leader,
            other => panic!("unknown cell: {other}"),
        }
    }

    #[test]
    fn all_combinations_of_defects_follow_the_documented_table() {
        let manual = include_str!("../../../../../docs/internals/health.md");
        let table = DEFECTS.map(|defect| row_in(manual, defect));
        assert_eq!(
            table,
            DEFECTS.map(|defect| row_in(include_str!("condition.rs"), defect))
        );

        // One value passes through all combinations, so each defect is also removed again.
        let condition = ReplicaCondition::default();
        for combination in 0..1u32 << DEFECTS.len() {
            let rows =
                Vec::from_iter((0..DEFECTS.len()).filter(|row| combination & (1 << row) != 0));
            for (row, defect) in DEFECTS.into_iter().enumerate() {
                condition.set(defect, rows.contains(&row));
            }
            for (column, activity) in ACTIVITIES.into_iter().enumerate() {
                for is_leader in [false, true] {
                    let expected = rows
                        .iter()
                        .all(|row| consents(table[*row][column], is_leader));
                    let is_allowed = condition.allows(activity, || is_leader);
                    assert_eq!(
                        is_allowed, expected,
                        "{activity:?}, rows {rows:?}, leader: {is_leader}"
                    );
                }
            }
        }
    }
}
