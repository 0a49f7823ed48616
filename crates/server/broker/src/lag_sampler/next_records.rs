//! Decides for which offsets a sample looks up the next record, and looks it up in locally led partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BrokerId, Now, Offset, TopicIdPartition};
use milena_protocol::TopicPartition;
use milena_replica::{Isolation, PartitionRead, ReadFrom};

use super::leader_of;
use super::leaders::LeaderQueries;
use crate::broker::Broker;
use crate::events::reply::Outbox;
use crate::lag::next_record::{NextRecordSearch, SearchRead, SearchStep};
use crate::lag::{LagSnapshot, PartitionOffset};
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;
use crate::remote_reads::reads::{ConsumerRead, RemoteRead};

/// The limit for locally led partitions in one sample. The next sample continues with the rest.
const LOCAL_LOOKUPS_MAX: usize = 10_000;
/// One read covers many markers, or the header of a large batch.
const SEARCH_READ_BYTES: u32 = 4096;
/// An aborted transaction can have many batches.
const READS_PER_LOOKUP_MAX: usize = 32;

/// Copies the searches of the offsets at which a group still is, unless their partition was truncated.
pub(super) fn carry_over_searches(
    snapshot: &LagSnapshot,
    previous: &LagSnapshot,
) -> BTreeMap<PartitionOffset, NextRecordSearch> {
    let end =
        |snapshot: &LagSnapshot, name: &TopicPartition| snapshot.partitions.get(name)?.end_offset();
    let retained = snapshot.positions().filter_map(|position| {
        let next = *previous.next_records.get(&position)?;
        (end(snapshot, &position.0) >= end(previous, &position.0)).then_some((position, next))
    });
    retained.collect()
}

/// The positions that need a lookup, those with the fewest attempts first.
fn due_lookups(snapshot: &mut LagSnapshot, now: Now) -> Vec<(PartitionOffset, NextRecordSearch)> {
    let mut searches = BTreeMap::new();
    let mut due = BTreeMap::new();
    for position in snapshot.positions() {
        let previous = snapshot.next_records.get(&position).copied();
        let (partition, committed) = &position;
        let next = previous.unwrap_or(NextRecordSearch::starting_at(*committed));
        let Some(end_history) = snapshot.partitions.get(partition) else {
            continue;
        };
        if let Some(appended) = end_history.append_time(next.offset, now.wall.0) {
            // Reading at every offset of every busy group would be expensive, and they move on anyway.
            let is_idle = previous.is_some() || end_history.end_offset() == Some(next.offset + 1);
            if !appended.is_exact || is_idle && !next.is_found {
                due.insert(position.clone(), next);
            }
        } else if previous.is_none() {
            continue;
        }
        searches.insert(position, next);
    }
    snapshot.next_records = searches;
    let mut due: Vec<_> = due.into_iter().collect();
    due.sort_by_key(|(_, next)| next.attempts);
    due
}

/// Looks up the groups' next records and their timestamps.
pub(super) fn look_up_next_records(
    broker: &Broker,
    snapshot: &mut LagSnapshot,
    calls: &mut LeaderQueries,
    now: Now,
    out: &mut Outbox,
) {
    let image = broker.view.image();
    let mut local: Vec<(TopicIdPartition, PartitionOffset)> = Vec::new();
    let mut remote: BTreeMap<(BrokerId, SearchStep), Vec<PartitionOffset>> = BTreeMap::new();
    for (position, next) in due_lookups(snapshot, now) {
        match leader_of(&image, &position.0) {
            Some((id, leader)) if leader == broker.view.node() => local.push((id, position)),
            Some((_, leader)) if leader.0 >= 0 => {
                let positions = remote.entry((leader, next.lookup)).or_default();
                positions.push(position);
            }
            _ => {}
        }
    }
    for (id, position) in local.into_iter().take(LOCAL_LOOKUPS_MAX) {
        let Some(hosted) = broker.partitions.hosted_for(DirCaller::LagSampler, id) else {
            continue;
        };
        snapshot.continue_record_search(&position, |next| {
            let owner = broker.clone();
            let dir = hosted.dir();
            let mut search = *next;
            let work = move |out: &mut Outbox| {
                let timestamp = search_local_log(&owner, &hosted, &mut search, now, out);
                (search, timestamp)
            };
            let (search, timestamp) =
                broker
                    .partitions
                    .call_in_dir(DirCaller::LagSampler, dir, out, work)?;
            *next = search;
            timestamp
        });
    }
    for ((leader, lookup), positions) in remote {
        calls.request_next_records((leader, lookup), positions, snapshot, now, out);
    }
}

/// Returns the timestamp of the next record. A remote record is found by a later sample, once it is downloaded.
fn search_local_log(
    broker: &Broker,
    hosted: &Arc<Hosted>,
    next: &mut NextRecordSearch,
    now: Now,
    out: &mut Outbox,
) -> Option<i64> {
    next.attempts = next.attempts.saturating_add(1);
    next.skip_to(hosted.partition.offsets().log_start.0);
    for _ in 0..READS_PER_LOOKUP_MAX {
        let before = *next;
        let request = PartitionRead {
            offset: Offset(next.offset),
            bytes_max: SEARCH_READ_BYTES,
            at_least_one: true,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            from: ReadFrom::Consumer(match next.lookup {
                SearchStep::Committed => Isolation::ReadCommitted,
                _ => Isolation::ReadUncommitted,
            }),
        };
        let read = ConsumerRead {
            hosted,
            request,
            remote_bytes_max: SEARCH_READ_BYTES,
            now,
        };
        let read_local = |request| hosted.partition.read(request);
        let (result, remote) = broker.remote_reads.read(read, read_local, out).ok()?;
        let slice = match remote {
            Some(RemoteRead::Records(batches)) => Some(batches.slice()),
            _ => result.slice,
        };
        let bytes = slice.map(|slice| slice.head(SEARCH_READ_BYTES).read());
        let bytes = bytes.transpose().ok()?.unwrap_or_default();
        let timestamp = next.skip_to_next_record(SearchRead {
            batches: &bytes,
            aborted: result.aborted.unwrap_or_default(),
            last_stable: result.last_stable.0,
            high_watermark: result.high_watermark.0,
        });
        if timestamp.is_some() || *next == before {
            return timestamp;
        }
    }
    None
}
