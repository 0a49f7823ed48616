//! Limits the memory of consumer, share and streams groups.
//!
//! The size of a batch limits each of their records, but a record takes up to 50 times its size in memory, and nothing
//! limits the number of members. Each group therefore estimates its memory as it replays records, and the shard counts
//! that against a pool of the node. A replay never fails, so stored groups always load. Only a request that would add
//! memory is refused.
//!
//! Newcomers are refused first ([`Standing`]). A member of the group is established, and so is a group that grows back
//! to the size that it once had, so that an application can restart while others fill the pool.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use imbl::OrdMap;
use milena_base::{ApiError, ErrorCode, Standing};
use milena_protocol::Str;

use crate::assignor::Partitions;
use crate::config::GroupMemory;
use crate::kind::reject;

/// The memory of the maps of a group that has members.
pub(crate) const GROUP_BYTES: usize = 8 * 1024;
/// The memory of a member with its timer, besides its strings.
const MEMBER_BYTES: usize = 1024;
/// The memory of a string in a collection, besides its text.
pub(crate) const NAME_BYTES: usize = 96;
/// The memory of a partition or a task in the target assignment, the current assignment and their indexes.
pub(crate) const ASSIGNED_BYTES: usize = 256;
/// The same in a share group, once its target is computed.
pub(crate) const SHARE_PARTITION_BYTES: usize = 16;

/// Counts the refusals of a limit that applies to each group separately, and so has no pool. Its clones share the count.
#[derive(Clone, Debug, Default)]
pub struct GroupRefusals(Arc<Mutex<Option<LatestRefusal>>>);

#[derive(Clone, Debug)]
pub struct LatestRefusal {
    /// The number of refusals since the start of the node, including this one.
    pub total: u64,
    /// The group's id, which is shortened if it is very long.
    pub group: Arc<str>,
    /// The memory that the group takes, as the limit counts it.
    pub bytes: u64,
}

impl GroupRefusals {
    pub fn latest(&self) -> Option<LatestRefusal> {
        let latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        latest.clone()
    }

    pub(crate) fn count(&self, group: &str, bytes: usize) {
        const GROUP_ID_BYTES_MAX: usize = 200;

        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *latest = Some(LatestRefusal {
            total: latest.as_ref().map_or(0, |it| it.total) + 1,
            group: group[..group.floor_char_boundary(GROUP_ID_BYTES_MAX)].into(),
            bytes: bytes as u64,
        });
    }
}

impl GroupMemory {
    /// Returns the retriable `COORDINATOR_NOT_AVAILABLE` if the groups may not grow by this much.
    pub(crate) fn check_growth(&self, bytes: usize, standing: Standing) -> Result<(), ApiError> {
        if self.members.admit(bytes, standing) {
            return Ok(());
        }
        let reason =
            "The members of all groups have reached their part of the broker's memory budget.";
        reject(ErrorCode::CoordinatorNotAvailable, reason)
    }

    /// Whether a group may compute a target with `count` partitions or tasks, of which `counted` have their memory
    /// already. A topic's owner can add partitions for all its groups at once, without a request that could be refused.
    /// The group otherwise keeps its target, and tries again at each heartbeat.
    pub(crate) fn fits_target<G: CountedGroup>(
        &self,
        group: &G,
        counted: usize,
        count: usize,
    ) -> bool {
        let growth = count.saturating_sub(counted) * ASSIGNED_BYTES;
        let is_established = counted > 0 || group.is_returning(count * G::BYTES_PER_ASSIGNED);
        self.members
            .admit(growth, Standing::established_if(is_established))
    }

    /// Checks a member that joins `group`, or takes the place of `old` in its `members`.
    pub(crate) fn check_member<M: CountedMember>(
        &self,
        group: &impl CountedGroup,
        members: &OrdMap<Str, Arc<M>>,
        old: Option<&Arc<M>>,
        new: &M,
    ) -> Result<(), ApiError> {
        let growth = bytes_after(0, members, old.map(Arc::as_ref), Some(new));
        let standing = Standing::established_if(old.is_some() || group.is_returning(growth));
        self.check_growth(growth, standing)
    }
}

pub(crate) trait CountedGroup {
    /// What [`CountedGroup::memory_bytes`] counts for each assigned partition or task.
    const BYTES_PER_ASSIGNED: usize = ASSIGNED_BYTES;

    /// An estimate of the group's memory.
    fn memory_bytes(&self) -> usize;

    /// The largest value of that after any record that this coordinator has replayed.
    fn peak_bytes(&self) -> usize;

    /// Whether the group is smaller than it once was, and needs no more than it had then, with a margin for longer ids.
    fn is_returning(&self, growth_bytes: usize) -> bool {
        let peak_bytes = self.peak_bytes();
        self.memory_bytes() < peak_bytes && growth_bytes <= peak_bytes + peak_bytes / 8
    }
}

pub(crate) trait CountedMember {
    /// The memory of the member's strings, without its topics.
    fn text_bytes(&self) -> usize;

    /// The subscribed topics. Members of a group share equal sets.
    fn topics(&self) -> Option<&Arc<BTreeSet<Str>>>;
}

/// Updates a group's count of `bytes` for a member that joins, changes or leaves. `old` is an element of `members`, or
/// was removed from it.
pub(crate) fn bytes_after<M: CountedMember>(
    bytes: usize,
    members: &OrdMap<Str, Arc<M>>,
    old: Option<&M>,
    new: Option<&M>,
) -> usize {
    let have_topics_changed = old.map(M::topics) != new.map(M::topics);
    let is_old = |member: &M| old.is_some_and(|old| std::ptr::eq(old, member));
    let member_bytes = |member: &M| {
        let is_shared = || {
            members
                .values()
                .any(|it| !is_old(it) && it.topics() == member.topics())
        };
        let own_topics = member
            .topics()
            .filter(|_| have_topics_changed && !is_shared());
        MEMBER_BYTES + member.text_bytes() + own_topics.map_or(0, |it| name_bytes(it.iter()))
    };
    (bytes + new.map_or(0, member_bytes)).saturating_sub(old.map_or(0, member_bytes))
}

pub(crate) fn name_bytes<'a>(names: impl IntoIterator<Item = &'a Str>) -> usize {
    names.into_iter().map(|name| NAME_BYTES + name.len()).sum()
}

/// The memory of a share member's target and current assignment, which have no indexes.
pub(crate) fn share_target_bytes(target: &Partitions) -> usize {
    target
        .values()
        .map(|partitions| ASSIGNED_BYTES + SHARE_PARTITION_BYTES * partitions.len())
        .sum()
}
