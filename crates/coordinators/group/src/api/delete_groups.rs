//! DeleteGroups: deletes empty groups and all their offsets.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::delete_groups_response::DeletableGroupResult;
use milena_protocol::{DeleteGroupsRequest, DeleteGroupsResponse, Str};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};

impl Request<GroupShard> for DeleteGroupsRequest {
    fn routing_id(&self) -> Option<&str> {
        self.groups_names.first().map(|id| &**id)
    }

    /// Duplicate groups are dropped, and the request order is kept.
    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        let mut seen = BTreeSet::new();
        let mut groups = self.groups_names;
        groups.retain(|group| seen.insert(group.clone()));
        let delete = |id: Str| (dispatcher.shard_of(&id), DeleteGroup(id));
        let operations = groups.into_iter().map(delete).collect();
        let compose = |results| DeleteGroupsResponse {
            results,
            ..Default::default()
        };
        dispatcher.dispatch_each(reply_to, operations, compose, now);
    }
}

struct DeleteGroup(Str);

impl ShardOperation<GroupShard> for DeleteGroup {
    type Output = DeletableGroupResult;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<DeletableGroupResult>,
        _: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if let Some(write) = shard.delete_share_group(&self.0, reply_handle) {
            return Some(write);
        }
        let id = &self.0;
        let mut records = Vec::new();
        let group = shard.groups.get(id).ok_or(ErrorCode::GroupIdNotFound);
        let deleted = group.and_then(|group| {
            group.kind().validate_delete()?;
            shard.offsets.delete_group(id, &mut records);
            group.kind().tombstones(id, &mut records);
            Ok(())
        });
        let response = self.reject(deleted.err().unwrap_or(ErrorCode::None));
        Some(Write::new(records).respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> DeletableGroupResult {
        DeletableGroupResult {
            group_id: self.0,
            error_code: error.code(),
            ..Default::default()
        }
    }
}
