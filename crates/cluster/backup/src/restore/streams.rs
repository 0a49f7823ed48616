//! Finds the pieces of the ordinary logs (see `crate::streams`), and the offsets that they lack.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Offset, TopicIdPartition};
use milena_tiered::RemoteStorage;

use super::{PartitionPlan, Plan};
use crate::Error;
use crate::layout::Piece;
use crate::positions::StoredPositions;

const CONCURRENT_LISTINGS: usize = 16;

pub(super) type Streams = BTreeMap<TopicIdPartition, Vec<Piece>>;

impl Plan {
    /// The pieces between the log start offset and the time to restore, for each log that has any.
    pub(super) async fn read_streams(
        &self,
        storage: &RemoteStorage,
        positions: &StoredPositions,
    ) -> Result<Streams, Error> {
        let layout = &self.backup.layout;
        let topics = layout.stream_topics(storage).await?;
        let mut ids = self.partition_ids();
        ids.retain(|id| topics.contains(&id.topic_id));

        let read = async |id: TopicIdPartition| {
            let mut pieces = layout.stream_of(storage, id).await?;
            let position = positions.latest.get(&id).map(|(_, position)| position);
            pieces.retain(|piece| {
                let is_in_time = layout.until().is_none_or(|until| match position {
                    // A piece that was repaired has a later time than its records.
                    Some(position) => piece.from < position.high_watermark,
                    None => piece.time <= until,
                });
                is_in_time && position.is_none_or(|it| piece.to > it.log_start)
            });
            Ok::<_, Error>((id, pieces))
        };
        let reads = stream::iter(ids).map(read).buffered(CONCURRENT_LISTINGS);
        let mut streams: Streams = reads.try_collect().await?;
        streams.retain(|_, pieces| !pieces.is_empty());
        Ok(streams)
    }

    /// A topic that has just become tiered has more records in its stream, until the uploads catch up.
    pub(super) fn choose_source(
        &mut self,
        id: TopicIdPartition,
        tiered: PartitionPlan,
        stream: Option<PartitionPlan>,
        positions: &StoredPositions,
    ) -> PartitionPlan {
        let Some(stream) = stream.filter(|it| it.end > tiered.end) else {
            return tiered;
        };
        let position = positions.latest.get(&id);
        let start = position.map_or(Offset::ZERO, |(_, it)| it.log_start);
        if stream.start <= start || tiered.end <= start {
            return stream;
        }
        let name = self.image.topics.get(id.topic_id).map(|it| it.name.clone());
        self.findings.late.push(format!(
            "{}-{} is restored from its remote segments, which lack the backed-up offsets {} to {}.",
            name.unwrap_or_default(),
            id.partition,
            tiered.end,
            stream.end - 1
        ));
        tiered
    }

    /// Reports what a complete backup had of an ordinary log, and `pieces` lack at either end.
    pub(super) fn check_stream_ends(
        &mut self,
        name: &str,
        id: TopicIdPartition,
        pieces: &[Piece],
        positions: &StoredPositions,
    ) {
        let Some(((_, position), end)) = positions
            .latest
            .get(&id)
            .zip(positions.complete_ends.get(&id))
        else {
            return;
        };
        let start = position.log_start;
        let stored = pieces.first().zip(pieces.last());
        let (from, to) = stored.map_or((*end, *end), |(first, last)| (first.from, last.to));
        let gaps: [(Offset, Offset); 2] = [(start, from.min(*end)), (to.max(start), *end)];
        for (from, to) in gaps.into_iter().filter(|(from, to)| from < to) {
            let loss = format!(
                "The backup of {name} lacks the offsets {from} to {}.",
                to - 1
            );
            self.findings.losses.push(loss);
        }
    }
}
