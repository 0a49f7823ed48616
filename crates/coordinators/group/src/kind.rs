//! The interface common to all group types. It is sufficient for ListGroups, DeleteGroups and the offset APIs.

use imbl::OrdMap;
use milena_base::{ApiError, ErrorCode, Instant};
use milena_protocol::offset_commit_request::OffsetCommitRequestPartition;
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{OffsetCommitRequest, Str};

use crate::record::GroupRecord;
use crate::topics::Topics;

/// The epoch with which a member of a group with member epochs joins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The epoch of a member that leaves.
pub const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that leaves temporarily.
pub const LEAVE_STATIC_EPOCH: i32 = -2;

/// When the retention period of a group's offsets starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetentionStart {
    /// At each offset's commit time. This applies if no member subscribes to the topic.
    Commit,
    /// At the later of the commit and this time, at which the group became empty, in milliseconds since 1970.
    Empty(i64),
}

/// The epochs and the time of the target of a group with member epochs, if the group has no members.
///
/// Kafka's records do not store when such a group became empty, but they do store the time of its target. The last
/// member's removal writes an empty target with the time 0. The next check for expired offsets writes it again with the
/// current time, from which the retention then counts. That also covers the groups that Apache Kafka has emptied.
pub(crate) struct EmptyTarget {
    pub(crate) group_epoch: i32,
    pub(crate) assignment_epoch: i32,
    pub(crate) assignment_timestamp: i64,
}

impl EmptyTarget {
    /// Returns `None` until the time is stored.
    pub(crate) fn retention_start(&self) -> Option<RetentionStart> {
        let is_stored = self.assignment_epoch == self.group_epoch && self.assignment_timestamp != 0;
        is_stored.then_some(RetentionStart::Empty(self.assignment_timestamp))
    }
}

/// First version of OffsetCommit whose generation may be a member epoch.
const MEMBER_EPOCH_MIN_VERSION: i16 = 9;

/// The parts of an OffsetCommit or TxnOffsetCommit that a group validates.
pub(crate) struct CommitAttempt<'a> {
    pub(crate) request: &'a OffsetCommitRequest,
    /// The version of the OffsetCommit; `None` within a transaction.
    pub(crate) version: Option<i16>,
    pub(crate) topics: &'a dyn Topics,
    pub(crate) metadata_len_max: usize,
}

impl CommitAttempt<'_> {
    /// Kafka counts UTF-16 units.
    pub(crate) fn metadata_too_large(&self, partition: &OffsetCommitRequestPartition) -> bool {
        let metadata = partition.committed_metadata.as_ref();
        metadata.map_or(0, |text| text.encode_utf16().count()) > self.metadata_len_max
    }

    /// Whether a group with member epochs skips member validation. Transactional commits without a member come from
    /// producers that send no group metadata.
    pub(crate) fn skips_member_validation(&self, group_is_empty: bool) -> bool {
        let request = self.request;
        let epoch = self.request.generation_id_or_member_epoch;
        let is_anonymous = request.member_id.is_empty() && request.group_instance_id.is_none();
        (epoch < 0 && group_is_empty) || (self.version.is_none() && epoch == -1 && is_anonymous)
    }

    /// Whether the request's version supports only generations.
    pub(crate) fn predates_member_epochs(&self) -> bool {
        let version = self.version;
        version.is_some_and(|version| version < MEMBER_EPOCH_MIN_VERSION)
    }
}

/// The operations common to all group types. The defaults suit the groups with member epochs.
pub(crate) trait GroupKind {
    /// The type name used in ListGroups.
    fn type_name(&self) -> &'static str;

    fn protocol_type(&self) -> Str {
        self.type_name().into()
    }

    fn state_name(&self) -> &'static str;

    fn member_count(&self) -> usize;

    /// The number of rebalances in which all members had to rejoin, or `None` if the group type has none.
    fn rebalances_since(&self, _since: Instant) -> Option<usize> {
        None
    }

    /// Whether a topic's offsets are in use.
    fn is_subscribed_to(&self, topic: &Str) -> bool;

    /// When offset retention starts, or `None` if offsets cannot expire now. Subscribed topics are checked separately.
    fn retention_start(&self) -> Option<RetentionStart> {
        Some(RetentionStart::Commit)
    }

    /// The record that starts the retention at `wall_ms`, if the group is empty and lacks one ([`EmptyTarget`]).
    fn retention_start_record(&self, _wall_ms: i64) -> Option<GroupRecord> {
        None
    }

    /// Whether the group may be deleted once it has no offsets.
    fn may_expire(&self) -> bool {
        self.member_count() == 0
    }

    fn validate_delete(&self) -> Result<(), ErrorCode> {
        match self.member_count() {
            0 => Ok(()),
            _ => Err(ErrorCode::NonEmptyGroup),
        }
    }

    fn validate_offset_delete(&self) -> Result<(), ErrorCode> {
        Ok(())
    }

    /// Checks that this member may commit these offsets.
    fn validate_offset_commit(&self, commit: &CommitAttempt<'_>) -> Result<(), ErrorCode>;

    /// Whether the member may read offsets.
    fn validate_offset_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode>;

    /// The tombstones that delete the group.
    fn tombstones(&self, id: &Str, records: &mut Vec<GroupRecord>);
}

/// How often each name is used. Invariant: no count is 0.
pub(crate) type CountsByName = OrdMap<Str, usize>;

pub(crate) fn update_count(counts: &mut CountsByName, name: Option<&Str>, increment: bool) {
    let Some(name) = name else {
        return;
    };
    let count = counts.get(name).copied().unwrap_or(0);
    let count = if increment {
        count + 1
    } else {
        count.saturating_sub(1)
    };
    match count {
        0 => counts.remove(name),
        count => counts.insert(name.clone(), count),
    };
}

pub(crate) fn reject<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, ApiError> {
    Err(ApiError::new(code, message))
}

// Errors shared by all group types that have member epochs.

/// A full group rejects new members. `is_member`: the member is already in the group.
pub(crate) fn check_group_size(
    kind: &str,
    members: usize,
    max: i32,
    is_member: bool,
) -> Result<(), ApiError> {
    let is_full = members >= usize::try_from(max).unwrap_or(0);
    if is_full && !is_member {
        let reason = format!("The {kind} group has its maximum of {max} members.");
        reject(ErrorCode::GroupMaxSizeReached, reason)
    } else {
        Ok(())
    }
}

pub(crate) fn unknown_member_error<T>(member_id: &str, group_id: &str) -> Result<T, ApiError> {
    let reason = format!("Member {member_id} is not a member of group {group_id}.");
    reject(ErrorCode::UnknownMemberId, reason)
}

/// `resources`: the resources that the member must give up.
pub(crate) fn fenced_epoch_error<T>(
    epoch: i32,
    known_epoch: i32,
    resources: &str,
) -> Result<T, ApiError> {
    let reason = format!(
        "Member epoch {epoch} is not the known one, {known_epoch}; the member must give up its {resources} and rejoin."
    );
    reject(ErrorCode::FencedMemberEpoch, reason)
}

/// The instance id is unknown or belongs to another member.
pub(crate) fn instance_mismatch_error<T>(
    instance_id: &str,
    owner: Option<&Str>,
) -> Result<T, ApiError> {
    let Some(owner) = owner else {
        let reason = format!("Instance id {instance_id} is unknown.");
        return reject(ErrorCode::UnknownMemberId, reason);
    };
    let reason = format!("Instance id {instance_id} now belongs to member {owner}.");
    reject(ErrorCode::FencedInstanceId, reason)
}

/// The member that has the instance id has not left.
pub(crate) fn instance_in_use_error<T>(instance_id: &str, owner: &Str) -> Result<T, ApiError> {
    let reason = format!("Instance id {instance_id} is in use by member {owner}.");
    reject(ErrorCode::UnreleasedInstanceId, reason)
}

/// A member keeps the instance id with which it first joined. A join with the ids of a known member is therefore its own.
pub(crate) fn check_instance_id(
    member_id: &str,
    known: Option<&str>,
    requested: &str,
) -> Result<(), ApiError> {
    if known == Some(requested) {
        return Ok(());
    }
    let reason = format!("Member {member_id} cannot change its instance id to {requested}.");
    reject(ErrorCode::InvalidRequest, reason)
}
