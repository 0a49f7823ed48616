//! Removes the backups of one generation, which is one history of a cluster, on the operator's command.
//!
//! A cluster cleans up only its own generation, because it cannot know whether another is the only copy of lost data.
//! The others stay in the bucket until they are removed here.

use std::collections::BTreeSet;

use milena_tiered::RemoteStorage;

use super::{Backup, liveness, reject};
use crate::Error;
use crate::layout::{Layout, list, list_generations};
use crate::proof::OperatorRemoval;
use crate::streams::{VERIFIED, owned};

/// Deletes the objects of a generation whose cluster is stopped, and returns their number. Remote segments stay,
/// and so do the pieces that other generations use. An interrupted removal can be repeated.
pub async fn remove(storage: &RemoteStorage, backup: &Backup) -> Result<usize, Error> {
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
