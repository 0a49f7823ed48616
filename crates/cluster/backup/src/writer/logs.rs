//! Backs up a compacted log as a chain of pieces.

use bytes::Bytes;
use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition};
use milena_log::{LogReader, ReadError};
use milena_records::check_replicated;
use milena_tiered::storage::BlobWriter;

use super::{Host, LeaderPartition, Progress, Round};
use crate::Error;
use crate::blobs::{self, Stored};
use crate::layout::{Piece, current_chain};
use crate::proof::Superseded;

const READ_BYTES: u32 = 1 << 20;
const CHAIN_PIECES_MAX: usize = 500;
/// A chain is replaced when its further pieces are larger than both this and its first piece.
const CHAIN_GROWTH_MIN: u64 = 1 << 20;

/// The result of backing up a log.
pub(super) enum Outcome {
    Current,
    /// The log has lost records that the generation holds, so it must not replace them.
    Truncated,
}

impl<H: Host> Round<'_, H> {
    pub(super) async fn back_up_log(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        progress: &mut Progress,
    ) -> Result<Outcome, Error> {
        let (now, end) = (self.now(), leader.high_watermark);
        let known = progress.get(&id).copied();
        if end > leader.reader.log_start() && known.is_none_or(|(_, to)| to != end) {
            let dir = self.layout.partition_dir(id);
            let mut listed = self.layout.pieces(self.storage, &dir).await?;
            let pieces = listed.remove(&id).unwrap_or_default();
            let chain = current_chain(&pieces);
            let (current, stored) = match chain.last() {
                // The high watermark of a new leader is briefly lower than that of the previous one.
                Some(last) if last.to >= end && is_prefix_of(last, &leader.reader) => {
                    (last.chain, None)
                }
                Some(last) if can_extend(&chain, leader, known, now) => {
                    (last.chain, Some(self.extend(id, leader, last).await?))
                }
                Some(last) if is_lost(last, leader)? => return Ok(Outcome::Truncated),
                last => {
                    let (chain, stored) = self.begin_chain(id, leader, last).await?;
                    (chain, Some(stored))
                }
            };
            if let Some(proof) = stored.and_then(|stored| self.supersede(&stored)) {
                self.delete_older_chains(id, &pieces, current, &proof)
                    .await?;
            }
        }
        progress.insert(id, (now, end));
        Ok(Outcome::Current)
    }

    async fn delete_older_chains(
        &self,
        id: TopicIdPartition,
        pieces: &[Piece],
        current: (Epoch, Timestamp),
        proof: &Superseded<'_>,
    ) -> Result<(), Error> {
        for piece in pieces.iter().filter(|piece| piece.chain < current) {
            let key = self.layout.piece(id, piece);
            proof.delete(self.storage, &key).await?;
        }
        Ok(())
    }

    async fn begin_chain(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        previous: Option<&Piece>,
    ) -> Result<((Epoch, Timestamp), Stored), Error> {
        let time = self.time_after(previous);
        let (chain, from) = ((leader.leader_epoch, time), leader.reader.log_start());
        let (first, stored) = self.write_piece(id, leader, chain, from, time).await?;
        // During a long copy, the cleaner may have removed records in favor of ones that were appended since.
        match self.host.leader_partition(id) {
            Some(leader) if leader.high_watermark > first.to => {
                Ok((chain, self.extend(id, &leader, &first).await?))
            }
            _ => Ok((chain, stored)),
        }
    }

    async fn extend(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        last: &Piece,
    ) -> Result<Stored, Error> {
        let time = self.time_after(Some(last));
        let written = self.write_piece(id, leader, last.chain, last.to, time);
        Ok(written.await?.1)
    }

    /// Times order the chains and identify their first pieces, so they increase even if the clock does not.
    fn time_after(&self, piece: Option<&Piece>) -> Timestamp {
        let earliest = piece.map_or(0, |piece| piece.time.0.saturating_add(1));
        Timestamp(self.now().0.max(earliest))
    }

    async fn write_piece(
        &self,
        id: TopicIdPartition,
        leader: &LeaderPartition,
        chain: (Epoch, Timestamp),
        from: Offset,
        time: Timestamp,
    ) -> Result<(Piece, Stored), Error> {
        let to = leader.high_watermark;
        let last_epoch = epoch_before(&leader.reader, to);
        let piece = Piece {
            chain,
            from,
            to,
            last_epoch,
            time,
            stored_bytes: 0,
        };
        let mut blob = self
            .storage
            .write_blob(&self.layout.piece(id, &piece))
            .await?;
        let mut written = copy(&leader.reader, from, to, &mut blob).await;
        // Only a follower truncates its log.
        if self
            .host
            .leader_partition(id)
            .is_none_or(|current| current.leader_epoch != leader.leader_epoch)
        {
            let partition = leader.reader.partition();
            written = Err(Error::Local(format!(
                "the leader of {partition} changed during its backup"
            )));
        }
        Ok((piece, blobs::close(blob, written).await?))
    }
}

fn epoch_before(reader: &LogReader, offset: Offset) -> Epoch {
    reader.epoch_for(offset - 1).unwrap_or(Epoch(0))
}

/// False if an unclean election has replaced the piece's records.
fn is_prefix_of(piece: &Piece, reader: &LogReader) -> bool {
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
    Ok(true)
}

fn can_extend(
    chain: &[Piece],
    leader: &LeaderPartition,
    known: Option<(Timestamp, Offset)>,
    now: Timestamp,
) -> bool {
    let (Some((first, rest)), Some(last)) = (chain.split_first(), chain.last()) else {
        return false;
    };
    let complete_at = known
        .filter(|(_, to)| *to == last.to)
        .map_or(last.time, |(time, _)| time);
    // After that time, the cleaner may have removed a tombstone or a marker that the chain lacks.
    let is_recent = now.0.saturating_sub(complete_at.0) < leader.delete_retention_ms / 2;
    let growth: u64 = rest.iter().map(|piece| piece.stored_bytes).sum();
    is_recent
        && is_prefix_of(last, &leader.reader)
        && chain.len() < CHAIN_PIECES_MAX
        && growth <= first.stored_bytes.max(CHAIN_GROWTH_MIN)
}

async fn copy(
    reader: &LogReader,
    mut from: Offset,
    to: Offset,
    blob: &mut BlobWriter,
) -> Result<(), Error> {
    let failed = |error: &dyn std::fmt::Display| {
        Error::Local(format!("cannot read {}: {error}", reader.partition()))
    };
    while from < to {
        let slice = reader
            .read(from, READ_BYTES, to, true)
            .map_err(|error| match error {
                ReadError::OutOfRange => failed(&"its records were deleted during the backup"),
                ReadError::Corrupt(error) => failed(&error),
                ReadError::Fault(fault) => failed(&fault),
            })?;
        let Some(file) = slice.file.filter(|file| file.length > 0) else {
            break;
        };
        let bytes = Bytes::from(file.read().map_err(|error| failed(&error))?);
        let batches = check_replicated(bytes.clone()).map_err(|error| failed(&error))?;
        let next = batches.last().map(|last| last.header().next_offset());
        from = next
            .filter(|next| *next > from)
            .ok_or_else(|| failed(&"a batch is incomplete"))?;
        let length = batches.iter().map(|batch| batch.len()).sum();
        blob.write(&bytes[..length]).await?;
    }
    Ok(())
}
