//! Remembers which replicas outside the ISR have all committed records, or had them before a crash.
//!
//! A leader commits nothing while the ISR is below `min.insync.replicas`, so a replica that leaves such an ISR misses
//! no committed record. It stays in the ELR until the ISR is large enough again (KIP-966). If it returns from a crash
//! meanwhile, it may have lost unflushed records, and becomes a *last known eligible replica* instead. The ISR, the ELR
//! and these replicas together are at least as many as the minimum. So unless that many disks have lost records, one of
//! them has all committed records, and `log_comparison.rs` finds it.
//!
//! The field `last_known_elr` has the leader, or else the last leader, followed by the other last known eligible
//! replicas. Apache Kafka's controller stores only the last leader there, and elects a single entry without comparing
//! logs. That replica could be stale if the partition has had a leader since, so the list never has a single entry
//! while there is a leader.

use std::collections::BTreeSet;

use milena_base::BrokerId;
use milena_metadata::NO_LEADER_CHANGE;
use milena_protocol::PartitionChangeRecord;

use super::PartitionChangeBuilder;

impl PartitionChangeBuilder<'_> {
    /// Updates the ELR before the election. A broker that is no replica any more leaves it. Kafka 4.4.0 keeps that
    /// broker, although it can never lead.
    pub(super) fn update_elr(&mut self) {
        if !self.env.elr_enabled {
            return;
        }
        if self.can_commit(&self.isr) {
            self.elr.clear();
            return;
        }
        let candidates = BTreeSet::from_iter(self.elr.iter().chain(&self.partition.isr).copied());
        let eligible = |r: &BrokerId| {
            self.replicas.contains(r) && !self.isr.contains(r) && !self.unclean_shutdown.contains(r)
        };
        self.elr = candidates.into_iter().filter(eligible).collect();
    }

    /// Writes the ELR after the election. At this point, only an election outside the ISR and the ELR has set
    /// `record.isr`. Its leader's log replaces those of the ELR.
    pub(super) fn write_elr(&mut self, record: &mut PartitionChangeRecord) {
        if record.isr.is_some() || !self.env.elr_enabled || self.can_commit(&self.isr) {
            self.elr.clear();
        }
        if self.elr != self.partition.elr {
            record.eligible_leader_replicas = Some(BrokerId::to_wire(&self.elr));
        }
    }

    /// Must follow [`PartitionChangeBuilder::write_elr`].
    pub(super) fn write_last_known_elr(&self, record: &mut PartitionChangeRecord) {
        let leader = match record.leader {
            NO_LEADER_CHANGE => self.partition.leader,
            leader => BrokerId(leader),
        };
        let list = match leader {
            BrokerId::NONE => self.last_known_without_leader(),
            _ => self.last_known_with_leader(leader, record.isr.is_some()),
        };
        if list != self.partition.last_known_elr {
            record.last_known_elr = Some(BrokerId::to_wire(&list));
        }
    }

    fn last_known_without_leader(&self) -> Vec<BrokerId> {
        let before = self.partition;
        if !self.env.elr_enabled {
            return before.last_known_elr.clone();
        }
        let last_leader = if before.has_leader() {
            Some(before.leader)
        } else {
            before.last_known_elr.first().copied()
        };
        let others = self.crashed(&self.isr).filter(|r| Some(*r) != last_leader);
        last_leader.into_iter().chain(others).collect()
    }

    /// `is_outsider` is true if the leader was just elected although it was neither in sync nor eligible.
    fn last_known_with_leader(&self, leader: BrokerId, is_outsider: bool) -> Vec<BrokerId> {
        let isr = if is_outsider {
            &[leader]
        } else {
            &self.isr[..]
        };
        // An unclean election gives up the records that only the other replicas have.
        let is_unclean = is_outsider && !self.is_comparison_complete;
        if !self.env.elr_enabled || is_unclean || self.can_commit(isr) {
            return Vec::new();
        }

        let mut list = Vec::from_iter(self.crashed(isr));
        if !list.is_empty() {
            list.insert(0, leader);
        }
        list
    }

    /// The replicas that were complete before this change, and are in neither `isr` nor the new ELR.
    fn crashed(&self, isr: &[BrokerId]) -> impl Iterator<Item = BrokerId> {
        let before = self.partition;
        // Apache Kafka's controller and Milena 0.8.0 do not clear the list when the ISR reaches the minimum.
        let is_outdated = before.has_leader() && self.can_commit(&before.isr);
        let was_complete = move |r: &BrokerId| {
            before.isr.contains(r)
                || before.elr.contains(r)
                || before.last_known_elr.contains(r) && !is_outdated
        };
        let replicas = self.replicas.iter().copied().filter(was_complete);
        replicas.filter(|r| !isr.contains(r) && !self.elr.contains(r))
    }

    fn can_commit(&self, isr: &[BrokerId]) -> bool {
        isr.len() >= self.env.min_isr
    }
}
