//! Checks that a replica's producer state equals the state rebuilt from its log ([44]). Deduplication and fencing
//! depend on it.

use std::collections::BTreeMap;

use milena_base::{Offset, Timestamp};
use milena_broker::storage::Hosted;
use milena_records::BatchHeader;

use crate::partition_checks::{Check, violation, walk};
use crate::tiered_log::TieredLog;

/// One producer in one partition.
#[derive(Debug, PartialEq, Eq)]
struct Producer {
    epoch: i16,
    /// The timestamp of its newest batch, which may be a marker.
    last_timestamp: Timestamp,
    /// Where the last batch of its epoch ends.
    last_offset: Option<Offset>,
    /// Where its open transaction begins.
    open_since: Option<Offset>,
}

impl Producer {
    fn after(before: Option<Producer>, header: &BatchHeader) -> Producer {
        let epoch = header.producer_epoch();
        let open_since = before.as_ref().and_then(|before| before.open_since);
        let last_offset = before.filter(|before| before.epoch == epoch);
        let last_offset = last_offset.and_then(|before| before.last_offset);
        let first_offset = header.is_transactional().then(|| header.base_offset());
        let is_data = !header.is_control();
        Producer {
            epoch,
            last_timestamp: header.max_timestamp(),
            last_offset: is_data.then(|| header.last_offset()).or(last_offset),
            open_since: open_since.or(first_offset).filter(|_| is_data),
        }
    }
}

/// Checks that a replica's producer state matches its log, including the part that is only in the bucket.
pub fn check(hosted: &Hosted, tiered: Option<&TieredLog>, replica_name: &str) -> Check {
    let reader = hosted.partition.reader();
    let closing_producer_id = milena_records::closing_marker(Offset::ZERO)
        .header()
        .producer_id();
    let mut from_log: BTreeMap<i64, Producer> = BTreeMap::new();
    let mut add = |header: &BatchHeader| {
        // A mirror's closing marker has no timestamp, so its producer expires at the next check.
        if header.has_producer_id() && header.producer_id() != closing_producer_id {
            let before = from_log.remove(&header.producer_id());
            from_log.insert(header.producer_id(), Producer::after(before, header));
        }
    };
    let local_start = reader.local_start();
    let remote = tiered
        .into_iter()
        .flat_map(|log| log.headers_below(local_start));
    remote.for_each(&mut add);
    walk(hosted, local_start, reader.log_end(), |batch| {
        add(batch.header());
        Ok(())
    })?;
    let actual = hosted.partition.with_log(|log| {
        let all = log.active_producers().map(|entry| {
            let producer = Producer {
                epoch: entry.producer_epoch,
                last_timestamp: entry.last_timestamp,
                last_offset: entry.last_batch().map(|batch| batch.last_offset),
                open_since: entry.txn_first_offset,
            };
            (entry.producer_id, producer)
        });
        all.filter(|(id, _)| *id != closing_producer_id)
            .collect::<BTreeMap<_, _>>()
    });
    match actual {
        Some(actual) if actual != from_log => violation(
            "producers-follow-the-log",
            format!("{replica_name}: {actual:?}, and its log tells of {from_log:?}"),
        ),
        _ => Ok(()),
    }
}
