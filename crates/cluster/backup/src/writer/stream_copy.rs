//! Copies one ordinary log into its stream (see `streams.rs`), and repairs that stream.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_log::LogReader;
use milena_tiered::RemoteStorage;
use tracing::warn;

use super::cuts::{self, Cut, PIECE_BYTES_MAX};
use super::logs::epoch_before;
use super::throttle::{Permit, Throttle};
use crate::layout::{Layout, Piece};
use crate::streams::{NO_LINK, StreamPiece, history, owned, tip};
use crate::{Error, blobs};

/// The offsets that a stream lacks, and the link for the first of their pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    pub offsets: Range<Offset>,
    pub link: u32,
    /// The piece that is written again. The new one gets its generation, because other generations may depend on it.
    pub replaces: Option<Piece>,
}

impl Gap {
    /// The offsets of a piece that the log has not deleted.
    fn of(piece: &Piece, log_start: Offset) -> Gap {
        let is_whole = piece.from >= log_start;
        Gap {
            offsets: piece.from.max(log_start)..piece.to,
            link: if is_whole { piece.link() } else { NO_LINK },
            replaces: None,
        }
    }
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

pub(super) struct StreamCopy<'a> {
    pub storage: &'a RemoteStorage,
    pub layout: &'a Layout,
    pub id: TopicIdPartition,
    pub reader: &'a LogReader,
    pub throttle: &'a Throttle,
}

impl StreamCopy<'_> {
    /// Returns `None` if the log lacks records of the stream that it has not deleted. `damaged` has keys.
    /// `is_restored` states that a restore has begun the generation.
    pub async fn inspect(
        &self,
        damaged: &BTreeSet<String>,
        is_restored: bool,
    ) -> Result<Option<Inspection>, Error> {
        let generation = self.layout.generation_number();
        let mut pieces = self.layout.stream_pieces(self.storage, self.id).await?;
        if tip(&pieces, generation).is_none() {
            self.take_over(&mut pieces, is_restored).await?;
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
        for piece in needed {
            // Other generations must not get a piece with fewer records in its place.
            let replaces = self.has(&piece)?.then_some(piece);
            gaps.push(Gap {
                replaces,
                ..Gap::of(&piece, start)
            });
        }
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
            self.put_empty(&self.empty_piece(last.to, NO_LINK)).await?;
        }
        Ok(())
    }

    fn empty_piece(&self, at: Offset, tag: u32) -> Piece {
        let cut = Cut {
            to: at,
            tag,
            bytes: 0,
        };
        self.describe(at, tag, &cut, None)
    }

    async fn put_empty(&self, piece: &Piece) -> Result<(), Error> {
        let key = self.key(piece);
        let store = self.storage.store();
        Ok(store.put(&key, Bytes::from_static(b"\n")).await?)
    }

    pub fn key(&self, piece: &Piece) -> String {
        self.layout.piece(self.id, piece)
    }

    /// Writes the anchor for the latest piece of another generation whose records the log has. What it writes is added
    /// to `pieces`.
    async fn take_over(&self, pieces: &mut Vec<Piece>, is_restored: bool) -> Result<(), Error> {
        let Some(shared) = self.latest_shared(pieces)? else {
            return Ok(());
        };
        let anchor = self.empty_piece(shared.to, shared.tag());
        pieces.push(anchor);

        // A damaged piece is still listed after a restore has left it out. Comparing every piece with the log takes a
        // read for each, so later generations compare only those that an earlier one has replaced by a filler.
        let fillers = Vec::from_iter(pieces.iter().filter(|it| it.is_filler()).copied());
        let start = self.reader.log_start();
        for piece in history(pieces, self.layout.generation_number()) {
            let is_suspect = is_restored || fillers.iter().any(|it| it.to == piece.to);
            if is_suspect && piece.to > start && !piece.is_filler() && !self.has(&piece)? {
                let mut gap = Gap::of(&piece, start);
                let _permit = self.admit(std::slice::from_ref(&gap.offsets)).await?;
                pieces.push(self.fill(&mut gap, || Ok(())).await?);
            }
        }
        // This comes last, so that an interrupted takeover is repeated.
        self.put_empty(&anchor).await
    }

    fn latest_shared(&self, pieces: &[Piece]) -> Result<Option<Piece>, Error> {
        let breaks = pieces.iter().filter(|it| it.is_break());
        let last_break = breaks.map(|it| it.time).max();
        let is_candidate =
            |it: &&Piece| it.from < it.to && !it.is_filler() && Some(it.time) > last_break;
        let mut candidates = Vec::from_iter(pieces.iter().filter(is_candidate));
        candidates.sort_by_key(|it| it.to);
        for piece in candidates.into_iter().rev() {
            if self.has(piece)? {
                return Ok(Some(*piece));
            }
        }
        Ok(None)
    }

    /// Whether the log has the last batch of a piece. This fails if damage can be the reason why it does not.
    fn has(&self, piece: &Piece) -> Result<bool, Error> {
        if piece.to <= self.reader.log_start() || piece.to > self.reader.log_end() {
            return Ok(false);
        }
        let offsets = piece.to - 1..piece.to;
        let last = cuts::cut(self.reader, offsets.clone(), 0)?;
        if last.is_some_and(|it| it.tag == piece.tag()) {
            return Ok(true);
        }
        cuts::verify(self.reader, offsets).map(|_| false)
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

    /// Waits until the next piece of the first range that has one may be written. The log start offset can pass that piece
    /// meanwhile, so it is cut again afterwards.
    pub async fn admit(&self, ranges: &[Range<Offset>]) -> Result<Option<Permit<'_>>, Error> {
        for offsets in ranges {
            let start = offsets.start.max(self.reader.log_start());
            if let Some(cut) = cuts::cut(self.reader, start..offsets.end, PIECE_BYTES_MAX)? {
                return Ok(self.throttle.admit(cut.bytes).await);
            }
        }
        Ok(None)
    }

    /// Writes the first piece of a gap below `end`, and shortens the gap. Returns `None` if these offsets have no
    /// batch. `check` can reject the piece once it was read. The caller has the result of [`StreamCopy::admit`].
    pub async fn write_next(
        &self,
        gap: &mut Gap,
        end: Offset,
        check: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Option<Piece>, Error> {
        let offsets = gap.offsets.start..end;
        match cuts::cut(self.reader, offsets.clone(), PIECE_BYTES_MAX)? {
            Some(cut) => self.write(gap, &cut, check).await.map(Some),
            // A read skips a hole, but a scan reports it.
            None => cuts::verify(self.reader, offsets).map(|_| None),
        }
    }

    /// Closes a gap between two pieces with a filler, because the log has no batch at its end.
    pub async fn fill(
        &self,
        gap: &mut Gap,
        check: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Piece, Error> {
        gap.replaces = None;
        let cut = cuts::filler(self.reader, gap.offsets.clone())?;
        self.write(gap, &cut, check).await
    }

    async fn write(
        &self,
        gap: &mut Gap,
        cut: &Cut,
        check: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Piece, Error> {
        let generation = gap.replaces.and_then(|it| it.generation());
        let piece = self.describe(gap.offsets.start, gap.link, cut, generation);
        let mut blob = self.storage.write_blob(&self.key(&piece)).await?;
        let written = cuts::copy(self.reader, piece.from, cut, &mut blob, self.throttle).await;
        blobs::close(blob, written.and_then(|()| check())).await?;
        gap.offsets.start = cut.to;
        gap.link = cut.tag;
        Ok(piece)
    }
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
