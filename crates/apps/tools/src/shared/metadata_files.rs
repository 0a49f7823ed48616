//! Reads a node's metadata from its files: `meta.properties`, and the snapshots and segments of the metadata log.

use std::path::Path;

use milena_base::Offset;
use milena_log::meta_properties::MetaProperties;
use milena_metadata::{Loader, Provenance};
use milena_protocol::MetadataRecord;
use milena_records::{Limits, batches};

/// Replays the records of a file from an offset on.
pub(crate) fn replay(loader: &mut Loader, path: &Path, from: Offset) -> Result<(), String> {
    let path_text = path.display();
    let bytes = std::fs::read(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => format!("java.nio.file.NoSuchFileException: {path_text}"),
        _ => format!("{path_text}: {error}"),
    })?;
    let unreadable =
        |reason: &dyn std::fmt::Display| format!("{path_text} can't be read: {reason}");
    for batch in batches(bytes.into()) {
        let batch = batch.map_err(|error| unreadable(&error))?;
        let header = batch.header();
        if header.is_control() || header.last_offset() < from {
            continue;
        }
        batch.check_crc().map_err(|error| unreadable(&error))?;
        let mut records = Vec::new();
        for record in batch.records(Limits::default()) {
            let value = record.map_err(|error| unreadable(&error))?.value;
            let record = MetadataRecord::decode(&value.unwrap_or_default());
            records.push(record.map_err(|error| unreadable(&error))?);
        }
        let last = Provenance {
            offset: header.last_offset(),
            epoch: header.leader_epoch(),
            timestamp: header.max_timestamp(),
        };
        let loaded = loader.load_batch(&records, last);
        loaded.map_err(|error| unreadable(&error))?;
    }
    Ok(())
}

pub(crate) fn read_meta_properties(path: &Path) -> Result<Option<MetaProperties>, String> {
    let load_error = |reason: String| format!("Error loading {}: {reason}", path.display());
    match std::fs::read_to_string(path) {
        Ok(text) => {
            let meta = MetaProperties::parse(&text);
            meta.map(Some)
                .map_err(|error| load_error(error.to_string()))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(load_error(error.to_string())),
    }
}
