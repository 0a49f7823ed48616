//! Removes the backups of one generation, which is one history of a cluster, on the operator's command.
//!
//! A cluster cleans up only its own generation, because it cannot know whether another is the only copy of lost data.
//! The others stay in the bucket until they are removed here.

use std::collections::BTreeSet;

use milena_base::{MirrorState, Uuid};
use milena_config::MirrorMark;
use milena_metadata::Image;
use milena_tiered::RemoteStorage;

use super::{Backup, liveness, reject};
use crate::Error;
use crate::layout::{Layout, list, list_generations};
use crate::proof::OperatorRemoval;
use crate::streams::{VERIFIED, owned};
use crate::topic_configs::own_configs;

/// Deletes the objects of a generation whose cluster is stopped, and returns their number. Remote segments stay,
/// and so do the pieces that other generations use. An interrupted removal can be repeated.
pub async fn remove(
    storage: &RemoteStorage,
    backups: &[Backup],
    backup: &Backup,
    accepts_loss: bool,
) -> Result<usize, Error> {
    if !accepts_loss {
        require_no_left_out_topic(backups, backup)?;
    }
    let id = &backup.generation.id;
    let layout = &backup.layout;
    let running = liveness::find_running(storage, std::slice::from_ref(backup)).await?;
    if running.is_some() {
        return reject(format!("a cluster is still writing to generation {id}"));
    }
    let proof = OperatorRemoval::removal_of(layout);
    let mut count = 0;
    for prefix in proof.prefixes() {
        if prefix == layout.root() {
            count += remove_streams(storage, layout, &proof).await?;
        }
        for object in list(storage, &prefix).await? {
            storage.store().delete(&object.key, &proof).await?;
            count += 1;
        }
    }
    Ok(count)
}

/// Fails if the generation has the only copy of a topic that a restore has left out.
fn require_no_left_out_topic(backups: &[Backup], backup: &Backup) -> Result<(), Error> {
    let Some(mut missing) = backup.left_out.clone() else {
        return reject(
            "the marker of its restore is damaged, so it may have topics that were left out. To remove it \
             nevertheless, pass --accept-loss",
        );
    };
    let is_other = |it: &&Backup| {
        it.cluster_id == backup.cluster_id && it.generation.id != backup.generation.id
    };
    for image in backups.iter().filter(is_other).flat_map(|it| &it.image) {
        for id in added_topics(image) {
            missing.remove(&id);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }

    let name = |id: &Uuid| {
        let topic = backup.image.as_ref().and_then(|it| it.topics.get(*id));
        topic.map_or(id.to_string(), |it| it.name.to_string())
    };
    reject(format!(
        "it has the only copy of topics that a restore has left out: {}. Add them with milena undo and wait for the \
         next backup, or give them up with --accept-loss",
        Vec::from_iter(missing.iter().map(name)).join(", ")
    ))
}

/// The former ids of the topics that `milena undo` has finished. A topic that a client has created has only the name.
fn added_topics(image: &Image) -> impl Iterator<Item = Uuid> {
    image.topics.iter().filter_map(|topic| {
        let configs = own_configs(image, &topic.name);
        let mark = MirrorMark::read(|key| configs.get(key).map(String::as_str));
        let is_finished = mark.state == MirrorState::Promoted;
        mark.source.filter(|_| is_finished).map(|it| it.topic_id)
    })
}

async fn remove_streams(
    storage: &RemoteStorage,
    layout: &Layout,
    proof: &OperatorRemoval<'_>,
) -> Result<usize, Error> {
    let generations = list_generations(storage, layout).await?;
    let mut others = BTreeSet::from_iter(
        generations
            .iter()
            .filter_map(|it| u64::from_str_radix(&it.id, 16).ok()),
    );
    others.remove(&layout.generation_number());

    let mut count = 0;
    for topic in layout.stream_topics(storage).await? {
        for id in layout.stream_partitions(storage, topic).await? {
            let pieces = layout.stream_pieces(storage, id).await?;
            let keys_of = |generation| {
                Vec::from_iter(
                    owned(&pieces, generation)
                        .iter()
                        .map(|it| layout.piece(id, it)),
                )
            };
            let used = BTreeSet::from_iter(others.iter().copied().flat_map(keys_of));
            let mut keys = keys_of(layout.generation_number());
            keys.retain(|key| !used.contains(key));
            count += keys.len();
            keys.extend((keys.len() == pieces.len()).then(|| layout.stream_dir(id) + VERIFIED));
            for key in keys {
                storage.store().delete(&key, proof).await?;
            }
        }
    }
    Ok(count)
}
