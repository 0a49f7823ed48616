//! The life cycle of a broker, and its consequences for the broker's partitions.
//!
//! 1. A new process *registers*, with a random *incarnation id*. It receives a *broker epoch*, which its later requests
//!    must contain, so that delayed requests of an earlier process are rejected.
//! 2. It begins *fenced*: it can neither lead nor join an ISR (the in-sync replicas of a partition). It is unfenced
//!    when a heartbeat shows that it is ready and has read the metadata log up to its own registration.
//! 3. Heartbeats extend its *session*. If that expires, the broker is fenced, and other replicas take over.
//! 4. Before it stops, it requests a *controlled shutdown*, which moves its leaderships while it still serves clients.
//!
//! A stopped broker stays registered until an operator unregisters it. `heartbeats.rs` chooses the next state, and this
//! module creates the records for it.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ApiError, BrokerId, ErrorCode, Instant, Plant, planted, reached};
use milena_metadata::{Broker, KRAFT_VERSION, METADATA_VERSION, VersionRange};
use milena_protocol::broker_registration_request::Listener;
use milena_protocol::register_broker_record::{BrokerEndpoint, BrokerFeature};
use milena_protocol::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationChangeRecord,
    BrokerRegistrationRequest, BrokerRegistrationResponse, RegisterBrokerRecord,
    UnregisterBrokerRecord, UnregisterBrokerRequest, UnregisterBrokerResponse,
};

use crate::decision::{Decision, RecordList};
use crate::elections::BrokerEvent;
use crate::heartbeats::{BrokerState, Heartbeat};
use crate::{Controller, RequestContext};

// The values of a BrokerRegistrationChangeRecord's fields, in which 0 means "unchanged".
const FENCE: i8 = 1;
const UNFENCE: i8 = -1;
const IN_CONTROLLED_SHUTDOWN: i8 = 1;

impl Controller {
    pub(crate) fn register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        ctx: &RequestContext,
        kraft_version: i16,
        now: Instant,
    ) -> Result<Decision, ApiError> {
        self.check_registration(request, ctx, now)?;
        let id = BrokerId(request.broker_id);
        let existing = self.state.image.cluster.brokers.get(&id).cloned();
        let same = existing
            .clone()
            .filter(|b| b.incarnation == request.incarnation_id);

        let mut records = RecordList::default();
        let mut record = self.registration_record(request, kraft_version)?;
        if let Some(same) = &same {
            // The same process has repeated its request, so it keeps its epoch and its state.
            record.fenced = same.fenced;
            record.in_controlled_shutdown = same.in_controlled_shutdown;
            record.broker_epoch = same.epoch;
        } else {
            // A broker stores its epoch on a clean shutdown, and sends −1 if it has none. −2 matches neither.
            let stored = existing.as_ref().map_or(-2, |broker| broker.epoch);
            let has_stored_epoch = ctx.version >= 3 && stored == request.previous_broker_epoch;
            // A broker that was migrated from ZooKeeper has no previous epoch in this cluster, and sends 0 after a
            // clean shutdown.
            let is_migrated = existing.is_none()
                && request.previous_broker_epoch == 0
                && self.state.image.configs.is_migration_unfinished();
            let epoch_matches = has_stored_epoch || is_migrated;
            let clean = epoch_matches || planted(Plant::Kip966);

            // An election without an in-sync replica needs to know with which disks the broker returned.
            self.log_comparison
                .on_registration(request, &self.state.image, epoch_matches);
            self.clean_up_after(id, clean, &mut records);
            // The log end offset only grows, so each registration gets a higher epoch than the one before.
            record.broker_epoch = self.state.next_offset.0;
        }

        let response = BrokerRegistrationResponse {
            broker_epoch: record.broker_epoch,
            ..BrokerRegistrationResponse::default()
        };
        let version = self.state.image.metadata_version();
        records.push(record, version.register_broker_record_version());
        Ok(Decision::records(records).with_response(response))
    }

    fn check_registration(
        &self,
        request: &BrokerRegistrationRequest,
        ctx: &RequestContext,
        now: Instant,
    ) -> Result<(), ApiError> {
        if *request.cluster_id != *self.cluster_id {
            let text = format!(
                "Expected cluster ID {}, but got cluster ID {}",
                self.cluster_id, request.cluster_id
            );
            return Err(ApiError::new(ErrorCode::InconsistentClusterId, text));
        }

        if let Some(existing) = self.state.broker(BrokerId(request.broker_id)) {
            let alive = !replaces_exited_process(existing, request, ctx)
                && self
                    .heartbeats
                    .has_session(existing.id, existing.epoch, now);
            if alive && existing.incarnation != request.incarnation_id {
                let text = "Another broker is registered with that broker id. If the broker was \
                            recently restarted this should self-resolve once the heartbeat manager \
                            expires the broker's session.";
                return Err(ApiError::new(ErrorCode::DuplicateBrokerRegistration, text));
            }
        }

        // This flag belongs to Apache Kafka's own migration from ZooKeeper (KIP-866), which Milena does not use.
        if request.is_migrating_zk_broker {
            let text = "Controller does not support registering ZK brokers.";
            return Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, text));
        }
        self.check_directories(request)
    }

    fn check_directories(&self, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
        let version = self.state.image.metadata_version();
        if !version.supports_directory_assignment() {
            return Ok(());
        }

        let invalid = |text: &str| Err(ApiError::new(ErrorCode::InvalidRegistration, text));
        if request.log_dirs.is_empty() {
            return invalid("No directories specified in request");
        }
        // Reserved ids stand for states such as "unassigned" or "lost", and identify no directory.
        if request.log_dirs.iter().any(|d| d.is_reserved_directory()) {
            return invalid("Reserved directory ID in request");
        }
        let distinct: BTreeSet<_> = request.log_dirs.iter().collect();
        if distinct.len() != request.log_dirs.len() {
            return invalid("Duplicate directory ID in request");
        }

        for directory in &request.log_dirs {
            let owner = self.state.index.directory_owner(*directory);
            if let Some(owner) = owner.filter(|owner| owner.0 != request.broker_id) {
                return invalid(&format!(
                    "Broker {owner} is already registered with directory {directory}"
                ));
            }
        }
        Ok(())
    }

    fn registration_record(
        &self,
        request: &BrokerRegistrationRequest,
        kraft_version: i16,
    ) -> Result<RegisterBrokerRecord, ApiError> {
        self.check_features(request, kraft_version)?;
        let endpoints = request.listeners.iter().map(|listener| BrokerEndpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
        });
        let features = request.features.iter().map(|feature| BrokerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
        });
        let version = self.state.image.metadata_version();
        let log_dirs = if version.supports_directory_assignment() {
            request.log_dirs.clone()
        } else {
            Vec::new()
        };

        Ok(RegisterBrokerRecord {
            broker_id: request.broker_id,
            is_migrating_zk_broker: false,
            incarnation_id: request.incarnation_id,
            broker_epoch: 0,
            end_points: endpoints.collect(),
            features: features.collect(),
            rack: request.rack.clone(),
            fenced: true,
            in_controlled_shutdown: false,
            log_dirs,
            cordoned_log_dirs: None,
        })
    }

    /// A broker has to support each finalized feature level. A feature that it does not name is supported at level 0
    /// only.
    fn check_features(
        &self,
        request: &BrokerRegistrationRequest,
        kraft_version: i16,
    ) -> Result<(), ApiError> {
        let features = &self.state.image.features;
        let mut finalized: BTreeMap<&str, i16> = BTreeMap::new();
        finalized.extend(
            features
                .finalized()
                .map(|(name, level)| (name.as_str(), level)),
        );
        finalized.insert(METADATA_VERSION, features.level(METADATA_VERSION));
        // The quorum stores this level in its own records, so it is not among the features of the metadata.
        finalized.insert(KRAFT_VERSION, kraft_version);

        let mut named_metadata_version = false;
        for feature in &request.features {
            let level = finalized.remove(feature.name.as_str()).unwrap_or(0);
            let range = VersionRange {
                min: feature.min_supported_version,
                max: feature.max_supported_version,
            };
            check_feature(&feature.name, level, range)?;
            named_metadata_version |= *feature.name == *METADATA_VERSION;
        }
        if !named_metadata_version {
            let text = "Request features do not contain 'metadata.version'";
            return Err(ApiError::new(ErrorCode::InvalidRegistration, text));
        }

        let unnamed = finalized.into_iter().filter(|(_, level)| *level != 0);
        for (name, level) in unnamed {
            check_feature(name, level, VersionRange::default())?;
        }
        Ok(())
    }

    /// Removes a broker from the ISRs when its next process registers. After an unclean shutdown it may have lost
    /// records that it had not flushed, so it also stops being an eligible leader replica (ELR).
    fn clean_up_after(&self, broker: BrokerId, clean: bool, records: &mut RecordList) {
        let index = &self.state.index;
        if !clean {
            let event = BrokerEvent {
                unclean: Some(broker),
                ..BrokerEvent::default()
            };
            self.update_leaders(event, index.in_isr(broker), records);
            self.update_leaders(event, index.in_elr(broker), records);
        } else {
            self.update_leaders(removed(broker), index.in_isr(broker), records);
        }
    }

    pub(crate) fn check_broker_epoch(&self, broker: BrokerId, epoch: i64) -> Result<(), ApiError> {
        let stale = |text| Err(ApiError::new(ErrorCode::StaleBrokerEpoch, text));
        match self.state.broker(broker).map(|b| b.epoch) {
            None => stale(format!(
                "No broker registration found for broker id {broker}"
            )),
            Some(known) if known != epoch => stale(format!(
                "Expected broker epoch {known}, but got broker epoch {epoch}"
            )),
            Some(_) => Ok(()),
        }
    }

    /// Extends the session (`contact`), moves the broker to its next state, and remembers that state (`touch`). It also
    /// stores which log directories have failed or are *cordoned*, which means closed to new replicas. A *demoted*
    /// broker is one that is to lead as little as possible, because it is unhealthy or under maintenance.
    pub(crate) fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        now: Instant,
    ) -> Result<Decision, ApiError> {
        let broker = BrokerId(request.broker_id);
        let epoch = request.broker_epoch;
        self.heartbeats.contact(broker, epoch, now);
        self.check_broker_epoch(broker, epoch)?;

        let registered_at = self
            .state
            .registered_at
            .get(&broker)
            .copied()
            .unwrap_or(epoch);
        self.record_health(request, now);
        // A shutdown is ignored for a short time if a demoted broker must first replace this one in an ISR
        // (`demotions.rs`).
        let heartbeat = Heartbeat {
            fence: request.want_fence || self.delays_unfencing(broker, &request.offline_log_dirs),
            shut_down: request.want_shut_down && !self.delays_shutdown(broker, now),
            metadata_offset: request.current_metadata_offset,
            registered_at,
            has_leaderships: self.state.index.leads_any(broker),
        };
        let (current, next) = self
            .heartbeats
            .next_state(broker, heartbeat)
            .ok_or_else(|| ApiError::from(ErrorCode::UnknownServerError))?;

        // The other brokers may still have an old address of one that has just started. Until they reach it, elections
        // prefer other in-sync replicas.
        let awaited_peers =
            self.reports
                .update_awaited_peers(request, registered_at, &self.state.image);
        let mut records = RecordList::default();
        if current != next {
            self.move_broker(broker, epoch, next, &mut records);
        }

        self.heartbeats
            .touch(broker, next.is_fenced(), request.current_metadata_offset);
        if next == BrokerState::ShutdownNow {
            self.heartbeats.end_session(broker, epoch);
        }

        self.directories_offline(broker, epoch, &request.offline_log_dirs, &mut records);
        if let Some(cordoned) = &request.cordoned_log_dirs {
            self.directories_cordoned(broker, epoch, cordoned, &mut records);
        }
        if next == BrokerState::ControlledShutdown {
            // The broker may exit once the others have read these records. `batch_end` notes their offset.
            self.stopping_broker = Some(broker);
        }

        // Apache Kafka's controllers do not set `enforces_demotions`, and brokers then ignore stored demotions.
        let mut response = BrokerHeartbeatResponse {
            is_caught_up: request.current_metadata_offset >= registered_at,
            is_fenced: next.is_fenced(),
            should_shut_down: next == BrokerState::ShutdownNow,
            awaited_peers,
            enforces_demotions: true,
            queried_logs: self.exchange_log_ends(request, now),
            ..BrokerHeartbeatResponse::default()
        };
        self.exchange_handovers(request, &mut response);
        Ok(Decision::records(records).with_response(response))
    }

    /// Adds the records for a broker's transition to `next`. A broker is unfenced before it gains leaderships, and
    /// loses them before it is fenced.
    fn move_broker(
        &self,
        broker: BrokerId,
        epoch: i64,
        next: BrokerState,
        records: &mut RecordList,
    ) {
        match next {
            BrokerState::Fenced | BrokerState::ShutdownNow => {
                self.fence_broker(broker, epoch, records);
            }
            BrokerState::Unfenced => {
                let mut change = registration_change(broker, epoch);
                change.fenced = UNFENCE;
                records.push(change, 0);
                let event = BrokerEvent {
                    added: Some(broker),
                    ..BrokerEvent::default()
                };
                self.update_leaders(event, self.state.index.leaderless(), records);
            }
            BrokerState::ControlledShutdown => {
                let registration = self.state.broker(broker);
                if registration.is_none_or(|b| !b.in_controlled_shutdown) {
                    let mut change = registration_change(broker, epoch);
                    change.in_controlled_shutdown = IN_CONTROLLED_SHUTDOWN;
                    // Version 1 is the first with this field.
                    records.push(change, 1);
                }
                let partitions = self.state.index.in_isr(broker);
                self.update_leaders(removed(broker), partitions, records);
            }
        }
    }

    fn fence_broker(&self, broker: BrokerId, epoch: i64, records: &mut RecordList) {
        let partitions = self.state.index.in_isr(broker);
        self.update_leaders(removed(broker), partitions, records);
        let mut change = registration_change(broker, epoch);
        change.fenced = FENCE;
        records.push(change, 0);
    }

    /// Fences one broker whose session has expired, or returns `None` if there is none. The list is empty if the broker
    /// has re-registered since. These records must be replayed before the next broker's elections are decided.
    pub(crate) fn fence_one_stale_broker(&mut self, now: Instant) -> Option<RecordList> {
        let (broker, epoch) = self.heartbeats.take_expired(now)?;
        let mut records = RecordList::default();
        match self.state.broker(broker).map(|b| b.epoch) {
            None => self.heartbeats.remove(broker),
            Some(current) if current != epoch => {}
            Some(_) => {
                self.fence_broker(broker, epoch, &mut records);
                self.heartbeats.fence(broker);
            }
        }
        Some(records)
    }

    pub(crate) fn unregister_broker(
        &self,
        request: &UnregisterBrokerRequest,
    ) -> Result<Decision, ApiError> {
        let id = BrokerId(request.broker_id);
        let Some(broker) = self.state.broker(id) else {
            let text = format!("Broker ID {id} is not currently registered");
            return Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, text));
        };

        let mut records = RecordList::default();
        self.update_leaders(removed(id), self.state.index.in_isr(id), &mut records);
        self.update_leaders(removed(id), self.state.index.in_elr(id), &mut records);
        let record = UnregisterBrokerRecord {
            broker_id: id.0,
            broker_epoch: broker.epoch,
        };
        records.push(record, 0);
        self.end_manual_demotion(id, &mut records);
        Ok(Decision::records(records).with_response(UnregisterBrokerResponse::default()))
    }
}

pub(crate) fn removed(broker: BrokerId) -> BrokerEvent {
    BrokerEvent {
        removed: Some(broker),
        ..BrokerEvent::default()
    }
}

pub(crate) fn registration_change(broker: BrokerId, epoch: i64) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        broker_id: broker.0,
        broker_epoch: epoch,
        ..BrokerRegistrationChangeRecord::default()
    }
}

/// Whether the broker's previous process has certainly exited, although its session has not expired. This holds if the
/// new broker runs in the controller's process, or if it has the same address, shares a log directory, and the previous
/// process has no open connection.
fn replaces_exited_process(
    existing: &Broker,
    request: &BrokerRegistrationRequest,
    ctx: &RequestContext,
) -> bool {
    let is_registered = |listener: &Listener| {
        let endpoint = existing.listeners.get(&listener.name);
        endpoint.is_some_and(|e| e.host == listener.host && e.port == listener.port)
    };
    let same_address = !request.listeners.is_empty() && request.listeners.iter().all(is_registered);
    let mut directories = existing.directories.iter();
    let same_disk = directories.any(|id| request.log_dirs.contains(id));
    let is_successor = ctx.previous_disconnected && same_address && same_disk;
    if is_successor && !ctx.is_local {
        reached("a broker takes the place of its earlier process");
    }
    ctx.is_local || is_successor
}

fn check_feature(name: &str, finalized: i16, range: VersionRange) -> Result<(), ApiError> {
    if range.contains(finalized) {
        return Ok(());
    }
    let text = format!(
        "Unable to register because the broker does not support finalized version {finalized} of \
         {name}. The broker wants a version between {} and {}, inclusive.",
        range.min, range.max
    );
    Err(ApiError::new(ErrorCode::UnsupportedVersion, text))
}
