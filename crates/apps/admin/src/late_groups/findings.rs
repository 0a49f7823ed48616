//! The findings about late groups. Only a group that has members and whose lag grows is a problem.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::trend::Trend;
use super::{LateGroups, LateTopic};
use crate::doctor::{CommandLine, Report};
use crate::wording::{abbreviated, pluralize};

const CHECK: &str = "late groups";
/// Further groups share one finding.
const FINDINGS_MAX: usize = 5;

impl LateGroups {
    /// `settling` has the groups that have rebalanced within [`super::SETTLING_MS`]. Their lag may have grown while they
    /// had no members, as that of a batch job does.
    pub fn report(&self, settling: &BTreeSet<&str>, command: CommandLine<'_>, report: &mut Report) {
        let is_problem = |it: &LateTopic| {
            it.has_members && it.trend.is_growing() && !settling.contains(it.group.as_str())
        };
        let mut late = Vec::from_iter(&self.late);
        late.sort_by_key(|it| Reverse((is_problem(it), it.has_members, it.waited_seconds)));
        let (named, others) = late.split_at(late.len().min(FINDINGS_MAX));

        for topic in named {
            let add = if is_problem(topic) {
                Report::problem
            } else {
                Report::advice
            };
            add(report, CHECK, topic.message(), topic.remedy(command));
        }
        if !others.is_empty() {
            let names = abbreviated(
                others
                    .iter()
                    .map(|it| format!("{} in {}", it.group, it.partition.0)),
            );
            let describe = command("kafka-consumer-groups", "--describe --all-groups");
            report.advice(
                CHECK,
                format!("Further late groups: {names}."),
                format!("`{describe}` lists their lag."),
            );
        }

        for (reason, (ids, can_hide_problem)) in &self.unchecked {
            let reason = if ids.is_empty() {
                reason.clone()
            } else {
                format!("group {}: {reason}", abbreviated(ids))
            };
            if *can_hide_problem {
                report.not_checked(CHECK, reason);
            } else {
                report.advice_not_checked(CHECK, &reason);
            }
        }
    }
}

/// Why a group is late.
enum Cause {
    NoMembers,
    StuckPartition,
    SlowPartition,
    SlowEverywhere,
}

impl LateTopic {
    fn cause(&self) -> Cause {
        match self.trend {
            _ if !self.has_members => Cause::NoMembers,
            // A record that blocks a member blocks all of its partitions, but says nothing about other members.
            Trend::Stalled { .. }
                if !self.is_everywhere || self.is_one_member || self.partitions == 1 =>
            {
                Cause::StuckPartition
            }
            _ if self.is_everywhere => Cause::SlowEverywhere,
            _ => Cause::SlowPartition,
        }
    }

    fn message(&self) -> String {
        let (topic, index) = &self.partition;
        let state = match self.cause() {
            Cause::NoMembers => "has no members, and is late",
            Cause::StuckPartition => "is stuck",
            Cause::SlowEverywhere if self.trend.is_growing() => "is slow everywhere,",
            Cause::SlowEverywhere | Cause::SlowPartition => "is late",
        };
        let member = self.member.as_ref().map_or(String::new(), |member| {
            format!(
                " for member {} (client {} at {})",
                member.id,
                member.client_id,
                member.host.trim_start_matches('/')
            )
        });
        let trend = match self.trend {
            _ if !self.has_members => String::new(),
            Trend::Unknown => " It is not known yet whether the lag grows.".into(),
            Trend::Stalled { minutes } => {
                format!(" The delay has grown with the clock for {minutes} minutes.")
            }
            Trend::FallingBehind {
                minutes,
                records_before,
                records,
            } => {
                format!(
                    " The lag has grown from {records_before} to {records} records in {minutes} minutes."
                )
            }
            Trend::NotGrowing => " The lag does not grow.".into(),
            Trend::Periodic => {
                " The group has caught up from such a delay within the last hour.".into()
            }
        };
        format!(
            "Group {} {state} in {} of {} of {topic}, with a lag of {}. Offset {} of {topic}-{index} has waited {} \
             minutes{member}.{trend}",
            self.group,
            self.late_partitions,
            pluralize(self.partitions, "partition", "partitions"),
            pluralize(self.records as usize, "record", "records"),
            self.record.offset,
            self.waited_seconds / 60,
        )
    }

    fn remedy(&self, command: CommandLine<'_>) -> String {
        let (topic, index) = &self.partition;
        let offset = self.record.offset;
        let show = command(
            "records",
            &format!("--topic {topic} --partition {index} --offset {offset} --limit 1"),
        );
        let action = match self.cause() {
            Cause::NoMembers => {
                "Start its consumers, or delete the group if it is no longer used. This is normal between the runs of a \
                 batch job."
            }
            Cause::StuckPartition => {
                "Check that member's log: it may fail on this record, or not commit."
            }
            _ if self.trend == Trend::Unknown => {
                "Run the doctor again in five minutes, and compare the offsets. A producer that writes old timestamps \
                 can also cause this finding."
            }
            _ if matches!(self.trend, Trend::NotGrowing | Trend::Periodic) => {
                "No action is needed if this delay is acceptable."
            }
            Cause::SlowPartition => {
                "Check that member's log and load, and whether one key dominates the partition."
            }
            Cause::SlowEverywhere => {
                "Check the members' logs and the services that they call. Add consumers, up to one for each partition."
            }
        };
        format!("{action} `{show}` shows the next record.")
    }
}
