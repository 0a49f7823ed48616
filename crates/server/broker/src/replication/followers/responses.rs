//! Applies a leader's responses on a follower: appends, truncates, or restarts the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Now, Offset, TopicIdPartition};
use milena_log::{EpochEntry, LossFile};
use milena_protocol::fetch_response::{EpochStart, PartitionData};
use milena_protocol::{FetchResponse, ListOffsetsResponse, Records, Str};
use milena_records::check_replicated;
use milena_replica::fetcher::{
    ActionOutcome, FetchPosition, Fetcher, FollowerAction, LeaderOffset, OutOfRangeAction,
    PartitionResult, RequestOutcome,
};
use milena_replica::{AppendFailure, CopySource, Divergence, Truncation};
use tracing::{info, warn};

use super::remote_start::skips_uploaded_records;
use super::retry::EarlyRetry;
use crate::broker::Broker;
use crate::events::maintenance::HousekeepingTask;
use crate::events::peers::CallError;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::condition::Defect;
use crate::partitions::hosted::Hosted;
use crate::partitions::io_health::IoGuard;
use crate::partitions::truncations::LoweredCheckpoints;
use crate::waiting::syncs::request_sync;

/// Applies a fetch response. `on_caught_up` receives the partitions that reached the leader's high watermark, with the
/// leader epoch.
pub(super) fn on_fetched(
    broker: &Broker,
    fetcher: &mut Fetcher,
    retry: &mut EarlyRetry,
    result: Result<FetchResponse, CallError>,
    now: Now,
    out: &mut Outbox,
    mut on_caught_up: impl FnMut(TopicIdPartition, Epoch),
) {
    let response = match result {
        Ok(response) => response,
        Err(_) => return fetcher.on_fetch_done(RequestOutcome::Lost, now.mono),
    };
    let error = error_code(response.error_code);
    if !error.is_none() {
        return fetcher.on_fetch_done(RequestOutcome::Rejected(error), now.mono);
    }
    let session_id = response.session_id;
    fetcher.on_fetch_done(RequestOutcome::Responded { session_id }, now.mono);
    let mut lowered = LoweredCheckpoints::default();
    for topic in response.responses {
        for data in topic.partitions {
            let id = TopicIdPartition::new(topic.topic_id, data.partition_index);
            let early_retry = retry.on_error(error_code(data.error_code), now.mono);
            let outcome = on_partition_data(broker, fetcher, id, data, now, out, &mut lowered);
            if let Some(retry_at) = early_retry {
                fetcher.shorten_pause(id, retry_at);
            }
            if let Some((leader_epoch, ActionOutcome::Done { lag: ..=0 })) = outcome {
                on_caught_up(id, leader_epoch);
            }
        }
    }
    broker.partitions.write_lowered_checkpoints(&lowered, out);
}

fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

fn on_partition_data(
    broker: &Broker,
    fetcher: &mut Fetcher,
    id: TopicIdPartition,
    data: PartitionData,
    now: Now,
    out: &mut Outbox,
    lowered: &mut LoweredCheckpoints,
) -> Option<(Epoch, ActionOutcome)> {
    let has_divergence = data.diverging_epoch.end_offset >= 0;
    let result = PartitionResult {
        error: error_code(data.error_code),
        divergence: has_divergence.then_some(Divergence {
            epoch: Epoch(data.diverging_epoch.epoch),
            end_offset: Offset(data.diverging_epoch.end_offset),
        }),
    };
    let action = fetcher.on_partition_result(id, result, now.mono);
    let hosted = broker.partitions.hosted(id)?;
    let io_guard = begin_io_for(&broker.partitions, &hosted, action);
    let (leader_epoch, outcome) = match action {
        FollowerAction::Nothing => return None,
        FollowerAction::Append { leader_epoch, .. }
        | FollowerAction::Truncate {
            position: FetchPosition { leader_epoch, .. },
            ..
        }
        | FollowerAction::TruncateToHighWatermark {
            position: FetchPosition { leader_epoch, .. },
        } if io_guard.is_none() => (leader_epoch, ActionOutcome::Retry),
        FollowerAction::Append {
            leader_epoch,
            fetched_from,
        } => {
            let fetched = FetchedPartition {
                broker,
                hosted: &hosted,
                id,
                leader_epoch,
                fetched_from,
            };
            (leader_epoch, fetched.append(data, now, out))
        }
        FollowerAction::Truncate {
            position,
            divergence,
        } => {
            let (result, reason) = lowered.track_truncation(&hosted, || {
                truncate(broker, &hosted, position, divergence, &data, now)
            });
            on_truncated(broker, &hosted, position, result, reason, out)
        }
        FollowerAction::TruncateToHighWatermark { position } => {
            let partition = &hosted.partition;
            let result = lowered.track_truncation(&hosted, || {
                partition.truncate_to_high_watermark(position, now)
            });
            let reason = "fetching old-format records above the high watermark again";
            on_truncated(broker, &hosted, position, result, reason, out)
        }
    };
    fetcher.on_action_done(id, leader_epoch, outcome, now.mono);
    Some((leader_epoch, outcome))
}

/// Returns `None` if the action has to wait for the disk. A hanging sync does not delay an append, but it defers a change
/// of the role.
fn begin_io_for<'a>(
    partitions: &'a Partitions,
    hosted: &Hosted,
    action: FollowerAction,
) -> Option<IoGuard<'a>> {
    let epoch = hosted.partition.role().leader_epoch;
    match action {
        FollowerAction::Append { leader_epoch, .. }
            if leader_epoch == epoch && !partitions.blocks_appends(hosted) =>
        {
            Some(partitions.begin_io(hosted))
        }
        _ => partitions.begin_io_unless_stalled(hosted),
    }
}

/// Obeys a diverging epoch. Also returns the reason for the log.
fn truncate(
    broker: &Broker,
    hosted: &Hosted,
    position: FetchPosition,
    divergence: Divergence,
    data: &PartitionData,
    now: Now,
) -> (Result<Truncation, AppendFailure>, &'static str) {
    let start = Offset(data.log_start_offset);
    if data.purge_offset >= 0 {
        let reason = "copying the log again, because the leader has removed tombstones or transaction markers that \
                      this replica may lack";
        (copy_again(broker, hosted, position, start, now), reason)
    } else {
        let reason = "truncated to the offset where the leader's log diverges";
        let partition = &hosted.partition;
        match partition.truncate_to_divergence(position, divergence, start, now) {
            Err(AppendFailure::Rejected(ErrorCode::CorruptMessage, _))
                if !is_electable(broker, hosted) =>
            {
                record_loss(broker, hosted, position);
                let reason = "truncated to the start of a damaged segment, in which the leader's log diverges";
                (
                    partition.truncate_before_damage(position, divergence, now),
                    reason,
                )
            }
            result => (result, reason),
        }
    }
}

/// Whether an election may rely on this replica to have all committed records.
fn is_electable(broker: &Broker, hosted: &Hosted) -> bool {
    let id = hosted.partition.id;
    let image = broker.view.image();
    image
        .topics
        .partition(id.topic_id, id.partition)
        .is_none_or(|it| {
            [&it.isr, &it.elr, &it.last_known_elr]
                .iter()
                .any(|list| list.contains(&broker.view.node()))
        })
}

/// Precedes the removal of committed records. Until the replica is in sync, it then serves no consumer, and an election
/// prefers the others.
fn record_loss(broker: &Broker, hosted: &Hosted, position: FetchPosition) {
    if hosted.partition.role().leader_epoch == position.leader_epoch {
        hosted.condition.set(Defect::LostRecords, true);
        broker
            .partitions
            .write_loss_file(hosted, LossFile::RecordsLost);
    }
}

/// Empties the log of a follower that is below its leader's purge offset.
fn copy_again(
    broker: &Broker,
    hosted: &Hosted,
    position: FetchPosition,
    leader_log_start: Offset,
    now: Now,
) -> Result<Truncation, AppendFailure> {
    record_loss(broker, hosted, position);
    hosted
        .partition
        .copy_again(position, leader_log_start, now)?;
    Ok(Truncation {
        log_end: leader_log_start,
        complete: true,
    })
}

/// Logs what a truncation removed, and wakes the fetches whose offsets may now be out of range.
fn on_truncated(
    broker: &Broker,
    hosted: &Hosted,
    position: FetchPosition,
    result: Result<Truncation, AppendFailure>,
    reason: &str,
    out: &mut Outbox,
) -> (Epoch, ActionOutcome) {
    let leader_epoch = position.leader_epoch;
    let end = result
        .as_ref()
        .map_or(position.offset, |result| result.log_end);
    if end < position.offset {
        let name = &hosted.partition.name;
        let removed = position.offset.0 - end.0;
        info!(partition = %name, end = end.0, removed, epoch = leader_epoch.0, "{reason}");
        broker.waiting.wake(hosted.partition.id, out);
    }
    let outcome = to_action_outcome(&broker.partitions, hosted, result.map(|_| 1), out);
    (leader_epoch, outcome)
}

/// One partition's data from a fetch response.
struct FetchedPartition<'a> {
    broker: &'a Broker,
    hosted: &'a Hosted,
    id: TopicIdPartition,
    leader_epoch: Epoch,
    fetched_from: Offset,
}

impl FetchedPartition<'_> {
    /// Passes on the leader epochs that the batches of a compacted log may not show.
    fn expect_epochs(&self, starts: &[EpochStart]) {
        if starts.is_empty() {
            return;
        }
        let epochs = starts.iter().map(|start| EpochEntry {
            epoch: Epoch(start.epoch),
            start_offset: Offset(start.start_offset),
        });
        self.hosted
            .partition
            .with_log(|log| log.expect_epochs(epochs.collect()));
    }

    fn append(&self, data: PartitionData, now: Now, out: &mut Outbox) -> ActionOutcome {
        let bytes = match data.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => Bytes::new(),
        };
        self.broker
            .partitions
            .throttles
            .record_fetched(self.hosted, bytes.len(), now);
        let fetched_bytes = bytes.len() as u64;
        let batches = match check_replicated(bytes) {
            Ok(batches) => batches,
            Err(reason) => {
                let name = &self.hosted.partition.name;
                warn!(partition = %name, "rejected the leader's response: {reason}");
                return ActionOutcome::Retry;
            }
        };
        self.hosted.traffic.replicated_in.add(fetched_bytes);
        self.expect_epochs(&data.epoch_starts);
        let high_watermark = Offset(data.high_watermark);
        let partitions = &self.broker.partitions;
        let log_start = self.hosted.partition.reader().log_start();
        let source = CopySource {
            purge_offset: (data.purge_offset >= 0).then_some(Offset(data.purge_offset)),
            log_start: Offset(data.log_start_offset),
            high_watermark,
        };
        let appended = partitions.append_or_reclaim(self.id, self.hosted, now, || {
            let partition = &self.hosted.partition;
            partition.adopt_purge_offset(self.leader_epoch, &batches, source, now)?;
            partition.append_as_follower(
                self.leader_epoch,
                self.fetched_from,
                &batches,
                high_watermark,
                source.log_start,
                now,
            )
        });
        request_sync(self.hosted, out);
        let has_new_start = self.hosted.partition.reader().log_start() > log_start;
        let lag = appended.map(|result| {
            if let Some(flush) = result.rolled {
                let partition = self.id;
                out.post(HousekeepingTask::Flush { partition, flush });
            }
            if result.high_watermark_moved {
                self.broker
                    .waiting
                    .on_high_watermark_moved(self.id, self.hosted, out);
            } else if has_new_start {
                self.broker.waiting.wake(self.id, out);
            }
            let lag = high_watermark.0 - result.log_end.0;
            self.hosted.set_lag(lag);
            if lag <= 0 && self.hosted.has_lost_records() {
                partitions.on_copy_complete(self.id, out);
            }
            lag
        });
        to_action_outcome(&self.broker.partitions, self.hosted, lag, out)
    }
}

/// Updates the fetcher after a rejected append or a disk failure.
pub(super) fn to_action_outcome(
    partitions: &Partitions,
    hosted: &Hosted,
    result: Result<i64, AppendFailure>,
    out: &mut Outbox,
) -> ActionOutcome {
    match result {
        Ok(lag) => ActionOutcome::Done { lag },
        // Either the role changed and the publisher will report it shortly, or the log changed after the request was
        // sent.
        Err(AppendFailure::Rejected(
            ErrorCode::FencedLeaderEpoch
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::OffsetOutOfRange,
            _,
        )) => ActionOutcome::Retry,
        Err(AppendFailure::Rejected(code, reason)) => {
            let name = &hosted.partition.name;
            warn!(partition = %name, "failed to append the leader's records: {} {reason}", code.name());
            ActionOutcome::Retry
        }
        Err(AppendFailure::Fault(fault)) => {
            let is_transient = fault.is_transient();
            partitions.on_fault(fault, out);
            if is_transient {
                ActionOutcome::Retry
            } else {
                ActionOutcome::Failed
            }
        }
    }
}

/// Handles a ListOffsets response for partitions whose fetch offset is out of range.
pub(super) fn on_list_offsets(
    broker: &Broker,
    fetcher: &mut Fetcher,
    requested: &[(TopicIdPartition, Epoch, LeaderOffset)],
    result: Result<ListOffsetsResponse, CallError>,
    now: Now,
    out: &mut Outbox,
) {
    fetcher.on_offsets_done(result.is_ok(), now.mono);
    let Ok(response) = result else {
        return;
    };
    let mut lowered = LoweredCheckpoints::default();
    let mut offsets = BTreeMap::new();
    for topic in &response.topics {
        for data in &topic.partitions {
            let action = match error_code(data.error_code) {
                ErrorCode::None => Ok(Offset(data.offset)),
                code => Err(code),
            };
            offsets.insert((topic.name.clone(), data.partition_index), action);
        }
    }
    for (id, epoch, kind) in requested {
        let Some(hosted) = broker.partitions.hosted(*id) else {
            continue;
        };
        let key = (Str::copy(&hosted.partition.name.topic), id.partition);
        let missing = Err(ErrorCode::UnknownTopicOrPartition);
        let result = offsets.get(&key).copied().unwrap_or(missing);
        let action = fetcher.on_leader_offset(*id, (*epoch, *kind), result, now.mono);
        let result = lowered.track_truncation(&hosted, || {
            handle_out_of_range(&broker.partitions, &hosted, action, now, out)
        });
        if let Some(outcome) = result {
            fetcher.on_action_done(*id, *epoch, outcome, now.mono);
            broker.waiting.wake(*id, out);
            let has_restarted = matches!(
                (action, outcome),
                (
                    OutOfRangeAction::RestartAt { .. },
                    ActionOutcome::Done { .. }
                )
            );
            if has_restarted && skips_uploaded_records(&broker.view, &hosted) {
                fetcher.suspend(
                    *id,
                    FetchPosition::from_log(&hosted.partition.reader(), *epoch),
                );
            }
        }
    }
    broker.partitions.write_lowered_checkpoints(&lowered, out);
}

fn handle_out_of_range(
    partitions: &Partitions,
    hosted: &Hosted,
    action: OutOfRangeAction,
    now: Now,
    out: &mut Outbox,
) -> Option<ActionOutcome> {
    let partition = &hosted.partition;
    let name = &partition.name;
    let result = match action {
        OutOfRangeAction::Nothing => return None,
        OutOfRangeAction::TruncateTo { position, offset } => {
            let before = position.offset;
            let result = partition.truncate_to(position, offset, now);
            if result.is_ok() {
                warn!(partition = %name, end = offset.0, removed = before.0 - offset.0, "the leader's log ends before this one: truncated to its end");
            }
            result
        }
        OutOfRangeAction::RestartAt { position, offset } => {
            let result = partition.restart_at(position, offset, now);
            if result.is_ok() {
                info!(partition = %name, start = offset.0, "the leader's log starts after this one ends: restarted at its start offset");
            }
            result
        }
    };
    Some(to_action_outcome(
        partitions,
        hosted,
        result.map(|()| 1),
        out,
    ))
}
