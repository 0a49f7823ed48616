//! Share groups (KIP-932): many members read one partition, and each record is delivered to one of them. The group
//! coordinator only assigns partitions, through heartbeats. The partition leader delivers the records, and the share
//! coordinator stores their delivery state. Source: Kafka's `ShareGroup` and the share half of `GroupMetadataManager`.
//!
//! Epochs work as in consumer groups, but a member moves to its target immediately, without revocation. A partition is
//! assigned only after the share coordinator has initialized its state ([`states`]).

mod group;
mod heartbeat;
mod kind;
mod member;
mod states;
mod target;

pub use group::ShareGroup;
pub use member::ShareMember;
pub use states::{FollowUp, ShareProgress};
pub(crate) use states::{StateResults, StateCallback, PendingStateRequest, each, with_initializing};

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::Str;

use crate::config::{ConsumerGroupSettings, GroupConfig};
pub(crate) use crate::kind::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::record::GroupRecord;
use crate::topics::{MetadataCache, Topics};

pub(crate) type Write = milena_coordinator::Write<GroupRecord, FollowUp>;

/// The state that the share groups of one partition share.
pub(crate) struct ShareGroups {
    /// The partition of `__consumer_offsets`.
    shard: i32,
    config: Arc<GroupConfig>,
    topics: Arc<dyn Topics + Send + Sync>,
    seen: MetadataCache,
    /// Pending requests to the share coordinator, by number.
    waiting: BTreeMap<u64, PendingStateRequest>,
    last: u64,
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
            seen: MetadataCache::default(),
            waiting: BTreeMap::new(),
            last: 0,
        }
    }

    pub(crate) fn topics_changed(&mut self, names: &[Str], concerns: impl Fn(&Str) -> bool) {
        self.seen.changed(names);
        self.seen.retain(|id| !concerns(id));
    }

    pub(crate) fn forget(&mut self, group_id: &Str) {
        self.seen.forget(group_id);
    }

    /// Drops the entries of groups that do not exist. An entry is added before its group is written, and some groups
    /// never are.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&Str) -> bool) {
        self.seen.retain(is_there);
    }

    fn settings_of(&self, group_id: &str) -> ConsumerGroupSettings {
        let own = self.topics.share_settings(group_id);
        own.unwrap_or(self.config.share.defaults)
    }
}
