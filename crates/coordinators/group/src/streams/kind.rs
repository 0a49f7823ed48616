//! A streams group as a [`GroupKind`]: its state, and which members may commit and read its offsets.

use std::cmp::Ordering;

use milena_base::ErrorCode;
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{Str, StreamsGroupTargetAssignmentMetadataValue};

use crate::kind::{CommitAttempt, EmptyTarget, GroupKind, RetentionStart};
use crate::record::{GroupRecord, StreamsRecord};
use crate::streams::group::StreamsGroup;
use crate::streams::member::StreamsMember;

impl StreamsGroup {
    /// A member whose epoch has advanced may commit for tasks that it has owned since this epoch or earlier.
    fn check_owned_since(
        &self,
        member: &StreamsMember,
        epoch: i32,
        topic: &Str,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let sources = self.topology.as_ref().map(|topology| &topology.sources);
        let subtopology = sources.and_then(|sources| sources.get(topic));
        let task = subtopology.map(|id| (id.clone(), partition));
        let owned_since_epoch = task.and_then(|task| {
            let assigned = &member.assigned.active;
            let revoking = &member.pending_revocation.active;
            assigned.get(&task).or_else(|| revoking.get(&task)).copied()
        });
        match owned_since_epoch {
            Some(owned_since_epoch) if epoch >= owned_since_epoch => Ok(()),
            _ => Err(ErrorCode::StaleMemberEpoch),
        }
    }
}

impl GroupKind for StreamsGroup {
    fn type_name(&self) -> &'static str {
        "streams"
    }

    fn state_name(&self) -> &'static str {
        self.state()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    /// An empty group keeps its topology, but its offsets still expire.
    fn is_subscribed_to(&self, topic: &Str) -> bool {
        let topology = self.topology.as_ref().filter(|_| !self.is_empty());
        topology.is_some_and(|topology| topology.sources.contains_key(topic))
    }

    fn retention_start(&self) -> Option<RetentionStart> {
        if !self.is_empty() {
            return Some(RetentionStart::Commit);
        }
        let target = EmptyTarget {
            group_epoch: self.epoch(),
            assignment_epoch: self.assignment_epoch,
            assignment_timestamp: self.assignment_timestamp,
        };
        target.retention_start()
    }

    fn retention_start_record(&self, wall_ms: i64) -> Option<GroupRecord> {
        let value = StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch: self.epoch(),
            assignment_timestamp: wall_ms,
        };
        let is_missing = self.is_empty() && self.retention_start().is_none();
        is_missing.then(|| self.record(StreamsRecord::TargetMetadata(Some(value))))
    }

    fn validate_offset_commit(&self, commit: &CommitAttempt<'_>) -> Result<(), ErrorCode> {
        if commit.skips_member_validation(self.is_empty()) {
            return Ok(());
        }
        let request = commit.request;
        let member_id = &request.member_id;
        let epoch = request.generation_id_or_member_epoch;
        let member = self.members.get(member_id);
        let member = member.ok_or(ErrorCode::UnknownMemberId)?;
        if commit.predates_member_epochs() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match epoch.cmp(&member.epoch) {
            Ordering::Equal => return Ok(()),
            Ordering::Greater => return Err(ErrorCode::StaleMemberEpoch),
            Ordering::Less => {}
        }
        for topic in &request.topics {
            let partitions = topic.partitions.iter();
            for partition in partitions.filter(|p| !commit.metadata_too_large(p)) {
                self.check_owned_since(member, epoch, &topic.name, partition.partition_index)?;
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
        let member = member_id.and_then(|id| self.members.get(id));
        match member {
            None => Err(ErrorCode::UnknownMemberId),
            Some(member) if member.epoch == epoch => Ok(()),
            Some(_) => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    /// In the order that Kafka's replay requires.
    fn tombstones(&self, _: &Str, records: &mut Vec<GroupRecord>) {
        let mut push = |record| records.push(self.record(record));
        let ids = || self.members.keys().cloned();
        ids().for_each(|id| push(StreamsRecord::CurrentAssignment(id, None)));
        ids().for_each(|id| push(StreamsRecord::TargetAssignment(id, None)));
        push(StreamsRecord::TargetMetadata(None));
        ids().for_each(|id| push(StreamsRecord::Member(id, None)));
        push(StreamsRecord::Metadata(None));
        push(StreamsRecord::Topology(None));
    }
}
