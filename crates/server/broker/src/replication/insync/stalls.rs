//! Finds the followers that hold back a high watermark, for this broker's health reports.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Epoch, Instant, Offset, TopicIdPartition};
use milena_health::PauseDetector;

use crate::events::metadata::{HealthEvent, LifecycleEvent};
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;

/// The most partitions that one scan locks. A follower that has stopped holds back all of its partitions.
const INSPECTIONS_MAX: usize = 64;
/// The longest time between two scans of a busy broker.
const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The leader partitions with uncommitted records, and since when each has had the same high watermark.
#[derive(Default)]
pub(super) struct Stalls {
    since: BTreeMap<(TopicIdPartition, Epoch, Offset), Instant>,
    pauses: PauseDetector,
}

impl Stalls {
    pub fn scan(&mut self, partitions: &Partitions, now: Instant, out: &mut Outbox) {
        let mut previous = std::mem::take(&mut self.since);
        if self.pauses.observe(now) {
            previous.clear();
        }
        self.pauses.expect(now + SCAN_INTERVAL_MAX);
        let mut stalled = Vec::new();
        for (id, hosted) in partitions.open_partitions_where(has_uncommitted_records) {
            let partition = &hosted.partition;
            let key = (
                id,
                partition.role().leader_epoch,
                partition.high_watermark(),
            );
            let since = previous.get(&key).copied().unwrap_or(now);
            self.since.insert(key, since);
            if since < now
                && !partitions.is_slow(&hosted)
                && !partitions.view.is_replaced(partition)
                && has_enough_in_sync(partitions, &hosted)
            {
                stalled.push((since, hosted));
            }
        }
        stalled.sort_by_key(|(since, _)| *since);
        let mut followers = BTreeMap::new();
        for (since, hosted) in stalled.into_iter().take(INSPECTIONS_MAX) {
            let dir = hosted.dir();
            let inspect = move |_: &mut Outbox| hosted.partition.holding_back();
            let found = partitions.call_in_dir(DirCaller::InSync, dir, out, inspect);
            for follower in found.unwrap_or_default() {
                followers.entry(follower).or_insert(now.since(since));
            }
        }
        out.post(LifecycleEvent::Health(HealthEvent::ReplicationStalls(
            followers,
        )));
    }
}

fn has_uncommitted_records(hosted: &Hosted) -> bool {
    let partition = &hosted.partition;
    partition.role().isr_may_change && partition.high_watermark() < partition.reader().log_end()
}

/// Below `min.insync.replicas`, the high watermark stops through no fault of the remaining followers.
fn has_enough_in_sync(partitions: &Partitions, hosted: &Hosted) -> bool {
    let image = partitions.view.borrow_image();
    let id = hosted.partition.id;
    let assigned = image.topics.partition(id.topic_id, id.partition);
    let min_isr = hosted.rules().min_isr.max(1) as usize;
    assigned.is_some_and(|it| it.isr.len() >= min_isr.min(it.replicas.len()))
}
