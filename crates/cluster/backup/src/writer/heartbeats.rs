//! Writes the heartbeats that show a restore and other clusters that this cluster is running.
//!
//! Two clusters with the same remote segments would delete each other's, and the bucket may be all that they share.
//! Backups are too rare to show that a cluster is alive. So the active brokers with the lowest ids each overwrite a
//! small object with the current time, at least every ten seconds.

use std::sync::Arc;

use milena_node_dirs::recovery::Generation;

use super::{Host, Writer};
use crate::Error;
use crate::blobs::Heartbeat;
use crate::layout::{Layout, list};
use crate::proof::ControlObjectProof;

/// More than one broker writes heartbeats, because a dead broker stays unfenced in a cluster without a quorum.
const WRITERS: usize = 3;
/// A bucket with versioning keeps every write, and S3 throttles requests if one key has very many versions.
const WRITES_PER_KEY: u32 = 360;
/// The number of old keys that are deleted when a new one begins. More could delay the next heartbeat.
const DELETIONS_MAX: usize = 4;

/// The key that is being overwritten.
struct CurrentKey {
    key: String,
    writes: u32,
}

pub(super) async fn run<H: Host>(writer: Arc<Writer<H>>) {
    let runtime = writer.storage.runtime();
    let mut current = None;
    loop {
        let mut period = Heartbeat::PERIOD_MIN;
        if let Some((settings, image)) = writer.host.settings().zip(writer.host.image())
            && writer.storage.gate().may_write()
            && let Some(generation) = Generation::from_image(&image)
            && writer.rank(&image).is_some_and(|rank| rank < WRITERS)
        {
            period = settings
                .interval
                .clamp(Heartbeat::PERIOD_MIN, Heartbeat::PERIOD_MAX);
            let layout = writer.layout(&generation);
            let time = runtime.now().wall;
            // The store's own health check reports a failure.
            let _ = write(&writer, &layout, Heartbeat { time, period }, &mut current).await;
        }
        runtime.sleep(period).await;
    }
}

async fn write<H: Host>(
    writer: &Writer<H>,
    layout: &Layout,
    heartbeat: Heartbeat,
    current: &mut Option<CurrentKey>,
) -> Result<(), Error> {
    let storage = &writer.storage;
    let node = writer.identity.node;
    let is_usable =
        |it: &&mut CurrentKey| it.key.starts_with(layout.root()) && it.writes < WRITES_PER_KEY;
    if let Some(current) = current.as_mut().filter(is_usable) {
        current.writes += 1;
        return heartbeat.write(storage, layout, &current.key).await;
    }

    // Begin a new key, with the number after this broker's highest.
    let mut earlier = Vec::new();
    for object in list(storage, &layout.heartbeats_dir()).await? {
        let parsed = layout.parse_heartbeat(&object.key);
        let own = parsed.filter(|(broker, _)| *broker == node);
        earlier.extend(own.map(|(_, number)| (number, object.key)));
    }
    // The previous key stays, because a reader may have just listed it.
    let previous = earlier.pop().and_then(|(number, _)| number);
    let key = layout.heartbeat(node, previous.map_or(0, |it| it.saturating_add(1)));
    let current = current.insert(CurrentKey { key, writes: 1 });
    heartbeat.write(storage, layout, &current.key).await?;

    if storage.gate().may_delete() {
        for (_, key) in earlier.iter().take(DELETIONS_MAX) {
            storage
                .store()
                .delete(key, &ControlObjectProof::of(layout))
                .await?;
        }
    }
    Ok(())
}
