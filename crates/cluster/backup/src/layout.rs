//! The keys of a backup, below `milena-backup/v1/CLUSTER_ID/`:
//!
//! | Key | Contents |
//! |---|---|
//! | `metadata/OFFSET-TIME` | The metadata at that offset |
//! | `positions/BROKER` | The offsets of the partitions that the broker leads |
//! | `logs/TOPIC_ID/PARTITION/EPOCH-TIME-FROM-TO-EPOCH-TIME` | A [`Piece`] of a log |
//! | `heartbeats/BROKER` | Shows that the cluster is running |
//!
//! An object appears atomically, so a listing is all the index that a restore needs.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_tiered::RemoteStorage;
use milena_tiered::store::ObjectInfo;

use crate::Error;

const ROOT: &str = "milena-backup/v1/";

/// The backup of one cluster.
#[derive(Clone, Debug)]
pub struct Layout {
    root: String,
}

impl Layout {
    pub fn new(storage: &RemoteStorage, cluster_id: &str) -> Layout {
        Layout {
            root: format!("{}{ROOT}{cluster_id}/", storage.key_prefix()),
        }
    }

    /// The ids of the clusters that have a backup of their metadata.
    pub async fn clusters(storage: &RemoteStorage) -> Result<BTreeSet<String>, Error> {
        let root = format!("{}{ROOT}", storage.key_prefix());
        let mut ids = BTreeSet::new();
        let mut add = |object: ObjectInfo| {
            let name = object.key.strip_prefix(&root);
            if let Some((id, _)) = name.and_then(|name| name.split_once("/metadata/")) {
                ids.insert(id.to_owned());
            }
        };
        storage.store().list(&root, &mut add).await?;
        Ok(ids)
    }

    pub fn metadata_dir(&self) -> String {
        format!("{}metadata/", self.root)
    }

    /// The keys sort by offset, which also grows across a quorum recovery or a restore.
    pub fn metadata(&self, offset: Offset, time: Timestamp) -> String {
        format!("{}{:020}-{:020}", self.metadata_dir(), offset.0, time.0)
    }

    pub fn positions_dir(&self) -> String {
        format!("{}positions/", self.root)
    }

    pub fn heartbeats_dir(&self) -> String {
        format!("{}heartbeats/", self.root)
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
        let (epoch, started) = piece.chain;
        let (from, to) = (piece.from, piece.to);
        let dir = self.partition_dir(id);
        format!(
            "{dir}{}-{}-{from}-{to}-{}-{}",
            epoch.0, started.0, piece.last_epoch.0, piece.time.0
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
        Ok(pieces)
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
            stored_bytes: object.size,
        };
        (from < to).then_some((id, piece))
    }
}

/// The objects below a directory, in the order of their keys.
pub async fn list(storage: &RemoteStorage, dir: &str) -> Result<Vec<ObjectInfo>, Error> {
    let mut objects = Vec::new();
    storage
        .store()
        .list(dir, &mut |object| objects.push(object))
        .await?;
    objects.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(objects)
}

/// The committed batches of a log from one offset to another. A chain of pieces begins with a copy of the whole log,
/// and each further piece adds what was appended since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The leader epoch and the time at which the chain began. The greatest chain is the current one.
    pub chain: (Epoch, Timestamp),
    pub from: Offset,
    /// The offset after the last record.
    pub to: Offset,
    /// The leader epoch of the last record.
    pub last_epoch: Epoch,
    pub time: Timestamp,
    pub stored_bytes: u64,
}

impl Piece {
    pub fn is_first(&self) -> bool {
        self.time == self.chain.1
    }
}

/// The current chain, in order and up to its first gap. A former leader may have added a piece that overlaps another.
pub fn current_chain(pieces: &[Piece]) -> Vec<Piece> {
    let first = pieces.iter().filter(|piece| piece.is_first());
    let first = first.max_by_key(|piece| piece.chain).copied();
    let next = |last: &Piece| {
        let follows = |piece: &&Piece| piece.chain == last.chain && piece.from == last.to;
        let candidates = pieces.iter().filter(follows);
        candidates
            .max_by_key(|piece| (piece.last_epoch, piece.to))
            .copied()
    };
    std::iter::successors(first, next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(chain: (i32, i64), from: i64, to: i64, time: i64) -> Piece {
        Piece {
            chain: (Epoch(chain.0), Timestamp(chain.1)),
            from: Offset(from),
            to: Offset(to),
            last_epoch: Epoch(chain.0),
            time: Timestamp(time),
            stored_bytes: 1,
        }
    }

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
    fn only_well_formed_keys_are_pieces() {
        let layout = Layout { root: "b/".into() };
        let id = TopicIdPartition {
            topic_id: Uuid([9; 16]),
            partition: 3,
        };
        let parse = |key| layout.parse_piece(&ObjectInfo { key, size: 1 });
        let valid = piece((2, 50), 8, 12, 61);
        assert_eq!(parse(layout.piece(id, &valid)), Some((id, valid)));
        assert_eq!(parse(layout.piece(id, &valid) + ".tmp"), None);
        assert_eq!(parse(layout.piece(id, &piece((2, 50), 8, 8, 61))), None);
    }
}
