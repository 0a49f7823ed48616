//! Effects as a transcript shows them.

use milena_base::{BrokerId, ErrorCode, Timestamp};
use milena_protocol::*;
use milena_raft::{ControlRecord, Effect, QuorumState, Raft, RaftResponse, SnapshotId, walk};

use crate::messages::request_text;

pub fn effect(effect: &Effect, shows_all_fields: bool) -> String {
    let id = |id: Option<BrokerId>| id.unwrap_or(BrokerId::NONE);
    match effect {
        Effect::Persist(bytes) => {
            let state = QuorumState::from_file(bytes).unwrap();
            let voted = id(state.voted.map(|key| key.id));
            format!(
                "persist epoch={} leader={} voted={voted}",
                state.epoch,
                id(state.leader)
            )
        }
        Effect::Send { to, request, .. } if shows_all_fields => {
            format!("to {}: {request:?}", to.host).replace(env!("CARGO_PKG_VERSION"), "VERSION")
        }
        Effect::Send { to, request, .. } => format!("to {}: {}", to.host, request_text(request)),
        Effect::Respond { response, .. } if shows_all_fields => format!("{response:?}"),
        Effect::Respond { response, .. } => response_text(response),
        Effect::Leader(known) => {
            format!("announce epoch={} leader={}", known.epoch, id(known.leader))
        }
        Effect::Committed { high_watermark } => format!("committed {high_watermark}"),
        Effect::Active { next_offset, .. } => format!("active from {next_offset}"),
        Effect::SnapshotLoaded(id) => format!("loaded snapshot {id}"),
        Effect::Lost { from, end } => format!("lost {from}..{end}"),
        Effect::Notice(text) => format!("notice: {text}"),
        Effect::Flush => "flush".into(),
        Effect::Stopped => "stopped".into(),
    }
}

fn error(code: i16) -> &'static str {
    ErrorCode::from_code(code).unwrap().name()
}

fn response_text(response: &RaftResponse) -> String {
    use RaftResponse as R;
    match response {
        R::Vote(VoteResponse { error_code, .. })
        | R::BeginQuorumEpoch(BeginQuorumEpochResponse { error_code, .. })
        | R::EndQuorumEpoch(EndQuorumEpochResponse { error_code, .. })
        | R::Fetch(FetchResponse { error_code, .. })
        | R::FetchSnapshot(FetchSnapshotResponse { error_code, .. })
            if *error_code != 0 =>
        {
            format!("{} for the request", error(*error_code))
        }
        R::Vote(r) => match &r.topics[0].partitions[0] {
            vote if vote.vote_granted => "granted".into(),
            vote if vote.error_code == 0 => "rejected".into(),
            vote => error(vote.error_code).into(),
        },
        R::BeginQuorumEpoch(r) => error(r.topics[0].partitions[0].error_code).into(),
        R::EndQuorumEpoch(r) => error(r.topics[0].partitions[0].error_code).into(),
        R::Fetch(r) => fetched(&r.responses[0].partitions[0]),
        R::FetchSnapshot(r) => snapshot_piece(&r.topics[0].partitions[0]),
        R::DescribeQuorum(r) => quorum(&r.topics[0].partitions[0]),
        R::AddRaftVoter(AddRaftVoterResponse {
            error_code,
            error_message,
            ..
        })
        | R::RemoveRaftVoter(RemoveRaftVoterResponse {
            error_code,
            error_message,
            ..
        }) => {
            format!(
                "{} {}",
                error(*error_code),
                error_message.as_deref().unwrap_or_default()
            )
        }
        R::UpdateRaftVoter(r) => error(r.error_code).into(),
        R::ApiVersions(_) => panic!("the node's listener responds to ApiVersions"),
    }
}

fn fetched(partition: &fetch_response::PartitionData) -> String {
    let diverging = &partition.diverging_epoch;
    let snapshot = &partition.snapshot_id;
    match &partition.records {
        _ if partition.error_code != 0 => error(partition.error_code).into(),
        _ if diverging.epoch >= 0 => {
            format!("diverging={}/{}", diverging.end_offset, diverging.epoch)
        }
        _ if snapshot.epoch >= 0 => format!("snapshot={}/{}", snapshot.end_offset, snapshot.epoch),
        Some(Records::Bytes(bytes)) => {
            let offsets = walk(bytes.clone()).map(|batch| batch.unwrap().base_offset.0);
            format!(
                "batches={:?} hw={}",
                Vec::from_iter(offsets),
                partition.high_watermark
            )
        }
        other => panic!("{other:?}"),
    }
}

fn snapshot_piece(piece: &fetch_snapshot_response::PartitionSnapshot) -> String {
    match &piece.unaligned_records {
        Records::Bytes(bytes) if piece.error_code == 0 => format!(
            "{} bytes at {} of {}",
            bytes.len(),
            piece.position,
            piece.size
        ),
        _ => error(piece.error_code).into(),
    }
}

fn quorum(partition: &describe_quorum_response::PartitionData) -> String {
    let mut lines = vec![format!(
        "{} hw={}",
        error(partition.error_code),
        partition.high_watermark
    )];
    for (kind, replicas) in [
        ("voter", &partition.current_voters),
        ("observer", &partition.observers),
    ] {
        lines.extend(replicas.iter().map(|it| {
            format!(
                "{kind} {} end={} fetched={} caught_up={}",
                it.replica_id,
                it.log_end_offset,
                it.last_fetch_timestamp,
                it.last_caught_up_timestamp
            )
        }));
    }
    lines.join("\n")
}

/// What a snapshot at this position would record about the quorum, or why there can be none.
pub fn snapshot(raft: &Raft, id: SnapshotId, now: Timestamp) -> String {
    let builder = match raft.begin_snapshot(id, now, now) {
        Ok(builder) => builder,
        Err(error) => return format!("{error:?}"),
    };
    let mut text = format!("snapshot {}", builder.id());
    let head = walk(builder.finish(now).remove(0)).next().unwrap();
    for record in head.unwrap().control {
        match record {
            ControlRecord::KRaftVersion(version) => text += &format!(" kraft.version={version}"),
            ControlRecord::Voters(set) => text += &format!(" with {} voters", set.voters.len()),
            _ => {}
        }
    }
    text
}
