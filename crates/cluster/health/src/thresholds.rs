//! The thresholds of the measures in a report, which the brokers and the controller share.
//!
//! Each measure has two. A link between them is neither bad nor good, so brokers that slow down together do not accuse
//! the one that happens to cross a threshold first.

use std::time::Duration;

use milena_metadata::Cause;
use milena_protocol::broker_heartbeat_request::{LogDirHealth, PeerHealth};

/// The period that a report covers.
pub const HEALTH_WINDOW: Duration = Duration::from_secs(4);
/// A network fault takes this many bad links.
pub(crate) const WITNESSES_MIN: usize = 2;

/// The milliseconds at which a measure is no longer good, and at which it is bad.
pub(crate) struct Thresholds {
    pub doubtful: i32,
    pub bad: i32,
}

pub(crate) const STALLED: Thresholds = Thresholds {
    doubtful: 600,
    bad: 2500,
};
pub(crate) const DELAYED: Thresholds = Thresholds {
    doubtful: 500,
    bad: 1200,
};
/// Longer than [`STALLED`], so that a broker can first report which of its disks is the reason.
pub(crate) const REPLICATION_STALLED: Thresholds = Thresholds {
    doubtful: 1000,
    bad: 3000,
};
const FULL_MS_MIN: i32 = 1000;

pub(crate) fn is_slow(peer: &PeerHealth) -> bool {
    peer.stalled_ms >= STALLED.doubtful || peer.delayed_ms >= DELAYED.doubtful
}

pub(crate) fn is_good(peer: &PeerHealth) -> bool {
    !is_slow(peer)
        && peer.disk_stalled_ms < STALLED.doubtful
        && peer.replication_stalled_ms < REPLICATION_STALLED.doubtful
}

pub(crate) fn is_dir_good(dir: &LogDirHealth) -> bool {
    dir.stalled_ms < STALLED.doubtful && dir.full_ms == 0
}

pub(crate) fn dir_fault(dir: &LogDirHealth) -> Option<Cause> {
    if dir.full_ms >= FULL_MS_MIN {
        return Some(Cause::FullDisk);
    }
    (dir.stalled_ms >= STALLED.bad).then_some(Cause::SlowDisk)
}

/// Whether a report may soon lead to a demotion, so that the controller should receive it early.
pub fn is_suspicious(peers: &[PeerHealth], dirs: &[LogDirHealth]) -> bool {
    !peers.iter().all(is_good) || !dirs.iter().all(is_dir_good)
}
