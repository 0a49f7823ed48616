//! CreateTopics. From version 5 on, the response has the topic's configuration, and from version 7 on its id.
//!
//! A topic is stored as one record with its name and a random id, followed by one record for each config and each
//! partition. The replicas come from the request, or from `placement.rs`. The controller creates no files: each broker
//! does that when it reads these records.
//!
//! Each topic succeeds or fails by itself. All records go into one batch, so that no node ever sees a topic with only
//! some of its partitions. That limits the number of partitions per request.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ApiError, BrokerId, ErrorCode, Uuid};
use milena_config::topic_policy::Violation;
use milena_config::{alter, keys};
use milena_metadata::Partition;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::create_topics_response::CreatableTopicResult;
use milena_protocol::{CreateTopicsRequest, CreateTopicsResponse, Str, TopicRecord};
use milena_quota::Allowance;

use crate::controller::charge_quota;
use crate::decision::{Decision, RECORDS_PER_BATCH_MAX, RecordList};
use crate::placement;
use crate::{Controller, RequestContext};

/// The topic of the metadata log. No client can create it.
const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// Replaces the names and values of a topic's configs with equal ones from `texts`. A response repeats all defaults for
/// each of up to 10,000 topics.
fn share_config_texts(result: &mut CreatableTopicResult, texts: &mut BTreeSet<Str>) {
    let Some(configs) = &mut result.configs else {
        return;
    };
    configs.shrink_to_fit();
    for config in configs {
        for text in std::iter::once(&mut config.name).chain(&mut config.value) {
            match texts.get(text.as_str()) {
                Some(shared) => *text = shared.clone(),
                None => _ = texts.insert(text.clone()),
            }
        }
    }
}

impl Controller {
    pub(crate) fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        ctx: &RequestContext,
        allowance: &mut Option<Allowance>,
    ) -> Result<Decision, ApiError> {
        let duplicates = duplicate_names(request.topics.iter().map(|t| &t.name));
        let is_valid = |t: &&CreatableTopic| {
            !duplicates.contains(&t.name) && *t.name != *CLUSTER_METADATA_TOPIC
        };
        let topics: Vec<&CreatableTopic> = request.topics.iter().filter(is_valid).collect();
        self.check_partition_count(&topics)?;

        let mut records = RecordList::default();
        let mut results = Vec::new();
        let mut texts = BTreeSet::new();
        let verdicts = self.check_policy(&topics);
        for (topic, verdict) in topics.into_iter().zip(verdicts) {
            let created = self.create_topic(topic, verdict, ctx, allowance);
            results.push(match created {
                Ok((mut result, new_records)) => {
                    share_config_texts(&mut result, &mut texts);
                    records.append(new_records);
                    result
                }
                Err(error) => error_result(&topic.name, &error),
            });
        }

        // The topics that were filtered out above get their errors.
        let invalid = |text: String| ApiError::new(ErrorCode::InvalidRequest, text);
        let duplicate = invalid("Duplicate topic name.".to_owned());
        results.extend(duplicates.iter().map(|name| error_result(name, &duplicate)));
        let internal = Str::from_static(CLUSTER_METADATA_TOPIC);
        let is_requested = request.topics.iter().any(|t| t.name == internal);
        if is_requested && !duplicates.contains(&internal) {
            let text =
                format!("Creation of internal topic {CLUSTER_METADATA_TOPIC} is prohibited.");
            results.push(error_result(&internal, &invalid(text)));
        }

        if request.validate_only {
            records = RecordList::default();
        }
        let response = CreateTopicsResponse {
            topics: results,
            ..CreateTopicsResponse::default()
        };
        Ok(Decision::records(records).with_response(response).atomic())
    }

    fn default_partitions(&self) -> i32 {
        self.layers.fixed().get(keys::NUM_PARTITIONS)
    }

    /// Checks each topic against the operator's `topic.policy.*` rules (`policy_check.rs`).
    fn check_policy(&self, topics: &[&CreatableTopic]) -> Vec<Result<(), Violation>> {
        let replication_factor = self.layers.fixed().get(keys::DEFAULT_REPLICATION_FACTOR);
        let defaults = (self.default_partitions(), replication_factor as i16);
        let check = self.policy_check();
        topics
            .iter()
            .map(|topic| check.creation(topic, defaults))
            .collect()
    }

    /// Rejects a request whose partitions cannot fit into one batch. A count of −1 requests the default.
    fn check_partition_count(&self, topics: &[&CreatableTopic]) -> Result<(), ApiError> {
        let count = |t: &&CreatableTopic| match (t.assignments.len(), t.num_partitions) {
            (0, -1) => self.default_partitions().max(0) as usize,
            (0, requested) => requested.max(0) as usize,
            (assigned, _) => assigned,
        };
        if topics.iter().map(count).sum::<usize>() > RECORDS_PER_BATCH_MAX {
            let text = "Excessively large number of partitions per request.";
            return Err(ApiError::new(ErrorCode::PolicyViolation, text));
        }
        Ok(())
    }

    fn create_topic(
        &mut self,
        topic: &CreatableTopic,
        policy_verdict: Result<(), Violation>,
        ctx: &RequestContext,
        allowance: &mut Option<Allowance>,
    ) -> Result<(CreatableTopicResult, RecordList), ApiError> {
        self.check_new_name(&topic.name)?;
        let config_records = self.creation_configs(topic, ctx)?;
        policy_verdict?;

        let partitions = if topic.assignments.is_empty() {
            self.place_topic(topic)?
        } else {
            self.assigned_partitions(topic)?
        };
        charge_quota(allowance, partitions.len())?;

        let id = Uuid::random(&mut self.prng);
        let mut records = RecordList::default();
        let record = TopicRecord {
            name: topic.name.clone(),
            topic_id: id,
        };
        records.push(record, 0);
        records.append(config_records);
        let replication_factor = partitions.first().map_or(0, |p| p.replicas.len() as i16);
        for (index, partition) in partitions.iter().enumerate() {
            self.push_partition(id, index as i32, partition, &mut records);
        }

        let result = CreatableTopicResult {
            name: topic.name.clone(),
            topic_id: id,
            error_code: ErrorCode::None.code(),
            error_message: None,
            num_partitions: partitions.len() as i32,
            replication_factor,
            configs: Some(self.created_topic_configs(topic)),
            ..CreatableTopicResult::default()
        };
        Ok((result, records))
    }

    fn check_new_name(&self, name: &str) -> Result<(), ApiError> {
        if self.state.image.topics.id(name).is_some() {
            let text = format!("Topic '{name}' already exists.");
            return Err(ApiError::new(ErrorCode::TopicAlreadyExists, text));
        }
        // Names that differ only in `.` and `_` would have the same metric names.
        if let Some(other) = self.state.index.colliding(name) {
            let text = format!("Topic '{name}' collides with existing topic: {other}");
            return Err(ApiError::new(ErrorCode::InvalidTopicException, text));
        }
        match alter::check_topic_name(name) {
            Ok(()) => Ok(()),
            Err(_) if name.is_empty() => {
                let text = "Topic name is invalid: the empty string is not allowed";
                Err(ApiError::new(ErrorCode::InvalidTopicException, text))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The partitions of a topic with a manual replica assignment.
    fn assigned_partitions(&self, topic: &CreatableTopic) -> Result<Vec<Partition>, ApiError> {
        let invalid = |text: &str| ApiError::new(ErrorCode::InvalidRequest, text);
        if topic.replication_factor != -1 {
            return Err(invalid(
                "A manual partition assignment was specified, but replication factor was not set to -1.",
            ));
        }
        if topic.num_partitions != -1 {
            return Err(invalid(
                "A manual partition assignment was specified, but numPartitions was not set to -1.",
            ));
        }

        let mut partitions = BTreeMap::new();
        let mut replication_factor = None;
        let invalid = |text| ApiError::new(ErrorCode::InvalidReplicaAssignment, text);
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if partitions.contains_key(&index) {
                let prefix = "Found multiple manual partition assignments for partition";
                return Err(invalid(format!("{prefix} {index}")));
            }
            let replicas = BrokerId::from_wire(&assignment.broker_ids);
            self.check_manual_assignment(&replicas, replication_factor)?;
            replication_factor = Some(replicas.len());
            let partition = self.new_partition(replicas);
            partitions.insert(index, partition.ok_or_else(|| all_fenced(index))?);
        }

        if !partitions.keys().copied().eq(0..partitions.len() as i32) {
            let text = "partitions should be a consecutive 0-based integer sequence";
            return Err(invalid(text.to_owned()));
        }
        Ok(partitions.into_values().collect())
    }

    fn place_topic(&mut self, topic: &CreatableTopic) -> Result<Vec<Partition>, ApiError> {
        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            let text = "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, text));
        }
        if topic.num_partitions < -1 || topic.num_partitions == 0 {
            let text = "Number of partitions was set to an invalid non-positive value.";
            return Err(ApiError::new(ErrorCode::InvalidPartitions, text));
        }

        let count = match topic.num_partitions {
            -1 => self.default_partitions(),
            requested => requested,
        };
        let replication_factor = match topic.replication_factor {
            -1 => self.layers.fixed().get(keys::DEFAULT_REPLICATION_FACTOR) as i16,
            requested => requested,
        };

        let placed = self.place(count as usize, replication_factor);
        let placed = placed.map_err(|reason| cannot_replicate(replication_factor, &reason))?;
        self.placed_partitions(&placed, replication_factor)
    }

    /// Chooses the replicas of new partitions, or returns why that is impossible.
    pub(crate) fn place(
        &mut self,
        count: usize,
        replication_factor: i16,
    ) -> Result<Vec<Vec<BrokerId>>, String> {
        let usable = self.usable_brokers();
        placement::place(&usable, count, replication_factor, &mut self.prng)
    }

    pub(crate) fn placed_partitions(
        &self,
        placed: &[Vec<BrokerId>],
        replication_factor: i16,
    ) -> Result<Vec<Partition>, ApiError> {
        let partitions = placed.iter().map(|ids| self.new_partition(ids.clone()));
        let partitions: Option<Vec<Partition>> = partitions.collect();
        partitions.ok_or_else(|| {
            let reason = "All brokers are currently fenced or in controlled shutdown.";
            cannot_replicate(replication_factor, reason)
        })
    }

    /// A new partition: all active replicas are in sync, and one of them leads. `None` if no replica is active.
    ///
    /// A broker is *active* if it is neither fenced nor shutting down. All logs are still empty, so none has to catch
    /// up.
    pub(crate) fn new_partition(&self, replicas: Vec<BrokerId>) -> Option<Partition> {
        let active = replicas
            .iter()
            .copied()
            .filter(|r| self.state.is_active(*r));
        let isr: Vec<BrokerId> = active.collect();
        let directories = replicas.iter().map(|r| self.state.default_directory(*r));
        let mut partition = Partition {
            directories: directories.collect(),
            replicas,
            isr,
            ..Partition::default()
        };

        // A *handicap* is a reason not to lead, such as a demotion. `None` sorts first, so the first replica without
        // one leads.
        let handicaps = self.handicaps(&partition, false, || self.reports.min_isr());
        partition.leader = *partition.isr.iter().min_by_key(|id| handicaps.get(*id))?;
        Some(partition)
    }

    pub(crate) fn push_partition(
        &self,
        topic: Uuid,
        index: i32,
        partition: &Partition,
        records: &mut RecordList,
    ) {
        let image = &self.state.image;
        let version = image.metadata_version();
        let elr = image.features.elr_enabled();
        let (record, version) = partition
            .to_record(topic, index, version, elr)
            .expect("default directories fit the level that they were chosen for");
        records.push(record, version);
    }

    /// Validates a manual replica assignment.
    pub(crate) fn check_manual_assignment(
        &self,
        replicas: &[BrokerId],
        replication_factor: Option<usize>,
    ) -> Result<(), ApiError> {
        let check = || {
            if replicas.is_empty() {
                return Err(
                    "The manual partition assignment includes an empty replica list.".into(),
                );
            }

            let mut sorted = replicas.to_vec();
            sorted.sort_unstable();
            for (at, id) in sorted.iter().enumerate() {
                let includes = "The manual partition assignment includes";
                let Some(broker) = self.state.broker(*id) else {
                    return Err(format!(
                        "{includes} broker {id}, but no such broker is registered."
                    ));
                };
                // The operator *cordons* a log directory to keep new replicas away from it.
                if !broker.has_uncordoned_dirs() {
                    return Err(format!(
                        "{includes} broker {id}, but all its log directories are cordoned."
                    ));
                }
                if at > 0 && sorted[at - 1] == *id {
                    return Err(format!("{includes} the broker {id} more than once."));
                }
            }

            match replication_factor {
                Some(before) if before != replicas.len() => Err(format!(
                    "The manual partition assignment includes a partition with {} replica(s), but \
                     this is not consistent with previous partitions, which have {before} replica(s).",
                    replicas.len()
                )),
                _ => Ok(()),
            }
        };
        check().map_err(|text: String| ApiError::new(ErrorCode::InvalidReplicaAssignment, text))
    }
}

pub(crate) fn all_fenced(partition: i32) -> ApiError {
    let text = format!(
        "All brokers specified in the manual partition assignment for partition {partition} are \
         fenced or in controlled shutdown."
    );
    ApiError::new(ErrorCode::InvalidReplicaAssignment, text)
}

fn cannot_replicate(replication_factor: i16, reason: &str) -> ApiError {
    let text = format!("Unable to replicate the partition {replication_factor} time(s): {reason}");
    ApiError::new(ErrorCode::InvalidReplicationFactor, text)
}

/// The names that occur more than once, each once and in order.
pub(crate) fn duplicate_names<'a>(names: impl Iterator<Item = &'a Str>) -> BTreeSet<Str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).cloned().collect()
}

fn error_result(name: &Str, error: &ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.clone(),
        error_code: error.code.code(),
        error_message: error.message.clone().map(Into::into),
        ..CreatableTopicResult::default()
    }
}
