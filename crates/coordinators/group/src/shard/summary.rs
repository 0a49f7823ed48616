//! Read-only summaries of a shard's groups.

use std::ops::Bound;

use milena_base::Instant;
use milena_protocol::Str;

use crate::shard::{CommittedState, GroupShard};

const HOUR_NANOS: u64 = 3_600_000_000_000;

/// A group as ListGroups reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    pub id: Str,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    pub state: &'static str,
    pub members: usize,
    /// The number of rebalances in the last hour.
    pub rebalances: Option<usize>,
}

impl GroupShard {
    /// The groups that are committed, in the order of their ids, beginning after the given one.
    pub fn summaries<'a>(
        &'a self,
        committed: &'a CommittedState,
        after: Option<Str>,
        now: Instant,
    ) -> impl Iterator<Item = GroupSummary> + 'a {
        let an_hour_ago = Instant(now.0.saturating_sub(HOUR_NANOS));
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.groups
            .range((start, Bound::Unbounded))
            .filter_map(move |(id, _)| {
                let group = self.committed_group(id, committed)?;
                Some(GroupSummary {
                    id: id.clone(),
                    kind: group.type_name(),
                    state: group.state_name(),
                    members: group.member_count(),
                    rebalances: group.rebalances_since(an_hour_ago),
                })
            })
    }
}
