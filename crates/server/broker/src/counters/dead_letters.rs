//! The writes of dead letters, by share group.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use milena_protocol::Str;

/// The maximum number of groups counted individually. Further groups are counted together under an empty name.
const GROUPS_MAX: usize = 1000;
/// A group with a longer id is counted like those beyond [`GROUPS_MAX`].
const GROUP_ID_BYTES_MAX: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct DeadLetterCounts {
    pub written_records: CountByGroup,
    pub lost_records: CountByGroup,
    pub waiting_records: Arc<CountByGroup>,
    pub writes: CountByGroup,
    pub failed_writes: CountByGroup,
}

#[derive(Debug, Default)]
pub(crate) struct CountByGroup(Mutex<BTreeMap<Str, u64>>);

impl CountByGroup {
    pub fn add(&self, group: &Str, count: u64) {
        self.add_and_name(group, count);
    }

    /// Adds a count until the result is dropped.
    pub fn hold(self: &Arc<Self>, group: &Str, count: u64) -> HeldCount {
        HeldCount {
            counts: self.clone(),
            name: self.add_and_name(group, count),
            count,
        }
    }

    /// Returns the name under which the group is counted.
    fn add_and_name(&self, group: &Str, count: u64) -> Str {
        let mut by_group = self.0.lock().expect("no panic while held");
        let has_capacity = by_group.len() < GROUPS_MAX || by_group.contains_key(group);
        let name = if has_capacity && group.len() <= GROUP_ID_BYTES_MAX {
            group.detached()
        } else {
            Str::EMPTY
        };
        *by_group.entry(name.clone()).or_default() += count;
        name
    }

    pub fn all(&self) -> BTreeMap<Str, u64> {
        self.0.lock().expect("no panic while held").clone()
    }
}

/// A part of a group's count. A group whose count returns to zero is no longer listed.
#[derive(Debug)]
pub(crate) struct HeldCount {
    counts: Arc<CountByGroup>,
    name: Str,
    count: u64,
}

impl Drop for HeldCount {
    fn drop(&mut self) {
        let mut by_group = self.counts.0.lock().expect("no panic while held");
        let held = by_group.remove(&self.name).unwrap_or(0);
        if held > self.count {
            by_group.insert(self.name.clone(), held - self.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_ids_and_further_groups_are_counted_without_a_name() {
        let counts = CountByGroup::default();
        counts.add(&"x".repeat(513).into(), 5);
        for group in 0..GROUPS_MAX {
            counts.add(&group.to_string().into(), 1);
        }
        let all = counts.all();
        assert_eq!((all.len(), all[""], all["0"]), (GROUPS_MAX, 6, 1));
    }
}
