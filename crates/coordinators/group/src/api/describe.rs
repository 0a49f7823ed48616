//! Code shared by the describe APIs of all group types: the lookup, and the error for a missing group.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Response, ShardOperation};
use milena_protocol::{
    Failable, Str, consumer_group_describe_response as consumer,
    share_group_describe_response as share, streams_group_describe_response as streams,
};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::{CommittedState, GroupShard, Write};

/// Describes each group in its shard. `kind` is the group type for error messages such as "is not a share group".
/// `find_group` returns the committed group, or `None` if there is no group of this type.
pub(super) fn dispatch<D: Described, A: Response, To>(
    ids: Vec<Str>,
    kind: &'static str,
    find_group: impl Fn(&GroupShard, &CommittedState, &Str) -> Option<D> + Copy + Send + 'static,
    compose: fn(Vec<D>) -> A,
    dispatcher: &mut GroupCoordinator<To>,
    reply_to: To,
    now: Now,
) {
    let describe = |id: Str| {
        (
            dispatcher.shard_of(&id),
            DescribeGroup {
                id,
                kind,
                find_group,
            },
        )
    };
    let operations = ids.into_iter().map(describe).collect();
    // A request may name every group, so the response is built off this mailbox to avoid delaying heartbeats.
    dispatcher.dispatch_each_offloaded(reply_to, operations, compose, now);
}

struct DescribeGroup<F> {
    id: Str,
    kind: &'static str,
    find_group: F,
}

/// A group's entry in a describe response.
pub(super) trait Described: Failable + Send + 'static {
    /// The entry for a group that cannot be described.
    fn missing(group_id: Str, error: ErrorCode, reason: Option<Str>) -> Self;
}

macro_rules! described {
    ($($kind:ident)*) => { $(
        impl Described for $kind::DescribedGroup {
            fn missing(group_id: Str, error: ErrorCode, error_message: Option<Str>) -> Self {
                Self { group_id, error_code: error.code(), error_message, ..Self::default() }
            }
        }
    )* };
}
described! { consumer share streams }

impl<F, D> ShardOperation<GroupShard> for DescribeGroup<F>
where
    F: FnOnce(&GroupShard, &CommittedState, &Str) -> Option<D> + Send + 'static,
    D: Described,
{
    type Output = D;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<D>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let committed = context.committed_state(shard);
        let DescribeGroup {
            id,
            kind,
            find_group,
        } = self;
        let described = match find_group(shard, &committed, &id) {
            Some(group) => group,
            None if id.is_empty() => D::missing(id, ErrorCode::InvalidGroupId, None),
            None => {
                let reason = if committed.groups.contains(&id) {
                    format!("Group {id} is not a {kind} group.")
                } else {
                    format!("Group {id} not found.")
                };
                D::missing(id, ErrorCode::GroupIdNotFound, Some(reason.into()))
            }
        };
        context.reply(reply_handle, described);
        None
    }

    fn reject(self, error: ErrorCode) -> D {
        // An empty group id is invalid in every describe API.
        let error = if self.id.is_empty() {
            ErrorCode::InvalidGroupId
        } else {
            error
        };
        D::missing(self.id, error, None)
    }
}
