//! Consumer groups (KIP-848): the coordinator computes the assignment, and each member converges to it independently
//! through heartbeats. Source: Kafka's `ConsumerGroup` and the consumer half of `GroupMetadataManager`.
//!
//! There are three epochs. The group epoch is bumped when members, subscriptions or topics change. The assignment epoch
//! is the group epoch that the target was computed for (`target`). A member's epoch is that of the target it has
//! reached (`reconcile`). A member keeps a partition as long as it is in its target, so a rebalance does not stop
//! unaffected members.
//!
//! Every change is written as records and replayed (`group`). The only soft state is timers and data that can be
//! recomputed.

pub(crate) mod assignment;
mod describe;
pub(crate) mod embedded;
pub(crate) mod fence;
pub(crate) mod group;
pub(crate) mod heartbeat;
mod kind;
pub(crate) mod member;
mod reconcile;
mod regex_matches;
mod regexes;
mod target;
mod topic_cache;

pub use assignment::{OwnedPartitions, Partitions};
pub use group::{ConsumerGroup, ConsumerState};
pub use member::{ConsumerMember, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, MemberState};

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_coordinator::TopicAuthorizer;
use milena_protocol::Str;

use crate::config::GroupConfig;
pub(crate) use crate::kind::reject;
use crate::record::GroupRecord;
use crate::topics::Topics;

pub(crate) type Write = milena_coordinator::Write<GroupRecord, PostWriteAction>;

/// The follow-up action after a write is committed or has failed.
#[derive(Debug)]
pub enum PostWriteAction {
    ResolveRegexes(ResolveRegexes),
}

/// A request to resolve a group's regular expressions against the cluster's topics.
#[derive(Debug)]
pub struct ResolveRegexes {
    pub(crate) group: Str,
    regexes: BTreeSet<Str>,
    /// The permissions of the member whose request triggered this. As in Kafka, only topics that it may describe are
    /// matched.
    authorizer: Option<Arc<dyn TopicAuthorizer>>,
}

/// The state that the consumer groups of one partition share.
pub(crate) struct ConsumerGroups {
    pub(crate) config: Arc<GroupConfig>,
    pub(crate) topics: Arc<dyn Topics + Send + Sync>,
    cache: topic_cache::TopicCache,
}

impl ConsumerGroups {
    pub(crate) fn new(
        config: Arc<GroupConfig>,
        topics: Arc<dyn Topics + Send + Sync>,
    ) -> ConsumerGroups {
        ConsumerGroups {
            config,
            topics,
            cache: topic_cache::TopicCache::default(),
        }
    }
}
