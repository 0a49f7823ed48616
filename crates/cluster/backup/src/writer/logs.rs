//! Backs up a compacted log as a chain of pieces.

use bytes::Bytes;
use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition};
use milena_log::{LogReader, ReadError};
use milena_records::check_replicated;
use milena_tiered::storage::BlobWriter;

use super::{Host, LedPartition, Progress, Settings, Writer};
use crate::Error;
use crate::blobs;
use crate::layout::{Piece, current_chain};

const READ_BYTES: u32 = 1 << 20;
const CHAIN_PIECES_MAX: usize = 500;
/// A chain is replaced when its further pieces are larger than both this and its first piece.
const CHAIN_GROWTH_MIN: u64 = 1 << 20;

impl<H: Host> Writer<H> {
    pub(super) async fn back_up_log(
        &self,
        id: TopicIdPartition,
        led: &LedPartition,
        settings: Settings,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let (now, end) = (self.now(), led.high_watermark);
        let known = progress.get(&id).copied();
        if end > led.reader.log_start() && known.is_none_or(|(_, to)| to != end) {
            let mut listed = self
                .layout
                .pieces(&self.storage, &self.layout.partition_dir(id))
                .await?;
            let pieces = listed.remove(&id).unwrap_or_default();
            let chain = current_chain(&pieces);
            let current = match chain.last() {
                // The high watermark of a new leader is briefly lower than that of the previous one.
                Some(last) if last.to >= end && is_prefix_of(last, &led.reader) => last.chain,
                Some(last) if can_extend(&chain, led, known, now) => {
                    self.extend(id, led, last).await?.chain
                }
                last => self.begin_chain(id, led, last).await?,
            };
            let is_outdated = |piece: &&Piece| settings.may_delete && piece.chain < current;
            for piece in pieces.iter().filter(is_outdated) {
                self.storage
                    .store()
                    .delete(
                        &self.layout.piece(id, piece),
                        &super::Superseded(&self.layout.partition_dir(id)),
                    )
                    .await?;
            }
        }
        progress.insert(id, (now, end));
        Ok(())
    }

    async fn begin_chain(
        &self,
        id: TopicIdPartition,
        led: &LedPartition,
        previous: Option<&Piece>,
    ) -> Result<(Epoch, Timestamp), Error> {
        let time = self.time_after(previous);
        let first = self
            .write_piece(
                id,
                led,
                (led.leader_epoch, time),
                led.reader.log_start(),
                time,
            )
            .await?;
        // During a long copy, the cleaner may have removed records in favor of ones that were appended since.
        if let Some(led) = self
            .host
            .led(id)
            .filter(|led| led.high_watermark > first.to)
        {
            self.extend(id, &led, &first).await?;
        }
        Ok(first.chain)
    }

    async fn extend(
        &self,
        id: TopicIdPartition,
        led: &LedPartition,
        last: &Piece,
    ) -> Result<Piece, Error> {
        self.write_piece(id, led, last.chain, last.to, self.time_after(Some(last)))
            .await
    }

    /// Times order the chains and identify their first pieces, so they increase even if the clock does not.
    fn time_after(&self, piece: Option<&Piece>) -> Timestamp {
        let earliest = piece.map_or(0, |piece| piece.time.0.saturating_add(1));
        Timestamp(self.now().0.max(earliest))
    }

    async fn write_piece(
        &self,
        id: TopicIdPartition,
        led: &LedPartition,
        chain: (Epoch, Timestamp),
        from: Offset,
        time: Timestamp,
    ) -> Result<Piece, Error> {
        let to = led.high_watermark;
        let last_epoch = epoch_before(&led.reader, to);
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
        let mut written = copy(&led.reader, from, to, &mut blob).await;
        // Only a follower truncates its log.
        if self
            .host
            .led(id)
            .is_none_or(|now| now.leader_epoch != led.leader_epoch)
        {
            let partition = led.reader.partition();
            written = Err(Error::Local(format!(
                "the leader of {partition} changed during its backup"
            )));
        }
        blobs::close(blob, written).await?;
        Ok(piece)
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

fn can_extend(
    chain: &[Piece],
    led: &LedPartition,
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
    let is_recent = now.0.saturating_sub(complete_at.0) < led.delete_retention_ms / 2;
    let growth: u64 = rest.iter().map(|piece| piece.stored_bytes).sum();
    is_recent
        && is_prefix_of(last, &led.reader)
        && chain.len() < CHAIN_PIECES_MAX
        && growth <= first.stored_bytes.max(CHAIN_GROWTH_MIN)
}

async fn copy(
    reader: &LogReader,
    mut from: Offset,
    to: Offset,
    blob: &mut BlobWriter,
) -> Result<(), Error> {
    let failed = |why: &dyn std::fmt::Display| {
        Error::Local(format!("cannot read {}: {why}", reader.partition()))
    };
    while from < to {
        let slice = reader
            .read(from, READ_BYTES, to, true)
            .map_err(|why| match why {
                ReadError::OutOfRange => failed(&"its records were deleted during the backup"),
                ReadError::Corrupt(why) => failed(&why),
                ReadError::Fault(fault) => failed(&fault),
            })?;
        let Some(file) = slice.file.filter(|file| file.length > 0) else {
            break;
        };
        let bytes = Bytes::from(file.read().map_err(|why| failed(&why))?);
        let batches = check_replicated(bytes.clone()).map_err(|why| failed(&why))?;
        let next = batches.last().map(|last| last.header().next_offset());
        from = next
            .filter(|next| *next > from)
            .ok_or_else(|| failed(&"a batch is incomplete"))?;
        let length = batches.iter().map(|batch| batch.len()).sum();
        blob.write(&bytes[..length]).await?;
    }
    Ok(())
}
