//! Code shared by the requests of the members of consumer, share and streams groups.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, Response, ShardOperation};
use milena_protocol::{ErrorResponse, Failable, Str};

use super::GroupCoordinator;
use crate::config::GroupConfig;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};
use crate::topics::Topics;

/// A member's request to its group. The checks run in the order of these methods.
pub(super) trait MemberRequest:
    ErrorResponse<Response: Response> + Request<GroupShard>
{
    type Output: Failable + Response;

    /// Whether the group type is enabled.
    fn is_enabled(topics: &dyn Topics) -> bool;

    /// Kafka's message if the request is invalid.
    fn validation_error(&self, version: i16) -> Option<&'static str>;

    /// Checks that the configuration allows the request.
    fn check_config(&self, _: &GroupConfig) -> Result<(), ApiError> {
        Ok(())
    }

    fn apply(
        &self,
        shard: &mut GroupShard,
        request_context: &RequestContext,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, Self::Output), ApiError>;

    fn error_output(error: ApiError) -> Self::Output;
}

pub(super) fn dispatch<R: MemberRequest, To>(
    request: R,
    dispatcher: &mut GroupCoordinator<To>,
    reply_to: To,
    context: RequestContext,
    now: Now,
) {
    let shared = dispatcher.shared();
    if !R::is_enabled(&*shared.topics) {
        return dispatcher.respond(
            reply_to,
            request.error_response(ErrorCode::UnsupportedVersion),
        );
    }
    let checked = match request.validation_error(context.api_version) {
        Some(reason) => Err(ApiError::new(ErrorCode::InvalidRequest, reason)),
        None => request.check_config(&shared.config),
    };
    if let Err(rejection) = checked {
        return dispatcher.respond(reply_to, R::error_output(rejection));
    }
    let shard = dispatcher.shard_of(request.routing_id().unwrap_or_default());
    dispatcher.dispatch(reply_to, shard, MemberOperation { request, context }, now);
}

struct MemberOperation<R> {
    request: R,
    context: RequestContext,
}

impl<R: MemberRequest> ShardOperation<GroupShard> for MemberOperation<R> {
    type Output = R::Output;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<R::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let (write, response) = match self.request.apply(shard, &self.context, context) {
            Ok(applied) => applied,
            Err(rejection) => (Write::new(Vec::new()), R::error_output(rejection)),
        };
        Some(write.respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> R::Output {
        R::error_output(error.into())
    }
}

pub(super) fn is_blank(text: &str) -> bool {
    text.trim().is_empty()
}

pub(super) fn is_present_but_blank(text: &Option<Str>) -> bool {
    text.as_deref().is_some_and(is_blank)
}
