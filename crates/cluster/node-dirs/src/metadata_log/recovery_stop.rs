//! Keeps a broker stopped that has refused to follow a recovered metadata log.
//!
//! After a restart, the broker could not distinguish itself from one that was stopped for the recovery, so it leaves a
//! file. Only the existence of that file matters. It lies in the metadata partition, where Apache Kafka ignores it, and
//! where it is moved away together with the log that it protects.

use std::path::Path;

use milena_disk::Disk;
use milena_raft::Fault;

use super::io_fault;
use super::snapshots::remove_if_exists;

/// The name of the file in the metadata partition.
pub const RECOVERY_STOP_FILE: &str = "stopped-after-recovery";

const REASON: &str = "the quorum was recovered while this broker was running, and the recovered log may lack metadata \
                      that the broker has applied";
const REMEDY: &str = "Stop all nodes, and recover again from this broker's metadata log: see \"Brokers that kept \
                      running\" in docs/operations/recover-quorum.md";

/// Writes the file, and returns the error with which the broker stops.
pub(super) fn record(disk: &dyn Disk, dir: &Path) -> Fault {
    let path = dir.join(RECOVERY_STOP_FILE);
    let text = format!("This broker does not start, because {REASON}.\n{REMEDY}.\n");
    match milena_disk::replace(disk, &path, text.as_bytes()) {
        Ok(()) => stop_fault(&path),
        Err(error) => Fault::corrupt(format!(
            "{REASON}. {REMEDY}. Do not start this broker before that: it would follow the recovered log, because {} \
             could not be written: {error}",
            path.display()
        )),
    }
}

/// Fails if the metadata partition in `dir` has the file.
pub fn check_recovery_stop(disk: &dyn Disk, dir: &Path) -> Result<(), Fault> {
    let path = dir.join(RECOVERY_STOP_FILE);
    match disk.stat(&path).map_err(|error| io_fault(&path, error))? {
        Some(_) => Err(stop_fault(&path)),
        None => Ok(()),
    }
}

/// Removes the file durably, after the log in `dir` has itself been recovered.
pub(crate) fn clear_recovery_stop(disk: &dyn Disk, dir: &Path) -> Result<(), Fault> {
    remove_if_exists(disk, &dir.join(RECOVERY_STOP_FILE))?;
    disk.sync_dir(dir).map_err(|error| io_fault(dir, error))
}

fn stop_fault(path: &Path) -> Fault {
    Fault::corrupt(format!(
        "{REASON}. {REMEDY}. To follow the recovered log instead, delete {} and start the broker. It then sets aside \
         the logs of topics that are missing there",
        path.display()
    ))
}
