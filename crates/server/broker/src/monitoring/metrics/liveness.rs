//! Whether a restart would help a node with stuck threads.
//!
//! It does not if the cause may be a disk: a recovery would begin again, and a device that hangs would also block the
//! next start. The broker gives up such a directory itself (`partitions/io_health.rs`).

use milena_base::Instant;

use crate::broker::Broker;
use crate::counters::activity::{ActivityReport, DiskUse};

#[derive(Debug)]
pub struct Liveness {
    pub stuck: Vec<ActivityReport>,
    pub needs_restart: bool,
}

pub fn liveness(broker: &Broker, now: Instant) -> Liveness {
    let (stuck, partitions) = (broker.view.counts.activities.stuck(now), &broker.partitions);
    // A thread that does no I/O, or is between two steps, can still wait for one that does.
    let may_wait_for_disk = stuck
        .iter()
        .any(|it| it.disk_use != DiskUse::None && it.work.is_some())
        || partitions.unopened.has_any()
        || !partitions.dirs.stalled_dirs().is_empty();
    Liveness {
        needs_restart: !stuck.is_empty() && !may_wait_for_disk && !partitions.is_stopping(),
        stuck,
    }
}
