//! This node's view of the cluster: the published metadata, its configuration, and the active controller.
//!
//! Every part of the broker reads it, so it also has the few things that every part updates: metrics, quota usage and
//! the node's status. Logins and ACLs belong to `security`, and what connections reveal about other nodes to `peers`.

pub(crate) mod addresses;
pub(crate) mod auto_create;
pub(crate) mod cleaner_key;
pub(crate) mod configs;
mod controller;
mod creations;
pub(crate) mod demotions;
pub(crate) mod durability;
pub(crate) mod encoded_topics;
pub(crate) mod group_cache;
mod log_limits;
pub(crate) mod loggers;
pub(crate) mod memory;
pub(crate) mod misrouted;
pub(crate) mod peer_logins;
pub(crate) mod quotas;
pub(crate) mod settings;
mod status;
pub(crate) mod threads;
pub(crate) mod tiering_outages;
mod topic_policy;
pub(crate) mod topic_rules;
pub mod topics;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI16, AtomicI32, AtomicI64, Ordering};

use arc_swap::{ArcSwap, Guard};
use milena_base::{BrokerId, ErrorCode, Offset, Plant, TopicIdPartition, Uuid, planted};
use milena_config::{Layers, NodeConfig, keys};
use milena_metadata::Image;
use milena_protocol::Str;

use creations::PendingCreations;
use demotions::DemotionView;
use memory::MemoryBudget;
use quotas::Quotas;
use settings::{ListenerKind, Settings};
use status::SharedStatus;

use crate::counters::Counts;
use crate::events::verification::TxnSupport;

/// This node's view of the cluster and of itself. Shared by all threads.
pub struct View {
    pub settings: Settings,
    image: ArcSwap<Image>,
    layers: ArcSwap<Layers>,
    /// See [`View::published_offset`].
    published_offset: Arc<AtomicI64>,
    broker_epoch: AtomicI64,
    active_controller: AtomicI32,
    kraft_version: AtomicI16,
    pub(crate) log_limits: log_limits::LogLimits,
    pub(crate) topic_creations: PendingCreations,
    pub quotas: Quotas,
    pub(crate) pools: memory::BrokerPools,
    /// This node's metrics.
    pub counts: Counts,
    /// Whether the warning about a second broker and a missing advertised address has been logged.
    has_warned_of_address: AtomicBool,
    demotions: DemotionView,
    pub status: SharedStatus,
}

impl View {
    pub(crate) fn new(settings: Settings, config: NodeConfig) -> View {
        View {
            quotas: Quotas::new(&settings),
            pools: memory::BrokerPools::new(settings.memory_budget, &config),
            settings,
            image: ArcSwap::default(),
            layers: ArcSwap::from_pointee(Layers::new(config)),
            published_offset: Arc::new(AtomicI64::new(-1)),
            broker_epoch: AtomicI64::new(-1),
            active_controller: AtomicI32::new(-1),
            kraft_version: AtomicI16::new(0),
            log_limits: log_limits::LogLimits::default(),
            topic_creations: PendingCreations::default(),
            counts: Counts::default(),
            has_warned_of_address: AtomicBool::new(false),
            demotions: DemotionView::default(),
            status: SharedStatus::new(),
        }
    }

    pub fn memory_budget(&self) -> MemoryBudget {
        self.settings.memory_budget
    }

    pub fn node(&self) -> BrokerId {
        self.settings.node
    }

    pub fn listener_kind(&self, listener: usize) -> ListenerKind {
        self.settings.listeners[listener].kind
    }

    pub fn listener_name(&self, listener: usize) -> &str {
        &self.settings.listeners[listener].name
    }

    /// The published metadata. Hold it only for the duration of one request.
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Like [`View::image`], for produce and fetch: it does not update a reference count that all threads share.
    pub(crate) fn borrow_image(&self) -> Guard<Arc<Image>> {
        self.image.load()
    }

    /// The last step of `Broker::publish_image`.
    pub(crate) fn set_image(&self, image: Image) {
        let offset = image.provenance.offset;
        if !image.quotas.is_same(&self.image.load().quotas) {
            self.quotas.set(&image.quotas);
        }
        self.publish_demotions(&image);
        self.image.store(Arc::new(image));
        self.set_published_offset(offset);
        self.expire_moved_leaders();
    }

    /// The offset of the last committed record that the image reflects. No-op records can put it ahead of the image's
    /// own offset.
    pub fn published_offset(&self) -> Offset {
        Offset(self.published_offset.load(Ordering::Acquire))
    }

    pub(crate) fn set_published_offset(&self, offset: Offset) {
        self.published_offset.fetch_max(offset.0, Ordering::AcqRel);
    }

    /// [`View::published_offset`], for code that has no view.
    pub(crate) fn shared_published_offset(&self) -> Arc<AtomicI64> {
        self.published_offset.clone()
    }

    pub fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.image.load().topics.id(name)
    }

    pub(crate) fn has_partition(&self, topic: &str, partition: i32) -> bool {
        let image = self.image.load();
        let topic = image.topics.named(topic);
        topic.is_some_and(|topic| topic.partitions.contains_key(&partition))
    }

    pub fn topic_name(&self, id: Uuid) -> Option<Str> {
        let image = self.image.load();
        image.topics.get(id).map(|topic| topic.name.clone())
    }

    /// The error for a partition that is not hosted here.
    pub(crate) fn not_hosted_error(&self, id: TopicIdPartition) -> ErrorCode {
        let image = self.image.load();
        match image.topics.partition(id.topic_id, id.partition) {
            Some(_) => ErrorCode::NotLeaderOrFollower,
            None => ErrorCode::UnknownTopicOrPartition,
        }
    }

    /// A broker that clients may send controller requests to: they are forwarded.
    pub(crate) fn any_alive_broker(&self, image: &Image) -> BrokerId {
        let node_id = self.node();
        let is_alive = |id| image.cluster.broker(id).is_some_and(|b| !b.fenced);
        if is_alive(node_id) {
            return node_id;
        }
        let mut others = image.cluster.brokers.values();
        others.find(|b| !b.fenced).map_or(BrokerId::NONE, |b| b.id)
    }

    pub fn set_broker_epoch(&self, epoch: i64) {
        self.broker_epoch.store(epoch, Ordering::Release);
    }

    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }

    pub fn active_controller(&self) -> BrokerId {
        BrokerId(self.active_controller.load(Ordering::Acquire))
    }

    pub(crate) fn set_active_controller(&self, id: BrokerId) {
        self.active_controller.store(id.0, Ordering::Release);
    }

    /// The highest Fetch version that the finalized features allow this broker to use as a follower.
    pub(crate) fn fetch_version_max(&self) -> i16 {
        let image = self.image.load();
        image.metadata_version().fetch_request_version()
    }

    /// The finalized level of `kraft.version`, which is stored in the quorum's control records.
    pub(crate) fn kraft_version(&self) -> i16 {
        self.kraft_version.load(Ordering::Acquire)
    }

    pub(crate) fn set_kraft_version(&self, level: i16) {
        self.kraft_version.store(level, Ordering::Release);
    }

    /// The partition of `__consumer_offsets` that a group's offsets are in.
    pub(crate) fn offsets_partition(&self, group: &str) -> i32 {
        let image = self.image.load();
        let topic = image.topics.named(topics::CONSUMER_OFFSETS);
        let count = topic.map_or(self.settings.offsets_topic_partitions, |topic| {
            topic.partitions.len() as i32
        });
        milena_coordinator::partition_for(group, count)
    }

    /// Whether transactional writes of this kind of client are verified with the coordinator.
    pub(crate) fn verifies_transactions(&self, support: TxnSupport) -> bool {
        support == TxnSupport::AddsPartitionsImplicitly
            || self
                .layers
                .load()
                .current()
                .get(keys::TRANSACTION_PARTITION_VERIFICATION_ENABLE)
                && !planted(Plant::Kafka14402)
    }
}
