//! Log directories that are offline, cordoned or nearly full.

use milena_base::BrokerId;

use super::{CommandLine, Report, abbreviated};
use crate::Snapshot;
use crate::configs::Level;
use crate::snapshot::{Broker, LogDir};

const CHECK: &str = "disks";
const GIB: f64 = 1_073_741_824.0;
/// The free fraction of a disk below which it is a problem.
const FREE_CRITICAL: f64 = 0.05;
/// The free fraction of a disk below which it is worth a recommendation.
const FREE_LOW: f64 = 0.15;
const CORDON_KEY: &str = "cordoned.log.dirs";
pub const DISK_REMEDY: &str = "Lower retention.ms or retention.bytes of large topics, add disk space, or set retention.on.full=true on topics \
     that may drop old records.";

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let mut usage = DiskUsage::default();
    for broker in snapshot.live_brokers() {
        let id = broker.id;
        match &broker.log_dirs {
            Err(_) if broker.connectivity.is_err() => {
                report.not_checked(CHECK, format!("broker {id} is unreachable"))
            }
            Err(error) => report.not_checked(CHECK, error),
            // Before version 3, DescribeLogDirs reports a denied request as an empty list.
            Ok(dirs) if dirs.is_empty() => {
                report.not_checked(CHECK, format!("broker {id} returned no log directory"))
            }
            Ok(dirs) => {
                for dir in dirs {
                    check_dir(id, dir, &mut usage, report);
                }
                cordons(broker, dirs, command, report);
            }
        }
    }
    usage.report(report);
}

fn check_dir(id: BrokerId, dir: &LogDir, usage: &mut DiskUsage, report: &mut Report) {
    let path = &dir.path;
    match (&dir.error, dir.usable_bytes, dir.total_bytes) {
        (Some(_), ..) => report.problem(
            CHECK,
            format!("The log directory {path} of broker {id} is offline, and so are its replicas."),
            "Find the disk error in the broker's log, repair or replace the disk, and restart the broker.",
        ),
        (None, Some(free), Some(total @ 1..)) => usage.add(&format!("{path} of broker {id}"), free, total),
        _ => report.not_checked(CHECK, format!("broker {id} does not report its free disk space")),
    }
}

fn cordons(broker: &Broker, dirs: &[LogDir], command: CommandLine<'_>, report: &mut Report) {
    let cordoned: Vec<&String> = dirs
        .iter()
        .filter(|dir| dir.is_cordoned)
        .map(|dir| &dir.path)
        .collect();
    if cordoned.is_empty() {
        return;
    }
    let id = broker.id;
    let message = if broker.is_cordoned() {
        format!("Broker {id} is cordoned: it receives no new replicas.")
    } else {
        format!(
            "Broker {id} has cordoned log directories, which receive no new replicas: {}.",
            abbreviated(cordoned)
        )
    };
    let is_static = broker
        .configs
        .as_ref()
        .is_ok_and(|configs| configs.set_at(Level::Broker, CORDON_KEY).is_none());
    let action = if is_static {
        format!("remove {CORDON_KEY} from its properties file and restart it")
    } else {
        let arguments = format!(
            "--alter --entity-type brokers --entity-name {id} --delete-config {CORDON_KEY}"
        );
        format!("run `{}`", command("kafka-configs", &arguments))
    };
    let remedy = if broker.is_cordoned() {
        format!("Unless you are draining it, {action}.")
    } else {
        let balance = command("balance", "--execute");
        format!("To use them again, {action}. To empty them, run `{balance}`.")
    };
    report.advice(CHECK, message, remedy);
}

/// Collects the directories that have little free space.
#[derive(Debug, Default)]
pub struct DiskUsage {
    critical: Vec<String>,
    low: Vec<String>,
}

impl DiskUsage {
    pub fn add(&mut self, directory: &str, free_bytes: u64, total_bytes: u64) {
        let fraction = free_bytes as f64 / total_bytes as f64;
        let entry = format!(
            "{directory} ({:.1} GiB, {:.0} % free)",
            free_bytes as f64 / GIB,
            fraction * 100.0
        );
        if fraction < FREE_CRITICAL {
            self.critical.push(entry);
        } else if fraction < FREE_LOW {
            self.low.push(entry);
        }
    }

    pub fn report(self, report: &mut Report) {
        if !self.critical.is_empty() {
            let dirs = abbreviated(self.critical);
            let message =
                format!("Almost no disk space is left in {dirs}. A full disk rejects writes.");
            report.problem(CHECK, message, DISK_REMEDY);
        }
        if !self.low.is_empty() {
            report.advice(
                CHECK,
                format!("Little disk space is left in {}.", abbreviated(self.low)),
                DISK_REMEDY,
            );
        }
    }
}
