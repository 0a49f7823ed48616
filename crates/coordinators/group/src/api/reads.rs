//! Reads the committed state of many groups for one request.
//!
//! A monitoring tool names thousands of groups. Routing an operation, which may involve another mailbox, and taking a
//! snapshot cost more than reading a small group. The groups of a shard therefore share one operation and one snapshot.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Response, ShardOperation};
use milena_protocol::Failable;

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::{CommittedState, GroupShard, Write};

/// The part of a request that concerns one group. It writes nothing and waits for nothing.
pub(super) trait GroupRead: Send + 'static {
    type Entry: Failable + Send + 'static;

    /// Whether an error is better than a state that may not be committed.
    const REQUIRES_COMMITTED_LOAD: bool = false;

    fn group_id(&self) -> &str;

    fn read(self, shard: &GroupShard, committed: &CommittedState) -> Self::Entry;

    /// The result if this node does not lead the group's shard, or is still loading it.
    fn unavailable(self, error: ErrorCode) -> Self::Entry;
}

/// Runs each read in its shard. `compose` receives the results in the order of `reads`. It runs outside of this mailbox,
/// so that a large response delays no heartbeat.
pub(super) fn dispatch_reads<R: GroupRead, A: Response, To>(
    dispatcher: &mut GroupCoordinator<To>,
    reply_to: To,
    reads: impl Iterator<Item = R>,
    compose: impl FnOnce(Vec<R::Entry>) -> A + Send + 'static,
    now: Now,
) {
    let mut shard_of_each = Vec::new();
    let mut by_shard: BTreeMap<i32, Vec<R>> = BTreeMap::new();
    for read in reads {
        let shard = dispatcher.shard_of(read.group_id());
        shard_of_each.push(shard);
        by_shard.entry(shard).or_default().push(read);
    }

    let shards: Vec<i32> = by_shard.keys().copied().collect();
    let compose_in_order = move |results: Vec<ShardEntries<R::Entry>>| {
        let entries = results.into_iter().map(|entries| entries.0.into_iter());
        let mut remaining: BTreeMap<_, _> = shards.into_iter().zip(entries).collect();
        let ordered = shard_of_each.iter().map(|shard| {
            let entry = remaining.get_mut(shard).and_then(Iterator::next);
            entry.expect("a shard returns an entry for each read")
        });
        compose(ordered.collect())
    };

    let operations = by_shard
        .into_iter()
        .map(|(shard, reads)| (shard, ShardReads(reads)));
    dispatcher.dispatch_each_offloaded(reply_to, operations.collect(), compose_in_order, now);
}

struct ShardReads<R>(Vec<R>);

struct ShardEntries<E>(Vec<E>);

impl<E: Failable> Failable for ShardEntries<E> {
    fn failed(self, error: ErrorCode) -> Self {
        let entries = self.0.into_iter().map(|entry| entry.failed(error));
        ShardEntries(entries.collect())
    }
}

impl<R: GroupRead> ShardOperation<GroupShard> for ShardReads<R> {
    type Output = ShardEntries<R::Entry>;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if R::REQUIRES_COMMITTED_LOAD && !context.is_load_committed() {
            context.reply(
                reply_handle,
                self.reject(ErrorCode::CoordinatorLoadInProgress),
            );
            return None;
        }
        let committed = context.described_state(shard);
        let entries = self.0.into_iter().map(|read| read.read(shard, &committed));
        context.reply(reply_handle, ShardEntries(entries.collect()));
        None
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        let entries = self.0.into_iter().map(|read| read.unavailable(error));
        ShardEntries(entries.collect())
    }
}
