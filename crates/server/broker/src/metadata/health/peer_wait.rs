//! Finds out when the peers of a broker that has just started can reach it.
//!
//! A replaced container keeps its host name and gets a new address, but DNS caches return the old one for a while. Each
//! broker therefore probes the others after they have registered, and lists in its heartbeats those that it has not
//! reached. The controller returns to the new broker the peers that are still missing. Until there are none, or for at
//! most a minute, that broker is not ready and is not a preferred leader.
//!
//! A broker that advertises an IP address or `localhost` does not depend on DNS, so none of this applies to it.

use std::time::Duration;

use milena_base::{Instant, Now};
use milena_protocol::BrokerHeartbeatResponse;
use tracing::{info, warn};

use crate::view::View;

/// Twice the time for which Kubernetes caches an address by default.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct PeerWait {
    /// When this broker stops waiting for its peers. The time begins when it is unfenced.
    deadline: Option<Instant>,
    /// The peers that were last logged as awaited.
    logged_peers: Vec<i32>,
}

impl PeerWait {
    /// Returns `None` if this broker does not depend on DNS.
    pub fn begin(view: &View) -> Option<PeerWait> {
        view.is_reached_through_dns().then(PeerWait::default)
    }

    pub fn is_unfenced(&self) -> bool {
        self.deadline.is_some()
    }

    /// Handles a heartbeat response without an error, and returns whether the wait is over.
    pub fn ends_with(&mut self, response: &BrokerHeartbeatResponse, now: Now) -> bool {
        if response.is_fenced {
            return false;
        }
        let peers = &response.awaited_peers;
        let is_expired = now.mono >= *self.deadline.get_or_insert(now.mono + WAIT_MAX);
        if peers.is_empty() {
            if !self.logged_peers.is_empty() {
                info!("all other brokers reach this one");
            }
        } else if is_expired {
            warn!(
                "brokers {peers:?} have not reached this broker for a minute, and it no longer waits for them: check \
                 that they resolve its advertised host name to its address"
            );
        } else {
            if *peers != self.logged_peers {
                info!(
                    "waiting up to a minute for brokers {peers:?} to reach this one by its host name"
                );
                self.logged_peers.clone_from(peers);
            }
            return false;
        }
        true
    }
}
