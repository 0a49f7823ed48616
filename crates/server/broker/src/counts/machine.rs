//! What only the edge knows: its connections, and what the operating system says of the process. The edge tells it before somebody
//! looks; a node without one, as in a simulation, has no such numbers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::Timestamp;

/// See the module's words.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    /// In the order of `listeners`.
    pub listeners: Vec<ListenerTraffic>,
    /// The same about a minute ago, and how long that is; empty where it is the start.
    pub listeners_before: (Duration, Vec<ListenerTraffic>),
    /// Requests that wait for a thread.
    pub requests_queued: usize,
    /// `queued.max.request.bytes`, and how much of it is free; `None` without a limit.
    pub request_memory: Option<(usize, usize)>,
    /// The part of the last minute in which the threads for clients did nothing.
    pub network_idle: f64,
    /// The part of the last minute in which they executed no request.
    pub handlers_idle: f64,
    pub process: Process,
}

/// A listener's connections, with those that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerTraffic {
    pub connections: u64,
    pub opened: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub requests: u64,
    pub answers: u64,
    pub logins: u64,
    pub refused_logins: u64,
}

/// The process, as the operating system sees it. `None` is what it does not tell.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Process {
    pub started: Timestamp,
    pub cpu_seconds: Option<f64>,
    pub threads: Option<u64>,
    pub open_files: Option<u64>,
    pub open_files_max: Option<u64>,
    pub virtual_bytes: Option<u64>,
    pub resident_bytes: Option<u64>,
    /// The part of them that is the process's own, and not that of a file.
    pub own_bytes: Option<u64>,
    pub disk_read_bytes: Option<u64>,
    pub disk_written_bytes: Option<u64>,
}

#[derive(Debug, Default)]
pub struct MachineCounts(Mutex<Option<Arc<Machine>>>);

impl MachineCounts {
    pub fn set(&self, machine: Machine) {
        *self.0.lock().expect("no panic while held") = Some(Arc::new(machine));
    }

    pub(crate) fn get(&self) -> Option<Arc<Machine>> {
        self.0.lock().expect("no panic while held").clone()
    }
}
