//! Reports the backlog of a share partition that this broker leads. If no member is fetching, the state is read from
//! the share coordinator without starting a leader.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Now, Timestamp, TopicIdPartition};
use milena_protocol::ReadShareGroupStateRequest;
use milena_protocol::Str;
use milena_protocol::read_share_group_state_request::PartitionData as ReadState;
use milena_protocol::read_share_group_state_response::PartitionResult as StateRead;
use milena_share::{Backlog, RecordCount, SharePartition};

use super::Shares;
use super::batches::timestamp_at;
use super::initial_state::{load_deliveries, remote_start_lookup};
use super::leader::readable_end_offset;
use crate::dir_index::DirIndex;
use crate::events::coordinators::Deferred;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::share_state::request_state;
use crate::partitions::hosted::Hosted;
use crate::remote_reads::lookups::LookupOutcome;

/// How long a request to the share coordinator is retried.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(15);

/// A [`RecordCount`] and the timestamp of its first record, if that record is still in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimestampedCount {
    pub count: RecordCount,
    pub first_timestamp: Option<Timestamp>,
}

/// Ready, locked, delayed and dead records.
pub(crate) type BacklogCounts = [TimestampedCount; 4];

/// The callback that receives the computed backlog.
pub(crate) type BacklogCallback =
    Box<dyn FnOnce(Result<BacklogCounts, ErrorCode>, &mut Outbox) + Send>;

impl Shares {
    /// Computes the backlog of a group in one partition.
    pub(crate) fn backlog(
        self: &Arc<Self>,
        group: &Str,
        id: TopicIdPartition,
        callback: BacklogCallback,
        now: Now,
        out: &mut Outbox,
    ) {
        let leadership = self.waiting.partitions.find_leader(id);
        let (hosted, epoch) = match leadership {
            Ok(leadership) => leadership,
            Err(code) => return callback(Err(code), out),
        };

        let share_partition = SharePartition::new(group, id.topic_id, id.partition);
        let leader = self.registry.leaders().get(&share_partition).cloned();
        let loaded = leader.and_then(|leader| {
            leader.with_deliveries(|deliveries, rules| {
                deliveries.expire(&rules.deliveries, now);
                deliveries.backlog(readable_end_offset(&hosted, rules).0, now)
            })
        });
        if let Some(backlog) = loaded {
            return callback(Ok(with_timestamps(&hosted, backlog)), out);
        }

        // The share partition is not loaded, so compute the backlog from its stored state.
        let data = ReadState {
            partition: share_partition.partition,
            leader_epoch: epoch.0,
        };
        let deadline = now.mono + COORDINATOR_TIMEOUT;
        let shares = self.clone();
        let key = share_partition.clone();

        let callback = move |stored_state: Result<StateRead, ErrorCode>, out: &mut Outbox| {
            match stored_state {
                Ok(stored_state) => {
                    out.actions
                        .push(Action::Deferred(Box::new(StoredBacklogTask {
                            shares,
                            share_partition: key,
                            hosted,
                            epoch,
                            stored_state,
                            callback,
                        })))
                }
                Err(code) => callback(Err(code), out),
            }
        };
        request_state::<ReadShareGroupStateRequest>(share_partition, data, deadline, callback, out);
    }
}

fn with_timestamps(hosted: &Hosted, backlog: Backlog) -> BacklogCounts {
    let counts = [backlog.ready, backlog.locked, backlog.delayed, backlog.dead];
    counts.map(|count| TimestampedCount {
        count,
        first_timestamp: count
            .first
            .and_then(|offset| timestamp_at(&hosted.partition, offset)),
    })
}

/// The stored state of a share partition from which no member is fetching.
struct StoredBacklogTask {
    shares: Arc<Shares>,
    share_partition: SharePartition,
    hosted: Arc<Hosted>,
    epoch: Epoch,
    stored_state: StateRead,
    callback: BacklogCallback,
}

impl fmt::Debug for StoredBacklogTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the state of {}", self.share_partition)
    }
}

impl Deferred for StoredBacklogTask {
    fn dir(&self) -> Option<DirIndex> {
        Some(self.hosted.dir())
    }

    fn execute(self: Box<Self>, now: Now, out: &mut Outbox) {
        let rules = self.shares.rules(&self.share_partition.group);
        match remote_start_lookup(&self.stored_state, (&self.hosted, self.epoch), &rules, now) {
            Some(search) => {
                let remote = self.shares.registry.remote.clone();
                remote.look_up(
                    search,
                    move |found, now, out| self.compute_backlog(Some(found), now, out),
                    out,
                );
            }
            None => self.compute_backlog(None, now, out),
        }
    }
}

impl StoredBacklogTask {
    fn compute_backlog(self, found: Option<LookupOutcome>, now: Now, out: &mut Outbox) {
        let rules = self.shares.rules(&self.share_partition.group);
        let partitions = &self.shares.waiting.partitions;
        let log = (&self.hosted, self.epoch);
        let outcome = load_deliveries(&self.stored_state, found, log, partitions, &rules, now, out);
        let outcome = outcome.map(|deliveries| {
            let to = readable_end_offset(&self.hosted, &rules).0;
            with_timestamps(&self.hosted, deliveries.backlog(to, now))
        });
        (self.callback)(outcome, out);
    }
}
