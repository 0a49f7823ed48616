//! Activates and deactivates this node's controller when the quorum's leader changes.
//!
//! Only the controller on the leader may change metadata, and winning the election is not enough: it must start from
//! all records of earlier leaders, so it is activated once raft reports that those are committed. A standby controller
//! keeps no metadata. It receives the *published image*, which is the metadata that this node's requests see, plus the
//! committed records that are not published yet.
//!
//! Each change is also announced to the mailbox that sends this node's own requests to the active controller.

use milena_base::{BrokerId, Epoch, Now, Offset};
use milena_metadata::{Image, Loader};
use milena_node_dirs::metadata_log::replay_batch;
use milena_raft::{Fault, LeaderAndEpoch, walk};

use super::{Quorum, READ_CHUNK_BYTES};
use crate::events::mailbox::Action;
use crate::events::metadata::{ActiveController, ToControllerEvent};
use crate::events::reply::Outbox;

impl Quorum {
    /// Handles a leader change. This node's requests are rerouted, or wait if there is no leader.
    pub(super) fn on_leader(&mut self, leader: LeaderAndEpoch, out: &mut Outbox) {
        let node_id = self.broker.view.node();
        let id = leader.leader.unwrap_or(BrokerId::NONE);
        self.broker.peers.controller_versions.set_active(id);
        self.broker.view.set_active_controller(id);
        if id.0 >= 0 {
            self.broker
                .view
                .counts
                .quorum
                .controller_changes
                .increment();
        }

        let is_still_active =
            self.active_epoch == Some(leader.epoch) && leader.leader == Some(node_id);
        if self.active_epoch.is_some() && !is_still_active {
            self.step_down(leader.leader, out);
        }

        if leader.leader == Some(node_id) {
            // The controller cannot handle requests yet. `activate` announces it once it can.
            return;
        }
        self.last_leader = leader.leader.or(self.last_leader);
        let peer = leader.leader.and_then(|_| self.raft.leader_peer());
        let active = peer.map(|peer| ActiveController {
            node: peer.id,
            host: peer.host,
            port: peer.port,
        });
        out.post(ToControllerEvent::ActiveControllerChanged(active));
    }

    /// Deactivates this node's controller. Requests that await a commit are forwarded to the next controller or
    /// rejected, because only the next leader knows whether their records will be committed.
    pub(super) fn step_down(&mut self, leader: Option<BrokerId>, out: &mut Outbox) {
        self.active_epoch = None;
        self.pending_log_lines.clear();
        self.controller.on_resigned(leader);

        let parked = std::mem::take(&mut self.parked);
        let parked = parked.into_values().flatten().map(|waiting| waiting.call);
        let pending_elections = std::mem::take(&mut self.pending_elections)
            .into_iter()
            .map(Box::new);
        for call in parked.chain(pending_elections) {
            self.broker.security.audit_lost_attempt(&call);
            self.forward(call, out);
        }
    }

    /// Makes this node's controller the active one, starting from the committed metadata.
    pub(super) fn activate(
        &mut self,
        epoch: Epoch,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        self.active_epoch = Some(epoch);
        self.probes.on_activated(self.last_leader.take(), now, out);

        let committed = self.committed_metadata(out)?;
        let image = committed.image().clone();
        self.in_transaction = committed.in_transaction();
        self.begin_epoch(epoch, image, now, out)?;

        // No address is needed, because requests to this node's own controller do not use the network.
        out.post(ToControllerEvent::ActiveControllerChanged(Some(
            ActiveController {
                node: self.broker.view.node(),
                host: String::new(),
                port: 0,
            },
        )));
        Ok(())
    }

    /// Committed metadata up to `next_offset`: the published image plus the later batches in the log.
    fn committed_metadata(&mut self, out: &mut Outbox) -> Result<Loader, Fault> {
        if let Some(loader) = self.committed_loader.take() {
            return Ok(loader);
        }

        let image = Image::clone(&self.broker.view.image());
        let mut offset = image.provenance.offset + 1;
        if offset < self.raft.log().start_offset() {
            let reason = "the published metadata is older than the log";
            out.post(Action::Halt(reason.to_owned()));
            return Err(Fault::corrupt(reason));
        }

        let mut loader = Loader::new(image);
        while offset < self.next_offset {
            let from = offset;
            for batch in walk(self.raft.log().read(offset, READ_CHUNK_BYTES)?) {
                let batch = batch?;
                if batch.last_offset >= self.next_offset {
                    break;
                }
                offset = batch.last_offset + 1;
                replay_batch(&mut loader, &batch)?;
            }
            if offset == from {
                return Err(Fault::corrupt("a committed batch can't be read"));
            }
        }
        Ok(loader)
    }

    /// Drops the second copy of the metadata once the publisher has caught up.
    pub(super) fn drop_committed_metadata_loader(&mut self) {
        if self.is_published_to(self.next_offset) && self.next_offset > Offset::ZERO {
            self.committed_loader = None;
        }
    }
}
