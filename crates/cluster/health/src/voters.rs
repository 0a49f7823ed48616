//! The probes that show a controller that has just started that this node reaches it by its host name.
//!
//! Nodes connect only to the active controller, so another voter's stale address would first show in an election.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Uuid};

use crate::peers::{Probe, ProbeKind};

const BACKOFF: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub struct Voters {
    /// The incarnation that each voter had when its probe was sent.
    in_flight: BTreeMap<BrokerId, Uuid>,
    reached: BTreeMap<BrokerId, Uuid>,
    retry_at: Option<Instant>,
}

impl Voters {
    pub fn deadline(&self) -> Instant {
        self.retry_at.unwrap_or(Instant::NEVER)
    }

    /// Returns a probe for each registered voter whose incarnation was not reached, unless a backoff is running.
    pub fn unreached(
        &mut self,
        voters: impl IntoIterator<Item = (BrokerId, Uuid)>,
        now: Instant,
    ) -> Vec<Probe> {
        if self.retry_at.is_some_and(|at| now < at) {
            return Vec::new();
        }
        self.retry_at = None;
        let mut probes = Vec::new();
        for (id, incarnation) in voters {
            if self.reached.get(&id) == Some(&incarnation) || self.in_flight.contains_key(&id) {
                continue;
            }
            self.in_flight.insert(id, incarnation);
            probes.push(Probe {
                broker: id,
                epoch: id.0.into(),
                kind: ProbeKind::Voter,
            });
        }
        probes
    }

    pub fn on_probed(&mut self, voter: BrokerId, is_reached: bool, now: Instant) {
        if let Some(incarnation) = self.in_flight.remove(&voter).filter(|_| is_reached) {
            self.reached.insert(voter, incarnation);
        }
        // Even after a success, the voter may have registered again meanwhile.
        self.retry_at.get_or_insert(now + BACKOFF);
    }
}
