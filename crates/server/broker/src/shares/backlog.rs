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
use milena_share::{Backlog, SharePartition, RecordCount};

use super::Shares;
use super::batches::time_at;
use super::leader::{deliveries_of, readable_to, remote_start_lookup};
use crate::events::coordinators::Deferred;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::share_state::request_state;
use crate::partitions::hosted::Hosted;
use crate::remote::lookups::LookupOutcome;

/// How long a request to the share coordinator is retried.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(15);

/// A [`RecordCount`] and the timestamp of its first record, if that record is still in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DatedCount {
    pub tally: RecordCount,
    pub first_made: Option<Timestamp>,
}

/// Ready, locked, delayed and dead records.
pub(crate) type BacklogCounts = [DatedCount; 4];

/// The callback that receives the computed backlog.
pub(crate) type BacklogCallback = Box<dyn FnOnce(Result<BacklogCounts, ErrorCode>, &mut Outbox) + Send>;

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
        let hosted = self.waiting.partitions.find(id);
        let leadership = hosted.and_then(|hosted| {
            let epoch = hosted.partition.leader_view()?.leader_epoch;
            Ok((hosted, epoch))
        });
        let (hosted, epoch) = match leadership {
            Ok(leadership) => leadership,
            Err(code) => return callback(Err(code), out),
        };
        let of = SharePartition::new(group, id.topic_id, id.partition);
        let leader = self.registry.leaders().get(&of).cloned();
        let known = leader.and_then(|leader| {
            leader.with(|deliveries, rules| {
                deliveries.expire(&rules.deliveries, now);
                deliveries.backlog(readable_to(&hosted, rules).0, now)
            })
        });
        if let Some(backlog) = known {
            return callback(Ok(dated(&hosted, backlog)), out);
        }
        let data = ReadState {
            partition: of.partition,
            leader_epoch: epoch.0,
        };
        let until = now.mono + COORDINATOR_TIMEOUT;
        let (shares, place) = (self.clone(), of.clone());
        let callback = move |read: Result<StateRead, ErrorCode>, out: &mut Outbox| match read {
            Ok(read) => out.actions.push(Action::Deferred(Box::new(StoredState {
                shares,
                of: place,
                hosted,
                epoch,
                read,
                callback,
            }))),
            Err(code) => callback(Err(code), out),
        };
        request_state::<ReadShareGroupStateRequest>(of, data, until, callback, out);
    }
}

fn dated(hosted: &Hosted, backlog: Backlog) -> BacklogCounts {
    let tallies = [backlog.ready, backlog.locked, backlog.delayed, backlog.dead];
    tallies.map(|tally| DatedCount {
        tally,
        first_made: tally
            .first
            .and_then(|offset| time_at(&hosted.partition, offset)),
    })
}

/// The stored state of a share partition from which no member is fetching.
struct StoredState {
    shares: Arc<Shares>,
    of: SharePartition,
    hosted: Arc<Hosted>,
    epoch: Epoch,
    read: StateRead,
    callback: BacklogCallback,
}

impl fmt::Debug for StoredState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the state of {}", self.of)
    }
}

impl Deferred for StoredState {
    fn dir(&self) -> Option<usize> {
        Some(self.hosted.dir())
    }

    fn carry_out(self: Box<Self>, now: Now, out: &mut Outbox) {
        let rules = self.shares.rules(&self.of.group);
        match remote_start_lookup(&self.read, (&self.hosted, self.epoch), &rules, now) {
            Some(search) => {
                let remote = self.shares.registry.remote.clone();
                remote.look_up(
                    search,
                    move |found, now, out| self.count(Some(found), now, out),
                    out,
                );
            }
            None => self.count(None, now, out),
        }
    }
}

impl StoredState {
    fn count(self, found: Option<LookupOutcome>, now: Now, out: &mut Outbox) {
        let rules = self.shares.rules(&self.of.group);
        let partitions = &self.shares.waiting.partitions;
        let at = (&*self.hosted, self.epoch);
        let outcome = deliveries_of(&self.read, found, at, partitions, &rules, now, out);
        let outcome = outcome.map(|deliveries| {
            let to = readable_to(&self.hosted, &rules).0;
            dated(&self.hosted, deliveries.backlog(to, now))
        });
        (self.callback)(outcome, out);
    }
}
