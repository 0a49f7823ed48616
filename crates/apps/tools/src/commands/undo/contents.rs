//! What the bucket has of the deleted topic, once the cluster has written its end, and what is lost.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_backup::Error;
use milena_backup::restore::{DeletedTopic, GroupOffsets, PartitionPlan, Plan, Source};
use milena_cli::output::err;
use milena_client::now_millis;
use milena_tiered::RemoteStorage;

use super::flags::Command;
use super::groups;
use crate::shared::restoring::print_progress;

/// The wait for the cluster ends after this long without progress.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);
/// A leader writes its note within this time after the deletion or the previous note, unless it has failed.
const NOTE_DELAY_MS_MAX: i64 = 15_000;

/// What the command restores.
pub(super) struct Contents {
    pub deleted: DeletedTopic,
    pub plan: Plan,
    pub offsets: GroupOffsets,
    pub replicas: i16,
    /// The size of one replica.
    pub bytes: u64,
    /// What is not restored or is not known, as sentences. The operator has to accept these.
    pub losses: Vec<String>,
    /// Whether one of them concerns the records, and not only the groups.
    pub lacks_records: bool,
}

/// What the cluster has not written yet.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Outstanding {
    notes: usize,
    offsets: i64,
    lacks_groups: bool,
}

impl Contents {
    pub async fn read(
        storage: &RemoteStorage,
        command: &Command,
        mut deleted: DeletedTopic,
    ) -> Result<Contents, Error> {
        let outstanding = await_cluster(storage, command, &mut deleted).await?;
        let progress = print_progress();
        let plan = deleted
            .plan(storage, &command.overrides, &command.node, &progress)
            .await?;
        let mut offsets = GroupOffsets::default();
        if command.restores_groups() {
            offsets = deleted.group_offsets(storage, &plan).await?;
        }
        groups::select(&mut offsets, command.groups.as_ref());
        let mut losses = plan.findings.losses.clone();
        losses.extend(lost_records(&deleted, &plan, outstanding));
        let lacks_records = !losses.is_empty();
        losses.extend(lost_progress(&offsets, outstanding));
        Ok(Contents {
            replicas: command
                .replication_factor
                .unwrap_or_else(|| deleted.replication_factor()),
            bytes: progress.bytes() + plan.partitions.values().map(segment_bytes).sum::<u64>(),
            deleted,
            plan,
            offsets,
            losses,
            lacks_records,
        })
    }

    /// The share of the offsets that a topic with these end offsets lacks, from 0 to 1.
    pub fn share_after(&self, end_offsets: &BTreeMap<i32, i64>) -> f64 {
        let mut missing = 0;
        let mut total = 0;
        for (index, log) in self.logs() {
            let copied = end_offsets.get(&index).copied().unwrap_or(0);
            missing += (log.end.0 - copied.max(log.start.0)).max(0);
            total += log.end - log.start;
        }
        missing as f64 / total.max(1) as f64
    }

    /// The partitions, with their indexes.
    pub fn logs(&self) -> impl Iterator<Item = (i32, &PartitionPlan)> {
        let ids = self.deleted.partition_ids();
        ids.map(|id| (id.partition, &self.plan.partitions[&id]))
    }
}

/// The segments of different leaders overlap, so each counts by its share of new offsets.
fn segment_bytes(log: &PartitionPlan) -> u64 {
    let mut segments = Vec::from_iter(&log.segments);
    segments.sort_by_key(|it| it.start_offset);
    let mut next = log.start;
    let mut bytes = 0.0;
    for segment in segments {
        let end = segment.end_offset + 1;
        let new_offsets = (end - next.max(segment.start_offset)).max(0);
        bytes += f64::from(segment.size) * new_offsets as f64 / (end - segment.start_offset) as f64;
        next = next.max(end);
    }
    bytes as u64
}

/// Waits while the cluster writes the end of a topic that was just deleted, and the last offsets of its groups.
async fn await_cluster(
    storage: &RemoteStorage,
    command: &Command,
    deleted: &mut DeletedTopic,
) -> Result<Outstanding, Error> {
    let mut notes_due_ms = deleted
        .deleted_at()
        .map_or(i64::MAX, |it| it.0)
        .min(now_millis())
        + NOTE_DELAY_MS_MAX;
    let mut previous = None::<Outstanding>;
    let mut changed_at = Instant::now();
    loop {
        let outstanding = Outstanding {
            notes: deleted
                .partition_ids()
                .count()
                .saturating_sub(deleted.deletions.len()),
            offsets: deleted.pending_uploads(storage).await?,
            lacks_groups: command.restores_groups() && !deleted.has_last_offsets(storage).await?,
        };
        if previous.is_some_and(|it| it.notes != outstanding.notes) {
            notes_due_ms = now_millis() + NOTE_DELAY_MS_MAX;
        }
        let awaits_notes =
            outstanding.notes > 0 && !deleted.is_left_out() && now_millis() <= notes_due_ms;
        let awaited = if awaits_notes || outstanding.offsets > 0 {
            "the last leaders to upload the rest of the topic"
        } else if outstanding.lacks_groups && !deleted.deletions.is_empty()
            || deleted.lacks_catalog()
        {
            "the backup that follows the deletion"
        } else {
            return Ok(outstanding);
        };
        if previous.replace(outstanding) != Some(outstanding) {
            changed_at = Instant::now();
            err(format_args!("Waiting for {awaited}.\n"));
        } else if changed_at.elapsed() > WAIT_TIMEOUT {
            return Ok(outstanding);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        deleted.refresh(storage).await?;
    }
}

fn lost_records(deleted: &DeletedTopic, plan: &Plan, outstanding: Outstanding) -> Vec<String> {
    let mut losses = Vec::new();
    let ranges = deleted
        .partition_ids()
        .flat_map(|id| deleted.lost_offsets(plan, id));
    let lost: i64 = ranges.map(|it| it.end - it.start).sum();
    if lost > 0 {
        let is_empty = plan
            .partitions
            .values()
            .all(|it| it.source == Source::Nothing);
        let reason = if outstanding.offsets > 0 {
            " The last leaders may still be uploading them, so run this command again later. A leader logs a warning if \
             it gives up."
        } else if is_empty && !deleted.is_tiered() {
            " The topic may have been excluded from backups."
        } else {
            ""
        };
        losses.push(format!("The bucket lacks {lost} offsets.{reason}"));
    }
    let unknown = deleted.unknown_ends();
    if unknown > 0 {
        losses.push(format!(
            "The end of {unknown} of the partitions is not known, because their last leaders have not stored it. Any \
             later records are lost, and their offsets are assigned again."
        ));
    }
    losses
}

fn lost_progress(offsets: &GroupOffsets, outstanding: Outstanding) -> Vec<String> {
    let later = "Run this command again after the next backup.";
    let mut losses = Vec::new();
    if outstanding.lacks_groups {
        losses.push(format!(
            "Not all coordinators were backed up after the deletion, so groups may lack their last offsets. {later}"
        ));
    }
    if offsets.is_incomplete {
        losses.push(
            "The backup of a coordinator has gaps, so groups may lack their last offsets.".into(),
        );
    }
    losses.extend(offsets.undecided.iter().map(|group| {
        format!(
            "Group {group} has offsets in a transaction whose outcome is not backed up. {later}"
        )
    }));
    losses
}
