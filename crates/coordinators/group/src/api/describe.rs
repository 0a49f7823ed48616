//! Code shared by the describe APIs of all group types: the lookup, and the error for a missing group.

use milena_base::{ErrorCode, Now};
use milena_coordinator::Response;
use milena_protocol::{
    Failable, Str, consumer_group_describe_response as consumer,
    share_group_describe_response as share, streams_group_describe_response as streams,
};

use super::GroupCoordinator;
use super::reads::{GroupRead, dispatch_reads};
use crate::shard::{CommittedState, GroupShard};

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
    let reads = ids.into_iter().map(|id| DescribeGroup {
        id,
        kind,
        find_group,
    });
    dispatch_reads(dispatcher, reply_to, reads, compose, now);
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

impl<F, D> GroupRead for DescribeGroup<F>
where
    F: FnOnce(&GroupShard, &CommittedState, &Str) -> Option<D> + Send + 'static,
    D: Described,
{
    type Entry = D;

    fn group_id(&self) -> &str {
        &self.id
    }

    fn read(self, shard: &GroupShard, committed: &CommittedState) -> D {
        let DescribeGroup {
            id,
            kind,
            find_group,
        } = self;
        match find_group(shard, committed, &id) {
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
        }
    }

    fn unavailable(self, error: ErrorCode) -> D {
        // An empty group id is invalid in every describe API.
        let error = if self.id.is_empty() {
            ErrorCode::InvalidGroupId
        } else {
            error
        };
        D::missing(self.id, error, None)
    }
}
