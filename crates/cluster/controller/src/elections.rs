//! Starts elections of partition leaders. There is no vote: the controller chooses the leader.
//!
//! This module selects the partitions and collects the facts about their brokers. `partition_change.rs` then applies
//! the same rules to all of them. There are three triggers:
//! - A broker or a log directory fails or returns ([`Controller::update_leaders`]).
//! - An operator sends ElectLeaders. An *unclean* election may choose a replica that lacks committed records.
//! - A timer returns leaderships to the *preferred* replicas, the first in each replica list. Otherwise a restarted
//!   broker would lead nothing ([`Controller::balance_leaders`]).

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ApiError, BrokerId, ErrorCode, TopicIdPartition};
use milena_health::Soundness;
use milena_metadata::Partition;
use milena_protocol::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use milena_protocol::{ElectLeadersRequest, ElectLeadersResponse, PartitionChangeRecord};

use crate::Controller;
use crate::decision::{Decision, RecordList};
use crate::demotions::should_not_lead;
use crate::error_text::{MessageLimit, error_fields, shortened, with_default_text};
use crate::partition_change::{ChangeEnv, ElectionKind, Handicap, PartitionChangeBuilder};

/// The maximum number of leader changes per timer run.
pub(crate) const ELECTIONS_PER_TICK_MAX: usize = 1000;

// The values of `election_type` in an ElectLeaders request.
const PREFERRED: i8 = 0;
pub(crate) const UNCLEAN: i8 = 1;

/// The broker event that requires elections. At most one of the three fields is set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BrokerEvent {
    /// The broker can no longer serve these partitions.
    pub removed: Option<BrokerId>,
    /// The broker is being unfenced.
    pub added: Option<BrokerId>,
    /// The broker restarted after an unclean shutdown, and may have lost records that it had not flushed.
    pub unclean: Option<BrokerId>,
}

impl Controller {
    /// Builds the change record for one partition; `edit` sets the target state.
    pub(crate) fn change(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        edit: impl FnOnce(&mut PartitionChangeBuilder),
    ) -> Option<(PartitionChangeRecord, i16)> {
        self.change_among(key, partition, &|r| self.state.is_active(r), edit)
    }

    /// Like [`Controller::change`], but `is_live` decides which brokers are available. The metadata does not yet show a
    /// broker's change of state that is part of the same decision.
    pub(crate) fn change_among(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        is_live: &dyn Fn(BrokerId) -> bool,
        edit: impl FnOnce(&mut PartitionChangeBuilder),
    ) -> Option<(PartitionChangeRecord, i16)> {
        let can_lead = |replica: BrokerId| {
            is_live(replica) && self.state.has_online_replica(partition, replica)
        };
        let topic = self.state.topic(key.topic_id)?;
        let image = &self.state.image;
        let env = ChangeEnv {
            can_lead: &can_lead,
            soundness: &|replica| self.reports.soundness(replica, key),
            default_directory: &|broker| self.state.default_directory(broker),
            version: image.metadata_version(),
            elr_enabled: image.features.elr_enabled(),
            min_isr: self.effective_min_isr(topic, key.partition),
        };

        let mut change = PartitionChangeBuilder::new(partition, key.topic_id, key.partition, env);
        let is_leader_spared = self.awaits_handover(key, partition);
        change.handicaps = self.handicaps(partition, is_leader_spared, || self.isr_floor(key));
        edit(&mut change);
        change.build()
    }

    /// The brokers that should lead this partition only if no other replica can.
    ///
    /// These are brokers that the operator has demoted, that their peers cannot reach yet, or that are *sick*, which
    /// means running with a bad disk or network (`demotions.rs`). If `is_leader_spared`, the leader's sickness is ignored.
    pub(crate) fn handicaps(
        &self,
        partition: &Partition,
        is_leader_spared: bool,
        min_isr: impl Fn() -> usize,
    ) -> BTreeMap<BrokerId, Handicap> {
        let demotions = &self.demotions.stored;
        let manual = demotions
            .manual
            .iter()
            .map(|id| (*id, Handicap::Maintenance));
        let unreached = self.reports.unreached().map(|id| (id, Handicap::Unreached));
        let sick = demotions
            .enforced()
            .filter(|it| !is_leader_spared && should_not_lead(it, partition, min_isr()));
        let sick = sick.map(|it| (it.broker, Handicap::Sick));
        // The last entry for a broker wins, so the strongest reason comes last.
        manual.chain(unreached).chain(sick).collect()
    }

    /// Changes leaders and ISRs after a broker event (Kafka's `generateLeaderAndIsrUpdates`).
    pub(crate) fn update_leaders(
        &self,
        event: BrokerEvent,
        partitions: impl IntoIterator<Item = TopicIdPartition>,
        records: &mut RecordList,
    ) {
        let is_removed = |r: BrokerId| Some(r) == event.removed || Some(r) == event.unclean;
        let is_live =
            |r: BrokerId| !is_removed(r) && (Some(r) == event.added || self.state.is_active(r));

        for key in partitions {
            let (Some(topic), Some(partition)) =
                (self.state.topic(key.topic_id), self.state.partition(key))
            else {
                continue;
            };
            let unclean_enabled = self.unclean_enabled(&topic.name);
            let change = self.change_among(key, partition, &is_live, |change| {
                if unclean_enabled {
                    change.election = ElectionKind::Unclean;
                }
                change.unclean_shutdown.extend(event.unclean);
                change.isr.retain(|r| !is_removed(*r));
            });
            if let Some((record, version)) = change {
                records.push(record, version);
            }
        }
    }

    pub(crate) fn elect_leaders(
        &self,
        request: &ElectLeadersRequest,
    ) -> Result<Decision, ApiError> {
        let election = match request.election_type {
            PREFERRED => ElectionKind::Preferred,
            UNCLEAN => ElectionKind::Unclean,
            other => {
                let text = format!("Unknown election type {other}");
                return Err(ApiError::new(ErrorCode::InvalidRequest, text));
            }
        };

        let mut records = RecordList::default();
        let mut results = Vec::new();
        let mut changed = BTreeSet::new();
        let mut elect = |topic: &str, partition_id: i32| {
            let result = self.elect_leader(topic, partition_id, election);
            let result = result.map(|(record, version)| {
                if changed.insert((record.topic_id, record.partition_id)) {
                    records.push(record, version);
                }
            });
            let (error_code, error_message) = error_fields(&result);
            PartitionResult {
                partition_id,
                error_code,
                error_message,
            }
        };

        match &request.topic_partitions {
            // The request covers all partitions. As in Kafka, those that need no election are omitted.
            None => {
                for topic in self.state.image.topics.by_name() {
                    let all = topic.partitions.keys().map(|p| elect(&topic.name, *p));
                    let not_needed = ErrorCode::ElectionNotNeeded.code();
                    results.push(ReplicaElectionResult {
                        topic: topic.name.clone(),
                        partition_result: all.filter(|r| r.error_code != not_needed).collect(),
                    });
                }
            }
            Some(topics) => {
                let mut messages = MessageLimit::default();
                for topic in topics {
                    let partitions = topic.partitions.iter().map(|partition| {
                        let mut result = elect(&topic.topic, *partition);
                        result.error_message = messages.admit(result.error_message);
                        result
                    });
                    results.push(ReplicaElectionResult {
                        topic: topic.topic.clone(),
                        partition_result: partitions.collect(),
                    });
                }
            }
        }

        let response = ElectLeadersResponse {
            replica_election_results: results,
            ..ElectLeadersResponse::default()
        };
        Ok(Decision::records(records).with_response(response))
    }

    fn elect_leader(
        &self,
        topic: &str,
        partition_id: i32,
        election: ElectionKind,
    ) -> Result<(PartitionChangeRecord, i16), ApiError> {
        let unknown = |text| ApiError::new(ErrorCode::UnknownTopicOrPartition, text);
        let id = self.state.image.topics.id(topic);
        let id = id.ok_or_else(|| unknown(format!("No such topic as {}", shortened(topic))))?;
        let key = TopicIdPartition::new(id, partition_id);
        let partition = self.state.partition(key);
        let partition = partition
            .ok_or_else(|| unknown(format!("No such partition as {topic}-{partition_id}")))?;

        let is_done = match election {
            ElectionKind::Unclean => partition.has_leader(),
            _ => partition.has_preferred_leader() && !self.is_damaged(key, partition.leader),
        };
        if is_done {
            return Err(with_default_text(ErrorCode::ElectionNotNeeded));
        }

        let change = self.change(key, partition, |change| {
            change.election = election;
            if election == ElectionKind::Unclean {
                change.longest = self.longest_live_log(key, partition);
            }
        });
        change.ok_or_else(|| self.election_error(key, partition, election))
    }

    /// The error for a requested election that changes nothing.
    ///
    /// A partition with its preferred leader gets here if that replica is damaged, and no better one is in sync.
    fn election_error(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        election: ElectionKind,
    ) -> ApiError {
        let preferred = partition.replicas.first();
        if election == ElectionKind::Unclean {
            with_default_text(ErrorCode::EligibleLeadersNotAvailable)
        } else if partition.has_preferred_leader() {
            with_default_text(ErrorCode::ElectionNotNeeded)
        } else if preferred.is_some_and(|replica| self.is_damaged(key, *replica)) {
            let text = "The preferred replica has damaged records.";
            ApiError::new(ErrorCode::PreferredLeaderNotAvailable, text)
        } else {
            with_default_text(ErrorCode::PreferredLeaderNotAvailable)
        }
    }

    /// Whether the replica's broker has reported damaged records in this log.
    fn is_damaged(&self, key: TopicIdPartition, replica: BrokerId) -> bool {
        self.reports.soundness(replica, key) == Soundness::Damaged
    }

    /// The partitions that their preferred replica leads although it is damaged.
    fn with_damaged_preferred_leader(&self) -> impl Iterator<Item = TopicIdPartition> {
        let brokers = self.reports.brokers_with_damage();
        let led = brokers.flat_map(|broker| self.state.index.with_leader(broker));
        led.filter(|key| {
            let partition = self.state.partition(*key);
            partition
                .is_some_and(|it| it.has_preferred_leader() && self.is_damaged(*key, it.leader))
        })
    }

    /// Elects preferred replicas again, and replaces damaged leaders. Returns `true` if there may be more to do.
    pub(crate) fn balance_leaders(&self) -> (RecordList, bool) {
        let mut records = RecordList::default();
        let damaged = self.with_damaged_preferred_leader();
        for key in damaged.chain(self.state.index.imbalanced()) {
            if records.len() >= ELECTIONS_PER_TICK_MAX {
                return (records, true);
            }
            let Some(partition) = self.state.partition(key) else {
                continue;
            };
            let change = self.change(key, partition, |c| c.election = ElectionKind::Preferred);
            if let Some((record, version)) = change {
                records.push(record, version);
            }
        }
        (records, false)
    }
}
