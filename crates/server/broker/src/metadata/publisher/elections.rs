//! Counts elections of out-of-sync leaders, on the active controller's node.

use milena_metadata::Delta;

use super::Publisher;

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
            if !new.has_leader() || old.isr.contains(&new.leader) {
                continue;
            }
            if old.elr.contains(&new.leader) {
                view.counts.elections.from_elr.increment()
            } else {
                view.counts.elections.unclean.increment()
            }
        }
    }
}
