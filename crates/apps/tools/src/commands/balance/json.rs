//! The output of `milena balance` and `milena decommission` for scripts. Each object is one line and has a `type`.

use milena_admin::balance::decommission::DecommissionStatus;
use milena_admin::balance::{Cancelled, Event, Failure, Load, Proposal, Status};
use milena_base::{BrokerId, TopicPartition};
use serde_json::{Value, json};

fn line(object: Value) -> String {
    format!("{object}\n")
}

fn partitions<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Value {
    partitions
        .into_iter()
        .map(|tp| json!({"topic": tp.topic, "partition": tp.partition}))
        .collect()
}

fn load(load: Load) -> Value {
    json!({"replicas": load.replicas, "leaders": load.leaders, "bytes": load.bytes})
}

fn ids(brokers: &[BrokerId]) -> Value {
    brokers.iter().map(|id| id.0).collect()
}

pub fn proposal(proposal: &Proposal) -> String {
    let brokers = proposal.brokers.iter().map(|broker| {
        json!({"id": broker.id.0, "before": load(broker.before), "after": load(broker.after)})
    });
    let moves = proposal.moves.iter().map(|moved| {
        let log_dirs = moved.log_dirs.iter();
        let log_dirs = log_dirs.map(|(id, path)| json!({"broker": id.0, "log_dir": path}));
        json!({
            "topic": moved.topic, "partition": moved.partition,
            "from": ids(&moved.from), "to": ids(&moved.to), "bytes": moved.bytes_copied(),
            "log_dirs": log_dirs.collect::<Value>(),
        })
    });
    let dir_moves = proposal.dir_moves.iter().map(|moved| {
        let (broker, topic, index) = &moved.replica;
        json!({"topic": topic, "partition": index, "broker": broker.0, "log_dir": moved.to, "bytes": moved.bytes})
    });
    line(json!({
        "type": "plan",
        "brokers": brokers.collect::<Value>(),
        "moves": moves.collect::<Value>(),
        "log_dir_moves": dir_moves.collect::<Value>(),
        "deferred": partitions(&proposal.deferred),
        "bytes": proposal.bytes(),
        "throttle": proposal.throttle,
        "estimated_seconds": proposal.estimated_time.as_secs_f64().round() as u64,
        "notes": proposal.notes,
    }))
}

pub fn status(status: &Status, broker_status: Option<&(BrokerId, DecommissionStatus)>) -> String {
    let moves = status.transfers.iter().map(|transfer| {
        json!({
            "topic": transfer.partition.topic, "partition": transfer.partition.partition,
            "adding": ids(&transfer.adding), "removing": ids(&transfer.removing), "log_dir": transfer.dir,
            "bytes_done": transfer.bytes_done, "bytes": transfer.bytes,
            "stalled": transfer.obstacle.map(|obstacle| obstacle.to_string()),
        })
    });
    let mut object = json!({
        "type": "status",
        "moves": moves.collect::<Value>(),
        "other_reassignments": partitions(&status.others),
        "throttle": status.throttle,
        "automatic": status.is_automatic,
        "idle_throttles": status.has_idle_throttles,
        "mode": status.mode,
    });
    if let Some((id, broker_status)) = broker_status {
        object["broker"] = json!({
            "id": id.0, "registered": broker_status.is_registered, "running": broker_status.is_running,
            "cordoned": broker_status.is_cordoned, "replicas": broker_status.replicas, "voter": broker_status.is_voter,
            "hidden_topic": broker_status.hidden_topic, "safe_to_stop": broker_status.is_safe_to_stop(),
        });
    }
    line(object)
}

pub fn cancelled(cancelled: &Cancelled) -> String {
    let rejected = cancelled.refused.iter();
    let rejected = rejected.map(|(tp, error)| json!({"topic": tp.topic, "partition": tp.partition, "error": error.to_string()}));
    line(json!({
        "type": "cancelled",
        "partitions": partitions(&cancelled.partitions),
        "refused": rejected.collect::<Value>(),
        "notes": cancelled.notes,
    }))
}

pub fn event(event: &Event) -> String {
    line(match event {
        Event::Progress(progress) => json!({
            "type": "progress",
            "moves_done": progress.moves_done, "moves": progress.moves, "bytes_done": progress.bytes_done, "bytes": progress.bytes,
        }),
        Event::Stalled(
            TopicPartition {
                topic,
                partition: index,
            },
            obstacle,
        ) => {
            json!({"type": "stalled", "topic": topic, "partition": index, "reason": obstacle.to_string()})
        }
        Event::WaitingFor(others) => json!({"type": "waiting", "partitions": partitions(others)}),
        Event::Cordoned(id) => json!({"type": "cordoned", "broker": id.0}),
        Event::Drained(id) => json!({"type": "drained", "broker": id.0}),
        Event::RemovedFromQuorum(id) => json!({"type": "removed_from_quorum", "broker": id.0}),
        Event::SafeToStop(id) => json!({"type": "safe_to_stop", "broker": id.0}),
        Event::Unregistered(id) => json!({"type": "unregistered", "broker": id.0}),
        Event::Note(note) => json!({"type": "note", "message": note}),
    })
}

pub fn done() -> String {
    line(json!({"type": "done"}))
}

pub fn failure(failure: &Failure) -> String {
    line(json!({"type": "error", "message": failure.to_string()}))
}
