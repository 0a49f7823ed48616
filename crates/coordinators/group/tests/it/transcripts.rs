//! Plays `tests/transcripts`: each file is a conversation with one coordinator.
//!
//! The group is `g` unless a command names another. `consumer.rs`, `shares.rs` and `streams.rs` explain the notations
//! that only their kind of group uses.
//!
//! | Notation | Meaning |
//! |---|---|
//! | `elect`, `load 0` | The coordinator becomes the leader, and loads partition 0 of `__consumer_offsets` |
//! | `hold`, `release` | Stops the high watermark, so that responses wait, or lets it advance again |
//! | `v=7` | The version of a request |
//! | `[2] JoinGroup …` | The response to the second request. It can follow a later command |
//! | `write group g v3 …` | An appended record: its type, its key, for some types its version, and its value |
//! | `m1`, `m2(s)` | Aliases of generated member ids. The second has the instance id `s` |
//! | `a/127.0.0.1` | A client id and its host |
//! | `t-0`, `#1-0` | Partition 0 of the topic `t`, or of the topic with the id 1 |
//! | `t-0=7@3"text"(ERROR)` | A committed offset, with its leader epoch, metadata and error if it has them |

use milena_base::Uuid;
use milena_group::{
    ConsumerGroupSettings, GroupConfig, Marker, MigrationPolicy, Payload, Producer,
};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use milena_protocol::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use milena_protocol::sync_group_request::SyncGroupRequestAssignment;
use milena_protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use milena_protocol::{
    ConsumerProtocolSubscription, DeleteGroupsRequest, DescribeGroupsRequest, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest,
    OffsetDeleteRequest, OffsetFetchRequest, Str, SyncGroupRequest, TxnOffsetCommitRequest,
    encode_versioned,
};
use milena_testkit::{Command, check_each};

use crate::consumer;
use crate::print::MemberNames;
use crate::records;
use crate::world::{GroupRequest, Output, World};

#[test]
fn classic_group_transcripts() {
    check_each("classic", new_runner);
}

#[test]
fn offset_transcripts() {
    check_each("offsets", new_runner);
}

#[test]
fn runtime_transcripts() {
    check_each("runtime", new_runner);
}

pub fn new_runner() -> impl FnMut(&str) -> String {
    let mut runner = TranscriptRunner {
        config: GroupConfig::default(),
        partitions: 1,
        world: None,
        names: MemberNames::default(),
    };
    move |line| runner.run_line(line)
}

fn to_txn_topic(topic: OffsetCommitRequestTopic) -> TxnOffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter();
    TxnOffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|p| TxnOffsetCommitRequestPartition {
                partition_index: p.partition_index,
                committed_offset: p.committed_offset,
                committed_leader_epoch: p.committed_leader_epoch,
                committed_metadata: p.committed_metadata,
            })
            .collect(),
    }
}

fn txn_commit(
    command: &Command,
    generation: Option<i32>,
    group_id: Str,
    member_id: Str,
    instance: Option<Str>,
) -> GroupRequest {
    TxnOffsetCommitRequest {
        transactional_id: "tx".into(),
        group_id,
        producer_id: command.get("producer"),
        producer_epoch: command.find("epoch").unwrap_or(0),
        generation_id_or_member_epoch: generation.unwrap_or(-1),
        member_id,
        group_instance_id: instance,
        topics: parse_commits(command)
            .into_iter()
            .map(to_txn_topic)
            .collect(),
    }
    .into()
}

/// Sets a flag of the fake metadata, which has no output.
fn enable(flag: &std::sync::atomic::AtomicBool) -> Vec<Output> {
    flag.store(true, std::sync::atomic::Ordering::Relaxed);
    Vec::new()
}

fn parse_marker(command: &Command) -> Marker {
    Marker {
        producer: Producer {
            id: command.get("producer"),
            epoch: command.find("epoch").unwrap_or(1),
        },
        coordinator_epoch: 0,
        committed: command.find("committed").unwrap_or(true),
        transaction_version: 2,
        attempt: None,
    }
}

fn delete_request(command: &Command) -> GroupRequest {
    let groups_names = positional_args(command);
    DeleteGroupsRequest { groups_names }.into()
}

/// Sends a transcript's commands to a coordinator.
pub struct TranscriptRunner {
    config: GroupConfig,
    partitions: i32,
    world: Option<World>,
    names: MemberNames,
}

impl TranscriptRunner {
    pub fn with_world(world: World) -> TranscriptRunner {
        TranscriptRunner {
            config: GroupConfig::default(),
            partitions: 1,
            world: Some(world),
            names: MemberNames::default(),
        }
    }

    fn world(&mut self) -> &mut World {
        let (config, partitions) = (&self.config, self.partitions);
        self.world
            .get_or_insert_with(|| World::new(config.clone(), partitions, 7))
    }

    pub fn run_line(&mut self, line: &str) -> String {
        let command = Command::parse(line);
        let outputs = match command.name() {
            "config" => {
                self.configure(&command);
                Vec::new()
            }
            "elect" => {
                let shard = command.find("shard").unwrap_or(0);
                self.world().elect(shard)
            }
            "elect_without_loading" => {
                let world = self.world();
                world.epoch += 1;
                let epoch = milena_base::Epoch(world.epoch);
                world.step(milena_group::Event::Elected { shard: 0, epoch })
            }
            "finish_load" => self.world().finish_load(0),
            "resign" => self.world().resign(0),
            "tick" => {
                let millis = command.millis(&command.word::<String>(0));
                self.world().advance_clock(millis)
            }
            "hold" => {
                self.world().logs.hold_high_watermark = true;
                Vec::new()
            }
            "release" => self.world().release_high_watermarks(),
            "refuse" => {
                self.world().set_append_error(&command.word::<String>(0));
                Vec::new()
            }
            "high_watermark" => {
                let offset = command.word(0);
                self.world()
                    .logs
                    .set_high_watermark(0, milena_base::Offset(offset));
                Vec::new()
            }
            "topic" => {
                let (name, id): (String, u64) = (command.word(0), command.get("id"));
                let partitions = command.find("partitions").unwrap_or(2);
                self.world().topic_changed(&name, id, partitions)
            }
            "group_config" => {
                self.configure_group(&command);
                Vec::new()
            }
            "delete_topic" => {
                let name: String = command.word(0);
                self.world().topic_deleted(&name)
            }
            "written" => {
                self.write_kafka_record(&command);
                Vec::new()
            }
            "replicated" => enable(&self.world().topics.6),
            "classic_only" => enable(&self.world().topics.3),
            "end_transaction" => self.world().end_transaction(0, parse_marker(&command)).1,
            _ => {
                let (version, client, request) = self.parse_request(&command);
                self.world().request(version, &client, request).1
            }
        };
        self.format_outputs(outputs)
    }

    /// Makes later appends fail with the named error. `NONE` clears it.
    fn configure_group(&mut self, command: &Command) {
        let group: String = command.find("group").unwrap_or("g".to_string());
        let settings = ConsumerGroupSettings {
            session_timeout_ms: command.find("session").unwrap_or(45_000),
            heartbeat_interval_ms: command.find("heartbeat").unwrap_or(5_000),
            assignment_interval_ms: command.find("interval").unwrap_or(1_000),
        };
        self.world().topics.configure(&group, settings);
    }

    fn format_outputs(&mut self, outputs: Vec<Output>) -> String {
        let lines = outputs.into_iter().map(|output| match output {
            Output::Appended(record) => format!("write {}", self.names.format_record(&record)),
            Output::AppendedInTransaction(producer, record) => {
                format!(
                    "write within {producer} {}",
                    self.names.format_record(&record)
                )
            }
            Output::Marker(producer, committed) => {
                format!(
                    "end {producer} {}",
                    if committed { "commit" } else { "abort" }
                )
            }
            Output::Rejected(record) => format!("refused {}", self.names.format_record(&record)),
            Output::Loading(shard) => format!("load {shard}"),
            Output::Task(task) => format!("ask the store for {}", task.group),
            Output::TransactionEnded(request_id, error) => {
                format!("[{}] TransactionEnded {error}", request_id.0)
            }
            Output::Reply(request_id, response) => {
                format!(
                    "[{}] {}",
                    request_id.0,
                    self.names.format_response(&response)
                )
            }
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    fn configure(&mut self, command: &Command) {
        let config = &mut self.config;
        let set_if_present = |key: &str, field: &mut i32| {
            *field = command.find(key).unwrap_or(*field);
        };
        set_if_present("max_size", &mut config.members_max);
        set_if_present("initial_delay", &mut config.initial_rebalance_delay_ms);
        set_if_present("new_member_timeout", &mut config.new_member_join_timeout_ms);
        set_if_present("consumer_max_size", &mut config.consumer.members_max);
        set_if_present(
            "consumer_session",
            &mut config.consumer.defaults.session_timeout_ms,
        );
        set_if_present(
            "interval",
            &mut config.consumer.defaults.assignment_interval_ms,
        );
        if let Some(first) = command.find::<String>("assignors") {
            let named = first
                .split(',')
                .filter_map(milena_group::assignor::Assignor::from_name);
            config.consumer.assignors = named.collect();
        }
        set_if_present("partitions", &mut self.partitions);
        if let Some(policy) = command.find::<String>("policy") {
            let policy = MigrationPolicy::from_name(&policy);
            config.consumer.migration = policy.expect("a policy");
        }
        if let Some(max) = command.find("metadata_max") {
            self.config.offset_metadata_max = max;
        }
        if let Some(ms) = command.find("retention_ms") {
            self.config.offsets_retention_ms = ms;
        }
        if let Some(ms) = command.find("check_ms") {
            self.config.offsets_retention_check_interval_ms = ms;
        }
        if let Some(max) = command.find("batch_bytes") {
            self.config.batch_bytes_max = max;
        }
    }

    /// Appends records as if an Apache Kafka broker had written them.
    fn write_kafka_record(&mut self, command: &Command) {
        let producer = command.find("producer").unwrap_or(-1);
        let record_type: String = command.word(0);
        let payload = match record_type.as_str() {
            "commit" => Payload::EndTransaction { committed: true },
            "abort" => Payload::EndTransaction { committed: false },
            kind => Payload::Data(records::kafka_record(kind, command)),
        };
        self.world().logs.append_committed(0, producer, payload);
    }

    fn parse_request(&self, command: &Command) -> (i16, String, GroupRequest) {
        let group = Str::from(command.find::<String>("group").unwrap_or("g".to_string()));
        let member: String = command.find("member").unwrap_or_default();
        let member_id = self.names.id(&member);
        let instance = command.find::<String>("instance").map(Str::from);
        let protocol_type = || command.find("type").unwrap_or("consumer".to_string());
        let client = command.find("client").unwrap_or("c".to_string());
        let generation: Option<i32> = command.find("generation");
        let (version, request): (i16, GroupRequest) = match command.name() {
            "join" => (
                9,
                JoinGroupRequest {
                    group_id: group,
                    session_timeout_ms: command.find("session").unwrap_or(10_000),
                    rebalance_timeout_ms: command.find("rebalance").unwrap_or(60_000),
                    member_id,
                    group_instance_id: instance,
                    protocol_type: protocol_type().into(),
                    protocols: parse_protocols(command),
                    reason: None,
                }
                .into(),
            ),
            "sync" => (
                5,
                self.sync_request(command, group, member_id, instance, generation.unwrap_or(1)),
            ),
            "heartbeat" => (
                4,
                HeartbeatRequest {
                    group_id: group,
                    generation_id: generation.unwrap_or(1),
                    member_id,
                    group_instance_id: instance,
                }
                .into(),
            ),
            "leave" => (
                5,
                LeaveGroupRequest {
                    group_id: group,
                    member_id,
                    members: self.parse_leaving_members(command),
                }
                .into(),
            ),
            "commit" => (
                9,
                OffsetCommitRequest {
                    group_id: group,
                    generation_id_or_member_epoch: generation.unwrap_or(-1),
                    member_id,
                    group_instance_id: instance,
                    retention_time_ms: command.find("retention").unwrap_or(-1),
                    topics: parse_commits(command),
                }
                .into(),
            ),
            "txn_commit" => (
                5,
                txn_commit(command, generation, group, member_id, instance),
            ),
            "beat" => (
                1,
                consumer::heartbeat_request(command, group, member_id, instance),
            ),
            _ => admin_request(command, group),
        };
        (command.find("v").unwrap_or(version), client, request)
    }

    fn sync_request(
        &self,
        command: &Command,
        group_id: Str,
        member_id: Str,
        group_instance_id: Option<Str>,
        generation_id: i32,
    ) -> GroupRequest {
        SyncGroupRequest {
            group_id,
            generation_id,
            member_id,
            group_instance_id,
            protocol_type: Some(
                command
                    .find("type")
                    .unwrap_or("consumer".to_string())
                    .into(),
            ),
            protocol_name: Some(
                command
                    .find("protocol")
                    .unwrap_or("range".to_string())
                    .into(),
            ),
            assignments: self.assignments(command),
        }
        .into()
    }

    fn assignments(&self, command: &Command) -> Vec<SyncGroupRequestAssignment> {
        let entries: Vec<String> = command.list("assign");
        let entries = entries
            .iter()
            .map(|a| a.split_once(':').expect("member:assignment"));
        entries
            .map(|(member, assignment)| SyncGroupRequestAssignment {
                member_id: self.names.id(member),
                assignment: consumer::parse_assignment(assignment),
            })
            .collect()
    }

    /// `members=m1,m2:instance,:instance`.
    fn parse_leaving_members(&self, command: &Command) -> Vec<MemberIdentity> {
        let members: Vec<String> = command.list("members");
        let members = members.iter().map(|member| {
            let (id, instance) = member.split_once(':').unwrap_or((member, ""));
            MemberIdentity {
                member_id: self.names.id(id),
                group_instance_id: Some(instance).filter(|i| !i.is_empty()).map(Str::copy),
                reason: None,
            }
        });
        members.collect()
    }
}

/// A request that needs no membership, with its default version.
fn admin_request(command: &Command, group: Str) -> (i16, GroupRequest) {
    match command.name() {
        "fetch" => (9, fetch_request(command, group)),
        "fetch_old" => (7, legacy_fetch(command, group)),
        "delete_offsets" => (
            0,
            OffsetDeleteRequest {
                group_id: group,
                topics: parse_deletions(command),
            }
            .into(),
        ),
        "list" => (
            5,
            ListGroupsRequest {
                states_filter: string_list(command, "states"),
                types_filter: string_list(command, "types"),
                include_rebalances: command.find("rebalances").unwrap_or(false),
                only_group: command.find::<String>("only").map(Str::from),
            }
            .into(),
        ),
        "describe" => (
            6,
            DescribeGroupsRequest {
                groups: positional_args(command),
                ..Default::default()
            }
            .into(),
        ),
        "describe_consumer" => (1, consumer::describe_request(positional_args(command))),
        "delete" => (3, delete_request(command)),
        other => panic!("not recognized: {other:?}"),
    }
}

/// `protocols=range:x,roundrobin:y`, or `topics=a,b` for a consumer, with `assignors=` and `owns=a-0,b-1`.
fn parse_protocols(command: &Command) -> Vec<JoinGroupRequestProtocol> {
    let topics: Vec<String> = command.list("topics");
    if !topics.is_empty() {
        let subscription = ConsumerProtocolSubscription {
            topics: topics.into_iter().map(Str::from).collect(),
            owned_partitions: consumer::owned_by_name(command),
            ..Default::default()
        };
        let names = command.find("assignors").unwrap_or("range".to_string());
        let protocol = |name| JoinGroupRequestProtocol {
            name: Str::copy(name),
            metadata: encode_versioned(&subscription, 1).unwrap(),
        };
        return names.split(',').map(protocol).collect();
    }
    let entries: Option<String> = command.find("protocols");
    let entries = entries.unwrap_or("range:x".to_string());
    let entries = entries.split(',').filter(|p| *p != "none");
    entries
        .map(|protocol| {
            let (name, metadata) = protocol.split_once(':').expect("name:metadata");
            JoinGroupRequestProtocol {
                name: Str::copy(name),
                metadata: metadata.as_bytes().to_vec().into(),
            }
        })
        .collect()
}

/// Each `topic-partition`, with what follows `=`.
fn parse_partitions(command: &Command) -> Vec<(String, i32, String)> {
    let parse = |word: &String| {
        let (partition, rest) = word.split_once(':').unwrap_or((word, ""));
        let (topic, partition) = partition.rsplit_once('-').expect("topic-partition");
        (
            topic.to_string(),
            partition.parse().expect("a number"),
            rest.to_string(),
        )
    };
    command.words().iter().map(parse).collect()
}

fn parse_topic_id(topic: &str) -> Option<Uuid> {
    topic
        .strip_prefix('#')
        .map(|id| Uuid::from_parts(0, id.parse().expect("a number")))
}

/// `commit t-0:5` or `commit t-0:5:metadata`; `#7-0:5` names the topic by id.
fn parse_commits(command: &Command) -> Vec<OffsetCommitRequestTopic> {
    let epoch = command.find("epoch").unwrap_or(-1);
    let commits = parse_partitions(command)
        .into_iter()
        .map(|(topic, partition, rest)| {
            let (offset, metadata) = match rest.split_once(':') {
                Some((offset, metadata)) => (offset, Some(metadata)),
                None => (rest.as_str(), None),
            };
            OffsetCommitRequestTopic {
                name: if parse_topic_id(&topic).is_some() {
                    Str::EMPTY
                } else {
                    Str::copy(&topic)
                },
                topic_id: parse_topic_id(&topic).unwrap_or(Uuid::ZERO),
                partitions: vec![OffsetCommitRequestPartition {
                    partition_index: partition,
                    committed_offset: offset.parse().expect("an offset"),
                    committed_leader_epoch: epoch,
                    committed_metadata: metadata.map(Str::copy),
                    ..Default::default()
                }],
            }
        });
    commits.collect()
}

fn fetch_request(command: &Command, group: Str) -> GroupRequest {
    let fetches_all = command.words().is_empty();
    let topics = parse_partitions(command)
        .into_iter()
        .map(|(topic, partition, _)| OffsetFetchRequestTopics {
            name: if parse_topic_id(&topic).is_some() {
                Str::EMPTY
            } else {
                Str::copy(&topic)
            },
            topic_id: parse_topic_id(&topic).unwrap_or(Uuid::ZERO),
            partition_indexes: vec![partition],
        });
    let topics: Vec<_> = topics.collect();
    let named: Vec<Str> = string_list(command, "groups");
    let groups = if named.is_empty() { vec![group] } else { named };
    OffsetFetchRequest {
        require_stable: command.find("stable").unwrap_or(false),
        groups: groups
            .into_iter()
            .map(|group_id| OffsetFetchRequestGroup {
                group_id,
                topics: (!fetches_all).then(|| topics.clone()),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
    .into()
}

fn legacy_fetch(command: &Command, group: Str) -> GroupRequest {
    let topics = parse_partitions(command)
        .into_iter()
        .map(|(topic, partition, _)| OffsetFetchRequestTopic {
            name: Str::from(topic),
            partition_indexes: vec![partition],
        });
    OffsetFetchRequest {
        group_id: group,
        topics: (!command.words().is_empty()).then(|| topics.collect()),
        require_stable: command.find("stable").unwrap_or(false),
        ..Default::default()
    }
    .into()
}

fn parse_deletions(command: &Command) -> Vec<OffsetDeleteRequestTopic> {
    let deletions = parse_partitions(command)
        .into_iter()
        .map(|(topic, partition_index, _)| OffsetDeleteRequestTopic {
            name: Str::from(topic),
            partitions: vec![OffsetDeleteRequestPartition { partition_index }],
        });
    deletions.collect()
}

fn positional_args(command: &Command) -> Vec<Str> {
    command.words().iter().map(|word| Str::copy(word)).collect()
}

fn string_list(command: &Command, key: &str) -> Vec<Str> {
    command
        .list::<String>(key)
        .into_iter()
        .map(Str::from)
        .collect()
}
