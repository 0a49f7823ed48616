//! Deletes outdated backups in the background, so that no backup waits for it.
//!
//! Each backup queues the objects that it has made unnecessary. They stay for `remote.storage.deletion.delay.ms`, so
//! that an earlier time can be restored, and long enough for a restore that is reading them. The queue is only in
//! memory. The key of an object's successor shows when it was replaced, so a new process or leader finds the object
//! again and continues the delay.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::try_join_all;
use milena_base::{Instant, Now, Offset, Timestamp, TopicIdPartition};
use milena_metadata::Image;
use milena_tiered::RemoteStorage;

use super::age::{MonoMs, mono_ms};
use super::stream_cleanup::{delete_stream, delete_streams, has_rested, unneeded_below};
use super::sweep::needs_no_copy;
use super::{Host, Kinds, Settings, Task, Writer};
use crate::Error;
use crate::blobs;
use crate::deletions::Deletion;
use crate::layout::{Chain, current_chain, list};
use crate::proof::Superseded;
use crate::topic_description::LogKind;

/// Without a delay, an outdated object stays for this many backup intervals, up to [`GRACE_MAX`].
const GRACE_INTERVALS: u32 = 10;
const GRACE_MAX: Duration = Duration::from_hours(1);
const CONCURRENT_DELETIONS: usize = 8;
/// A few objects that cannot be deleted do not stop a pass, but a failing store does.
const FAILURES_MAX: usize = 8;

/// Something that a newer backup has replaced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outdated {
    /// An object without data, or with a time in the future that hides newer ones. It is not delayed.
    Obsolete(String),
    Positions(String),
    /// A backup of the metadata, with the next one. The logs of the topics that only it has are deleted with it.
    Metadata {
        key: String,
        next: String,
    },
    Chain(TopicIdPartition, Chain),
    /// All copies of a log, unless one has grown beyond this offset.
    Log(TopicIdPartition, Offset),
    FinalUpload(Deletion),
    /// The pieces of a stream up to this offset, unless the log is of another kind by then.
    Stream(TopicIdPartition, LogKind, Offset),
}

#[derive(Clone, Copy, Debug)]
struct Replacement {
    time: Timestamp,
    /// `time` on the monotonic clock.
    replaced_at: MonoMs,
    found_at: Instant,
}

impl Replacement {
    fn new(time: Timestamp, now: Now) -> Replacement {
        Replacement {
            time,
            replaced_at: mono_ms(now) - now.wall.0.saturating_sub(time.0).max(0),
            found_at: now.mono,
        }
    }

    fn is_due(self, outdated: &Outdated, settings: Settings, now: Now) -> bool {
        let waited = now.mono.since(self.found_at);
        // The wall clock may be wrong now, or may have been wrong at the discovery, so the lower age applies.
        let wall_age_ms = now.wall.0.saturating_sub(self.time.0);
        let mono_age_ms = mono_ms(now).saturating_sub(self.replaced_at);
        let age = Duration::from_millis(wall_age_ms.min(mono_age_ms).max(0) as u64);
        let is_delay_over = age.max(waited) >= settings.deletion_delay;
        let grace = settings.intervals(GRACE_INTERVALS).min(GRACE_MAX);
        match outdated {
            Outdated::Obsolete(_) => true,
            // Several newer ones were retained first.
            Outdated::Metadata { .. } => is_delay_over,
            Outdated::Positions(_)
            | Outdated::Chain(..)
            | Outdated::Log(..)
            | Outdated::Stream(..)
            | Outdated::FinalUpload(_) => is_delay_over && waited >= grace,
        }
    }
}

#[derive(Debug, Default)]
struct Queue {
    proof: Option<Superseded>,
    outdated: BTreeMap<Outdated, Replacement>,
}

/// What waits to be deleted. Backups find it again in their listings if it is forgotten.
#[derive(Debug, Default)]
pub(super) struct Cleanup(Mutex<Queue>);

impl Cleanup {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().expect("no panic while held")
    }

    /// Each object comes with the time at which it was replaced.
    pub fn add(&self, proof: Superseded, found: Vec<(Outdated, Timestamp)>, now: Now) {
        let mut queue = self.lock();
        queue.proof = Some(proof);
        for (outdated, time) in found {
            let new = Replacement::new(time, now);
            let known = queue.outdated.entry(outdated).or_insert(new);
            known.time = known.time.min(time);
            known.replaced_at = known.replaced_at.min(new.replaced_at);
        }
    }

    /// Forgets everything, because the generation or the store has changed.
    pub fn clear(&self) {
        *self.lock() = Queue::default();
    }

    fn due(&self, settings: Settings, now: Now) -> Option<(Superseded, Vec<Outdated>)> {
        let queue = self.lock();
        let due = queue
            .outdated
            .iter()
            .filter(|(outdated, it)| it.is_due(outdated, settings, now));
        Some((
            queue.proof.clone()?,
            due.map(|(outdated, _)| outdated.clone()).collect(),
        ))
    }
}

pub(super) async fn run<H: Host>(writer: Arc<Writer<H>>) {
    let storage = &*writer.storage;
    let cleanup = &writer.cleanup;
    loop {
        let (settings, image) = writer.next_background_step().await;
        let Some((proof, due)) = cleanup.due(settings, storage.runtime().now()) else {
            continue;
        };

        let kinds = LazyLock::new(|| Kinds::new(&image));
        let mut errors = Vec::new();
        let mut is_metadata_stuck = false;
        for outdated in &due {
            let is_queued = cleanup.lock().outdated.contains_key(outdated);
            if !is_queued || !storage.gate().may_delete() || errors.len() == FAILURES_MAX {
                break;
            }
            // The deletion of older metadata has to read the next one.
            let is_metadata = matches!(outdated, Outdated::Metadata { .. });
            if is_metadata && is_metadata_stuck {
                continue;
            }
            match delete(&writer, &proof, outdated, &kinds).await {
                Ok(()) => _ = cleanup.lock().outdated.remove(outdated),
                Err(error) => {
                    is_metadata_stuck |= is_metadata;
                    errors.push(error);
                }
            }
        }

        let result = errors.pop().map_or(Ok(()), Err);
        writer.host.report(Task::Cleanup, result);
    }
}

/// Deletes the objects of one entry of the queue. The entry can be days old, so the copy of a log is deleted only if a
/// new listing shows that it is still unnecessary.
async fn delete<H: Host>(
    writer: &Writer<H>,
    proof: &Superseded,
    outdated: &Outdated,
    kinds: &Kinds<'_>,
) -> Result<(), Error> {
    let storage = &*writer.storage;
    let image = kinds.image;
    match outdated {
        Outdated::FinalUpload(deletion) => {
            deletion
                .expire(storage, &writer.identity.cluster_id, image, proof)
                .await
        }
        Outdated::Log(id, end) => {
            let layout = proof.layout();
            let pieces = layout.stored_pieces(storage, *id).await?;
            if pieces.iter().any(|piece| piece.to > *end)
                || !needs_no_copy(writer, kinds, *id, *end)
            {
                return Ok(());
            }

            let keys = Vec::from_iter(pieces.iter().map(|piece| layout.piece(*id, piece)));
            delete_all(storage, proof, keys).await
        }
        Outdated::Stream(id, kind, end) => {
            let delay = writer
                .host
                .settings()
                .map_or(Duration::MAX, |it| it.deletion_delay);
            if *kind != LogKind::Ordinary
                && !has_rested(storage, proof.layout(), *id, *kind, delay).await?
            {
                return Ok(());
            }
            let leader = writer.host.leader_partition(*id);
            let is_same = |it: &_| kinds.of(id.topic_id, it) == Some(*kind);
            let Some(leader) = leader.filter(is_same) else {
                return Ok(());
            };
            let end = unneeded_below(*kind, &leader).min(*end);
            delete_stream(storage, proof, *id, end).await
        }
        Outdated::Obsolete(key) | Outdated::Positions(key) => proof.delete(storage, key).await,
        Outdated::Metadata { key, next } => {
            match delete_removed_topics(storage, proof, [key, next], image).await {
                Err(error) if !error.is_unreadable() => Err(error),
                _ => proof.delete(storage, key).await,
            }
        }
        Outdated::Chain(id, chain) => delete_chain(storage, proof, *id, *chain).await,
    }
}

async fn delete_chain(
    storage: &RemoteStorage,
    proof: &Superseded,
    id: TopicIdPartition,
    chain: Chain,
) -> Result<(), Error> {
    let layout = proof.layout();
    let pieces = layout.stored_pieces(storage, id).await?;
    // The newer copy may have been lost since.
    if current_chain(&pieces)
        .first()
        .is_none_or(|first| first.chain <= chain)
    {
        return Ok(());
    }

    // Earlier releases leave the empty pieces of a chain behind.
    let old = pieces
        .iter()
        .filter(|piece| piece.chain == chain || piece.chain < chain && piece.from == piece.to);
    delete_all(
        storage,
        proof,
        old.map(|piece| layout.piece(id, piece)).collect(),
    )
    .await
}

pub(super) async fn delete_all(
    storage: &RemoteStorage,
    proof: &Superseded,
    keys: Vec<String>,
) -> Result<(), Error> {
    for chunk in keys.chunks(CONCURRENT_DELETIONS) {
        let deletions: Vec<_> = chunk.iter().map(|key| proof.delete(storage, key)).collect();
        try_join_all(deletions).await?;
    }
    Ok(())
}

/// Deletes the logs of the topics that were removed between two backups of the metadata. A topic id that is merely
/// unknown may belong to newer metadata.
async fn delete_removed_topics(
    storage: &RemoteStorage,
    proof: &Superseded,
    [earlier, next]: [&String; 2],
    current: &Image,
) -> Result<(), Error> {
    let earlier = blobs::read_metadata(storage, earlier).await?;
    let mut removed = Vec::from_iter(earlier.topics.iter().map(|topic| topic.id));
    removed.retain(|id| current.topics.get(*id).is_none());
    if removed.is_empty() {
        return Ok(());
    }
    let next = blobs::read_metadata(storage, next).await?;
    removed.retain(|id| next.topics.get(*id).is_none());
    for id in removed {
        delete_streams(storage, proof, id).await?;
        let objects = list(storage, &proof.layout().topic_dir(id)).await?;
        delete_all(
            storage,
            proof,
            objects.into_iter().map(|it| it.key).collect(),
        )
        .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{HOUR, NOW};

    #[test]
    fn the_delay_counts_from_the_replacement_and_the_grace_period_from_its_discovery() {
        let is_due = |delay_ms, replaced_ms, waited_ms: u64| {
            let settings = Settings {
                interval: Duration::from_secs(1),
                may_delete: true,
                deletion_delay: Duration::from_millis(delay_ms),
                copy_bytes_per_second: u64::MAX,
            };
            let found_at = Now::from_millis(0, 100_000 - waited_ms as i64);
            let replacement = Replacement::new(Timestamp(replaced_ms), found_at);
            let now = Now::from_millis(waited_ms, 100_000);
            replacement.is_due(&Outdated::Positions(String::new()), settings, now)
        };
        assert!(!is_due(0, 0, 9_999) && is_due(0, 100_000, 10_000));
        assert!(!is_due(60_000, 40_001, 10_000) && is_due(60_000, 40_000, 10_000));
        assert!(!is_due(60_000, i64::MAX, 59_999) && is_due(60_000, i64::MAX, 60_000));
    }

    #[test]
    fn a_clock_that_was_wrong_at_the_discovery_does_not_shorten_the_delay() {
        let settings = Settings {
            interval: Duration::from_secs(1),
            may_delete: true,
            deletion_delay: Duration::from_mins(1),
            copy_bytes_per_second: u64::MAX,
        };
        for (replaced_ms, found_ms) in [(NOW, NOW + HOUR), (NOW - HOUR, NOW - HOUR)] {
            let found_at = Now::from_millis(0, found_ms);
            let replacement = Replacement::new(Timestamp(replaced_ms), found_at);
            let is_due = |waited_ms: u64| {
                let now = Now::from_millis(waited_ms, NOW + waited_ms as i64);
                replacement.is_due(&Outdated::Positions(String::new()), settings, now)
            };
            assert!(!is_due(59_999) && is_due(60_000));
        }
    }
}
