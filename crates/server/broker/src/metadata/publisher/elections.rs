//! Counts elections of out-of-sync leaders, on the active controller's node.

use milena_metadata::{Delta, LeaderRecoveryState, Partition};

use super::Publisher;

#[derive(Debug, PartialEq, Eq)]
enum Election {
    FromElr,
    Unclean,
}

impl Publisher {
    pub(super) fn count_elections(&self, delta: &Delta) {
        let view = &self.broker.view;
        if view.active_controller() != view.node() {
            return;
        }
        for change in delta.partitions() {
            let (Some(old), Some(new)) = (change.old, change.new) else {
                continue;
            };
            match election_between(old, new) {
                Some(Election::FromElr) => view.counts.elections.from_elr.increment(),
                Some(Election::Unclean) => view.counts.elections.unclean.increment(),
                None => {}
            }
        }
    }
}

/// A leader that was not in the old ISR may have joined it in the same change, as at the end of a reassignment. Only
/// the recovery state, which the controller sets in every unclean election, distinguishes the two.
fn election_between(old: &Partition, new: &Partition) -> Option<Election> {
    if !new.has_leader() || old.isr.contains(&new.leader) {
        None
    } else if old.elr.contains(&new.leader) {
        Some(Election::FromElr)
    } else {
        let is_recovering = new.leader_recovery_state == LeaderRecoveryState::Recovering;
        is_recovering.then_some(Election::Unclean)
    }
}

#[cfg(test)]
mod tests {
    use milena_base::BrokerId;

    use super::*;

    #[test]
    fn the_end_of_a_move_is_no_unclean_election() {
        let led_by = |id, leader_recovery_state| Partition {
            leader: BrokerId(id),
            isr: vec![BrokerId(id)],
            leader_recovery_state,
            ..Partition::default()
        };
        let old = led_by(1, LeaderRecoveryState::Recovered);
        let moved = led_by(2, LeaderRecoveryState::Recovered);
        let elected = led_by(2, LeaderRecoveryState::Recovering);
        assert_eq!(election_between(&old, &moved), None);
        assert_eq!(election_between(&old, &elected), Some(Election::Unclean));
    }
}
