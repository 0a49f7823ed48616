//! Runs the work that is due at a deadline.
//!
//! `raft` and `controller` read no clock. They return their next deadlines, and the mailbox receives a *tick* at the
//! earliest one. Raft runs first, because it may end this node's leadership, after which the controller must not
//! append. The flush runs last, so that one fsync covers all records of the tick.

use milena_base::Now;
use milena_controller::QuorumFacts;
use milena_raft::{Event, Fault};

use super::Quorum;
use crate::events::reply::Outbox;

impl Quorum {
    /// Runs the timers of raft and of the active controller, and then any pending flush.
    pub(super) fn on_tick(&mut self, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        let mut effects = Vec::new();
        self.raft.step(Event::Tick, now, &mut effects)?;
        self.execute_effects(effects, now, out)?;

        let is_full = self.broker.partitions.dirs.is_full_at(&self.dir);
        // The controller writes NoOp records only if it has followers. On a full disk, they would use up the reserve.
        let facts = QuorumFacts {
            has_followers: self.raft.has_followers(now) && !is_full,
            has_successors: self.raft.has_successors(now),
        };
        if self.resume_at.is_some_and(|deadline| deadline <= now.mono) {
            self.resume_after_disk_full(now, out)?;
        }
        while self.active_epoch.is_some()
            && self.resume_at.is_none()
            && let Some(decision) = self.controller.tick(facts, now)
        {
            if decision.resigns {
                self.resign_as_sick(now, out)?;
            } else {
                self.append(decision, None, now, out)?;
            }
        }

        if self.active_epoch.is_some() {
            self.run_log_end_queries(now, out)?;
        }

        // Probe the brokers whose heartbeats have stopped, to find out whether they have exited.
        if self.active_epoch.is_some() {
            let node_id = self.broker.view.node();
            let silent_brokers = self.controller.silent_brokers(now).into_iter();
            silent_brokers
                .filter(|id| *id != node_id)
                .for_each(|id| self.probes.send(id, now, out));
        }

        if self.stop_at.is_some_and(|deadline| deadline <= now.mono) {
            self.finished = true;
        }
        self.flush_if_needed(now, out)
    }
}
