//! The broker ids that a cluster has used, so that a new node never gets the id of a stopped broker.
//!
//! Ids come from a counter in ZooKeeper, which starts again if ZooKeeper loses its data. The metadata still has all
//! ids, so running nodes copy them to [`nodes::USED_IDS`], and new nodes skip them. A node that restores a lost tree
//! may not have the metadata yet. It leaves that znode without data, and new nodes wait until it is filled.

use std::collections::BTreeSet;

use milena_base::BrokerId;
use milena_metadata::Image;
use milena_zookeeper::{Mode, Tree, nodes};

use super::entry::{MembershipError, TRIES_MAX, contention_error, create, set, was_applied};

/// The ids that a new node must not get.
///
/// # Errors
/// [`MembershipError::Retriable`] while a lost tree is being restored.
pub(super) fn read(tree: &mut dyn Tree) -> Result<BTreeSet<BrokerId>, MembershipError> {
    let mut ids = match tree.get(nodes::USED_IDS)? {
        Some((data, _)) => nodes::read_used_ids(&data).ok_or_else(|| {
            MembershipError::Retriable(
                "it has lost its data, and no running broker has restored the list of broker ids yet. Start the \
                 cluster's other nodes, or set an unused broker.id"
                    .into(),
            )
        })?,
        None => BTreeSet::new(),
    };
    let running = tree.children(nodes::RUNNING, false)?;
    ids.extend(running.iter().filter_map(|id| id.parse::<BrokerId>().ok()));
    Ok(ids)
}

/// Adds `ids` to the list. Ids are never removed from it.
pub(super) fn add(tree: &mut dyn Tree, ids: &BTreeSet<BrokerId>) -> Result<(), MembershipError> {
    for _ in 0..TRIES_MAX {
        let request = match tree.get(nodes::USED_IDS)? {
            Some((data, stat)) => {
                let known = nodes::read_used_ids(&data);
                if known.as_ref().is_some_and(|known| known.is_superset(ids)) {
                    return Ok(());
                }
                let all = &known.unwrap_or_default() | ids;
                set(nodes::USED_IDS, nodes::used_ids(&all), stat.version)
            }
            None => create(
                nodes::USED_IDS,
                Some(nodes::used_ids(ids)),
                Mode::Persistent,
            ),
        };
        if was_applied(tree.call(request))? {
            return Ok(());
        }
    }
    Err(contention_error())
}

/// The registered brokers, and brokers that only have replicas: after a takeover, some may not have started yet.
pub(super) fn from_image(image: &Image) -> BTreeSet<BrokerId> {
    let mut ids: BTreeSet<BrokerId> = image.cluster.brokers.keys().copied().collect();
    for topic in image.topics.by_name() {
        for partition in topic.partitions.values() {
            ids.extend(partition.replicas.iter());
        }
    }
    ids
}
