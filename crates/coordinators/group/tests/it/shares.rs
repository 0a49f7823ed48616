//! Runs the share group transcripts in `tests/transcripts/share`. `store` completes the last request to the share
//! coordinator.
//!
//! `t[0, 1]+u[0]` lists partitions by topic, and a number instead of a name is a topic id. `2<0` is a member epoch and
//! the previous one.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_base::{ErrorCode, TopicIdPartition, Uuid};
use milena_group::{GroupConfig, ShareProgress, StateOperation, StateTask, StateTaskResults};
use milena_protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use milena_protocol::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use milena_protocol::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use milena_protocol::share_group_state_partition_metadata_value::TopicPartitionsInfo;
use milena_protocol::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, GroupCoordinatorKey, GroupCoordinatorValue,
    ListGroupsRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, Str,
};
use milena_testkit::{Command, check_each};

use crate::print::{MemberNames, error_name};
use crate::world::{GroupRequest, GroupResponse, Output, World};

#[test]
fn share_group_transcripts() {
    check_each("share", || {
        let mut runner = TranscriptRunner {
            world: World::new(GroupConfig::default(), 1, 1),
            names: MemberNames::default(),
            task: None,
        };
        move |line| runner.run_line(line)
    });
}

struct TranscriptRunner {
    world: World,
    names: MemberNames,
    task: Option<StateTask>,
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
            "tick" => world.advance_clock(command.millis(&command.word::<String>(0))),
            "topic" => {
                world.topic_changed(&command.word::<String>(0), command.word(1), command.word(2))
            }
            "refuse" => {
                world.set_append_error(&command.word::<String>(0));
                Vec::new()
            }
            "topic_deleted" => world.topic_deleted(&command.word::<String>(0)),
            "store" => match self.task.take() {
                Some(task) => world.deliver_results(task_results(&command, &task)),
                None => return "it was asked nothing".into(),
            },
            _ => world.request(1, "c", parse_request(&command)).1,
        };
        let lines: Vec<String> = outputs
            .into_iter()
            .map(|output| self.format_output(output))
            .collect();
        lines.join("\n")
    }

    fn format_output(&mut self, output: Output) -> String {
        match output {
            Output::Appended(record) => format!("write {}", self.names.format_record(&record)),
            Output::Reply(_, response) => self.names.format_response(&response),
            Output::Loading(_) => "load".into(),
            Output::Task(task) => {
                let mut line = format!("ask the store for {}:", task.group);
                for (partition, operation) in &task.partitions {
                    let partition = format!(
                        "{}-{}",
                        topic_number(partition.topic_id),
                        partition.partition
                    );
                    let _ = match operation {
                        StateOperation::Initialize {
                            state_epoch,
                            start_offset,
                        } => write!(line, " {partition} from {start_offset} in {state_epoch}"),
                        StateOperation::Delete => write!(line, " {partition} deleted"),
                        StateOperation::ReadOffsetAndLag => write!(line, " {partition}?"),
                    };
                }
                self.task = Some(task);
                line
            }
            Output::Rejected(record) => format!("refused {}", self.names.format_record(&record)),
            _ => unreachable!("there are no transactions"),
        }
    }
}

fn topic_number(id: Uuid) -> u8 {
    id.0[15]
}

/// With `fail=1-0`, that partition times out.
fn task_results(command: &Command, task: &StateTask) -> StateTaskResults {
    let failed: String = command.find("fail").unwrap_or_default();
    let result = |(partition, operation): &(TopicIdPartition, StateOperation)| {
        let progress = ShareProgress {
            start_offset: 5,
            leader_epoch: 1,
            lag: 7,
        };
        let failed = format!(
            "{}-{}",
            topic_number(partition.topic_id),
            partition.partition
        ) == failed;
        let result = if failed {
            Err(ErrorCode::CoordinatorNotAvailable)
        } else {
            Ok((*operation == StateOperation::ReadOffsetAndLag).then_some(progress))
        };
        (*partition, result)
    };
    StateTaskResults {
        task_id: task.id,
        results: task
            .partitions
            .iter()
            .map(result)
            .collect::<BTreeMap<_, _>>(),
    }
}

fn parse_request(command: &Command) -> GroupRequest {
    let group_id: Str = command.find::<String>("group").unwrap_or("g".into()).into();
    let names = |key| -> Vec<Str> {
        command
            .list::<String>(key)
            .into_iter()
            .map(Str::from)
            .collect()
    };
    match command.name() {
        "beat" | "leave" => {
            let is_leaving = command.name() == "leave";
            ShareGroupHeartbeatRequest {
                group_id,
                member_id: command.word::<String>(0).into(),
                member_epoch: if is_leaving { -1 } else { command.get("epoch") },
                subscribed_topic_names: Some(names("topics")).filter(|names| !names.is_empty()),
                ..Default::default()
            }
            .into()
        }
        "describe" => ShareGroupDescribeRequest {
            group_ids: vec![group_id],
            ..Default::default()
        }
        .into(),
        "offsets" => {
            let topics = names("topics").into_iter();
            let topics = topics.map(|topic_name| DescribeShareGroupOffsetsRequestTopic {
                topic_name,
                partitions: vec![0],
            });
            let topics = Some(topics.collect::<Vec<_>>()).filter(|topics| !topics.is_empty());
            let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics }];
            DescribeShareGroupOffsetsRequest { groups }.into()
        }
        "alter" => {
            let partitions = command.list("offsets").into_iter().enumerate();
            let partitions =
                partitions.map(
                    |(at, start_offset)| AlterShareGroupOffsetsRequestPartition {
                        partition_index: at as i32,
                        start_offset,
                    },
                );
            let topics = vec![AlterShareGroupOffsetsRequestTopic {
                topic_name: command.word::<String>(0).into(),
                partitions: partitions.collect(),
            }];
            AlterShareGroupOffsetsRequest { group_id, topics }.into()
        }
        "forget" => {
            let topics = vec![DeleteShareGroupOffsetsRequestTopic {
                topic_name: command.word::<String>(0).into(),
            }];
            DeleteShareGroupOffsetsRequest { group_id, topics }.into()
        }
        "delete" => DeleteGroupsRequest {
            groups_names: vec![group_id],
        }
        .into(),
        "list" => ListGroupsRequest {
            types_filter: names("types"),
            include_rebalances: command.find("rebalances").unwrap_or(false),
            ..Default::default()
        }
        .into(),
        other => panic!("no such command: {other}"),
    }
}

/// A record of a share group as one line.
pub fn format_record(
    key: &GroupCoordinatorKey,
    value: Option<&GroupCoordinatorValue>,
) -> Option<String> {
    use GroupCoordinatorKey as Key;
    use GroupCoordinatorValue as Value;
    let label = match key {
        Key::ShareGroupMetadata(k) => format!("epoch {}", k.group_id),
        Key::ShareGroupMemberMetadata(k) => format!("member {} {}", k.group_id, k.member_id),
        Key::ShareGroupTargetAssignmentMetadata(k) => format!("target_epoch {}", k.group_id),
        Key::ShareGroupTargetAssignmentMember(k) => {
            format!("target {} {}", k.group_id, k.member_id)
        }
        Key::ShareGroupCurrentMemberAssignment(k) => {
            format!("current {} {}", k.group_id, k.member_id)
        }
        Key::ShareGroupStatePartitionMetadata(k) => format!("topics {}", k.group_id),
        _ => return None,
    };
    let format_topics = |topics: &[TopicPartitionsInfo]| {
        let label = |t: &TopicPartitionsInfo| format!("{}{:?}", t.topic_name, t.partitions);
        topics.iter().map(label).collect::<Vec<_>>().join("+")
    };
    let value = match value {
        None => "tombstone".into(),
        Some(Value::ShareGroupMetadata(v)) => v.epoch.to_string(),
        Some(Value::ShareGroupMemberMetadata(v)) => format!(
            "client={}{} topics={:?}",
            v.client_id, v.client_host, v.subscribed_topic_names
        ),
        Some(Value::ShareGroupTargetAssignmentMetadata(v)) => {
            format!("{} at={}", v.assignment_epoch, v.assignment_timestamp)
        }
        Some(Value::ShareGroupTargetAssignmentMember(v)) => {
            let topics = v.topic_partitions.iter();
            let topics = topics.map(|t| format!("{}{:?}", topic_number(t.topic_id), t.partitions));
            topics.collect::<Vec<_>>().join("+")
        }
        Some(Value::ShareGroupCurrentMemberAssignment(v)) => {
            let topics = v.assigned_partitions.iter();
            let topics = topics.map(|t| format!("{}{:?}", topic_number(t.topic_id), t.partitions));
            let topics = topics.collect::<Vec<_>>().join("+");
            format!("{}<{} {topics}", v.member_epoch, v.previous_member_epoch)
        }
        Some(Value::ShareGroupStatePartitionMetadata(v)) => {
            let deleting = v.deleting_topics.iter().map(|t| t.topic_name.to_string());
            format!(
                "initializing={} initialized={} deleting={}",
                format_topics(&v.initializing_topics),
                format_topics(&v.initialized_topics),
                deleting.collect::<Vec<_>>().join("+")
            )
        }
        Some(_) => return None,
    };
    Some(format!("{label} {value}"))
}

fn format_heartbeat(r: &milena_protocol::ShareGroupHeartbeatResponse) -> String {
    let assigned = r.assignment.as_ref().map(|assignment| {
        let topics = assignment.topic_partitions.iter();
        let topics = topics.map(|t| format!("{}{:?}", topic_number(t.topic_id), t.partitions));
        topics.collect::<Vec<_>>().join("+")
    });
    let assigned = assigned.map_or(String::new(), |all| format!(" assigned={all}"));
    let interval_hint = if (1..5_000).contains(&r.heartbeat_interval_ms) {
        " soon"
    } else {
        ""
    };
    format!("epoch={}{assigned}{interval_hint}", r.member_epoch)
}

/// Formats a share group response as one line.
pub fn format_response(response: &GroupResponse) -> String {
    match response {
        GroupResponse::ShareGroupHeartbeat(r) if r.error_code != 0 => {
            format!("{}: {:?}", error_name(r.error_code), r.error_message)
        }
        GroupResponse::ShareGroupHeartbeat(r) => format_heartbeat(r),
        GroupResponse::ShareGroupDescribe(r) => {
            let g = &r.groups[0];
            let members: Vec<String> = g
                .members
                .iter()
                .map(|m| {
                    let topics = m.assignment.topic_partitions.iter();
                    let topics = topics.map(|t| format!("{}{:?}", t.topic_name, t.partitions));
                    format!("{} {}", m.member_id, topics.collect::<Vec<_>>().join("+"))
                })
                .collect();
            format!(
                "{} {} {} epoch={} target={} [{}]",
                error_name(g.error_code),
                g.group_state,
                g.assignor_name,
                g.group_epoch,
                g.assignment_epoch,
                members.join(", ")
            )
        }
        GroupResponse::DescribeShareGroupOffsets(r) => {
            let g = &r.groups[0];
            let mut line = format!("{} ", error_name(g.error_code));
            for t in &g.topics {
                for p in &t.partitions {
                    let _ = write!(
                        line,
                        "{}-{}={} lag={} {} ",
                        t.topic_name,
                        p.partition_index,
                        p.start_offset,
                        p.lag,
                        error_name(p.error_code)
                    );
                }
            }
            line.trim_end().into()
        }
        GroupResponse::AlterShareGroupOffsets(r) => {
            let partitions = r.responses.iter().flat_map(|t| {
                let partitions = t.partitions.iter();
                partitions.map(|p| {
                    format!(
                        " {}-{}={}",
                        t.topic_name,
                        p.partition_index,
                        error_name(p.error_code)
                    )
                })
            });
            error_name(r.error_code).to_string() + &partitions.collect::<String>()
        }
        GroupResponse::DeleteShareGroupOffsets(r) => {
            let topics = r.responses.iter();
            let topics = topics.map(|t| format!(" {}={}", t.topic_name, error_name(t.error_code)));
            error_name(r.error_code).to_string() + &topics.collect::<String>()
        }
        _ => unreachable!("about another kind of group"),
    }
}
