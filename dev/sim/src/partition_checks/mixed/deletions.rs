//! Checks that the records of an acknowledged DeleteRecords request do not return.

use milena_base::{Epoch, TopicIdPartition};
use milena_broker::storage::Hosted;

use super::partition::MixedPartition;
use super::{MixedChecks, TopicRules};
use crate::partition_checks::{Check, violation};

#[derive(Clone, Copy, Debug)]
pub struct Deletion {
    id: TopicIdPartition,
    offset: i64,
    /// The leader epoch in which the request was sent.
    sent_in: Epoch,
    /// The latest leader epoch at its acknowledgement. The leaders after that one must have it.
    acknowledged_in: Epoch,
}

impl MixedChecks {
    /// Returns the number by which the response is identified.
    pub fn on_deletion_sent(&mut self, leader: &Hosted, offset: i64) -> u64 {
        self.deletions.push(Deletion {
            id: leader.partition.id,
            offset,
            sent_in: leader.partition.role().leader_epoch,
            acknowledged_in: Epoch::NONE,
        });
        self.deletions.len() as u64 - 1
    }

    pub fn on_deletion_acknowledged(&mut self, number: u64) {
        let deletion = self.deletions[number as usize];
        if let Some(partition) = self.partitions.get_mut(&deletion.id)
            && let Some(latest) = partition.terms.keys().next_back()
        {
            partition.deletions.push(Deletion {
                acknowledged_in: *latest,
                ..deletion
            });
        }
    }
}

impl MixedPartition {
    /// \[4\]: a new leader has each deletion, with the same exceptions as for records.
    pub(super) fn check_deletions(&self, hosted: &Hosted, rules: &TopicRules) -> Check {
        let epoch = hosted.partition.role().leader_epoch;
        let start = hosted.partition.offsets().log_start.0;
        let is_undone = |it: &&Deletion| {
            it.acknowledged_in < epoch
                && start < it.offset
                && !(rules.allows_unclean && self.was_unclean(it.sent_in, epoch))
                && !self.may_have_lost_only_copy(it.offset - 1)
        };
        match self.deletions.iter().find(is_undone) {
            None => Ok(()),
            Some(deletion) => violation(
                "deleted-records-stay-deleted",
                format!(
                    "{} starts at {start} in epoch {epoch}, after {deletion:?}",
                    hosted.partition.name
                ),
            ),
        }
    }
}
