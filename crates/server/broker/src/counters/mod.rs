//! The node's counters and gauges, with one file per subject. A gauge of a mailbox's private state is set by that
//! mailbox. This module depends on no other, so any code can update it through [`View::counts`](crate::view::View).
//!
//! `metrics/` defines the names under which the values are exported.

pub(crate) mod activity;
pub(crate) mod backup;
pub(crate) mod certificates;
pub(crate) mod cleaner;
pub(crate) mod client_problems;
pub(crate) mod connections;
pub(crate) mod dead_letters;
mod deprecated_requests;
pub(crate) mod disks;
pub(crate) mod elections;
pub(crate) mod exporters;
pub(crate) mod isr;
pub(crate) mod machine;
pub(crate) mod mailboxes;
pub(crate) mod memory;
pub(crate) mod quorum;
pub(crate) mod refusals;
pub(crate) mod requests;
pub(crate) mod shares;
pub(crate) mod tiering;
pub(crate) mod topics;
pub(crate) mod waits;

use milena_metrics::WindowedStat;

use activity::Activities;
use backup::BackupCounts;
use certificates::CertificateCounts;
use cleaner::CleanerCounts;
use dead_letters::DeadLetterCounts;
use disks::DiskCounts;
use elections::ElectionCounts;
use exporters::ExporterProblems;
use isr::IsrCounts;
use machine::SystemCounts;
use mailboxes::MailboxCounts;
use memory::MemoryCounts;
use quorum::{ChannelCounts, QuorumCounts};
use requests::RequestCounts;
use shares::ShareCounts;
use tiering::TieringCounts;
use topics::TopicCounts;
use waits::WaitCounts;

/// Shared by all threads of a node.
#[derive(Debug, Default)]
pub struct Counts {
    pub requests: RequestCounts,
    pub topics: TopicCounts,
    pub(crate) waits: WaitCounts,
    pub(crate) isr: IsrCounts,
    pub certificates: CertificateCounts,
    pub exporter_problems: ExporterProblems,
    pub(crate) disks: DiskCounts,
    pub(crate) elections: ElectionCounts,
    pub(crate) dead_letters: DeadLetterCounts,
    pub(crate) quorum: QuorumCounts,
    pub(crate) cleaner: CleanerCounts,
    pub machine: SystemCounts,
    pub connections: connections::OpenConnections,
    pub client_problems: client_problems::ClientProblems,
    pub(crate) deprecated_requests: deprecated_requests::DeprecatedRequestCounts,
    pub memory: MemoryCounts,
    pub(crate) refusing_pools: refusals::RefusingPools,
    pub activities: Activities,
    /// The long waits of requests for memory, which `node` samples.
    pub memory_wait_seconds: WindowedStat,
    pub(crate) quorum_mailbox: MailboxCounts,
    pub(crate) metadata_mailbox: MailboxCounts,
    pub(crate) shares: ShareCounts,
    pub(crate) tiering: TieringCounts,
    pub(crate) backup: BackupCounts,
}

impl Counts {
    /// The metrics of the mailbox on the named thread, if its work is timed.
    pub fn mailbox(&self, thread: &str) -> Option<&MailboxCounts> {
        match thread {
            "quorum" => Some(&self.quorum_mailbox),
            "metadata" => Some(&self.metadata_mailbox),
            _ => None,
        }
    }

    /// Connections to other nodes of the quorum, which `node` counts.
    pub fn quorum_channel(&self) -> &ChannelCounts {
        &self.quorum.channel
    }
}
