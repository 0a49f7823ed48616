//! Plans the logs whose records are in the backup itself, as a chain or a stream, and verifies all their pieces.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Epoch, Offset, TopicIdPartition};
use milena_tiered::{RemoteStorage, catalog};

use super::pieces::{CONCURRENT_LOGS, PieceReader};
use super::plan::PartitionPlans;
use super::streams::Streams;
use super::{Findings, PartitionPlan, Plan, Progress, Source, Step};
use crate::Error;
use crate::layout::{Piece, chain_with_gaps};
use crate::positions::StoredPositions;
use crate::topic_configs::{Exclusion, has_log_backup};

impl Plan {
    /// The name and the pieces of each log whose records are in the backup itself.
    pub(super) async fn list_logs(
        &mut self,
        storage: &RemoteStorage,
        positions: &StoredPositions,
    ) -> Result<Vec<(TopicIdPartition, String, Vec<Piece>)>, Error> {
        let layout = self.backup.layout.clone();
        let mut all = layout
            .as_of(None)
            .pieces(storage, &layout.logs_dir())
            .await?;

        // Set aside the pieces that were written after the time to restore.
        let mut later = BTreeSet::new();
        for (id, pieces) in &mut all {
            let is_later =
                |piece: &mut Piece| layout.until().is_some_and(|until| piece.time > until);
            later.extend(pieces.extract_if(.., is_later).map(|piece| (*id, piece.to)));
        }
        let streams = self.read_streams(storage, positions).await?;
        self.check_last_pieces(&mut all, &later, &streams, positions);
        Ok(self.choose_copies(all, streams, positions))
    }

    /// Verifies and plans those logs.
    pub(super) async fn backed_up_partitions(
        &mut self,
        storage: &RemoteStorage,
        positions: &StoredPositions,
        progress: &Progress,
    ) -> Result<PartitionPlans, Error> {
        let layout = self.backup.layout.clone();
        let logs = self.list_logs(storage, positions).await?;
        let piece_count = logs.iter().map(|(_, _, chain)| chain.len()).sum();
        progress.begin(Step::VerifyLogs, piece_count);
        let verify = async |(id, name, chain): (TopicIdPartition, String, Vec<Piece>)| {
            let mut pieces = PieceReader::new(storage, &layout, id, chain);
            loop {
                let (plan, findings) = PartitionPlan::verify(&name, &mut pieces, progress).await?;
                if findings.losses.is_empty() || !pieces.switch_to_newer_copy().await? {
                    return Ok::<_, Error>((id, plan, findings));
                }
            }
        };

        let mut reads = stream::iter(logs).map(verify).buffered(CONCURRENT_LOGS);
        let mut plans = PartitionPlans::new();
        while let Some((id, plan, findings)) = reads.try_next().await? {
            plans.insert(id, plan);
            self.findings.merge(findings);
        }
        Ok(plans)
    }

    /// The name and the pieces of each log. After a change of its cleanup policy, the longer of its two copies applies.
    fn choose_copies(
        &mut self,
        mut chains: BTreeMap<TopicIdPartition, Vec<Piece>>,
        mut streams: Streams,
        positions: &StoredPositions,
    ) -> Vec<(TopicIdPartition, String, Vec<Piece>)> {
        let exclusion = Exclusion::read(&self.image);
        let mut logs = Vec::new();
        for id in self.partition_ids() {
            let topic = self
                .image
                .topics
                .get(id.topic_id)
                .map(|it| it.name.clone())
                .unwrap_or_default();
            // A restore rebuilds the topic of remote segments from the segments that it finds.
            if *topic == *catalog::TOPIC {
                continue;
            }
            // Its stream has the records that are not uploaded yet, if it was ordinary before.
            let is_tiered = self.image.configs.is_tiered(&topic);

            let name = format!("{topic}-{}", id.partition);
            let log_start = positions
                .latest
                .get(&id)
                .map(|(_, position)| position.log_start);
            // The last copy of an emptied log is neither replaced nor verified.
            let chain = chains
                .remove(&id)
                .filter(|it| !is_tiered && it.iter().any(|piece| Some(piece.to) > log_start));
            let chain = chain_with_gaps(&chain.unwrap_or_default());
            let stream = streams.remove(&id).unwrap_or_default();
            let end = |pieces: &[Piece]| pieces.last().map(|it| it.to);
            let is_expected = self.backup.has_streams
                && !is_tiered
                && !exclusion.has(&topic)
                && !has_log_backup(&self.image, &exclusion, &topic);
            let pieces = if !chain.is_empty() && end(&chain) >= end(&stream) {
                chain
            } else {
                if is_expected {
                    self.check_stream_ends(&name, id, &stream, positions);
                }
                stream
            };
            logs.extend((!pieces.is_empty()).then_some((id, name, pieces)));
        }
        logs
    }

    /// No later piece shows that the last one of a log is missing, but the offsets of a complete backup do. `later` has
    /// the ends of the pieces after the time to return to, because a backup can be in progress at that time.
    ///
    /// A topic that is no longer compacted keeps its last copy for a while. That is left out, because it lacks the later
    /// tombstones.
    fn check_last_pieces(
        &mut self,
        pieces: &mut BTreeMap<TopicIdPartition, Vec<Piece>>,
        later: &BTreeSet<(TopicIdPartition, Offset)>,
        streams: &Streams,
        positions: &StoredPositions,
    ) {
        let exclusion = Exclusion::read(&self.image);
        for (id, end) in &positions.complete_ends {
            let Some(topic) = self.image.topics.get(id.topic_id) else {
                continue;
            };
            let chain = chain_with_gaps(pieces.get(id).map_or(&[], Vec::as_slice));
            let found = chain.last().map_or(Offset::ZERO, |last| last.to);
            let (_, position) = &positions.latest[id];
            let from = found.max(position.log_start);
            let is_written_later = later.contains(&(*id, *end));
            let was_in_progress = !chain.is_empty() && is_written_later;
            if from >= *end || was_in_progress {
                continue;
            }
            let is_in_stream = streams
                .get(id)
                .and_then(|it| it.last())
                .is_some_and(|it| it.to >= *end);
            if is_in_stream || !has_log_backup(&self.image, &exclusion, &topic.name) {
                pieces.remove(id);
                continue;
            }
            let name = format!("{}-{}", topic.name, id.partition);
            let offsets = format!("the offsets {from} to {}", *end - 1);
            // A later copy is no substitute, because it can have the tombstones of the mistake that is being undone.
            self.findings.losses.push(if is_written_later {
                format!(
                    "The backup of {name} has {offsets} only in a copy that began after that time. Choose a later time."
                )
            } else {
                format!("The backup of {name} lacks the object with {offsets}.")
            });
        }
    }
}

impl PartitionPlan {
    /// Uses the intact pieces of the log `name`, and describes the offsets that are lost.
    async fn verify(
        name: &str,
        pieces: &mut PieceReader<'_>,
        progress: &Progress,
    ) -> Result<(PartitionPlan, Findings), Error> {
        let mut plan = PartitionPlan::empty(Epoch::NONE);
        let mut findings = Findings::default();
        let mut losses = Vec::new();
        let mut end = None;
        while let Some((piece, input)) = pieces.next().await {
            plan.epoch = plan.epoch.max(piece.chain.0).max(piece.last_epoch);
            plan.known_end = plan.known_end.max(piece.to);

            let from = piece.from;
            let last = piece.to - 1;
            losses.extend(describe_gap(end.replace(piece.to), &piece));

            if let Some(pair) = input.as_ref().ok().and_then(|input| input.key_pair()) {
                findings.add_backup_key(pair);
            }
            let size = Cell::new(0);
            let count = |bytes| {
                size.set(size.get() + bytes as u64);
                progress.add_bytes(bytes);
            };
            match async { input?.verify(count).await }.await {
                Ok(()) => {
                    plan.pieces.push(piece);
                    plan.bytes += size.get();
                }
                Err(error) if error.is_damage() => {
                    losses.push(format!("has lost the offsets {from} to {last}: {error}"));
                }
                Err(Error::MissingKey(reason)) if piece.stream.is_some() => {
                    losses.push(format!("cannot be read from {from} to {last}: {reason}"));
                }
                // All pieces of a chain have the same key pair.
                Err(Error::MissingKey(reason)) => {
                    losses.push(format!("cannot be read from offset {from} on: {reason}"));
                    break;
                }
                Err(error) => return Err(error),
            }
            progress.advance();
        }

        if let Some((first, last)) = plan.pieces.first().zip(plan.pieces.last()) {
            plan.source = Source::Backup;
            plan.time = Some(last.time);
            plan.start = first.from;
            plan.end = last.to;
        }
        let describe = |loss| format!("The backup of {name} {loss}.");
        findings.losses.extend(losses.into_iter().map(describe));
        Ok((plan, findings))
    }
}

/// Each piece must begin where the previous one has ended.
fn describe_gap(previous_end: Option<Offset>, piece: &Piece) -> Option<String> {
    let from = piece.from;
    match previous_end {
        None if !piece.is_first() => {
            Some(format!("lacks the object with the offsets below {from}"))
        }
        Some(end) if end < from => Some(format!(
            "lacks the object with the offsets {end} to {}",
            from - 1
        )),
        _ => None,
    }
}
