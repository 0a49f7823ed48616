//! A share group as a [`GroupKind`]. It has no committed offsets: its progress is in the share coordinator's log.

use milena_base::ErrorCode;
use milena_protocol::Str;
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;

use crate::kind::{CommitAttempt, GroupKind, RetentionStart};
use crate::record::{GroupRecord, ShareGroupRecord};
use crate::share::ShareGroup;

impl GroupKind for ShareGroup {
    fn type_name(&self) -> &'static str {
        "share"
    }

    fn state_name(&self) -> &'static str {
        self.state()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_subscribed_to(&self, topic: &Str) -> bool {
        self.subscriptions.contains_key(topic)
    }

    fn retention_start(&self) -> Option<RetentionStart> {
        None
    }

    /// Deleting the group would lose its progress.
    fn may_expire(&self) -> bool {
        false
    }

    fn validate_offset_delete(&self) -> Result<(), ErrorCode> {
        Err(ErrorCode::GroupIdNotFound)
    }

    fn validate_offset_commit(&self, _: &CommitAttempt<'_>) -> Result<(), ErrorCode> {
        Err(ErrorCode::GroupIdNotFound)
    }

    /// Any client may fetch the (empty) offsets.
    fn validate_offset_fetch(&self, _: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        Ok(())
    }

    /// In the order that Kafka's replay requires.
    fn tombstones(&self, _: &Str, records: &mut Vec<GroupRecord>) {
        let mut push = |record| records.push(self.record(record));
        let ids = || self.members.keys().cloned();
        ids().for_each(|id| push(ShareGroupRecord::CurrentAssignment(id, None)));
        ids().for_each(|id| push(ShareGroupRecord::TargetAssignment(id, None)));
        push(ShareGroupRecord::TargetMetadata(None));
        ids().for_each(|id| push(ShareGroupRecord::Member(id, None)));
        push(ShareGroupRecord::Topics(None));
        push(ShareGroupRecord::Metadata(None));
    }
}
