//! The controller's state and entry points. Its inputs are requests, the current time, and appended records.
//!
//! A decision must see the ones before it, or two requests could create the same topic. Waiting for each commit would
//! allow only one change for each round trip of the quorum, so the controller replays records as soon as they are
//! appended. Its state can therefore include records that will never be committed. It does not undo them: it discards
//! the state when it resigns, and rebuilds it from the committed image when it is elected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{ApiError, BrokerId, ErrorCode, Instant, Now, Offset, Prng};
use milena_config::{ExtensionKey, Layers, NodeConfig, keys};
use milena_health::Reports;
use milena_metadata::{ConfigResource, Image, ReplayError, VersionedRecord};
use milena_protocol::MetadataRecord;
use milena_quota::Allowance;

use crate::decision::{Decision, RECORDS_PER_BATCH_MAX};
use crate::demotions::DemotionState;
use crate::heartbeats::Heartbeats;
use crate::log_comparison::LogComparison;
use crate::placement::UsableBroker;
use crate::state::ControllerState;
use crate::timers::Timers;
use crate::tokens::TokenIndex;
use crate::{ControllerRequest, RequestContext, error_responses};

/// The options of a controller.
#[derive(Clone, Debug)]
pub struct Options {
    pub cluster_id: String,
    /// The configuration of the node at its start.
    pub config: NodeConfig,
    /// The records with which an empty log begins, such as the feature levels. Formatting the storage has prepared
    /// them.
    pub bootstrap: Vec<VersionedRecord>,
    /// The seed for topic ids and the placement of replicas.
    pub seed: u64,
}

/// The quorum's voters at the time of a request.
#[derive(Clone, Debug, Default)]
pub struct Voters {
    /// The latest voter set, committed or not, because the quorum uses a set as soon as it is appended.
    pub ids: Vec<BrokerId>,
    /// The finalized `kraft.version`: 0 if the voters are configured (*static*), and 1 if the metadata log stores them
    /// (*dynamic*).
    pub kraft_version: i16,
    /// Why the quorum cannot raise `kraft.version` now.
    pub upgrade_blocker: Option<String>,
}

/// The state of the quorum at the time of a tick.
#[derive(Clone, Copy, Debug)]
pub struct QuorumFacts {
    /// Whether other nodes read the metadata log, and this node has room for the NoOp records that show them that it is
    /// live.
    pub has_followers: bool,
    /// Whether the other voters form a majority that has caught up. Only then does an unhealthy controller resign.
    pub has_successors: bool,
}

/// Charges created or deleted partitions to the client's quota. Fails if the quota is exceeded.
pub(crate) fn charge_quota(
    allowance: &mut Option<Allowance>,
    partitions: usize,
) -> Result<(), ApiError> {
    let allowance = allowance.as_mut();
    if allowance.is_none_or(|allowance| allowance.take(partitions as f64)) {
        Ok(())
    } else {
        Err(ApiError::from(ErrorCode::ThrottlingQuotaExceeded))
    }
}

/// A node's controller. Its decisions reflect all appended records, committed or not. The owner appends the records of
/// a decision, replays them here, and sends the response once they are committed.
#[derive(Clone, Debug)]
pub struct Controller {
    pub(crate) node_id: BrokerId,
    pub(crate) cluster_id: String,
    /// Ids of the static voters; empty in a dynamic quorum.
    pub(crate) voters: Vec<BrokerId>,
    pub(crate) bootstrap: Vec<VersionedRecord>,
    /// The configuration of this node with the dynamic values from the metadata.
    pub(crate) layers: Arc<Layers>,
    /// The dynamic values for all brokers and for this one, from which `layers` was built.
    dynamic_values: [BTreeMap<String, String>; 2],
    pub(crate) state: ControllerState,
    pub(crate) heartbeats: Heartbeats,
    /// What the brokers have reported about their own health and that of their peers.
    pub(crate) reports: Reports,
    /// The state of demotions, which move leaderships away from unhealthy brokers (`demotions.rs`).
    pub(crate) demotions: DemotionState,
    /// When this controller last resigned because the broker on its node was unhealthy. Elections do not reset it.
    pub(crate) resigned_at: Option<Instant>,
    pub(crate) log_comparison: LogComparison,
    pub(crate) tokens: TokenIndex,
    pub(crate) prng: Prng,
    /// The broker whose heartbeat has just begun its controlled shutdown. `batch_end` records the offset of that
    /// decision's last record, which is not known while it is being decided.
    pub(crate) stopping_broker: Option<BrokerId>,
    pub(crate) timers: Timers,
    /// The quorum epoch in which this controller is active, or `None` on a standby.
    epoch: Option<i32>,
    /// The known active controller, while this node is a standby.
    leader: Option<BrokerId>,
}

impl Controller {
    /// A controller that is not active yet.
    pub fn new(options: Options) -> Controller {
        let image = Image::default();
        let config = options.config;
        let mut controller = Controller {
            node_id: config.node_id(),
            cluster_id: options.cluster_id,
            voters: config.voters().iter().map(|voter| voter.id).collect(),
            bootstrap: options.bootstrap,
            heartbeats: Heartbeats::new(Duration::ZERO, &image, Instant::ZERO),
            reports: Reports::default(),
            demotions: DemotionState::default(),
            resigned_at: None,
            state: ControllerState::new(image, Offset::ZERO),
            log_comparison: LogComparison::default(),
            tokens: TokenIndex::new(None, &Image::default()),
            layers: Arc::new(Layers::new(config)),
            dynamic_values: Default::default(),
            prng: Prng::new(options.seed),
            stopping_broker: None,
            timers: Timers::default(),
            epoch: None,
            leader: None,
        };
        controller.reset(Image::default(), Offset::ZERO, Instant::ZERO);
        controller
    }

    /// Builds the whole state from an image, as after an election.
    fn reset(&mut self, image: Image, next_offset: Offset, now: Instant) {
        self.heartbeats = Heartbeats::new(self.session_timeout(), &image, now);
        self.reports = Reports::default();
        self.tokens = TokenIndex::new(self.layers.fixed().token_secret(), &image);
        self.state = ControllerState::new(image, next_offset);
        self.start_log_comparison();
        self.start_demotions(now);
        self.stopping_broker = None;
        self.apply_dynamic_configs();
    }

    pub(crate) fn session_timeout(&self) -> Duration {
        self.layers.fixed().millis(keys::BROKER_SESSION_TIMEOUT_MS)
    }

    /// Applies the dynamic broker configuration. Invalid values are ignored; the broker on this node logs them.
    fn apply_dynamic_configs(&mut self) {
        let configs = |resource| -> BTreeMap<String, String> {
            let values = self.state.image.configs.get(&resource);
            values
                .iter()
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect()
        };
        let default = configs(ConfigResource::default_broker());
        let per_broker = configs(ConfigResource::broker(self.node_id));

        // Building the layers validates every key of the node again, so it is skipped if no value has changed.
        if self.dynamic_values.each_ref() != [&default, &per_broker] {
            self.layers = Arc::new(self.layers.with_dynamic(&default, &per_broker).0);
            self.dynamic_values = [default, per_broker];
        }
    }

    /// Becomes active, since this node leads the quorum in `epoch`. `committed` has all records below the start of the
    /// epoch, except those of an open metadata transaction; `in_transaction` says whether there is one. `next_offset`
    /// is the log end offset.
    ///
    /// A *metadata transaction* spans several batches that apply together. One that an earlier controller left open is
    /// aborted (`activation.rs`).
    pub fn on_elected(
        &mut self,
        epoch: i32,
        committed: Image,
        in_transaction: bool,
        next_offset: Offset,
        now: Now,
    ) -> Decision {
        self.reset(committed, next_offset, now.mono);
        self.epoch = Some(epoch);
        self.leader = Some(self.node_id);

        self.timers = Timers::start(self, now.mono);
        if self.log_comparison.is_needed() {
            self.timers.compare_logs_at(now.mono);
        }
        if self.has_demotions() {
            self.timers.review_demotions_at(now.mono);
        }

        self.activation(in_transaction)
    }

    /// Becomes a standby. `leader` is the new leader, if known. The state is discarded, because some records may never
    /// be committed. The next election starts from the committed image.
    pub fn on_resigned(&mut self, leader: Option<BrokerId>) {
        self.epoch = None;
        self.leader = leader;
        self.timers = Timers::default();
        self.reset(Image::default(), Offset::ZERO, Instant::ZERO);
    }

    /// The epoch in which this controller is active; `None` if it is not.
    pub fn active_epoch(&self) -> Option<i32> {
        self.epoch
    }

    /// The metadata with all appended records, committed or not. Clients get the published image instead.
    pub fn image(&self) -> &Image {
        &self.state.image
    }

    /// Handles one request. The owner appends and replays the records before the next call. Created and deleted
    /// partitions are charged to `allowance`, which is `None` if no quota applies to the client.
    pub fn handle(
        &mut self,
        request: &ControllerRequest,
        ctx: &RequestContext,
        voters: &Voters,
        allowance: &mut Option<Allowance>,
        now: Now,
    ) -> Decision {
        if self.epoch.is_none() {
            return error_responses::whole_request(request, &self.not_controller(), ctx.version);
        }

        let decision = self.decide(request, ctx, voters, allowance, now);
        match decision {
            Err(error) => error_responses::whole_request(request, &error, ctx.version),
            // Atomic records cannot be split into several batches.
            Ok(decision) if decision.atomic && decision.records.len() > RECORDS_PER_BATCH_MAX => {
                let text = "Unable to perform excessively large batch operation.";
                let error = ApiError::new(ErrorCode::PolicyViolation, text);
                error_responses::whole_request(request, &error, ctx.version)
            }
            Ok(decision) => self.clearing_eligible_replicas(decision),
        }
    }

    fn decide(
        &mut self,
        request: &ControllerRequest,
        ctx: &RequestContext,
        voters: &Voters,
        allowance: &mut Option<Allowance>,
        now: Now,
    ) -> Result<Decision, ApiError> {
        use ControllerRequest as R;
        match request {
            R::CreateTopics(r) => self.create_topics(r, ctx, allowance),
            R::DeleteTopics(r) => self.delete_topics(r, ctx, allowance),
            R::CreatePartitions(r) => self.create_partitions(r, allowance),
            R::AlterPartition(r) => self.alter_partition(r, ctx),
            R::AlterPartitionReassignments(r) => Ok(self.alter_reassignments(r)),
            R::ListPartitionReassignments(r) => Ok(self.list_reassignments(r)),
            R::ElectLeaders(r) => self.elect_leaders(r),
            R::IncrementalAlterConfigs(r) => Ok(self.incremental_alter_configs(r, ctx)),
            R::AlterConfigs(r) => Ok(self.alter_configs(r, ctx)),
            R::AlterClientQuotas(r) => Ok(self.alter_client_quotas(r)),
            R::AlterUserScramCredentials(r) => Ok(self.alter_scram(r)),
            R::BrokerRegistration(r) => {
                self.register_broker(r, ctx, voters.kraft_version, now.mono)
            }
            R::BrokerHeartbeat(r) => self.heartbeat(r, now.mono),
            R::UnregisterBroker(r) => self.unregister_broker(r),
            R::ControllerRegistration(r) => self.register_controller(r),
            R::UnregisterController(r) => self.unregister_controller(r, &voters.ids),
            R::AllocateProducerIds(r) => self.allocate_producer_ids(r),
            R::UpdateFeatures(r) => Ok(self.update_features(r, ctx, voters)),
            R::AssignReplicasToDirs(r) => self.assign_replicas_to_dirs(r),
            R::CreateAcls(r) => self.create_acls(r),
            R::DeleteAcls(r) => self.delete_acls(r),
            R::CreateDelegationToken(r) => Ok(self.handle_create_token(r, ctx, now.wall)),
            R::RenewDelegationToken(r) => self.renew_token(r, ctx, now.wall),
            R::ExpireDelegationToken(r) => self.expire_token(r, ctx, now.wall),
        }
    }

    fn not_controller(&self) -> ApiError {
        let text = match self.leader {
            Some(leader) => format!("The active controller appears to be node {leader}."),
            None => "No controller appears to be active.".to_owned(),
        };
        ApiError::new(ErrorCode::NotController, text)
    }

    /// Replays one record that was appended at `offset`.
    pub fn replay(&mut self, record: &MetadataRecord, offset: Offset) -> Result<(), ReplayError> {
        use MetadataRecord as R;
        self.state.replay(record, offset)?;
        self.schedule_comparison_after(record);
        self.schedule_completions_after(record);
        self.replay_for_demotions(record);
        self.tokens.replay(record);

        match record {
            R::RegisterBroker(r) => {
                // A new process must not inherit the controlled shutdown of the previous one.
                self.heartbeats.remove(BrokerId(r.broker_id));
                self.heartbeats.register(BrokerId(r.broker_id), r.fenced);
            }
            R::UnregisterBroker(r) => self.heartbeats.remove(BrokerId(r.broker_id)),
            R::BrokerRegistrationChange(r) => {
                let broker = self.state.broker(BrokerId(r.broker_id));
                let fenced = broker.is_some_and(|broker| broker.fenced);
                self.heartbeats.register(BrokerId(r.broker_id), fenced);
            }
            // Milena's keys of topics and groups are stored as broker configs. There can be several for each topic, and
            // none is a setting of the controller.
            R::Config(r) if ExtensionKey::parse_stored(&r.name).is_some() => {}
            R::Config(r) if r.resource_type == ConfigResource::BROKER => {
                self.apply_dynamic_configs()
            }
            _ => {}
        }
        Ok(())
    }

    /// Ends a batch, after all records of a decision were replayed, even if there were none. The log end offset is
    /// `next_offset`.
    pub fn batch_end(&mut self, next_offset: Offset) {
        self.state.next_offset = next_offset;
        if let Some(broker) = self.stopping_broker.take() {
            self.heartbeats
                .set_shutdown_offset(broker, next_offset.0 - 1);
        }
    }

    /// When [`Controller::tick`] is next due.
    pub fn next_deadline(&self) -> Instant {
        self.timers.next_deadline()
    }

    /// For tests and the simulator: panics if the index differs from the image, or if a partition has an impossible
    /// state.
    pub fn check_invariants(&self) {
        self.state.check();
    }

    /// The brokers on which new replicas may be placed: they are not shutting down, and have a log directory that the
    /// operator has not *cordoned*, or closed to new replicas. They may be fenced, so that topics can be created while
    /// a broker restarts.
    pub(crate) fn usable_brokers(&self) -> Vec<UsableBroker> {
        let usable = |(id, fenced)| {
            let broker = self.state.broker(id)?;
            broker.has_uncordoned_dirs().then(|| UsableBroker {
                id,
                rack: broker.rack.clone(),
                fenced,
            })
        };
        self.heartbeats.not_stopping().filter_map(usable).collect()
    }
}
