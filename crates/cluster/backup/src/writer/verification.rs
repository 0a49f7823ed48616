//! Reads the backups of this broker's logs back, to find damage that a listing cannot show.
//!
//! The backup of an idle log is not rewritten, so a corrupted or archived object would otherwise be noticed only in a
//! restore, when the log is gone. This task only records the damage. The next backup then copies the log again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::{Instant, TopicIdPartition};
use milena_metadata::Image;
use milena_node_dirs::recovery::Generation;

use super::{Host, INSPECTION_INTERVALS, Task, Writer, is_backed_up, leader_partitions};
use crate::Error;
use crate::blobs::Input;
use crate::layout::{Chain, current_chain};

/// Everything is read once in this many backup intervals, which is a day if an interval has five minutes.
const VERIFICATION_INTERVALS: u32 = 288;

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
    let mut intervals: u32 = INSPECTION_INTERVALS;
    loop {
        let (settings, image) = writer.next_background_step().await;
        let now = runtime.now().mono;
        if now.since(*last.get_or_insert(now)) < settings.intervals(intervals) {
            continue;
        }
        let result = verify(&writer, &image).await;
        intervals = match result {
            Ok(()) => VERIFICATION_INTERVALS,
            Err(_) => 1,
        };
        last = Some(runtime.now().mono);
        writer.host.report(Task::Verification, result);
    }
}

async fn verify<H: Host>(writer: &Writer<H>, image: &Image) -> Result<(), Error> {
    let Some(generation) = Generation::from_image(image) else {
        return Ok(());
    };
    let storage = &*writer.storage;
    let layout = writer.layout(&generation);
    for (id, topic) in leader_partitions(image, writer.identity.node) {
        let leader = writer.host.leader_partition(id);
        if !leader.is_some_and(|leader| is_backed_up(topic, &leader)) {
            continue;
        }
        for piece in current_chain(&layout.pieces_of(storage, id).await?) {
            let key = layout.piece(id, &piece);
            match async { Input::open(storage, &key).await?.verify(drop).await }.await {
                Err(error) if error.needs_new_copy() => {
                    writer.damaged.lock().insert(id, piece.chain);
                    break;
                }
                result => result?,
            }
        }
    }
    Ok(())
}
