//! Logs the active controller's changes once they are committed.
//!
//! A line has to be built before the records are replayed, while the controller still knows the old state, such as the
//! name of a deleted topic. It is held back until the commit, because a new leader may discard the records.

use milena_base::Offset;
use milena_controller::{Decision, LogLine};
use tracing::{info, warn};

use super::Quorum;
use crate::events::controller_call::ControllerCall;

impl Quorum {
    /// Notes what a decision changes, before its records are replayed.
    pub(super) fn describe_changes(
        &self,
        decision: &Decision,
        call: Option<&ControllerCall>,
    ) -> Vec<LogLine> {
        let mut lines = self.controller.log_lines(&decision.records);
        if let Some(client) = call.and_then(|call| call.client.as_ref()) {
            let principal = client.caller.description();
            let append_principal =
                |line: &mut LogLine| line.text.push_str(&format!(" ({principal})"));
            lines.iter_mut().for_each(append_principal);
        }
        lines
    }

    /// Queues the lines until everything below `end_offset` is committed.
    pub(super) fn log_when_committed(&mut self, lines: Vec<LogLine>, end_offset: Offset) {
        self.pending_log_lines
            .extend(lines.into_iter().map(|line| (end_offset, line)));
    }

    pub(super) fn log_committed_changes(&mut self, committed: Offset) {
        while let Some((_, line)) = self
            .pending_log_lines
            .pop_front_if(|(end_offset, _)| *end_offset <= committed)
        {
            if line.is_warning {
                warn!("{}", line.text)
            } else {
                info!("{}", line.text)
            }
        }
    }
}
