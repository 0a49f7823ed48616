//! Replays stored metadata one batch at a time. Decoded records are several times as large as their bytes, so a node that
//! decoded a whole snapshot or log at once would need more memory to start than to run.

use bytes::Bytes;
use milena_metadata::{Delta, Image, Loader, Provenance};
use milena_protocol::MetadataRecord;
use milena_raft::{ControlRecord, Fault, MetadataBatch, walk};

/// Returns the deltas to publish ([`Loader::load_batch`]).
pub fn replay_batch(loader: &mut Loader, batch: &MetadataBatch) -> Result<Vec<Delta>, Fault> {
    let last_record = Provenance {
        offset: batch.last_offset,
        epoch: batch.epoch,
        timestamp: batch.append_timestamp,
    };
    let records: Result<Vec<_>, _> = batch.values.iter().map(decode).collect();
    let loaded = loader.load_batch(&records?, last_record);
    loaded.map_err(|reason| Fault::corrupt(reason.to_string()))
}

/// Replaces the metadata by a snapshot. After an error, the loader is unchanged.
pub fn replay_snapshot(
    loader: &mut Loader,
    snapshot: Bytes,
    last_record: Provenance,
) -> Result<Delta, Fault> {
    let mut image = Image::default();
    let mut has_footer = false;
    for batch in walk(snapshot) {
        let batch = batch?;
        has_footer = batch.control.contains(&ControlRecord::SnapshotFooter);
        for value in &batch.values {
            let replayed = image.replay(&decode(value)?);
            replayed.map_err(|reason| Fault::corrupt(reason.to_string()))?;
        }
    }
    if !has_footer {
        return Err(Fault::corrupt(
            "the metadata snapshot is incomplete: it has no footer",
        ));
    }

    image.provenance = last_record;
    Ok(loader.replace_image(image))
}

fn decode(value: &Bytes) -> Result<MetadataRecord, Fault> {
    let record = MetadataRecord::decode(value);
    record.map_err(|reason| Fault::corrupt(format!("a metadata record can't be read: {reason}")))
}
