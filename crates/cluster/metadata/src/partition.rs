//! A partition in the metadata (Kafka's `PartitionRegistration`).

use milena_base::{BrokerId, Uuid};
use milena_protocol::{PartitionChangeRecord, PartitionRecord};

use crate::{Loss, MetadataVersion, ReplayError};

/// In a record: there is no leader.
pub const NO_LEADER: i32 = -1;
/// In a PartitionChangeRecord: the leader stays the same.
pub const NO_LEADER_CHANGE: i32 = -2;

/// Whether the leader still has to recover from an unclean election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderRecoveryState {
    #[default]
    Recovered,
    Recovering,
}

impl LeaderRecoveryState {
    /// In a PartitionChangeRecord: the state stays the same.
    pub const NO_CHANGE: i8 = -1;

    pub fn value(self) -> i8 {
        match self {
            LeaderRecoveryState::Recovered => 0,
            LeaderRecoveryState::Recovering => 1,
        }
    }

    pub fn from_value(value: i8) -> Option<LeaderRecoveryState> {
        match value {
            0 => Some(LeaderRecoveryState::Recovered),
            1 => Some(LeaderRecoveryState::Recovering),
            _ => None,
        }
    }
}

/// Invariant: `directories` has one entry for each replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// The first one is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The log directory of each replica, or a reserved id.
    pub directories: Vec<Uuid>,
    pub isr: Vec<BrokerId>,
    pub removing_replicas: Vec<BrokerId>,
    pub adding_replicas: Vec<BrokerId>,
    /// Eligible leader replicas (KIP-966).
    pub elr: Vec<BrokerId>,
    /// The leader or the last leader, and then the replicas that would be eligible if they had not crashed.
    pub last_known_elr: Vec<BrokerId>,
    /// [`BrokerId::NONE`] if there is none.
    pub leader: BrokerId,
    pub leader_recovery_state: LeaderRecoveryState,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
}

impl Partition {
    pub(crate) fn from_record(record: &PartitionRecord) -> Result<Partition, ReplayError> {
        let or_empty =
            |ids: &Option<Vec<i32>>| BrokerId::from_wire(ids.as_deref().unwrap_or_default());
        Ok(Partition {
            replicas: BrokerId::from_wire(&record.replicas),
            directories: directories(&record.directories, record.replicas.len())?,
            isr: BrokerId::from_wire(&record.isr),
            removing_replicas: BrokerId::from_wire(&record.removing_replicas),
            adding_replicas: BrokerId::from_wire(&record.adding_replicas),
            elr: or_empty(&record.eligible_leader_replicas),
            last_known_elr: or_empty(&record.last_known_elr),
            leader: BrokerId(record.leader),
            leader_recovery_state: recovery_state(record.leader_recovery_state)?,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        })
    }

    /// The partition after a change. Each change raises the partition epoch. If the record names a leader, even the
    /// same one, the leader epoch increases, too.
    pub fn merge(&self, change: &PartitionChangeRecord) -> Result<Partition, ReplayError> {
        let or_current = |new: &Option<Vec<i32>>, old: &[BrokerId]| {
            new.as_deref()
                .map_or_else(|| old.to_vec(), BrokerId::from_wire)
        };
        let replicas = or_current(&change.replicas, &self.replicas);
        let listed = change.directories.as_ref().unwrap_or(&self.directories);
        let (leader, leader_epoch) = match change.leader {
            NO_LEADER_CHANGE => (self.leader, self.leader_epoch),
            leader => (BrokerId(leader), self.leader_epoch + 1),
        };
        let leader_recovery_state = match change.leader_recovery_state {
            LeaderRecoveryState::NO_CHANGE => self.leader_recovery_state,
            value => recovery_state(value)?,
        };
        Ok(Partition {
            directories: directories(listed, replicas.len())?,
            replicas,
            isr: or_current(&change.isr, &self.isr),
            removing_replicas: or_current(&change.removing_replicas, &self.removing_replicas),
            adding_replicas: or_current(&change.adding_replicas, &self.adding_replicas),
            elr: or_current(&change.eligible_leader_replicas, &self.elr),
            last_known_elr: or_current(&change.last_known_elr, &self.last_known_elr),
            leader,
            leader_recovery_state,
            leader_epoch,
            partition_epoch: self.partition_epoch + 1,
        })
    }

    pub fn has_leader(&self) -> bool {
        self.leader != BrokerId::NONE
    }

    /// The first replica; [`BrokerId::NONE`] if there are no replicas.
    pub fn preferred_replica(&self) -> BrokerId {
        self.replicas.first().copied().unwrap_or(BrokerId::NONE)
    }

    pub fn has_preferred_leader(&self) -> bool {
        self.leader == self.preferred_replica()
    }

    /// Whether the ELR or the last known ELR has a member.
    pub fn remembers_eligible_replicas(&self) -> bool {
        !self.elr.is_empty() || !self.last_known_elr.is_empty()
    }

    pub fn is_reassigning(&self) -> bool {
        !self.removing_replicas.is_empty() || !self.adding_replicas.is_empty()
    }

    /// The log directory of a replica; `None` if the broker has no replica.
    pub fn directory(&self, replica: BrokerId) -> Option<Uuid> {
        let at = self.replicas.iter().position(|r| *r == replica)?;
        self.directories.get(at).copied()
    }

    /// The record that creates this partition. The ELR is written only if `elr_enabled`.
    pub fn to_record(
        &self,
        topic_id: Uuid,
        partition_id: i32,
        version: MetadataVersion,
        elr_enabled: bool,
    ) -> Result<(PartitionRecord, i16), Loss> {
        let elr =
            |ids: &[BrokerId]| (elr_enabled && !ids.is_empty()).then(|| BrokerId::to_wire(ids));
        let mut record = PartitionRecord {
            partition_id,
            topic_id,
            replicas: BrokerId::to_wire(&self.replicas),
            isr: BrokerId::to_wire(&self.isr),
            removing_replicas: BrokerId::to_wire(&self.removing_replicas),
            adding_replicas: BrokerId::to_wire(&self.adding_replicas),
            leader: self.leader.0,
            leader_recovery_state: self.leader_recovery_state.value(),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: Vec::new(),
            eligible_leader_replicas: elr(&self.elr),
            last_known_elr: elr(&self.last_known_elr),
        };
        if version.supports_directory_assignment() {
            record.directories = self.directories.clone();
        } else if self
            .directories
            .iter()
            .any(|d| *d != Uuid::DIRECTORY_MIGRATING)
        {
            let lost = "the directory assignment state of one or more replicas";
            return Err(Loss(lost.to_owned()));
        }
        Ok((record, version.partition_record_version()))
    }

    /// The partition with an empty ELR, after a ClearElrRecord; `None` if the ELR is empty already.
    pub(crate) fn without_elr(&self) -> Option<Partition> {
        if !self.remembers_eligible_replicas() {
            return None;
        }
        Some(Partition {
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            partition_epoch: self.partition_epoch + 1,
            ..self.clone()
        })
    }
}

fn recovery_state(value: i8) -> Result<LeaderRecoveryState, ReplayError> {
    LeaderRecoveryState::from_value(value)
        .ok_or_else(|| ReplayError::new(format!("invalid leader recovery state {value}")))
}

/// The log directory of each replica. If the record has none, as before 3.7-IV2, all are `MIGRATING`.
fn directories(listed: &[Uuid], replicas: usize) -> Result<Vec<Uuid>, ReplayError> {
    if listed.iter().all(|d| *d == Uuid::DIRECTORY_MIGRATING) {
        return Ok(vec![Uuid::DIRECTORY_MIGRATING; replicas]);
    }
    if listed.len() != replicas {
        return Err(ReplayError::new(format!(
            "{} directories for {replicas} replicas",
            listed.len()
        )));
    }
    Ok(listed.to_vec())
}
