//! Notices a broker that continues its old log, because it has not seen that its replica was removed in between.

use std::collections::BTreeMap;

use milena_metadata::Partition;

use crate::node::{Live, Node};

#[derive(Debug, Default)]
pub struct Assignments {
    /// The nodes that have a log, by broker id.
    hosts: BTreeMap<i32, Host>,
}

#[derive(Debug)]
struct Host {
    /// The partition epoch of the node's own metadata.
    published_epoch: i32,
    /// A later partition epoch in which it had no replica.
    removed_in: Option<i32>,
}

impl Assignments {
    /// Takes the partition from the metadata that `node` has published. Returns whether it has missed its removal.
    pub fn on_published(&mut self, node: &Node, name: &str, assigned: &Partition) -> bool {
        let epoch = assigned.partition_epoch;
        for (id, host) in &mut self.hosts {
            if host.published_epoch < epoch && !assigned.replicas.iter().any(|it| it.0 == *id) {
                host.removed_in.get_or_insert(epoch);
            }
        }

        // A starting broker compares its logs with the metadata only when it has registered and caught up.
        let Some(live) = node.serving() else {
            return false;
        };
        if !assigned.replicas.contains(&node.id()) {
            // A log in a failed directory cannot be removed.
            if self.hosts.contains_key(&node.id().0) && !is_in_failed_dir(node, live, name) {
                self.hosts.remove(&node.id().0);
            }
            return false;
        }

        let own = self.hosts.get(&node.id().0);
        let removed_in = own.and_then(|host| host.removed_in);
        let host = Host {
            published_epoch: epoch,
            removed_in,
        };
        self.hosts.insert(node.id().0, host);
        removed_in.is_some_and(|removed_in| removed_in < epoch)
    }
}

/// Whether a failed log directory has a folder of the partition, with or without a suffix.
fn is_in_failed_dir(node: &Node, live: &Live, partition: &str) -> bool {
    let dirs = live.broker.partitions.dirs.all().iter();
    let failed = dirs
        .zip(node.config.log_dirs().iter())
        .filter(|(dir, _)| dir.is_offline());
    failed
        .flat_map(|(_, path)| node.disk.files(path).into_keys())
        .any(|file| file.split(['/', '.']).next() == Some(partition))
}
