//! Computes a topology's internal topics and their partition counts, and validates its topics. Source: Kafka's
//! `InternalTopicManager`, `RepartitionTopics` and `CopartitionedTopicsEnforcer`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_base::{ApiError, ErrorCode};
use milena_protocol::Str;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::streams_group_heartbeat_response::Status;
use milena_protocol::streams_group_topology_value::{Subtopology, TopicInfo};

use crate::config::GroupMemory;
use crate::kind::reject;
use crate::streams::status::{StatusCode, summarize_topics};
use crate::streams::topology::{Topology, copartitioned_topics, source_topics_of};
use crate::topics::Topics;

/// A task takes at least 4 bytes in a target assignment, so more do not fit into a batch of the default size.
const TASKS_MAX: usize = (1 << 20) / 4;
/// The memory for a task in the assignor, the target assignment and the current assignment.
const TASK_BYTES: usize = 512;
/// A task counts once for this many source partitions, because the endpoints in a response list all of them.
const SOURCE_PARTITIONS_PER_TASK: usize = 4;

/// A topology resolved against the current topic metadata.
#[derive(Debug)]
pub(crate) struct ConfiguredTopology {
    pub(crate) epoch: i32,
    /// The metadata hash of the topology's topics.
    pub(crate) metadata_hash: i64,
    /// By id. Empty if source topics are missing or invalid.
    pub(crate) subtopologies: BTreeMap<Str, ConfiguredSubtopology>,
    /// The actual or required partition count of each internal topic.
    pub(crate) partitions: BTreeMap<Str, i32>,
    /// The internal topics to create.
    pub(crate) missing_topics: Vec<CreatableTopic>,
    /// The reason why no task can be assigned yet.
    pub(crate) status: Option<Status>,
}

impl ConfiguredTopology {
    /// The size of a target with this many standbys for each stateful task.
    pub(crate) fn target_tasks(&self, standby_count: usize) -> usize {
        if self.status.is_some() {
            return 0;
        }
        let counts = self.subtopologies.values().map(|subtopology| {
            let replicas = 1 + standby_count * usize::from(subtopology.is_stateful);
            replicas * subtopology.tasks.max(0) as usize
        });
        counts.sum()
    }

    /// Rejects a topology with too many active and standby tasks, before they are built. Their number is the product
    /// of subtopologies, partitions and replicas, so the size of the request does not limit it. Returns that number.
    pub(crate) fn check_task_count(
        &self,
        group_id: &str,
        standby_count: usize,
        memory: &GroupMemory,
    ) -> Result<usize, ApiError> {
        let counts = self.subtopologies.values().map(|subtopology| {
            let replicas = 1 + standby_count * usize::from(subtopology.is_stateful);
            let tasks = subtopology.tasks.max(0) as usize;
            replicas.saturating_mul(
                tasks.max(subtopology.source_partitions / SOURCE_PARTITIONS_PER_TASK),
            )
        });
        let count = counts.fold(0, usize::saturating_add);
        let count_max = TASKS_MAX.min(memory.assignment_bytes_max / TASK_BYTES);
        if count <= count_max {
            return Ok(count);
        }
        let mut reason = format!(
            "The topology counts as {count} active and standby tasks, but the coordinator can assign at most {count_max}."
        );
        if count <= TASKS_MAX {
            memory.task_refusals.count(group_id, count * TASK_BYTES);
            reason += " Give the broker more memory.";
        }
        reject(ErrorCode::StreamsInvalidTopology, reason)
    }
}

#[derive(Debug)]
pub(crate) struct ConfiguredSubtopology {
    /// The number of tasks, which is the partition count of the largest source topic.
    pub(crate) tasks: i32,
    pub(crate) is_stateful: bool,
    pub(crate) sources: BTreeSet<Str>,
    /// The partitions of all existing source topics.
    source_partitions: usize,
}

/// The reason why a topology cannot be used.
enum ConfigureError {
    /// A problem with the topics, which may be temporary.
    Topics(Status),
    /// The topology itself is invalid.
    Topology(String),
}

/// `hash` is the hash of the topics.
///
/// # Errors
/// Returns `STREAMS_INVALID_TOPOLOGY` if the topology cannot work with any topics.
pub(crate) fn configure(
    topology: &Topology,
    hash: i64,
    topics: &dyn Topics,
) -> Result<ConfiguredTopology, ApiError> {
    let mut configurer = TopologyConfigurer {
        subtopologies: &topology.record.subtopologies,
        topics,
        resolved_counts: BTreeMap::new(),
    };
    let mut configured = ConfiguredTopology {
        epoch: topology.epoch(),
        metadata_hash: hash,
        subtopologies: BTreeMap::new(),
        partitions: BTreeMap::new(),
        missing_topics: Vec::new(),
        status: None,
    };
    match configurer.configure(&mut configured) {
        Ok(()) => Ok(configured),
        Err(ConfigureError::Topology(reason)) => reject(ErrorCode::StreamsInvalidTopology, reason),
        Err(ConfigureError::Topics(status)) => Ok(ConfiguredTopology {
            subtopologies: BTreeMap::new(),
            missing_topics: Vec::new(),
            status: Some(status),
            ..configured
        }),
    }
}

struct TopologyConfigurer<'a> {
    subtopologies: &'a [Subtopology],
    topics: &'a dyn Topics,
    /// The partition counts of internal topics that are resolved so far.
    resolved_counts: BTreeMap<&'a Str, i32>,
}

impl<'a> TopologyConfigurer<'a> {
    fn configure(&mut self, configured: &mut ConfiguredTopology) -> Result<(), ConfigureError> {
        self.check_source_topics()?;
        self.resolve_repartition_topics()?;
        self.enforce_copartition_groups()?;
        for subtopology in self.subtopologies {
            let tasks = self.max_source_partitions(subtopology).unwrap_or(0);
            for changelog in &subtopology.state_changelog_topics {
                self.resolved_counts.insert(&changelog.name, tasks);
            }
            let counts = source_topics_of(subtopology).filter_map(|it| self.topics.partitions(it));
            let configured_subtopology = ConfiguredSubtopology {
                source_partitions: counts.map(|count| count.max(0) as usize).sum(),
                tasks,
                is_stateful: !subtopology.state_changelog_topics.is_empty(),
                sources: source_topics_of(subtopology).cloned().collect(),
            };
            let id = subtopology.subtopology_id.clone();
            configured.subtopologies.insert(id, configured_subtopology);
        }
        let resolved = self.resolved_counts.iter();
        configured.partitions = resolved.map(|(name, n)| (Str::clone(name), *n)).collect();
        configured.missing_topics = self.missing_topics()?;
        if !configured.missing_topics.is_empty() {
            let names: Vec<Str> = configured
                .missing_topics
                .iter()
                .map(|t| t.name.clone())
                .collect();
            let reason = format!(
                "Internal topics are missing: {}",
                summarize_topics(names.iter())
            );
            configured.status = Some(StatusCode::MissingInternalTopics.with_detail(reason));
        }
        Ok(())
    }

    /// The partition count of an existing or planned topic.
    fn partition_count(&self, topic: &Str) -> Option<i32> {
        let existing = self.topics.partitions(topic);
        existing.or_else(|| self.resolved_counts.get(topic).copied())
    }

    fn max_source_partitions(&self, subtopology: &Subtopology) -> Option<i32> {
        let sources = source_topics_of(subtopology);
        sources
            .filter_map(|topic| self.partition_count(topic))
            .max()
    }

    fn check_source_topics(&self) -> Result<(), ConfigureError> {
        let sources = self.subtopologies.iter().flat_map(|s| &s.source_topics);
        let is_missing = |topic: &&Str| self.topics.partitions(topic).is_none();
        let missing: BTreeSet<&Str> = sources.filter(is_missing).collect();
        if missing.is_empty() {
            Ok(())
        } else {
            let missing: Vec<&Str> = missing.into_iter().collect();
            let reason = format!(
                "Source topics {} are missing.",
                summarize_topics(missing.iter().copied())
            );
            Err(ConfigureError::Topics(
                StatusCode::MissingSourceTopics.with_detail(reason),
            ))
        }
    }

    /// A repartition topic has the partition count that the topology specifies, or that of the largest source of the
    /// subtopology that writes it. Resolving one topic may therefore resolve others.
    fn resolve_repartition_topics(&mut self) -> Result<(), ConfigureError> {
        let subtopologies = self.subtopologies;
        let mut readers_by_topic: BTreeMap<&Str, Vec<usize>> = BTreeMap::new();
        for (index, subtopology) in subtopologies.iter().enumerate() {
            for topic in &subtopology.repartition_source_topics {
                readers_by_topic.entry(&topic.name).or_default().push(index);
                if topic.partitions != 0 {
                    self.resolved_counts.insert(&topic.name, topic.partitions);
                }
            }
        }
        let mut queue: VecDeque<usize> = (0..subtopologies.len()).collect();
        let mut is_done = vec![false; subtopologies.len()];
        while let Some(index) = queue.pop_front() {
            if is_done[index] {
                continue;
            }
            let Some(partitions) = self.max_source_partitions(&subtopologies[index]) else {
                continue;
            };
            is_done[index] = true;
            for sink in &subtopologies[index].repartition_sink_topics {
                self.resolved_counts.entry(sink).or_insert_with(|| {
                    // Only once for each topic, however many subtopologies write it.
                    queue.extend(readers_by_topic.get(sink).into_iter().flatten());
                    partitions
                });
            }
        }
        let is_resolved = |topic: &&Str| self.resolved_counts.contains_key(*topic);
        match readers_by_topic.keys().find(|topic| !is_resolved(topic)) {
            None => Ok(()),
            Some(topic) => Err(ConfigureError::Topology(format!(
                "The number of partitions of repartition topic {topic} can't be told: no subtopology writes it, or only one that reads it."
            ))),
        }
    }

    /// Copartitioned topics must have the same number of partitions.
    fn enforce_copartition_groups(&mut self) -> Result<(), ConfigureError> {
        let internal = self.subtopologies.iter();
        let internal = internal.flat_map(|s| &s.repartition_source_topics);
        let declared_counts: BTreeMap<&Str, i32> =
            internal.map(|t| (&t.name, t.partitions)).collect();
        for subtopology in self.subtopologies {
            for group in &subtopology.copartition_groups {
                let topics = copartitioned_topics(subtopology, group).unwrap_or_default();
                self.enforce_copartitioning(&topics, &declared_counts)?;
            }
        }
        Ok(())
    }

    /// `declared_counts`: the repartition topics with the partition counts that the topology specifies; 0 means unspecified.
    fn enforce_copartitioning(
        &mut self,
        topics: &BTreeSet<&'a Str>,
        declared_counts: &BTreeMap<&'a Str, i32>,
    ) -> Result<(), ConfigureError> {
        let count = |topic: &&'a Str| (*topic, self.partition_count(topic).unwrap_or(0));
        let counts: BTreeMap<&'a Str, i32> = topics.iter().map(count).collect();
        let counts_where = |predicate: &dyn Fn(&Str) -> bool| {
            let selected = counts.iter().filter(|(topic, _)| predicate(topic));
            selected
                .map(|(topic, n)| (*topic, *n))
                .collect::<BTreeMap<_, _>>()
        };
        let external = counts_where(&|topic| !declared_counts.contains_key(topic));
        let specified = counts_where(&|topic| declared_counts.get(topic).is_some_and(|n| *n != 0));
        let partitions = match (external.is_empty(), specified.is_empty()) {
            (false, _) => common_partition_count(&external)?,
            (true, false) => common_partition_count(&specified)?,
            (true, true) => counts.values().copied().max().unwrap_or(0),
        };
        if let Some((topic, n)) = specified.iter().find(|(_, n)| **n != partitions) {
            return incorrectly_partitioned(format!(
                "Number of partitions [{n}] of repartition topic [{topic}] doesn't match number of partitions [{partitions}] of the source topic."
            ));
        }
        let internal = topics
            .iter()
            .filter(|topic| declared_counts.contains_key(*topic));
        self.resolved_counts
            .extend(internal.map(|topic| (*topic, partitions)));
        Ok(())
    }

    /// Existing internal topics must match the required configuration.
    fn missing_topics(&self) -> Result<Vec<CreatableTopic>, ConfigureError> {
        let mut missing: BTreeMap<&Str, CreatableTopic> = BTreeMap::new();
        for subtopology in self.subtopologies {
            let repartition = subtopology.repartition_source_topics.iter();
            for topic in repartition.chain(&subtopology.state_changelog_topics) {
                let resolved = self.resolved_counts.get(&topic.name).copied().unwrap_or(0);
                let expected = match topic.partitions {
                    0 => resolved,
                    declared => declared,
                };
                match self.topics.partitions(&topic.name) {
                    None => _ = missing.insert(&topic.name, to_creatable_topic(topic, expected)),
                    Some(existing) if existing == expected => {}
                    Some(existing) => {
                        return incorrectly_partitioned(format!(
                            "Existing topic {} has different number of partitions: expected {expected}, found {existing}",
                            topic.name
                        ));
                    }
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

fn common_partition_count(counts: &BTreeMap<&Str, i32>) -> Result<i32, ConfigureError> {
    let first = counts.values().next().copied().unwrap_or(0);
    if counts.values().all(|n| *n == first) {
        return Ok(first);
    }
    let all: Vec<String> = counts.iter().map(|(t, n)| format!("{t}={n}")).collect();
    incorrectly_partitioned(format!(
        "Following topics do not have the same number of partitions: [{{{}}}]",
        all.join(", ")
    ))
}

fn incorrectly_partitioned<T>(reason: String) -> Result<T, ConfigureError> {
    let status = StatusCode::IncorrectlyPartitionedTopics.with_detail(reason);
    Err(ConfigureError::Topics(status))
}

fn to_creatable_topic(topic: &TopicInfo, partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter();
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions: partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            replicas => replicas,
        },
        configs: configs
            .map(|config| CreatableTopicConfig {
                name: config.key.clone(),
                value: Some(config.value.clone()),
            })
            .collect(),
        ..CreatableTopic::default()
    }
}
