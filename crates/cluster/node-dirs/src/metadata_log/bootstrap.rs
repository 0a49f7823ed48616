//! Reads the bootstrap records that formatting wrote for the first controller.

use std::path::Path;

use bytes::Bytes;
use milena_disk::{Disk, read_all};
use milena_raft::{BOOTSTRAP_SNAPSHOT, Fault, walk};

use super::{io_fault, metadata_partition_dir, snapshot_file_name};

/// Kafka before 4.4 wrote the bootstrap records into this file, in the log directory itself.
pub const BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";

const BYTES_MAX: u64 = 64 << 20;

/// The records of the bootstrap snapshot in this log directory. If an earlier Kafka formatted the directory, they come
/// from `bootstrap.checkpoint`. Empty if there is neither.
pub fn bootstrap_records(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<Bytes>, Fault> {
    let snapshot = metadata_partition_dir(log_dir).join(snapshot_file_name(BOOTSTRAP_SNAPSHOT));
    let records = records_of(disk, &snapshot)?;
    if !records.is_empty() {
        return Ok(records);
    }
    records_of(disk, &log_dir.join(BOOTSTRAP_FILE))
}

fn records_of(disk: &dyn Disk, path: &Path) -> Result<Vec<Bytes>, Fault> {
    let bytes = read_all(disk, path, BYTES_MAX).map_err(|error| io_fault(path, error))?;
    let mut records = Vec::new();
    for batch in walk(Bytes::from(bytes.unwrap_or_default())) {
        let batch =
            batch.map_err(|fault| Fault::corrupt(format!("{}: {fault}", path.display())))?;
        records.extend(batch.values);
    }
    Ok(records)
}
