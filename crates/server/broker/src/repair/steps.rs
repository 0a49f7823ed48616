//! The phases of one repair.
//!
//! Leaving the ISR once is not enough. A leader that runs Apache Kafka or an older Milena can add the replica again
//! because of a fetch that the old log sent, and the controller accepts that. The replica therefore stays withdrawn,
//! and thus cannot be elected, until its new log has caught up. If it finds itself in the ISR before, it withdraws again.

use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Offset, TopicIdPartition, TopicPartition};
use milena_metadata::{Image, Partition as Assigned};
use tracing::warn;

use super::RepairEffect;
use super::obstacles::{DiskCheck, Obstacle, check_cluster};
use super::sources::Sources;
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;
use crate::partitions::repairs::{KeptFolder, RepairState, RepairStatus};
use crate::partitions::withdrawal::is_withdrawn;

/// The metadata must allow the replacement for this long. Meanwhile the last fetch ends, and a withdrawal that another
/// replica has sent at the same time becomes visible.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(30);
/// A new copy that does not grow for this long is reported as stalled.
const STALL_TIME: Duration = Duration::from_secs(30);

enum Phase {
    Withdrawing {
        damaged: Arc<Hosted>,
        deadline: Instant,
        /// Since when the metadata has allowed the replacement.
        excluded_since: Option<Instant>,
    },
    /// The metadata mailbox renames the folder.
    SettingAside {
        damaged: Arc<Hosted>,
    },
    Fetching,
    /// The real directory is reported, so the leader can add the replica to the ISR.
    Rejoining,
}

pub(super) enum Outcome {
    Continues(Option<RepairEffect>),
    Completed,
    Cancelled(Obstacle),
}

pub(super) struct Repair {
    broker: Broker,
    pub id: TopicIdPartition,
    pub name: TopicPartition,
    /// The log directory of the damaged copy.
    dir: DirIndex,
    phase: Phase,
    /// The partition epoch and the time of the last request to withdraw.
    last_request: Option<(i32, Instant)>,
    log_end: Offset,
    log_end_changed_at: Instant,
}

impl Repair {
    pub fn begin(broker: &Broker, damaged: Arc<Hosted>, now: Instant) -> Repair {
        let name = &damaged.partition.name;
        warn!(
            "Repairing {name}: the replica withdraws from the ISR, and from the leadership if it has it."
        );
        let phase = Phase::Withdrawing {
            damaged: damaged.clone(),
            deadline: now + WITHDRAWAL_TIMEOUT,
            excluded_since: None,
        };
        Repair::new(broker, &damaged, phase, now)
    }

    /// Continues a copy that was still withdrawn when the earlier process ended.
    pub fn resume_copy(
        broker: &Broker,
        image: &Image,
        folder: &KeptFolder,
        now: Instant,
    ) -> Option<Repair> {
        let topic = image.topics.get(folder.id.topic_id)?;
        let name = TopicPartition::new(topic.name.as_str(), folder.id.partition);
        broker.partitions.hold_withdrawal(folder.id);
        Some(Repair::at(
            broker,
            folder.id,
            name,
            folder.dir,
            Phase::Fetching,
            now,
        ))
    }

    /// Continues a copy whose withdrawal has ended. Fetches of the old log no longer count, because the broker epoch is
    /// new.
    pub fn resume(broker: &Broker, hosted: &Hosted, now: Instant) -> Repair {
        Repair::new(broker, hosted, Phase::Rejoining, now)
    }

    fn new(broker: &Broker, hosted: &Hosted, phase: Phase, now: Instant) -> Repair {
        let name = hosted.partition.name.clone();
        Repair::at(broker, hosted.partition.id, name, hosted.dir(), phase, now)
    }

    fn at(
        broker: &Broker,
        id: TopicIdPartition,
        name: TopicPartition,
        dir: DirIndex,
        phase: Phase,
        now: Instant,
    ) -> Repair {
        Repair {
            broker: broker.clone(),
            id,
            name,
            dir,
            phase,
            last_request: None,
            log_end: Offset::NONE,
            log_end_changed_at: now,
        }
    }

    /// The damaged copy, until it is set aside.
    fn damaged_copy(&self) -> Option<&Arc<Hosted>> {
        match &self.phase {
            Phase::Withdrawing { damaged, .. } | Phase::SettingAside { damaged } => {
                damaged.is_in_dir(self.dir).then_some(damaged)
            }
            Phase::Fetching | Phase::Rejoining => None,
        }
    }

    /// Fetching stops only once the controller has acted. An in-sync replica that stopped earlier would block producers
    /// for as long as no controller is available.
    pub fn pauses_fetching(&self, assigned: &Assigned) -> bool {
        self.damaged_copy().is_some() && is_withdrawn(assigned, self.broker.view.node())
    }

    pub fn status(&self, now: Instant) -> RepairStatus {
        let state = match self.phase {
            Phase::Withdrawing { .. } => RepairState::Withdrawing,
            _ => RepairState::Fetching,
        };
        let is_stalled =
            state == RepairState::Fetching && now.since(self.log_end_changed_at) >= STALL_TIME;
        let reason = is_stalled.then(|| {
            let offset = self.log_end;
            format!("the new copy has stopped at offset {offset}; if the leader is damaged too, elect another one")
        });
        RepairStatus { state, reason }
    }

    pub fn step(&mut self, sources: &mut Sources, now: Instant, out: &mut Outbox) -> Outcome {
        let image = self.broker.view.image();
        let assigned = image.topics.partition(self.id.topic_id, self.id.partition);
        let Some(assigned) =
            assigned.filter(|assigned| assigned.replicas.contains(&self.broker.view.node()))
        else {
            return Outcome::Cancelled(Obstacle::NoLongerNeeded);
        };
        let partitions = &self.broker.partitions;
        let dir = partitions.dir_index(self.id).unwrap_or(self.dir);
        if partitions.dirs.get(dir).is_offline() {
            return Outcome::Cancelled(Obstacle::UnavailableDirectory);
        }

        self.track_progress(now);
        match self.phase {
            Phase::Withdrawing { deadline, .. } if deadline <= now => {
                Outcome::Cancelled(Obstacle::WithdrawalTimeout)
            }
            Phase::Withdrawing { .. } => self.await_exclusion(assigned, sources, now, out),
            Phase::SettingAside { .. } => self.await_rename(assigned, now, out),
            Phase::Fetching => self.await_copy(assigned, now, out),
            Phase::Rejoining => self.await_isr(assigned),
        }
    }

    fn track_progress(&mut self, now: Instant) {
        let hosted = self.broker.partitions.hosted_if_open(self.id);
        let log_end = hosted.map_or(Offset::ZERO, |hosted| hosted.partition.reader().log_end());
        if log_end != self.log_end {
            self.log_end = log_end;
            self.log_end_changed_at = now;
        }
    }

    fn await_exclusion(
        &mut self,
        assigned: &Assigned,
        sources: &mut Sources,
        now: Instant,
        out: &mut Outbox,
    ) -> Outcome {
        let Some(damaged) = self.damaged_copy().cloned() else {
            return Outcome::Cancelled(Obstacle::NoLongerNeeded);
        };
        if let Err(obstacle) = check_cluster(&self.broker, &damaged) {
            return Outcome::Cancelled(obstacle);
        }
        self.stay_withdrawn(assigned, now, out);

        let Some(since) = self.track_exclusion(assigned, now) else {
            return Outcome::Continues(None);
        };
        let settled_at = since + SETTLE_TIME;
        if now < settled_at {
            return Outcome::Continues(None);
        }
        // The controller may have elected another replica than the one that allowed the withdrawal, and any leader may
        // have found damage since then.
        match sources.check(assigned.leader, &self.name, settled_at, now, out) {
            Ok(size) => {
                if let Err(obstacle) = DiskCheck::new(&self.broker, self.dir, out).check(size) {
                    return Outcome::Cancelled(obstacle);
                }
                self.phase = Phase::SettingAside {
                    damaged: damaged.clone(),
                };
                Outcome::Continues(Some(RepairEffect::ReplaceLog(damaged)))
            }
            Err(Obstacle::UncheckedSource) => Outcome::Continues(None),
            Err(obstacle) => Outcome::Cancelled(obstacle),
        }
    }

    /// Returns since when the metadata has allowed the replacement.
    fn track_exclusion(&mut self, assigned: &Assigned, now: Instant) -> Option<Instant> {
        let is_excluded = self.is_excluded(assigned);
        let Phase::Withdrawing { excluded_since, .. } = &mut self.phase else {
            return None;
        };
        *excluded_since = is_excluded.then(|| excluded_since.unwrap_or(now));
        *excluded_since
    }

    /// Whether the partition no longer relies on this replica's records.
    fn is_excluded(&self, assigned: &Assigned) -> bool {
        let node = self.broker.view.node();
        is_withdrawn(assigned, node)
            && assigned.leader != node
            && !assigned.isr.contains(&node)
            && !assigned.elr.contains(&node)
    }

    /// Repeats the withdrawal if it was lost, or if a late request has undone it.
    fn stay_withdrawn(&mut self, assigned: &Assigned, now: Instant, out: &mut Outbox) {
        let node = self.broker.view.node();
        let is_in_effect = is_withdrawn(assigned, node) && !assigned.isr.contains(&node);
        let is_due = self.last_request.is_none_or(|(epoch, sent_at)| {
            !is_in_effect
                && (epoch != assigned.partition_epoch || now.since(sent_at) >= RESEND_INTERVAL)
        });
        if is_due {
            self.last_request = Some((assigned.partition_epoch, now));
            self.broker.partitions.withdraw(self.id, now, out);
        }
    }

    fn await_rename(&mut self, assigned: &Assigned, now: Instant, out: &mut Outbox) -> Outcome {
        // In this order, a rename that ends between the two checks is not taken for a failure.
        let may_be_running = self
            .broker
            .partitions
            .is_unresponsive(DirCaller::Metadata, self.dir);
        if self.damaged_copy().is_none() {
            self.phase = Phase::Fetching;
        } else if !may_be_running {
            return Outcome::Cancelled(Obstacle::UnavailableDirectory);
        }
        self.stay_withdrawn(assigned, now, out);
        Outcome::Continues(None)
    }

    fn await_copy(&mut self, assigned: &Assigned, now: Instant, out: &mut Outbox) -> Outcome {
        let copy = self.broker.partitions.hosted_if_open(self.id);
        // After a restart, this can be a log that was never set aside, or one that an operator has put back.
        if copy.as_ref().is_some_and(|copy| !copy.has_lost_records()) {
            return Outcome::Cancelled(Obstacle::NoLongerNeeded);
        }
        if !copy.is_some_and(|copy| copy.has_caught_up()) {
            self.stay_withdrawn(assigned, now, out);
            return Outcome::Continues(None);
        }
        self.broker.partitions.end_withdrawal(out);
        self.phase = Phase::Rejoining;
        Outcome::Continues(Some(RepairEffect::ApplyRole(self.id)))
    }

    fn await_isr(&self, assigned: &Assigned) -> Outcome {
        let node = self.broker.view.node();
        if assigned.has_leader() && assigned.isr.contains(&node) && !is_withdrawn(assigned, node) {
            Outcome::Completed
        } else {
            Outcome::Continues(None)
        }
    }
}
