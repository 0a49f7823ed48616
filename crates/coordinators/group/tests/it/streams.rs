//! Plays `tests/transcripts/streams`: conversations about streams groups.
//!
//! A topology is written as `0:in,>rep;1:<rep,!log`: for each subtopology its topics, of which `>` writes a repartition
//! topic, `<` reads one (`<rep/4` with as many partitions), `!` keeps a changelog, and `&` says that all sources belong
//! together. A `~` after it reverses their order in that group.
//!
//! Without `epoch=` a member sends the epoch that it received last, or joins if it sends a topology.
//!
//! In the output, `0-1` is the task for partition 1 of subtopology 0, and `0-1@5` adds the epoch in which it was
//! assigned. `[0-0|0-1]` lists active and then standby tasks. `make=log/3` is a missing internal topic with three
//! partitions. `explain!` means that the coordinator requests the topology's description. An indented line below a
//! heartbeat is a status, beginning with its code.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_group::{GroupConfig, StreamsGroupSettings};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::streams_group_describe_response as described;
use milena_protocol::streams_group_heartbeat_request as heartbeat_request;
use milena_protocol::streams_group_heartbeat_response as heartbeat_response;
use milena_protocol::streams_group_topology_description_update_request as description;
use milena_protocol::{
    DeleteGroupsRequest, GroupCoordinatorKey, GroupCoordinatorValue, JoinGroupRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest, Str, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
    streams_group_current_member_assignment_value as current,
    streams_group_target_assignment_member_value as target,
};
use milena_testkit::{Command, check_each};

use crate::print::{MemberNames, error_name};
use crate::world::{GroupRequest, GroupResponse, Output, World};

#[test]
fn streams_group_transcripts() {
    check_each("streams", || {
        let mut runner = TranscriptRunner {
            world: World::new(GroupConfig::default(), 1, 1),
            names: MemberNames::default(),
            epochs: BTreeMap::new(),
        };
        runner.configure(&Command::parse("config"));
        move |line| runner.run_line(line)
    });
}

struct TranscriptRunner {
    world: World,
    names: MemberNames,
    epochs: BTreeMap<Str, i32>,
}

impl TranscriptRunner {
    fn run_line(&mut self, line: &str) -> String {
        let command = Command::parse(line);
        let world = &mut self.world;
        let outputs = match command.name() {
            "elect" => {
                world.resign(0);
                world.elect(0)
            }
            "config" => {
                self.configure(&command);
                Vec::new()
            }
            "tick" => world.advance_clock(command.millis(&command.word::<String>(0))),
            "topic" => {
                world.topic_changed(&command.word::<String>(0), command.word(1), command.word(2))
            }
            "refuse" => {
                world.set_append_error(&command.word::<String>(0));
                Vec::new()
            }
            "topic_deleted" => world.topic_deleted(&command.word::<String>(0)),
            _ => {
                let (version, request) = parse_request(&command, &self.epochs);
                world.request(version, "c", request).1
            }
        };
        let lines: Vec<String> = outputs
            .into_iter()
            .map(|output| self.format_output(output))
            .collect();
        lines.join("\n")
    }

    /// Without `delay=` a new group does not wait for more members.
    fn configure(&mut self, command: &Command) {
        let settings = StreamsGroupSettings {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: command.find("interval").unwrap_or(0),
            initial_rebalance_delay_ms: command.find("delay").unwrap_or(0),
            standby_replicas: command.find("standbys").unwrap_or(0),
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 10_000,
            rack_tags: command
                .list::<String>("tags")
                .into_iter()
                .map(Str::from)
                .collect(),
            assignor: "sticky".into(),
        };
        *self.world.topics.4.lock().unwrap() = Some(settings);
    }

    fn format_output(&mut self, output: Output) -> String {
        match output {
            Output::Appended(record) => format!("write {}", self.names.format_record(&record)),
            Output::Reply(_, response) => {
                if let GroupResponse::StreamsGroupHeartbeat(r) = &response
                    && r.response.error_code == 0
                {
                    let (id, epoch) = (r.response.member_id.clone(), r.response.member_epoch);
                    self.epochs.insert(id, epoch);
                }
                self.names.format_response(&response)
            }
            Output::Loading(_) => "load".into(),
            Output::Rejected(record) => format!("refused {}", self.names.format_record(&record)),
            _ => unreachable!("there are no transactions"),
        }
    }
}

fn parse_request(command: &Command, epochs: &BTreeMap<Str, i32>) -> (i16, GroupRequest) {
    let group_id: Str = command.find::<String>("group").unwrap_or("g".into()).into();
    let request = match command.name() {
        "beat" | "leave" => {
            return (
                command.find("v").unwrap_or(1),
                heartbeat(command, group_id, epochs),
            );
        }
        "describe" => StreamsGroupDescribeRequest {
            group_ids: vec![group_id],
            include_authorized_operations: false,
            include_topology_description: command.find("whole").unwrap_or(false),
        }
        .into(),
        "explain" => return (0, description_update(command, group_id)),
        "commit" => return (9, commit_request(command, group_id)),
        "fetch" => {
            let group = OffsetFetchRequestGroup {
                group_id,
                member_id: command.find::<String>("member").map(Str::from),
                member_epoch: command.find("epoch").unwrap_or(-1),
                topics: None,
            };
            let groups = vec![group];
            let request = OffsetFetchRequest {
                groups,
                ..Default::default()
            };
            return (9, request.into());
        }
        "join" => {
            let protocol = JoinGroupRequestProtocol {
                name: "range".into(),
                ..Default::default()
            };
            let request = JoinGroupRequest {
                group_id,
                session_timeout_ms: 10_000,
                rebalance_timeout_ms: 10_000,
                protocol_type: "consumer".into(),
                protocols: vec![protocol],
                ..Default::default()
            };
            return (3, request.into());
        }
        "delete" => DeleteGroupsRequest {
            groups_names: vec![group_id],
        }
        .into(),
        "list" => ListGroupsRequest {
            include_rebalances: command.find("rebalances").unwrap_or(false),
            ..Default::default()
        }
        .into(),
        other => panic!("no such command: {other}"),
    };
    (1, request)
}

fn commit_request(command: &Command, group_id: Str) -> GroupRequest {
    let (topic, partition): (String, i32) = (command.word(1), command.word(2));
    let partition = OffsetCommitRequestPartition {
        partition_index: partition,
        committed_offset: 5,
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: topic.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let member: String = command.word(0);
    let request = OffsetCommitRequest {
        group_id,
        generation_id_or_member_epoch: command.find("epoch").unwrap_or(-1),
        member_id: Str::from(member.replace('-', "")),
        topics: vec![topic],
        ..Default::default()
    };
    request.into()
}

fn heartbeat(command: &Command, group_id: Str, epochs: &BTreeMap<Str, i32>) -> GroupRequest {
    let is_leaving = command.name() == "leave";
    let member_id: Str = command.word::<String>(0).into();
    let topology: Option<String> = command.find("topology");
    let epoch = command
        .find("epoch")
        .unwrap_or(match epochs.get(&member_id) {
            _ if is_leaving => -1,
            Some(epoch) if topology.is_none() => *epoch,
            _ => 0,
        });
    let text = |key: &str| command.find::<String>(key).map(Str::from);
    let tags = |tags: String| {
        let tags = tags.split(',').map(|tag| tag.split_once(':').unwrap());
        let tag = |(key, value)| heartbeat_request::KeyValue {
            key: Str::copy(key),
            value: Str::copy(value),
        };
        tags.map(tag).collect()
    };
    let [active, standby, warmup] =
        ["active", "standby", "warmup"].map(|key| parse_tasks(command, key));
    let reports_tasks = epoch == 0 || active.is_some() || standby.is_some() || warmup.is_some();
    let if_reported = |tasks: Option<Vec<_>>| reports_tasks.then(|| tasks.unwrap_or_default());
    StreamsGroupHeartbeatRequest {
        group_id,
        process_id: text("process").or_else(|| (epoch == 0).then(|| member_id.clone())),
        member_id,
        member_epoch: epoch,
        endpoint_information_epoch: command.find("endpoints").unwrap_or(0),
        instance_id: text("instance"),
        rack_id: text("rack"),
        rebalance_timeout_ms: if epoch == 0 { 60_000 } else { -1 },
        topology: topology.map(|text| heartbeat_request::Topology {
            epoch: command.find("topology_epoch").unwrap_or(0),
            subtopologies: text.split(';').map(parse_subtopology).collect(),
        }),
        active_tasks: if_reported(active),
        standby_tasks: if_reported(standby),
        warmup_tasks: if_reported(warmup),
        user_endpoint: text("endpoint").map(|host| heartbeat_request::Endpoint { host, port: 80 }),
        client_tags: command.find("tags").map(tags),
        task_offsets: None,
        task_end_offsets: None,
        shutdown_application: command.find("stop_all").unwrap_or(false),
    }
    .into()
}

/// Parses `0-1,1-0` as pairs of subtopology and partition.
fn parse_tasks(command: &Command, key: &str) -> Option<Vec<heartbeat_request::TaskIds>> {
    let tasks: String = command.find(key)?;
    let tasks = tasks.split(',').filter(|task| *task != "none");
    let tasks = tasks.map(|task| {
        let (id, partition) = task.split_once('-').unwrap();
        heartbeat_request::TaskIds {
            subtopology_id: Str::copy(id),
            partitions: vec![partition.parse().unwrap()],
        }
    });
    Some(tasks.collect())
}

fn parse_subtopology(text: &str) -> heartbeat_request::Subtopology {
    let (id, topics) = text.split_once(':').unwrap();
    let mut subtopology = heartbeat_request::Subtopology {
        subtopology_id: Str::copy(id),
        ..Default::default()
    };
    let info = |name: &str| {
        let (name, partitions) = name.split_once('/').unwrap_or((name, "0"));
        heartbeat_request::TopicInfo {
            name: Str::copy(name),
            partitions: partitions.parse().unwrap(),
            ..Default::default()
        }
    };
    for topic in topics.split(',') {
        match topic.split_at(1) {
            (">", name) => subtopology.repartition_sink_topics.push(Str::copy(name)),
            ("<", name) => subtopology.repartition_source_topics.push(info(name)),
            ("!", name) => subtopology.state_changelog_topics.push(info(name)),
            ("&", _) => {
                let all_indexes = |len: usize| (0..len as i16).collect();
                subtopology
                    .copartition_groups
                    .push(heartbeat_request::CopartitionGroup {
                        source_topics: all_indexes(subtopology.source_topics.len()),
                        source_topic_regex: Vec::new(),
                        repartition_source_topics: all_indexes(
                            subtopology.repartition_source_topics.len(),
                        ),
                    });
            }
            ("~", _) => subtopology.copartition_groups[0].source_topics.reverse(),
            _ => subtopology.source_topics.push(Str::copy(topic)),
        }
    }
    subtopology
}

fn description_update(command: &Command, group_id: Str) -> GroupRequest {
    let node = description::TopologyDescriptionNode {
        name: "source".into(),
        node_type: command.find("type").unwrap_or(1),
        source_topics: vec!["in".into()],
        ..Default::default()
    };
    let subtopology = description::TopologyDescriptionSubtopology {
        subtopology_id: "0".into(),
        nodes: vec![node],
    };
    StreamsGroupTopologyDescriptionUpdateRequest {
        group_id,
        member_id: command.word::<String>(0).into(),
        topology_epoch: command.find("topology_epoch").unwrap_or(0),
        topology_description: description::TopologyDescription {
            subtopologies: vec![subtopology],
            global_stores: Vec::new(),
        },
    }
    .into()
}

fn joined(lists: impl Iterator<Item = (Str, Vec<i32>)>) -> String {
    let items = lists.flat_map(|(id, partitions)| {
        let label = move |partition| format!("{id}-{partition}");
        partitions.into_iter().map(label)
    });
    items.collect::<Vec<_>>().join(" ")
}

macro_rules! lists {
    ($lists:expr) => {
        joined(
            $lists
                .iter()
                .map(|list| (list.subtopology_id.clone(), list.partitions.clone())),
        )
    };
}

/// A record of a streams group as one line.
pub fn format_record(
    key: &GroupCoordinatorKey,
    value: Option<&GroupCoordinatorValue>,
) -> Option<String> {
    use GroupCoordinatorKey as Key;
    use GroupCoordinatorValue as Value;
    let label = match key {
        Key::StreamsGroupMetadata(k) => format!("epoch {}", k.group_id),
        Key::StreamsGroupTopology(k) => format!("topology {}", k.group_id),
        Key::StreamsGroupMemberMetadata(k) => format!("member {} {}", k.group_id, k.member_id),
        Key::StreamsGroupTargetAssignmentMetadata(k) => format!("target_epoch {}", k.group_id),
        Key::StreamsGroupTargetAssignmentMember(k) => {
            format!("target {} {}", k.group_id, k.member_id)
        }
        Key::StreamsGroupCurrentMemberAssignment(k) => {
            format!("current {} {}", k.group_id, k.member_id)
        }
        _ => return None,
    };
    let value = match value {
        None => "tombstone".into(),
        Some(Value::StreamsGroupMetadata(v)) => {
            let configs = v.last_assignment_configs.iter().flatten();
            let configs = configs.map(|config| format!("{}={}", config.key, config.value));
            format!(
                "{} validated={} {}",
                v.epoch,
                v.validated_topology_epoch,
                configs.collect::<Vec<_>>().join(" ")
            )
        }
        Some(Value::StreamsGroupTopology(v)) => {
            let ids = v.subtopologies.iter().map(|s| s.subtopology_id.as_str());
            format!("{} of {}", v.epoch, ids.collect::<Vec<_>>().join(" "))
        }
        Some(Value::StreamsGroupMemberMetadata(v)) => {
            format!("process={} instance={:?}", v.process_id, v.instance_id)
        }
        Some(Value::StreamsGroupTargetAssignmentMetadata(v)) => {
            format!("{} at={}", v.assignment_epoch, v.assignment_timestamp)
        }
        Some(Value::StreamsGroupTargetAssignmentMember(v)) => target_line(v),
        Some(Value::StreamsGroupCurrentMemberAssignment(v)) => current_line(v),
        Some(_) => return None,
    };
    Some(format!("{label} {value}"))
}

fn target_line(v: &target::StreamsGroupTargetAssignmentMemberValue) -> String {
    let (active, standby) = (lists!(v.active_tasks), lists!(v.standby_tasks));
    format!("active=[{active}] standby=[{standby}]")
}

fn current_line(v: &current::StreamsGroupCurrentMemberAssignmentValue) -> String {
    let epochs = |lists: &[current::TaskIds]| {
        let items = lists.iter().flat_map(|list| {
            let epochs = list.assignment_epochs.clone().unwrap_or_default();
            let partitions = list.partitions.iter().enumerate();
            let label = move |(index, p): (usize, &i32)| {
                format!("{}-{p}@{}", list.subtopology_id, epochs[index])
            };
            partitions.map(label).collect::<Vec<_>>()
        });
        items.collect::<Vec<_>>().join(" ")
    };
    format!(
        "{} before={} state={} active=[{}] standby=[{}] revoked=[{}|{}]",
        v.member_epoch,
        v.previous_member_epoch,
        v.state,
        epochs(&v.active_tasks),
        lists!(v.standby_tasks),
        epochs(&v.active_tasks_pending_revocation),
        lists!(v.standby_tasks_pending_revocation),
    )
}

/// Formats a streams group response. Returns `None` for other responses.
pub fn format_response(response: &GroupResponse) -> Option<String> {
    Some(match response {
        GroupResponse::StreamsGroupHeartbeat(r) if r.response.error_code != 0 => {
            let reason = r.response.error_message.as_deref().unwrap_or("null");
            format!("{} {reason:?}", error_name(r.response.error_code))
        }
        GroupResponse::StreamsGroupHeartbeat(r) => {
            let mut line = heartbeat_line(&r.response);
            for topic in &r.missing_topics {
                let _ = write!(line, " make={}/{}", topic.name, topic.num_partitions);
            }
            line
        }
        GroupResponse::StreamsGroupDescribe(r) => describe_lines(&r.groups[0]),
        GroupResponse::StreamsGroupTopologyDescriptionUpdate(r) => {
            let reason = r.error_message.as_deref().unwrap_or("");
            format!("{} {reason}", error_name(r.error_code))
                .trim_end()
                .into()
        }
        _ => return None,
    })
}

fn heartbeat_line(r: &heartbeat_response::StreamsGroupHeartbeatResponse) -> String {
    let mut line = format!("{} epoch={}", r.member_id, r.member_epoch);
    for (role, tasks) in [
        ("active", &r.active_tasks),
        ("standby", &r.standby_tasks),
        ("warmup", &r.warmup_tasks),
    ] {
        if let Some(tasks) = tasks.as_ref().filter(|t| role == "active" || !t.is_empty()) {
            let _ = write!(line, " {role}=[{}]", lists!(tasks));
        }
    }
    for endpoint in r.partitions_by_user_endpoint.iter().flatten() {
        let partitions = |topics: &[heartbeat_response::TopicPartition]| {
            joined(
                topics
                    .iter()
                    .map(|t| (t.topic.clone(), t.partitions.clone())),
            )
        };
        let _ = write!(
            line,
            " {}=[{}|{}]",
            endpoint.user_endpoint.host,
            partitions(&endpoint.active_partitions),
            partitions(&endpoint.standby_partitions)
        );
    }
    if r.topology_description_required {
        line.push_str(" explain!");
    }
    for status in r.status.iter().flatten() {
        let _ = write!(line, "\n  {} {}", status.status_code, status.status_detail);
    }
    line
}

fn describe_lines(g: &described::DescribedGroup) -> String {
    if g.error_code != 0 {
        return format!("{} {:?}", error_name(g.error_code), g.error_message);
    }
    let mut line = format!(
        "{} epoch={} target={} {}",
        g.group_state,
        g.group_epoch,
        g.assignment_epoch,
        g.assignor_name.as_deref().unwrap_or("null")
    );
    let topology = g.topology.as_ref().unwrap();
    for s in topology.subtopologies.iter().flatten() {
        let names = |topics: &[described::TopicInfo]| {
            let names = topics
                .iter()
                .map(|t| format!("{}/{}", t.name, t.partitions));
            names.collect::<Vec<_>>().join(" ")
        };
        let _ = write!(
            line,
            "\n  {}: {:?} writes {:?} reads [{}] keeps [{}]",
            s.subtopology_id,
            s.source_topics,
            s.repartition_sink_topics,
            names(&s.repartition_source_topics),
            names(&s.state_changelog_topics)
        );
    }
    for m in &g.members {
        let _ = write!(
            line,
            "\n  {} epoch={} process={} active=[{}] standby=[{}] target=[{}|{}]",
            m.member_id,
            m.member_epoch,
            m.process_id,
            lists!(m.assignment.active_tasks),
            lists!(m.assignment.standby_tasks),
            lists!(m.target_assignment.active_tasks),
            lists!(m.target_assignment.standby_tasks)
        );
        if let Some(rack) = &m.rack_id {
            let _ = write!(line, " rack={rack}");
        }
    }
    if g.topology_description_status != 0 {
        let subtopologies = g.topology_description.iter().flat_map(|d| &d.subtopologies);
        let nodes = subtopologies
            .flat_map(|s| &s.nodes)
            .map(|node| node.name.as_str());
        let nodes = nodes.collect::<Vec<_>>().join(" ");
        let _ = write!(
            line,
            "\n  description {}: {nodes}",
            g.topology_description_status
        );
    }
    line
}
