//! Limits the memory of classic members.
//!
//! A member is added before its group's record is written, and that record has only one of its protocols, so the size
//! of a record limits nothing. Members and pending member ids therefore count against a pool of the node. A member that
//! does not grow can always rejoin. One that was loaded from a record counts only after it has rejoined.
//!
//! Newcomers are refused first ([`Standing`]). A member of the group is established, and so is a new one while the
//! group has fewer members than it once had, so that an application can restart while others fill the pool.

use std::sync::Arc;

use milena_base::{ErrorCode, HeldBytes, Standing};
use milena_protocol::SyncGroupRequest;

use crate::classic::group::ClassicGroup;
use crate::classic::member::Member;
use crate::config::GroupConfig;
use crate::join::JoinAttempt;

/// The memory of a member or a pending id with its timer, besides its strings and protocols.
pub(super) const MEMBER_OVERHEAD_BYTES: usize = 1024;
const PROTOCOL_OVERHEAD_BYTES: usize = 256;

/// A member's part of the node's pool.
pub(crate) type MemberMemory = Arc<HeldBytes>;

fn protocol_bytes(name: &str, metadata: &[u8]) -> usize {
    PROTOCOL_OVERHEAD_BYTES + name.len() + metadata.len()
}

fn stored_protocol_bytes(member: &Member) -> usize {
    let protocols = member.protocols.iter();
    protocols
        .map(|it| protocol_bytes(&it.name, &it.metadata))
        .sum()
}

/// The bytes that a join would add. `member` is the one that it updates or replaces.
fn growth_bytes(attempt: &JoinAttempt<'_>, member: Option<&Member>) -> usize {
    let protocols = attempt.request.protocols.iter();
    let protocols: usize = protocols
        .map(|it| protocol_bytes(&it.name, &it.metadata))
        .sum();
    let client_id = attempt.context.client_id.len();
    let Some(member) = member else {
        let instance_id = attempt
            .request
            .group_instance_id
            .as_deref()
            .map_or(0, str::len);
        // The member id repeats one of the other ids.
        return MEMBER_OVERHEAD_BYTES + protocols + 2 * (client_id + instance_id);
    };
    protocols.saturating_sub(stored_protocol_bytes(member))
        + client_id.saturating_sub(member.client_id.len())
}

impl ClassicGroup {
    /// Returns the retriable `COORDINATOR_NOT_AVAILABLE` if the pool has no room for a join.
    pub(super) fn check_memory(&self, attempt: &JoinAttempt<'_>) -> Result<(), ErrorCode> {
        let member = self.rejoining_member(attempt.request);
        let is_pending = self.pending_join.contains_key(&attempt.request.member_id);
        let others = self.members.len() + self.pending_join.len() - usize::from(is_pending);
        let standing = Standing::established_if(member.is_some() || others < self.members_peak);
        let pool = &attempt.config.memory.classic_members;
        if pool.admit(growth_bytes(attempt, member), standing) {
            Ok(())
        } else {
            Err(ErrorCode::CoordinatorNotAvailable)
        }
    }

    /// Lets a group that has continued from the consumer protocol return to its present size.
    pub(crate) fn mark_served(&mut self) {
        self.members_peak = self.members.len();
    }

    pub(super) fn hold_memory(&self, bytes: usize, config: &GroupConfig) -> MemberMemory {
        Arc::new(config.memory.classic_members.hold(bytes).held_by(&self.id))
    }

    /// Counts the leader's assignment in place of the previous one. Its members are admitted, and would otherwise
    /// hold their memory without ever being served.
    pub(super) fn count_assignment(
        &mut self,
        request: &SyncGroupRequest,
        config: &GroupConfig,
    ) -> Result<(), ErrorCode> {
        let assignments = request.assignments.iter();
        let bytes: usize = assignments.map(|it| it.assignment.len()).sum();
        let previous_bytes = self
            .assignment_memory
            .as_ref()
            .map_or(0, |(bytes, _)| *bytes);
        // A small assignment always fits, because the pool has admitted its members.
        let is_small = bytes <= self.members.len() * MEMBER_OVERHEAD_BYTES;
        let pool = &config.memory.classic_members;
        if !is_small && !pool.admit(bytes.saturating_sub(previous_bytes), Standing::Established) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.assignment_memory = Some((bytes, self.hold_memory(bytes, config)));
        Ok(())
    }

    /// Counts a member at its current size.
    pub(super) fn count_member(&mut self, member_id: &str, config: &GroupConfig) {
        let Some(member) = self.members.get(member_id) else {
            return;
        };
        let instance_id = member.instance_id.as_deref().map_or(0, str::len);
        let ids = member.id.len() + member.client_id.len() + instance_id;
        let bytes = MEMBER_OVERHEAD_BYTES + ids + stored_protocol_bytes(member);
        let memory = self.hold_memory(bytes, config);
        if let Some(member) = self.members.get_mut(member_id) {
            member.memory = Some(memory);
        }
    }
}
