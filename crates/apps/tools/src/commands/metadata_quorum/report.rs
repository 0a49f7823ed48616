//! The output of `kafka-metadata-quorum describe`, exactly as Kafka prints it.

use milena_base::Uuid;
use milena_client::Address;
use milena_protocol::DescribeQuorumResponse;
use milena_protocol::describe_quorum_response::{PartitionData, ReplicaState};

use crate::shared::pretty;

fn partition(quorum: &DescribeQuorumResponse) -> Result<&PartitionData, String> {
    let topic = quorum.topics.first();
    let partition = topic.and_then(|topic| topic.partitions.first());
    partition.ok_or_else(|| "The response does not describe the quorum.".into())
}

fn leader(quorum: &PartitionData) -> Result<&ReplicaState, String> {
    let mut voters = quorum.current_voters.iter();
    let leader = voters.find(|voter| voter.replica_id == quorum.leader_id);
    leader.ok_or_else(|| "The quorum currently has no leader; try again.".into())
}

/// `--status`.
pub fn status(cluster_id: &str, quorum: &DescribeQuorumResponse) -> Result<String, String> {
    let partition = partition(quorum)?;
    let leader = leader(partition)?;
    let voters = partition.current_voters.iter();
    let slowest = voters
        .min_by_key(|voter| voter.log_end_offset)
        .unwrap_or(leader);
    let lag_ms = match (
        leader.last_caught_up_timestamp,
        slowest.last_caught_up_timestamp,
    ) {
        _ if slowest.replica_id == leader.replica_id => 0,
        (leader, slowest) if leader >= 0 && slowest >= 0 => leader - slowest,
        _ => -1,
    };
    Ok(format!(
        "ClusterId:              {cluster_id}
LeaderId:               {}
LeaderEpoch:            {}
HighWatermark:          {}
MaxFollowerLag:         {}
MaxFollowerLagTimeMs:   {lag_ms}
CurrentVoters:          {}
CurrentObservers:       {}
",
        partition.leader_id,
        partition.leader_epoch,
        partition.high_watermark,
        leader.log_end_offset - slowest.log_end_offset,
        replicas(quorum, &partition.current_voters),
        replicas(quorum, &partition.observers),
    ))
}

/// `[{"id": 1, "directoryId": "…", "endpoints": ["CONTROLLER://host:port"]}]`.
fn replicas(quorum: &DescribeQuorumResponse, replicas: &[ReplicaState]) -> String {
    let text = |replica: &ReplicaState| {
        let directory = match replica.replica_directory_id {
            Uuid::ZERO => "null".to_owned(),
            id => format!("\"{id}\""),
        };
        let nodes = quorum.nodes.iter();
        let matching = nodes.filter(|node| node.node_id == replica.replica_id);
        let endpoints: Vec<String> = matching
            .flat_map(|node| &node.listeners)
            .map(|l| format!("\"{}://{}\"", l.name, Address::new(l.host.as_str(), l.port)))
            .collect();
        let endpoints = if endpoints.is_empty() {
            String::new()
        } else {
            format!(", \"endpoints\": [{}]", endpoints.join(", "))
        };
        let id = replica.replica_id;
        format!("{{\"id\": {id}, \"directoryId\": {directory}{endpoints}}}")
    };
    let texts: Vec<String> = replicas.iter().map(text).collect();
    format!("[{}]", texts.join(", "))
}

/// The output of `--replication`. If `now` is given, timestamps are shown as ages.
pub fn replication(quorum: &DescribeQuorumResponse, now: Option<i64>) -> Result<String, String> {
    let partition = partition(quorum)?;
    let leader = leader(partition)?;
    let followers = partition.current_voters.iter();
    let followers = followers.filter(|voter| voter.replica_id != leader.replica_id);
    let mut rows = vec![row(leader, leader, "Leader", now)?];
    for follower in followers {
        rows.push(row(leader, follower, "Follower", now)?);
    }
    for observer in &partition.observers {
        rows.push(row(leader, observer, "Observer", now)?);
    }
    let head = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    Ok(pretty::table(&head, &rows))
}

fn row(
    leader: &ReplicaState,
    replica: &ReplicaState,
    status: &str,
    now: Option<i64>,
) -> Result<Vec<String>, String> {
    let time = |timestamp: i64, label: &str| match now {
        Some(now) if timestamp >= 0 => ago(now, timestamp, label),
        _ => Ok(timestamp.max(-1).to_string()),
    };
    Ok(vec![
        replica.replica_id.to_string(),
        replica.replica_directory_id.to_string(),
        replica.log_end_offset.to_string(),
        (leader.log_end_offset - replica.log_end_offset).to_string(),
        time(replica.last_fetch_timestamp, "last fetch")?,
        time(replica.last_caught_up_timestamp, "last caught up")?,
        status.to_owned(),
    ])
}

fn ago(now: i64, timestamp: i64, label: &str) -> Result<String, String> {
    if timestamp > 0 && timestamp <= now {
        Ok(format!("{} ms ago", now - timestamp))
    } else {
        Err(format!(
            "Error while computing relative time, possible drift in system clock.\nCurrent timestamp is {now}, {label} timestamp is {timestamp}"
        ))
    }
}
