//! The output of `milena balance` and `milena decommission` for people.

use std::time::Duration;

use milena_admin::balance::decommission::DecommissionStatus;
use milena_admin::balance::{
    BrokerChange, Cancelled, Event, Progress, Proposal, Status, Transfer, name,
};
use milena_base::{BrokerId, TopicPartition, counted};

use crate::shared::pretty::table;

use crate::shared::amounts::bytes;

const BAR_WIDTH: usize = 20;
const NAMES_MAX: usize = 5;

fn duration(duration: Duration) -> String {
    match duration.as_secs_f64().round() as u64 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

fn names<'a>(partitions: impl ExactSizeIterator<Item = &'a TopicPartition>) -> String {
    let more = partitions.len().saturating_sub(NAMES_MAX);
    let shown = partitions
        .take(NAMES_MAX)
        .map(name)
        .collect::<Vec<_>>()
        .join(", ");
    if more == 0 {
        shown
    } else {
        format!("{shown} and {more} more")
    }
}

fn lines(sentences: impl IntoIterator<Item = String>) -> String {
    sentences
        .into_iter()
        .map(|sentence| sentence + "\n")
        .collect()
}

pub fn proposal(proposal: &Proposal) -> String {
    let change = |before: String, after: String| {
        if before == after {
            before
        } else {
            format!("{before} -> {after}")
        }
    };
    let row = |BrokerChange { id, before, after }: &BrokerChange| {
        vec![
            id.to_string(),
            change(before.replicas.to_string(), after.replicas.to_string()),
            change(before.leaders.to_string(), after.leaders.to_string()),
            change(bytes(before.bytes), bytes(after.bytes)),
        ]
    };
    let rows: Vec<_> = proposal.brokers.iter().map(row).collect();
    let mut sentences = proposal.notes.clone();
    if !proposal.deferred.is_empty() {
        sentences.push(format!(
            "These partitions move when their present reassignment has ended: {}.",
            names(proposal.deferred.iter())
        ));
    }
    if !proposal.dir_moves.is_empty() {
        sentences.push(format!(
            "Moves between log directories: {}.",
            proposal.dir_moves.len()
        ));
    }
    sentences.push(if proposal.is_empty() {
        proposal.describe_empty().into()
    } else {
        format!(
            "{}, {} to copy: about {} at {}/s per broker.",
            counted(proposal.moves.len() + proposal.dir_moves.len(), "move"),
            bytes(proposal.bytes()),
            duration(proposal.estimated_time),
            bytes(proposal.throttle)
        )
    });
    table(&["BROKER", "REPLICAS", "LEADERS", "SIZE"], &rows) + "\n" + &lines(sentences)
}

fn transfer(transfer: &Transfer) -> Vec<String> {
    let ids = |ids: &[BrokerId]| {
        ids.iter()
            .map(BrokerId::to_string)
            .collect::<Vec<_>>()
            .join(",")
    };
    let dir = transfer.dir.as_ref().map(|dir| format!(":{dir}"));
    vec![
        name(&transfer.partition),
        ids(&transfer.removing),
        ids(&transfer.adding) + &dir.unwrap_or_default(),
        format!(
            "{} of {}",
            bytes(transfer.bytes_done),
            bytes(transfer.bytes)
        ),
        transfer
            .obstacle
            .map_or("copying".into(), |obstacle| format!("stalled: {obstacle}")),
    ]
}

pub fn status(status: &Status, broker_status: Option<&(BrokerId, DecommissionStatus)>) -> String {
    let mut text = if status.transfers.is_empty() {
        "No moves are in progress.\n".to_owned()
    } else {
        let rows: Vec<_> = status.transfers.iter().map(transfer).collect();
        table(&["PARTITION", "FROM", "TO", "COPIED", "STATE"], &rows) + "\n"
    };
    let mut sentences = Vec::new();
    if let Some(rate) = status.throttle {
        let owner = if status.is_automatic {
            "the automatic balancer"
        } else {
            "a command"
        };
        sentences.push(format!(
            "The throttle is {}/s per broker, set by {owner}.",
            bytes(rate)
        ));
    }
    if status.has_idle_throttles {
        sentences.push("Throttles are still in place. If the command was killed, resume it with --execute or use --cancel.".into());
    }
    if !status.others.is_empty() {
        sentences.push(format!(
            "Other clients are reassigning {}.",
            names(status.others.iter())
        ));
    }
    sentences.extend(
        status
            .mode
            .iter()
            .map(|mode| format!("balancer.mode is {mode}.")),
    );
    sentences.extend(broker_status.map(|(broker, broker_status)| broker_status.describe(*broker)));
    text += &lines(sentences);
    text
}

pub fn cancelled(cancelled: &Cancelled) -> String {
    let mut sentences = vec![if cancelled.partitions.is_empty() {
        "No moves were cancelled.".to_owned()
    } else {
        format!(
            "Cancelled {}: {}.",
            counted(cancelled.partitions.len(), "move"),
            names(cancelled.partitions.iter())
        )
    }];
    let rejected = cancelled.refused.iter();
    sentences.extend(rejected.map(|(partition, error)| {
        format!(
            "The move of {} cannot be cancelled: {error}",
            name(partition)
        )
    }));
    sentences.extend(cancelled.notes.iter().cloned());
    lines(sentences)
}

fn progress(progress: &Progress) -> String {
    format!(
        "{} of {} done, {} of {} copied",
        progress.moves_done,
        counted(progress.moves, "move"),
        bytes(progress.bytes_done),
        bytes(progress.bytes)
    )
}

pub fn bar(current: &Progress, elapsed: Duration) -> String {
    let fraction = if current.bytes > 0 {
        current.bytes_done as f64 / current.bytes as f64
    } else {
        current.moves_done as f64 / current.moves as f64
    };
    let filled = "#".repeat((fraction * BAR_WIDTH as f64) as usize);
    let remaining =
        Duration::try_from_secs_f64(elapsed.as_secs_f64() * (1.0 - fraction) / fraction);
    let remaining = remaining
        .map(|remaining| format!(", {} left", duration(remaining)))
        .unwrap_or_default();
    format!(
        "[{filled:<BAR_WIDTH$}] {} of {}{remaining}",
        bytes(current.bytes_done),
        bytes(current.bytes)
    )
}

pub fn event(event: &Event) -> String {
    let sentence = match event {
        Event::Progress(current) => format!("{}.", progress(current)),
        Event::Stalled(partition, obstacle) => {
            format!("The move of {} is stalled: {obstacle}.", name(partition))
        }
        Event::WaitingFor(partitions) => format!(
            "Waiting for the reassignment of {} by another client.",
            names(partitions.iter())
        ),
        Event::Cordoned(id) => format!("Broker {id} is cordoned."),
        Event::Drained(id) => format!("Broker {id} has no replicas left."),
        Event::RemovedFromQuorum(id) => {
            format!("Node {id} is no longer a voter of the metadata quorum.")
        }
        Event::SafeToStop(id) => {
            format!("Broker {id} is safe to stop. It can be unregistered once it has stopped.")
        }
        Event::Unregistered(id) => format!("Broker {id} is unregistered."),
        Event::Note(note) => note.clone(),
    };
    sentence + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_estimates_the_time_left_once_something_is_copied() {
        let mut current = Progress {
            moves: 4,
            bytes: 4 << 30,
            ..Progress::default()
        };
        let minute = Duration::from_mins(1);
        assert_eq!(
            bar(&current, minute),
            "[                    ] 0 B of 4.0 GiB"
        );
        current.bytes_done = 1 << 30;
        assert_eq!(
            bar(&current, minute),
            "[#####               ] 1.0 GiB of 4.0 GiB, 3 min left"
        );
    }
}
