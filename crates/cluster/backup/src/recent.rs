//! Lists the newest parts of backups. A part is the object with the offsets of the partitions that one broker leads.
//!
//! A deletion delay can retain thousands of parts for each broker, and a new leader cannot wait for a listing of them
//! all. A broker's keys sort by time, but a store lists only forward. So the listing starts at the key of half an hour
//! ago, and is repeated from earlier times until it has enough parts.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use milena_base::{BrokerId, Timestamp};
use milena_tiered::RemoteStorage;
use milena_tiered::store::ObjectInfo;

use crate::Error;
use crate::layout::{Layout, Part, list, list_after};

/// The number of brokers whose parts are requested at a time. A new leader waits for those of the whole cluster.
pub const CONCURRENT_BROKERS: usize = 64;
/// How long ago the successive listings start. If none finds enough parts, all keys are listed.
const LOOKBACK_MINUTES: [i64; 3] = [30, 8 * 60, 72 * 60];

/// A broker's keys in order, with at least its last `count` complete parts before now, and all later ones.
pub async fn parts_of(
    storage: &RemoteStorage,
    layout: &Layout,
    broker: BrokerId,
    count: usize,
) -> Result<Vec<ObjectInfo>, Error> {
    let prefix = layout.positions_of(broker);
    let now = storage.runtime().now().wall;
    let until = layout.until().unwrap_or(now).min(now);
    for minutes in LOOKBACK_MINUTES {
        let after = layout.positions(Part {
            broker,
            time: Timestamp(until.0.saturating_sub(minutes * 60_000).max(0)),
            is_complete: true,
        });
        let objects = list_after(storage, &prefix, Some(&after)).await?;
        let parts = objects
            .iter()
            .filter_map(|it| layout.parse_positions(&it.key));
        if parts
            .filter(|it| it.is_complete && it.time <= until)
            .count()
            >= count
        {
            return Ok(objects);
        }
    }
    list(storage, &prefix).await
}

/// Like [`parts_of`], for all brokers. Each writes a claim before every part, and its last claim is never deleted.
pub async fn parts(
    storage: &RemoteStorage,
    layout: &Layout,
    count: usize,
) -> Result<Vec<ObjectInfo>, Error> {
    let dir = layout.writers_dir();
    let broker_of = |claim: &ObjectInfo| {
        let (broker, _) = claim.key.strip_prefix(&dir)?.split_once('.')?;
        broker.parse::<BrokerId>().ok()
    };
    let claims = list(storage, &dir).await?;
    let brokers = BTreeSet::from_iter(claims.iter().filter_map(broker_of));
    // Format version 1 has no claims.
    if brokers.is_empty() {
        return list(storage, &layout.positions_dir()).await;
    }
    let mut objects = Vec::new();
    for chunk in Vec::from_iter(brokers).chunks(CONCURRENT_BROKERS) {
        let listings = Vec::from_iter(chunk.iter().map(|it| parts_of(storage, layout, *it, count)));
        objects.extend(try_join_all(listings).await?.into_iter().flatten());
    }
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use milena_node_dirs::recovery::{Generation, Origin};
    use milena_tiered::store::SimFaults;

    use super::*;
    use crate::end_offsets::BackedUpLogs;
    use crate::layout::cluster_ids;
    use crate::testing::{Bucket, HOUR, NOW, PARTITION};

    fn end_for_a_new_leader(bucket: &Bucket) -> i64 {
        let generation = Generation::new(1, Origin::Founded, None, Timestamp(0));
        let logs = bucket
            .runtime
            .run(BackedUpLogs::read(&bucket.storage, "c", &generation));
        logs.unwrap().high_watermarks()[&PARTITION].0
    }

    #[test]
    fn a_new_leader_among_100_brokers_does_not_list_the_history() {
        let bucket = Bucket::new();
        for broker in 1..=100 {
            bucket.add_day(broker, NOW - 100 + i64::from(broker), broker.into());
        }
        bucket.store.set_faults(SimFaults {
            latency: Duration::from_millis(200),
            ..SimFaults::default()
        });
        assert_eq!(end_for_a_new_leader(&bucket), 100);
        let simulated_ms = bucket.storage.runtime().now().mono.as_millis();
        assert!(simulated_ms <= 2_000, "{simulated_ms}");
        let ids = bucket.runtime.run(cluster_ids(&bucket.storage));
        assert_eq!(Vec::from_iter(ids.unwrap()), ["c"]);
        assert!(bucket.store.counts().listed_keys < 1_000);
    }

    #[test]
    fn the_parts_of_a_broker_that_stopped_long_ago_are_found() {
        for hours in [1, 24, 10_000] {
            let bucket = Bucket::new();
            bucket.add_day(7, NOW - hours * HOUR, 5);
            assert_eq!(end_for_a_new_leader(&bucket), 5);
        }
    }

    #[test]
    fn parts_that_are_dated_in_the_future_apply_only_until_the_log_has_grown() {
        let bucket = Bucket::new();
        bucket.add_part(1, NOW - HOUR, 5);
        bucket.add_day(1, NOW + 8_760 * HOUR, 6);
        assert_eq!(end_for_a_new_leader(&bucket), 6);
        bucket.add_part(1, NOW, 7);
        assert_eq!(end_for_a_new_leader(&bucket), 7);
    }
}
