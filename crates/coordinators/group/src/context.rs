//! Timers of groups and members, the tasks that groups emit, and the turn that collects them.

use std::time::Duration;

use milena_base::{Epoch, Now, TopicIdPartition};
use milena_protocol::Str;

use crate::rebalances::{Cause, Participant, RebalanceHistory};

pub(crate) type ShardContext<'a> =
    milena_coordinator::ShardContext<'a, Timer, StateTask, RebalanceHistory>;

/// A share group's request to the share coordinator, with one operation per partition. The owner responds with
/// [`crate::StateTaskResults`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateTask {
    /// The partition of `__consumer_offsets` that the group is in.
    pub shard: i32,
    pub id: StateTaskId,
    pub group: Str,
    pub partitions: Vec<(TopicIdPartition, StateOperation)>,
}

/// Identifies a [`StateTask`] in its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateTaskId {
    pub epoch: Epoch,
    pub number: u64,
}

/// The operation on one partition's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateOperation {
    /// Initializes the state at `start_offset`. With −1, the partition leader chooses the offset.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    Delete,
    /// Reads the group's start offset and lag.
    ReadOffsetAndLag,
}

/// Identifies a timer by its group id and, for member timers, the member id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A member's session timeout, or a pending member's deadline to join.
    Session(Str, Str),
    /// The JoinGroup deadline.
    Join(Str),
    /// The SyncGroup deadline.
    Sync(Str),
    /// A consumer group member's deadline to revoke partitions.
    Rebalance(Str, Str),
    /// The deadline for a classic member of a consumer group to rejoin.
    ClassicJoin(Str, Str),
    /// The deadline for a classic member of a consumer group to send SyncGroup.
    ClassicSync(Str, Str),
    /// The next part of the resolution of a consumer group's regular expressions.
    ResolveRegexes(Str),
    /// The next check for expired offsets, or its next part.
    ExpireOffsets,
    /// The next part of the deletion of deleted topics' offsets.
    DeleteOffsets,
}

/// Whether the assignment interval has passed since the last target. `last_assignment_ms` is in milliseconds since 1970; 0 allows the
/// next target immediately.
pub(crate) fn is_assignment_due(last_assignment_ms: i64, interval_ms: i32, now: Now) -> bool {
    last_assignment_ms == 0 || now.ms_after(last_assignment_ms) >= i64::from(interval_ms)
}

/// Sets or moves a timer. A negative delay is treated as zero.
pub(crate) fn schedule_after(timer: Timer, delay_ms: i32, context: &mut ShardContext<'_>) {
    let delay = Duration::from_millis(u64::try_from(delay_ms).unwrap_or(0));
    context.schedule(timer, context.now.mono + delay);
}

/// Restarts a member's session timeout.
pub(crate) fn schedule_session(
    group_id: &Str,
    member_id: &Str,
    timeout_ms: i32,
    context: &mut ShardContext<'_>,
) {
    let timer = Timer::Session(group_id.clone(), member_id.clone());
    schedule_after(timer, timeout_ms, context);
}

/// Logs and remembers why a group moves to the generation or group epoch `epoch`.
pub(crate) fn record_rebalance(
    group_id: &Str,
    epoch: i32,
    member: Participant<'_>,
    cause: Cause,
    context: &mut ShardContext<'_>,
) {
    let now = context.now.mono;
    context.history.record(group_id, epoch, member, cause, now);
}
