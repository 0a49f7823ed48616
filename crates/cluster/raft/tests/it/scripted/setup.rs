//! The configuration and the disk with which the replica starts.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Offset, Timestamp};
use milena_raft::{
    BOOTSTRAP_SNAPSHOT, Endpoint, QuorumState, RaftConfig, ReplicaKey, ReplicatedLog,
    SnapshotBuilder, SnapshotId, Voter, VoterSet,
};
use milena_records::{BatchBuilder, Codec, NewRecord, ValidBatch};
use milena_testkit::Command;

use super::{directory, has, position, time};
use crate::memory_log::MemoryLog;
use crate::messages::endpoint;

/// By default, the voters are 1, 2 and 3, and the epoch is 5. `log` lists the epoch of each record.
pub fn node(command: &Command) -> (RaftConfig, MemoryLog, QuorumState) {
    let mut config = RaftConfig::new(
        BrokerId(1),
        directory(command.find("dir").unwrap_or(1)),
        "cluster",
    );
    config.endpoints = endpoints(1);
    config.bootstrap = command
        .list("servers")
        .into_iter()
        .map(|host| (host, 9093))
        .collect();
    config.is_broker = has(command, "broker");
    config.auto_join = has(command, "join");
    config.auto_join_voters_odd = has(command, "odd");
    config.append_linger = Duration::from_millis(command.find("linger").unwrap_or(0));
    let voters = voters(command);
    let dynamic = has(command, "dynamic").then_some(&voters);
    let log = log(command, dynamic);
    if dynamic.is_none() {
        config.static_voters = voters;
    }
    let state = QuorumState {
        epoch: Epoch(command.find("epoch").unwrap_or(5)),
        leader: command.find("leader").map(BrokerId),
        voted: command
            .find("voted")
            .map(|id| ReplicaKey::new(BrokerId(id), directory(0))),
    };
    (config, log, state)
}

fn endpoints(id: i32) -> Vec<Endpoint> {
    let second = Endpoint {
        name: "SECOND".into(),
        host: format!("second{id}"),
        port: 9094,
    };
    vec![endpoint(id), second]
}

pub fn voter_set(ids: &[i32], is_dynamic: bool) -> VoterSet {
    VoterSet::new(ids.iter().map(|&id| Voter {
        key: ReplicaKey {
            id: BrokerId(id),
            directory: is_dynamic.then(|| directory(id)),
        },
        endpoints: endpoints(id),
        kraft_versions: (0, 1),
    }))
}

fn voters(command: &Command) -> VoterSet {
    let ids = command.list("voters");
    voter_set(
        if ids.is_empty() { &[1, 2, 3] } else { &ids },
        has(command, "dynamic"),
    )
}

fn log(command: &Command, dynamic: Option<&VoterSet>) -> MemoryLog {
    let mut log = MemoryLog::default();
    let batches = batches(0, &command.list("log"), "x");
    log.append_as_follower(batches, time(0)).unwrap();
    let start = position(command, "start");
    let ids = [
        dynamic.map(|_| BOOTSTRAP_SNAPSHOT),
        start,
        position(command, "snapshot"),
    ];
    for id in ids.into_iter().flatten() {
        log.disk().snapshots.insert(id, snapshot(id, dynamic));
    }
    if let Some(id) = start {
        log.set_high_watermark(id.offset);
        log.delete_before(id, time(0)).unwrap();
    }
    if has(command, "damaged") {
        log.set_records_lost().unwrap();
    }
    log
}

/// One batch with one record for each of the epochs.
pub fn batches(first: i64, epochs: &[i32], value: &str) -> Vec<ValidBatch> {
    let batch = |(offset, epoch): (i64, &i32)| {
        let mut builder = BatchBuilder::new(Codec::NONE);
        let record = NewRecord {
            value: Some(value.as_bytes()),
            ..NewRecord::default()
        };
        builder.append(record).unwrap();
        let mut batch = builder.build();
        batch.stamp(Offset(offset), Epoch(*epoch), None);
        batch
    };
    (first..).zip(epochs).map(batch).collect()
}

pub fn snapshot(id: SnapshotId, dynamic: Option<&VoterSet>) -> Bytes {
    let head = (i16::from(dynamic.is_some()), dynamic);
    let builder = SnapshotBuilder::new(id, Timestamp(1), head, Timestamp(1));
    builder.finish(Timestamp(1)).concat().into()
}

pub fn write_error(command: &Command) -> Option<ErrorKind> {
    match command.words()[0].as_str() {
        "full" => Some(ErrorKind::StorageFull),
        "broken" => Some(ErrorKind::Other),
        "ok" => None,
        other => panic!("no disk state {other}"),
    }
}
