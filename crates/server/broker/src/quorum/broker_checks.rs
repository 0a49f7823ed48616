//! Obtains facts about brokers for the active controller, which cannot contact them itself.
//!
//! A *probe* is a connection attempt that shows whether a broker's process has exited, so that its partitions get new
//! leaders before its session expires (`probes.rs`). A *log end query* shows how many records a replica has, so that
//! the most complete one is elected if none is known to be in sync (`log_ends.rs`). Those modules send the requests,
//! and this one passes their results to the controller.

use milena_base::Now;
use milena_raft::Fault;
use tracing::{info, warn};

use super::Quorum;
use super::probes::ProbeResult;
use crate::events::peers::PeerResponse;
use crate::events::reply::Outbox;

impl Quorum {
    pub(super) fn on_probe_result(&mut self, result: &ProbeResult, now: Now) {
        let broker = result.broker;
        let lost_at = result.disconnected_at;
        if result.connection_refused
            && self.active_epoch.is_some()
            && self.controller.presume_exited(broker, lost_at, now)
        {
            info!(
                broker = broker.0,
                "the broker's listener refuses connections; expiring its session"
            );
        }
    }

    /// Consumes a response to a log end query, and returns any other response.
    pub(super) fn try_handle_log_ends(
        &mut self,
        response: PeerResponse,
        now: Now,
        out: &mut Outbox,
    ) -> Option<PeerResponse> {
        match self.log_ends.on_response(response, now, out) {
            Err(other) => return Some(other),
            Ok(Some((query, log_ends))) => self.controller.on_log_ends(&query, &log_ends, now),
            Ok(None) => {}
        }
        None
    }

    /// Queries brokers for their log end offsets, and runs the elections that were waiting for them.
    pub(super) fn run_log_end_queries(&mut self, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        for query in self.controller.take_log_end_queries() {
            self.log_ends.start(query, now, out);
        }
        if let Some(text) = self.controller.take_notice() {
            warn!("{text}");
        }
        for call in std::mem::take(&mut self.pending_elections) {
            self.on_call(Box::new(call), now, out)?;
        }
        Ok(())
    }
}
