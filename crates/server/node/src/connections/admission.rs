//! Limits on connections: `max.connections`, `max.connections.per.ip`, and the open files of the process.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_config::NodeConfig;

use crate::connections::host_names::HostNames;
use crate::os::limits::OpenFiles;

/// The currently configured limits. All of them are dynamic.
#[derive(Debug)]
pub struct Limits {
    /// `max.connections`. It is `None` for the inter-broker listener if other listeners exist, so that clients cannot
    /// lock out brokers.
    pub total: Option<usize>,
    /// `listener.name.NAME.max.connections`, which defaults to the broker-wide limit.
    pub of_listener: usize,
    /// `max.connections.per.ip`, or the address's entry in `max.connections.per.ip.overrides`.
    pub of_address: usize,
}

impl Limits {
    /// The limits for a connection from `address` to a listener.
    pub fn of(
        config: &NodeConfig,
        names: &HostNames,
        address: IpAddr,
        listener: &str,
        is_protected: bool,
    ) -> Limits {
        let total = config.int("max.connections").max(0) as usize;
        let at_listener = config.at_listener(listener, "max.connections");
        let of_listener = at_listener.and_then(|text| text.trim().parse().ok());
        let own = overrides(config).find_map(|(host, count)| {
            let is_its_own = match host.parse::<IpAddr>() {
                Ok(ip) => ip == address,
                Err(_) => names.has(host, address),
            };
            is_its_own.then(|| count.parse().ok())?
        });
        let of_address = own.unwrap_or(config.int("max.connections.per.ip").max(0) as usize);
        Limits {
            total: (!is_protected).then_some(total),
            of_listener: of_listener.unwrap_or(total),
            of_address,
        }
    }
}

/// The hosts and limits in `max.connections.per.ip.overrides`.
fn overrides(config: &NodeConfig) -> impl Iterator<Item = (&str, &str)> {
    let text = config.text("max.connections.per.ip.overrides");
    let entries = text.unwrap_or("").split(',');
    entries.filter_map(|entry| {
        let (host, count) = entry.rsplit_once(':')?;
        Some((host.trim().trim_matches(['[', ']']), count.trim()))
    })
}

/// The hosts of `max.connections.per.ip.overrides` that are names, not addresses.
pub fn named_hosts(config: &NodeConfig) -> Vec<String> {
    let hosts = overrides(config).map(|(host, _)| host);
    let named = hosts.filter(|host| host.parse::<IpAddr>().is_err());
    named.map(str::to_owned).collect()
}

/// Refused connections stay open briefly. Beyond this many, they are closed immediately.
const REJECTED_MAX: usize = 1000;

/// Why a connection is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdmissionError {
    /// `max.connections.per.ip` is reached: the connection is closed.
    Address,
    /// `max.connections` is reached: the connection waits until another one closes.
    Total,
    /// The process has no file descriptors left: the connection is closed.
    Files,
    /// The address exceeds its connection rate: the connection is closed after this delay.
    Rate(Duration),
}

#[derive(Default)]
struct Counts {
    /// Connections on broker listeners.
    total: usize,
    of_listener: HashMap<usize, usize>,
    of_address: HashMap<IpAddr, usize>,
    /// Connections on controller listeners.
    of_quorum: usize,
    /// Refused connections that are not closed yet.
    refused: usize,
}

/// Counts connections.
#[derive(Clone)]
pub struct Admission {
    files: OpenFiles,
    counts: Arc<Mutex<Counts>>,
}

impl Admission {
    pub fn new(files: OpenFiles) -> Admission {
        Admission {
            files,
            counts: Arc::default(),
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no panic while held")
    }

    /// The number of connections in excess of `max`.
    pub fn beyond(&self, max: usize) -> usize {
        self.counts().total.saturating_sub(max)
    }

    /// Whether no file descriptor is left for another connection. Some are reserved for connections between nodes.
    fn lacks_files(&self, counts: &Counts, is_between_nodes: bool) -> bool {
        let more = if is_between_nodes {
            self.files.nodes
        } else {
            0
        };
        counts.total + counts.of_quorum + counts.refused
            >= self.files.connections.saturating_add(more)
    }

    /// Admits a connection on a controller listener. Only the file limit and the listener's own limit apply, so clients
    /// cannot lock out other nodes.
    pub fn admit_to_quorum(&self, listener: usize, max: usize) -> Result<Ticket, AdmissionError> {
        let mut counts = self.counts();
        if self.lacks_files(&counts, true) {
            return Err(AdmissionError::Files);
        }
        let of_listener = counts.of_listener.entry(listener).or_default();
        if *of_listener >= max {
            return Err(AdmissionError::Total);
        }
        *of_listener += 1;
        counts.of_quorum += 1;
        Ok(self.ticket(TicketKind::Quorum(listener)))
    }

    /// Counts a refused connection that stays open briefly. Returns `None` if it must be closed now.
    pub fn refuse(&self) -> Option<Ticket> {
        let mut counts = self.counts();
        let has_capacity = counts.refused < REJECTED_MAX && !self.lacks_files(&counts, false);
        counts.refused += usize::from(has_capacity);
        has_capacity.then(|| self.ticket(TicketKind::Refused))
    }

    fn ticket(&self, of: TicketKind) -> Ticket {
        let admission = self.clone();
        Ticket { admission, of }
    }

    /// Counts a connection until its ticket is dropped.
    pub fn admit(
        &self,
        address: IpAddr,
        listener: usize,
        limits: &Limits,
    ) -> Result<Ticket, AdmissionError> {
        let mut counts = self.counts();
        let of_address = counts.of_address.get(&address).copied().unwrap_or(0);
        if of_address >= limits.of_address {
            return Err(AdmissionError::Address);
        }
        if self.lacks_files(&counts, limits.total.is_none()) {
            return Err(AdmissionError::Files);
        }
        let of_listener = counts.of_listener.get(&listener).copied().unwrap_or(0);
        let is_full = limits.total.is_some_and(|total| counts.total >= total);
        if is_full || of_listener >= limits.of_listener {
            return Err(AdmissionError::Total);
        }
        counts.total += 1;
        counts.of_listener.insert(listener, of_listener + 1);
        counts.of_address.insert(address, of_address + 1);
        Ok(self.ticket(TicketKind::Client(address, listener)))
    }
}

/// Counts as a connection until it is dropped.
pub struct Ticket {
    admission: Admission,
    of: TicketKind,
}

enum TicketKind {
    /// A client's address and listener.
    Client(IpAddr, usize),
    /// A controller's listener.
    Quorum(usize),
    Refused,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut counts = self.admission.counts();
        let (address, listener) = match self.of {
            TicketKind::Client(address, listener) => (address, listener),
            TicketKind::Quorum(listener) => {
                *counts.of_listener.entry(listener).or_default() -= 1;
                return counts.of_quorum -= 1;
            }
            TicketKind::Refused => return counts.refused -= 1,
        };
        counts.total -= 1;
        if let Some(count) = counts.of_listener.get_mut(&listener) {
            *count -= 1;
        }
        if let Some(count) = counts.of_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                counts.of_address.remove(&address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_counted_and_released() {
        let admission = Admission::new(OpenFiles::of(None));
        let [one, other] = [[127, 0, 0, 1], [127, 0, 0, 2]].map(IpAddr::from);
        let limits = |total| Limits {
            total,
            of_listener: 4,
            of_address: 2,
        };
        let first = admission.admit(one, 0, &limits(Some(3)));
        let second = admission.admit(one, 0, &limits(Some(3)));
        let refused = |address, total| admission.admit(address, 0, &limits(total)).err();
        assert_eq!(refused(one, Some(3)), Some(AdmissionError::Address));
        let third = admission.admit(other, 0, &limits(Some(3)));
        assert_eq!(refused(other, Some(3)), Some(AdmissionError::Total));
        assert_eq!(refused(other, None), None, "a protected listener");
        let fourth = admission.admit(other, 0, &limits(None));
        let last = IpAddr::from([127, 0, 0, 3]);
        assert_eq!(refused(last, None), Some(AdmissionError::Total), "a listener");
        assert!(admission.admit(last, 1, &limits(None)).is_ok(), "another");
        drop((first, fourth));
        assert_eq!(refused(one, Some(3)), None);
        drop((second, third));
        assert_eq!(admission.counts().total, 0);
        assert!(admission.counts().of_address.is_empty());
    }

    #[test]
    fn a_controller_listener_has_a_separate_limit() {
        let admission = Admission::new(OpenFiles::of(None));
        let first = admission.admit_to_quorum(1, 1);
        assert!(first.is_ok());
        let refused = admission.admit_to_quorum(1, 1).err();
        assert_eq!(refused, Some(AdmissionError::Total));
        drop(first);
        assert!(admission.admit_to_quorum(1, 1).is_ok());
    }

    #[test]
    fn connections_leave_files_for_logs_and_for_other_nodes() {
        let files = OpenFiles {
            logs: 0,
            connections: 2,
            nodes: 1,
        };
        let admission = Admission::new(files);
        let here = IpAddr::from([127, 0, 0, 1]);
        let admit = |total| {
            let limits = Limits {
                total,
                of_listener: usize::MAX,
                of_address: usize::MAX,
            };
            admission.admit(here, 0, &limits)
        };
        let _first = admit(Some(usize::MAX));
        let controller = admission.admit_to_quorum(1, usize::MAX);
        assert!(controller.is_ok());
        let refused = admit(Some(usize::MAX)).err();
        assert_eq!(refused, Some(AdmissionError::Files));
        let node = admit(None);
        assert!(node.is_ok(), "between nodes there is one more");
        let refused = admission.admit_to_quorum(1, usize::MAX).err();
        assert_eq!(refused, Some(AdmissionError::Files));
        drop((controller, node));
        assert!(admit(Some(usize::MAX)).is_ok(), "there is room again");
    }
}
