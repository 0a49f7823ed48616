//! Damaged replicas, their repairs, and scans that are too slow to find damage in time.
//!
//! Brokers report these with their log directories, so `disks` names the brokers that could not be checked.

use std::time::Duration;

use milena_base::TopicPartition;

use super::{CommandLine, Report, abbreviated, pluralize, set_key_command};
use crate::Snapshot;
use crate::damage::{DamagedFile, RepairState, Scan};
use crate::snapshot::Broker;

const CHECK: &str = "damage";
const MANUAL_PAGE: &str = "docs/operations/damaged-files.md";
const IN_PLACE_KEY: &str = "log.segment.repair.enable";
const UNCONFIRMED: &str = "The broker repairs it after it has confirmed the finding.";
const RATE_KEY: &str = "log.scan.max.bytes.per.second";
/// A failing disk can damage thousands of replicas. Beyond this many of one broker, they share a finding.
const DETAILED_REPLICAS_MAX: usize = 20;
const PASS_AGE_MAX: Duration = Duration::from_hours(336);

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    for broker in snapshot.live_brokers() {
        let check = BrokerCheck {
            snapshot,
            broker,
            command,
        };
        check.damaged_replicas(report);
        check.falling_epochs(report);
        check.repaired_segments(report);
        for scan in &broker.damage.scans {
            check.slow_scan(scan, report);
        }
    }
    disabled_scans(snapshot, report);
}

struct BrokerCheck<'a> {
    snapshot: &'a Snapshot,
    broker: &'a Broker,
    command: CommandLine<'a>,
}

impl BrokerCheck<'_> {
    fn damaged_replicas(&self, report: &mut Report) {
        let id = self.broker.id;
        let replicas = &self.broker.damage.replicas;
        for (partition, files) in replicas.iter().take(DETAILED_REPLICAS_MAX) {
            let remedy = self.remedy(partition, files.iter().any(|file| file.is_confirmed));
            let files = Vec::from_iter(files.iter().map(DamagedFile::to_string)).join("; ");
            let demotion = self.demotion_advice(partition).unwrap_or_default();
            report.problem(
                CHECK,
                format!("The replica of {partition} on broker {id} is damaged: {files}."),
                format!("{remedy}{demotion} See {MANUAL_PAGE}."),
            );
        }

        let others = Vec::from_iter(replicas.keys().skip(DETAILED_REPLICAS_MAX));
        if !others.is_empty() {
            let count = pluralize(
                others.len(),
                "more damaged replica",
                "more damaged replicas",
            );
            report.problem(
                CHECK,
                format!("Broker {id} has {count}: {}.", abbreviated(others)),
                "Its log and its page in the console name the files. Replace the disk: see docs/operations/replace.md.",
            );
        }
    }

    fn remedy(&self, partition: &TopicPartition, is_confirmed: bool) -> String {
        let assignment = self.snapshot.partition(partition);
        if assignment.is_some_and(|assignment| assignment.replicas.len() == 1) {
            return "This is the only replica, so it cannot be repaired. Put back a copy of the file, or accept the loss.".into();
        }

        let damage = &self.broker.damage;
        let mut repairs = damage.segment_repairs.iter();
        let in_place = repairs.find(|it| it.partition == *partition && it.kept_path.is_none());
        let Some(repair) = in_place else {
            return if !damage.is_segment_repair_enabled {
                let enable = set_key_command(self.command, self.broker, IN_PLACE_KEY, "true");
                format!("To repair it in place from the other replicas, run `{enable}`.")
            } else if is_confirmed {
                "If no repair in place begins, replace the replica by hand.".into()
            } else {
                UNCONFIRMED.into()
            };
        };

        let progress = format!("The repair in place is {}.", repair.progress());
        if repair.state == RepairState::Abandoned {
            format!(
                "{progress} Replace the disk, or delete its *.damaged-* files to resume the repairs."
            )
        } else if repair.obstacle.is_some() {
            format!("{progress} If that lasts, replace the replica by hand.")
        } else {
            progress
        }
    }

    /// A sentence to append, if the damaged replica leads although one without a finding could.
    fn demotion_advice(&self, partition: &TopicPartition) -> Option<String> {
        let id = self.broker.id;
        let assignment = self.snapshot.partition(partition)?;
        let can_take_over = |other: &Broker| {
            assignment.isr.contains(&other.id) && !other.damage.replicas.contains_key(partition)
        };
        if assignment.leader != Some(id) || !self.snapshot.live_brokers().any(can_take_over) {
            return None;
        }

        let demote = (self.command)("demote", &format!("--broker {id}"));
        Some(format!(
            " Followers and some consumers wait at the damage until the leadership moves, as with `{demote}`."
        ))
    }

    fn falling_epochs(&self, report: &mut Report) {
        let falls = self.broker.damage.epoch_falls.iter();
        let places = Vec::from_iter(
            falls.map(|(partition, offset)| format!("{partition} at offset {offset}")),
        );
        if places.is_empty() {
            return;
        }

        let id = self.broker.id;
        let places = abbreviated(places);
        report.advice(
            CHECK,
            format!("On broker {id}, leader epochs fall as if segments were copied from another topic: {places}."),
            format!("That is no damage, but a new replica may be unable to fetch these records. See {MANUAL_PAGE}."),
        );
    }

    fn repaired_segments(&self, report: &mut Report) {
        let repairs = self.broker.damage.segment_repairs.iter();
        let kept_files = Vec::from_iter(repairs.filter_map(|repair| repair.kept_path.as_deref()));
        if kept_files.is_empty() {
            return;
        }

        let id = self.broker.id;
        let count = pluralize(kept_files.len(), "damaged segment", "damaged segments");
        let files = abbreviated(kept_files);
        report.advice(
            CHECK,
            format!("Broker {id} has repaired {count} in place."),
            format!(
                "Check the disk. The broker keeps the damaged bytes for at most 7 days: {files}."
            ),
        );
    }

    fn slow_scan(&self, scan: &Scan, report: &mut Report) {
        let rate = scan.bytes_per_second;
        if rate == 0 {
            return;
        }

        let subject = format!("The scan of {} on broker {}", scan.log_dir, self.broker.id);
        let required = scan.required_bytes_per_second;
        if required > rate {
            // The margin covers growth, and the time in which the scan gives way to clients.
            let raise = set_key_command(
                self.command,
                self.broker,
                RATE_KEY,
                &required.saturating_mul(2).to_string(),
            );
            report.advice(
                CHECK,
                format!("{subject} needs {required} bytes/s for a pass in two weeks, but is limited to {rate}."),
                format!("If the disk has that capacity, run `{raise}`."),
            );
        } else if scan.pass_age > Some(PASS_AGE_MAX) {
            report.advice(
                CHECK,
                format!("{subject} began its pass more than two weeks ago, and has not completed it."),
                "Unless the broker or the scan was off, the disk is too busy. Move partitions to other disks.",
            );
        }
    }
}

fn disabled_scans(snapshot: &Snapshot, report: &mut Report) {
    let is_off = |scan: &Scan| scan.bytes_per_second == 0;
    let brokers = snapshot.live_brokers();
    let disabled = brokers.filter(|broker| broker.damage.scans.iter().any(is_off));
    let ids = Vec::from_iter(disabled.map(|broker| broker.id));
    if !ids.is_empty() {
        report.advice(
            CHECK,
            format!(
                "{RATE_KEY} is 0 on broker {}, so damaged records can go unnoticed.",
                abbreviated(ids)
            ),
            format!("Remove that setting to scan closed segments again. See {MANUAL_PAGE}."),
        );
    }
}

#[cfg(test)]
mod tests {
    use milena_base::BrokerId;

    use super::*;
    use crate::damage::{DamageReport, Repair};
    use crate::fixtures;

    /// Broker 1 leads `t-0`.
    fn cluster(replicas: &[i32]) -> Snapshot {
        let mut snapshot = fixtures::cluster(3);
        let topic = fixtures::topic(vec![fixtures::partition(replicas, replicas)], "2");
        snapshot.topics.insert("t".into(), topic);
        snapshot
    }

    fn report_of(snapshot: &mut Snapshot, broker: i32) -> &mut DamageReport {
        &mut snapshot.brokers.get_mut(&BrokerId(broker)).unwrap().damage
    }

    fn damage(snapshot: &mut Snapshot, broker: i32, index: i32) {
        let file = DamagedFile {
            path: "/data/0.log".into(),
            offsets: 5..10,
            description: "it is cut".into(),
            is_confirmed: true,
        };
        let partition = TopicPartition::new("t", index);
        report_of(snapshot, broker)
            .replicas
            .insert(partition, vec![file]);
    }

    fn output(snapshot: &Snapshot) -> String {
        let mut report = Report::default();
        check(
            snapshot,
            &|tool, arguments| format!("{tool} {arguments}"),
            &mut report,
        );
        let findings = report.findings.iter();
        let lines = findings.map(|finding| {
            format!(
                "{:?}: {} {}",
                finding.level, finding.message, finding.remedy
            )
        });
        Vec::from_iter(lines).join("\n")
    }

    #[track_caller]
    fn assert_reports(snapshot: &Snapshot, text: &str) {
        let output = output(snapshot);
        assert!(output.contains(text), "{output}");
    }

    #[test]
    fn the_remedy_depends_on_what_prevents_the_repair() {
        let mut snapshot = cluster(&[1, 2, 3]);
        assert_eq!(output(&snapshot), "");
        damage(&mut snapshot, 2, 0);
        assert_reports(
            &snapshot,
            "Problem: The replica of t-0 on broker 2 is damaged: /data/0.log: it is cut (offsets 5 to 9).",
        );
        assert_reports(&snapshot, "--add-config log.segment.repair.enable=true`");
        report_of(&mut snapshot, 2).is_segment_repair_enabled = true;
        assert_reports(&snapshot, "replace the replica by hand");

        snapshot.topics = cluster(&[2]).topics;
        assert_reports(&snapshot, "This is the only replica");
    }

    #[test]
    fn a_repair_in_place_is_reported_with_its_obstacle() {
        let with_repair = |state: RepairState, obstacle: Option<&str>| {
            let mut snapshot = cluster(&[1, 2, 3]);
            let is_done = state == RepairState::Done;
            if !is_done {
                damage(&mut snapshot, 2, 0);
            }
            report_of(&mut snapshot, 2).segment_repairs = vec![Repair {
                partition: TopicPartition::new("t", 0),
                state,
                obstacle: obstacle.map(str::to_owned),
                kept_path: is_done.then(|| "/data/0.log.damaged".into()),
            }];
            snapshot
        };
        let fetching = with_repair(RepairState::Fetching, None);
        assert_reports(&fetching, "in place is fetching a new copy. See");
        let denied = with_repair(RepairState::Waiting, Some("broker 1 denies READ"));
        assert_reports(&denied, "waiting: broker 1 denies READ. If that lasts");
        let abandoned = with_repair(RepairState::Abandoned, Some("it fails"));
        assert_reports(&abandoned, "abandoned: it fails. Replace the disk");
        let done = with_repair(RepairState::Done, None);
        assert_reports(&done, "Advice: Broker 2 has repaired 1 damaged segment");
        assert_reports(&done, "7 days: /data/0.log.damaged.");
    }

    #[test]
    fn a_demotion_is_advised_only_if_a_sound_replica_can_lead() {
        let mut snapshot = cluster(&[1, 2]);
        damage(&mut snapshot, 1, 0);
        assert_reports(&snapshot, "`demote --broker 1`");
        damage(&mut snapshot, 2, 0);
        assert!(!output(&snapshot).contains("demote"));
    }

    #[test]
    fn falling_epochs_are_advice() {
        let mut snapshot = cluster(&[1]);
        let falls = &mut report_of(&mut snapshot, 1).epoch_falls;
        falls.insert(TopicPartition::new("t", 0), 300);
        assert_reports(&snapshot, "Advice: On broker 1, leader epochs fall");
        assert_reports(&snapshot, "t-0 at offset 300.");
    }

    #[test]
    fn many_damaged_replicas_share_a_finding() {
        let mut snapshot = cluster(&[1, 2, 3]);
        for index in 0..22 {
            damage(&mut snapshot, 2, index);
        }
        assert_eq!(output(&snapshot).lines().count(), 21);
        assert_reports(&snapshot, "has 2 more damaged replicas: t-20, t-21.");
    }

    #[test]
    fn a_scan_is_reported_if_a_pass_takes_over_two_weeks() {
        let with_scan = |bytes_per_second, pass_age| {
            let mut snapshot = cluster(&[1]);
            report_of(&mut snapshot, 1).scans.push(Scan {
                log_dir: "/data".into(),
                bytes_per_second,
                required_bytes_per_second: 100,
                pass_age,
            });
            snapshot
        };
        assert_eq!(output(&with_scan(100, Some(PASS_AGE_MAX))), "");
        assert_reports(&with_scan(99, None), "log.scan.max.bytes.per.second=200`");
        assert_reports(&with_scan(100, Some(2 * PASS_AGE_MAX)), "two weeks ago");
        assert_reports(&with_scan(0, None), "is 0 on broker 1");
    }
}
