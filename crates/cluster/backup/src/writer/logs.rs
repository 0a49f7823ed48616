//! Backs up a compacted log incrementally. Tiered storage does not upload such logs.
//!
//! Copying the whole log in every backup would be too costly. So the backup is a chain of objects, called pieces: the
//! first is a full copy, and each further one has the batches that were committed since. A new chain begins if:
//!
//! - the additions have become too large or too many;
//! - a piece is missing, damaged, or encrypted with an earlier key pair;
//! - compaction may have removed a tombstone that the chain lacks, so that a restore would bring its key back; or
//! - the chain has kept values for too long that the log has removed.
//!
//! A log that has lost records of its backup never replaces that backup.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{Epoch, Instant, Offset, Plant, Timestamp, TopicIdPartition, planted};
use milena_log::{LogReader, ReadError};
use milena_tiered::storage::BlobWriter;
use tracing::{info, warn};

use super::cleanup::Outdated;
use super::{Host, INSPECTION_INTERVALS, LeaderPartition, LogProgress, Progress, Round};
use crate::Error;
use crate::blobs;
use crate::dating::is_future;
use crate::layout::{Chain, Piece, chain_with_gaps, current_chain};

pub(super) const READ_BYTES: u32 = 1 << 20;
const CHAIN_PIECES_MAX: usize = 500;
/// A chain is replaced when its further pieces are larger than both this and its first piece.
const CHAIN_GROWTH_MIN: u64 = 1 << 20;
/// A chain with erased values is replaced at this age, even if `delete.retention.ms` is longer.
const ERASURE_MS_MAX: i64 = 24 * 3_600_000;

/// The result of backing up a log.
pub(super) enum Outcome {
    /// With the older chains, and the times at which they were replaced.
    Current(Vec<(Outdated, Timestamp)>),
    /// The log has lost records that the generation holds, so it must not replace them.
    Truncated,
}

/// Why a log has to be copied again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    MissingObject,
    Damage,
    RetiredKey,
    /// The chain can be restored, but a new object would be encrypted differently.
    OldKey,
}

impl LogProgress {
    /// The last inspection, unless the clock was set back since.
    fn inspection(self, now: Timestamp) -> Option<Instant> {
        self.inspected_at
            .filter(|_| !is_future(self.complete_at, now))
    }
}

impl<H: Host + 'static> Round<'_, H> {
    /// Brings the backup of one log up to its high watermark. An unchanged log causes no request until its next
    /// inspection, which lists its pieces and checks their key pair.
    pub(super) async fn back_up_log(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        progress: &mut Progress,
    ) -> Result<Outcome, Error> {
        let now = self.storage.runtime().now();
        let end = leader.high_watermark;
        let known = progress.logs.get(&id).copied();
        let damaged = self.writer.damaged.lock().get(&id).copied();

        // The last inspection stays valid for a while, unless the verification has found damage since.
        let period = self.settings.intervals(INSPECTION_INTERVALS);
        let inspected_at = known.and_then(|log| log.inspection(now.wall));
        let is_empty = end <= leader.reader.proven_start();
        let is_valid = |at: &Instant| {
            let is_recent = now.mono.since(*at) < period && damaged.is_none();
            (is_recent || planted(Plant::UnverifiedBackup)) && !is_empty
        };
        let mut inspected_at = inspected_at.filter(is_valid);

        let mut outdated = Vec::new();
        let mut copied_clean_to = known.and_then(|log| log.copied_clean_to);
        if !is_empty && (inspected_at.is_none() || known.is_none_or(|log| log.end != end)) {
            let pieces = self.layout.pieces_of(self.storage, id).await?;
            let chain = current_chain(&pieces);
            let mut defect = find_listed_defect(&pieces, &chain, known, damaged);
            if defect.is_none() && inspected_at.is_none() {
                defect = self.find_old_key(id, &chain).await?;
            }
            progress.is_broken |= defect.is_some_and(|defect| defect != Defect::OldKey);
            inspected_at = inspected_at.or(Some(now.mono));
            let is_sound = defect.is_none()
                && !chain.first().is_some_and(|first| {
                    has_erased_values(first, leader, copied_clean_to, now.wall)
                });

            // Keep the chain as it is, extend it, or replace it.
            let current = match chain.last() {
                // The high watermark of a new leader is briefly lower than that of the previous one.
                Some(last)
                    if (last.to > end || last.to == end && is_sound)
                        && is_prefix_of(last, &leader.reader) =>
                {
                    inspected_at = inspected_at.filter(|_| is_sound);
                    *last
                }
                Some(last) if is_sound && can_extend(&chain, leader, known, now.wall) => {
                    self.extend(id, leader, last).await?
                }
                Some(last) if is_lost(last, leader)? => return Ok(Outcome::Truncated),
                _ => {
                    defect.inspect(|defect| log_defect(*defect, leader));
                    let last = self.begin_chain(id, leader, &pieces).await?;
                    copied_clean_to = Some((last.chain, leader.cleaned_to));
                    last
                }
            };
            self.correct_time(id, &current).await?;
            outdated = older_chains(id, &pieces, &current);
        }

        if damaged.is_some() && (inspected_at.is_some() || is_empty) {
            self.writer.damaged.lock().remove(&id);
        }
        let complete = LogProgress {
            complete_at: now.wall,
            end,
            inspected_at,
            retention_changes: leader.retention_changes,
            copied_clean_to,
        };
        progress.logs.insert(id, complete);
        Ok(Outcome::Current(outdated))
    }

    /// A chain is extended only if both of its ends have the current key pair, so the other pieces are not read.
    async fn find_old_key(
        &self,
        id: TopicIdPartition,
        chain: &[Piece],
    ) -> Result<Option<Defect>, Error> {
        let (first, rest) = chain.split_at(chain.len().min(1));
        for piece in first.iter().chain(rest.last()) {
            let key = self.layout.piece(id, piece);
            match self.storage.key_of_blob(&key).await.map_err(Error::from) {
                Ok(needed) if needed.is_current => {}
                Ok(needed) if needed.is_available => return Ok(Some(Defect::OldKey)),
                Ok(_) => return Ok(Some(Defect::RetiredKey)),
                Err(error) if error.needs_new_copy() => return Ok(Some(Defect::Damage)),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Returns the last piece of the new chain.
    async fn begin_chain(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        earlier: &[Piece],
    ) -> Result<Piece, Error> {
        // The new chain would replace one that may still have those records.
        if let Some(missing) = leader.reader.missing_start() {
            return Err(read_failure(&leader.reader, missing.into()));
        }

        let previous = earlier.iter().max_by_key(|it| (it.chain, it.time));
        let time = self.time_after(previous.map_or(Timestamp::NONE, |piece| match piece.chain {
            (epoch, _) if epoch < leader.leader_epoch => piece.time,
            (_, started) => piece.time.max(started),
        }));
        let chain = (leader.leader_epoch, time);
        let from = leader.reader.log_start();
        let first = self.write_piece(id, leader, chain, from, time).await?;
        // During a long copy, the cleaner may have removed records in favor of ones that were appended since.
        let current = self.leader_partition(id);
        match current.filter(|it| it.high_watermark > first.to) {
            Some(leader) => self.extend(id, &leader, &first).await,
            None => Ok(first),
        }
    }

    async fn extend(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        last: &Piece,
    ) -> Result<Piece, Error> {
        let time = other_than_start(last.chain, self.time_after(last.time));
        self.write_piece(id, leader, last.chain, last.to, time)
            .await
    }

    /// Times order the chains of a leader epoch, so they increase even if the clock does not.
    fn time_after(&self, previous: Timestamp) -> Timestamp {
        self.now().max(Timestamp(previous.0.saturating_add(1)))
    }

    /// If a chain ends in the future, adds an empty piece with the present time.
    async fn correct_time(&self, id: TopicIdPartition, last: &Piece) -> Result<(), Error> {
        let now = self.now();
        if !is_future(last.time, now) {
            return Ok(());
        }
        let empty = Piece {
            from: last.to,
            key_time: other_than_start(last.chain, now),
            ..*last
        };
        let key = self.layout.piece(id, &empty);
        Ok(self
            .storage
            .store()
            .put(&key, Bytes::from_static(b"\n"))
            .await?)
    }

    async fn write_piece(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        chain: Chain,
        from: Offset,
        time: Timestamp,
    ) -> Result<Piece, Error> {
        let to = leader.high_watermark;
        let last_epoch = epoch_before(&leader.reader, to);
        let piece = Piece {
            chain,
            from,
            to,
            last_epoch,
            time,
            key_time: time,
            stored_bytes: 0,
            stream: None,
        };
        let mut blob = self
            .storage
            .write_blob(&self.layout.piece(id, &piece))
            .await?;
        let mut written = copy(&leader.reader, from, to, &mut blob).await;
        // Only a follower truncates its log.
        if self
            .leader_partition(id)
            .is_none_or(|current| current.leader_epoch != leader.leader_epoch)
        {
            let partition = leader.reader.partition();
            written = Err(Error::Local(format!(
                "the leader of {partition} changed during its backup"
            )));
        }
        blobs::close(blob, written).await?;
        Ok(piece)
    }
}

/// Only the first piece of a chain may have the time of its start.
fn other_than_start((_, started): Chain, time: Timestamp) -> Timestamp {
    Timestamp(time.0.saturating_add(i64::from(time == started)))
}

fn find_listed_defect(
    pieces: &[Piece],
    chain: &[Piece],
    known: Option<LogProgress>,
    damaged: Option<Chain>,
) -> Option<Defect> {
    let (current, end) = chain.last().map(|last| (last.chain, last.to)).unzip();
    // An inspected log had a chain up to its end.
    let is_shorter = known.is_some_and(|it| it.inspected_at.is_some() && Some(it.end) > end);
    let has_lost_first = pieces.iter().any(|it| Some(it.chain) > current);
    if is_shorter || has_lost_first || chain_with_gaps(pieces).len() > chain.len() {
        Some(Defect::MissingObject)
    } else {
        damaged
            .filter(|it| Some(*it) == current)
            .map(|_| Defect::Damage)
    }
}

fn log_defect(defect: Defect, leader: &LeaderPartition) {
    let partition = leader.reader.partition();
    let reason = match defect {
        Defect::MissingObject => {
            "one of its objects is missing. Make sure that no lifecycle rule expires objects"
        }
        Defect::Damage => "one of its objects is damaged or archived",
        Defect::RetiredKey => "it needs a key pair that is not configured",
        Defect::OldKey => {
            return info!(
                "The backup of {partition} is written again, because the encryption settings have changed."
            );
        }
    };
    warn!("The backup of {partition} cannot be restored and is written again, because {reason}.");
}

/// The chains before that of `current`, each with the earliest beginning of a later one.
fn older_chains(
    id: TopicIdPartition,
    pieces: &[Piece],
    current: &Piece,
) -> Vec<(Outdated, Timestamp)> {
    let mut beginnings = BTreeMap::new();
    for piece in pieces.iter().filter(|it| it.chain <= current.chain) {
        let time = beginnings.entry(piece.chain).or_insert(piece.time);
        *time = piece.time.min(*time);
    }
    let mut replaced_at = beginnings.remove(&current.chain).unwrap_or(current.time);
    let mut outdated = Vec::new();
    for (chain, began_at) in beginnings.into_iter().rev() {
        outdated.push((Outdated::Chain(id, chain), replaced_at));
        replaced_at = replaced_at.min(began_at);
    }
    outdated
}

pub(super) fn epoch_before(reader: &LogReader, offset: Offset) -> Epoch {
    reader.epoch_for(offset - 1).unwrap_or(Epoch(0))
}

/// False if an unclean election has replaced the piece's records.
pub(super) fn is_prefix_of(piece: &Piece, reader: &LogReader) -> bool {
    (reader.log_start()..=reader.log_end()).contains(&(piece.to))
        && epoch_before(reader, piece.to) == piece.last_epoch
}

/// Whether the log lacks the end of its backup, although it has not deleted those records.
fn is_lost(last: &Piece, leader: &LeaderPartition) -> Result<bool, Error> {
    if last.to <= leader.reader.log_start() || is_prefix_of(last, &leader.reader) {
        return Ok(false);
    }
    if last.last_epoch.max(last.chain.0) > leader.leader_epoch {
        let partition = leader.reader.partition();
        return Err(Error::Local(format!(
            "a later leader has backed up {partition}"
        )));
    }
    Ok(!planted(Plant::UnnoticedSecondWriter))
}

/// Whether a chain may have values that the log has removed, and is old enough to be replaced for that. The age limits
/// the cost for a log that is compacted often.
fn has_erased_values(
    first: &Piece,
    leader: &LeaderPartition,
    copied_clean_to: Option<(Chain, Offset)>,
    now: Timestamp,
) -> bool {
    let copied = copied_clean_to.filter(|(chain, _)| *chain == first.chain);
    let clean_to = copied.map_or(first.from, |(_, offset)| offset.max(first.from));
    let has_removed = leader.cleaned_to > clean_to || leader.reader.proven_start() > first.from;
    let age_ms = now.0.saturating_sub(first.time.0);
    has_removed && !(0..leader.delete_retention_ms.min(ERASURE_MS_MAX)).contains(&age_ms)
}

/// Whether the log still has every tombstone and marker that was appended after a piece. The cleaner removes one
/// after `delete.retention.ms`. If that may have been shorter meanwhile, the cleaner must not have reached them at all.
fn has_all_tombstones(
    last: &Piece,
    leader: &LeaderPartition,
    known: Option<LogProgress>,
    now: Timestamp,
) -> bool {
    let known = known.filter(|it| it.end == last.to);
    let complete_at = known.map_or(last.time, |it| it.complete_at);
    let is_recent = now.0.saturating_sub(complete_at.0) < leader.delete_retention_ms / 2;
    let has_same_retention =
        known.is_some_and(|it| it.retention_changes == leader.retention_changes);
    is_recent && (has_same_retention || leader.cleaned_to <= last.to)
}

fn can_extend(
    chain: &[Piece],
    leader: &LeaderPartition,
    known: Option<LogProgress>,
    now: Timestamp,
) -> bool {
    let (Some((first, rest)), Some(last)) = (chain.split_first(), chain.last()) else {
        return false;
    };
    let growth: u64 = rest.iter().map(|piece| piece.stored_bytes).sum();
    has_all_tombstones(last, leader, known, now)
        && last.to > leader.reader.log_start()
        && is_prefix_of(last, &leader.reader)
        && chain.len() < CHAIN_PIECES_MAX
        && growth <= first.stored_bytes.max(CHAIN_GROWTH_MIN)
}

/// Verifies and writes the batches of a range. A restore rebuilds the indexes, so they do not matter.
pub(super) async fn copy(
    reader: &LogReader,
    mut from: Offset,
    to: Offset,
    blob: &mut BlobWriter,
) -> Result<(), Error> {
    let failed = |error| read_failure(reader, error);
    while from < to {
        let mut scan = reader.scan_batches(from..to).map_err(failed)?;
        while let Some(bytes) = scan.step(READ_BYTES).map_err(failed)? {
            blob.write(&bytes).await?;
        }
        from = scan.end_offset();
        scan.finish().map_err(failed)?;
    }
    Ok(())
}

pub(super) fn read_failure(reader: &LogReader, error: ReadError) -> Error {
    let partition = reader.partition();
    let damaged = |reason| format!("{partition}: cannot read the local segment: {reason}");
    Error::Local(match error {
        ReadError::OutOfRange => {
            format!("cannot read {partition}: its records were deleted during the backup")
        }
        ReadError::Corrupt(reason) => damaged(reason),
        ReadError::Damaged(damage) => damaged(damage.to_string()),
        ReadError::Fault(fault) => format!("cannot read {partition}: {fault}"),
    })
}
