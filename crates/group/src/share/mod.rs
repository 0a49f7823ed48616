//! Share groups (KIP-932): many members read one partition, and each record goes to one of them. The coordinator only says
//! who reads which partition, by heartbeats; the partition's leader deals out the records, and the share coordinator keeps what became of
//! them. Source: Kafka's `ShareGroup` and the share half of `GroupMetadataManager`.
//!
//! Epochs are those of consumer groups, but a member takes its target at once: nobody has to give anything back first.
//! A partition is assigned once the share coordinator has a state for it ([`states`]): until then members have it in their subscription alone.

mod group;
mod heartbeat;
mod kind;
mod member;
mod states;
mod target;

pub use group::ShareGroup;
pub use member::ShareMember;
pub use states::{After, ShareProgress};
pub(crate) use states::{StateResults, Then, Waiting, each, with_initializing};

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::Str;

use crate::config::{ConsumerGroupSettings, GroupConfig};
pub(crate) use crate::kind::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::record::GroupRecord;
use crate::topics::{Seen, Topics};

pub(crate) type Write = milena_coordinator::Write<GroupRecord, After>;

/// What the share groups of one partition decide with, beside the group itself.
pub(crate) struct ShareGroups {
    /// The partition of `__consumer_offsets`.
    shard: i32,
    config: Arc<GroupConfig>,
    topics: Arc<dyn Topics + Send + Sync>,
    seen: Seen,
    /// What the share coordinator is asked, by number.
    waiting: BTreeMap<u64, Waiting>,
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
            seen: Seen::default(),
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

    /// Forgets the groups that are not there: each takes its place here before it is recorded, and some never are.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&Str) -> bool) {
        self.seen.retain(is_there);
    }

    fn settings_of(&self, group_id: &str) -> ConsumerGroupSettings {
        let own = self.topics.share_settings(group_id);
        own.unwrap_or(self.config.share.defaults)
    }
}
