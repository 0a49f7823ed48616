//! The wait of a node that has just started, until its peers reach it.
//!
//! A replaced container keeps its host name and gets a new address, but DNS caches return the old one for a while. Nodes
//! therefore probe a peer after it has registered, and that peer is not ready until all have done so.

use std::time::Duration;

use milena_base::Instant;

/// An address can stay for 30 seconds in the DNS cache of Kubernetes, and for another 30 in a JVM.
pub const PEER_WAIT_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub enum PeerWait {
    /// A broker's time begins with the first review, because it accepts no connections while it is fenced.
    NotStarted,
    Waiting {
        deadline: Instant,
        missing: Vec<i32>,
    },
    /// It has ended, or the node does not need it.
    #[default]
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitChange {
    /// Other peers are missing than before.
    Missing,
    Reached {
        has_waited: bool,
    },
    Expired,
}

impl PeerWait {
    pub fn starting_at(now: Instant) -> PeerWait {
        PeerWait::Waiting {
            deadline: now + PEER_WAIT_MAX,
            missing: Vec::new(),
        }
    }

    pub fn is_over(&self) -> bool {
        matches!(self, PeerWait::Over)
    }

    pub fn has_time_left(&self, now: Instant) -> bool {
        matches!(self, PeerWait::Waiting { deadline, .. } if now < *deadline)
    }

    /// Ends the wait if its time is up, and returns the peers that were missing at the last review.
    pub fn expire(&mut self, now: Instant) -> Option<Vec<i32>> {
        let missing = match self {
            PeerWait::Waiting { deadline, missing } if now >= *deadline => std::mem::take(missing),
            _ => return None,
        };
        *self = PeerWait::Over;
        Some(missing)
    }

    /// `peers` have not reached this node yet. A wait that is over never resumes.
    pub fn review(&mut self, peers: &[i32], now: Instant) -> Option<WaitChange> {
        if matches!(self, PeerWait::NotStarted) {
            *self = PeerWait::starting_at(now);
        }
        let PeerWait::Waiting { deadline, missing } = self else {
            return None;
        };
        let previous = std::mem::replace(missing, peers.to_vec());
        let end = if peers.is_empty() {
            WaitChange::Reached {
                has_waited: !previous.is_empty(),
            }
        } else if now >= *deadline {
            WaitChange::Expired
        } else {
            return (previous != peers).then_some(WaitChange::Missing);
        };
        *self = PeerWait::Over;
        Some(end)
    }
}
