//! Dead letters of share groups that could not be written.

use std::collections::BTreeMap;
use std::sync::Mutex;

use milena_protocol::Str;

/// The maximum number of groups counted individually. Further groups are counted together under an empty name.
const GROUPS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct DeadLetterCounts(Mutex<BTreeMap<Str, u64>>);

impl DeadLetterCounts {
    pub fn record_lost(&self, group: &Str, records: u64) {
        let mut by_group = self.0.lock().expect("no panic while held");
        let has_capacity = by_group.len() < GROUPS_MAX || by_group.contains_key(group);
        let name = if has_capacity {
            group.detached()
        } else {
            Str::EMPTY
        };
        *by_group.entry(name).or_default() += records;
    }

    pub fn all(&self) -> BTreeMap<Str, u64> {
        self.0.lock().expect("no panic while held").clone()
    }
}
