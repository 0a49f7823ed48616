//! Moves the end of a log past its lost offsets, durably.

use std::sync::Arc;

use milena_backup::continuation::{Cause, Loss};
use milena_backup::topic_configs::is_mirror;
use milena_base::{Epoch, ErrorCode, Now, Offset, reached};
use milena_log::{Log, RemoteState};
use milena_records::{ControlType, ValidBatch, marker_batch};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{AppendFailure, Partition};
use tracing::warn;

use super::Continuations;
use super::queue::EpochStart;
use crate::events::reply::Outbox;
use crate::events::tiering::ResumePoint;
use crate::partitions::Partitions;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;

impl Continuations {
    pub(super) fn resume_lost_log(
        &mut self,
        hosted: &Arc<Hosted>,
        epoch: Epoch,
        point: ResumePoint,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), String> {
        if point.end == Offset::ZERO {
            return Ok(());
        }
        let loss = Loss {
            cause: Cause::LostLog,
            surviving: point.log_start..point.remote.as_ref().map_or(point.log_start, |it| it.end),
            known_end: point.end,
            is_mirror: is_mirror(&self.broker.view.image(), &hosted.partition.name.topic),
        };
        let remote = point.remote;
        let resumption = Resumption {
            epoch,
            loss,
            remote,
        };
        self.resume(hosted, resumption, now, out)
    }

    /// If this fails, the offsets up to `known_end` are reported as assigned again.
    pub(super) fn resume_shorter_log(
        &mut self,
        hosted: &Arc<Hosted>,
        start: EpochStart,
        known_end: Offset,
        now: Now,
        out: &mut Outbox,
    ) {
        let partition = &hosted.partition;
        let name = &partition.name;
        let loss = Loss {
            cause: Cause::UncleanLeader,
            surviving: partition.reader().log_start()..start.log_end,
            known_end,
            is_mirror: is_mirror(&self.broker.view.image(), &name.topic),
        };
        let resumption = Resumption {
            epoch: start.epoch,
            loss,
            remote: None,
        };
        if let Err(reason) = self.resume(hosted, resumption, now, out) {
            warn!(
                "{name} cannot continue after its lost offsets, so they may be assigned again: {reason}"
            );
            let circumstance = "could not continue after it";
            self.report_reused_offsets(partition.id, start, known_end, circumstance, now);
        }
    }

    /// Continues the log of a replica that waits to lead, and reports its loss.
    fn resume(
        &mut self,
        hosted: &Arc<Hosted>,
        resumption: Resumption,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let loss = resumption.loss.clone();
        let partitions = &self.broker.partitions;
        let resumed = partitions.call_on_replica(
            DirCaller::Tiering,
            hosted,
            out,
            move |partitions, hosted, out| {
                continue_durably(partitions, hosted, &resumption, now, out)
            },
        );
        resumed.ok_or("its log directory does not respond")??;
        self.report_loss(&hosted.partition, &loss, now);
        Ok(())
    }
}

/// A loss, and the leader epoch in which its log continues.
struct Resumption {
    epoch: Epoch,
    loss: Loss,
    /// The state after the last remote segment, if only those have survived.
    remote: Option<RemoteState>,
}

fn continue_durably(
    partitions: &Partitions,
    hosted: &Hosted,
    resumption: &Resumption,
    now: Now,
    out: &mut Outbox,
) -> Result<(), String> {
    // The new first segment has to be durable before the log is no longer in doubt.
    let sync = |()| match hosted.partition.with_log(Log::sync_file_names) {
        Some(synced) => synced.map_err(AppendFailure::Fault),
        None => Err(AppendFailure::Rejected(
            ErrorCode::NotLeaderOrFollower,
            String::new(),
        )),
    };
    match continue_log(&hosted.partition, resumption, now).and_then(sync) {
        Ok(()) => reached("an empty leader continues after the offsets in remote storage"),
        Err(AppendFailure::Rejected(code, reason)) => {
            return Err(format!("{} {reason}", code.name()));
        }
        Err(AppendFailure::Fault(fault)) => {
            let reason = fault.to_string();
            partitions.on_fault(fault, out);
            return Err(reason);
        }
    }
    Ok(())
}

/// Each step is skipped if an earlier attempt has completed it.
fn continue_log(
    partition: &Partition,
    resumption: &Resumption,
    now: Now,
) -> Result<(), AppendFailure> {
    let Resumption {
        epoch,
        loss,
        remote,
    } = resumption;
    let continuation = loss.continuation();
    let is_lost = loss.cause == Cause::LostLog;
    let position = FetchPosition::from_log(&partition.reader(), *epoch);

    // If no record has survived, the log simply starts at the next offset.
    if is_lost && continuation.log_start == continuation.next {
        if position.offset < continuation.next {
            partition.restart_at(position, continuation.next, now)?;
        }
        return Ok(());
    }

    if let Some(remote) = remote.as_ref().filter(|it| position.offset < it.end) {
        partition.start_after_remote(position, remote, now)?;
    }

    // Control batches at the first and the last lost offset move the log end past the gap
    // (`milena_backup::continuation`).
    let from = partition.reader().log_end();
    let mut batches = continuation.closing_markers(from);
    for batch in &mut batches {
        batch.stamp(batch.header().base_offset(), *epoch, None);
    }

    let mut high_watermark = partition.high_watermark();
    // The open transactions of a log that is merely shorter may still have all their records, and commit.
    if is_lost {
        high_watermark = from.max(continuation.next);
        for mut marker in abort_markers(partition, now) {
            marker.stamp(high_watermark, *epoch, None);
            high_watermark += 1;
            batches.push(marker);
        }
    }

    let log_start = continuation.log_start;
    let appended =
        partition.append_as_follower(*epoch, from, &batches, high_watermark, log_start, now);
    appended.map(drop)
}

/// The markers of the open transactions are lost, so these would hold back the last stable offset forever.
fn abort_markers(partition: &Partition, now: Now) -> Vec<ValidBatch> {
    let markers = partition.with_log(|log| {
        let open = log
            .active_producers()
            .filter(|it| it.txn_first_offset.is_some());
        Vec::from_iter(open.map(|it| {
            let coordinator_epoch = it.coordinator_epoch.max(0);
            let marker = marker_batch(
                ControlType::Abort,
                it.producer_id,
                it.producer_epoch,
                coordinator_epoch,
                now.wall,
            );
            marker.expect("a marker is small")
        }))
    });
    markers.unwrap_or_default()
}
