//! Changes of one partition: its next state, and the PartitionChangeRecord for it (Kafka's `PartitionChangeBuilder`).
//!
//! For example, a partition has the replicas 1, 2 and 3, and `min.insync.replicas` is 2. ISR are the in-sync replicas.
//! ELR are the eligible leader replicas: they left the ISR when it was too small, and still have all committed records
//! (KIP-966).
//!
//! | Event | Leader | ISR | ELR |
//! |---|---|---|---|
//! | | 1 | 1, 2, 3 | |
//! | Brokers 2 and 3 stop | 1 | 1 | 2, 3 |
//! | Broker 1 stops | none | | 1, 2, 3 |
//! | Broker 2 comes back | 2 | 2 | 1, 3 |
//!
//! A broker that did not stop cleanly leaves the ELR, since it may have lost records (`eligibility.rs`). If no replica
//! is left in ISR and ELR, the logs are compared, or an *unclean* election finds a leader that may lack committed
//! records. Either way, the partition is marked as `Recovering` until that leader reports that it has recovered
//! (KIP-704).
//!
//! A caller creates a [`PartitionChangeBuilder`] from the partition and sets what it wants, for example a smaller ISR.
//! [`PartitionChangeBuilder::build`] then updates the ELR, elects a leader, completes a reassignment and raises the
//! leader epoch, as far as each is needed.

mod eligibility;
mod rules;

use std::collections::BTreeMap;

use milena_base::{BrokerId, Plant, Uuid, planted, reached};
use milena_health::Soundness;
use milena_metadata::{LeaderRecoveryState, MetadataVersion, NO_LEADER_CHANGE, Partition};
use milena_protocol::PartitionChangeRecord;

use crate::reassignment;

/// The kinds of elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElectionKind {
    /// Elects the preferred replica if it can lead. Otherwise the current leader stays, or any in-sync replica leads.
    Preferred,
    /// Keeps the current leader, or elects any in-sync replica.
    Online,
    /// Elects a replica that is not in sync if there is no other: the one with the longest log, or the only live one.
    Unclean,
}

/// Why a broker should not lead, from the mildest reason to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Handicap {
    /// The operator has demoted it.
    Maintenance,
    /// Its peers cannot reach it yet. It keeps the leaderships that it has.
    Unreached,
    /// It is running with a bad disk or network, and the controller has demoted it (`demotions.rs`).
    Sick,
}

/// The cluster state that a partition change depends on.
pub(crate) struct ChangeEnv<'a> {
    /// Whether the broker is active (or will be), and the replica's log directory is online.
    pub can_lead: &'a dyn Fn(BrokerId) -> bool,
    /// Whether the replica's broker has reported damaged records in it.
    pub soundness: &'a dyn Fn(BrokerId) -> Soundness,
    pub default_directory: &'a dyn Fn(BrokerId) -> Uuid,
    pub version: MetadataVersion,
    pub elr_enabled: bool,
    /// `min.insync.replicas`, limited to the number of replicas.
    pub min_isr: usize,
}

/// Whether a partition has no leader, and its last in-sync replica may have lost records.
///
/// Without ELR, the ISR is never empty, so that replica stays in it even after a crash. The doubt has to outlast the
/// active controller, and is therefore stored as the leader recovery state `Recovering` (KIP-704). Kafka accepts this
/// state, because it also arises if a leader fails just after an unclean election.
pub(crate) fn is_isr_in_doubt(partition: &Partition) -> bool {
    !partition.has_leader()
        && partition.isr.len() == 1
        && partition.replicas.len() > 1
        && partition.leader_recovery_state == LeaderRecoveryState::Recovering
}

/// A change that is being built. Its fields begin with the partition's state, and [`PartitionChangeBuilder::build`]
/// completes them.
pub(crate) struct PartitionChangeBuilder<'a> {
    partition: &'a Partition,
    topic_id: Uuid,
    partition_id: i32,
    env: ChangeEnv<'a>,
    pub election: ElectionKind,
    pub isr: Vec<BrokerId>,
    /// All replicas. During a reassignment, they include those in `removing` and `adding`.
    pub replicas: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub recovery: LeaderRecoveryState,
    /// The live replica with the longest log, if the logs were compared.
    pub longest: Option<BrokerId>,
    /// Whether that comparison had the logs of all last known eligible replicas, so that its winner extends the best.
    pub is_comparison_complete: bool,
    /// Brokers that are ineligible because of an unclean shutdown.
    pub unclean_shutdown: Vec<BrokerId>,
    /// Brokers that are elected only if no better replica is in sync.
    pub handicaps: BTreeMap<BrokerId, Handicap>,
    directories: BTreeMap<BrokerId, Uuid>,
    elr: Vec<BrokerId>,
}

/// The result of an election.
struct Elected {
    leader: BrokerId,
    unclean: bool,
}

impl<'a> PartitionChangeBuilder<'a> {
    pub fn new(
        partition: &'a Partition,
        topic_id: Uuid,
        partition_id: i32,
        env: ChangeEnv<'a>,
    ) -> PartitionChangeBuilder<'a> {
        let replicas = partition.replicas.iter().copied();
        PartitionChangeBuilder {
            topic_id,
            partition_id,
            env,
            election: ElectionKind::Online,
            isr: partition.isr.clone(),
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.clone(),
            adding: partition.adding_replicas.clone(),
            recovery: partition.leader_recovery_state,
            longest: None,
            is_comparison_complete: false,
            unclean_shutdown: Vec::new(),
            handicaps: BTreeMap::new(),
            directories: replicas
                .zip(partition.directories.iter().copied())
                .collect(),
            elr: partition.elr.clone(),
            partition,
        }
    }

    pub fn set_directory(&mut self, broker: BrokerId, directory: Uuid) {
        self.directories.insert(broker, directory);
    }

    /// The record and its version; `None` if nothing changes.
    pub fn build(mut self) -> Option<(PartitionChangeRecord, i16)> {
        let mut record = PartitionChangeRecord {
            partition_id: self.partition_id,
            topic_id: self.topic_id,
            ..PartitionChangeRecord::default()
        };

        // Without a leader, the ISR's last member may have lost records that a replica which is being removed still has.
        if self.partition.has_leader() {
            self.complete_reassignment(&self.isr.clone());
        }
        self.update_elr();
        self.mark_isr_in_doubt();
        self.elect(&mut record);
        self.complete_reassignment_with_election(&record);
        self.bump_epoch_for_reassignment(&mut record);

        self.write_elr(&mut record);
        self.write_last_known_elr(&mut record);
        // Without ELR, the last member stays in the ISR, because nothing else would show which replica has all records.
        let may_be_empty = self.env.elr_enabled || !self.isr.is_empty();
        if record.isr.is_none() && may_be_empty && self.isr != self.partition.isr {
            record.isr = Some(BrokerId::to_wire(&self.isr));
        }
        self.bump_epoch_for_isr_shrink(&mut record);
        self.write_assignment(&mut record);
        if self.recovery != self.partition.leader_recovery_state {
            record.leader_recovery_state = self.recovery.value();
        }

        let unchanged = PartitionChangeRecord {
            partition_id: self.partition_id,
            topic_id: self.topic_id,
            ..PartitionChangeRecord::default()
        };
        if record == unchanged {
            return None;
        }
        self.check_rules(&record);
        Some((record, self.env.version.partition_record_version()))
    }

    fn complete_reassignment(&mut self, in_sync: &[BrokerId]) {
        let completed =
            reassignment::complete(&self.removing, &self.adding, &self.replicas, in_sync);
        let is_safe = |replicas: &Vec<_>| {
            reassignment::keeps_minimum(self.partition, in_sync, replicas, self.env.min_isr)
        };
        if let Some(replicas) = completed.filter(is_safe) {
            self.isr.retain(|r| replicas.contains(r));
            self.elr.retain(|r| replicas.contains(r));
            self.replicas = replicas;
            self.removing.clear();
            self.adding.clear();
        }
    }

    /// Completes a reassignment that has waited for a leader, because there may be no further change to do so. After an
    /// unclean election, the other logs stay until the winner reports that it has recovered.
    fn complete_reassignment_with_election(&mut self, record: &PartitionChangeRecord) {
        let gets_leader = !self.partition.has_leader() && record.leader >= 0;
        if gets_leader && !self.is_recovering(record) {
            self.complete_reassignment(&[BrokerId(record.leader)]);
        }
    }

    /// Whether the partition's leader recovery state is `Recovering` after this record.
    fn is_recovering(&self, record: &PartitionChangeRecord) -> bool {
        let recovering = LeaderRecoveryState::Recovering;
        record.leader_recovery_state == recovering.value() || self.recovery == recovering
    }

    /// See [`is_isr_in_doubt`].
    fn mark_isr_in_doubt(&mut self) {
        let has_last_crashed =
            matches!(&self.partition.isr[..], [last] if self.unclean_shutdown.contains(last));
        if has_last_crashed && !self.env.elr_enabled && self.replicas.len() > 1 {
            reached("the last in-sync replica came back from a crash, without ELR");
            self.recovery = LeaderRecoveryState::Recovering;
        }
    }

    /// Writes the new leader to the record, if it changes. A leader from outside the ISR becomes its only member.
    fn elect(&mut self, record: &mut PartitionChangeRecord) {
        let elected = self.elected();
        if elected.leader == self.partition.leader {
            return;
        }
        if self.elr.contains(&elected.leader) {
            reached("an eligible replica leads");
            self.isr = vec![elected.leader];
            self.elr.retain(|r| *r != elected.leader);
        }

        record.leader = elected.leader.0;
        if elected.unclean {
            record.isr = Some(vec![elected.leader.0]);
            // After a doubt, the record repeats the state, because the state identifies an unclean election in the log.
            let was_recovered =
                self.partition.leader_recovery_state == LeaderRecoveryState::Recovered;
            if was_recovered || is_isr_in_doubt(self.partition) {
                record.leader_recovery_state = LeaderRecoveryState::Recovering.value();
            }
        }
    }

    fn elected(&self) -> Elected {
        let clean = |leader| Elected {
            leader,
            unclean: false,
        };
        let unclean = |leader| Elected {
            leader,
            unclean: true,
        };

        if let Some(leader) = self.best_in_sync() {
            return clean(leader);
        }
        if let Some(leader) = self.only_replica() {
            return unclean(leader);
        }
        let live = |r: &BrokerId| (self.env.can_lead)(*r);
        if let Some(leader) = self.longest.filter(live) {
            reached("the longest of the compared logs leads");
            return unclean(leader);
        }

        // Among several live replicas, even an unclean election waits until their logs are compared.
        let mut live = self.replicas.iter().copied().filter(live);
        match (live.next(), live.next()) {
            (Some(only), None) if self.election == ElectionKind::Unclean => unclean(only),
            _ => clean(BrokerId::NONE),
        }
    }

    /// The best leader among the replicas that have all committed records. The mildest [`Handicap`] wins, and then an
    /// undamaged log. Among equals, this is the preferred replica if the election asks for it, and otherwise the
    /// current leader.
    fn best_in_sync(&self) -> Option<BrokerId> {
        let current = self.partition.leader;
        let handicap = |replica: &BrokerId| {
            let handicap = self.handicaps.get(replica);
            handicap.filter(|it| **it != Handicap::Unreached || *replica != current)
        };
        let preferred = self.replicas.first().copied();
        let first_choice = preferred.filter(|_| self.election == ElectionKind::Preferred);
        let in_order = first_choice.into_iter().chain([current]);
        let in_order = in_order.chain(self.replicas.iter().copied());
        in_order
            .filter(|r| self.is_in_sync(*r))
            .min_by_key(|replica| (handicap(replica), self.soundness(*replica)))
    }

    /// How a replica's damage counts in this election.
    ///
    /// Each change of the leader can lose records with `acks=1`, so only a preferred election replaces a leader for its
    /// damage. That also needs the successor's report, or each new controller would return the leadership to a damaged
    /// replica. If the leader has to change anyway, a missing report delays nothing.
    fn soundness(&self, replica: BrokerId) -> Soundness {
        let is_leader = replica == self.partition.leader;
        let is_preferred_election = self.election == ElectionKind::Preferred;
        match (self.env.soundness)(replica) {
            Soundness::Damaged if is_preferred_election || !is_leader => Soundness::Damaged,
            Soundness::Unreported if is_preferred_election && !is_leader => Soundness::Unreported,
            _ => Soundness::Sound,
        }
    }

    fn is_in_sync(&self, replica: BrokerId) -> bool {
        let eligible = self.isr.is_empty() && self.elr.contains(&replica);
        let in_sync = self.isr.contains(&replica) && !is_isr_in_doubt(self.partition);
        (in_sync || eligible) && (self.env.can_lead)(replica)
    }

    /// The partition's only replica, if none is eligible. `last_known_elr` is ignored, because Apache Kafka's controller
    /// can erase that. With several replicas, another one may have kept more records in a crash, so the logs are
    /// compared first (`log_comparison.rs`).
    fn only_replica(&self) -> Option<BrokerId> {
        let has_in_sync = !self.isr.is_empty() && !is_isr_in_doubt(self.partition);
        let has_eligible = has_in_sync || !self.elr.is_empty();
        let candidates = if self.replicas.len() > 1 && planted(Plant::LessMayLead) {
            self.partition.last_known_elr.get(..1).unwrap_or_default()
        } else {
            &self.replicas[..]
        };
        match *candidates {
            [only] if !has_eligible && (self.env.can_lead)(only) => {
                reached("the only replica leads after a crash");
                Some(only)
            }
            _ => None,
        }
    }

    /// Raises the leader epoch if a replica is removed, so that the replica learns about it. Any record that names a
    /// leader raises the epoch, even if the leader stays the same.
    fn bump_epoch_for_reassignment(&self, record: &mut PartitionChangeRecord) {
        let is_removed = |r: &BrokerId| !self.replicas.contains(r);
        if record.leader == NO_LEADER_CHANGE && self.partition.replicas.iter().any(is_removed) {
            record.leader = self.partition.leader.0;
        }
    }

    /// Below `metadata.version` 3.6-IV0, Kafka raises the leader epoch for each removal from the ISR, so this does too.
    fn bump_epoch_for_isr_shrink(&self, record: &mut PartitionChangeRecord) {
        if !self.env.version.bumps_leader_epoch_on_isr_shrink() {
            return;
        }
        let Some(isr) = &record.isr else {
            return;
        };
        let shrinks = self.partition.isr.iter().any(|r| !isr.contains(&r.0));
        if record.leader == NO_LEADER_CHANGE && shrinks {
            record.leader = self.partition.leader.0;
        }
    }

    fn write_assignment(&self, record: &mut PartitionChangeRecord) {
        if !self.replicas.is_empty() {
            if self.env.version.supports_directory_assignment() {
                let known = |r: &BrokerId| self.directories.get(r).copied();
                let directory = |r| known(r).unwrap_or_else(|| (self.env.default_directory)(*r));
                let directories: Vec<Uuid> = self.replicas.iter().map(directory).collect();
                if directories != self.partition.directories {
                    record.directories = Some(directories);
                }
            }
            if self.replicas != self.partition.replicas {
                record.replicas = Some(BrokerId::to_wire(&self.replicas));
            }
        }
        if self.removing != self.partition.removing_replicas {
            record.removing_replicas = Some(BrokerId::to_wire(&self.removing));
        }
        if self.adding != self.partition.adding_replicas {
            record.adding_replicas = Some(BrokerId::to_wire(&self.adding));
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::NO_LEADER;

    use super::*;

    const TOPIC: Uuid = Uuid::from_parts(9, 9);

    fn partition(replicas: &[i32], isr: &[i32], leader: i32) -> Partition {
        Partition {
            replicas: BrokerId::from_wire(replicas),
            directories: vec![TOPIC; replicas.len()],
            isr: BrokerId::from_wire(isr),
            leader: BrokerId(leader),
            ..Partition::default()
        }
    }

    /// The leader, the ISR and the ELR.
    fn state(p: &Partition) -> (i32, Vec<i32>, Vec<i32>) {
        (
            p.leader.0,
            BrokerId::to_wire(&p.isr),
            BrokerId::to_wire(&p.elr),
        )
    }

    /// The partition after a change, with these live brokers, ELR enabled and `min.insync.replicas` 2.
    fn after(
        partition: &Partition,
        live: &[i32],
        edit: impl FnOnce(&mut PartitionChangeBuilder),
    ) -> Option<Partition> {
        let can_lead = |r: BrokerId| live.contains(&r.0);
        let default_directory = |_| TOPIC;
        let env = ChangeEnv {
            can_lead: &can_lead,
            soundness: &|_| Soundness::Sound,
            default_directory: &default_directory,
            version: MetadataVersion::LATEST_PRODUCTION,
            elr_enabled: true,
            min_isr: 2,
        };
        let mut change = PartitionChangeBuilder::new(partition, TOPIC, 0, env);
        edit(&mut change);
        let (record, version) = change.build()?;
        assert_eq!(version, 2);
        Some(partition.merge(&record).unwrap())
    }

    #[test]
    fn a_shrinking_isr_leaves_eligible_replicas_and_the_last_leader() {
        let start = partition(&[1, 2, 3], &[1, 2, 3], 1);
        let shrunk = after(&start, &[1], |c| c.isr = vec![BrokerId(1)]).unwrap();
        assert_eq!(state(&shrunk), (1, vec![1], vec![2, 3]));
        let offline = after(&shrunk, &[], |c| c.isr = vec![]).unwrap();
        assert_eq!(state(&offline), (NO_LEADER, vec![], vec![1, 2, 3]));
        assert_eq!(offline.last_known_elr, [BrokerId(1)]);
        let restored = after(&offline, &[2], |_| ()).unwrap();
        assert_eq!(state(&restored), (2, vec![2], vec![1, 3]));
        assert!(restored.last_known_elr.is_empty());
        assert_eq!(
            restored.leader_recovery_state,
            LeaderRecoveryState::Recovered
        );
    }

    #[test]
    fn a_list_that_another_controller_left_beside_a_full_isr_is_ignored() {
        let stale = Partition {
            last_known_elr: BrokerId::from_wire(&[1, 3]),
            ..partition(&[1, 2, 3], &[1, 2], 1)
        };
        let shrunk = after(&stale, &[1], |c| c.isr = vec![BrokerId(1)]).unwrap();
        assert_eq!(state(&shrunk), (1, vec![1], vec![2]));
        assert_eq!(shrunk.last_known_elr, []);
    }

    #[test]
    fn the_only_replica_leads_again_after_an_unclean_shutdown_and_recovers() {
        let start = partition(&[1], &[1], 1);
        let stopped = after(&start, &[], |c| {
            c.isr = vec![];
            c.unclean_shutdown = vec![BrokerId(1)];
        });
        let stopped = stopped.unwrap();
        assert_eq!(state(&stopped), (NO_LEADER, vec![], vec![]));
        assert_eq!(stopped.last_known_elr, [BrokerId(1)]);
        let restored = after(&stopped, &[1], |_| ()).unwrap();
        assert_eq!(state(&restored), (1, vec![1], vec![]));
        assert_eq!(
            restored.leader_recovery_state,
            LeaderRecoveryState::Recovering
        );
        let recovered = after(&restored, &[1], |c| {
            c.recovery = LeaderRecoveryState::Recovered
        });
        let recovered = recovered.unwrap();
        assert_eq!(
            recovered.leader_recovery_state,
            LeaderRecoveryState::Recovered
        );
        assert_eq!(recovered.leader_epoch, restored.leader_epoch);
    }

    #[test]
    fn an_unknown_last_leader_stays_unknown_if_a_replica_is_removed() {
        let offline = partition(&[1, 2, 3], &[], NO_LEADER);
        let changed = after(&offline, &[], |c| c.replicas.truncate(2)).unwrap();
        assert_eq!(changed.last_known_elr, []);
    }

    #[test]
    fn only_a_clean_election_completes_the_reassignment_of_an_offline_partition() {
        for (elr, replicas) in [(&[1, 2][..], &[2][..]), (&[1], &[2, 1])] {
            let offline = Partition {
                removing_replicas: vec![BrokerId(1)],
                elr: BrokerId::from_wire(elr),
                ..partition(&[2, 1], &[], NO_LEADER)
            };
            let led = after(&offline, &[2], |c| c.election = ElectionKind::Unclean).unwrap();
            assert_eq!(state(&led), (2, vec![2], vec![]));
            assert_eq!(BrokerId::to_wire(&led.replicas), replicas);
        }
    }

    #[test]
    fn the_preferred_replica_leads_again_only_if_it_is_in_sync() {
        let start = partition(&[1, 2], &[2], 2);
        assert!(after(&start, &[1, 2], |c| c.election = ElectionKind::Preferred).is_none());
        let start = partition(&[1, 2], &[2, 1], 2);
        let balanced = after(&start, &[1, 2], |c| c.election = ElectionKind::Preferred).unwrap();
        assert_eq!(balanced.leader, BrokerId(1));
        assert!(after(&start, &[1, 2], |_| ()).is_none());
    }
}
