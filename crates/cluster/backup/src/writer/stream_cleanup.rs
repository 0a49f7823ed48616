//! Finds and deletes the pieces of streams that no restore needs.
//!
//! A piece goes once the log start offset has passed it for the deletion delay. The backed-up offsets of that time show
//! this, so a new process or leader needs no other state. If a topic is no longer ordinary, its stream goes too,
//! once the metadata of that time or the stream's break shows the change.

use std::time::Duration;

use milena_base::{Offset, Timestamp, TopicIdPartition, Uuid};
use milena_metadata::Image;
use milena_tiered::RemoteStorage;

use super::cleanup::{Outdated, delete_all};
use super::{Host, LeaderPartition, Round};
use crate::Error;
use crate::blobs::{self, Positions};
use crate::dating::is_future;
use crate::layout::{Layout, list};
use crate::positions::StoredPositions;
use crate::proof::Superseded;
use crate::streams::{VERIFIED, owned, tip};
use crate::topic_configs::Exclusion;
use crate::topic_description::LogKind;

/// The offset below which a log of this kind needs no stream.
pub(super) fn unneeded_below(kind: LogKind, leader: &LeaderPartition) -> Offset {
    let start = leader.reader.proven_start();
    match kind {
        LogKind::Ordinary => start,
        LogKind::Tiered => leader
            .reader
            .highest_remote()
            .map_or(start, |it| start.max(it + 1)),
        LogKind::Compacted | LogKind::Plain => leader.high_watermark,
    }
}

impl<H: Host + 'static> Round<'_, H> {
    /// `stored` are the positions that this backup has written.
    pub(super) async fn outdated_streams(
        &self,
        stored: &Positions,
    ) -> Result<Vec<(Outdated, Timestamp)>, Error> {
        let mut topics = self.layout.stream_topics(self.storage).await?;
        topics.retain(|id| self.image.topics.get(*id).is_some());
        if topics.is_empty() {
            return Ok(Vec::new());
        }

        let now = self.now();
        let layout = self
            .layout
            .as_of(Some(before(now, self.settings.deletion_delay)));
        let earlier = StoredPositions::read_recent(self.storage, &layout, 1).await?;
        let mut outdated = Vec::new();
        let mut changed = Vec::new();
        for id in stored.keys().filter(|id| topics.contains(&id.topic_id)) {
            let Some(leader) = self.leader_partition(*id) else {
                continue;
            };
            match (self.kinds.of(id.topic_id, &leader), earlier.latest.get(id)) {
                (Some(kind @ LogKind::Ordinary), Some((time, position))) => {
                    let has_piece = self.writer.streams.has_piece_below(*id, position.log_start);
                    let stream = Outdated::Stream(*id, kind, position.log_start);
                    outdated.extend(has_piece.then_some((stream, *time)));
                }
                (Some(LogKind::Ordinary) | None, _) => {}
                (Some(kind), _) => changed.push((*id, kind, unneeded_below(kind, &leader))),
            }
        }
        if changed.is_empty() {
            return Ok(outdated);
        }

        let image = last_metadata(self.storage, &layout).await?;
        let earlier = image.as_ref().map(|it| (it, Exclusion::read(it)));
        outdated.extend(changed.into_iter().map(|(id, kind, end)| {
            let since = earlier.as_ref().and_then(|(image, exclusion)| {
                let name = &image.topics.get(id.topic_id)?.name;
                // The metadata lacks the brokers' default policy, so `has_rested` checks the time of the break instead.
                let had_changed = kind == LogKind::Compacted
                    || image.configs.is_tiered(name)
                    || exclusion.has(name);
                had_changed.then_some(image.provenance.timestamp)
            });
            (Outdated::Stream(id, kind, end), since.unwrap_or(now))
        }));
        Ok(outdated)
    }
}

fn before(now: Timestamp, delay: Duration) -> Timestamp {
    let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    Timestamp(now.0.saturating_sub(delay_ms))
}

async fn last_metadata(storage: &RemoteStorage, layout: &Layout) -> Result<Option<Image>, Error> {
    let objects = list(storage, &layout.metadata_dir()).await?;
    let Some(last) = objects
        .iter()
        .rfind(|it| layout.parse_metadata(&it.key).is_some())
    else {
        return Ok(None);
    };
    match blobs::read_metadata(storage, &last.key).await {
        Err(error) if error.needs_new_copy() => Ok(None),
        image => image.map(Some),
    }
}

/// Whether the stream of a log that is no longer ordinary has got neither a piece nor its break within the delay. The
/// log may have been ordinary again in between.
pub(super) async fn has_rested(
    storage: &RemoteStorage,
    layout: &Layout,
    id: TopicIdPartition,
    kind: LogKind,
    delay: Duration,
) -> Result<bool, Error> {
    let pieces = layout.stream_pieces(storage, id).await?;
    let generation = layout.generation_number();
    let now = storage.runtime().now().wall;
    let lacks_break = kind == LogKind::Compacted && tip(&pieces, generation).is_some();
    let is_recent = |time| time > before(now, delay) && !is_future(time, now);
    Ok(!lacks_break
        && !owned(&pieces, generation)
            .iter()
            .any(|it| is_recent(it.time)))
}

/// Deletes this generation's pieces of a log that end at or below `end`.
pub(crate) async fn delete_stream(
    storage: &RemoteStorage,
    proof: &Superseded,
    id: TopicIdPartition,
    end: Offset,
) -> Result<(), Error> {
    let layout = proof.layout();
    let all = layout.stream_pieces(storage, id).await?;
    let mut pieces = owned(&all, layout.generation_number());
    pieces.retain(|it| it.to <= end);
    let mut keys = Vec::from_iter(pieces.iter().map(|it| layout.piece(id, it)));
    keys.extend(
        (!all.is_empty() && pieces.len() == all.len()).then(|| layout.stream_dir(id) + VERIFIED),
    );
    delete_all(storage, proof, keys).await
}

pub(super) async fn delete_streams(
    storage: &RemoteStorage,
    proof: &Superseded,
    topic: Uuid,
) -> Result<(), Error> {
    for id in proof.layout().stream_partitions(storage, topic).await? {
        delete_stream(storage, proof, id, Offset::MAX).await?;
    }
    Ok(())
}
