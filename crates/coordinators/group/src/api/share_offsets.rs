//! Code shared by the requests that change the offsets of a share group.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Response, ShardOperation};
use milena_protocol::{ErrorResponse, Failable};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};

/// A request that changes the offsets of an empty group.
pub(super) trait OffsetChangeRequest: ErrorResponse + 'static {
    fn group_id(&self) -> &str;

    fn change_offsets(
        &self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<Self::Response>,
    ) -> Result<Write, ApiError>;

    /// Builds a response that rejects the whole request with a reason.
    fn rejection_response(&self, rejection: ApiError) -> Self::Response;
}

pub(super) fn dispatch<R, To>(
    request: R,
    dispatcher: &mut GroupCoordinator<To>,
    reply_to: To,
    now: Now,
) where
    R: OffsetChangeRequest,
    R::Response: Failable + Response,
{
    let rejection = match () {
        () if !dispatcher.shared().topics.share_groups_enabled() => {
            Some(ErrorCode::UnsupportedVersion)
        }
        () if request.group_id().is_empty() => Some(ErrorCode::InvalidGroupId),
        () => None,
    };
    if let Some(error) = rejection {
        return dispatcher.respond(reply_to, request.error_response(error));
    }
    let shard = dispatcher.shard_of(request.group_id());
    dispatcher.dispatch(reply_to, shard, ChangeShareOffsets(request), now);
}

struct ChangeShareOffsets<R>(R);

impl<R> ShardOperation<GroupShard> for ChangeShareOffsets<R>
where
    R: OffsetChangeRequest,
    R::Response: Failable + Send + 'static,
{
    type Output = R::Response;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<R::Response>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        match self.0.change_offsets(shard, reply_handle) {
            Ok(write) => Some(write),
            Err(rejection) => {
                context.reply(reply_handle, self.0.rejection_response(rejection));
                None
            }
        }
    }

    fn reject(self, error: ErrorCode) -> R::Response {
        self.0.error_response(error)
    }
}
