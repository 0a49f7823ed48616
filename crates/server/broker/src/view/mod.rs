//! This node's view of the cluster: the published metadata, its configuration, and the active controller.

mod acls;
pub(crate) mod addresses;
pub(crate) mod audit;
pub(crate) mod auto_create;
pub(crate) mod configs;
mod console;
mod controller;
mod controller_versions;
mod creations;
pub(crate) mod demotions;
pub(crate) mod durability;
pub(crate) mod encoded_topics;
pub(crate) mod group_cache;
mod late_requests;
mod links;
mod log_limits;
pub(crate) mod log_targets;
pub(crate) mod loggers;
mod logins;
pub(crate) mod memory;
pub(crate) mod misrouted;
pub(crate) mod peer_logins;
mod peer_wait;
pub(crate) mod quotas;
mod refusals;
pub(crate) mod settings;
mod status;
pub(crate) mod threads;
mod topic_policy;
pub(crate) mod topic_rules;
pub mod topics;

use std::net::IpAddr;
use std::sync::atomic::{AtomicI16, AtomicI32, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use milena_auth::{Authorizer, Principal, Session, StandardAuthorizer};
use milena_base::{BrokerId, ErrorCode, Offset, Plant, TopicIdPartition, Uuid, planted};
use milena_config::{Layers, NodeConfig, keys};
use milena_metadata::{Image, Security};
use milena_protocol::Str;

use addresses::Addresses;
use audit::Audit;
use creations::PendingCreations;
use demotions::DemotionView;
use loggers::Loggers;
use logins::CurrentLogins;
use memory::MemoryBudget;
use quotas::Quotas;
use settings::{ListenerKind, Settings};
use status::SharedStatus;

use crate::counters::Counts;
use crate::events::reply::ConnectionId;
use crate::events::verification::TxnSupport;
use crate::stripes::{StripedArc, Stripes};

/// Validates the certificates of a configuration.
pub type CheckCertificates = Box<dyn Fn(&NodeConfig) -> Result<(), String> + Send + Sync>;

/// This node's view of the cluster and of itself. Shared by all threads.
pub struct View {
    pub settings: Settings,
    /// The authentication settings of each listener.
    logins: CurrentLogins,
    image: ArcSwap<Image>,
    layers: ArcSwap<Layers>,
    /// See [`View::published_offset`].
    published_offset: Arc<AtomicI64>,
    pub(crate) encoded_topics: encoded_topics::EncodedTopics,
    broker_epoch: AtomicI64,
    active_controller: AtomicI32,
    controller_versions: controller_versions::ControllerVersions,
    kraft_version: AtomicI16,
    /// Set if the I/O layer has a reloadable log filter.
    loggers: OnceLock<Loggers>,
    memory_budget: OnceLock<MemoryBudget>,
    pub(crate) log_limits: log_limits::LogLimits,
    pub(crate) misrouted_batches: misrouted::MisroutedBatches,
    /// Authorizes requests against the ACLs of the published metadata.
    authorizer: Option<Arc<StandardAuthorizer>>,
    /// The same authorizer, striped by connection, because every request holds a reference to it.
    striped_authorizer: Option<Stripes<StripedArc<dyn Authorizer>>>,
    /// Set if the node has an audit log.
    pub(crate) audit: Option<Audit>,
    /// Set if the I/O layer uses certificates.
    certificate_check: OnceLock<CheckCertificates>,
    bootstrap_users: OnceLock<Security>,
    /// Set only in ZooKeeper mode; see [`View::stored_acls`].
    stored_acls: OnceLock<StripedArc<dyn Authorizer>>,
    pub(crate) topic_creations: PendingCreations,
    pub quotas: Quotas,
    /// This node's metrics.
    pub counts: Counts,
    addresses: Addresses,
    demotions: DemotionView,
    pub status: SharedStatus,
    refusals: refusals::Refusals,
    pub(crate) newest_connections: late_requests::NewestConnections,
    probing_peers: peer_wait::ProbingPeers,
}

impl View {
    pub(crate) fn new(settings: Settings, config: NodeConfig) -> View {
        let audit = Audit::from_config(&config);
        let authorizer = acls::authorizer(&config, audit.as_ref().map(|it| it.log.clone()));
        let striped_authorizer = authorizer.clone().map(|authorizer| {
            let authorizer: Arc<dyn Authorizer> = authorizer;
            StripedArc::stripes(authorizer)
        });
        View {
            quotas: Quotas::new(&settings),
            authorizer,
            striped_authorizer,
            audit,
            logins: CurrentLogins::new(&settings),
            settings,
            image: ArcSwap::default(),
            layers: ArcSwap::from_pointee(Layers::new(config)),
            published_offset: Arc::new(AtomicI64::new(-1)),
            encoded_topics: encoded_topics::EncodedTopics::default(),
            broker_epoch: AtomicI64::new(-1),
            active_controller: AtomicI32::new(-1),
            controller_versions: controller_versions::ControllerVersions::default(),
            kraft_version: AtomicI16::new(0),
            loggers: OnceLock::new(),
            memory_budget: OnceLock::new(),
            log_limits: log_limits::LogLimits::default(),
            misrouted_batches: misrouted::MisroutedBatches::default(),
            certificate_check: OnceLock::new(),
            bootstrap_users: OnceLock::new(),
            stored_acls: OnceLock::new(),
            topic_creations: PendingCreations::default(),
            counts: Counts::default(),
            addresses: Addresses::default(),
            demotions: DemotionView::default(),
            status: SharedStatus::new(),
            refusals: refusals::Refusals::default(),
            newest_connections: late_requests::NewestConnections::default(),
            probing_peers: peer_wait::ProbingPeers::default(),
        }
    }

    /// Lets clients read and set log levels. Called once by the I/O layer.
    pub fn set_loggers(&self, loggers: Loggers) {
        let result = self.loggers.set(loggers);
        result.expect("a node gets its loggers once");
    }

    /// Installs the check that validates certificate changes before they are stored. Called once by the I/O layer.
    pub fn set_certificate_check(&self, check: CheckCertificates) {
        let result = self.certificate_check.set(check);
        assert!(result.is_ok(), "a node gets its certificates once");
    }

    /// Sets the users with which controllers authenticate each other before metadata is available. Called once at
    /// startup.
    pub(crate) fn set_bootstrap_users(&self, users: Security) {
        let result = self.bootstrap_users.set(users);
        assert!(result.is_ok(), "a node reads its users once");
    }

    /// The users that a listener accepts before any metadata is published.
    pub(crate) fn bootstrap_users(&self, listener: usize) -> Option<&Security> {
        let is_before_metadata = self.published_offset() < Offset::ZERO;
        let applies =
            is_before_metadata && self.listener_kind(listener) == ListenerKind::Controller;
        self.bootstrap_users.get().filter(|_| applies)
    }

    pub(crate) fn check_certificates(&self, config: &NodeConfig) -> Result<(), String> {
        self.certificate_check
            .get()
            .map_or(Ok(()), |check| check(config))
    }

    /// Called once by the I/O layer, before any mailbox runs.
    pub fn set_memory_budget(&self, budget: MemoryBudget) {
        let result = self.memory_budget.set(budget);
        result.expect("a node gets its memory budget once");
    }

    pub fn memory_budget(&self) -> MemoryBudget {
        *self.memory_budget.get().unwrap_or(&MemoryBudget::UNLIMITED)
    }

    pub(crate) fn loggers(&self) -> Option<&Loggers> {
        self.loggers.get()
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

    /// Starts the session of a client that connected from this address. `certificate_principal` is the name in its certificate, if
    /// it presented one. If SASL is also required, the certificate is only a precondition.
    pub fn begin_session(
        &self,
        listener: usize,
        peer: IpAddr,
        certificate_principal: Option<Principal>,
    ) -> Arc<Session> {
        Arc::new(match self.logins.for_listener(listener) {
            Some(logins) => Session::with_login(logins, peer),
            None => Session::without_login(certificate_principal.unwrap_or(Principal::ANONYMOUS)),
        })
    }

    /// The authorizer for a connection's requests. Without one, clients may do everything.
    pub(crate) fn authorizer(
        &self,
        connection: ConnectionId,
    ) -> Option<StripedArc<dyn Authorizer>> {
        let stripes = self.striped_authorizer.as_ref()?;
        Some(stripes.get(connection.0).clone())
    }

    /// The published metadata. Hold it only for the duration of one request.
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Like [`View::image`], for produce and fetch: it does not update a reference count that all threads share.
    pub(crate) fn borrow_image(&self) -> Guard<Arc<Image>> {
        self.image.load()
    }

    /// Publishes new metadata. Only the metadata mailbox calls this.
    pub(crate) fn set_image(&self, image: Image) {
        let offset = image.provenance.offset;
        if !image.quotas.is_same(&self.image.load().quotas) {
            self.quotas.set(&image.quotas);
        }
        self.publish_acls(&image);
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
        self.controller_versions.set_active(id);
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
