//! The cluster's topic metadata, and the groups' cached view of it.

mod cache;
mod hash;
mod ids;

use milena_base::Uuid;
use milena_protocol::Str;

use crate::config::{ConsumerGroupSettings, StreamsGroupSettings};

pub(crate) use cache::MetadataCache;
pub(crate) use ids::TopicIdResolver;

/// Topic ids by name.
pub type TopicNames = imbl::OrdMap<Str, Uuid>;

/// A view of the topics in the current metadata image.
pub trait Topics {
    /// The name of a topic that exists.
    fn name(&self, id: Uuid) -> Option<Str>;
    /// The id of a topic that exists.
    fn id(&self, name: &str) -> Option<Uuid>;
    /// Whether the topic exists and has the partition.
    fn has_partition(&self, name: &str, partition: i32) -> bool;
    /// The number of partitions of a topic that exists.
    fn partitions(&self, name: &str) -> Option<i32>;
    /// For each partition of a topic that exists: the racks of its replicas, sorted.
    fn racks(&self, name: &str) -> Option<Vec<Vec<Str>>>;
    /// All topics. The difference between two results should be cheap to compute.
    fn names(&self) -> TopicNames;
    /// The metadata version, which is the offset of the image's last record.
    fn version(&self) -> i64;
    /// Whether this partition of `__consumer_offsets` has another replica, which could take it over.
    fn may_have_successor(&self, _partition: i32) -> bool {
        false
    }
    /// Whether the consumer protocol (KIP-848) is enabled.
    fn consumer_groups_enabled(&self) -> bool {
        true
    }
    /// Whether a ZooKeeper migration can still be rolled back, so that the old brokers must be able to read new
    /// records.
    fn may_roll_back_migration(&self) -> bool {
        false
    }
    /// A consumer group's config overrides, if any.
    fn consumer_settings(&self, group_id: &str) -> Option<ConsumerGroupSettings>;
    /// Whether share groups (KIP-932) are enabled.
    fn share_groups_enabled(&self) -> bool {
        true
    }
    /// A share group's config overrides, if any.
    fn share_settings(&self, _group_id: &str) -> Option<ConsumerGroupSettings> {
        None
    }
    /// Whether streams groups (KIP-1071) are enabled.
    fn streams_groups_enabled(&self) -> bool {
        true
    }
    /// A streams group's config overrides, if any.
    fn streams_settings(&self, _group_id: &str) -> Option<StreamsGroupSettings> {
        None
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    pub name: Str,
    pub id: Uuid,
}
