//! Chooses among the deleted topics that had the name.

use std::time::Duration;

use milena_backup::restore::{DeletedTopic, Search};
use milena_cli::output::out;
use milena_object_store::Opened;

use super::cluster::{Cluster, Existing};
use super::flags::Command;
use super::{preview, prompt, unreadable};
use crate::shared::amounts::bytes;

/// The usual time for the first note of a topic that was deleted just now. No backup may have that topic.
const NOTE_DELAY: Duration = Duration::from_secs(1);

pub(super) fn choose(
    remote: &Opened,
    command: &Command,
    cluster: &Cluster,
) -> Result<DeletedTopic, String> {
    let mut search = Search {
        cluster_id: &cluster.id,
        name: &command.topic,
        current_id: cluster.topic_id,
        id: match cluster.existing {
            Existing::Unfinished(source_id) => Some(source_id),
            _ => command.topic_id,
        },
        as_of: command.as_of,
    };
    std::thread::sleep(NOTE_DELAY);
    let chosen = find_one(remote, command, &search)?;
    let times = chosen.deleted_at().zip(command.as_of);
    if times.is_none_or(|(deleted_at, as_of)| as_of < deleted_at) {
        return Ok(chosen);
    }
    // A time after the deletion leaves nothing out, and does not identify a topic.
    search.as_of = None;
    find_one(remote, command, &search)
}

fn find_one(
    remote: &Opened,
    command: &Command,
    search: &Search<'_>,
) -> Result<DeletedTopic, String> {
    let found = remote.block_on(search.run(&remote.storage));
    let mut found = found.map_err(|error| unreadable(remote, command, error))?;
    // A client may have created the topic again during the search.
    let current_id = milena_client::run(Cluster::read(command))?.topic_id;
    found.retain(|it| Some(it.id) != current_id);
    if found.iter().any(DeletedTopic::may_have_records) {
        for empty in found.extract_if(.., |it| !it.may_have_records()) {
            out(format_args!(
                "Another deleted topic with this name never had a record. --topic-id {} restores that one.\n",
                empty.id
            ));
        }
    }
    if found.len() > 1 {
        print(remote, &found).map_err(|error| unreadable(remote, command, error))?;
        let id = prompt(command, "Enter the id of the topic to restore:")?;
        let chosen = found.into_iter().find(|it| it.id.to_string() == id);
        return chosen.ok_or_else(|| {
            "Nothing was changed, because several deleted topics had this name. Choose one with --topic-id.".into()
        });
    }
    found.pop().ok_or_else(|| {
        let period = search.as_of.map_or("", |_| " before --as-of");
        let reason = format!(
            "no backup of cluster {}{period} has a deleted topic {}. Backups stay only for remote.storage.deletion.delay.ms",
            search.cluster_id, search.name
        );
        unreadable(remote, command, reason)
    })
}

fn print(remote: &Opened, candidates: &[DeletedTopic]) -> Result<(), milena_backup::Error> {
    let row = |[id, partitions, offsets, size, time]: [String; 5]| {
        out(format_args!(
            "{id:22}  {partitions:10}  {offsets:20}  {size:13}  {time}\n"
        ));
    };
    row([
        "TOPIC ID",
        "PARTITIONS",
        "OFFSETS",
        "IN THE BUCKET",
        "DELETED (UTC)",
    ]
    .map(String::from));
    for topic in candidates {
        let bound = if topic.unknown_ends() > 0 {
            "at least "
        } else {
            ""
        };
        row([
            topic.id.to_string(),
            topic.partition_ids().count().to_string(),
            format!("{bound}{}", topic.offset_count()),
            bytes(remote.block_on(topic.stored_bytes(&remote.storage))?),
            preview::deletion_time(topic),
        ]);
    }
    Ok(())
}
