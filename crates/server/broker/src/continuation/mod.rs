//! Continues the log of a new leader that may have lost records, after the highest offset that remote storage knows.
//!
//! Such a leader would assign those offsets again, and consumers that are further ahead would miss its records. So the
//! metadata mailbox keeps the replica from leading (`metadata/publisher/empty_logs.rs`), and passes it here:
//!
//! 1. It waits in the `queue`, while a `lookup` finds the highest end offset in the backups and the remote segments.
//! 2. Its log continues there (`resumption`).
//! 3. The loss is reported (`loss_reports`), and the metadata mailbox lets the replica lead.
//!
//! | The log | Occurs after | Waits for the store |
//! |---|---|---|
//! | Is *empty* | The loss of a disk | Without a limit |
//! | May be *shorter* | An unclean election, or a crash of the last replica | For 5 seconds, since usually nothing is lost |
//!
//! An empty log keeps its remote segments if it is tiered. If the current *generation*, which is one series of backups,
//! has records of it, the controller first begins a new one. Backups of the emptied log would otherwise replace them.
//!
//! For an example of a shorter log, a replica with the offsets 0 to 79 is elected, and the last backup has a high
//! watermark of 100. If the store responds in time, the log continues at 100, and 80 to 99 are reported as lost.
//! Otherwise it continues at 80 and is *uncompared*: it is left out of the backups, which would replace the 100, until a
//! lookup succeeds. Its lost offsets are then reported as assigned again.
//!
//! The mailbox of tiered storage runs this, because it has the recorded remote segments ([`RemoteLogs`]).

mod lookup;
mod loss_reports;
mod queue;
mod resumption;

use std::sync::Arc;

use milena_base::{Epoch, Instant, Now, TopicIdPartition};
use milena_node_dirs::recovery::Generation;
use milena_tiered::{RemoteLog, RemoteStorage};

use crate::broker::Broker;
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;
use crate::view::tiering_outages::OutageReporter;
use loss_reports::LossCheckpoint;
use queue::Queue;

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
    queue: Queue,
    /// The generation that was last requested. A repeated request must not begin another one.
    proposal: Option<Generation>,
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
            queue: Queue::default(),
            proposal: None,
            broker,
        }
    }

    /// Does all work that is possible now, and returns when to call this again at the latest.
    pub fn run(&mut self, remote: &dyn RemoteLogs, now: Now, out: &mut Outbox) -> Instant {
        let scan_at = self.scan_if_due(remote, now, out);
        self.save_losses_if_due(now);
        scan_at.min(self.loss_checkpoint.due_at)
    }

    fn hosted(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        self.broker.partitions.hosted_for(DirCaller::Tiering, id)
    }
}
