//! The combined knowledge of a share group's members: the delivery history of each record.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::TopicIdPartition;

use super::jobs;
use crate::partition_checks::{Check, PartitionChecks, violation};
use crate::plan::{MILLI, Time};

/// `group.share.delivery.count.limit` in a run.
pub const DELIVERIES_MAX: i16 = 10;

/// How long a leader delivers after the store last confirmed it: half of `broker.session.timeout.ms` in a run.
const LEASE: Time = 1_500 * MILLI;

/// A record's final state, as far as it is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FinalState {
    #[default]
    Open,
    /// A member accepted or rejected it but got no response.
    Uncertain,
    /// The acknowledgement succeeded at this time.
    Confirmed(Time),
}

/// The last delivery of a record that reached its member.
#[derive(Clone, Debug)]
struct Delivery {
    member: usize,
    count: i16,
    at: Time,
    /// The epoch of the delivering leader, if it is certain.
    epoch: Option<i32>,
}

#[derive(Clone, Debug, Default)]
struct RecordHistory {
    last: Option<Delivery>,
    final_state: FinalState,
    /// The members that have sent an accept or a reject. It may be held up, and arrive when its member has the record again.
    acked_by: BTreeSet<usize>,
    /// A member has sent an accept, which may have taken effect.
    may_be_accepted: bool,
}

/// The delivery histories of all records.
#[derive(Debug, Default)]
pub struct DeliveryHistory {
    records: BTreeMap<(TopicIdPartition, i64), RecordHistory>,
    /// The unanswered fetches of each partition. Each may have delivered records that no member received.
    lost: BTreeMap<TopicIdPartition, i16>,
    /// The last reported backlog of each partition.
    backlog: BTreeMap<TopicIdPartition, i64>,
    has_dead_letters: bool,
}

/// A fetch's member, its target, and the partition's leader at the time.
#[derive(Clone, Copy, Debug)]
pub struct FetchedBy {
    pub member: usize,
    pub node: usize,
    pub sent_at: Time,
    pub leader: Option<(i32, usize)>,
}

impl DeliveryHistory {
    pub fn new(has_dead_letters: bool) -> DeliveryHistory {
        DeliveryHistory {
            has_dead_letters,
            ..DeliveryHistory::default()
        }
    }

    /// \[34\], \[35\] and \[37\]: a finished record is never redelivered, and each delivery is counted.
    pub fn on_delivered(
        &mut self,
        (id, offset): (TopicIdPartition, i64),
        count: i16,
        by: FetchedBy,
        (now, checks): (Time, &PartitionChecks),
    ) -> Check {
        let history = self.records.entry((id, offset)).or_default();
        let details = || format!("{offset} of {id:?}, delivery {count} by {by:?}: {history:?}");
        if !(1..=DELIVERIES_MAX).contains(&count) {
            return violation("deliveries-are-counted", details());
        }
        let leader = by
            .leader
            .filter(|leader| checks.leader(id) == Some(*leader));
        let epoch = leader
            .filter(|(_, node)| *node == by.node)
            .map(|(epoch, _)| epoch);
        // A stale leader stops delivering when its lease expires.
        let lease = if epoch.is_some() { 0 } else { LEASE };
        if let FinalState::Confirmed(at) = history.final_state
            && at + lease <= by.sent_at
        {
            return violation("what-is-done-stays-done", details());
        }
        let before = history.last.as_ref();
        let before = before.filter(|last| epoch.is_some() && last.epoch == epoch);
        if before.is_some_and(|last| last.at <= by.sent_at && last.count >= count) {
            return violation("deliveries-are-counted", details());
        }
        if before.is_some_and(|last| last.count > count) {
            // The record was released while this response was in transit, as when its connection closes.
            return Ok(());
        }
        history.final_state = match history.final_state {
            FinalState::Confirmed(at) => FinalState::Confirmed(at),
            _ if history.acked_by.contains(&by.member) => FinalState::Uncertain,
            _ => FinalState::Open,
        };
        history.last = Some(Delivery {
            member: by.member,
            count,
            at: now,
            epoch,
        });
        Ok(())
    }

    /// \[34\]: only the member that holds a record can finish it. Acknowledgements of an already finished record succeed
    /// but have no effect.
    pub fn on_acknowledged(
        &mut self,
        member: usize,
        (id, offset): (TopicIdPartition, i64),
        now: Time,
    ) -> Check {
        let lost = self.lost.get(&id).copied().unwrap_or(0);
        let history = self.records.entry((id, offset)).or_default();
        let Some(last) = &history.last else {
            return violation(
                "one-member-ends-a-record",
                "a record that was never delivered",
            );
        };
        let is_exhausted = last.count.saturating_add(lost) >= DELIVERIES_MAX;
        match (last.member == member, history.final_state) {
            (true, FinalState::Open | FinalState::Uncertain) => {
                history.final_state = FinalState::Confirmed(now)
            }
            (false, FinalState::Open) if !is_exhausted => {
                return violation(
                    "one-member-ends-a-record",
                    format!("{offset} of {id:?} by member {member}: {history:?}"),
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Records an acknowledgement whose outcome is not known yet.
    pub fn on_ack_sent(
        &mut self,
        member: usize,
        (id, offset): (TopicIdPartition, i64),
        accepts: bool,
    ) {
        let history = self.records.entry((id, offset)).or_default();
        history.acked_by.insert(member);
        history.may_be_accepted |= accepts;
        let last = history.last.as_ref();
        if history.final_state == FinalState::Open && last.is_some_and(|last| last.member == member)
        {
            history.final_state = FinalState::Uncertain;
        }
    }

    /// Records that a fetch of these partitions got no response.
    pub fn on_fetch_lost(&mut self, ids: impl IntoIterator<Item = TopicIdPartition>) {
        for id in ids {
            let lost = self.lost.entry(id).or_default();
            *lost = lost.saturating_add(1);
        }
    }

    /// Records the backlog that the leader reported.
    pub fn on_backlog(&mut self, id: TopicIdPartition, records: i64) {
        self.backlog.insert(id, records);
    }

    /// Describes the first unfinished record, or a partition that still has a backlog.
    pub fn unfinished(&self, topics: &[String], checks: &PartitionChecks) -> Option<String> {
        let all = checks.live_partitions();
        let letters = jobs::dead_letters(checks);
        for (id, known) in all.filter(|(_, known)| known.belongs_to(topics)) {
            let lost = self.lost.get(id).copied().unwrap_or(0);
            for (offset, value) in &known.values {
                let history = self.records.get(&(*id, *offset));
                let is_finished =
                    history.is_some_and(|history| history.final_state != FinalState::Open);
                let last = history.and_then(|history| history.last.as_ref());
                let count = last.map_or(0, |last| last.count);
                // Lost deliveries also count.
                if !is_finished && count.saturating_add(lost) < DELIVERIES_MAX {
                    return Some(format!(
                        "{offset} of {} is not done: {history:?}",
                        known.name
                    ));
                }
                // [35]: a finished record that was never accepted has a dead letter, and each copy has its value.
                let copies = letters.get(&(known.name.as_str(), *offset));
                let is_dead = history.is_none_or(|history| !history.may_be_accepted);
                let is_missing = self.has_dead_letters && is_dead && copies.is_none();
                if is_missing
                    || copies.is_some_and(|all| all.iter().any(|copy| *copy != Some(*value)))
                {
                    let name = &known.name;
                    return Some(format!(
                        "{offset} of {name} has the dead letters {copies:?}: {history:?}"
                    ));
                }
            }
            let backlog = self.backlog.get(id);
            if backlog != Some(&0) && !known.values.is_empty() {
                return Some(format!("{} has {backlog:?} records left", known.name));
            }
        }
        None
    }
}
