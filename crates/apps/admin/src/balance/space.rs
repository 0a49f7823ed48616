//! The free space of each log directory once the copies in progress have finished.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;

use super::State;
use super::log_dirs::{total_space, usable_dirs};
use super::status::Sizes;

/// No move starts that would leave less than this share of a directory free. The plan leaves more, but it counts on
/// replicas that may not have left yet.
const FREE_PERCENT_MIN: u64 = 5;

/// By broker and path. A broker that does not report its space is missing.
pub(super) struct Space<'a>(BTreeMap<BrokerId, BTreeMap<&'a str, u64>>);

impl<'a> Space<'a> {
    /// The moves of other clients count too.
    pub fn from_state(state: &'a State, sizes: &Sizes) -> Space<'a> {
        let mut space = Space(BTreeMap::new());
        for broker in state.snapshot.live_brokers() {
            let free = usable_dirs(broker).map(|dir| {
                let margin = total_space(dir)? / 100 * FREE_PERCENT_MIN;
                Some((dir.path.as_str(), dir.usable_bytes?.saturating_sub(margin)))
            });
            if let (Ok(_), Some(dirs)) = (&broker.log_dirs, free.collect()) {
                space.0.insert(broker.id, dirs);
            }
        }
        space.reserve_copies_in_progress(state, sizes);
        space
    }

    fn reserve_copies_in_progress(&mut self, state: &State, sizes: &Sizes) {
        let ongoing = state.ongoing.iter();
        let mut unlocated: BTreeSet<_> = ongoing
            .flat_map(|(key, ongoing)| ongoing.adding.iter().map(move |broker| (key, *broker)))
            .collect();
        for (broker, dir, stored) in state.snapshot.stored_replicas() {
            if stored.is_future || unlocated.remove(&(&stored.partition, broker)) {
                let missing = sizes
                    .partition(&stored.partition)
                    .saturating_sub(stored.bytes);
                self.reserve(broker, Some(&dir.path), missing);
            }
        }
        for (key, broker) in unlocated {
            self.reserve(broker, None, sizes.partition(key));
        }
    }

    /// Without a `path` the broker may choose any directory, so the bytes must fit into each.
    pub fn fits(&self, broker: BrokerId, path: Option<&str>, bytes: u64) -> bool {
        let Some(dirs) = self.0.get(&broker) else {
            return true;
        };
        match path {
            Some(path) => dirs.get(path).is_some_and(|free| *free >= bytes),
            None => dirs.values().all(|free| *free >= bytes),
        }
    }

    pub fn reserve(&mut self, broker: BrokerId, path: Option<&str>, bytes: u64) {
        let dirs = self.0.get_mut(&broker).into_iter().flatten();
        for (_, free) in dirs.filter(|(other, _)| path.is_none_or(|path| path == **other)) {
            *free = free.saturating_sub(bytes);
        }
    }
}
