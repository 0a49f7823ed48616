//! Connection and process statistics that only the I/O layer has. It updates them before metrics are read. They are
//! absent in simulations.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::Timestamp;

/// A snapshot of connection and process statistics.
#[derive(Clone, Debug, Default)]
pub struct SystemStats {
    /// In the order of `listeners`.
    pub listeners: Vec<ListenerTraffic>,
    /// The same counters from about a minute ago, and their age. Empty if the baseline is the node's startup.
    pub listeners_baseline: (Duration, Vec<ListenerTraffic>),
    /// Requests that wait for a thread.
    pub requests_queued: usize,
    /// Complete responses that wait to be sent.
    pub responses_queued: u64,
    pub memory_pools: Vec<PoolUsage>,
    /// The memory for clients' requests, and how much of it is free; `None` without a limit.
    pub request_memory: Option<(usize, usize)>,
    /// The fraction of the last minute in which the network threads were idle, if their CPU time is known.
    pub network_idle_ratio: Option<f64>,
    /// The fraction of the last minute in which they were not handling requests.
    pub handler_idle_ratio: f64,
    pub process: ProcessStats,
}

/// The limit and use of one pool of buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolUsage {
    pub name: &'static str,
    pub limit_bytes: u64,
    pub used_bytes: u64,
    /// The connections in its queue, if it has one.
    pub waiting: Option<u64>,
    /// How often it has had no room for a client, if it refuses instead of queueing or evicting.
    pub refusals: Option<u64>,
}

/// A listener's traffic, including that of closed connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerTraffic {
    pub connections: u64,
    pub connections_opened: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub requests: u64,
    pub responses: u64,
    pub logins: u64,
    pub failed_logins: u64,
}

/// Process statistics from the operating system. A field is `None` if it is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessStats {
    pub started_at: Timestamp,
    pub cpu_seconds: Option<f64>,
    pub threads: Option<u64>,
    pub open_files: Option<u64>,
    pub open_files_max: Option<u64>,
    pub virtual_bytes: Option<u64>,
    pub resident_bytes: Option<u64>,
    /// The anonymous (not file-backed) part of the resident memory.
    pub anonymous_bytes: Option<u64>,
    pub disk_read_bytes: Option<u64>,
    pub disk_written_bytes: Option<u64>,
}

#[derive(Debug, Default)]
pub struct SystemCounts(Mutex<Option<Arc<SystemStats>>>);

impl SystemCounts {
    pub fn set(&self, stats: SystemStats) {
        *self.0.lock().expect("no panic while held") = Some(Arc::new(stats));
    }

    pub(crate) fn get(&self) -> Option<Arc<SystemStats>> {
        self.0.lock().expect("no panic while held").clone()
    }
}
