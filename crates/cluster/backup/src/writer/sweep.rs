//! Finds the outdated objects that no later backup replaces.
//!
//! An object is normally queued for deletion when its successor is written. The copy of a log that has become empty or
//! is no longer compacted gets no successor, and neither do the last uploads of a deleted topic. They would stay
//! forever, so this module lists them every few backups and passes them to `cleanup.rs`.

use milena_base::{Offset, Timestamp, TopicIdPartition};

use super::cleanup::Outdated;
use super::{Host, INSPECTION_INTERVALS, Kinds, Progress, Round, Writer};
use crate::Error;
use crate::blobs::{self, Positions};
use crate::deletions::Deletion;
use crate::layout::list;
use crate::topic_configs::{Exclusion, has_log_backup};
use crate::topic_description::LogKind;

/// Whether this broker leads a log that needs no copy of its records below `end`.
pub(super) fn needs_no_copy(
    writer: &Writer<impl Host>,
    kinds: &Kinds<'_>,
    id: TopicIdPartition,
    end: Offset,
) -> bool {
    let leader = writer.host.leader_partition(id);
    let found = leader.and_then(|leader| Some((kinds.of(id.topic_id, &leader)?, leader)));
    found.is_some_and(|(kind, leader)| {
        let is_replaced = match kind {
            LogKind::Compacted => false,
            LogKind::Ordinary => writer.streams.has_reached(id, end),
            LogKind::Tiered | LogKind::Plain => true,
        };
        // A log that ends below its copy has lost records.
        end <= leader.reader.log_start() || is_replaced && end <= leader.high_watermark
    })
}

impl<H: Host + 'static> Round<'_, H> {
    /// `stored` are the positions that this backup has written.
    pub(super) async fn sweep(
        &self,
        stored: &Positions,
        progress: &mut Progress,
    ) -> Result<Vec<(Outdated, Timestamp)>, Error> {
        let now = self.storage.runtime().now();
        let swept_at = progress.swept_at.get_or_insert(now.mono);
        if now.mono.since(*swept_at) < self.settings.intervals(INSPECTION_INTERVALS) {
            return Ok(Vec::new());
        }
        *swept_at = now.mono;
        let copies = self.needless_copies(stored).await?.into_iter();
        let mut found = Vec::from_iter(copies.map(|(id, end)| (Outdated::Log(id, end), now.wall)));
        found.extend(self.outdated_streams(stored).await?);
        if self.writer.rank(self.image) == Some(0) {
            for deletion in
                Deletion::list(self.storage, &self.writer.identity.cluster_id, None).await?
            {
                let time = deletion.time;
                found.push((Outdated::FinalUpload(deletion), time));
            }
        }
        Ok(found)
    }

    /// The logs whose copies are no longer needed, each with the end of its copy. The bucket must already show the
    /// reason: a log start offset beyond the copy, or metadata with another cleanup policy.
    async fn needless_copies(
        &self,
        stored: &Positions,
    ) -> Result<Vec<(TopicIdPartition, Offset)>, Error> {
        let mut emptied = Vec::new();
        let mut uncompacted = Vec::new();
        for (id, pieces) in self
            .layout
            .pieces(self.storage, &self.layout.logs_dir())
            .await?
        {
            let end = pieces
                .iter()
                .map(|it| it.to)
                .fold(Offset::ZERO, Offset::max);
            match stored
                .get(&id)
                .filter(|_| needs_no_copy(self.writer, &self.kinds, id, end))
            {
                Some(position) if end <= position.log_start => emptied.push((id, end)),
                Some(_) => uncompacted.push((id, end)),
                None => {}
            }
        }

        if !uncompacted.is_empty()
            && let Some(newest) = list(self.storage, &self.layout.metadata_dir()).await?.pop()
        {
            let image = blobs::read_metadata(self.storage, &newest.key).await?;
            let exclusion = Exclusion::read(&image);
            emptied.extend(uncompacted.into_iter().filter(|(id, _)| {
                let topic = image.topics.get(id.topic_id);
                topic.is_some_and(|it| !has_log_backup(&image, &exclusion, &it.name))
            }));
        }
        Ok(emptied)
    }
}
