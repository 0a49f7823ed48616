//! Performs the effects of the raft replica.
//!
//! `raft` sends no message itself. It returns a list of *effects*, such as "store this vote" and "send this response".
//! They are performed strictly in order, so that a vote is on disk before another node learns of it.
//!
//! Only the flush of the log is postponed, so that several events share one fsync. That is safe, because raft does not
//! count records as durable until [`Quorum::flush_if_needed`] has run.

use milena_base::{Now, Offset};
use milena_node_dirs::metadata_log::{write_quorum_state, write_quorum_state_copy};
use milena_raft::{Effect, Fault};
use tracing::{info, warn};

use super::Quorum;
use super::raft_calls::Discovery;
use crate::events::reply::Outbox;

/// The maximum number of distinct quorum notices that are logged.
const NOTICES_MAX: usize = 100;

impl Quorum {
    pub(super) fn execute_effects(
        &mut self,
        effects: Vec<Effect>,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        for effect in effects {
            match effect {
                Effect::Persist(bytes) => self.persist_quorum_state(&bytes)?,
                Effect::Flush => self.needs_flush = true,
                Effect::Send {
                    to,
                    correlation,
                    request,
                } => {
                    let deadline = now.mono + self.raft.request_timeout();
                    // Only ZooKeeper mode has these addresses, which may be newer than raft's own (`raft_calls.rs`).
                    let controllers = self.broker.peers.controllers();
                    let discovery = controllers.as_deref().map(|running| Discovery {
                        node: self.broker.view.node(),
                        running,
                        voters: self.raft.voters(),
                    });
                    let peer = to.id;
                    let calls = &mut self.raft_calls;
                    let address = calls.send(to, correlation, request, deadline, discovery, out);
                    if let Some(address) = address {
                        self.raft.set_bootstrap_address(peer, address);
                    }
                }
                Effect::Respond { token, response } => {
                    self.send_raft_response(token, response, out)
                }
                Effect::Leader(leader) => {
                    let id = leader.leader.map_or(-1, |id| id.0);
                    let role = self.raft.role_name();
                    info!(leader = id, epoch = leader.epoch.0, role, "quorum");
                    self.on_leader(leader, out);
                }
                Effect::Committed { high_watermark } => {
                    self.broker
                        .view
                        .set_kraft_version(self.raft.kraft_version());
                    self.deliver_committed(high_watermark, now, out)?;
                }
                Effect::Active { epoch, .. } => self.activate(epoch, now, out)?,
                Effect::SnapshotLoaded(id) => self.load_snapshot(id, out)?,
                Effect::Lost { from, end } => self.on_records_lost(from, end)?,
                Effect::Notice(text) => self.log_notice_once(text),
                Effect::Stopped => self.finished = true,
            }
        }
        Ok(())
    }

    /// Handles controllers that were restored from an older disk. A node that has already applied the lost records
    /// cannot undo them, so it must restart, as in Apache Kafka.
    fn on_records_lost(&self, from: Offset, end: Offset) -> Result<(), Fault> {
        let last = end - 1;
        let message = format!(
            "the controllers no longer have the metadata records {from} to {last}: their disk is an older copy, and the topics, configurations and offsets of that time are unknown to them"
        );
        if self.next_offset > from {
            return Err(Fault::corrupt(format!(
                "{message}. Start this node again: it will continue with the controllers' metadata"
            )));
        }
        warn!(
            "{message}. This node continues with the controllers' metadata; logs of unknown topics are set aside"
        );
        Ok(())
    }

    /// Logs a notice only once, because it recurs with every retry.
    fn log_notice_once(&mut self, text: String) {
        if self.logged_notices.len() < NOTICES_MAX && !self.logged_notices.contains(&text) {
            warn!("{text}");
            self.logged_notices.insert(text);
        }
    }

    fn persist_quorum_state(&self, bytes: &[u8]) -> Result<(), Fault> {
        let disk = &*self.broker.partitions.dirs.disk;
        // The Kubernetes operator Strimzi deletes `quorum-state` at every start, which would lose the vote. The copy is
        // written first, so that it is never the older file.
        if self.broker.view.runs_under_strimzi() {
            write_quorum_state_copy(disk, &self.dir, bytes)?;
        }
        write_quorum_state(disk, &self.dir, bytes)
    }

    pub(super) fn flush_if_needed(&mut self, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        while self.needs_flush {
            self.needs_flush = false;
            self.events_since_flush = 0;
            let mut effects = Vec::new();
            self.raft.flush(now, &mut effects)?;
            self.execute_effects(effects, now, out)?;
        }
        Ok(())
    }
}
