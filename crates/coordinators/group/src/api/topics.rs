//! Notifies groups of topic changes. There is no response.

use std::sync::Arc;

use milena_base::ErrorCode;
use milena_coordinator::{ReplyHandle, ShardOperation};
use milena_protocol::Str;

use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};
use crate::topics::DeletedTopic;

/// Topics were deleted, so their offsets must be deleted too.
#[derive(Clone, Debug)]
pub struct TopicsDeleted(pub Arc<[DeletedTopic]>);

impl ShardOperation<GroupShard> for TopicsDeleted {
    type Output = Result<(), ErrorCode>;

    fn decide(
        self,
        shard: &mut GroupShard,
        _: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let pending = shard.offsets.begin_topic_deletions(&self.0);
        let mut records = shard.delete_next_offsets(context);
        records.extend(pending);
        records.extend(shard.on_share_topics_deleted(&self.0));
        Some(Write::new(records).non_atomic())
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }
}

/// Topics were created, deleted or expanded, so assignments may have to change.
#[derive(Clone, Debug)]
pub struct TopicsChanged {
    pub names: Arc<[Str]>,
    /// Whether any topic was created.
    pub has_new_topics: bool,
}

impl ShardOperation<GroupShard> for TopicsChanged {
    type Output = Result<(), ErrorCode>;

    fn decide(
        self,
        shard: &mut GroupShard,
        _: ReplyHandle<Self::Output>,
        _: &mut ShardContext<'_>,
    ) -> Option<Write> {
        shard.topics_changed(&self.names, self.has_new_topics);
        None
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }
}
