//! Reads the backups of this broker's logs back, to find damage that a listing cannot show.
//!
//! The backup of an idle log is not rewritten, so a corrupted or archived object would otherwise be noticed only in a
//! restore, when the log is gone. This task only records the damage. The next backup then copies a compacted log
//! again, or the piece of an ordinary one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_base::{Instant, Offset, Timestamp, TopicIdPartition};
use milena_metadata::Image;
use milena_node_dirs::recovery::Generation;
use milena_tiered::RemoteStorage;

use super::{Host, INSPECTION_INTERVALS, Kinds, Settings, Task, Writer, leader_partitions};
use crate::Error;
use crate::blobs::Input;
use crate::layout::{Chain, Layout, current_chain};
use crate::proof::ControlObjectProof;
use crate::streams::VERIFIED;
use crate::topic_description::LogKind;

/// Each chain is read once in this many backup intervals, which is a day if an interval has five minutes.
const VERIFICATION_INTERVALS: u32 = 288;
/// With longer intervals, these limit the pause between two passes, and before the first one of a process.
const PAUSE_MAX: Duration = Duration::from_hours(24);
const FIRST_PAUSE_MAX: Duration = Duration::from_hours(1);
/// Streams are much larger, so a piece is due less often. It then waits for the next pass, which a restart can delay,
/// and is still read within 30 days.
const STREAM_INTERVALS: u32 = 28 * VERIFICATION_INTERVALS;
const STREAM_PERIOD_MAX: Duration = Duration::from_hours(28 * 24);
/// A restart repeats at most this many pieces.
const PIECES_PER_MARKER: usize = 32;
const MARKER_BYTES_MAX: u64 = 64;

/// The chains that cannot be read, until a backup has replaced them.
#[derive(Debug, Default)]
pub(super) struct Damaged(Mutex<BTreeMap<TopicIdPartition, Chain>>);

impl Damaged {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicIdPartition, Chain>> {
        self.0.lock().expect("no panic while held")
    }
}

pub(super) async fn run<H: Host>(writer: Arc<Writer<H>>) {
    let runtime = writer.storage.runtime();
    // The first pass comes early, because a process may not live for a day.
    let mut last: Option<Instant> = None;
    let mut pause = (INSPECTION_INTERVALS, FIRST_PAUSE_MAX);
    loop {
        let (settings, image) = writer.next_background_step().await;
        let now = runtime.now().mono;
        let (intervals, pause_max) = pause;
        if now.since(*last.get_or_insert(now)) < settings.intervals(intervals).min(pause_max) {
            continue;
        }
        let result = verify(&writer, &image, settings).await;
        pause = match result {
            Ok(()) => (VERIFICATION_INTERVALS, PAUSE_MAX),
            Err(_) => (1, FIRST_PAUSE_MAX),
        };
        last = Some(runtime.now().mono);
        writer.host.report(Task::Verification, result);
    }
}

async fn verify<H: Host>(
    writer: &Writer<H>,
    image: &Image,
    settings: Settings,
) -> Result<(), Error> {
    let Some(generation) = Generation::from_image(image) else {
        return Ok(());
    };
    let storage = &*writer.storage;
    let layout = writer.layout(&generation);
    let kinds = Kinds::new(image);
    for (id, _) in leader_partitions(image, writer.identity.node) {
        let Some(leader) = writer.host.leader_partition(id) else {
            continue;
        };
        match kinds.of(id.topic_id, &leader) {
            Some(LogKind::Compacted) => {
                for piece in current_chain(&layout.pieces_of(storage, id).await?) {
                    if !is_intact(storage, &layout.piece(id, &piece)).await? {
                        writer.damaged.lock().insert(id, piece.chain);
                        break;
                    }
                }
            }
            Some(LogKind::Ordinary) => {
                let log_start = leader.reader.log_start();
                verify_stream(writer, &layout, id, log_start, settings).await?;
            }
            _ => {}
        }
    }
    Ok(())
}

async fn is_intact(storage: &RemoteStorage, key: &str) -> Result<bool, Error> {
    match async { Input::open(storage, key).await?.verify(drop).await }.await {
        Err(error) if error.needs_new_copy() => Ok(false),
        result => result.map(|()| true),
    }
}

/// Reads the pieces that have reached another multiple of the period since the time that is stored beside them.
async fn verify_stream<H: Host>(
    writer: &Writer<H>,
    layout: &Layout,
    id: TopicIdPartition,
    log_start: Offset,
    settings: Settings,
) -> Result<(), Error> {
    let storage = &*writer.storage;
    let now = storage.runtime().now().wall;
    let period_ms = settings
        .intervals(STREAM_INTERVALS)
        .min(STREAM_PERIOD_MAX)
        .as_millis() as i64;
    let mut pieces = layout.stream_of(storage, id).await?;
    // The others could not be written again.
    pieces.retain(|it| it.to > log_start);
    let mut due = Vec::from_iter(
        pieces
            .iter()
            .filter_map(|it| Some((last_due(it.time, period_ms, now)?, it))),
    );
    if due.is_empty() {
        return Ok(());
    }

    let marker = layout.stream_dir(id) + VERIFIED;
    let verified_to = match storage
        .store()
        .get(&marker, MARKER_BYTES_MAX)
        .await
        .map_err(Error::from)
    {
        Err(error) if error.is_damage() => None,
        read => str::from_utf8(&read?)
            .ok()
            .and_then(|it| it.trim().parse().ok()),
    };
    due.retain(|(time, _)| verified_to.is_none_or(|it: i64| time.0 > it || it > now.0));
    due.sort_by_key(|(time, _)| *time);
    let mut is_sound = true;
    for (index, (time, piece)) in due.iter().enumerate() {
        let key = layout.piece(id, piece);
        if !is_intact(storage, &key).await? {
            writer.streams.add_damaged(id, key);
            is_sound = false;
        }
        // A finding is only in memory, so the marker stays before its piece. It also stays before the unread ones.
        let next = due.get(index + 1).map(|(next, _)| next.0);
        if is_sound && (next.is_none() || (index + 1) % PIECES_PER_MARKER == 0) {
            let time = next.map_or(time.0, |next| time.0.min(next - 1));
            let proof = ControlObjectProof::of(layout);
            proof.write(storage, &marker, format!("{time}\n")).await?;
        }
    }
    Ok(())
}

/// The last time at which the age of a piece was a multiple of the period, if there was one.
fn last_due(written_at: Timestamp, period_ms: i64, now: Timestamp) -> Option<Timestamp> {
    let age_ms = now.0.saturating_sub(written_at.0);
    (age_ms >= period_ms).then(|| Timestamp(now.0 - age_ms % period_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_is_due_once_in_each_period() {
        let due = [129, 130, 159, 175]
            .map(|now| last_due(Timestamp(100), 30, Timestamp(now)).map(|it| it.0));
        assert_eq!(due, [None, Some(130), Some(130), Some(160)]);
    }
}
