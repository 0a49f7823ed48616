//! Copies one ordinary log into its stream (see `streams.rs`), and repairs that stream.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_log::LogReader;
use milena_records::{BatchHeader, BatchPrefix, crc32c};
use milena_tiered::RemoteStorage;
use tracing::warn;

use super::logs::{READ_BYTES, copy, epoch_before, read_failure};
use super::throttle::Throttle;
use crate::layout::{Layout, Piece};
use crate::streams::{NO_LINK, StreamPiece, history, owned, tip};
use crate::{Error, blobs};

const PIECE_BYTES_MAX: u64 = 128 << 20;

/// The offsets that a stream lacks, and the link for the first of their pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    pub offsets: Range<Offset>,
    pub link: u32,
    /// The piece that is written again. The new one gets its generation, because other generations may depend on it.
    pub replaces: Option<Piece>,
}

/// The result of comparing a stream with its log.
#[derive(Clone, Debug)]
pub(super) struct Inspection {
    /// In order. The last one is what follows the stream, and has no end.
    pub gaps: Vec<Gap>,
    /// The keys of the pieces that were written again.
    pub replaced: Vec<String>,
    /// The end of the oldest piece.
    pub first_end: Option<Offset>,
}

/// The next piece, before it is written.
pub(super) struct Cut {
    to: Offset,
    tag: u32,
    pub bytes: u64,
}

pub(super) struct StreamCopy<'a> {
    pub storage: &'a RemoteStorage,
    pub layout: &'a Layout,
    pub id: TopicIdPartition,
    pub reader: &'a LogReader,
}

impl StreamCopy<'_> {
    /// Returns `None` if the log lacks records of the stream that it has not deleted. `damaged` has keys.
    pub async fn inspect(&self, damaged: &BTreeSet<String>) -> Result<Option<Inspection>, Error> {
        let generation = self.layout.generation_number();
        let mut pieces = self.layout.stream_pieces(self.storage, self.id).await?;
        if tip(&pieces, generation).is_none() {
            pieces.extend(self.take_over(&pieces).await?);
        }

        let start = self.reader.log_start();
        let last = tip(&pieces, generation).filter(|it| it.to >= start);
        if let Some(last) = last.filter(|it| it.to > start)
            && !self.has(last)?
        {
            return Ok(None);
        }

        let mut needed = history(&pieces, generation);
        needed.retain(|it| it.to > start);
        let mut defective = self.find_old_keys(&needed).await?;
        defective.extend(damaged.iter().cloned());
        let mut gaps = find_gaps(start, &needed, last);
        needed.retain(|it| defective.contains(&self.key(it)));
        gaps.extend(needed.iter().map(|it| Gap {
            offsets: it.from.max(start)..it.to,
            link: if it.from < start { NO_LINK } else { it.link() },
            replaces: Some(*it),
        }));
        gaps.sort_by_key(|it| it.offsets.start);
        if gaps.len() > 1 {
            warn!(
                "Parts of the backup of {} are written again, because they are missing, damaged or have an earlier key pair. \
                 Make sure that no lifecycle rule expires objects.",
                self.reader.partition()
            );
        }
        Ok(Some(Inspection {
            gaps,
            replaced: Vec::new(),
            first_end: owned(&pieces, generation).first().map(|it| it.to),
        }))
    }

    /// Writes a break, unless this generation has no stream of the log.
    pub async fn interrupt(&self) -> Result<(), Error> {
        let pieces = self.layout.stream_pieces(self.storage, self.id).await?;
        if let Some(last) = tip(&pieces, self.layout.generation_number()) {
            self.write_empty(last.to, NO_LINK).await?;
        }
        Ok(())
    }

    async fn write_empty(&self, at: Offset, tag: u32) -> Result<Piece, Error> {
        let cut = Cut {
            to: at,
            tag,
            bytes: 0,
        };
        let piece = self.describe(at, tag, &cut, None);
        let store = self.storage.store();
        store
            .put(&self.key(&piece), Bytes::from_static(b"\n"))
            .await?;
        Ok(piece)
    }

    pub fn key(&self, piece: &Piece) -> String {
        self.layout.piece(self.id, piece)
    }

    /// Writes the anchor for the latest piece of another generation whose records the log has.
    async fn take_over(&self, pieces: &[Piece]) -> Result<Option<Piece>, Error> {
        let last_break = pieces
            .iter()
            .filter(|it| it.is_break())
            .map(|it| it.time)
            .max();
        let is_candidate = |it: &&Piece| it.from < it.to && Some(it.time) > last_break;
        let mut candidates = Vec::from_iter(pieces.iter().filter(is_candidate));
        candidates.sort_by_key(|it| it.to);
        for piece in candidates.into_iter().rev() {
            if self.has(piece)? {
                return Ok(Some(self.write_empty(piece.to, piece.tag()).await?));
            }
        }
        Ok(None)
    }

    /// Whether the log has the last batch of a piece.
    fn has(&self, piece: &Piece) -> Result<bool, Error> {
        if piece.to <= self.reader.log_start() || piece.to > self.reader.log_end() {
            return Ok(false);
        }
        let last = self.cut(piece.to - 1..piece.to)?;
        Ok(last.is_some_and(|it| it.to == piece.to && it.tag == piece.tag()))
    }

    /// Later pieces have later key pairs, so all are checked only if the first or the last has an earlier one.
    async fn find_old_keys(&self, pieces: &[Piece]) -> Result<BTreeSet<String>, Error> {
        let (first, rest) = pieces.split_at(pieces.len().min(1));
        let mut found = BTreeSet::new();
        for checked in [
            [
                first,
                rest.last().map(std::slice::from_ref).unwrap_or_default(),
            ]
            .concat(),
            pieces.to_vec(),
        ] {
            for key in Vec::from_iter(checked.iter().map(|it| self.key(it))) {
                match self.storage.key_of_blob(&key).await.map_err(Error::from) {
                    Ok(needed) if needed.is_current => {}
                    Err(error) if !error.needs_new_copy() => return Err(error),
                    _ => _ = found.insert(key),
                }
            }
            if found.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    /// Finds the end of the first piece of these offsets, which its key needs. `None` if they have no batch.
    pub fn cut(&self, mut offsets: Range<Offset>) -> Result<Option<Cut>, Error> {
        let failed = |error| read_failure(self.reader, error);
        let mut found = None::<Cut>;
        while !offsets.is_empty() {
            let mut scan = self.reader.scan_batches(offsets.clone()).map_err(failed)?;
            let mut unparsed = BytesMut::new();
            while let Some(bytes) = scan.step(READ_BYTES).map_err(failed)? {
                unparsed.extend_from_slice(&bytes);
                while let Some((header, size)) = take_batch(&mut unparsed) {
                    let bytes = found.as_ref().map_or(0, |it| it.bytes) + size;
                    if bytes > PIECE_BYTES_MAX && found.is_some() {
                        return Ok(found);
                    }
                    let tag = crc32c(header.as_bytes()).max(NO_LINK + 1);
                    found = Some(Cut {
                        to: header.next_offset(),
                        tag,
                        bytes,
                    });
                }
            }
            offsets.start = scan.end_offset();
            scan.finish().map_err(failed)?;
        }
        Ok(found)
    }

    fn describe(&self, from: Offset, link: u32, cut: &Cut, generation: Option<u64>) -> Piece {
        let stream = StreamPiece {
            link,
            tag: cut.tag,
            bytes: cut.bytes,
            generation: generation.unwrap_or(self.layout.generation_number()),
        };
        let time = self.storage.runtime().now().wall.max(Timestamp(0));
        stream.piece(from..cut.to, epoch_before(self.reader, cut.to), time)
    }

    /// Writes the first piece of a gap, and shortens that. `check` can reject the piece once it was read.
    pub async fn write(
        &self,
        gap: &mut Gap,
        cut: &Cut,
        throttle: Option<&Throttle>,
        check: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let generation = gap.replaces.and_then(|it| it.generation());
        let piece = self.describe(gap.offsets.start, gap.link, cut, generation);
        let mut blob = self.storage.write_blob(&self.key(&piece)).await?;
        let written = copy(self.reader, piece.from, piece.to, &mut blob, throttle).await;
        blobs::close(blob, written.and_then(|()| check())).await?;
        gap.offsets.start = cut.to;
        gap.link = cut.tag;
        Ok(())
    }
}

/// Removes the first batch if it is complete, and returns its header and its size.
fn take_batch(unparsed: &mut BytesMut) -> Option<(BatchHeader, u64)> {
    let size = BatchPrefix::parse(unparsed)?.size() as usize;
    let header = BatchHeader::parse_stored(unparsed.get(..size)?)?;
    unparsed.advance(size);
    Some((header, size as u64))
}

/// `last` is the tip of the stream, which may not be among the intact `pieces`.
fn find_gaps(log_start: Offset, pieces: &[Piece], last: Option<&Piece>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let mut next = Gap {
        offsets: log_start..Offset::MAX,
        link: NO_LINK,
        replaces: None,
    };
    let ends = pieces
        .iter()
        .map(|it| (it.from, it))
        .chain(last.map(|it| (it.to, it)));
    for (from, piece) in ends {
        if next.offsets.start < from {
            gaps.push(Gap {
                offsets: next.offsets.start..from,
                ..next
            });
        }
        next = Gap {
            offsets: piece.to..Offset::MAX,
            link: piece.tag(),
            replaces: None,
        };
    }
    gaps.push(next);
    gaps
}

#[cfg(test)]
mod tests {
    use milena_base::Epoch;

    use super::*;

    #[test]
    fn only_the_missing_offsets_are_copied_again() {
        let piece = |from, to| {
            let stream = StreamPiece {
                link: 0,
                tag: to as u32,
                bytes: 1,
                generation: 1,
            };
            stream.piece(Offset(from)..Offset(to), Epoch(0), Timestamp(0))
        };
        let gaps = find_gaps(
            Offset(2),
            &[piece(5, 8), piece(10, 12)],
            Some(&piece(12, 15)),
        );
        let gaps = Vec::from_iter(
            gaps.iter()
                .map(|it| (it.offsets.start.0, it.offsets.end.0, it.link)),
        );
        assert_eq!(
            gaps,
            [(2, 5, 0), (8, 10, 8), (12, 15, 12), (15, i64::MAX, 15)]
        );
    }
}
