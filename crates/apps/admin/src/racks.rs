//! Measures how the replicas of a partition are spread over the racks.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;

use crate::snapshot::{Broker, Snapshot};

/// All brokers without a rack count as one rack, as in Kafka's replica placement.
pub(crate) fn count_racks<'a>(brokers: impl Iterator<Item = &'a Broker>) -> usize {
    BTreeSet::from_iter(brokers.map(|broker| &broker.rack)).len()
}

/// The most replicas that share a rack, if the replicas could be in more of the cluster's `racks`. A broker that is
/// not registered has an unknown rack, so its partitions give `None`.
pub(crate) fn crowding(snapshot: &Snapshot, replicas: &[BrokerId], racks: usize) -> Option<usize> {
    let mut counts: BTreeMap<&Option<String>, usize> = BTreeMap::new();
    for id in replicas {
        *counts.entry(&snapshot.brokers.get(id)?.rack).or_default() += 1;
    }
    let is_crowded = counts.len() < racks.min(replicas.len());
    counts.into_values().max().filter(|_| is_crowded)
}
