//! The state of this broker's repairs, which the metadata mailbox shares with DescribeLogDirs and the metrics.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use milena_base::TopicIdPartition;

use crate::dir_index::DirIndex;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairState {
    /// The repair cannot begin yet.
    Waiting,
    /// The replica is leaving the ISR. Its files are unchanged.
    Withdrawing,
    /// The damaged copy is set aside, and the new one is not in sync yet.
    Fetching,
    /// The new copy has joined the ISR, and the damaged one is still kept.
    Done,
    /// The replica's disk keeps failing.
    Abandoned,
}

impl RepairState {
    /// The name in DescribeLogDirs responses and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            RepairState::Waiting => "waiting",
            RepairState::Withdrawing => "withdrawing",
            RepairState::Fetching => "fetching",
            RepairState::Done => "done",
            RepairState::Abandoned => "abandoned",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RepairStatus {
    pub state: RepairState,
    /// Why the repair makes no progress.
    pub reason: Option<String>,
}

/// The folder of a damaged copy that a repair has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptFolder {
    pub id: TopicIdPartition,
    /// Index into the node's log directories.
    pub dir: DirIndex,
    pub path: PathBuf,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RepairReport {
    pub current: Option<(TopicIdPartition, RepairStatus)>,
    /// The other replicas that need a repair.
    pub blocked: BTreeMap<TopicIdPartition, RepairStatus>,
    /// The operator may have deleted some of these.
    pub kept_folders: Vec<KeptFolder>,
    /// The number of repairs that this process has completed.
    pub completed: u64,
}

impl RepairReport {
    pub fn unfinished(&self) -> impl Iterator<Item = (&TopicIdPartition, &RepairStatus)> {
        let current = self.current.iter().map(|(id, status)| (id, status));
        current.chain(&self.blocked)
    }
}

#[derive(Debug, Default)]
pub struct SharedRepairs(Mutex<RepairReport>);

impl SharedRepairs {
    pub(crate) fn lock(&self) -> MutexGuard<'_, RepairReport> {
        self.0.lock().expect("no panic while held")
    }

    /// The replica that is being repaired.
    pub fn current(&self) -> Option<(TopicIdPartition, RepairState)> {
        let report = self.lock();
        report
            .current
            .as_ref()
            .map(|(id, status)| (*id, status.state))
    }
}
