//! The parts of the classic protocol that several group types share: a JoinGroup with its context, and error responses.

use milena_base::ErrorCode;
use milena_coordinator::{ReplyHandle, RequestContext};
use milena_protocol::{JoinGroupRequest, JoinGroupResponse, Str, SyncGroupResponse};

use crate::config::GroupConfig;
use crate::context::ShardContext;

/// The protocol type of consumers, whose metadata the coordinator can parse.
pub(crate) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";
/// The first version in which dynamic members receive their id before they join (KIP-394).
pub(crate) const MEMBER_ID_REQUIRED_MIN_VERSION: i16 = 4;

/// A JoinGroup request with its context.
pub(crate) struct JoinAttempt<'a> {
    pub(crate) reply_handle: ReplyHandle<JoinGroupResponse>,
    pub(crate) context: &'a RequestContext,
    pub(crate) request: &'a JoinGroupRequest,
    pub(crate) config: &'a GroupConfig,
}

impl JoinAttempt<'_> {
    pub(crate) fn reject(&self, member_id: &Str, error: ErrorCode, context: &mut ShardContext<'_>) {
        context.reply(self.reply_handle, join_error(member_id.clone(), error));
    }

    /// Version 0 has no rebalance timeout.
    pub(crate) fn rebalance_timeout_ms(&self) -> i32 {
        match self.context.api_version {
            0 => self.request.session_timeout_ms,
            _ => self.request.rebalance_timeout_ms,
        }
    }
}

pub(crate) fn join_error(member_id: Str, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.code(),
        protocol_name: None,
        member_id,
        ..Default::default()
    }
}

pub(crate) fn sync_error(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse {
        error_code: error.code(),
        ..Default::default()
    }
}
