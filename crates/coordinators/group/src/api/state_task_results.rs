//! Delivers the share coordinator's results to a share group. There is no response.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, TopicIdPartition};
use milena_coordinator::{ReplyHandle, ShardOperation};

use crate::context::{ShardContext, StateTaskId};
use crate::shard::{GroupShard, PostWriteAction, Write};
use crate::share::{ShareProgress, StateResults};

/// The results of a [`crate::StateTask`], for all its partitions.
#[derive(Clone, Debug)]
pub struct StateTaskResults {
    pub task_id: StateTaskId,
    /// Only [`crate::StateOperation::ReadOffsetAndLag`] returns a value.
    pub results: BTreeMap<TopicIdPartition, Result<Option<ShareProgress>, ErrorCode>>,
}

impl ShardOperation<GroupShard> for StateTaskResults {
    type Output = Result<(), ErrorCode>;

    fn decide(
        self,
        shard: &mut GroupShard,
        _: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = shard.share_manager.group_of_task(self.task_id)?.clone();
        let group = shard.share_group(&group);
        let results = StateResults {
            task_id: self.task_id,
            results: self.results,
        };
        let write = shard
            .share_manager
            .on_results(&results, group.as_ref(), context)?;
        Some(write.map_post_write_action(PostWriteAction::Share))
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }
}
