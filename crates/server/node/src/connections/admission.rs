//! Limits on connections: `max.connections`, `max.connections.per.ip`, and the open files of the process.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_config::{NodeConfig, keys};
use milena_disk::process_open_files;

use crate::connections::host_names::HostNames;
use crate::os::limits::OpenFileBudget;

/// The currently configured limits. All of them are dynamic.
#[derive(Debug)]
pub struct Limits {
    /// `max.connections`. It is `None` for the inter-broker listener if other listeners exist, so that clients cannot
    /// lock out brokers.
    pub total: Option<usize>,
    /// `listener.name.NAME.max.connections`, which defaults to the broker-wide limit.
    pub per_listener: usize,
    /// `max.connections.per.ip`, or the address's entry in `max.connections.per.ip.overrides`.
    pub per_address: usize,
}

impl Limits {
    /// The limits for a connection from `address` to a listener.
    pub fn from_config(
        config: &NodeConfig,
        names: &HostNames,
        address: IpAddr,
        listener: &str,
        is_protected: bool,
    ) -> Limits {
        let total = config.get(keys::MAX_CONNECTIONS).max(0) as usize;
        let listener_value = config.get_at_listener(listener, keys::MAX_CONNECTIONS);
        let per_listener = listener_value.and_then(|text| text.trim().parse().ok());
        let per_address = per_ip_limit(config, |host| match host.parse::<IpAddr>() {
            Ok(ip) => ip == address,
            Err(_) => names.resolves_to(host, address),
        });
        Limits {
            total: (!is_protected).then_some(total),
            per_listener: per_listener.unwrap_or(total),
            per_address,
        }
    }
}

/// The first override whose host matches, or else `max.connections.per.ip`.
pub fn per_ip_limit(config: &NodeConfig, is_match: impl Fn(&str) -> bool) -> usize {
    let mut matching = per_ip_overrides(config).filter(|(host, _)| is_match(host));
    let limit = matching.find_map(|(_, count)| count.parse().ok());
    limit.unwrap_or(config.get(keys::MAX_CONNECTIONS_PER_IP).max(0) as usize)
}

/// The hosts and limits in `max.connections.per.ip.overrides`.
fn per_ip_overrides(config: &NodeConfig) -> impl Iterator<Item = (&str, &str)> {
    let text = config.get(keys::MAX_CONNECTIONS_PER_IP_OVERRIDES);
    let entries = text.split(',');
    entries.filter_map(|entry| {
        let (host, count) = entry.rsplit_once(':')?;
        Some((host.trim().trim_matches(['[', ']']), count.trim()))
    })
}

/// The hosts of `max.connections.per.ip.overrides` that are names, not addresses.
pub fn override_host_names(config: &NodeConfig) -> Vec<String> {
    let hosts = per_ip_overrides(config).map(|(host, _)| host);
    let named = hosts.filter(|host| host.parse::<IpAddr>().is_err());
    named.map(str::to_owned).collect()
}

/// Refused connections stay open briefly. Beyond this many, they are closed immediately.
const REJECTED_CONNECTIONS_MAX: usize = 1000;

/// Why a connection is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdmissionError {
    /// `max.connections.per.ip` is reached: the connection is closed.
    TooManyFromIp,
    /// `max.connections` is reached, or logs have yet to give descriptors back: the connection waits.
    TooManyConnections,
    /// The process has no file descriptors left: the connection is closed.
    TooManyOpenFiles,
    /// The address exceeds its connection rate: the connection is closed after this delay.
    RateExceeded(Duration),
}

#[derive(Default)]
struct ConnectionCounts {
    /// Connections on broker listeners.
    total: usize,
    per_listener: HashMap<usize, usize>,
    per_address: HashMap<IpAddr, usize>,
    /// Connections on controller listeners.
    controller_connections: usize,
    /// Refused connections that are not closed yet.
    rejected: usize,
}

#[derive(Clone)]
pub struct ConnectionAdmission {
    files: OpenFileBudget,
    log_file_count: fn() -> usize,
    counts: Arc<Mutex<ConnectionCounts>>,
}

impl ConnectionAdmission {
    pub fn new(files: OpenFileBudget) -> ConnectionAdmission {
        ConnectionAdmission {
            files,
            log_file_count: || process_open_files().count(),
            counts: Arc::default(),
        }
    }

    fn counts(&self) -> MutexGuard<'_, ConnectionCounts> {
        self.counts.lock().expect("no panic while held")
    }

    /// The number of connections in excess of `max`.
    pub fn excess_connections(&self, max: usize) -> usize {
        self.counts().total.saturating_sub(max)
    }

    /// Fails if no file descriptor is left for another connection. Some are reserved for connections between nodes.
    fn check_files(
        &self,
        counts: &ConnectionCounts,
        is_inter_node: bool,
    ) -> Result<(), AdmissionError> {
        let reserve = if is_inter_node {
            self.files.inter_node_connections
        } else {
            0
        };
        let open = counts.total + counts.controller_connections + counts.rejected;
        let open = open.saturating_sub(reserve);
        if open >= self.files.connections {
            return Err(AdmissionError::TooManyOpenFiles);
        }

        // One large fetch must not lock out all clients.
        let unused = self.files.total.saturating_sub((self.log_file_count)());
        if open >= unused.max(self.files.total / 8) {
            return Err(AdmissionError::TooManyConnections);
        }
        Ok(())
    }

    /// Admits a connection on a controller listener. Only the file limit and the listener's own limit apply, so clients
    /// cannot lock out other nodes.
    pub fn admit_on_controller_listener(
        &self,
        listener: usize,
        max: usize,
    ) -> Result<ConnectionPermit, AdmissionError> {
        let mut counts = self.counts();
        self.check_files(&counts, true)?;
        let per_listener = counts.per_listener.entry(listener).or_default();
        if *per_listener >= max {
            return Err(AdmissionError::TooManyConnections);
        }
        *per_listener += 1;
        counts.controller_connections += 1;
        Ok(self.new_permit(PermitKind::Quorum(listener as u32)))
    }

    /// Counts a refused connection that stays open briefly. Returns `None` if it must be closed now.
    pub fn track_rejected(&self) -> Option<ConnectionPermit> {
        let mut counts = self.counts();
        let has_capacity =
            counts.rejected < REJECTED_CONNECTIONS_MAX && self.check_files(&counts, false).is_ok();
        counts.rejected += usize::from(has_capacity);
        has_capacity.then(|| self.new_permit(PermitKind::Rejected))
    }

    fn new_permit(&self, kind: PermitKind) -> ConnectionPermit {
        process_open_files().add_connection();
        let counts = self.counts.clone();
        ConnectionPermit { counts, kind }
    }

    /// Counts a connection until its permit is dropped.
    pub fn admit(
        &self,
        address: IpAddr,
        listener: usize,
        limits: &Limits,
    ) -> Result<ConnectionPermit, AdmissionError> {
        let mut counts = self.counts();
        let per_address = counts.per_address.get(&address).copied().unwrap_or(0);
        if per_address >= limits.per_address {
            return Err(AdmissionError::TooManyFromIp);
        }
        self.check_files(&counts, limits.total.is_none())?;
        let per_listener = counts.per_listener.get(&listener).copied().unwrap_or(0);
        let is_full = limits.total.is_some_and(|total| counts.total >= total);
        if is_full || per_listener >= limits.per_listener {
            return Err(AdmissionError::TooManyConnections);
        }
        counts.total += 1;
        counts.per_listener.insert(listener, per_listener + 1);
        counts.per_address.insert(address, per_address + 1);
        Ok(self.new_permit(PermitKind::Client(address, listener as u32)))
    }
}

/// Counts as a connection until it is dropped.
pub struct ConnectionPermit {
    counts: Arc<Mutex<ConnectionCounts>>,
    kind: PermitKind,
}

enum PermitKind {
    /// A client's address and listener.
    Client(IpAddr, u32),
    /// A controller's listener.
    Quorum(u32),
    Rejected,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        process_open_files().remove_connection();
        let mut counts = self.counts.lock().expect("no panic while held");
        let (address, listener) = match self.kind {
            PermitKind::Client(address, listener) => (address, listener as usize),
            PermitKind::Quorum(listener) => {
                *counts.per_listener.entry(listener as usize).or_default() -= 1;
                return counts.controller_connections -= 1;
            }
            PermitKind::Rejected => return counts.rejected -= 1,
        };
        counts.total -= 1;
        if let Some(count) = counts.per_listener.get_mut(&listener) {
            *count -= 1;
        }
        if let Some(count) = counts.per_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                counts.per_address.remove(&address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_counted_and_released() {
        let admission = ConnectionAdmission::new(OpenFileBudget::from_limit(None));
        let [client, other] = [[127, 0, 0, 1], [127, 0, 0, 2]].map(IpAddr::from);
        let limits = |total| Limits {
            total,
            per_listener: 4,
            per_address: 2,
        };
        let first = admission.admit(client, 0, &limits(Some(3)));
        let second = admission.admit(client, 0, &limits(Some(3)));
        let rejection = |address, total| admission.admit(address, 0, &limits(total)).err();
        assert_eq!(
            rejection(client, Some(3)),
            Some(AdmissionError::TooManyFromIp)
        );
        let third = admission.admit(other, 0, &limits(Some(3)));
        assert_eq!(
            rejection(other, Some(3)),
            Some(AdmissionError::TooManyConnections)
        );
        assert_eq!(rejection(other, None), None, "a protected listener");
        let fourth = admission.admit(other, 0, &limits(None));
        let last = IpAddr::from([127, 0, 0, 3]);
        assert_eq!(
            rejection(last, None),
            Some(AdmissionError::TooManyConnections),
            "a listener"
        );
        assert!(admission.admit(last, 1, &limits(None)).is_ok(), "another");
        drop((first, fourth));
        assert_eq!(rejection(client, Some(3)), None);
        drop((second, third));
        assert_eq!(admission.counts().total, 0);
        assert!(admission.counts().per_address.is_empty());
    }

    #[test]
    fn a_controller_listener_has_a_separate_limit() {
        let admission = ConnectionAdmission::new(OpenFileBudget::from_limit(None));
        let first = admission.admit_on_controller_listener(1, 1);
        assert!(first.is_ok());
        let rejection = admission.admit_on_controller_listener(1, 1).err();
        assert_eq!(rejection, Some(AdmissionError::TooManyConnections));
        drop(first);
        assert!(admission.admit_on_controller_listener(1, 1).is_ok());
    }

    #[test]
    fn a_connection_within_its_budget_waits_for_the_files_of_logs() {
        let admission = ConnectionAdmission {
            log_file_count: || 440,
            ..ConnectionAdmission::new(OpenFileBudget::from_limit(Some(512)))
        };
        let check = |total| {
            let counts = ConnectionCounts {
                total,
                ..ConnectionCounts::default()
            };
            admission.check_files(&counts, false).err()
        };
        assert_eq!(check(55), None);
        assert_eq!(check(56), Some(AdmissionError::TooManyConnections));
        assert_eq!(check(336), Some(AdmissionError::TooManyOpenFiles));
    }

    #[test]
    fn connections_leave_files_for_logs_and_for_other_nodes() {
        let files = OpenFileBudget {
            connections: 2,
            inter_node_connections: 1,
            ..OpenFileBudget::from_limit(None)
        };
        let admission = ConnectionAdmission::new(files);
        let localhost = IpAddr::from([127, 0, 0, 1]);
        let admit = |total| {
            let limits = Limits {
                total,
                per_listener: usize::MAX,
                per_address: usize::MAX,
            };
            admission.admit(localhost, 0, &limits)
        };
        let _first = admit(Some(usize::MAX));
        let controller = admission.admit_on_controller_listener(1, usize::MAX);
        assert!(controller.is_ok());
        let rejection = admit(Some(usize::MAX)).err();
        assert_eq!(rejection, Some(AdmissionError::TooManyOpenFiles));
        let node = admit(None);
        assert!(node.is_ok(), "between nodes there is one more");
        let rejection = admission.admit_on_controller_listener(1, usize::MAX).err();
        assert_eq!(rejection, Some(AdmissionError::TooManyOpenFiles));
        drop((controller, node));
        assert!(admit(Some(usize::MAX)).is_ok(), "there is room again");
    }
}
