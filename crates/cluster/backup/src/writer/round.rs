//! One broker's part of one backup.

use milena_base::{Timestamp, TopicIdPartition};
use milena_metadata::Image;
use milena_tiered::{RemoteStorage, catalog};

use super::logs::Outcome;
use super::{Host, Progress, SoleWriter, leader_partitions};
use crate::blobs::{self, Position, Positions, Stored};
use crate::layout::{Layout, Part, list};
use crate::proof::Superseded;
use crate::{Error, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

const METADATA_BACKUPS_RETAINED: usize = 10;
/// Bounds the work of one backup after a long time without deletions.
const DELETIONS_MAX: usize = 100;

pub(super) struct Round<'a, H> {
    pub host: &'a H,
    pub storage: &'a RemoteStorage,
    pub layout: &'a Layout,
    pub image: &'a Image,
    pub node: i32,
    pub sole_writer: SoleWriter,
    pub may_delete: bool,
}

impl<H: Host> Round<'_, H> {
    pub fn now(&self) -> Timestamp {
        self.storage.runtime().now().wall
    }

    /// The proof that a new object replaces older ones, unless deletions are disabled.
    pub fn supersede(&self, newer: &Stored) -> Option<Superseded<'_>> {
        self.may_delete
            .then(|| Superseded::by(newer, &self.sole_writer, self.layout))
    }

    /// Backs up the partitions that this broker leads. A log that fails does not prevent the others. Returns the name
    /// of a log that has lost records of the backup, if there is one.
    pub async fn back_up_partitions(
        &self,
        progress: &mut Progress,
        earlier_claims: &[String],
    ) -> Result<Option<String>, Error> {
        let (time, mut result) = (self.now(), Ok(None));
        let (mut positions, mut is_complete) = (Positions::new(), true);
        for (id, topic) in leader_partitions(self.image, self.node) {
            let Some(leader) = self.host.leader_partition(id) else {
                is_complete = false;
                continue;
            };
            let position = Position {
                log_start: leader.reader.log_start(),
                high_watermark: leader.high_watermark,
            };
            let is_state = [SHARE_STATE_TOPIC, catalog::TOPIC].contains(&topic);
            if is_state || (leader.is_compacted && topic != TRANSACTIONS_TOPIC) {
                match self.back_up_log(id, &leader, progress).await {
                    Ok(Outcome::Current) => {}
                    Ok(Outcome::Truncated) => return Ok(Some(name(topic, id))),
                    // Each further request to a failing store would take its whole timeout.
                    Err(error @ Error::Remote(_)) => return Err(error),
                    Err(error) => result = result.and(Err(error)),
                }
            }
            positions.insert(id, position);
        }
        progress.retain(|id, _| positions.contains_key(id));
        let part = Part {
            broker: self.node,
            time,
            is_complete: is_complete && result.is_ok(),
        };
        let key = self.layout.positions(part);
        let stored = blobs::write_positions(self.storage, &key, time, &positions).await?;
        if let Some(proof) = self.supersede(&stored) {
            self.delete_older_parts(part, &proof).await?;
            for key in earlier_claims.iter().take(DELETIONS_MAX) {
                proof.delete(self.storage, key).await?;
            }
        }
        result
    }

    /// The last complete part stays until there is another.
    async fn delete_older_parts(&self, new: Part, proof: &Superseded<'_>) -> Result<(), Error> {
        let is_replaced = |old: Part| {
            old.broker == new.broker && old.time != new.time && new.is_complete >= old.is_complete
        };
        let mut older = list(self.storage, &self.layout.positions_dir()).await?;
        older.retain(|it| {
            self.layout
                .parse_positions(&it.key)
                .is_some_and(is_replaced)
        });
        for object in older.iter().take(DELETIONS_MAX) {
            proof.delete(self.storage, &object.key).await?;
        }
        Ok(())
    }

    pub async fn back_up_metadata(&self) -> Result<(), Error> {
        let (time, offset) = (self.now(), self.image.provenance.offset);
        let mut older = list(self.storage, &self.layout.metadata_dir()).await?;
        let key = self.layout.metadata(offset, time);
        older
            .retain(|object| object.key < key && self.layout.parse_metadata(&object.key).is_some());
        let stored = blobs::write_metadata(self.storage, &key, self.image, time).await?;
        let Some(proof) = self.supersede(&stored) else {
            return Ok(());
        };
        older.truncate(older.len().saturating_sub(METADATA_BACKUPS_RETAINED - 1));
        for object in older.iter().take(METADATA_BACKUPS_RETAINED) {
            self.delete_removed_topics(&object.key, &proof).await?;
            proof.delete(self.storage, &object.key).await?;
        }
        Ok(())
    }

    /// Deletes the logs of the topics that an earlier backup of this history has and the current metadata does not. A
    /// topic id that is merely unknown may belong to newer metadata.
    async fn delete_removed_topics(
        &self,
        earlier: &str,
        proof: &Superseded<'_>,
    ) -> Result<(), Error> {
        let earlier = match blobs::read_metadata(self.storage, earlier).await {
            Err(error) if error.is_damage() => return Ok(()),
            read => read?,
        };
        let mut removed: Vec<_> = earlier.topics.iter().map(|topic| topic.id).collect();
        removed.retain(|id| self.image.topics.get(*id).is_none());
        for id in removed {
            for object in list(self.storage, &self.layout.topic_dir(id)).await? {
                proof.delete(self.storage, &object.key).await?;
            }
        }
        Ok(())
    }
}

fn name(topic: &str, id: TopicIdPartition) -> String {
    format!("{topic}-{}", id.partition)
}
