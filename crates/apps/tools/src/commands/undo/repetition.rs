//! Compares a command with the earlier one that has restored the topic, or has begun to. The topic does not show what
//! that one left out, so its options and losses are the member `undo` of the topic's `mirror.configs`.

use milena_config::MIRROR_CONFIGS;
use milena_mirror::UndoSummary;

use super::cluster::{Cluster, Existing};
use super::contents::Contents;
use super::flags::Command;

pub(super) fn describe(command: &Command, contents: &Contents) -> UndoSummary {
    UndoSummary {
        options: command.result_flags(),
        as_of: command.as_of.map(|time| time.0),
        has_loss: !contents.losses.is_empty(),
        lacks_records: contents.lacks_records,
    }
}

fn read(cluster: &Cluster) -> UndoSummary {
    UndoSummary::from_mirror_configs(cluster.config(MIRROR_CONFIGS).unwrap_or_default())
}

/// A copy continues at the end of each log, so it never adds what an interrupted command has left out.
pub(super) fn add_earlier_loss(command: &Command, cluster: &Cluster, contents: &mut Contents) {
    if !matches!(cluster.existing, Existing::Unfinished(_)) {
        return;
    }
    let stored = read(cluster);
    let difference = if stored.as_of != command.as_of.map(|time| time.0) {
        "had another --as-of"
    } else if stored.lacks_records && !contents.lacks_records {
        "left out records"
    } else {
        return;
    };
    contents.lacks_records = true;
    contents.losses.push(format!(
        "The interrupted command {difference}, and its part is not copied again. To restore all offsets above, delete the \
         unfinished topic, and repeat this command with --topic-id {}.",
        contents.deleted.id
    ));
}

pub(super) fn require_same(command: &Command, cluster: &Cluster) -> Result<(), String> {
    let stored = read(cluster);
    let earlier = stored.options.as_str();
    let requested = command.result_flags();
    let difference = if earlier != requested {
        let [earlier, requested] =
            [earlier, &requested].map(|it| if it.is_empty() { "the defaults" } else { it });
        format!("with {earlier}, and not with {requested}")
    } else if stored.has_loss && !command.accepts_loss {
        "with a loss, which --accept-loss allowed".into()
    } else {
        return Ok(());
    };
    Err(format!(
        "Nothing was changed, because an earlier command has restored {} {difference}. To restore it again, save its new \
         records, delete it, and repeat this command.",
        command.topic
    ))
}
