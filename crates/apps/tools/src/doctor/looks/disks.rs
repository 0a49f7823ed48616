//! Log directories: lost ones, and those that are full or will be.

use milena_base::ErrorCode;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;

use crate::doctor::cluster::Cluster;
use crate::doctor::metrics::DAYS_LEFT;
use crate::doctor::report::{Report, some};

const ABOUT: &str = "disks";
const GIB: f64 = 1_073_741_824.0;
/// Shares of a disk that are left.
const NEARLY_FULL: f64 = 0.05;
const LITTLE_ROOM: f64 = 0.15;
const SOON_DAYS: f64 = 7.0;
const REMEDY: &str = "Lower retention.ms or retention.bytes of large topics, add room, or let topics drop old records by retention.on.full=true.";

pub fn look(cluster: &Cluster, report: &mut Report) {
    let (mut unknown, mut rooms) = (Vec::new(), Rooms::default());
    for (id, dirs) in cluster.told(|told| told.dirs.clone()) {
        match dirs {
            Err(why) => report.unseen(ABOUT, why),
            Ok(dirs) => {
                for dir in &dirs {
                    if !look_at(id, dir, &mut rooms, report) {
                        unknown.push(id);
                    }
                }
            }
        }
    }
    rooms.tell(report);
    days(cluster, report);
    unknown.dedup();
    if !unknown.is_empty() {
        report.unseen(
            ABOUT,
            format!(
                "broker {} does not tell how full its disks are",
                some(unknown)
            ),
        );
    }
}

/// Disks that fill at the rate of the last day.
fn days(cluster: &Cluster, report: &mut Report) {
    for broker in &cluster.brokers {
        let metrics = broker
            .told
            .as_ref()
            .ok()
            .and_then(|told| told.metrics.as_ref().ok());
        let filling = metrics
            .into_iter()
            .flat_map(|metrics| metrics.each(DAYS_LEFT));
        for (dir, days) in filling.filter(|(_, days)| *days < SOON_DAYS) {
            report.problem(
                ABOUT,
                format!("The disk under {dir} of broker {} is full in {days:.1} days, if it goes on as today.", broker.id),
                REMEDY,
            );
        }
    }
}

/// False where the broker does not tell how full it is.
fn look_at(id: i32, dir: &DescribeLogDirsResult, rooms: &mut Rooms, report: &mut Report) -> bool {
    let path = &dir.log_dir;
    if dir.error_code != ErrorCode::None.code() {
        report.problem(
            ABOUT,
            format!("The log directory {path} of broker {id} is offline, and its replicas with it."),
            "Look for the disk's error in that broker's log, mend the disk, and start the broker again.",
        );
        return true;
    }
    if dir.total_bytes <= 0 || dir.usable_bytes < 0 {
        return false;
    }
    let place = format!("{path} of broker {id}");
    rooms.add(&place, dir.usable_bytes as u64, dir.total_bytes as u64);
    true
}

/// Log directories on disks that are full, or nearly so.
#[derive(Default)]
pub struct Rooms {
    nearly_full: Vec<String>,
    little: Vec<String>,
}

impl Rooms {
    pub fn add(&mut self, place: &str, free: u64, total: u64) {
        let (free, total) = (free as f64, total as f64);
        let (share, left) = (free / total, free / GIB);
        let said = format!("{place} ({left:.1} GiB, {:.0} %)", share * 100.0);
        match share {
            _ if share < NEARLY_FULL => self.nearly_full.push(said),
            _ if share < LITTLE_ROOM => self.little.push(said),
            _ => {}
        }
    }

    pub fn tell(self, report: &mut Report) {
        if !self.nearly_full.is_empty() {
            let says = format!(
                "Nearly no room is left in {}: without any, records are refused.",
                some(self.nearly_full)
            );
            report.problem(ABOUT, says, REMEDY);
        }
        if !self.little.is_empty() {
            report.advice(
                ABOUT,
                format!("Little room is left in {}.", some(self.little)),
                REMEDY,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_and_lost_disks_are_told() {
        let mut cluster = Cluster::healthy(2);
        let dir = |error_code, usable_bytes| DescribeLogDirsResult {
            error_code,
            log_dir: "/data".into(),
            total_bytes: 100 << 30,
            usable_bytes,
            ..Default::default()
        };
        let dirs = [
            [dir(0, 50 << 30), dir(0, 2 << 30)],
            [dir(56, 0), dir(0, -1)],
        ];
        for (broker, dirs) in cluster.brokers.iter_mut().zip(dirs) {
            broker.told.as_mut().unwrap().dirs = Ok(dirs.into());
        }
        let mut report = Report::default();
        look(&cluster, &mut report);
        let said: Vec<&str> = report
            .findings
            .iter()
            .map(|finding| finding.says.as_str())
            .collect();
        assert_eq!(
            said,
            [
                "The log directory /data of broker 2 is offline, and its replicas with it.",
                "Nearly no room is left in /data of broker 1 (2.0 GiB, 2 %): without any, records are refused.",
            ]
        );
        assert!(
            report
                .text("")
                .contains("NOT SEEN disks: broker 2 does not tell how full its disks are")
        );
    }
}
