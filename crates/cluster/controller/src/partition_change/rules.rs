//! Checks each change of a partition against the rules for its leader, its ISR and its ELR.

use milena_base::{BrokerId, invariant};
use milena_metadata::NO_LEADER_CHANGE;
use milena_protocol::PartitionChangeRecord;

use super::PartitionChangeBuilder;

impl PartitionChangeBuilder<'_> {
    pub(super) fn check_rules(&self, record: &PartitionChangeRecord) {
        let before = self.partition;
        let require = |holds: bool, rule: &str| {
            invariant!(holds, "{rule}, but {record:?} changes {before:?}");
        };
        let new_isr = record.isr.as_deref().map(BrokerId::from_wire);
        let isr = new_isr.as_ref().unwrap_or(&before.isr);
        let is_replica = |id: &BrokerId| self.replicas.contains(id);

        require(
            isr.iter().chain(&self.elr).all(is_replica),
            "only replicas are in sync or eligible",
        );
        require(
            !self.elr.iter().any(|id| isr.contains(id)),
            "the ISR and the ELR are disjoint",
        );
        require(
            !self.elr.iter().any(|id| self.unclean_shutdown.contains(id)),
            "no replica is eligible after a crash",
        );
        require(
            record.leader != NO_LEADER_CHANGE || before.replicas.iter().all(is_replica),
            "the removal of a replica raises the leader epoch",
        );

        let leader = match record.leader {
            NO_LEADER_CHANGE => before.leader,
            leader => BrokerId(leader),
        };
        if leader == BrokerId::NONE {
            return;
        }
        require(isr.contains(&leader), "the leader is in sync");
        require(
            (self.env.can_lead)(leader),
            "the leader is active and online",
        );

        require(
            self.is_recovering(record) || self.isr.contains(&leader),
            "a leader that may lack records is recovering",
        );
    }
}
