//! Tests that no request and no log content makes the coordinator panic.

use bytes::Bytes;
use milena_base::{ErrorCode, Prng, Uuid};
use milena_group::{GroupConfig, KeyValue, Payload, StateTaskResults};
use milena_protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use milena_protocol::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use milena_protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use milena_protocol::streams_group_heartbeat_request as streams;
use milena_protocol::sync_group_request::SyncGroupRequestAssignment;
use milena_protocol::{
    AlterShareGroupOffsetsRequest, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest,
    DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, DescribeGroupsRequest,
    DescribeShareGroupOffsetsRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, Message, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, Str, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest, SyncGroupRequest,
};
use milena_testkit::{Arbitrary, for_each_seed};

use crate::records::kafka_record;
use crate::world::{GroupRequest, GroupResponse, Output, World};

/// The longest string that a request can hold.
const STRING_BYTES_MAX: usize = 32_767;

#[test]
fn random_requests_get_a_response_in_their_version() {
    let mut responses = 0;
    for_each_seed(40, |seed| {
        let mut prng = Prng::new(seed);
        let config = GroupConfig {
            initial_rebalance_delay_ms: 0,
            ..GroupConfig::default()
        };
        let mut world = World::new(config, 2, seed);
        world.topics.create("t", 1, 1);
        world.elect(0);
        world.elect(1);
        let mut fuzzer = Fuzzer {
            prng: &mut prng,
            members: Vec::new(),
        };
        for _ in 0..300 {
            let (version, request) = fuzzer.request();
            let (_, mut outputs) = world.request(version, "c", request);
            while let Some(Output::Task(task)) =
                outputs.pop_if(|output| matches!(output, Output::Task(_)))
            {
                let fails = fuzzer.prng.chance(1, 4);
                let result = if fails {
                    Err(ErrorCode::CoordinatorNotAvailable)
                } else {
                    Ok(None)
                };
                let results = task
                    .partitions
                    .iter()
                    .map(|(partition, _)| (*partition, result));
                outputs.extend(world.deliver_results(StateTaskResults {
                    task_id: task.id,
                    results: results.collect(),
                }));
            }
            fuzzer.observe(&outputs);
            responses += encode_responses(version, outputs);
            let later = world.advance(fuzzer.prng.below(2_000));
            fuzzer.observe(&later);
        }
    });
    assert!(responses > 1000);
}

/// Checks that each immediate response can be encoded in the request's version.
fn encode_responses(version: i16, outputs: Vec<Output>) -> usize {
    let mut responses = 0;
    let last = outputs.into_iter().rev().find_map(|output| match output {
        Output::Reply(_, response) => Some(response),
        _ => None,
    });
    if let Some(response) = last {
        let bytes = match response {
            // This request may have completed other requests, which have their own versions.
            GroupResponse::JoinGroup(_) | GroupResponse::SyncGroup(_) => return 1,
            GroupResponse::Heartbeat(r) => r.to_bytes(version),
            GroupResponse::LeaveGroup(r) => r.to_bytes(version),
            GroupResponse::OffsetCommit(r) => r.to_bytes(version),
            GroupResponse::OffsetFetch(r) => r.to_bytes(version),
            GroupResponse::OffsetDelete(r) => r.to_bytes(version),
            GroupResponse::ListGroups(r) => r.to_bytes(version),
            GroupResponse::DescribeGroups(r) => r.to_bytes(version),
            GroupResponse::DeleteGroups(r) => r.to_bytes(version),
            GroupResponse::ConsumerGroupHeartbeat(r) => r.to_bytes(version),
            GroupResponse::ConsumerGroupDescribe(r) => r.to_bytes(version),
            GroupResponse::TxnOffsetCommit(r) => r.to_bytes(version),
            GroupResponse::ShareGroupHeartbeat(r) => r.to_bytes(version),
            GroupResponse::ShareGroupDescribe(r) => r.to_bytes(version),
            GroupResponse::DescribeShareGroupOffsets(r) => r.to_bytes(version),
            GroupResponse::AlterShareGroupOffsets(r) => r.to_bytes(version),
            GroupResponse::DeleteShareGroupOffsets(r) => r.to_bytes(version),
            GroupResponse::StreamsGroupHeartbeat(r) => r.response.to_bytes(version),
            GroupResponse::StreamsGroupDescribe(r) => r.to_bytes(version),
            GroupResponse::StreamsGroupTopologyDescriptionUpdate(r) => r.to_bytes(version),
        };
        bytes.expect("an answer can be encoded");
        responses += 1;
    }
    responses
}

struct Fuzzer<'a> {
    prng: &'a mut Prng,
    members: Vec<Str>,
}

impl Fuzzer<'_> {
    fn observe(&mut self, outputs: &[Output]) {
        for output in outputs {
            match output {
                Output::Reply(_, GroupResponse::JoinGroup(response)) => {
                    self.members.push(response.member_id.clone());
                }
                Output::Reply(_, GroupResponse::ConsumerGroupHeartbeat(response)) => {
                    self.members.extend(response.member_id.clone());
                }
                Output::Reply(_, GroupResponse::ShareGroupHeartbeat(response)) => {
                    self.members.extend(response.member_id.clone());
                }
                Output::Reply(_, GroupResponse::StreamsGroupHeartbeat(heartbeat)) => {
                    self.members.push(heartbeat.response.member_id.clone());
                }
                _ => {}
            }
        }
    }

    fn text(&mut self) -> Str {
        match self.prng.below(4) {
            0 => Str::EMPTY,
            1 => Str::from(self.prng.text(6)),
            _ => "g".into(),
        }
    }

    fn member(&mut self) -> Str {
        if self.members.is_empty() || self.prng.chance(1, 4) {
            self.text()
        } else {
            self.prng.pick(&self.members).clone()
        }
    }

    fn instance(&mut self) -> Option<Str> {
        self.prng.chance(1, 3).then(|| Str::from(self.prng.text(1)))
    }

    fn number(&mut self) -> i32 {
        match self.prng.below(6) {
            0 => i32::MIN,
            1 => i32::MAX,
            2 => -1,
            _ => self.prng.below(5) as i32,
        }
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.prng.below(4)).map(|_| item(self)).collect()
    }

    fn version(&mut self, first: i16, last: i16) -> i16 {
        first + self.prng.below((last - first + 1) as u64) as i16
    }

    fn request(&mut self) -> (i16, GroupRequest) {
        match self.prng.below(30) {
            0..=2 => (self.version(0, 9), self.join().into()),
            3 => (self.version(0, 5), self.sync().into()),
            4 => (
                self.version(0, 4),
                HeartbeatRequest {
                    group_id: self.text(),
                    generation_id: self.number(),
                    member_id: self.member(),
                    group_instance_id: self.instance(),
                }
                .into(),
            ),
            5 => (
                self.version(0, 5),
                LeaveGroupRequest {
                    group_id: self.text(),
                    member_id: self.member(),
                    members: self.list(|n| MemberIdentity {
                        member_id: n.member(),
                        group_instance_id: n.instance(),
                        reason: n.instance(),
                    }),
                }
                .into(),
            ),
            6 => (self.version(2, 10), self.commit().into()),
            7 => {
                let version = self.version(1, 10);
                (version, self.fetch(version).into())
            }
            8 => (0, self.offset_delete().into()),
            9 => (
                self.version(0, 5),
                ListGroupsRequest {
                    states_filter: self.list(Self::text),
                    types_filter: self.list(Self::text),
                }
                .into(),
            ),
            10 => (
                self.version(0, 6),
                DescribeGroupsRequest {
                    groups: self.list(Self::text),
                    ..Default::default()
                }
                .into(),
            ),
            11..=14 => (self.version(0, 1), self.consumer_heartbeat().into()),
            15 => (self.version(0, 1), self.consumer_describe().into()),
            16..=20 => self.share(),
            21..=28 => self.streams(),
            _ => (
                self.version(0, 3),
                DeleteGroupsRequest {
                    groups_names: self.list(Self::text),
                }
                .into(),
            ),
        }
    }

    /// Usually a separate group, because a group of another type is never converted.
    fn share_group(&mut self) -> Str {
        if self.prng.chance(1, 5) {
            self.text()
        } else {
            "s".into()
        }
    }

    fn share(&mut self) -> (i16, GroupRequest) {
        let group_id = self.share_group();
        let names = |n: &mut Self| {
            if n.prng.chance(3, 4) {
                "t".into()
            } else {
                n.text()
            }
        };
        let request: GroupRequest = match self.prng.below(8) {
            0 => ShareGroupDescribeRequest {
                group_ids: vec![group_id, self.text()],
                ..Default::default()
            }
            .into(),
            1 => {
                let topics = self.prng.chance(1, 2).then(|| {
                    self.list(|n| DescribeShareGroupOffsetsRequestTopic {
                        topic_name: names(n),
                        partitions: n.list(Self::number),
                    })
                });
                let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics }];
                DescribeShareGroupOffsetsRequest { groups }.into()
            }
            2 => {
                let topics = self.list(|n| AlterShareGroupOffsetsRequestTopic {
                    topic_name: names(n),
                    partitions: n.list(|n| AlterShareGroupOffsetsRequestPartition {
                        partition_index: n.number(),
                        start_offset: n.number().into(),
                    }),
                });
                AlterShareGroupOffsetsRequest { group_id, topics }.into()
            }
            3 => {
                let topics = self.list(|n| DeleteShareGroupOffsetsRequestTopic {
                    topic_name: names(n),
                });
                DeleteShareGroupOffsetsRequest { group_id, topics }.into()
            }
            _ => ShareGroupHeartbeatRequest {
                group_id,
                member_id: self.member(),
                member_epoch: if self.prng.chance(1, 2) {
                    0
                } else {
                    self.number()
                },
                rack_id: self.instance(),
                subscribed_topic_names: self.prng.chance(3, 4).then(|| self.list(names)),
            }
            .into(),
        };
        let version = match request {
            GroupRequest::ShareGroupDescribe(_) | GroupRequest::ShareGroupHeartbeat(_) => 1,
            _ => 0,
        };
        (version, request)
    }

    /// About half of the generated topologies are inconsistent.
    fn streams(&mut self) -> (i16, GroupRequest) {
        let group_id = if self.prng.chance(1, 5) {
            self.text()
        } else {
            "w".into()
        };
        let is_joining = self.prng.chance(1, 2);
        let request: GroupRequest = match self.prng.below(8) {
            0 => StreamsGroupDescribeRequest {
                group_ids: vec![group_id, self.text()],
                include_topology_description: true,
                ..Default::default()
            }
            .into(),
            1 => StreamsGroupTopologyDescriptionUpdateRequest {
                group_id,
                member_id: self.member(),
                topology_epoch: self.prng.below(2) as i32,
                ..Default::default()
            }
            .into(),
            _ => StreamsGroupHeartbeatRequest {
                group_id,
                member_id: self.member(),
                member_epoch: if is_joining { 0 } else { self.number() },
                instance_id: self.instance(),
                rebalance_timeout_ms: self.number(),
                topology: is_joining.then(|| self.topology()),
                active_tasks: self.prng.chance(3, 4).then(|| self.tasks(is_joining)),
                standby_tasks: self.prng.chance(3, 4).then(|| self.tasks(is_joining)),
                warmup_tasks: self.prng.chance(3, 4).then(|| self.tasks(is_joining)),
                process_id: self.instance(),
                ..Default::default()
            }
            .into(),
        };
        let version = match request {
            GroupRequest::StreamsGroupTopologyDescriptionUpdate(_) => 0,
            _ => 1,
        };
        (version, request)
    }

    fn tasks(&mut self, empty: bool) -> Vec<streams::TaskIds> {
        let all = self.list(|n| streams::TaskIds {
            subtopology_id: n.subtopology(),
            partitions: n.list(Self::number),
        });
        all.into_iter().filter(|_| !empty).collect()
    }

    fn subtopology(&mut self) -> Str {
        ["0", "1"][self.prng.below(2) as usize].into()
    }

    fn topology(&mut self) -> streams::Topology {
        let topic = |n: &mut Self| {
            if n.prng.chance(3, 4) {
                ["t", "u", "r"][n.prng.below(3) as usize].into()
            } else {
                n.text()
            }
        };
        let info = |n: &mut Self| streams::TopicInfo {
            name: topic(n),
            partitions: if n.prng.chance(3, 4) { 0 } else { n.number() },
            ..Default::default()
        };
        streams::Topology {
            epoch: self.prng.below(2) as i32,
            subtopologies: self.list(|n| streams::Subtopology {
                subtopology_id: n.subtopology(),
                source_topics: n.list(topic),
                repartition_sink_topics: n.list(topic),
                repartition_source_topics: n.list(info),
                state_changelog_topics: n.list(info),
                copartition_groups: n.list(|n| streams::CopartitionGroup {
                    source_topics: n.list(|n| n.prng.below(3) as i16 - 1),
                    ..Default::default()
                }),
                ..Default::default()
            }),
        }
    }

    fn offset_delete(&mut self) -> OffsetDeleteRequest {
        OffsetDeleteRequest {
            group_id: self.text(),
            topics: self.list(|n| OffsetDeleteRequestTopic {
                name: n.text(),
                partitions: n.list(|n| OffsetDeleteRequestPartition {
                    partition_index: n.number(),
                }),
            }),
        }
    }

    fn consumer_describe(&mut self) -> ConsumerGroupDescribeRequest {
        ConsumerGroupDescribeRequest {
            group_ids: self.list(Self::text),
            include_authorized_operations: false,
        }
    }

    fn consumer_heartbeat(&mut self) -> ConsumerGroupHeartbeatRequest {
        let is_joining = self.prng.chance(1, 2);
        let names = |n: &mut Self| {
            if n.prng.chance(1, 2) {
                "t".into()
            } else {
                n.text()
            }
        };
        ConsumerGroupHeartbeatRequest {
            group_id: self.text(),
            member_id: self.member(),
            member_epoch: if is_joining { 0 } else { self.number() },
            instance_id: self.instance(),
            rack_id: self.instance(),
            rebalance_timeout_ms: self.number(),
            subscribed_topic_names: self.prng.chance(1, 2).then(|| self.list(names)),
            subscribed_topic_regex: self.prng.chance(1, 3).then(|| self.text()),
            server_assignor: self.prng.chance(1, 4).then(|| "range".into()),
            topic_partitions: if is_joining {
                Some(Vec::new())
            } else {
                self.prng.chance(1, 2).then(|| {
                    self.list(|n| TopicPartitions {
                        topic_id: Uuid::from_parts(0, n.prng.below(3)),
                        partitions: n.list(Self::number),
                    })
                })
            },
        }
    }

    fn join(&mut self) -> JoinGroupRequest {
        JoinGroupRequest {
            group_id: self.text(),
            session_timeout_ms: if self.prng.chance(3, 4) {
                6000
            } else {
                self.number()
            },
            rebalance_timeout_ms: self.number(),
            member_id: self.member(),
            group_instance_id: self.instance(),
            protocol_type: if self.prng.chance(3, 4) {
                "consumer".into()
            } else {
                self.text()
            },
            // The same name may come twice, and metadata may be any bytes.
            protocols: self.list(|n| JoinGroupRequestProtocol {
                name: Str::from(n.prng.text(1)),
                metadata: n.prng.bytes(12).into(),
            }),
            reason: self.instance(),
        }
    }

    fn sync(&mut self) -> SyncGroupRequest {
        SyncGroupRequest {
            group_id: self.text(),
            generation_id: self.number(),
            member_id: self.member(),
            group_instance_id: self.instance(),
            protocol_type: self.instance(),
            protocol_name: self.instance(),
            assignments: self.list(|n| SyncGroupRequestAssignment {
                member_id: n.member(),
                assignment: n.prng.bytes(9).into(),
            }),
        }
    }

    fn commit(&mut self) -> OffsetCommitRequest {
        OffsetCommitRequest {
            group_id: self.text(),
            generation_id_or_member_epoch: self.number(),
            member_id: self.member(),
            group_instance_id: self.instance(),
            retention_time_ms: i64::from(self.number()),
            topics: self.list(|n| OffsetCommitRequestTopic {
                name: if n.prng.chance(1, 2) {
                    "t".into()
                } else {
                    n.text()
                },
                topic_id: Uuid::from_parts(0, n.prng.below(3)),
                partitions: n.list(|n| OffsetCommitRequestPartition {
                    partition_index: n.number(),
                    committed_offset: i64::from(n.number()),
                    committed_leader_epoch: n.number(),
                    committed_metadata: n.instance(),
                }),
            }),
        }
    }

    fn fetch(&mut self, version: i16) -> OffsetFetchRequest {
        if version < 8 {
            return OffsetFetchRequest {
                group_id: self.text(),
                topics: None,
                require_stable: version == 7,
                ..Default::default()
            };
        }
        OffsetFetchRequest {
            require_stable: self.prng.chance(1, 2),
            groups: self.list(|n| OffsetFetchRequestGroup {
                group_id: n.text(),
                member_id: n.instance(),
                member_epoch: n.number(),
                topics: n.prng.chance(1, 2).then(|| {
                    n.list(|n| OffsetFetchRequestTopics {
                        name: n.text(),
                        topic_id: Uuid::from_parts(0, n.prng.below(3)),
                        partition_indexes: n.list(Self::number),
                    })
                }),
            }),
            ..Default::default()
        }
    }
}

/// A client id of maximum length still yields a member id that fits in responses and records.
#[test]
fn the_longest_client_id_can_be_a_member() {
    let config = GroupConfig {
        initial_rebalance_delay_ms: 0,
        ..GroupConfig::default()
    };
    let mut world = World::new(config, 1, 1);
    world.elect(0);
    for client in [
        "c".repeat(STRING_BYTES_MAX),
        "é".repeat(STRING_BYTES_MAX / 2),
    ] {
        let group_id = Str::copy(&client);
        let request = JoinGroupRequest {
            group_id: group_id.clone(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "range".into(),
                metadata: Bytes::from_static(b"x"),
            }],
            ..Default::default()
        };
        let (_, outputs) = world.request(3, &client, request);
        let joined = outputs.iter().find_map(|output| match output {
            Output::Reply(_, GroupResponse::JoinGroup(response)) => Some(response.clone()),
            _ => None,
        });
        let joined = joined.expect("the first member is alone");
        assert!(joined.to_bytes(3).is_ok());
        let request = SyncGroupRequest {
            group_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            ..Default::default()
        };
        let before = world.logs.log_end(0);
        let (_, outputs) = world.request(3, &client, request);
        assert_eq!(world.logs.log_end(0), before + 1);
        let Some(Output::Reply(_, GroupResponse::SyncGroup(response))) = outputs.last() else {
            panic!("the sync is answered at once");
        };
        assert_eq!(response.error_code, 0);
    }
}

/// Loading a truncated or bit-flipped record of any type succeeds or fails, but never panics.
#[test]
fn corrupt_records_load_or_are_rejected() {
    let kinds = [
        "offset topic=t offset=5 id=7",
        "offset topic=t tombstone=true",
        "classic members=a,b,c since=7",
        "consumer",
        "consumer_member",
        "share",
        "streams",
    ];
    let (mut loaded, mut rejected) = (0, 0);
    for kind in kinds {
        let command = milena_testkit::Command::parse(&format!("written {kind}"));
        let intact = kafka_record(&command.word::<String>(0), &command);
        for corrupt in corruptions(&intact) {
            let mut world = World::new(GroupConfig::default(), 1, 1);
            world.logs.write(0, -1, Payload::Data(corrupt));
            world.elect(0);
            match world.coordinator.runtime().peek(0) {
                Some(_) => loaded += 1,
                None => rejected += 1,
            }
            world.advance(700_000);
        }
    }
    assert!(
        loaded > 50 && rejected > 50,
        "{loaded} loaded, {rejected} refused"
    );
}

fn corruptions(intact: &KeyValue) -> Vec<KeyValue> {
    let mut all = vec![intact.clone()];
    for length in 0..intact.key.len() {
        let key = intact.key.slice(..length);
        all.push(KeyValue {
            key,
            value: intact.value.clone(),
        });
    }
    if let Some(value) = &intact.value {
        for length in 0..value.len() {
            let value = Some(value.slice(..length));
            all.push(KeyValue {
                key: intact.key.clone(),
                value,
            });
        }
        for bit in 0..value.len() * 8 {
            let mut flipped = value.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let value = Some(flipped.into());
            all.push(KeyValue {
                key: intact.key.clone(),
                value,
            });
        }
    }
    all
}
