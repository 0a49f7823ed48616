//! The replicas that are known to be healthy, in whose favor this broker may give up a disk that hangs.
//!
//! The disks of several brokers can hang for one reason, and an idle disk does not show that it would. A peer's log
//! directory therefore counts only if it has kept completing syncs while this broker's has not.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Uuid};
use milena_metadata::{Image, Partition};

/// The age up to which a sync, or a response about one, is evidence.
pub const DISK_EVIDENCE_AGE_MAX: Duration = Duration::from_secs(5);
/// A directory must be writable for this long, because shared storage does not recover everywhere at the same moment.
const WRITABLE_MIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Evidence {
    received_at: Instant,
    writable_since: BTreeMap<Uuid, Instant>,
}

#[derive(Debug, Default)]
pub struct Successors(BTreeMap<BrokerId, Evidence>);

impl Successors {
    /// Records the log directories that a peer has reported as writable.
    pub fn on_response(&mut self, broker: BrokerId, dirs: &[Uuid], now: Instant) {
        self.0
            .retain(|_, it| now.since(it.received_at) <= DISK_EVIDENCE_AGE_MAX);
        let previous = self.0.get(&broker);
        let since = |dir| {
            previous
                .and_then(|it| it.writable_since.get(dir))
                .copied()
                .unwrap_or(now)
        };
        let evidence = Evidence {
            received_at: now,
            writable_since: dirs.iter().map(|dir| (*dir, since(dir))).collect(),
        };
        self.0.insert(broker, evidence);
    }

    /// The number of a partition's in-sync replicas on peers that are known to be healthy.
    pub fn count(&self, image: &Image, partition: &Partition, now: Instant) -> usize {
        let is_healthy = |id: &&BrokerId| {
            let registered = image.cluster.broker(**id).filter(|it| it.is_active());
            registered.is_some_and(|broker| match partition.directory(**id) {
                Some(dir) if broker.directories.contains(&dir) => {
                    self.are_writable(**id, &[dir], now)
                }
                // The replica may be in any of them.
                _ => self.are_writable(**id, &broker.directories, now),
            })
        };
        partition.isr.iter().filter(is_healthy).count()
    }

    /// Whether a peer has a writable log directory, and all of `dirs` are.
    pub fn are_writable(&self, broker: BrokerId, dirs: &[Uuid], now: Instant) -> bool {
        let evidence = self.0.get(&broker);
        let Some(evidence) =
            evidence.filter(|it| now.since(it.received_at) <= DISK_EVIDENCE_AGE_MAX)
        else {
            return false;
        };
        let has_lasted = |since: &Instant| evidence.received_at.since(*since) >= WRITABLE_MIN;
        evidence.writable_since.values().any(has_lasted)
            && dirs
                .iter()
                .all(|dir| evidence.writable_since.get(dir).is_some_and(has_lasted))
    }
}
