//! Requests that cannot be completed yet, and the state that outlives a request.
//!
//! A fetch waits for records, and a produce for their replication. A thread for each would not scale, so such a request
//! is *parked*: it is stored with a deadline and the events that it *watches*. The thread that causes one of those
//! events *wakes* the request, which means that it runs the request's own check and, if that succeeds, builds the
//! response. Kafka calls this the purgatory.
//!
//! Start with `parked.rs`, the interface of a parked request. `waiters.rs` is the table that holds them, and
//! `wakeups.rs` turns changes of partitions into wake-ups. `sessions/` has the fetch sessions.

pub(crate) mod available;
pub(crate) mod follower_wakeups;
pub(crate) mod offload;
pub(crate) mod parked;
pub(crate) mod producer_ids;
pub(crate) mod sessions;
pub(crate) mod syncs;
mod waiters;
pub(crate) mod wakeups;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use milena_base::{ErrorCode, Prng, TopicIdPartition};
use milena_connection::ProduceBacklog;
use milena_replica::{AppendFailure, Appended};

use crate::events::coordinators::LogEvent;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;
use crate::stripes::Stripes;
use crate::view::topics;
use parked::{Parked, WatchKey};
use producer_ids::ProducerIds;
use sessions::{FetchSessions, PartitionChange};
use waiters::Waiters;
use wakeups::Wakeups;

/// Parked requests, fetch sessions, and producers that wait for an id. Shared by all threads.
pub struct Waiting {
    pub(crate) partitions: Arc<Partitions>,
    waiters: Waiters<WatchKey, dyn Parked>,
    /// When each follower was last asked to send a new fetch. Several followers can share an entry, which only causes
    /// some additional empty responses.
    fetch_now_times: Stripes<AtomicU64>,
    pub produce_backlog: ProduceBacklog,
    pub(crate) sessions: FetchSessions,
    pub(crate) producer_ids: Arc<ProducerIds>,
}

impl Waiting {
    pub(crate) fn new(partitions: Arc<Partitions>, mut prng: Prng) -> Waiting {
        let settings = &partitions.view.settings;
        let full_scan_interval = settings.replica_lag_time_max / 4;
        let replica_fetch_bytes = settings
            .replica_fetch_bytes_max
            .min(settings.replica_fetch_response_bytes_max);
        Waiting {
            produce_backlog: ProduceBacklog::new(replica_fetch_bytes as usize),
            sessions: FetchSessions::new(
                settings.fetch_sessions_max,
                settings.memory_budget.fetch_session_bytes(),
                full_scan_interval,
                prng.fork(),
            ),
            producer_ids: Arc::new(ProducerIds::new(partitions.view.clone())),
            partitions,
            waiters: Waiters::default(),
            fetch_now_times: Stripes::default(),
        }
    }

    /// Completes a leader append: updates metrics, requests its sync and the flush of a closed segment, and wakes
    /// waiting fetches. For a rejected append, returns the error code and message.
    pub(crate) fn on_appended(
        &self,
        hosted: &Hosted,
        appended: Result<Appended, AppendFailure>,
        out: &mut Outbox,
    ) -> Result<Appended, (ErrorCode, String)> {
        let mut wakeups = Wakeups::default();
        let result = self.record_append(hosted, appended, &mut wakeups, out);
        self.wake_all(wakeups, out);
        result
    }

    /// Like [`Waiting::on_appended`], for one of several appends. The caller wakes the waiting requests after the last.
    pub(crate) fn record_append(
        &self,
        hosted: &Hosted,
        appended: Result<Appended, AppendFailure>,
        wakeups: &mut Wakeups,
        out: &mut Outbox,
    ) -> Result<Appended, (ErrorCode, String)> {
        syncs::request_sync(hosted, out);

        match appended {
            Ok(mut appended) => {
                let id = hosted.partition.id;
                let records = (appended.end.0 - appended.first.0) as u64;
                hosted.traffic.record_append(records, appended.bytes);
                if let Some(flush) = appended.rolled.take() {
                    let partition = id;
                    out.post(HousekeepingTask::Flush { partition, flush });
                }

                let change = if appended.high_watermark_moved {
                    PartitionChange::Any
                } else {
                    PartitionChange::LogEnd
                };
                self.record_change(id, change, wakeups);
                Ok(appended)
            }
            Err(error) => {
                let (code, reason) = self.partitions.append_error(error, out);
                hosted.traffic.record_failed_append(code, 0);
                Err((code, reason))
            }
        }
    }

    /// Wakes the requests that wait for a partition's high watermark, and notifies the coordinator that owns the
    /// partition.
    pub(crate) fn on_high_watermark_moved(
        &self,
        id: TopicIdPartition,
        hosted: &Hosted,
        out: &mut Outbox,
    ) {
        self.wake(id, out);
        notify_coordinator(hosted, out);
    }
}

/// Posts a partition's new high watermark to the coordinator that owns the partition, if any.
pub(crate) fn notify_coordinator(hosted: &Hosted, out: &mut Outbox) {
    let shard = hosted.partition.id.partition;
    let topic = hosted.partition.name.topic.as_str();
    let moved = LogEvent::HighWatermark { shard };
    out.actions.extend(topics::coordinator_action(topic, moved));
}
