//! Rejects the fetches that a replica's condition does not allow (`partitions/condition.rs`).
//!
//! Consumers without leader epochs keep fetching from a former leader until it returns an error. If its log was emptied,
//! that must not be OFFSET_OUT_OF_RANGE, after which they would continue at `auto.offset.reset`.

use std::sync::Arc;

use milena_base::{ErrorCode, TopicIdPartition};

use super::Fetch;
use crate::partitions::Partitions;
use crate::partitions::condition::Activity;
use crate::partitions::hosted::Hosted;
use crate::quorum::log_ends::EPOCH_PROBE_OFFSET;
use crate::waiting::sessions::RequestedPartition;

impl Fetch {
    /// The replica, if it may serve this fetch. The read checks its role.
    pub(super) fn find_replica(
        &self,
        partitions: &Partitions,
        id: TopicIdPartition,
        requested: &RequestedPartition,
    ) -> Result<Arc<Hosted>, ErrorCode> {
        let hosted = partitions.find_again(id, &requested.key.hosted)?;
        let activity = if self.client.is_follower() {
            Activity::ServeFollowers
        } else {
            Activity::ServeConsumers
        };
        // A controller that compares logs fetches like a consumer, and needs a response from incomplete replicas too.
        if hosted.may(activity) || requested.parameters.offset == EPOCH_PROBE_OFFSET {
            Ok(hosted)
        } else {
            Err(ErrorCode::NotLeaderOrFollower)
        }
    }
}
