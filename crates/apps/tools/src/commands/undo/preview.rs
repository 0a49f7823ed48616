//! Shows what can and cannot be restored.

use std::ops::Range;

use milena_backup::restore::DeletedTopic;
use milena_backup::topic_configs::own_configs;
use milena_base::{Offset, Timestamp};
use milena_cli::output::{self, out};
use milena_mirror::is_returned_config;

use super::cluster::{Cluster, Existing};
use super::contents::Contents;
use super::deadline::Deadline;
use crate::shared::amounts::bytes;

fn time(time: Timestamp) -> String {
    output::timestamp(time.0)
}

fn list(items: impl Iterator<Item = String>) -> String {
    Some(Vec::from_iter(items).join(", "))
        .filter(|it| !it.is_empty())
        .unwrap_or("none".into())
}

fn describe_offsets(offsets: &Range<Offset>) -> String {
    if offsets.is_empty() {
        return "none".into();
    }
    format!("{} to {}", offsets.start, offsets.end - 1)
}

pub(super) fn deletion_time(deleted: &DeletedTopic) -> String {
    let exact = deleted.deletions.values().map(|it| it.time).min();
    match (exact, deleted.absent_at) {
        (Some(exact), _) => time(exact),
        (None, Some(absent_at)) => {
            format!(
                "between {} and {}",
                time(deleted.seen_at()),
                time(absent_at)
            )
        }
        (None, None) => format!("after {}", time(deleted.seen_at())),
    }
}

pub(super) fn print(contents: &Contents, cluster: &Cluster, deadline: Deadline) {
    let deleted = &contents.deleted;
    let mut configs = own_configs(&contents.plan.image, &deleted.name);
    configs.retain(|key, _| is_returned_config(key));
    let field = |label: &str, value: String| out(format_args!("{label:21}{value}\n"));
    field("Topic:", format!("{} ({})", deleted.name, deleted.id));
    if deleted.is_left_out() {
        field("Deleted:", "never, but a restore has left it out".into());
        field("Deadline:", "none, while its generation is kept".into());
    } else {
        field("Deleted:", format!("{} UTC", deletion_time(deleted)));
        let deadline = output::timestamp(deadline.at_ms());
        field("Deadline:", format!("{deadline} UTC"));
    }
    field("Generation:", deleted.backup.generation.id.clone());
    let total = bytes(contents.bytes * contents.replicas as u64);
    field(
        "Size:",
        format!("{}, and {total} with all replicas", bytes(contents.bytes)),
    );
    field("Replication factor:", contents.replicas.to_string());
    field(
        "Configs:",
        list(configs.iter().map(|(key, value)| format!("{key}={value}"))),
    );
    field(
        "Consumer groups:",
        list(contents.offsets.consumers.keys().cloned()),
    );
    field(
        "Share groups:",
        list(contents.offsets.shares.keys().cloned()),
    );
    out("\n");
    print_partitions(contents);
    out("\n");
    match cluster.existing {
        Existing::Empty => out("An empty topic with this name exists, and is replaced.\n"),
        Existing::Unfinished(_) => {
            out("An earlier command was interrupted, and this one continues it.\n")
        }
        Existing::None | Existing::Restored(_) => {}
    }
    for warning in &contents.plan.findings.warnings {
        out(format_args!("Warning: {warning}\n"));
    }
    for loss in &contents.losses {
        out(format_args!("Loss: {loss}\n"));
    }
}

fn print_partitions(Contents { deleted, plan, .. }: &Contents) {
    let row = |[partition, restored, lost]: [String; 3]| {
        out(format_args!("{partition:9}  {restored:28}  {lost}\n"))
    };
    row(["PARTITION", "RESTORED OFFSETS", "LOST OFFSETS"].map(String::from));
    for id in deleted.partition_ids() {
        let log = &plan.partitions[&id];
        let restored = describe_offsets(&(log.start..log.end));
        let known = deleted.lost_offsets(plan, id);
        let unknown = (!deleted.is_end_known(id)).then(|| "unknown".into());
        let lost = list(known.iter().map(describe_offsets).chain(unknown));
        row([id.partition.to_string(), restored, lost]);
    }
}
