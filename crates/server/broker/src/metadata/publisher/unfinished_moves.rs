//! Decides what becomes of a move's copy if the original log is missing after a restart.
//!
//! The original is missing if its disk has failed or was removed, or if a crash has interrupted the swap. An empty log
//! must not simply take its place, because the resumed move would then truncate the copy, which may have the only
//! records. So before a log is created, the copy either becomes the log or is set aside.
//!
//! A copy may lack the last records, even if it had caught up once. While any directory is offline, the original may be
//! there and return, so the replica stays offline (`unlocated.rs`). A copy that has become the log counts as a replica
//! that has lost records (`incomplete_replicas.rs`).

use milena_base::{Now, TopicIdPartition, TopicPartition, Uuid};
use milena_log::{Fault, LogDir};
use milena_metadata::{Image, Partition as Assigned};
use tracing::warn;

use super::Publisher;
use super::incomplete_replicas::Loss;
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::{DirCall, DirCaller};

impl Publisher {
    /// `image` is the complete metadata at startup.
    pub(super) fn find_unfinished_moves(&mut self, image: &Image) {
        let partitions = self.broker.partitions.clone();
        for (index, dir) in partitions.dirs.indexed() {
            for name in dir.log_dir.futures() {
                if let Some(topic) = image.topics.named(&name.topic)
                    && let Some(assigned) = topic.partitions.get(&name.partition)
                    && self.is_assigned_here(assigned)
                    && !partitions.dirs.contains_partition(index, name)
                {
                    let id = TopicIdPartition::new(topic.id, name.partition);
                    self.unfinished_moves.entry(id).or_default().push(index);
                    self.unlocated.insert(id);
                }
            }
        }
    }

    /// Returns the directory for a replica whose log is gone for good, or `None` if this is retried. `new_dir` is where an
    /// empty log would be created.
    pub(super) fn resolve_unfinished_move(
        &mut self,
        id: TopicIdPartition,
        name: &TopicPartition,
        assigned: &Assigned,
        new_dir: DirIndex,
        now: Now,
        out: &mut Outbox,
    ) -> Option<DirIndex> {
        let Some(mut copies) = self.unfinished_moves.get(&id).cloned() else {
            return Some(new_dir);
        };
        copies.retain(|dir| !self.broker.partitions.dirs.get(*dir).is_offline());
        let adopted = self.copy_to_adopt(assigned, &copies);
        if adopted.is_some() {
            self.note_loss(id, name, assigned, Loss::UnfinishedMove);
        }

        // The others are set aside first. Once the log exists, the next start would resume their moves.
        copies.sort_by_key(|dir| Some(*dir) == adopted);
        for dir in copies {
            let name = name.clone();
            let unique_id = Uuid::random(&mut self.prng);
            let rename = move |broker: &Broker, _: &mut Outbox| {
                let log_dir = &broker.partitions.dirs.get(dir).log_dir;
                if Some(dir) == adopted {
                    log_dir.adopt_future(&name).map(drop)
                } else {
                    set_aside(log_dir, &name, unique_id)
                }
            };
            match self.call(DirCaller::Metadata, &[dir], out, rename) {
                DirCall::Done(Ok(())) => continue,
                DirCall::Done(Err(fault)) => self.broker.partitions.on_fault(fault, out),
                DirCall::Refused | DirCall::Overdue(_) => {}
            }
            self.retries.retry_open(id, None, now);
            return None;
        }
        adopted.or(Some(new_dir))
    }

    /// As in Kafka, this is the copy whose directory the metadata names, which shows that it had caught up.
    ///
    /// A copy that had caught up can also lack that proof: the metadata may not track directories, and the assignment
    /// is reverted when the source fails. Any copy is therefore used if no other leader has the records.
    fn copy_to_adopt(&self, assigned: &Assigned, copies: &[DirIndex]) -> Option<DirIndex> {
        let recorded = assigned.directory(self.node_id())?;
        let named = self.broker.partitions.dirs.index_of(recorded);
        let has_other_leader = assigned.has_leader() && assigned.leader != self.node_id();
        let last_resort = copies.first().copied().filter(|_| !has_other_leader);
        named.filter(|dir| copies.contains(dir)).or(last_resort)
    }
}

fn set_aside(log_dir: &LogDir, name: &TopicPartition, unique_id: Uuid) -> Result<(), Fault> {
    if let Some(stray) = log_dir.set_future_aside(name, unique_id)? {
        warn!(
            "{} was set aside: it is the unfinished copy of a log that is missing, and may be the only copy of its records",
            stray.display()
        );
    }
    Ok(())
}
