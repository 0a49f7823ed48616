//! Decides where the log of a new leader continues, if it may have lost records that remote storage knows.
//!
//! - `empty_logs` continues a log that its leader has lost, and `shorter_logs` one that has lost its end.
//! - `lookup` reads the store, `resumption` changes the log, and `loss_reports` reports the loss.
//!
//! The mailbox of tiered storage runs this, because it has the recorded remote segments ([`RemoteLogs`]).

mod empty_logs;
mod lookup;
mod loss_reports;
mod resumption;
mod shorter_logs;

use std::sync::Arc;

use milena_base::{Epoch, Instant, Now, TopicIdPartition};
use milena_tiered::{RemoteLog, RemoteStorage};

use crate::broker::Broker;
use crate::events::reply::Outbox;
use crate::events::tiering::EmptyLeader;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;
use crate::view::tiering_outages::OutageReporter;
use empty_logs::EmptyLogs;
use loss_reports::LossCheckpoint;
use shorter_logs::ShorterLogs;

/// What this broker has replayed from `__remote_log_metadata`.
pub(crate) trait RemoteLogs {
    /// Whether this cluster may write to the store. A read-only copy may not.
    fn may_upload(&self) -> bool;

    /// Whether the records that preceded the partition's present role are still being replayed.
    fn is_loading(&self, id: TopicIdPartition) -> bool;

    /// Whether the partition is tiered, and the records that preceded this leader epoch are replayed.
    fn is_loaded_as_leader(&self, id: TopicIdPartition, epoch: Epoch) -> bool;

    fn has_recorded_log(&self, id: TopicIdPartition) -> bool;

    /// The result is empty if the partition has no segments.
    fn recorded_log(&self, id: TopicIdPartition) -> RemoteLog;
}

/// The leaders that wait for the store, and the losses that were found.
pub(crate) struct Continuations {
    broker: Broker,
    storage: Arc<RemoteStorage>,
    outages: OutageReporter,
    loss_checkpoint: LossCheckpoint,
    empty_logs: EmptyLogs,
    shorter_logs: ShorterLogs,
}

impl Continuations {
    pub fn new(broker: Broker, storage: Arc<RemoteStorage>) -> Continuations {
        let dir = broker.view.layers().current().metadata_log_dir().to_owned();
        Continuations {
            storage,
            outages: OutageReporter::new(broker.view.clone()),
            loss_checkpoint: LossCheckpoint::new(
                dir.join(loss_reports::CHECKPOINT_FILE_NAME),
                &broker.view.settings.cluster_id,
            ),
            empty_logs: EmptyLogs::default(),
            shorter_logs: ShorterLogs::default(),
            broker,
        }
    }

    pub fn add_empty_log(&mut self, leader: EmptyLeader) {
        self.empty_logs.add(leader);
    }

    pub fn add_shorter_log(&mut self, leader: EmptyLeader, now: Instant) {
        self.shorter_logs.add(leader, now);
    }

    /// Does all work that is possible now, and returns when to call this again at the latest.
    pub fn run(&mut self, remote: &dyn RemoteLogs, now: Now, out: &mut Outbox) -> Instant {
        self.look_up_empty_logs(remote, now.mono, out);
        self.continue_shorter_logs(remote, now, out);
        self.save_losses_if_due(now);

        // Times that have passed belong to logs that wait for an event.
        let retries = self.empty_logs.retry_times().filter(|at| *at > now.mono);
        let times = retries.chain(self.shorter_logs.deadline());
        times.fold(self.loss_checkpoint.due_at, Instant::min)
    }

    fn hosted(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        self.broker.partitions.hosted_for(DirCaller::Tiering, id)
    }
}
