//! Finds the replicas that have lost records while the broker was down.
//!
//! After a clean shutdown, the controller assumes that a broker still has all its records, and may elect it at once. If
//! one of its logs is gone, the followers then truncate theirs too. A missing directory alone does not show a loss,
//! because a new or reassigned replica has none either. One of these facts is required:
//!
//! - The directory is missing, and a checkpoint shows that it had records.
//! - The directory and its checkpoint lines are missing, and the clean shutdown file names it.
//! - The directory is missing, and the metadata places it in a log directory that this broker no longer has.
//! - The directory has records, but is set aside because `partition.metadata` names another topic id.
//! - The log ends below the high watermark of a clean shutdown.
//! - The copy of an unfinished move has replaced the log.
//! - The log is empty, and the metadata shows its directory as lost.
//!
//! Such a replica gets a loss file (`partitions/loss_files.rs`). If the controller still considers it complete, the
//! broker also registers again before it is unfenced, this time without a clean shutdown. Apache Kafka's controller
//! understands that too, but it applies to all replicas of the broker.
//!
//! A topic that was recreated while the broker was down leaves the same evidence. Its file is harmless: the replica was
//! never in sync, so the broker does not register again, and it fetches like any new replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{Offset, TopicIdPartition, TopicPartition, Uuid, reached};
use milena_log::LossFile;
use milena_metadata::{Delta, Partition as Assigned};
use tracing::warn;

use super::Publisher;
use crate::broker::Broker;
use crate::events::metadata::LifecycleEvent;
use crate::events::reply::Outbox;
use crate::partitions::condition::Defect;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::dirs::{Dir, Dirs};
use crate::partitions::hosted::Hosted;
use crate::partitions::unfinished_copies::is_in_lost_dir;

/// The maximum number of partitions that a warning names.
const LOGGED_PARTITIONS_MAX: usize = 10;

/// The evidence of a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    MissingDirectory,
    OtherTopicId,
    ShorterLog,
    UnfinishedMove,
    LostDirectory,
    /// An earlier process has left a loss file.
    Stored,
}

impl Loss {
    fn description(self) -> &'static str {
        match self {
            Loss::MissingDirectory => "their directories are missing",
            Loss::OtherTopicId => {
                "partition.metadata names another topic id. This is expected if the topic was recreated"
            }
            Loss::ShorterLog => "their logs are shorter than at the last shutdown",
            Loss::UnfinishedMove => {
                "their logs are missing, and the copies of unfinished moves may lack the last records"
            }
            Loss::LostDirectory => "their log directory is lost",
            Loss::Stored => "they have not been in sync since an earlier loss",
        }
    }
}

/// The losses that were found during startup.
#[derive(Default)]
pub(super) struct Losses {
    /// The partitions to name in the log.
    names: BTreeMap<Loss, Vec<String>>,
    /// The replicas that get a loss file once their logs are open.
    unstored: BTreeSet<TopicIdPartition>,
    must_register_again: bool,
}

/// `assigned` is the id of the replica's log directory in the metadata.
fn is_directory_lost(dirs: &Dirs, name: &TopicPartition, assigned: Uuid) -> bool {
    let has_lost_it = |dir: &Dir| dir.log_dir.was_partition_lost(name);
    let has_evidence = match dirs.index_of(assigned) {
        Some(index) => has_lost_it(dirs.get(index)),
        None if assigned.is_reserved_directory() => dirs.all().iter().any(has_lost_it),
        // The id of a failed log directory is unknown, so the replica may be there.
        None => !dirs.all().iter().any(Dir::is_offline),
    };

    // An operator may have moved it to another log directory.
    has_evidence
        && !dirs
            .indexes()
            .any(|index| dirs.contains_partition(index, name))
}

impl Publisher {
    /// This runs before the first log is opened, which would create its directory.
    pub(super) fn find_lost_directories(&mut self, delta: &Delta) {
        for change in delta.partitions() {
            let Some(assigned) = change
                .new
                .filter(|assigned| self.is_assigned_here(assigned))
            else {
                continue;
            };
            let name = TopicPartition::new(change.topic.name.as_str(), change.partition);
            let directory = assigned.directory(self.node_id()).unwrap_or(Uuid::ZERO);
            if is_directory_lost(&self.broker.partitions.dirs, &name, directory) {
                let id = TopicIdPartition::new(change.topic_id, change.partition);
                self.note_loss(id, &name, assigned, Loss::MissingDirectory);
            }
        }
    }

    /// Compares a log that was just opened with its checkpointed high watermark.
    pub(super) fn check_log_end(
        &mut self,
        hosted: &Hosted,
        assigned: &Assigned,
        committed: Offset,
    ) {
        let name = &hosted.partition.name;
        let end = hosted.partition.reader().log_end();
        if committed <= end {
            return;
        }
        warn!(partition = %name,
            "The log ends at offset {end}, but had committed records up to {committed}. Either the disk has lost \
             records, or the broker crashed while this follower was replacing its log, for example to start from \
             remote storage.");

        // After a crash, the controller already expects logs that lack their unflushed records.
        let dirs = &self.broker.partitions.dirs;
        if dirs.get(hosted.dir()).log_dir.was_clean() {
            // The disk has lost flushed data, so its other logs are in doubt too.
            self.losses.must_register_again |= dirs.had_clean_shutdown();
            self.note_loss(hosted.partition.id, name, assigned, Loss::ShorterLog);
        }
    }

    pub(super) fn note_loss(
        &mut self,
        id: TopicIdPartition,
        name: &TopicPartition,
        assigned: &Assigned,
        loss: Loss,
    ) {
        if !self.published_once {
            self.losses
                .names
                .entry(loss)
                .or_default()
                .push(name.to_string());
        }
        if assigned.replicas.len() == 1 {
            return; // no other replica could lead instead
        }
        if loss != Loss::Stored {
            self.losses.unstored.insert(id);
        }

        let node = self.node_id();
        let is_electable = assigned.isr.contains(&node) || assigned.elr.contains(&node);
        // The registration ignores log directories that have failed.
        let mut dirs = self.broker.partitions.dirs.all().iter();
        let was_clean = dirs.all(|dir| dir.log_dir.was_clean() || dir.log_dir.is_failed());
        self.losses.must_register_again |= is_electable && was_clean;
    }

    /// Gives a replica whose log was just opened its defect, if this process or an earlier one has found a loss.
    pub(super) fn apply_loss(
        &mut self,
        hosted: &Arc<Hosted>,
        assigned: &Assigned,
        has_loss_file: bool,
        out: &mut Outbox,
    ) {
        let id = hosted.partition.id;
        let is_empty = hosted.partition.reader().log_end() == Offset::ZERO;
        if is_empty
            && is_in_lost_dir(assigned, self.node_id())
            && !self.losses.unstored.contains(&id)
        {
            self.note_loss(id, &hosted.partition.name, assigned, Loss::LostDirectory);
        }

        let is_new_loss = self.losses.unstored.remove(&id);
        hosted
            .condition
            .set(Defect::LostRecords, is_new_loss || has_loss_file);
        if is_new_loss {
            self.store_loss(hosted.clone(), out);
        } else if has_loss_file {
            self.note_loss(id, &hosted.partition.name, assigned, Loss::Stored);
        } else {
            self.broker.partitions.on_copy_complete(id, out);
        }
    }

    pub(super) fn store_loss(&self, hosted: Arc<Hosted>, out: &mut Outbox) {
        let dir = hosted.dir();
        let write = move |broker: &Broker, _: &mut Outbox| {
            broker
                .partitions
                .write_loss_file(&hosted, LossFile::RecordsLost)
        };
        self.call(DirCaller::Metadata, &[dir], out, write);
    }

    /// Reports the losses to the operator and to the controller. This must happen before the broker is unfenced.
    pub(super) fn report_losses(&mut self, out: &mut Outbox) {
        for (loss, mut names) in std::mem::take(&mut self.losses.names) {
            let omitted = names.len().saturating_sub(LOGGED_PARTITIONS_MAX);
            if omitted > 0 {
                names.truncate(LOGGED_PARTITIONS_MAX);
                names.push(format!("and {omitted} more"));
            }
            warn!(
                "These replicas have lost records: {}. Reason: {}. They copy the records from other replicas, if there \
                 are any.",
                names.join(", "),
                loss.description()
            );
        }

        if self.losses.must_register_again {
            reached("a node that was stopped cleanly comes back with less");
            let key = &self.broker.view.settings.forwarding_key;
            let incarnation = key.incarnation(Uuid::random(&mut self.prng));
            out.post(LifecycleEvent::RecordsLost(incarnation));
        }
    }
}
