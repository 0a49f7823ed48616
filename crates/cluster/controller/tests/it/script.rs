//! The commands of a transcript, one on each line, and the text of their results.
//!
//! A command prints its response, and then the records that the controller has decided on. If a command has a syntax of
//! its own, its function describes it.
//!
//! | Notation | Meaning |
//! |---|---|
//! | `t-0` | Partition 0 of the topic `t` |
//! | `assign=1:2,2:3` | Two partitions, with the replicas 1 and 2, and 2 and 3 |
//! | `@t`, `@acl1`, `@token0` | The generated id of a topic, an ACL or a delegation token |
//! | `dirs=A`, `incarnation=i2` | Names that stand for ids, also in the output |
//! | `brief …`, `logged …`, `response …` | Shows a command without records, as log lines, or with all fields |
//! | `+ TOPIC_RECORD v0 {…}` | A metadata record, with its version |
//! | `! …` | A notice for the operator |
//! | `2.5s: …` | A log line, with its time during `run` |
//! | `epoch=2/3` | The leader epoch and the partition epoch |
//! | `elr`, `last_elr` | The eligible leader replicas, and the last known ones (KIP-966) |
//! | `1 partition(s) × 2 key=value (3)` | A new topic's replication factor, and a config with its source's code |
//! | `2:t NONE`, `4:1 NONE` | The error code for the configs of the topic `t`, or of broker 1 |

mod acls;
mod context;
mod health;
mod replicas;
mod security;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, TopicIdPartition, Uuid};
use milena_controller::{Decision, EpochEnd, LogEnd};
use milena_metadata::{ConfigResource, MIGRATION_UNFINISHED, MetadataVersion};
use milena_protocol::*;

use super::harness::{CLUSTER_ID, Harness, response_of};

pub struct Script {
    pub harness: Harness,
    /// Ids and their names in the transcript.
    names: BTreeMap<String, String>,
    /// The broker epoch of each broker's last registration.
    last_epoch: BTreeMap<i32, i64>,
    /// The HMACs of delegation tokens, in creation order.
    tokens: Vec<bytes::Bytes>,
    /// What each broker reports about its peers and disks.
    health: BTreeMap<i32, BrokerHeartbeatRequest>,
}

/// The arguments of a command: `key=value` pairs and positional arguments.
struct Args<'a> {
    positional: Vec<&'a str>,
    keyed: BTreeMap<&'a str, &'a str>,
}

impl<'a> Args<'a> {
    fn parse(line: &'a str) -> Args<'a> {
        let args = line.split_whitespace();
        let (keyed, positional): (Vec<_>, Vec<_>) = args.partition(|w| w.contains('='));
        let keyed = keyed.into_iter().filter_map(|w| w.split_once('='));
        Args {
            positional,
            keyed: keyed.collect(),
        }
    }

    fn has(&self, flag: &str) -> bool {
        self.positional.contains(&flag)
    }

    fn number(&self, key: &str) -> Option<i64> {
        self.keyed.get(key).map(|n| n.parse().unwrap())
    }

    fn list(&self, key: &str) -> Option<Vec<&'a str>> {
        let list = self.keyed.get(key)?;
        Some(list.split(',').filter(|item| !item.is_empty()).collect())
    }
}

fn ids(list: &str, separator: char) -> Vec<i32> {
    let ids = list.split(separator).filter(|id| !id.is_empty());
    ids.map(|id| id.parse().unwrap()).collect()
}

/// Parses `1:2,2:1` into a list of brokers for each partition.
fn assignments(text: &str) -> Vec<Vec<i32>> {
    text.split(',').map(|replicas| ids(replicas, ':')).collect()
}

fn topic_partition(text: &str) -> (&str, i32) {
    let (topic, partition) = text.rsplit_once('-').unwrap();
    (topic, partition.parse().unwrap())
}

fn error(code: i16, message: Option<&Str>) -> String {
    let name = ErrorCode::from_code(code).unwrap().name();
    match message {
        Some(text) => format!("{name}: {text}"),
        None => name.to_owned(),
    }
}

impl Script {
    pub fn new() -> Script {
        Script::with(MetadataVersion::LATEST_PRODUCTION, "")
    }

    pub fn with(version: MetadataVersion, properties: &str) -> Script {
        Script::from_harness(Harness::new(version, properties, 42))
    }

    /// A cluster migrated from ZooKeeper, with a topic whose last in-sync replica is on broker 1.
    fn migrated() -> Script {
        let topic_id = Uuid::from_parts(7, 7);
        let records: [MetadataRecord; 4] = [
            FeatureLevelRecord {
                name: Str::from_static("metadata.version"),
                feature_level: MetadataVersion::LATEST_PRODUCTION.level(),
            }
            .into(),
            TopicRecord {
                name: Str::from_static("old"),
                topic_id,
            }
            .into(),
            PartitionRecord {
                partition_id: 0,
                topic_id,
                replicas: vec![1, 2],
                isr: vec![1],
                leader_epoch: 5,
                partition_epoch: 3,
                ..PartitionRecord::default()
            }
            .into(),
            ConfigRecord {
                resource_type: ConfigResource::BROKER,
                resource_name: Str::EMPTY,
                name: Str::from_static(MIGRATION_UNFINISHED),
                value: Some(Str::from_static("true")),
            }
            .into(),
        ];
        let records = records.into_iter().map(|record| (record, 0));
        Script::from_harness(Harness::beginning_with(records.collect(), "", 42))
    }

    fn from_harness(harness: Harness) -> Script {
        Script {
            harness,
            names: BTreeMap::new(),
            last_epoch: BTreeMap::new(),
            tokens: Vec::new(),
            health: BTreeMap::new(),
        }
    }

    /// Runs commands that are separated by semicolons, and returns their output.
    pub fn run_all(&mut self, commands: &str) -> String {
        commands
            .split("; ")
            .map(|line| self.run_line(line))
            .collect()
    }

    /// The leader of each partition of a topic.
    pub fn leaders(&self, topic: &str) -> Vec<i32> {
        let topic = self.harness.controller.image().topics.named(topic).unwrap();
        topic.partitions.values().map(|it| it.leader.0).collect()
    }

    /// Carries out a command and returns its result.
    pub fn run_line(&mut self, line: &str) -> String {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let args = Args::parse(rest);
        match command {
            "restart-with" => {
                let level = rest.split(' ').next().unwrap();
                let properties = rest.strip_prefix(level).unwrap().trim().replace(' ', "\n");
                *self = Script::with(MetadataVersion::parse(level).unwrap(), &properties);
                String::new()
            }
            "restart-migrated" => {
                *self = Script::migrated();
                String::new()
            }
            "elect" => self.show(String::new(), |h| h.elect()),
            "resign" => {
                self.harness
                    .controller
                    .on_resigned(args.number("leader").map(|id| BrokerId(id as i32)));
                String::new()
            }
            "tick" => {
                let seconds: f64 = rest.trim_end_matches('s').parse().unwrap();
                let decisions = self.harness.advance(Duration::from_secs_f64(seconds));
                let shown = decisions.iter().filter(|d| !is_no_op(d));
                let mut shown: Vec<String> = shown.map(|d| self.records(d)).collect();
                let notices = std::mem::take(&mut self.harness.notices).into_iter();
                shown.extend(notices.map(|text| format!("! {text}\n")));
                shown.concat()
            }
            "count-no-ops" => self.count_no_ops(),
            "register" => self.register(&args),
            "heartbeat" => self.heartbeat(&args),
            "unregister" => self.unregister(&args),
            "register-controller" => self.register_controller(&args),
            "unregister-controller" => self.unregister_controller(&args),
            "create" => self.create(&args),
            "delete" => self.delete(&args),
            "partitions" => self.partitions(&args),
            "describe" => self.describe(&args),
            "alter-configs" => self.alter_configs(&args),
            "replace-configs" => self.replace_configs(&args),
            "quotas" => self.quotas(rest),
            "scram" => self.scram(rest),
            "create-acls" => self.create_acls(rest),
            "delete-acls" => self.delete_acls(&args),
            "as" => {
                rest.clone_into(&mut self.harness.principal);
                String::new()
            }
            "create-token" => self.create_token(&args),
            "renew-token" => self.renew_token(&args),
            "expire-token" => self.expire_token(&args),
            "alter-partition" => self.alter_partition(&args),
            "assign-dir" => self.assign_dir(&args),
            "elect-leaders" => self.elect_leaders(&args),
            "reassign" => self.reassign(&args),
            "reassignments" => self.reassignments(&args),
            "features" => self.features(&args),
            "producer-ids" => self.producer_ids(&args),
            "logs" => self.logs(&args),
            "mute" => {
                self.harness.unresponsive = ids(rest, ' ').into_iter().collect();
                String::new()
            }
            other => self.context_command(other, rest),
        }
    }

    fn show(&mut self, prefix: String, act: impl FnOnce(&mut Harness) -> Decision) -> String {
        let decision = act(&mut self.harness);
        let mut out = prefix;
        out.push_str(&self.records(&decision));
        out
    }

    /// Formats a response and its records.
    fn decision_text(&mut self, lines: &[String], decision: &Decision) -> String {
        let mut out = String::new();
        for line in lines {
            let _ = writeln!(out, "{}", self.readable(line));
        }
        out.push_str(&self.records(decision));
        out
    }

    fn records(&mut self, decision: &Decision) -> String {
        let mut out = String::new();
        for (record, version) in &decision.records {
            if let MetadataRecord::Topic(topic) = record {
                let name = format!("@{}", topic.name);
                self.names.insert(topic.topic_id.to_string(), name);
            }
            let json = record.json(*version).unwrap();
            let line = format!("+ {} v{version} {json}", record.type_name());
            let _ = writeln!(out, "{}", self.readable(&line));
        }
        out
    }

    fn readable(&self, text: &str) -> String {
        let reserved = [
            (Uuid::DIRECTORY_MIGRATING, "MIGRATING"),
            (Uuid::DIRECTORY_UNASSIGNED, "UNASSIGNED"),
        ];
        let mut text = text.to_owned();
        for (id, name) in &self.names {
            text = text.replace(id, name);
        }
        for (id, name) in reserved {
            text = text.replace(&id.to_string(), name);
        }
        text
    }

    /// The id with this name in the transcript.
    fn id(&mut self, name: &str) -> Uuid {
        let mut low = 1000;
        for byte in name.bytes() {
            low = low * 256 + u64::from(byte);
        }
        let id = Uuid::from_parts(77, low);
        self.names.insert(id.to_string(), name.to_owned());
        id
    }

    fn epoch(&self, args: &Args, broker: i32) -> i64 {
        let last = self.last_epoch.get(&broker).copied();
        args.number("epoch").or(last).unwrap_or(-1)
    }

    fn register(&mut self, args: &Args) -> String {
        let broker_id: i32 = args.positional[0].parse().unwrap();
        let dirs = args.list("dirs").unwrap_or_default();
        let log_dirs = dirs.iter().map(|name| self.id(name)).collect();
        let max = args.number("max").unwrap_or(33) as i16;
        let feature = |(name, range): (&&'static str, &milena_metadata::VersionRange)| {
            broker_registration_request::Feature {
                name: Str::from(*name),
                min_supported_version: range.min,
                max_supported_version: if *name == "metadata.version" {
                    max
                } else {
                    range.max
                },
            }
        };
        let request = BrokerRegistrationRequest {
            broker_id,
            cluster_id: Str::copy(args.keyed.get("cluster").unwrap_or(&CLUSTER_ID)),
            incarnation_id: self.id(args.keyed.get("incarnation").unwrap_or(&"i1")),
            listeners: Vec::new(),
            features: if args.has("no-features") {
                Vec::new()
            } else {
                milena_metadata::supported_features()
                    .iter()
                    .filter(|(name, _)| args.keyed.get("without") != Some(name))
                    .map(feature)
                    .collect()
            },
            rack: args.keyed.get("rack").map(|rack| Str::copy(rack)),
            is_migrating_zk_broker: args.has("zk"),
            log_dirs,
            previous_broker_epoch: args.number("previous").unwrap_or(-1),
        };
        let mut decision = self.harness.send(request, 4);
        let response: BrokerRegistrationResponse = response_of(decision.clone());
        for (record, _) in &mut decision.records {
            if let MetadataRecord::RegisterBroker(record) = record {
                record.features.clear();
            }
        }
        let mut lines = vec![error(response.error_code, None)];
        if response.error_code == 0 {
            self.last_epoch.insert(broker_id, response.broker_epoch);
            lines[0] = format!("epoch={}", response.broker_epoch);
        }
        self.decision_text(&lines, &decision)
    }

    /// With `kafka`, the broker does not support log ends in heartbeats.
    fn heartbeat(&mut self, args: &Args) -> String {
        let broker_id: i32 = args.positional[0].parse().unwrap();
        let end = self.harness.end.0;
        let offline = args.list("offline").unwrap_or_default();
        let cordoned = args.list("cordoned");
        let request = BrokerHeartbeatRequest {
            broker_id,
            broker_epoch: self.epoch(args, broker_id),
            current_metadata_offset: args.number("offset").unwrap_or(end - 1),
            want_fence: args.has("fence"),
            want_shut_down: args.has("shutdown"),
            offline_log_dirs: offline.iter().map(|name| self.id(name)).collect(),
            cordoned_log_dirs: cordoned.map(|c| c.iter().map(|name| self.id(name)).collect()),
            unreached_brokers: args.keyed.get("unreached").map(|list| ids(list, ',')),
            awaits_peers: args.has("awaits"),
            is_metadata_disk_full: args.has("full"),
            log_ends: (!args.has("kafka")).then(Vec::new),
            ..self.health.get(&broker_id).cloned().unwrap_or_default()
        };
        let decision = self.harness.send(request, 2);
        let response: BrokerHeartbeatResponse = response_of(decision.clone());
        let line = match response.error_code {
            0 if !response.awaited_peers.is_empty() => {
                format!("awaits {:?}", response.awaited_peers)
            }
            0 => format!(
                "caught_up={} fenced={} shut_down={}",
                response.is_caught_up, response.is_fenced, response.should_shut_down
            ),
            code => error(code, None),
        };
        self.decision_text(&[line], &decision)
    }

    fn unregister(&mut self, args: &Args) -> String {
        let broker_id = args.positional[0].parse().unwrap();
        let decision = self.harness.send(UnregisterBrokerRequest { broker_id }, 0);
        let response: UnregisterBrokerResponse = response_of(decision.clone());
        let line = error(response.error_code, response.error_message.as_ref());
        self.decision_text(&[line], &decision)
    }

    fn register_controller(&mut self, args: &Args) -> String {
        let request = ControllerRegistrationRequest {
            controller_id: args.positional[0].parse().unwrap(),
            incarnation_id: self.id(args.keyed.get("incarnation").unwrap_or(&"i1")),
            ..ControllerRegistrationRequest::default()
        };
        let decision = self.harness.send(request, 0);
        let response: ControllerRegistrationResponse = response_of(decision.clone());
        let line = error(response.error_code, response.error_message.as_ref());
        self.decision_text(&[line], &decision)
    }

    fn unregister_controller(&mut self, args: &Args) -> String {
        let controller_id = args.positional[0].parse().unwrap();
        let decision = self
            .harness
            .send(UnregisterControllerRequest { controller_id }, 0);
        let response: UnregisterControllerResponse = response_of(decision.clone());
        let line = error(response.error_code, response.error_message.as_ref());
        self.decision_text(&[line], &decision)
    }

    fn create(&mut self, args: &Args) -> String {
        use create_topics_request::*;
        let assigned = args.keyed.get("assign").map(|text| assignments(text));
        let assignments = assigned.into_iter().flatten().enumerate();
        let first = args.number("first").unwrap_or(0) as i32;
        let assignments: Vec<_> = assignments
            .map(|(at, broker_ids)| CreatableReplicaAssignment {
                partition_index: first + at as i32,
                broker_ids,
            })
            .collect();
        let configs = args.keyed.iter().filter(|(key, _)| key.contains('.'));
        let topic = |name: &str| CreatableTopic {
            name: Str::copy(name.trim_matches('"')),
            num_partitions: args.number("partitions").unwrap_or(-1) as i32,
            replication_factor: args.number("factor").unwrap_or(-1) as i16,
            assignments: assignments.clone(),
            configs: configs
                .clone()
                .map(|(name, value)| CreatableTopicConfig {
                    name: Str::copy(name),
                    value: (*value != "null").then(|| Str::copy(value)),
                })
                .collect(),
            is_mirror: false,
        };
        let names = args.positional.iter().filter(|w| **w != "validate");
        let request = CreateTopicsRequest {
            topics: names.map(|name| topic(name)).collect(),
            validate_only: args.has("validate"),
            ..CreateTopicsRequest::default()
        };
        let decision = self.harness.send(request, 7);
        let response: CreateTopicsResponse = response_of(decision.clone());
        let lines: Vec<String> = response
            .topics
            .iter()
            .map(|t| match t.error_code {
                0 => {
                    assert_eq!(t.error_message, None);
                    let stored = self.harness.controller.image().topics.id(&t.name);
                    assert_eq!(stored, (!args.has("validate")).then_some(t.topic_id));
                    let configs = t.configs.iter().flatten();
                    let set = configs.filter(|c| c.config_source != 5);
                    let show = |c: &create_topics_response::CreatableTopicConfigs| {
                        let value = c.value.as_deref().unwrap_or("null");
                        format!(" {}={value} ({})", c.name, c.config_source)
                    };
                    let set: String = set.map(show).collect();
                    let (count, factor) = (t.num_partitions, t.replication_factor);
                    format!("{} created: {count} partition(s) × {factor}{set}", t.name)
                }
                code => format!("{:?} {}", t.name, error(code, t.error_message.as_ref())),
            })
            .collect();
        self.decision_text(&lines, &decision)
    }

    fn delete(&mut self, args: &Args) -> String {
        let mut topics = Vec::new();
        for word in &args.positional {
            let (name, topic_id) = match word.strip_prefix('@') {
                Some("nothing") => (None, Uuid::ZERO),
                Some(name) => (None, self.topic_id(name)),
                None => (Some(Str::copy(word)), Uuid::ZERO),
            };
            topics.push(delete_topics_request::DeleteTopicState { name, topic_id });
        }
        let mut request = DeleteTopicsRequest::default();
        match self.harness.next_version {
            Some(..6) => request
                .topic_names
                .extend(topics.into_iter().filter_map(|it| it.name)),
            _ => request.topics = topics,
        }
        let decision = self.harness.send(request, 6);
        let response: DeleteTopicsResponse = response_of(decision.clone());
        let format_result = |r: &delete_topics_response::DeletableTopicResult| {
            let name = r.name.as_deref().unwrap_or("null");
            format!(
                "{name} {} {}",
                r.topic_id,
                error(r.error_code, r.error_message.as_ref())
            )
        };
        let lines: Vec<String> = response.responses.iter().map(format_result).collect();
        self.decision_text(&lines, &decision)
    }

    /// The id of an existing topic, or one made from its name.
    fn topic_id(&mut self, name: &str) -> Uuid {
        let known = self.harness.controller.image().topics.id(name);
        known.unwrap_or_else(|| self.id(name))
    }

    fn partitions(&mut self, args: &Args) -> String {
        use create_partitions_request::*;
        let assigned = args.keyed.get("assign").map(|text| assignments(text));
        let assigned = assigned.map(|lists| {
            let assignment = |broker_ids| CreatePartitionsAssignment { broker_ids };
            lists.into_iter().map(assignment).collect()
        });
        let names = args.positional.iter().filter(|w| **w != "validate");
        let request = CreatePartitionsRequest {
            topics: names
                .map(|name| CreatePartitionsTopic {
                    name: Str::copy(name),
                    count: args.number("count").unwrap() as i32,
                    assignments: assigned.clone(),
                })
                .collect(),
            validate_only: args.has("validate"),
            ..CreatePartitionsRequest::default()
        };
        let decision = self.harness.send(request, 3);
        let response: CreatePartitionsResponse = response_of(decision.clone());
        let results = response.results.iter();
        let lines: Vec<String> = results
            .map(|r| {
                format!(
                    "{} {}",
                    r.name,
                    error(r.error_code, r.error_message.as_ref())
                )
            })
            .collect();
        self.decision_text(&lines, &decision)
    }

    fn describe(&mut self, args: &Args) -> String {
        let topic = self
            .harness
            .controller
            .image()
            .topics
            .named(args.positional[0]);
        let mut out = String::new();
        for (id, p) in topic.into_iter().flat_map(|t| t.partitions.iter()) {
            let _ = writeln!(
                out,
                "{id}: leader={} epoch={}/{} replicas={:?} isr={:?} elr={:?} last_elr={:?} {:?}",
                p.leader,
                p.leader_epoch,
                p.partition_epoch,
                p.replicas,
                p.isr,
                p.elr,
                p.last_known_elr,
                p.leader_recovery_state
            );
        }
        out
    }

    /// Parses `topic:alpha`, `broker:1`, `broker:` or `7:name`.
    fn resource(text: &str) -> (i8, Str) {
        let (kind, name) = text.split_once(':').unwrap();
        let kind = match kind {
            "topic" => ConfigResource::TOPIC,
            "broker" => ConfigResource::BROKER,
            "group" => ConfigResource::GROUP,
            "client-metrics" => ConfigResource::CLIENT_METRICS,
            other => other.parse().unwrap(),
        };
        (kind, Str::copy(name))
    }

    /// `topic:alpha key=value key-= key+=value key-=value`. A `key-=` without a value deletes the key.
    fn alter_configs(&mut self, args: &Args) -> String {
        use incremental_alter_configs_request::*;
        let op = |(key, value): (&&str, &&str)| {
            let (name, op) = match key.as_bytes().last() {
                Some(b'+') => (&key[..key.len() - 1], 2),
                Some(b'-') if value.is_empty() => (&key[..key.len() - 1], 1),
                Some(b'-') => (&key[..key.len() - 1], 3),
                _ => (*key, 0),
            };
            AlterableConfig {
                name: Str::copy(name),
                config_operation: op,
                value: Some(Str::copy(value)),
            }
        };
        let names = args.positional.iter().filter(|w| **w != "validate");
        let resource = |text: &&str| {
            let (resource_type, resource_name) = Script::resource(text);
            AlterConfigsResource {
                resource_type,
                resource_name,
                configs: args.keyed.iter().map(op).collect(),
            }
        };
        let request = IncrementalAlterConfigsRequest {
            resources: names.map(resource).collect(),
            validate_only: args.has("validate"),
        };
        let decision = self.harness.send(request, 1);
        let response: IncrementalAlterConfigsResponse = response_of(decision.clone());
        let results = response.responses.iter();
        let lines: Vec<String> = results
            .map(|r| {
                let outcome = error(r.error_code, r.error_message.as_ref());
                format!("{}:{} {outcome}", r.resource_type, r.resource_name)
            })
            .collect();
        self.decision_text(&lines, &decision)
    }

    fn replace_configs(&mut self, args: &Args) -> String {
        use alter_configs_request::*;
        let (resource_type, resource_name) = Script::resource(args.positional[0]);
        let configs = args.keyed.iter().map(|(name, value)| AlterableConfig {
            name: Str::copy(name),
            value: Some(Str::copy(value)),
        });
        let resource = AlterConfigsResource {
            resource_type,
            resource_name,
            configs: configs.collect(),
        };
        let request = AlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
        };
        let decision = self.harness.send(request, 2);
        let response: AlterConfigsResponse = response_of(decision.clone());
        let result = &response.responses[0];
        self.decision_text(
            &[error(result.error_code, result.error_message.as_ref())],
            &decision,
        )
    }

    fn alter_partition(&mut self, args: &Args) -> String {
        use alter_partition_request::*;
        let (topic, index) = topic_partition(args.positional[0]);
        let topic_id = self.topic_id(topic);
        let image = self.harness.controller.image();
        let known = image.topics.partition(topic_id, index).cloned();
        let known = known.unwrap_or_default();
        let leader = i64::from(known.leader.0);
        let broker_id = args.number("broker").unwrap_or(leader) as i32;
        let epochs: Vec<i64> = args.list("epochs").map_or(Vec::new(), |list| {
            list.iter().map(|e| e.parse().unwrap()).collect()
        });
        let isr = args.list("isr").unwrap_or_default();
        let state = |(at, id): (usize, &&str)| BrokerState {
            broker_id: id.parse().unwrap(),
            broker_epoch: epochs.get(at).copied().unwrap_or(-1),
        };
        let partition = PartitionData {
            partition_index: index,
            leader_epoch: args
                .number("leader_epoch")
                .unwrap_or(known.leader_epoch.into()) as i32,
            new_isr: Vec::new(),
            new_isr_with_epochs: isr.iter().enumerate().map(state).collect(),
            leader_recovery_state: i8::from(args.has("recovering")),
            partition_epoch: args
                .number("partition_epoch")
                .unwrap_or(known.partition_epoch.into()) as i32,
        };
        let request = AlterPartitionRequest {
            broker_id,
            broker_epoch: self.epoch(args, broker_id),
            topics: vec![TopicData {
                topic_id,
                partitions: vec![partition],
            }],
        };
        let decision = self.harness.send(request, 3);
        let response: AlterPartitionResponse = response_of(decision.clone());
        let line = match response.topics.first().map(|t| &t.partitions[0]) {
            None => error(response.error_code, None),
            Some(p) if p.error_code != 0 => error(p.error_code, None),
            Some(p) => format!(
                "leader={} epoch={}/{} isr={:?} recovery={}",
                p.leader_id, p.leader_epoch, p.partition_epoch, p.isr, p.leader_recovery_state
            ),
        };
        self.decision_text(&[line], &decision)
    }

    /// `name=level` for each feature, and `safe`, `unsafe`, `validate` or `v1`.
    fn features(&mut self, args: &Args) -> String {
        use update_features_request::FeatureUpdateKey;
        let upgrade_type = match () {
            () if args.has("safe") => 2,
            () if args.has("unsafe") => 3,
            () if args.has("strange") => 0,
            () => 1,
        };
        let updates = args.keyed.iter().map(|(name, level)| FeatureUpdateKey {
            feature: Str::copy(name),
            max_version_level: level.parse().unwrap(),
            allow_downgrade: false,
            upgrade_type,
        });
        let request = UpdateFeaturesRequest {
            feature_updates: updates.collect(),
            validate_only: args.has("validate"),
            ..UpdateFeaturesRequest::default()
        };
        let decision = self
            .harness
            .send(request, if args.has("v1") { 1 } else { 2 });
        let response: UpdateFeaturesResponse = response_of(decision.clone());
        let mut lines = vec![error(response.error_code, response.error_message.as_ref())];
        if decision.raises_kraft_version {
            lines.push("the quorum raises kraft.version".into());
        }
        for result in &response.results {
            let outcome = error(result.error_code, result.error_message.as_ref());
            lines.push(format!("{} {outcome}", result.feature));
        }
        self.decision_text(&lines, &decision)
    }

    /// `t-0 1=5/1000 2=4/200..700`: the last leader epoch and the log end offset of each broker, optionally with the
    /// log start offset. `1=5/1000,3/600` adds that epoch 3 ends at 600, and that no later record is committed.
    /// The high watermark follows an `@`, and is otherwise at the end of the earliest epoch.
    fn logs(&mut self, args: &Args) -> String {
        let (topic, partition) = topic_partition(args.positional[0]);
        let id = TopicIdPartition::new(self.topic_id(topic), partition);
        for (broker, end) in &args.keyed {
            let (end, high_watermark) = end
                .split_once('@')
                .unwrap_or((end, end.rsplit(['/', '.']).next().unwrap()));
            let mut ends = end.split(',').map(|end| end.split_once('/').unwrap());
            let (epoch, offsets) = ends.next().unwrap();
            let earlier = ends.map(|(epoch, offset)| EpochEnd {
                epoch: epoch.parse().unwrap(),
                offset: offset.parse().unwrap(),
            });
            let (start, end) = offsets.split_once("..").unwrap_or(("0", offsets));
            let log = LogEnd {
                epoch: epoch.parse().unwrap(),
                offset: end.parse().unwrap(),
                start_offset: start.parse().unwrap(),
                recorded_start: start.parse().unwrap(),
                high_watermark: high_watermark.parse().unwrap(),
                has_lost_records: false,
                uncommitted_ends: earlier.collect(),
            };
            let key = (broker.parse().unwrap(), id);
            self.harness.log_ends.insert(key, log);
        }
        String::new()
    }

    fn producer_ids(&mut self, args: &Args) -> String {
        let broker_id = args.number("broker").unwrap() as i32;
        let request = AllocateProducerIdsRequest {
            broker_id,
            broker_epoch: self.epoch(args, broker_id),
        };
        let decision = self.harness.send(request, 0);
        let response: AllocateProducerIdsResponse = response_of(decision.clone());
        let line = match response.error_code {
            0 => format!(
                "{} from {}",
                response.producer_id_len, response.producer_id_start
            ),
            code => error(code, None),
        };
        self.decision_text(&[line], &decision)
    }

    fn count_no_ops(&mut self) -> String {
        let decisions = self.harness.advance(Duration::from_secs(1));
        let count = decisions.iter().filter(|d| is_no_op(d)).count();
        format!("{count} in a second\n")
    }
}

fn is_no_op(decision: &Decision) -> bool {
    let no_op = |(record, _): &(MetadataRecord, i16)| matches!(record, MetadataRecord::NoOp(_));
    decision.records.iter().all(no_op)
}
