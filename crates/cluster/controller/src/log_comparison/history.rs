//! Remembers when each broker was last heard from, and with which disk it returned.
//!
//! The metadata shows only the current registration of a broker. An election also needs to know for how long a broker
//! has been down or starting, and whether its disk was replaced. The active controller learns both from registrations
//! and heartbeats. It knows nothing about the time before its own election, so all timeouts begin again there.

use std::collections::BTreeSet;

use milena_base::{BrokerId, Instant, Uuid, reached};
use milena_metadata::Broker;
use milena_protocol::BrokerRegistrationRequest;

use super::{LogComparison, REPLICA_TIMEOUT};

/// Whether a broker restarted with the disk that it had before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DiskState {
    /// The broker registered before this controller was elected, or its last clean stop was not confirmed.
    #[default]
    Unknown,
    Same,
    /// The disk is an older copy, or empty.
    Replaced,
}

#[derive(Clone, Debug, Default)]
pub(super) struct BrokerHistory {
    /// The time of the last registration or heartbeat.
    pub last_request: Instant,
    /// Whether that request left the broker fenced or stopping.
    is_starting: bool,
    /// The time of the last heartbeat that left the broker active.
    pub last_active: Instant,
    /// The time since which the broker has been starting, or has been active.
    pub state_since: Instant,
    /// The earliest time of the next query. It is [`Instant::NEVER`] while a query is in flight.
    pub query_at: Instant,
    disk: DiskState,
    /// Log directories that the broker did not have before.
    new_directories: BTreeSet<Uuid>,
}

impl BrokerHistory {
    pub fn beginning_at(now: Instant) -> BrokerHistory {
        BrokerHistory {
            last_request: now,
            last_active: now,
            state_since: now,
            ..BrokerHistory::default()
        }
    }

    /// The state of the disk that has this log directory.
    pub fn disk_state(&self, directory: Option<Uuid>) -> DiskState {
        if directory.is_some_and(|id| self.new_directories.contains(&id)) {
            DiskState::Replaced
        } else {
            self.disk
        }
    }
}

impl LogComparison {
    /// Records a registration or a heartbeat. `is_active` is the state of the broker after that request.
    ///
    /// Restarts in quick succession count as one start, so that a broker that keeps crashing during its recovery
    /// cannot delay an election forever.
    pub fn on_request(&mut self, broker: BrokerId, is_active: bool, now: Instant) {
        let history = self.brokers.entry(broker).or_default();
        let is_starting = !is_active;
        let has_returned = is_starting && history.last_request + REPLICA_TIMEOUT <= now;
        if has_returned || is_starting != history.is_starting {
            history.state_since = now;
        }
        history.is_starting = is_starting;
        history.last_request = now;
        if is_active {
            history.last_active = now;
        }
    }

    /// Records the registration of a restarted broker. A replaced disk is remembered until the broker is in the ISR of
    /// some partition.
    pub fn on_registration(
        &mut self,
        request: &BrokerRegistrationRequest,
        before: Option<&Broker>,
        is_clean: bool,
        is_in_sync: bool,
    ) {
        let history = self.brokers.entry(BrokerId(request.broker_id)).or_default();
        let previous = before.map_or(&[][..], |broker| &broker.directories[..]);
        let is_new = |id: &&Uuid| {
            let still_new = history.new_directories.contains(*id) && !is_in_sync;
            still_new || !previous.is_empty() && !previous.contains(*id)
        };
        history.new_directories = request.log_dirs.iter().filter(is_new).copied().collect();

        // A clean shutdown with another epoch than the registered one shows that the disk is an older copy.
        let was_shutting_down = before.is_some_and(|broker| broker.in_controlled_shutdown);
        history.disk = match history.disk {
            _ if is_clean => DiskState::Same,
            DiskState::Replaced if !is_in_sync => DiskState::Replaced,
            _ if before.is_some() && request.previous_broker_epoch > 0 => DiskState::Replaced,
            _ if was_shutting_down => DiskState::Unknown,
            _ => DiskState::Same,
        };
        if history.disk == DiskState::Replaced || !history.new_directories.is_empty() {
            reached("a broker came back with another disk");
        }
    }
}
