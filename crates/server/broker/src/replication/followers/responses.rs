//! Applies a leader's responses on a follower: appends, truncates, or restarts the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Now, Offset, TopicIdPartition};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchResponse, ListOffsetsResponse, Records, Str};
use milena_records::check_replicated;
use milena_replica::fetcher::{
    ActionOutcome, FetchPosition, Fetcher, FollowerAction, LeaderOffset, OutOfRangeAction,
    PartitionResult, RequestOutcome,
};
use milena_replica::{AppendFailure, Divergence, Truncation};
use tracing::{info, warn};

use super::remote_start::skips_uploaded;
use super::retry::EarlyRetry;
use crate::broker::Broker;
use crate::events::peers::CallError;
use crate::events::reply::Outbox;
use crate::events::upkeep::HousekeepingTask;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;
use crate::partitions::recovery_points::LoweredRecoveryPoints;

/// Applies a fetch response. `reached` receives the partitions that reached the leader's high watermark, with the
/// leader epoch.
pub(super) fn on_fetched(
    broker: &Broker,
    fetcher: &mut Fetcher,
    retry: &mut EarlyRetry,
    result: Result<FetchResponse, CallError>,
    now: Now,
    out: &mut Outbox,
    mut reached: impl FnMut(TopicIdPartition, Epoch),
) {
    let response = match result {
        Ok(response) => response,
        Err(_) => return fetcher.fetched(RequestOutcome::Lost, now.mono),
    };
    let error = code(response.error_code);
    if !error.is_none() {
        return fetcher.fetched(RequestOutcome::Rejected(error), now.mono);
    }
    let session_id = response.session_id;
    fetcher.fetched(RequestOutcome::Responded { session_id }, now.mono);
    let mut lowered = LoweredRecoveryPoints::default();
    for topic in response.responses {
        for data in topic.partitions {
            let id = TopicIdPartition::new(topic.topic_id, data.partition_index);
            let early_retry = retry.after(code(data.error_code), now.mono);
            let settled = on_partition(broker, fetcher, id, data, now, out, &mut lowered);
            if let Some(due) = early_retry {
                fetcher.shorten_pause(id, due);
            }
            if let Some((leader_epoch, ActionOutcome::Done { lag: ..=0 })) = settled {
                reached(id, leader_epoch);
            }
        }
    }
    broker.partitions.write_lowered(&lowered, out);
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

fn on_partition(
    broker: &Broker,
    fetcher: &mut Fetcher,
    id: TopicIdPartition,
    data: PartitionData,
    now: Now,
    out: &mut Outbox,
    lowered: &mut LoweredRecoveryPoints,
) -> Option<(Epoch, ActionOutcome)> {
    let diverges = data.diverging_epoch.end_offset >= 0;
    let result = PartitionResult {
        error: code(data.error_code),
        divergence: diverges.then_some(Divergence {
            epoch: Epoch(data.diverging_epoch.epoch),
            end_offset: Offset(data.diverging_epoch.end_offset),
        }),
    };
    let verdict = fetcher.on_partition_result(id, result, now.mono);
    let hosted = broker.partitions.hosted(id)?;
    let begun = broker.partitions.begin_unless_silent(&hosted);
    let (leader_epoch, settled) = match verdict {
        FollowerAction::Nothing => return None,
        FollowerAction::Append { leader_epoch, .. }
        | FollowerAction::Truncate {
            position: FetchPosition { leader_epoch, .. },
            ..
        }
        | FollowerAction::TruncateToHighWatermark {
            position: FetchPosition { leader_epoch, .. },
        } if begun.is_none() => (leader_epoch, ActionOutcome::Retry),
        FollowerAction::Append {
            leader_epoch,
            fetched_from,
        } => {
            let copied = FetchedPartition {
                broker,
                hosted: &hosted,
                id,
                leader_epoch,
                fetched_from,
            };
            (leader_epoch, copied.append(data, now, out))
        }
        FollowerAction::Truncate {
            position,
            divergence,
        } => {
            let partition = &hosted.partition;
            let done = lowered.by(&hosted, || {
                partition.truncate_to_divergence(position, divergence, now)
            });
            let reason = "truncated to the offset where the leader's log diverges";
            truncated(broker, &hosted, position, done, reason, out)
        }
        FollowerAction::TruncateToHighWatermark { position } => {
            let partition = &hosted.partition;
            let done = lowered.by(&hosted, || {
                partition.truncate_to_high_watermark(position, now)
            });
            let reason = "fetching old-format records above the high watermark again";
            truncated(broker, &hosted, position, done, reason, out)
        }
    };
    fetcher.on_action_done(id, leader_epoch, settled, now.mono);
    Some((leader_epoch, settled))
}

/// Logs what a truncation removed.
fn truncated(
    broker: &Broker,
    hosted: &Hosted,
    position: FetchPosition,
    done: Result<Truncation, AppendFailure>,
    reason: &str,
    out: &mut Outbox,
) -> (Epoch, ActionOutcome) {
    let leader_epoch = position.leader_epoch;
    let end = done.as_ref().map_or(position.offset, |done| done.log_end);
    if end < position.offset {
        let (name, removed) = (&hosted.partition.name, position.offset.0 - end.0);
        info!(partition = %name, end = end.0, removed, epoch = leader_epoch.0, "{reason}");
    }
    let settled = settle(&broker.partitions, hosted, done.map(|_| 1), out);
    (leader_epoch, settled)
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
    fn append(&self, data: PartitionData, now: Now, out: &mut Outbox) -> ActionOutcome {
        let bytes = match data.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => Bytes::new(),
        };
        self.broker
            .partitions
            .throttles
            .note_copied(self.hosted, bytes.len(), now);
        let copied_bytes = bytes.len() as u64;
        let batches = match check_replicated(bytes) {
            Ok(batches) => batches,
            Err(reason) => {
                let name = &self.hosted.partition.name;
                warn!(partition = %name, "rejected the leader's response: {reason}");
                return ActionOutcome::Retry;
            }
        };
        self.hosted.traffic.replicated_in.add(copied_bytes);
        let high_watermark = Offset(data.high_watermark);
        let partitions = &self.broker.partitions;
        let appended = partitions.append_or_reclaim(self.id, self.hosted, now, || {
            self.hosted.partition.append_as_follower(
                self.leader_epoch,
                self.fetched_from,
                &batches,
                high_watermark,
                Offset(data.log_start_offset),
                now,
            )
        });
        let appended = appended.and_then(|mut done| {
            if let Some(flush) = done.flush.take() {
                self.hosted.partition.make_durable(&flush, now)?;
            }
            Ok(done)
        });
        let lag = appended.map(|done| {
            if let Some(flush) = done.rolled {
                let partition = self.id;
                out.post(HousekeepingTask::Flush { partition, flush });
            }
            if done.high_watermark_moved {
                self.broker
                    .waiting
                    .high_watermark_moved(self.id, self.hosted, out);
            }
            let lag = high_watermark.0 - done.log_end.0;
            self.hosted.set_lag(lag);
            lag
        });
        settle(&self.broker.partitions, self.hosted, lag, out)
    }
}

/// Updates the fetcher after a rejected append or a disk failure.
pub(super) fn settle(
    partitions: &Partitions,
    hosted: &Hosted,
    done: Result<i64, AppendFailure>,
    out: &mut Outbox,
) -> ActionOutcome {
    match done {
        Ok(lag) => ActionOutcome::Done { lag },
        // Either the role changed and the publisher will report it shortly, or the log changed after the request was
        // sent.
        Err(AppendFailure::Rejected(
            ErrorCode::FencedLeaderEpoch | ErrorCode::OffsetOutOfRange,
            _,
        )) => ActionOutcome::Retry,
        Err(AppendFailure::Rejected(code, reason)) => {
            let name = &hosted.partition.name;
            warn!(partition = %name, "failed to append the leader's records: {} {reason}", code.name());
            ActionOutcome::Retry
        }
        Err(AppendFailure::Fault(fault)) => {
            let may_pass = fault.may_pass();
            partitions.on_fault(fault, out);
            if may_pass {
                ActionOutcome::Retry
            } else {
                ActionOutcome::Failed
            }
        }
    }
}

/// Handles a ListOffsets response for partitions whose fetch offset is out of range.
pub(super) fn on_offsets(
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
    let mut lowered = LoweredRecoveryPoints::default();
    let mut offsets = BTreeMap::new();
    for topic in &response.topics {
        for data in &topic.partitions {
            let found = match code(data.error_code) {
                ErrorCode::None => Ok(Offset(data.offset)),
                code => Err(code),
            };
            offsets.insert((topic.name.clone(), data.partition_index), found);
        }
    }
    for (id, epoch, which) in requested {
        let Some(hosted) = broker.partitions.hosted(*id) else {
            continue;
        };
        let key = (Str::copy(&hosted.partition.name.topic), id.partition);
        let missing = Err(ErrorCode::UnknownTopicOrPartition);
        let result = offsets.get(&key).copied().unwrap_or(missing);
        let found = fetcher.on_leader_offset(*id, (*epoch, *which), result, now.mono);
        let done = lowered.by(&hosted, || {
            restart(&broker.partitions, &hosted, found, now, out)
        });
        if let Some(settled) = done {
            fetcher.on_action_done(*id, *epoch, settled, now.mono);
            let has_restarted = matches!(
                (found, settled),
                (
                    OutOfRangeAction::RestartAt { .. },
                    ActionOutcome::Done { .. }
                )
            );
            if has_restarted && skips_uploaded(&broker.view, &hosted) {
                fetcher.suspend(*id, FetchPosition::of(&hosted.partition.reader(), *epoch));
            }
        }
    }
    broker.partitions.write_lowered(&lowered, out);
}

fn restart(
    partitions: &Partitions,
    hosted: &Hosted,
    found: OutOfRangeAction,
    now: Now,
    out: &mut Outbox,
) -> Option<ActionOutcome> {
    let partition = &hosted.partition;
    let name = &partition.name;
    let done = match found {
        OutOfRangeAction::Nothing => return None,
        OutOfRangeAction::TruncateTo { position, offset } => {
            let before = position.offset;
            let done = partition.truncate_to(position, offset, now);
            if done.is_ok() {
                warn!(partition = %name, end = offset.0, removed = before.0 - offset.0, "the leader's log ends before this one: truncated to its end");
            }
            done
        }
        OutOfRangeAction::RestartAt { position, offset } => {
            let done = partition.restart_at(position, offset, now);
            if done.is_ok() {
                info!(partition = %name, start = offset.0, "the leader's log starts after this one ends: restarted at its start offset");
            }
            done
        }
    };
    Some(settle(partitions, hosted, done.map(|()| 1), out))
}
