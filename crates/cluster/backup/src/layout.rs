//! Builds, parses and lists the keys of a cluster's backups. `lib.rs` defines the terms.
//!
//! All keys are below `milena-backup/v2/CLUSTER_ID/`. `ID` is the id of a generation, which is one history of the
//! cluster. `GENERATION` is that id together with the generation's origin, parent and start time.
//!
//! | Key | Contents |
//! |---|---|
//! | `generations/GENERATION` | Announces a generation to the writers of the others |
//! | `restores/ID.…` | Shows that a generation was restored |
//! | `ID/metadata/OFFSET-TIME` | The metadata at that offset |
//! | `ID/positions/BROKER-TIME` | The offsets of the partitions that the broker leads |
//! | `ID/logs/TOPIC_ID/PARTITION/EPOCH-TIME-FROM-TO-EPOCH-TIME` | A [`Piece`] of a log |
//! | `ID/writers/BROKER.EPOCH.INCARNATION` | The claim of a broker's process to the generation |
//! | `ID/heartbeats/BROKER-NUMBER` | Shows that the cluster is running. The number is optional |
//! | `ID/streams` | Shows that the generation also has the logs that are not compacted (see `streams.rs`) |
//! | `ID/summary` | The times of the latest parts, so that only one broker has to list them |
//!
//! Format version 1 has one generation, directly below `milena-backup/v1/CLUSTER_ID/`. It has no claims, and its
//! positions have no time in their keys.
//!
//! There is no index that a crash could leave inconsistent. An object appears atomically and its key describes its
//! contents, so a restore needs only a listing. To see the backup as it was at an earlier time, it ignores the later
//! keys ([`Layout::as_of`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Epoch, Offset, Prng, Timestamp, TopicIdPartition, Uuid};
use milena_metadata::Image;
use milena_node_dirs::recovery::Generation;
use milena_tiered::RemoteStorage;
use milena_tiered::store::{ObjectInfo, Selection};

use crate::streams::{self, StreamPiece};
use crate::{Error, dating};

pub const ROOT: &str = "milena-backup/";
/// The generation id of a backup of format version 1.
pub const VERSION_1: &str = "v1";
/// Ends the key of positions that were written although a log could not be backed up.
const PARTIAL: &str = "-partial";

/// The cluster id of the read-only copies of a cluster. It is derived, so that the two can find each other's backups.
pub fn copy_id(cluster_id: &str) -> String {
    let seed = cluster_id.bytes().fold(0, |seed: u64, byte| {
        Prng::new(seed ^ u64::from(byte)).next_u64()
    });
    Uuid::random(&mut Prng::new(seed)).to_string()
}

/// Whether two cluster ids are equal, or those of a copy and its original. Such clusters share remote segments.
pub fn are_related(first: &str, second: &str) -> bool {
    first == second || copy_id(first) == second || copy_id(second) == first
}

/// The ids of the clusters that have backups of format version 2.
pub async fn cluster_ids(storage: &RemoteStorage) -> Result<BTreeSet<String>, Error> {
    let dir = format!("{}{ROOT}v2/", storage.key_prefix());
    let mut ids = BTreeSet::new();
    let mut add = |object: ObjectInfo| {
        let name = object.key.strip_prefix(&dir).unwrap_or_default();
        ids.extend(name.split_once('/').map(|(id, _)| id.to_owned()));
    };
    let selection = Selection {
        is_shallow: true,
        ..Selection::all(&dir)
    };
    storage.store().list(selection, &mut add).await?;
    Ok(ids)
}

/// The keys of one generation.
#[derive(Clone, Debug)]
pub struct Layout {
    cluster: String,
    generation: String,
    root: String,
    streams: String,
    /// The parts of backups that began after this time are ignored.
    until: Option<Timestamp>,
}

impl Layout {
    pub fn new(storage: &RemoteStorage, cluster_id: &str, generation: &str) -> Layout {
        let prefix = storage.key_prefix();
        let cluster = format!("{prefix}{ROOT}v2/{cluster_id}/");
        let root = match generation {
            VERSION_1 => format!("{prefix}{ROOT}v1/{cluster_id}/"),
            id => format!("{cluster}{id}/"),
        };
        Layout {
            cluster,
            generation: generation.to_owned(),
            root,
            streams: format!("{prefix}{}{cluster_id}/", streams::ROOT),
            until: None,
        }
    }

    /// The generation as it was at a time, or as it is now.
    pub fn as_of(&self, until: Option<Timestamp>) -> Layout {
        Layout {
            until,
            ..self.clone()
        }
    }

    pub fn until(&self) -> Option<Timestamp> {
        self.until
    }

    fn is_visible(&self, time: Timestamp) -> bool {
        self.until.is_none_or(|until| time <= until)
    }

    pub fn generation(&self) -> &str {
        &self.generation
    }

    pub fn root(&self) -> &str {
        &self.root
    }

    pub fn streams_dir(&self) -> &str {
        &self.streams
    }

    pub fn streams_marker(&self) -> String {
        format!("{}streams", self.root)
    }

    /// The id as a number. Format version 1 has no streams, so its number does not matter.
    pub fn generation_number(&self) -> u64 {
        u64::from_str_radix(&self.generation, 16).unwrap_or(u64::MAX)
    }

    pub fn generations_dir(&self) -> String {
        format!("{}generations/", self.cluster)
    }

    /// The start of the key that announces this generation.
    pub fn announcement(&self) -> String {
        format!("{}{}.", self.generations_dir(), self.generation)
    }

    /// The start of the keys that show restores of this generation.
    pub fn restores(&self) -> String {
        format!("{}restores/{}.", self.cluster, self.generation)
    }

    pub fn metadata_dir(&self) -> String {
        format!("{}metadata/", self.root)
    }

    /// The keys sort by offset.
    pub fn metadata(&self, offset: Offset, time: Timestamp) -> String {
        format!("{}{:020}-{:020}", self.metadata_dir(), offset.0, time.0)
    }

    pub fn parse_metadata(&self, key: &str) -> Option<(Offset, Timestamp)> {
        let (offset, time) = key.strip_prefix(&self.metadata_dir())?.split_once('-')?;
        let offset = Offset(offset.parse().ok()?);
        let time = Timestamp(time.parse().ok()?);
        self.is_visible(time).then_some((offset, time))
    }

    pub fn positions_dir(&self) -> String {
        format!("{}positions/", self.root)
    }

    /// The start of the keys of a broker's parts, which sort by time.
    pub fn positions_of(&self, broker: BrokerId) -> String {
        format!("{}{broker}-", self.positions_dir())
    }

    pub fn positions(&self, part: Part) -> String {
        let suffix = if part.is_complete { "" } else { PARTIAL };
        format!(
            "{}{:020}{suffix}",
            self.positions_of(part.broker),
            part.time.0
        )
    }

    pub fn parse_positions(&self, key: &str) -> Option<Part> {
        let name = key.strip_prefix(&self.positions_dir())?;
        let partial = name.strip_suffix(PARTIAL);
        let name = partial.unwrap_or(name);
        let (broker, time) = name.split_once('-').unwrap_or((name, "0"));
        let part = Part {
            broker: broker.parse().ok()?,
            time: Timestamp(time.parse().ok()?),
            is_complete: partial.is_none(),
        };
        self.is_visible(part.time).then_some(part)
    }

    /// The component that an object completes, and its time.
    pub fn parse_component(&self, key: &str) -> Option<(Component, Timestamp)> {
        if let Some((_, time)) = self.parse_metadata(key) {
            return Some((Component::Metadata, time));
        }
        let part = self.parse_positions(key).filter(|it| it.is_complete)?;
        Some((Component::Broker(part.broker), part.time))
    }

    /// The time as of which these objects hold all components.
    pub fn complete_at(
        &self,
        objects: &[ObjectInfo],
        image: &Image,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let mut times = BTreeMap::<_, Vec<_>>::new();
        for (component, time) in objects
            .iter()
            .filter_map(|it| self.parse_component(&it.key))
        {
            times.entry(component).or_default().push(time);
        }
        let required = Component::required(image).into_iter();
        required
            .map(|it| dating::latest(times.remove(&it)?, now))
            .min()?
    }

    pub fn summary(&self) -> String {
        format!("{}summary", self.root)
    }

    pub fn writers_dir(&self) -> String {
        format!("{}writers/", self.root)
    }

    pub fn heartbeats_dir(&self) -> String {
        format!("{}heartbeats/", self.root)
    }

    /// The keys of a broker sort by their numbers.
    pub fn heartbeat(&self, broker: BrokerId, number: u64) -> String {
        format!("{}{broker}-{number:010}", self.heartbeats_dir())
    }

    /// The broker and the number.
    pub fn parse_heartbeat(&self, key: &str) -> Option<(BrokerId, Option<u64>)> {
        let name = key.strip_prefix(&self.heartbeats_dir())?;
        match name.split_once('-') {
            None => Some((name.parse().ok()?, None)),
            Some((broker, number)) => Some((broker.parse().ok()?, Some(number.parse().ok()?))),
        }
    }

    pub fn logs_dir(&self) -> String {
        format!("{}logs/", self.root)
    }

    pub fn topic_dir(&self, topic: Uuid) -> String {
        format!("{}{topic}/", self.logs_dir())
    }

    pub fn partition_dir(&self, id: TopicIdPartition) -> String {
        format!("{}{}/", self.topic_dir(id.topic_id), id.partition)
    }

    pub fn piece(&self, id: TopicIdPartition, piece: &Piece) -> String {
        if let Some(stream) = piece.stream {
            return self.stream_key(id, piece, stream);
        }
        let (epoch, started) = piece.chain;
        let from = piece.from;
        let to = piece.to;
        let dir = self.partition_dir(id);
        format!(
            "{dir}{}-{}-{from}-{to}-{}-{}",
            epoch.0, started.0, piece.last_epoch.0, piece.key_time.0
        )
    }

    /// The pieces below a directory of logs. Objects with other names are ignored.
    pub async fn pieces(
        &self,
        storage: &RemoteStorage,
        dir: &str,
    ) -> Result<BTreeMap<TopicIdPartition, Vec<Piece>>, Error> {
        let mut pieces: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for object in list(storage, dir).await? {
            if let Some((id, piece)) = self.parse_piece(&object) {
                pieces.entry(id).or_default().push(piece);
            }
        }
        let now = storage.runtime().now().wall;
        pieces.retain(|_, pieces| {
            dating::correct_times(pieces, now);
            pieces.retain(|it| self.is_visible(it.time));
            !pieces.is_empty()
        });
        Ok(pieces)
    }

    /// The pieces of one log as their keys describe them, including the empty ones.
    pub async fn stored_pieces(
        &self,
        storage: &RemoteStorage,
        id: TopicIdPartition,
    ) -> Result<Vec<Piece>, Error> {
        let objects = list(storage, &self.partition_dir(id)).await?;
        let pieces = objects.iter().filter_map(|it| self.parse_piece(it));
        Ok(pieces.map(|(_, piece)| piece).collect())
    }

    /// The pieces of one log.
    pub async fn pieces_of(
        &self,
        storage: &RemoteStorage,
        id: TopicIdPartition,
    ) -> Result<Vec<Piece>, Error> {
        let mut listed = self.pieces(storage, &self.partition_dir(id)).await?;
        Ok(listed.remove(&id).unwrap_or_default())
    }

    fn parse_piece(&self, object: &ObjectInfo) -> Option<(TopicIdPartition, Piece)> {
        let (topic, rest) = object.key.strip_prefix(&self.logs_dir())?.split_once('/')?;
        let (partition, name) = rest.split_once('/')?;
        let numbers: Option<Vec<i64>> = name.split('-').map(|text| text.parse().ok()).collect();
        let [epoch, started, from, to, last_epoch, time] = numbers?[..] else {
            return None;
        };
        let id = TopicIdPartition {
            topic_id: topic.parse().ok()?,
            partition: partition.parse().ok()?,
        };
        let piece = Piece {
            chain: (Epoch(epoch.try_into().ok()?), Timestamp(started)),
            from: Offset(from),
            to: Offset(to),
            last_epoch: Epoch(last_epoch.try_into().ok()?),
            time: Timestamp(time),
            key_time: Timestamp(time),
            stored_bytes: object.size,
            stream: None,
        };
        (from <= to).then_some((id, piece))
    }
}

/// What a complete backup needs a recent object of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    Metadata,
    Broker(BrokerId),
}

impl Component {
    /// The metadata, and the part of every broker that leads a partition.
    pub fn required(image: &Image) -> BTreeSet<Component> {
        let partitions = image.topics.iter().flat_map(|it| it.partitions.values());
        let leaders = partitions.filter(|it| it.has_leader());
        let brokers = leaders.map(|it| Component::Broker(it.leader));
        brokers.chain([Component::Metadata]).collect()
    }
}

/// One broker's part of a backup. Its positions are written last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    pub broker: BrokerId,
    pub time: Timestamp,
    pub is_complete: bool,
}

/// The objects whose keys start with a prefix, in the order of their keys.
pub async fn list(storage: &RemoteStorage, prefix: &str) -> Result<Vec<ObjectInfo>, Error> {
    list_after(storage, prefix, None).await
}

/// Like [`list`], without the keys up to `after`.
pub async fn list_after(
    storage: &RemoteStorage,
    prefix: &str,
    after: Option<&str>,
) -> Result<Vec<ObjectInfo>, Error> {
    let selection = Selection {
        after,
        ..Selection::all(prefix)
    };
    let mut objects = Vec::new();
    let mut add = |object: ObjectInfo| objects.push(object);
    storage.store().list(selection, &mut add).await?;
    objects.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(objects)
}

/// The announced generations of the cluster that `layout` belongs to.
pub async fn list_generations(
    storage: &RemoteStorage,
    layout: &Layout,
) -> Result<Vec<Generation>, Error> {
    let dir = layout.generations_dir();
    let objects = list(storage, &dir).await?;
    let names = objects.iter().filter_map(|it| it.key.strip_prefix(&dir));
    Ok(names.filter_map(Generation::parse).collect())
}

/// The leader epoch and the time at which a chain began. The greatest chain is the current one.
pub type Chain = (Epoch, Timestamp);

/// The committed batches of a log from one offset to another. A chain of pieces begins with a copy of the whole log,
/// and each further piece adds what was appended since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    pub chain: Chain,
    pub from: Offset,
    /// The offset after the last record.
    pub to: Offset,
    /// The leader epoch of the last record.
    pub last_epoch: Epoch,
    /// When it was written. It differs from `key_time` only after a clock was wrong: see [`dating`].
    pub time: Timestamp,
    pub key_time: Timestamp,
    pub stored_bytes: u64,
    /// Set if it belongs to a stream instead of a chain.
    pub stream: Option<StreamPiece>,
}

impl Piece {
    pub fn is_first(&self) -> bool {
        let (_, chain_start) = self.chain;
        self.key_time == chain_start || self.stream.is_some()
    }
}

/// The current chain, in order and up to its first gap. A former leader may have added a piece that overlaps another.
pub fn current_chain(pieces: &[Piece]) -> Vec<Piece> {
    let first = pieces.iter().filter(|piece| piece.is_first());
    let first = first.max_by_key(|piece| piece.chain).copied();
    let next = |last: &Piece| {
        let follows = |piece: &&Piece| {
            piece.chain == last.chain && piece.from == last.to && piece.to > last.to
        };
        let candidates = pieces.iter().filter(follows);
        candidates
            .max_by_key(|piece| (piece.last_epoch, piece.to))
            .copied()
    };
    std::iter::successors(first, next).collect()
}

/// The current chain, and then the pieces of the newest chain that follow a missing one.
pub fn chain_with_gaps(pieces: &[Piece]) -> Vec<Piece> {
    let mut chain = current_chain(pieces);
    let newest = pieces.iter().map(|piece| piece.chain).max();
    let after = |end: Offset| {
        let later = pieces.iter();
        let later = later.filter(|piece| Some(piece.chain) == newest && piece.from >= end);
        later.min_by_key(|piece| (piece.from, Reverse(piece.to)))
    };
    while let Some(next) = after(chain.last().map_or(Offset::ZERO, |last| last.to)) {
        chain.push(*next);
    }
    chain
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Bucket, PARTITION, piece};

    #[test]
    fn the_latest_leaders_chain_is_followed_to_its_first_gap() {
        let expected = [piece((2, 50), 0, 8, 50), piece((2, 50), 8, 12, 61)];
        let others = [
            piece((1, 90), 0, 30, 90),
            piece((2, 50), 8, 10, 60),
            piece((2, 50), 15, 20, 70),
            // The first piece of this chain is missing.
            piece((3, 80), 20, 25, 81),
        ];
        assert_eq!(current_chain(&[&others[..], &expected].concat()), expected);
    }

    #[test]
    fn a_restore_continues_after_a_missing_piece() {
        let pieces = [piece((2, 50), 0, 8, 50), piece((2, 50), 15, 20, 70)];
        assert_eq!(chain_with_gaps(&pieces), pieces);
        assert_eq!(chain_with_gaps(&pieces[1..]), pieces[1..]);
    }

    #[test]
    fn only_well_formed_keys_are_pieces() {
        let layout = Layout {
            cluster: "b/".into(),
            generation: "g".into(),
            root: "b/g/".into(),
            streams: "s/".into(),
            until: None,
        };
        let id = TopicIdPartition {
            topic_id: Uuid([9; 16]),
            partition: 3,
        };
        let parse = |key| layout.parse_piece(&ObjectInfo { key, size: 1 });
        let valid = piece((2, 50), 8, 12, 61);
        assert_eq!(parse(layout.piece(id, &valid)), Some((id, valid)));
        assert_eq!(parse(layout.piece(id, &valid) + ".tmp"), None);
        assert_eq!(parse(layout.piece(id, &piece((2, 50), 8, 7, 61))), None);
    }

    #[test]
    fn empty_and_later_pieces_are_not_listed() {
        let bucket = Bucket::new();
        let pieces = [
            piece((2, 50), 0, 8, 50),
            piece((2, 50), 8, 8, 61),
            piece((2, 50), 8, 12, 62),
        ];
        for piece in &pieces {
            bucket.add_key(&bucket.layout.piece(PARTITION, piece));
        }
        let layout = bucket.layout.as_of(Some(Timestamp(61)));
        let listed = bucket
            .runtime
            .run(layout.pieces_of(&bucket.storage, PARTITION));
        assert_eq!(listed.unwrap(), pieces[..1]);
    }
}
