//! The format of a *stream*: the backup of a log that is neither compacted nor tiered.
//!
//! Such a log only grows at its end and shrinks at its start, so each batch is copied once, and all generations share the
//! pieces. They are stored outside of `milena-backup/`, which commands list as a whole:
//!
//! `milena-streams/v1/CLUSTER_ID/TOPIC_ID/PARTITION/FROM-TO-LINK-TAG-EPOCH-BYTES-TIME-GENERATION`
//!
//! Two histories can have other records at the same offsets. So a piece has a *tag*, the checksum of the header of its last
//! batch, and a *link*, the tag of the piece that it continues. The *history* of a generation is the last piece that it has
//! written, and those that the links lead to. A new generation takes over a log with an empty piece, the *anchor*.
//!
//! Compaction can remove records that a stream has. So a log that becomes compacted gets a *break*, an empty piece without a
//! tag, and only later pieces count from then on.
//!
//! A restore that accepts a loss leaves a gap inside a log, which no piece can close. The new generation covers it with
//! a *filler*, which has the few batches that the log has there. A filler counts only in the generation that wrote it,
//! so the earlier one still reports the loss.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_tiered::RemoteStorage;
use milena_tiered::store::{ObjectInfo, Selection};

use crate::Error;
use crate::layout::{Layout, Piece, list};

pub const ROOT: &str = "milena-streams/v1/";
/// The link of a piece that continues no other.
pub const NO_LINK: u32 = 0;
/// The tag of a filler. No link leads to it.
pub const FILLER_TAG: u32 = u32::MAX;
/// Holds the time up to which the pieces of a log were verified.
pub const VERIFIED: &str = "verified";

/// What only the pieces of a stream have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamPiece {
    pub link: u32,
    pub tag: u32,
    /// The size of the batches.
    pub bytes: u64,
    pub generation: u64,
}

impl StreamPiece {
    pub fn piece(
        self,
        offsets: std::ops::Range<Offset>,
        last_epoch: Epoch,
        time: Timestamp,
    ) -> Piece {
        Piece {
            chain: (last_epoch, Timestamp::NONE),
            from: offsets.start,
            to: offsets.end,
            last_epoch,
            time,
            key_time: time,
            stored_bytes: 0,
            stream: Some(self),
        }
    }
}

impl Piece {
    pub fn tag(&self) -> u32 {
        self.stream.map_or(NO_LINK, |it| it.tag)
    }

    pub fn is_break(&self) -> bool {
        self.tag() == NO_LINK
    }

    pub fn is_filler(&self) -> bool {
        self.tag() == FILLER_TAG
    }

    pub fn link(&self) -> u32 {
        self.stream.map_or(NO_LINK, |it| it.link)
    }

    pub fn generation(&self) -> Option<u64> {
        self.stream.map(|it| it.generation)
    }
}

impl Layout {
    pub fn stream_dir(&self, id: TopicIdPartition) -> String {
        format!("{}{}/{}/", self.streams_dir(), id.topic_id, id.partition)
    }

    pub(crate) fn stream_key(
        &self,
        id: TopicIdPartition,
        piece: &Piece,
        stream: StreamPiece,
    ) -> String {
        let StreamPiece {
            link,
            tag,
            bytes,
            generation,
        } = stream;
        format!(
            "{}{:020}-{}-{link}-{tag}-{}-{bytes}-{}-{generation:016x}",
            self.stream_dir(id),
            piece.from.0,
            piece.to,
            piece.last_epoch.0,
            piece.key_time.0
        )
    }

    /// The pieces that any generation has written of a log, including the anchors.
    pub async fn stream_pieces(
        &self,
        storage: &RemoteStorage,
        id: TopicIdPartition,
    ) -> Result<Vec<Piece>, Error> {
        let dir = self.stream_dir(id);
        let objects = list(storage, &dir).await?;
        Ok(objects
            .iter()
            .filter_map(|it| parse(it.key.strip_prefix(&dir)?, it.size))
            .collect())
    }

    /// This generation's pieces of a log, in order.
    pub async fn stream_of(
        &self,
        storage: &RemoteStorage,
        id: TopicIdPartition,
    ) -> Result<Vec<Piece>, Error> {
        let generation = self.generation_number();
        let mut pieces = self.stream_pieces(storage, id).await?;
        let times = breaks(&pieces, generation);
        let later = times.filter(|time| self.until().is_some_and(|until| *time > until));
        if let Some(time) = later.min() {
            pieces.retain(|it| it.time < time);
        }
        Ok(history(&pieces, generation))
    }

    /// The topics that have a stream in any generation.
    pub async fn stream_topics(&self, storage: &RemoteStorage) -> Result<BTreeSet<Uuid>, Error> {
        subdirectories(storage, self.streams_dir()).await
    }

    pub async fn stream_partitions(
        &self,
        storage: &RemoteStorage,
        topic: Uuid,
    ) -> Result<Vec<TopicIdPartition>, Error> {
        let indexes = subdirectories(storage, &format!("{}{topic}/", self.streams_dir())).await?;
        Ok(indexes
            .into_iter()
            .map(|index| TopicIdPartition::new(topic, index))
            .collect())
    }
}

async fn subdirectories<T: std::str::FromStr + Ord + Send>(
    storage: &RemoteStorage,
    dir: &str,
) -> Result<BTreeSet<T>, Error> {
    let mut names = BTreeSet::new();
    let mut add = |object: ObjectInfo| {
        let name = object
            .key
            .strip_prefix(dir)
            .and_then(|it| it.split_once('/'));
        names.extend(name.and_then(|(name, _)| name.parse().ok()));
    };
    let selection = Selection {
        is_shallow: true,
        ..Selection::all(dir)
    };
    storage.store().list(selection, &mut add).await?;
    Ok(names)
}

fn parse(name: &str, stored_bytes: u64) -> Option<Piece> {
    let [from, to, link, tag, epoch, bytes, time, generation] = Vec::from_iter(name.split('-'))[..]
    else {
        return None;
    };
    let stream = StreamPiece {
        link: link.parse().ok()?,
        tag: tag.parse().ok()?,
        bytes: bytes.parse().ok()?,
        generation: u64::from_str_radix(generation, 16).ok()?,
    };
    let offsets = Offset(from.parse().ok()?)..Offset(to.parse().ok()?);
    let piece = stream.piece(
        offsets,
        Epoch(epoch.parse().ok()?),
        Timestamp(time.parse().ok()?),
    );
    (piece.from <= piece.to).then_some(Piece {
        stored_bytes,
        ..piece
    })
}

fn breaks(pieces: &[Piece], generation: u64) -> impl Iterator<Item = Timestamp> {
    let is_own = move |it: &&Piece| it.is_break() && it.generation() == Some(generation);
    pieces.iter().filter(is_own).map(|it| it.time)
}

fn since_break(pieces: &[Piece], generation: u64) -> impl Iterator<Item = &Piece> {
    let last = breaks(pieces, generation).max();
    pieces.iter().filter(move |it| Some(it.time) > last)
}

/// The last piece or anchor that a generation has written.
pub fn tip(pieces: &[Piece], generation: u64) -> Option<&Piece> {
    let own = since_break(pieces, generation).filter(|it| it.generation() == Some(generation));
    own.filter(|it| !it.is_filler())
        .max_by_key(|it| (it.to, it.time))
}

/// The pieces of a generation's history in order, without anchors. Before a missing piece, only those of this generation or
/// of the one that wrote the next piece are known to belong to it.
pub fn history(pieces: &[Piece], generation: u64) -> Vec<Piece> {
    let mut sorted = Vec::from_iter(since_break(pieces, generation));
    sorted.retain(|it| !it.is_filler() || it.generation() == Some(generation));
    sorted.sort_by_key(|it| (it.to, it.is_filler(), it.from, it.time));
    let previous = |next: &&Piece| {
        let earlier = &sorted[..sorted.partition_point(|it| it.to <= next.from)];
        let earlier = || {
            earlier
                .iter()
                .rev()
                .copied()
                .filter(|it| it.from < next.from)
        };
        let mut adjacent = earlier().take_while(|it| it.to == next.from);
        let is_linked = |it: &&Piece| it.is_filler() || it.tag() == next.link();
        adjacent.find(is_linked).or_else(|| {
            let is_related =
                |it: &&Piece| [Some(generation), next.generation()].contains(&it.generation());
            earlier()
                .filter(is_related)
                .find(|it| it.to < next.from || next.link() == NO_LINK)
        })
    };
    let found = std::iter::successors(tip(pieces, generation), previous);
    let mut found = Vec::from_iter(found.filter(|it| it.from < it.to).copied());
    found.reverse();
    found
}

/// The pieces that a generation has written or uses, from the oldest. Deleting them in this order keeps the links.
pub fn owned(pieces: &[Piece], generation: u64) -> Vec<Piece> {
    let own = pieces
        .iter()
        .copied()
        .filter(|it| it.generation() == Some(generation));
    let all = own.chain(history(pieces, generation));
    let by_position = BTreeMap::from_iter(
        all.map(|it| ((it.to, it.from, it.time, it.generation(), it.tag()), it)),
    );
    by_position.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offsets, the link, the tag and the generation of each piece.
    fn ends(pieces: &[(i64, i64, u32, u32, u64)], generation: u64) -> Vec<(i64, u32)> {
        let pieces = pieces.iter().map(|&(from, to, link, tag, generation)| {
            let stream = StreamPiece {
                link,
                tag,
                bytes: 1,
                generation,
            };
            stream.piece(Offset(from)..Offset(to), Epoch(0), Timestamp(0))
        });
        let found = history(&Vec::from_iter(pieces), generation);
        found.iter().map(|it| (it.to.0, it.tag())).collect()
    }

    #[test]
    fn generations_share_the_pieces_before_they_diverge() {
        let pieces = [
            (0, 5, 0, 1, 1),
            (5, 9, 1, 2, 1),
            (5, 5, 1, 1, 2),
            (5, 9, 1, 3, 2),
            (9, 9, 2, 2, 3),
        ];
        assert_eq!(ends(&pieces, 1), [(5, 1), (9, 2)]);
        assert_eq!(ends(&pieces, 2), [(5, 1), (9, 3)]);
        assert_eq!(ends(&pieces, 3), [(5, 1), (9, 2)]);
        assert_eq!(ends(&pieces, 4), []);
    }

    #[test]
    fn only_the_pieces_after_a_break_count() {
        let piece = |to, tag, time| {
            let stream = StreamPiece {
                link: NO_LINK,
                tag,
                bytes: 1,
                generation: 1,
            };
            let from = if tag == NO_LINK { to } else { 0 };
            stream.piece(Offset(from)..Offset(to), Epoch(0), Timestamp(time))
        };
        let pieces = [piece(9, 1, 1), piece(9, NO_LINK, 2), piece(5, 2, 3)];
        assert_eq!(history(&pieces[..2], 1), []);
        assert_eq!(history(&pieces, 1), pieces[2..]);
        assert_eq!(owned(&pieces, 1).len(), 3);
    }

    #[test]
    fn a_missing_piece_is_not_replaced_by_that_of_another_history() {
        let pieces = [(0, 5, 0, 1, 1), (5, 9, 1, 7, 2), (9, 12, 2, 3, 1)];
        assert_eq!(ends(&pieces, 1), [(5, 1), (12, 3)]);
    }

    #[test]
    fn a_filler_replaces_a_piece_only_in_its_own_generation() {
        let pieces = [
            (0, 5, 0, 1, 1),
            (5, 9, 1, 2, 1),
            (9, 12, 2, 3, 1),
            (5, 9, 1, FILLER_TAG, 2),
            (12, 12, 3, 3, 2),
        ];
        assert_eq!(ends(&pieces, 1), [(5, 1), (9, 2), (12, 3)]);
        assert_eq!(ends(&pieces, 2), [(5, 1), (9, FILLER_TAG), (12, 3)]);
        // Its writer has stopped before the anchor.
        assert_eq!(ends(&pieces[..4], 2), []);
    }

    #[test]
    fn the_late_piece_of_a_former_leader_is_left_out() {
        let pieces = [
            (0, 5, 0, 1, 1),
            (5, 9, 1, 2, 1),
            (5, 7, 1, 3, 1),
            (7, 12, 3, 4, 1),
        ];
        assert_eq!(ends(&pieces, 1), [(5, 1), (7, 3), (12, 4)]);
    }
}
