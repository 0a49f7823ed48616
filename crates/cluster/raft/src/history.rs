//! Remembers which voter set and which `kraft.version` apply at each offset of the metadata log.
//!
//! From `kraft.version` 1 on, the voters are stored in the log itself, as control records. A replica uses the latest
//! set even before it is committed. It still needs the earlier ones: a truncation can remove the latest record, and a
//! snapshot must contain the set that applied at its own offset. Without any such record, the voters are those of
//! `controller.quorum.voters`.
//!
//! Waiting for the commit would be unsafe, because followers learn of it later than the leader. A follower could then
//! count votes with a set that is two changes old, whose majorities need not overlap with those of the current one.
//!
//! The history is rebuilt from the latest snapshot and the log at each start. Kafka class:
//! `KRaftControlRecordStateMachine`.

use std::collections::BTreeMap;

use milena_base::{Offset, reached};

use crate::batch::{ControlRecord, walk};
use crate::log::{Fault, ReplicatedLog, SnapshotId};
use crate::voters::VoterSet;

/// The read size when the log is scanned for control records.
const READ_BYTES: usize = 1 << 20;

/// Voter sets and `kraft.version`s by offset.
#[derive(Debug)]
pub(crate) struct ControlHistory {
    static_voters: VoterSet,
    /// Offset −1 denotes the *bootstrap snapshot*, which formatting the storage writes. Its voters are not in the log
    /// until the first leader appends them.
    voters: BTreeMap<Offset, VoterSet>,
    kraft_versions: BTreeMap<Offset, i16>,
    /// The first offset that was not read yet.
    next: Offset,
}

impl ControlHistory {
    /// Reads the latest snapshot and the log after it.
    pub fn load(static_voters: VoterSet, log: &dyn ReplicatedLog) -> Result<ControlHistory, Fault> {
        let mut history = ControlHistory {
            static_voters,
            voters: BTreeMap::new(),
            kraft_versions: BTreeMap::new(),
            next: log.start_offset(),
        };
        history.reload(log)?;
        Ok(history)
    }

    /// Reads the latest snapshot and the log again: at the start, and after a snapshot has replaced the log.
    pub fn reload(&mut self, log: &dyn ReplicatedLog) -> Result<(), Fault> {
        self.voters.clear();
        self.kraft_versions.clear();
        self.next = log.start_offset();
        if let Some(id) = log.latest_snapshot() {
            self.load_snapshot(log, id)?;
            self.next = id.offset;
        }
        self.catch_up(log)
    }

    fn load_snapshot(&mut self, log: &dyn ReplicatedLog, id: SnapshotId) -> Result<(), Fault> {
        // A snapshot has control records in its first and in its last batch. The last batch only has the footer, so the
        // first one is enough.
        let head = log.read_snapshot(id, 0, READ_BYTES)?;
        let first = walk(head).next().transpose()?;
        let Some(first) = first else {
            return Err(Fault::corrupt(format!("snapshot {id} is empty")));
        };
        for record in first.control {
            // A snapshot describes the state after its last record. For the bootstrap snapshot, that offset is −1.
            self.apply(id.offset - 1, record);
        }
        Ok(())
    }

    /// Reads the control records that were appended since the last call.
    pub fn catch_up(&mut self, log: &dyn ReplicatedLog) -> Result<(), Fault> {
        while self.next < log.end_offset() {
            let bytes = log.read(self.next, READ_BYTES)?;
            let before = self.next;
            for batch in walk(bytes) {
                let batch = batch?;
                for (delta, record) in batch.control.into_iter().enumerate() {
                    self.apply(batch.base_offset + delta as i64, record);
                }
                self.next = batch.last_offset + 1;
            }
            if self.next <= before {
                return Err(Fault::corrupt(format!(
                    "the metadata log has no batch at offset {before}, though it ends at {}",
                    log.end_offset()
                )));
            }
        }
        Ok(())
    }

    fn apply(&mut self, offset: Offset, record: ControlRecord) {
        match record {
            ControlRecord::Voters(voters) => {
                self.voters.insert(offset, VoterSet::from_record(&voters));
            }
            ControlRecord::KRaftVersion(version) => {
                self.kraft_versions.insert(offset, version);
            }
            _ => {}
        }
    }

    /// Drops the control records at and after `end`.
    pub fn truncate(&mut self, end: Offset) {
        if !self.voters.split_off(&end).is_empty() {
            reached("a truncation removes a voter set");
        }
        self.kraft_versions.split_off(&end);
        self.next = self.next.min(end);
    }

    /// The latest voter set, committed or not.
    pub fn voters(&self) -> &VoterSet {
        self.voters
            .last_key_value()
            .map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// The voter set before the latest one, if it is known.
    pub fn voters_before(&self) -> Option<&VoterSet> {
        self.voters.values().rev().nth(1)
    }

    /// Offset of the record with the latest voter set. −1: the bootstrap snapshot. `None`: the configuration.
    pub fn voters_offset(&self) -> Option<Offset> {
        self.voters.last_key_value().map(|(offset, _)| *offset)
    }

    pub fn kraft_version(&self) -> i16 {
        self.kraft_versions
            .last_key_value()
            .map_or(0, |(_, version)| *version)
    }

    /// The `kraft.version` and the dynamic voter set from the records below `end`.
    pub fn before(&self, end: Offset) -> (i16, Option<&VoterSet>) {
        let version = self.kraft_versions.range(..end).next_back();
        let voters = self.voters.range(..end).next_back();
        (version.map_or(0, |(_, v)| *v), voters.map(|(_, v)| v))
    }
}
