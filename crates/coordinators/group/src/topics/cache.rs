//! Tracks when groups last refreshed their topic metadata. This is soft state of the group types with server-side
//! assignment.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Instant, Now};
use milena_protocol::Str;

use super::{Topics, hash};

/// A group refreshes its topic metadata after this interval, even without a change notification.
const REFRESH_INTERVAL_MS: u64 = i32::MAX as u64;

#[derive(Debug, Default)]
pub(crate) struct MetadataCache {
    /// For each group, its epoch after the last refresh and the refresh deadline. If that epoch was not committed, the
    /// group refreshes again.
    last_refreshes: BTreeMap<Str, (i32, Instant)>,
    /// Hashes of topics that exist.
    hashes: BTreeMap<Str, u64>,
}

impl MetadataCache {
    /// Whether a group's topics may have changed since its last refresh.
    pub(crate) fn is_stale(&self, group_id: &Str, epoch: i32, now: Now) -> bool {
        let deadline = self.next_refresh(group_id, epoch);
        deadline.is_none_or(|deadline| now.mono >= deadline)
    }

    /// When the group's periodic refresh is due, or `None` if its last one is no longer valid.
    pub(crate) fn next_refresh(&self, group_id: &Str, epoch: i32) -> Option<Instant> {
        let (refresh_epoch, deadline) = self.last_refreshes.get(group_id)?;
        (epoch >= *refresh_epoch).then_some(*deadline)
    }

    pub(crate) fn mark_refreshed(&mut self, group_id: &Str, epoch: i32, now: Now) {
        let deadline = now.mono + Duration::from_millis(REFRESH_INTERVAL_MS);
        self.last_refreshes
            .insert(group_id.clone(), (epoch, deadline));
    }

    pub(crate) fn remove(&mut self, group_id: &Str) {
        self.last_refreshes.remove(group_id);
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Str) -> bool) {
        self.last_refreshes.retain(|id, _| keep(id));
    }

    /// Invalidates the cache for topics that were created, deleted or expanded.
    pub(crate) fn invalidate(&mut self, names: &[Str]) {
        for name in names {
            self.hashes.remove(name);
        }
    }

    /// The hash of the topics that exist. `names` must be sorted.
    pub(crate) fn metadata_hash<'a>(
        &mut self,
        topics: &dyn Topics,
        names: impl Iterator<Item = &'a Str>,
    ) -> i64 {
        hash::group_hash(names.filter_map(|name| {
            if let Some(hash) = self.hashes.get(name) {
                return Some(*hash);
            }
            let id = topics.id(name)?;
            let racks = topics.racks(name)?;
            let hash = hash::topic_hash(id, name, &racks);
            self.hashes.insert(name.clone(), hash);
            Some(hash)
        }))
    }
}
