//! Builds the delivery state of a share partition from what the share coordinator has stored. A group that has no start
//! offset yet gets the one that `share.auto.offset.reset` selects.

use std::sync::Arc;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Now, Timestamp, TopicIdPartition};
use milena_config::OffsetReset;
use milena_protocol::read_share_group_state_response::PartitionResult as StateRead;
use milena_replica::{Isolation, Lookup, LookupRequester, ReadFailure};
use milena_share::{Batches, Deliveries, RecordCount};

use super::group_rules::GroupRules;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;
use crate::remote_reads::lookups::{LookupOutcome, RemoteLookup};
use crate::view::View;

const START_LOOKUP_REQUESTER: LookupRequester =
    LookupRequester::Consumer(Isolation::ReadUncommitted);

/// The search for a group's start offset, if it has none yet and remote storage may hold it.
pub(super) fn remote_start_lookup(
    read: &StateRead,
    (hosted, epoch): (&Arc<Hosted>, Epoch),
    rules: &GroupRules,
    now: Now,
) -> Option<RemoteLookup> {
    let search = RemoteLookup::new_if_needed(
        hosted,
        start_lookup(rules.offset_reset, now),
        START_LOOKUP_REQUESTER,
        epoch.0,
    );
    search.filter(|_| read.start_offset == -1)
}

/// Builds the delivery state from the share coordinator's response. `found` is the result of [`remote_start_lookup`].
pub(super) fn load_deliveries(
    read: &StateRead,
    found: Option<LookupOutcome>,
    log: (&Arc<Hosted>, Epoch),
    partitions: &Partitions,
    rules: &GroupRules,
    now: Now,
    out: &mut Outbox,
) -> Result<Deliveries, ErrorCode> {
    let start = match read.start_offset {
        -1 => match initial_start_offset(log, rules.offset_reset, found, now) {
            Ok(first) => first,
            Err(ReadFailure::Code(code)) => return Err(code),
            Err(ReadFailure::Fault(fault)) => {
                partitions.on_fault(fault, out);
                return Err(ErrorCode::KafkaStorageError);
            }
        },
        start => start,
    };
    let batches = Batches::new(read.state_batches.iter().map(Into::into), start);
    let dead = RecordCount::from_wire(read.dead_records, read.first_dead);
    let rules = &rules.deliveries;
    let mut deliveries = Deliveries::load(start, &batches, dead, rules, now);
    if may_follow_demoted_leader(&partitions.view, log.0.partition.id) {
        deliveries.await_predecessor(lease(partitions), now);
    }
    Ok(deliveries)
}

/// A silent broker is fenced when its session expires, so the lease is half a session.
pub(super) fn lease(partitions: &Partitions) -> Duration {
    partitions.view.settings.broker_session_timeout / 2
}

/// A demotion does not wait for the session, so the demoted broker may still hold its lease.
fn may_follow_demoted_leader(view: &View, id: TopicIdPartition) -> bool {
    let image = view.image();
    let demotions = view.stored_demotions();
    let partition = image.topics.partition(id.topic_id, id.partition);
    let demotion = demotions.enforced().filter(|it| it.broker != view.node());
    demotion
        .zip(partition)
        .is_some_and(|(demotion, partition)| demotion.applies_to(partition))
}

/// The start offset of a group that has never read the partition.
fn initial_start_offset(
    (hosted, epoch): (&Arc<Hosted>, Epoch),
    reset: OffsetReset,
    found: Option<LookupOutcome>,
    now: Now,
) -> Result<i64, ReadFailure> {
    let look_up = |lookup| {
        hosted
            .partition
            .look_up(lookup, START_LOOKUP_REQUESTER, epoch.0)
    };
    let search_local_log = || {
        let lookup = start_lookup(reset, now);
        let found = look_up(lookup);
        // Local retention may have deleted its first segment just now. The next fetch then searches remote storage.
        match RemoteLookup::new_if_needed(hosted, lookup, START_LOOKUP_REQUESTER, epoch.0) {
            Some(_) => Err(ErrorCode::NotLeaderOrFollower.into()),
            None => found,
        }
    };
    let found = match found.unwrap_or_else(search_local_log)? {
        None => look_up(Lookup::Latest)?,
        found => found,
    };
    Ok(found.map_or(0, |found| found.offset.0))
}

fn start_lookup(reset: OffsetReset, now: Now) -> Lookup {
    match reset {
        OffsetReset::Latest => Lookup::Latest,
        OffsetReset::Earliest => Lookup::Earliest,
        OffsetReset::Ago(duration) => {
            let ms = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
            let since = now.wall.0.saturating_sub(ms).max(0);
            Lookup::Timestamp(Timestamp(since))
        }
    }
}
