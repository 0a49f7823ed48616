//! Streams groups within a shard: lookup and member timeouts. An empty group can switch between the classic and streams
//! protocols, and keeps its offsets.

use std::sync::Arc;

use milena_base::ErrorCode;
use milena_protocol::Str;

use crate::kind::{Refusal, refuse};
use crate::record::GroupRecord;
use crate::shard::{Group, GroupShard, Write};
use crate::streams::{self, GroupChange, StreamsGroup};
use crate::context::ShardContext;

/// Streams group writes have no follow-up action.
pub(crate) fn whole(write: streams::Write) -> Write {
    write.map_after(|never| match never {})
}

impl GroupShard {
    /// The latest state of a streams group.
    pub(crate) fn streams_group(&self, id: &Str) -> Option<Arc<StreamsGroup>> {
        self.streams.get(id).cloned()
    }

    /// Returns the request's group. A join creates it if it does not exist or is an empty classic group.
    pub(crate) fn streams_group_for(&self, id: &Str, joins: bool) -> Result<GroupChange, Refusal> {
        let new = |records| GroupChange {
            group: Arc::new(StreamsGroup::new(id.detached())),
            records,
        };
        match self.groups.get(id) {
            Some(Group::Streams(group)) => Ok(GroupChange {
                group: group.clone(),
                records: Vec::new(),
            }),
            None if joins => Ok(new(Vec::new())),
            Some(Group::Classic(group)) if joins && group.is_empty() => {
                tracing::info!(group = %id, "converting an empty classic group to a streams group");
                Ok(new(vec![GroupRecord::classic_tombstone(&id.detached())]))
            }
            None => refuse(
                ErrorCode::GroupIdNotFound,
                format!("Streams group {id} not found."),
            ),
            Some(_) => {
                let reason = format!("Group {id} is not a streams group.");
                refuse(ErrorCode::GroupIdNotFound, reason)
            }
        }
    }

    pub(super) fn streams_session_timer(
        &mut self,
        group_id: &Str,
        member_id: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = self.streams_group(group_id)?;
        let write = self.streaming.session_over(&group, member_id, context);
        write.map(whole)
    }

    pub(super) fn streams_rebalance_timer(
        &mut self,
        group_id: &Str,
        member_id: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = self.streams_group(group_id)?;
        let write = self.streaming.rebalance_over(&group, member_id, context);
        write.map(whole)
    }

    pub(super) fn streams_delay_timer(&mut self, group_id: &Str, context: &ShardContext<'_>) -> Option<Write> {
        let group = self.streams_group(group_id)?;
        self.streaming.initial_delay_over(&group, context).map(whole)
    }
}
