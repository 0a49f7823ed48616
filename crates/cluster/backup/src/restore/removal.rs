//! Removes the backups of one generation, which is one history of a cluster, on the operator's command.
//!
//! A cluster cleans up only its own generation, because it cannot know whether another is the only copy of lost data.
//! The others stay in the bucket until they are removed here.

use milena_tiered::RemoteStorage;

use super::{Backup, liveness, reject};
use crate::Error;
use crate::layout::list;
use crate::proof::OperatorRemoval;

/// Deletes the objects of a generation whose cluster is stopped, and returns their number. Remote segments stay,
/// because other generations share them. An interrupted removal can be repeated.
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
        for object in list(storage, &prefix).await? {
            storage.store().delete(&object.key, &proof).await?;
            count += 1;
        }
    }
    Ok(count)
}
