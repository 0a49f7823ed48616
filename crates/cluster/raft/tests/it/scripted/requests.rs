//! The requests of a transcript. Fields that a command omits are valid.

use milena_base::Uuid;
use milena_protocol::*;
use milena_raft::{METADATA_TOPIC, RaftRequest};
use milena_testkit::Command;

use super::{directory, has, position};

struct Fields<'a> {
    command: &'a Command,
    cluster: Option<Str>,
    topic: Str,
    partition: i32,
    /// The sender, or the voter that is changed.
    node: i32,
    directory: Uuid,
    epoch: i32,
    listener: Str,
    host: Str,
}

/// Returns the request and its latest version.
pub fn parse(command: &Command, epoch: i32) -> (RaftRequest, i16) {
    let text = |key, default: &str| Str::from(command.find(key).unwrap_or(default.to_owned()));
    let node = command.find("from").or(command.find("id")).unwrap_or(2);
    let fields = Fields {
        command,
        cluster: Some(text("cluster", "cluster")),
        topic: text("topic", METADATA_TOPIC),
        partition: command.find("partition").unwrap_or(0),
        node,
        directory: directory(command.find("dir").unwrap_or(node)),
        epoch: command.find("epoch").unwrap_or(epoch),
        listener: text("listener", "CONTROLLER"),
        host: text("host", &format!("n{node}")),
    };
    match command.name() {
        "vote" | "pre-vote" => (fields.vote(), 2),
        "begin" => (fields.begin(), 1),
        "end" => (fields.end(), 1),
        "fetch" => (fields.fetch(), 18),
        "fetch-snapshot" => (fields.fetch_snapshot(), 1),
        "describe" => (fields.describe(), 2),
        "add-voter" => (fields.add_voter(), 1),
        "remove-voter" => (fields.remove_voter(), 0),
        "update-voter" => (fields.update_voter(), 0),
        other => panic!("no command {other}"),
    }
}

impl Fields<'_> {
    fn vote(self) -> RaftRequest {
        let last = position(self.command, "last").unwrap_or_default();
        let partition = vote_request::PartitionData {
            partition_index: self.partition,
            replica_epoch: self.epoch,
            replica_id: self.node,
            replica_directory_id: self.directory,
            voter_directory_id: directory(self.command.find("to_dir").unwrap_or(1)),
            last_offset_epoch: last.epoch.0,
            last_offset: last.offset.0,
            pre_vote: self.command.name() == "pre-vote",
        };
        RaftRequest::Vote(VoteRequest {
            cluster_id: self.cluster,
            voter_id: self.command.find("to").unwrap_or(1),
            topics: vec![vote_request::TopicData {
                topic_name: self.topic,
                partitions: vec![partition],
            }],
        })
    }

    fn begin(self) -> RaftRequest {
        use begin_quorum_epoch_request::{LeaderEndpoint, PartitionData, TopicData};
        let partition = PartitionData {
            partition_index: self.partition,
            voter_directory_id: directory(self.command.find("to_dir").unwrap_or(1)),
            leader_id: self.node,
            leader_epoch: self.epoch,
        };
        RaftRequest::BeginQuorumEpoch(BeginQuorumEpochRequest {
            cluster_id: self.cluster,
            voter_id: 1,
            topics: vec![TopicData {
                topic_name: self.topic,
                partitions: vec![partition],
            }],
            leader_endpoints: vec![LeaderEndpoint {
                name: self.listener,
                host: self.host,
                port: 9093,
            }],
        })
    }

    fn end(self) -> RaftRequest {
        use end_quorum_epoch_request::{LeaderEndpoint, PartitionData, ReplicaInfo, TopicData};
        let dir = self.command.find("to_dir");
        let candidate = |id| ReplicaInfo {
            candidate_id: id,
            candidate_directory_id: directory(dir.unwrap_or(id)),
        };
        let candidates = self.command.list("candidates").into_iter();
        let partition = PartitionData {
            partition_index: self.partition,
            leader_id: self.node,
            leader_epoch: self.epoch,
            preferred_successors: self.command.list("successors"),
            preferred_candidates: candidates.map(candidate).collect(),
        };
        RaftRequest::EndQuorumEpoch(EndQuorumEpochRequest {
            cluster_id: self.cluster,
            topics: vec![TopicData {
                topic_name: self.topic,
                partitions: vec![partition],
            }],
            leader_endpoints: vec![LeaderEndpoint {
                name: self.listener,
                host: self.host,
                port: 9093,
            }],
        })
    }

    /// An `old` fetch has the topic's name instead of its id, and the replica's id at the top level.
    fn fetch(self) -> RaftRequest {
        let at = position(self.command, "at").unwrap_or_default();
        let mut topic = fetch_request::FetchTopic::default();
        topic.partitions.push(fetch_request::FetchPartition {
            partition: self.partition,
            current_leader_epoch: self.epoch,
            fetch_offset: at.offset.0,
            last_fetched_epoch: at.epoch.0,
            replica_directory_id: self.directory,
            high_watermark: self.command.find("hw").unwrap_or(i64::MAX),
            ..Default::default()
        });
        let mut request = FetchRequest {
            cluster_id: self.cluster,
            max_wait_ms: self.command.find("wait").unwrap_or(0),
            max_bytes: self.command.find("bytes").unwrap_or(i32::MAX),
            ..Default::default()
        };
        if has(self.command, "old") {
            request.replica_id = self.node;
            topic.topic = self.topic;
        } else {
            request.replica_state.replica_id = self.node;
            if *self.topic == *METADATA_TOPIC {
                topic.topic_id = Uuid::METADATA_TOPIC;
            }
        }
        request.topics.push(topic);
        RaftRequest::Fetch(request)
    }

    fn fetch_snapshot(self) -> RaftRequest {
        use fetch_snapshot_request::{PartitionSnapshot, SnapshotId, TopicSnapshot};
        let id = position(self.command, "snapshot").unwrap_or_default();
        let partition = PartitionSnapshot {
            partition: self.partition,
            current_leader_epoch: self.epoch,
            snapshot_id: SnapshotId {
                end_offset: id.offset.0,
                epoch: id.epoch.0,
            },
            position: self.command.find("position").unwrap_or(0),
            replica_directory_id: self.directory,
        };
        let partitions = vec![partition; self.command.find("partitions").unwrap_or(1)];
        RaftRequest::FetchSnapshot(FetchSnapshotRequest {
            cluster_id: self.cluster,
            replica_id: self.node,
            max_bytes: self.command.find("bytes").unwrap_or(i32::MAX),
            topics: vec![TopicSnapshot {
                name: self.topic,
                partitions,
            }],
        })
    }

    fn describe(self) -> RaftRequest {
        use describe_quorum_request::{PartitionData, TopicData};
        let partitions = vec![PartitionData {
            partition_index: self.partition,
        }];
        let topics = vec![TopicData {
            topic_name: self.topic,
            partitions,
        }];
        RaftRequest::DescribeQuorum(DescribeQuorumRequest { topics })
    }

    fn add_voter(self) -> RaftRequest {
        RaftRequest::AddRaftVoter(AddRaftVoterRequest {
            cluster_id: self.cluster,
            timeout_ms: 0,
            voter_id: self.node,
            voter_directory_id: self.directory,
            listeners: vec![add_raft_voter_request::Listener {
                name: self.listener,
                host: self.host,
                port: 9093,
            }],
            ack_when_committed: !has(self.command, "itself"),
        })
    }

    fn remove_voter(self) -> RaftRequest {
        RaftRequest::RemoveRaftVoter(RemoveRaftVoterRequest {
            cluster_id: self.cluster,
            voter_id: self.node,
            voter_directory_id: self.directory,
        })
    }

    fn update_voter(self) -> RaftRequest {
        use update_raft_voter_request::{KRaftVersionFeature, Listener};
        RaftRequest::UpdateRaftVoter(UpdateRaftVoterRequest {
            cluster_id: self.cluster,
            current_leader_epoch: self.epoch,
            voter_id: self.node,
            voter_directory_id: self.directory,
            listeners: vec![Listener {
                name: self.listener,
                host: self.host,
                port: 9093,
            }],
            kraft_version_feature: KRaftVersionFeature {
                min_supported_version: self.command.find("min").unwrap_or(0),
                max_supported_version: self.command.find("max").unwrap_or(1),
            },
        })
    }
}
