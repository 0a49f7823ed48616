//! Notices that a follower may have rejected a batch of this leader.
//!
//! A follower verifies what it fetches, but the protocol has no way to report a failure. Depending on the error and its
//! release, it repeats the fetch or drops the partition. Either way, its fetch offset stays below the log end offset. If
//! that holds at two polls, the leader verifies the batches of that fetch once. A throttled follower looks the same, and
//! costs only that read.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;

use super::walk::Place;
use crate::dir_index::DirIndex;
use crate::partitions::Partitions;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Observation {
    Behind,
    Stuck,
}

#[derive(Default)]
pub(super) struct StuckFollowers {
    positions: BTreeMap<(Place, BrokerId), Observation>,
    unverified: BTreeSet<(Place, BrokerId)>,
}

impl StuckFollowers {
    pub(super) fn poll(&mut self, partitions: &Partitions, dir: DirIndex) {
        let previous = std::mem::take(&mut self.positions);
        for position in followers_behind(partitions, dir) {
            let before = previous.get(&position).copied();
            if before == Some(Observation::Behind) {
                self.unverified.insert(position);
            }
            self.positions.insert(
                position,
                before.map_or(Observation::Behind, |_| Observation::Stuck),
            );
        }
        self.unverified
            .retain(|position| self.positions.contains_key(position));
    }

    /// The offset of the next fetch to verify.
    pub(super) fn pop(&mut self) -> Option<Place> {
        self.unverified.pop_first().map(|(place, _)| place)
    }
}

/// The fetch offsets of the running followers that lack records.
fn followers_behind(partitions: &Partitions, dir: DirIndex) -> Vec<(Place, BrokerId)> {
    let image = partitions.view.image();
    let leaders = partitions
        .open_partitions_where(|hosted| hosted.dir() == dir && hosted.partition.role().is_leader);

    let mut positions = Vec::new();
    for (id, hosted) in leaders {
        for (follower, offset) in hosted.partition.followers_behind() {
            if image
                .cluster
                .broker(follower)
                .is_some_and(|broker| !broker.fenced)
            {
                positions.push((Place { id, offset }, follower));
            }
        }
    }
    positions
}
