//! A consumer group as a [`GroupKind`]: its state, and which members may commit and read its offsets.

use milena_base::{ErrorCode, Uuid};
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{ConsumerGroupTargetAssignmentMetadataValue, Str};

use crate::consumer::group::ConsumerGroup;
use crate::consumer::member::ConsumerMember;
use crate::kind::{CommitAttempt, EmptyTarget, GroupKind, RetentionStart};
use crate::record::{ConsumerRecord, GroupRecord};

/// Which partitions a member may commit for.
enum CommitScope<'a> {
    AnyPartition,
    /// The member's epoch has advanced: only partitions that it has owned since this epoch or earlier (KIP-1251).
    OwnedSince(&'a ConsumerMember, i32),
}

impl CommitScope<'_> {
    fn check(&self, topic: Uuid, partition: i32) -> Result<(), ErrorCode> {
        let CommitScope::OwnedSince(member, epoch) = self else {
            return Ok(());
        };
        match member.partition_epoch(topic, partition) {
            Some(owned_since_epoch) if *epoch >= owned_since_epoch => Ok(()),
            _ => Err(stale_epoch_error(member)),
        }
    }
}

fn stale_epoch_error(member: &ConsumerMember) -> ErrorCode {
    if member.uses_classic_protocol() {
        ErrorCode::IllegalGeneration
    } else {
        ErrorCode::StaleMemberEpoch
    }
}

impl ConsumerGroup {
    fn commit_scope(&self, commit: &CommitAttempt<'_>) -> Result<CommitScope<'_>, ErrorCode> {
        if commit.skips_member_validation(self.is_empty()) {
            return Ok(CommitScope::AnyPartition);
        }
        let request = commit.request;
        let member_id = &request.member_id;
        let epoch = request.generation_id_or_member_epoch;
        let member = self.member(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if commit.predates_member_epochs() && !member.uses_classic_protocol() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match epoch.cmp(&member.epoch) {
            std::cmp::Ordering::Equal => Ok(CommitScope::AnyPartition),
            std::cmp::Ordering::Greater => Err(stale_epoch_error(member)),
            std::cmp::Ordering::Less => Ok(CommitScope::OwnedSince(member, epoch)),
        }
    }
}

impl GroupKind for ConsumerGroup {
    fn type_name(&self) -> &'static str {
        "consumer"
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_subscribed_to(&self, topic: &Str) -> bool {
        self.subscriptions.contains_key(topic)
    }

    fn retention_start(&self) -> Option<RetentionStart> {
        if !self.is_empty() {
            // The subscribed topics are unknown until all regular expressions are resolved.
            let mut regexes = self.regex_counts.keys();
            let are_resolved = regexes.all(|regex| self.resolved_regexes.contains_key(regex));
            return are_resolved.then_some(RetentionStart::Commit);
        }
        let target = EmptyTarget {
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignment_timestamp: self.assignment_timestamp,
        };
        target.retention_start()
    }

    fn retention_start_record(&self, wall_ms: i64) -> Option<GroupRecord> {
        let value = ConsumerGroupTargetAssignmentMetadataValue {
            assignment_epoch: self.epoch,
            assignment_timestamp: wall_ms,
        };
        let is_missing = self.is_empty() && self.retention_start().is_none();
        is_missing.then(|| self.record(ConsumerRecord::TargetMetadata(Some(value))))
    }

    fn validate_offset_commit(&self, commit: &CommitAttempt<'_>) -> Result<(), ErrorCode> {
        let scope = self.commit_scope(commit)?;
        for topic in &commit.request.topics {
            // Requests before v10 and transactional commits carry only topic names.
            let requested_id = Some(topic.topic_id).filter(|id| !id.is_zero());
            let id = requested_id.or_else(|| commit.topics.id(&topic.name));
            let partitions = topic.partitions.iter();
            for partition in partitions.filter(|p| !commit.metadata_too_large(p)) {
                scope.check(id.unwrap_or(Uuid::ZERO), partition.partition_index)?;
            }
        }
        Ok(())
    }

    /// A request that names no member may read.
    fn validate_offset_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        let member_id = request.member_id.as_ref();
        let epoch = request.member_epoch;
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = member_id.and_then(|id| self.member(id));
        let member = member.ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.epoch {
            Ok(())
        } else {
            Err(stale_epoch_error(member))
        }
    }

    fn tombstones(&self, _: &Str, records: &mut Vec<GroupRecord>) {
        self.push_tombstones(None, records);
    }
}
