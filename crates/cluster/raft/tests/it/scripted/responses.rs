//! The responses of a transcript. By default, they have no error, and the leader and epoch that the replica knows.

use milena_base::{Epoch, ErrorCode, Offset};
use milena_protocol::*;
use milena_raft::{LeaderAndEpoch, OffsetAndEpoch, RaftRequest, RaftResponse};
use milena_records::{BatchBuilder, Codec, ControlType, NewRecord, ValidBatch, control_record_key};
use milena_testkit::Command;

use super::{has, position, setup};
use crate::messages::supports_reconfiguration;

struct Fields<'a> {
    command: &'a Command,
    error: i16,
    request_error: i16,
    leader: i32,
    epoch: i32,
    /// The leader's host.
    host: Option<Str>,
}

fn error_code(command: &Command, key: &str) -> i16 {
    let name = command.find(key).unwrap_or("NONE".to_owned());
    let mut codes = (0..200).filter_map(ErrorCode::from_code);
    codes.find(|code| code.name() == name).unwrap().code()
}

/// The responses of an election have the same fields in different types.
macro_rules! election_response {
    ($fields:ident, $response:ident, $module:ident $(, $name:ident: $value:expr)?) => {
        $response {
            error_code: $fields.request_error,
            topics: vec![$module::TopicData {
                topic_name: milena_raft::METADATA_TOPIC.into(),
                partitions: vec![$module::PartitionData {
                    partition_index: 0,
                    error_code: $fields.error,
                    leader_id: $fields.leader,
                    leader_epoch: $fields.epoch,
                    $($name: $value,)?
                }],
            }],
            node_endpoints: Vec::from_iter($fields.host.map(|host| $module::NodeEndpoint {
                node_id: $fields.leader,
                host,
                port: 9093,
            })),
        }
    };
}

pub fn parse(command: &Command, request: &RaftRequest, known: LeaderAndEpoch) -> RaftResponse {
    let fields = Fields {
        command,
        error: error_code(command, "error"),
        request_error: error_code(command, "request_error"),
        leader: command
            .find("leader")
            .unwrap_or(known.leader.map_or(-1, |id| id.0)),
        epoch: command.find("epoch").unwrap_or(known.epoch.0),
        host: command.find::<String>("host").map(Str::from),
    };
    let granted = has(command, "granted");
    match request {
        RaftRequest::Vote(_) => RaftResponse::Vote(
            election_response!(fields, VoteResponse, vote_response, vote_granted: granted),
        ),
        RaftRequest::BeginQuorumEpoch(_) => RaftResponse::BeginQuorumEpoch(election_response!(
            fields,
            BeginQuorumEpochResponse,
            begin_quorum_epoch_response
        )),
        RaftRequest::EndQuorumEpoch(_) => RaftResponse::EndQuorumEpoch(election_response!(
            fields,
            EndQuorumEpochResponse,
            end_quorum_epoch_response
        )),
        RaftRequest::Fetch(request) => fields.fetch(request.topics[0].partitions[0].fetch_offset),
        RaftRequest::FetchSnapshot(request) => fields.snapshot(&request.topics[0].partitions[0]),
        RaftRequest::AddRaftVoter(_) => RaftResponse::AddRaftVoter(AddRaftVoterResponse {
            error_code: fields.error,
            ..Default::default()
        }),
        RaftRequest::RemoveRaftVoter(_) => RaftResponse::RemoveRaftVoter(RemoveRaftVoterResponse {
            error_code: fields.error,
            ..Default::default()
        }),
        RaftRequest::UpdateRaftVoter(_) => fields.update_voter(),
        RaftRequest::ApiVersions(_) => fields.api_versions(),
        RaftRequest::DescribeQuorum(_) => panic!("only clients describe the quorum"),
    }
}

impl Fields<'_> {
    /// `batches` lists the epoch of each record. `voters` is a record with a voter set instead.
    fn records(&self, offset: i64) -> Records {
        let first = self.command.find("first").unwrap_or(offset);
        let value = self.command.find("value").unwrap_or("x".to_owned());
        let batches = match &self.command.list("voters")[..] {
            [] => setup::batches(first, &self.command.list("batches"), &value),
            ids => vec![voters_batch(ids, Offset(first), Epoch(self.epoch))],
        };
        Records::Bytes(batches.iter().flat_map(ValidBatch::to_bytes).collect())
    }

    fn fetch(self, offset: i64) -> RaftResponse {
        let mut partition = fetch_response::PartitionData {
            error_code: self.error,
            high_watermark: self.command.find("hw").unwrap_or(-1),
            records: Some(self.records(offset)),
            ..Default::default()
        };
        partition.current_leader.leader_id = self.leader;
        partition.current_leader.leader_epoch = self.epoch;
        if let Some(at) = position(self.command, "diverging") {
            partition.diverging_epoch.end_offset = at.offset.0;
            partition.diverging_epoch.epoch = at.epoch.0;
        }
        if let Some(id) = position(self.command, "snapshot") {
            partition.snapshot_id.end_offset = id.offset.0;
            partition.snapshot_id.epoch = id.epoch.0;
        }
        RaftResponse::Fetch(FetchResponse {
            error_code: self.request_error,
            responses: vec![fetch_response::FetchableTopicResponse {
                partitions: vec![partition],
                ..Default::default()
            }],
            node_endpoints: Vec::from_iter(self.host.map(|host| fetch_response::NodeEndpoint {
                node_id: self.leader,
                host,
                port: 9093,
                rack: None,
            })),
            ..Default::default()
        })
    }

    fn snapshot(self, requested: &fetch_snapshot_request::PartitionSnapshot) -> RaftResponse {
        use fetch_snapshot_response::{
            LeaderIdAndEpoch, PartitionSnapshot, SnapshotId, TopicSnapshot,
        };
        let id = OffsetAndEpoch::new(
            requested.snapshot_id.end_offset,
            requested.snapshot_id.epoch,
        );
        let whole = setup::snapshot(id, None);
        let mut piece = whole.slice(requested.position as usize..);
        piece.truncate(self.command.find("bytes").unwrap_or(usize::MAX));
        let id = position(self.command, "snapshot").unwrap_or(id);
        let partition = PartitionSnapshot {
            index: 0,
            error_code: self.error,
            snapshot_id: SnapshotId {
                end_offset: id.offset.0,
                epoch: id.epoch.0,
            },
            current_leader: LeaderIdAndEpoch {
                leader_id: self.leader,
                leader_epoch: self.epoch,
            },
            size: self.command.find("size").unwrap_or(whole.len() as i64),
            position: self.command.find("position").unwrap_or(requested.position),
            unaligned_records: Records::Bytes(piece),
        };
        RaftResponse::FetchSnapshot(FetchSnapshotResponse {
            error_code: self.request_error,
            topics: vec![TopicSnapshot {
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        })
    }

    fn update_voter(self) -> RaftResponse {
        RaftResponse::UpdateRaftVoter(UpdateRaftVoterResponse {
            error_code: self.error,
            current_leader: update_raft_voter_response::CurrentLeader {
                leader_id: self.leader,
                leader_epoch: self.epoch,
                host: self.host.unwrap_or_default(),
                port: 9093,
            },
            ..Default::default()
        })
    }

    fn api_versions(self) -> RaftResponse {
        let mut response = supports_reconfiguration();
        response.error_code = self.error;
        response.supported_features[0].min_version = self.command.find("min").unwrap_or(0);
        response.supported_features[0].max_version = self.command.find("max").unwrap_or(1);
        RaftResponse::ApiVersions(response)
    }
}

fn voters_batch(ids: &[i32], offset: Offset, epoch: Epoch) -> ValidBatch {
    let value = setup::voter_set(ids, true).to_record().to_bytes(0).unwrap();
    let key = control_record_key(ControlType::KRaftVoters);
    let record = NewRecord {
        key: Some(&key),
        value: Some(&value),
        ..NewRecord::default()
    };
    let mut builder = BatchBuilder::new(Codec::NONE).control(true);
    builder.append(record).unwrap();
    let mut batch = builder.build();
    batch.stamp(offset, epoch, None);
    batch
}
