//! Collects the facts from which the node's status decides `/live` and `/ready`.

use std::collections::BTreeSet;

use milena_base::{BrokerId, Instant, Offset};
use milena_health::{Liveness, NodeFacts, NotReady, ThreadFacts};
use milena_metadata::Image;

use crate::broker::Broker;
use crate::counters::activity::{ActivityReport, DiskUse};

#[derive(Debug)]
pub struct LivenessReport {
    pub stuck: Vec<ActivityReport>,
    pub verdict: Liveness,
}

impl LivenessReport {
    pub fn needs_restart(&self) -> bool {
        self.verdict == Liveness::NeedsRestart
    }
}

pub fn liveness(broker: &Broker, now: Instant) -> LivenessReport {
    let stuck = broker.view.counts.activities.stuck(now);
    let partitions = &broker.partitions;
    let may_do_io = |it: &ActivityReport| it.disk_use != DiskUse::None && it.work.is_some();
    let facts = ThreadFacts {
        is_any_stuck: !stuck.is_empty(),
        may_wait_for_disk: stuck.iter().any(may_do_io)
            || !partitions.dirs.stalled_dirs().is_empty(),
        is_loading_logs: partitions.unopened.has_any(),
        is_stopping: partitions.is_stopping(),
    };
    let verdict = broker.view.status.read(|it| it.liveness(&facts));
    LivenessReport { stuck, verdict }
}

/// Whether clients are served. With `requires_sync`, stopping another broker must not stop writes either.
pub fn readiness(broker: &Broker, requires_sync: bool) -> Result<(), NotReady> {
    let view = &broker.view;
    let image = view.image();
    let own = image
        .cluster
        .broker(view.node())
        .filter(|it| it.epoch == view.broker_epoch());
    let running = || {
        image
            .cluster
            .brokers
            .values()
            .filter(|it| !it.fenced)
            .map(|it| it.id)
    };
    let lagging = if requires_sync {
        lagging_brokers(&image)
    } else {
        BTreeSet::new()
    };
    let facts = NodeFacts {
        is_broker: view.layers().current().is_broker(),
        has_metadata: view.published_offset() >= Offset::ZERO,
        is_unfenced: own.is_some_and(|it| !it.fenced),
        is_stopping: broker.partitions.is_stopping()
            || own.is_some_and(|it| it.in_controlled_shutdown),
        is_loading_logs: broker.partitions.unopened.has_any(),
        is_first: running().min() == Some(view.node()),
        is_lagging: lagging.contains(&view.node()),
        are_all_lagging: running().all(|id| lagging.contains(&id)),
    };
    view.status.read(|it| it.readiness(&facts, requires_sync))
}

/// The brokers that are missing from an ISR. A partition without a leader does not count, and neither does a replica that
/// a reassignment is adding.
fn lagging_brokers(image: &Image) -> BTreeSet<BrokerId> {
    let mut lagging = BTreeSet::new();
    for topic in image.topics.by_name() {
        for partition in topic.partitions.values().filter(|it| it.has_leader()) {
            let is_behind = |id: &BrokerId| {
                !partition.isr.contains(id) && !partition.adding_replicas.contains(id)
            };
            lagging.extend(partition.replicas.iter().copied().filter(is_behind));
        }
    }
    lagging
}
