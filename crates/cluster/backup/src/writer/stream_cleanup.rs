//! Finds and deletes the pieces of streams that no restore needs.
//!
//! A piece goes once the log start offset has passed it for the deletion delay. The backed-up offsets of that time show
//! this, so a new process or leader needs no other state. If a topic is no longer ordinary, its stream goes too.

use milena_base::{Offset, Timestamp, TopicIdPartition, Uuid};
use milena_tiered::RemoteStorage;

use super::cleanup::{Outdated, delete_all};
use super::{Host, LeaderPartition, Round};
use crate::Error;
use crate::blobs::Positions;
use crate::positions::StoredPositions;
use crate::proof::Superseded;
use crate::streams::{VERIFIED, owned};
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
        let delay_ms = i64::try_from(self.settings.deletion_delay.as_millis()).unwrap_or(i64::MAX);
        let layout = self
            .layout
            .as_of(Some(Timestamp(now.0.saturating_sub(delay_ms))));
        let earlier = StoredPositions::read_recent(self.storage, &layout, 1).await?;
        let outdated = stored
            .keys()
            .filter(|id| topics.contains(&id.topic_id))
            .filter_map(|id| {
                let leader = self.leader_partition(*id)?;
                let kind = self.kinds.of(id.topic_id, &leader)?;
                if kind != LogKind::Ordinary {
                    return Some((
                        Outdated::Stream(*id, kind, unneeded_below(kind, &leader)),
                        now,
                    ));
                }
                let (time, position) = earlier.latest.get(id)?;
                let has_piece = self.writer.streams.has_piece_below(*id, position.log_start);
                has_piece.then_some((Outdated::Stream(*id, kind, position.log_start), *time))
            });
        Ok(outdated.collect())
    }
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
