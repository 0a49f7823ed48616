//! Share groups (KIP-932): many members read one partition, and each record is delivered to one of them. The group
//! coordinator only assigns partitions, through heartbeats. The partition leader delivers the records, and the share
//! coordinator stores their delivery state. Source: Kafka's `ShareGroup` and the share half of `GroupMetadataManager`.
//!
//! Epochs work as in consumer groups, but a member moves to its target immediately, without revocation. A partition is
//! assigned only after the share coordinator has initialized its state (`state_requests`).

mod group;
mod heartbeat;
mod kind;
mod member;
mod state_requests;
mod target;

pub use group::ShareGroup;
pub use member::ShareMember;
pub(crate) use state_requests::{
    PendingStateRequest, StateCallback, StateResults, partition_ids, with_initializing_partitions,
};
pub use state_requests::{PostWriteAction, ShareProgress};

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::Str;

use crate::config::{ConsumerGroupSettings, GroupConfig};
pub(crate) use crate::kind::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::record::GroupRecord;
use crate::topics::{MetadataCache, Topics};

pub(crate) type Write = milena_coordinator::Write<GroupRecord, PostWriteAction>;

/// The state that the share groups of one partition share.
pub(crate) struct ShareGroups {
    /// The partition of `__consumer_offsets`.
    shard: i32,
    config: Arc<GroupConfig>,
    topics: Arc<dyn Topics + Send + Sync>,
    metadata: MetadataCache,
    /// Pending requests to the share coordinator, by number.
    pending_requests: BTreeMap<u64, PendingStateRequest>,
    last_request_id: u64,
}

impl ShareGroups {
    pub(crate) fn new(
        shard: i32,
        config: Arc<GroupConfig>,
        topics: Arc<dyn Topics + Send + Sync>,
    ) -> ShareGroups {
        ShareGroups {
            shard,
            config,
            topics,
            metadata: MetadataCache::default(),
            pending_requests: BTreeMap::new(),
            last_request_id: 0,
        }
    }

    pub(crate) fn topics_changed(&mut self, names: &[Str], is_affected: impl Fn(&Str) -> bool) {
        self.metadata.invalidate(names);
        self.metadata.retain(|id| !is_affected(id));
    }

    pub(crate) fn remove_cached(&mut self, group_id: &Str) {
        self.metadata.remove(group_id);
    }

    /// Drops the entries of groups that do not exist. An entry is added before its group is written, and some groups
    /// never are.
    pub(crate) fn retain_cached(&mut self, exists: impl Fn(&Str) -> bool) {
        self.metadata.retain(exists);
    }

    pub(crate) fn settings_of(&self, group_id: &str) -> ConsumerGroupSettings {
        let overrides = self.topics.share_settings(group_id);
        overrides.unwrap_or(self.config.share.defaults)
    }
}
