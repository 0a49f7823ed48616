//! Starts followers from remote storage, if the leader no longer has their next record on its disk (KIP-405).
//!
//! 1. ListOffsets returns the leader's local start offset and its leader epoch. With KIP-1023, an empty follower
//!    requests the first offset that is not uploaded instead.
//! 2. OffsetForLeaderEpoch shows whether the record before that offset belongs to an earlier epoch.
//! 3. The leader epochs and the producer snapshot of the remote segment with that record are downloaded.
//! 4. The log is emptied, and continues after that segment.
//!
//! After any failure, the partition is fetched again after a backoff, and the leader's response starts over.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use milena_base::list_offsets::{EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD};
use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, TopicIdPartition};
use milena_config::keys;
use milena_log::RemoteState;
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use milena_protocol::{ListOffsetsRequest, OffsetForLeaderEpochRequest, Str};
use milena_replica::fetcher::{ActionOutcome, FetchPosition, Fetcher};
use tracing::info;

use super::responses::to_action_outcome;
use crate::broker::Broker;
use crate::events::peers::PeerResponse;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;
use crate::remote_reads::pieces::RemoteReadError;
use crate::remote_reads::spawn::spawn;
use crate::remote_reads::state::download_state_after;
use crate::view::View;

/// The maximum number of concurrent downloads of one fetcher.
const DOWNLOADS_MAX: usize = 16;
/// How often running downloads are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The next step of a partition.
enum RemoteStartStep {
    /// Request the offset with this ListOffsets timestamp.
    QueryOffset(i64),
    /// Request the epoch of the record before this offset, which has this epoch.
    QueryEpoch(Offset, Epoch),
    /// Find the segment with this record.
    FindSegment(Offset, Epoch),
    Download(Arc<OnceLock<Result<RemoteState, RemoteReadError>>>),
    /// Fetch again after a backoff.
    Retry,
}

struct RemoteStart {
    hosted: Arc<Hosted>,
    position: FetchPosition,
    step: RemoteStartStep,
    /// Whether the request in flight includes this partition.
    is_requested: bool,
}

/// A request to the leader.
pub(super) enum RemoteStartRequest {
    Offsets(ListOffsetsRequest),
    Epochs(OffsetForLeaderEpochRequest),
}

/// The suspended partitions of one fetcher.
#[derive(Default)]
pub(super) struct RemoteStarts {
    starts: BTreeMap<TopicIdPartition, RemoteStart>,
    /// The call id of the request in flight, and whether it is a ListOffsets request.
    in_flight: Option<(u64, bool)>,
    poll_at: Option<Instant>,
}

/// Whether this follower skips all uploaded records (KIP-1023).
pub(super) fn skips_uploaded_records(view: &View, hosted: &Hosted) -> bool {
    let log = hosted.partition.reader();
    log.is_tiered()
        && log.log_end() == log.log_start()
        && view
            .layers()
            .current()
            .get(keys::FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE)
}

impl RemoteStarts {
    pub fn deadline(&self) -> Instant {
        self.poll_at.unwrap_or(Instant::NEVER)
    }

    /// Performs the steps that need no response from the leader.
    pub fn run_local_steps(
        &mut self,
        broker: &Broker,
        fetcher: &mut Fetcher,
        now: Now,
        out: &mut Outbox,
    ) {
        for (id, position) in fetcher.take_suspended() {
            let Some(hosted) = broker.partitions.hosted(id) else {
                fetcher.on_action_done(id, position.leader_epoch, ActionOutcome::Retry, now.mono);
                continue;
            };
            let timestamp = if skips_uploaded_records(&broker.view, &hosted) {
                EARLIEST_PENDING_UPLOAD
            } else {
                EARLIEST_LOCAL
            };
            let step = RemoteStartStep::QueryOffset(timestamp);
            self.starts.insert(
                id,
                RemoteStart {
                    hosted,
                    position,
                    step,
                    is_requested: false,
                },
            );
        }
        self.starts.retain(|id, start| {
            if !fetcher.is_suspended(*id, start.position) {
                return false;
            }
            let outcome = start.try_finish(broker, now, out);
            if let Some(outcome) = outcome {
                fetcher.on_action_done(*id, start.position.leader_epoch, outcome, now.mono);
            }
            outcome.is_none()
        });
        let mut downloads = self
            .starts
            .values()
            .filter(|start| matches!(start.step, RemoteStartStep::Download(_)))
            .count();
        for start in self.starts.values_mut() {
            if let RemoteStartStep::FindSegment(offset, epoch) = start.step
                && downloads < DOWNLOADS_MAX
            {
                start.download(broker, offset, epoch, out);
                downloads += 1;
            }
        }
        self.poll_at = (downloads > 0).then(|| now.mono + POLL_INTERVAL);
    }

    /// The next request, which the caller sends with this call id.
    pub fn next_request(&mut self, view: &View, call_id: u64) -> Option<RemoteStartRequest> {
        if self.in_flight.is_some() || self.starts.is_empty() {
            return None;
        }
        let mut offsets = BTreeMap::<Str, Vec<_>>::new();
        let mut epochs = BTreeMap::<Str, Vec<_>>::new();
        let needs_epochs = self
            .starts
            .values()
            .any(|start| matches!(start.step, RemoteStartStep::QueryEpoch(..)));
        for (id, start) in &mut self.starts {
            let topic = start.topic();
            let current_leader_epoch = start.position.leader_epoch.0;
            match start.step {
                RemoteStartStep::QueryEpoch(_, epoch) => {
                    epochs
                        .entry(topic)
                        .or_default()
                        .push(OffsetForLeaderPartition {
                            partition: id.partition,
                            current_leader_epoch,
                            leader_epoch: epoch.0 - 1,
                        })
                }
                RemoteStartStep::QueryOffset(timestamp) if !needs_epochs => offsets
                    .entry(topic)
                    .or_default()
                    .push(ListOffsetsPartition {
                        partition_index: id.partition,
                        current_leader_epoch,
                        timestamp,
                    }),
                _ => continue,
            }
            start.is_requested = true;
        }
        if !needs_epochs && offsets.is_empty() {
            return None;
        }
        self.in_flight = Some((call_id, !needs_epochs));
        let replica_id = view.node().0;
        Some(if needs_epochs {
            let topics = epochs
                .into_iter()
                .map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions });
            RemoteStartRequest::Epochs(OffsetForLeaderEpochRequest {
                replica_id,
                topics: topics.collect(),
            })
        } else {
            RemoteStartRequest::Offsets(ListOffsetsRequest::for_replica(replica_id, offsets))
        })
    }

    pub fn is_awaiting(&self, call_id: u64) -> bool {
        self.in_flight
            .is_some_and(|(in_flight_call_id, _)| in_flight_call_id == call_id)
    }

    /// Applies the response to the request in flight.
    pub fn on_response(&mut self, response: PeerResponse) {
        let mut found = BTreeMap::new();
        let mut add_result = |topic: &Str, partition, code, offset: i64, epoch: i32| {
            if code == ErrorCode::None.code() && offset >= 0 && epoch >= 0 {
                found.insert((topic.clone(), partition), (Offset(offset), Epoch(epoch)));
            }
        };
        if self
            .in_flight
            .take()
            .is_some_and(|(_, is_list_offsets)| is_list_offsets)
        {
            for topic in response
                .decode::<ListOffsetsRequest>()
                .unwrap_or_default()
                .topics
            {
                for p in &topic.partitions {
                    add_result(
                        &topic.name,
                        p.partition_index,
                        p.error_code,
                        p.offset,
                        p.leader_epoch,
                    );
                }
            }
        } else {
            for topic in response
                .decode::<OffsetForLeaderEpochRequest>()
                .unwrap_or_default()
                .topics
            {
                for p in &topic.partitions {
                    add_result(
                        &topic.topic,
                        p.partition,
                        p.error_code,
                        p.end_offset,
                        p.leader_epoch,
                    );
                }
            }
        }
        for (id, start) in &mut self.starts {
            if std::mem::take(&mut start.is_requested) {
                let found = found.get(&(start.topic(), id.partition)).copied();
                start.step = next_step(&start.step, start.position.offset, found);
            }
        }
    }
}

/// The step after a response with this offset and epoch, for a follower whose log ends at `log_end`.
fn next_step(
    step: &RemoteStartStep,
    log_end: Offset,
    found: Option<(Offset, Epoch)>,
) -> RemoteStartStep {
    match (step, found) {
        // The leader does not support KIP-1023, or knows of no uploads to skip.
        (RemoteStartStep::QueryOffset(EARLIEST_PENDING_UPLOAD), _)
            if found.is_none_or(|(offset, _)| offset <= log_end) =>
        {
            RemoteStartStep::QueryOffset(EARLIEST_LOCAL)
        }
        (RemoteStartStep::QueryOffset(_), Some((offset, _))) if offset <= log_end => {
            RemoteStartStep::Retry
        }
        (RemoteStartStep::QueryOffset(_), Some((offset, epoch))) if epoch == Epoch::ZERO => {
            RemoteStartStep::FindSegment(offset - 1, epoch)
        }
        (RemoteStartStep::QueryOffset(_), Some((offset, epoch))) => {
            RemoteStartStep::QueryEpoch(offset, epoch)
        }
        (RemoteStartStep::QueryEpoch(offset, epoch), Some((earlier_end, earlier_epoch))) => {
            RemoteStartStep::FindSegment(
                *offset - 1,
                if earlier_end >= *offset {
                    earlier_epoch
                } else {
                    *epoch
                },
            )
        }
        _ => RemoteStartStep::Retry,
    }
}

impl RemoteStart {
    fn topic(&self) -> Str {
        Str::copy(&self.hosted.partition.name.topic)
    }

    fn download(&mut self, broker: &Broker, offset: Offset, epoch: Epoch, out: &mut Outbox) {
        self.hosted.traffic.aux_state_builds.increment();
        let work = download_state_after(
            broker.remote.clone(),
            self.hosted.partition.id,
            epoch,
            offset,
        );
        let result = Arc::new(OnceLock::new());
        self.step = RemoteStartStep::Download(result.clone());
        spawn(
            self.hosted.dir(),
            work,
            move |state, _, _| drop(result.set(state)),
            out,
        );
    }

    /// Installs a finished download. Returns the outcome for the fetcher, or `None` while the start is in progress.
    fn try_finish(&self, broker: &Broker, now: Now, out: &mut Outbox) -> Option<ActionOutcome> {
        let hosted = &*self.hosted;
        let state = match &self.step {
            RemoteStartStep::Retry => return Some(ActionOutcome::Retry),
            RemoteStartStep::Download(result) => result.get()?,
            _ => return None,
        };
        let state = match state {
            Ok(state) => state,
            Err(error) => {
                hosted.traffic.failed_aux_state_builds.increment();
                broker.remote_reads.log_failure(
                    hosted,
                    "start the follower from remote storage",
                    error,
                    now,
                );
                return Some(ActionOutcome::Retry);
            }
        };
        // The local log must be tiered before it gets a remote part. This broker's metadata may lag behind the leader's.
        let io_guard = broker.partitions.begin_io_unless_stalled(hosted);
        if io_guard.is_none() || !hosted.partition.reader().is_tiered() {
            return Some(ActionOutcome::Retry);
        }
        let result = hosted
            .partition
            .start_after_remote(self.position, state, now);
        if result.is_ok() {
            info!(partition = %hosted.partition.name, local_start = state.end.0, "started the follower from remote storage");
        }
        Some(to_action_outcome(
            &broker.partitions,
            hosted,
            result.map(|()| 1),
            out,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step_after(step: RemoteStartStep, found: Option<(i64, i32)>) -> RemoteStartStep {
        next_step(
            &step,
            Offset(10),
            found.map(|(offset, epoch)| (Offset(offset), Epoch(epoch))),
        )
    }

    #[test]
    fn the_record_before_the_local_start_may_have_an_earlier_epoch() {
        let epoch_step =
            || step_after(RemoteStartStep::QueryOffset(EARLIEST_LOCAL), Some((100, 5)));
        assert!(matches!(
            step_after(epoch_step(), Some((100, 3))),
            RemoteStartStep::FindSegment(Offset(99), Epoch(3))
        ));
        assert!(matches!(
            step_after(epoch_step(), Some((99, 3))),
            RemoteStartStep::FindSegment(Offset(99), Epoch(5))
        ));
        assert!(matches!(
            step_after(epoch_step(), None),
            RemoteStartStep::Retry
        ));
    }

    #[test]
    fn an_unknown_pending_upload_falls_back_to_the_local_start() {
        let pending = || RemoteStartStep::QueryOffset(EARLIEST_PENDING_UPLOAD);
        assert!(matches!(
            step_after(pending(), None),
            RemoteStartStep::QueryOffset(EARLIEST_LOCAL)
        ));
        assert!(matches!(
            step_after(pending(), Some((10, 0))),
            RemoteStartStep::QueryOffset(EARLIEST_LOCAL)
        ));
        assert!(matches!(
            step_after(RemoteStartStep::QueryOffset(EARLIEST_LOCAL), Some((10, 0))),
            RemoteStartStep::Retry
        ));
        assert!(matches!(
            step_after(pending(), Some((11, 0))),
            RemoteStartStep::FindSegment(Offset(10), Epoch(0))
        ));
    }
}
