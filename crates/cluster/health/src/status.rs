//! This node's status: whether it is live, whether it is ready, and whether it may act as the leader that its roles
//! name. Other parts only report facts to it.

use std::fmt::{self, Display};
use std::time::Duration;

use milena_base::Instant;

use crate::ack_hold::AckHold;
use crate::peer_wait::PeerWait;

/// How long the metadata may take to show a fencing after its disk responds again. It never does if the request has not
/// reached the controller.
const METADATA_CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// What waits for a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hang {
    /// All log directories.
    Directories,
    MetadataLog,
}

#[derive(Clone, Copy, Debug, Default)]
enum Leadership {
    #[default]
    Trusted,
    /// The broker has requested fencing. Its roles may not show that, because the metadata log waits for a disk too.
    Resigning(Hang),
    /// The roles show it.
    Fenced(Hang),
    /// The hang is over, but the fencing may still arrive.
    Resuming { until: Instant },
}

/// What the metadata and the logs show about this node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeFacts {
    pub is_broker: bool,
    pub has_metadata: bool,
    pub is_unfenced: bool,
    pub is_stopping: bool,
    pub is_loading_logs: bool,
    /// Whether it has the lowest id among the unfenced brokers.
    pub is_first: bool,
    /// Whether it is missing from an ISR, and whether all unfenced brokers are.
    pub is_lagging: bool,
    pub are_all_lagging: bool,
}

/// Why a node is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotReady {
    NoMetadata,
    Stopping,
    Fenced,
    LoadingLogs,
    Resigning,
    AwaitsPeers,
    Hung(Hang),
    Isolated,
    Lagging,
}

impl NotReady {
    /// Whether it applies only if the caller requires the node to be in sync.
    pub fn is_about_sync(self) -> bool {
        matches!(
            self,
            NotReady::Hung(Hang::MetadataLog) | NotReady::Isolated | NotReady::Lagging
        )
    }
}

impl Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NotReady::NoMetadata => "it has no metadata yet",
            NotReady::Stopping => "it is stopping",
            NotReady::Fenced => "it is fenced or not registered",
            NotReady::LoadingLogs => "it is opening its logs",
            NotReady::Resigning => "it has given up its leaderships because a disk did not respond",
            NotReady::AwaitsPeers => "other brokers have not reached it since it started",
            NotReady::Hung(Hang::Directories) => "none of its log directories responds",
            NotReady::Hung(Hang::MetadataLog) => "the disk of its metadata log does not respond",
            NotReady::Isolated => {
                "it reaches neither a controller nor a broker with the same metadata"
            }
            NotReady::Lagging => "it is missing from an ISR",
        })
    }
}

/// What the threads show about this node.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadFacts {
    pub is_any_stuck: bool,
    /// Whether a log directory is stalled, or a stuck thread may be doing I/O. One that does none can still wait for it.
    pub may_wait_for_disk: bool,
    pub is_loading_logs: bool,
    pub is_stopping: bool,
}

/// Whether a restart would help. It would repeat a recovery, and a device that hangs would also block the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    Running,
    Stopping,
    LoadingLogs,
    WaitsForDisk,
    NeedsRestart,
}

impl Display for Liveness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Liveness::Running => "no thread is stuck",
            Liveness::Stopping => "it is stopping",
            Liveness::LoadingLogs => "it is opening its logs, which a restart would repeat",
            Liveness::WaitsForDisk => "a disk may be the cause, so a restart would not help",
            Liveness::NeedsRestart => "threads are stuck, and no disk is the cause",
        })
    }
}

#[derive(Debug, Default)]
pub struct NodeStatus {
    leadership: Leadership,
    pub ack_hold: AckHold,
    /// What has been waiting for a device for several seconds.
    pub hang: Option<Hang>,
    /// Whether all probed peers report a hang too.
    pub is_hang_shared: bool,
    pub broker_wait: PeerWait,
    /// Only the readiness that Strimzi requests depends on it.
    pub controller_wait: PeerWait,
    /// Whether this broker has lost contact with a cluster that may continue without it.
    pub is_isolated: bool,
    /// Whether a network thread waits for a device outside the I/O that log directories count.
    pub has_device_waits: bool,
}

impl NodeStatus {
    /// Gives up all leaderships. Returns whether fencing has to be requested.
    pub fn resign(&mut self, cause: Hang) -> bool {
        let is_new = !self.has_resigned();
        if is_new {
            self.leadership = Leadership::Resigning(cause);
        }
        is_new
    }

    /// Whether this broker has just started, and some of its peers have not reached it yet.
    pub fn awaits_peers(&self) -> bool {
        !self.broker_wait.is_over()
    }

    pub fn has_resigned(&self) -> bool {
        matches!(
            self.leadership,
            Leadership::Resigning(_) | Leadership::Fenced(_)
        )
    }

    /// Called when the roles show that this broker is fenced.
    pub fn on_fenced(&mut self) {
        self.leadership = match self.leadership {
            Leadership::Resigning(cause) | Leadership::Fenced(cause) => Leadership::Fenced(cause),
            Leadership::Trusted | Leadership::Resuming { .. } => Leadership::Trusted,
        };
    }

    /// Returns whether the request for fencing has to be withdrawn. It stays if it has another cause.
    pub fn on_hang_ended(&mut self, ended: Hang, now: Instant) -> bool {
        self.leadership = match self.leadership {
            Leadership::Resigning(cause) if cause == ended => Leadership::Resuming {
                until: now + METADATA_CATCH_UP_MAX,
            },
            Leadership::Fenced(cause) if cause == ended => Leadership::Trusted,
            _ => return false,
        };
        true
    }

    pub fn tick(&mut self, now: Instant) {
        if matches!(self.leadership, Leadership::Resuming { until } if now >= until) {
            self.leadership = Leadership::Trusted;
        }
    }

    /// Whether other brokers may lead this one's partitions, although its roles do not show that.
    pub fn is_leadership_in_doubt(&self) -> bool {
        matches!(
            self.leadership,
            Leadership::Resigning(_) | Leadership::Resuming { .. }
        )
    }

    /// Whether clients are served. With `requires_sync`, it must also be safe to stop another broker. If all brokers lag
    /// or hang, the first one stays ready, so that a load balancer keeps one of them.
    pub fn readiness(&self, node: &NodeFacts, requires_sync: bool) -> Result<(), NotReady> {
        if !node.is_broker {
            return node.has_metadata.then_some(()).ok_or(NotReady::NoMetadata);
        }
        let hang = self
            .hang
            .filter(|_| !(node.is_first && self.is_hang_shared));
        let is_lagging = node.is_lagging && !(node.is_first && node.are_all_lagging);
        let reasons = [
            node.is_stopping.then_some(NotReady::Stopping),
            (!node.is_unfenced).then_some(NotReady::Fenced),
            node.is_loading_logs.then_some(NotReady::LoadingLogs),
            self.is_leadership_in_doubt().then_some(NotReady::Resigning),
            self.awaits_peers().then_some(NotReady::AwaitsPeers),
            hang.map(NotReady::Hung),
            self.is_isolated.then_some(NotReady::Isolated),
            is_lagging.then_some(NotReady::Lagging),
        ];
        let applies = |reason: &NotReady| requires_sync || !reason.is_about_sync();
        reasons
            .into_iter()
            .flatten()
            .find(applies)
            .map_or(Ok(()), Err)
    }

    pub fn liveness(&self, threads: &ThreadFacts) -> Liveness {
        if !threads.is_any_stuck {
            Liveness::Running
        } else if threads.is_stopping {
            Liveness::Stopping
        } else if threads.is_loading_logs {
            Liveness::LoadingLogs
        } else if threads.may_wait_for_disk || self.has_device_waits {
            Liveness::WaitsForDisk
        } else {
            Liveness::NeedsRestart
        }
    }
}
