//! A member of a consumer group (KIP-848) or a classic group ([`ClassicMember`]). It sends heartbeats, reads its
//! assignment from the committed offsets, and commits. In some groups, it keeps changing between the two protocols.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use milena_base::{ErrorCode, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, FetchRequest, FetchResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, Str,
};

use super::classic_member::ClassicMember;
use super::coordinators::{Coordinators, GROUP};
use super::ledger::{Ledger, MemberAssignment};
use super::reader::{FETCH_VERSION, Reader};
use super::subscription::Subscription;
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View};
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{MILLI, Time};

const HEARTBEAT_EVERY: Time = 900 * MILLI;
const COMMIT_EVERY: Time = 400 * MILLI;
/// One in this many heartbeats is replaced by a change of the protocol.
const CHANGE_ONE_IN: u64 = 6;

/// The request in flight.
#[derive(Clone, Debug)]
enum MemberRequest {
    /// A heartbeat to this node, with the owned partitions.
    Heartbeat(usize, Vec<TopicIdPartition>),
    /// A request of the classic protocol.
    ClassicMember(usize),
    /// An offset fetch, with the smallest valid result for each partition.
    OffsetFetch(Vec<(TopicIdPartition, i64)>),
    Commit(Vec<(TopicIdPartition, i64)>),
    Fetch,
    /// It leaves before a change of the protocol. The response does not matter.
    Leave,
}

/// A member of a consumer group or a classic one.
pub struct Member {
    group: Str,
    name: Str,
    brokers: Vec<usize>,
    topics: Vec<String>,
    subscription: Subscription,
    view: View,
    coordinators: Coordinators,
    ledger: Rc<RefCell<Ledger>>,
    classic: Option<ClassicMember>,
    changes_protocol: bool,
    /// Zero if it must join.
    epoch: i32,
    /// The assigned partitions with their last committed offsets. `None` if the offset must be fetched first.
    owned: BTreeMap<TopicIdPartition, Option<i64>>,
    reader: Reader,
    in_flight: Option<(u64, Time, MemberRequest)>,
    next_tag: u64,
    heartbeat_at: Time,
    commit_at: Time,
    retry_at: Time,
    wake: Time,
    commits: u64,
}

impl Member {
    pub fn new(
        at: usize,
        (brokers, topics): (Vec<usize>, Vec<String>),
        ledger: Rc<RefCell<Ledger>>,
        subscription: Subscription,
        is_classic: bool,
    ) -> Member {
        let group = Str::from(if is_classic { "classic" } else { "readers" });
        let changes_protocol = ledger.borrow().changes_protocol;
        Member {
            changes_protocol,
            classic: is_classic.then(|| ClassicMember::new(group.clone(), topics.clone())),
            group,
            name: Str::from(format!("member{at}")),
            brokers,
            topics,
            subscription,
            view: View::default(),
            coordinators: Coordinators::default(),
            ledger,
            epoch: 0,
            owned: BTreeMap::new(),
            reader: Reader {
                committed: true,
                ..Reader::default()
            },
            in_flight: None,
            next_tag: 0,
            heartbeat_at: 0,
            commit_at: 0,
            retry_at: 0,
            wake: 0,
            commits: 0,
        }
    }

    /// Sends the next request.
    fn send_next(&mut self, cx: &mut Cx<'_>) {
        if self.in_flight.is_some() || cx.now < self.retry_at {
            return;
        }
        let group = self.group.clone();
        let coordinator = self.coordinators.find(GROUP, &group, &self.brokers, cx);
        let Some(coordinator) = coordinator else {
            return;
        };
        let tag = self.next_tag;
        let request = if self.epoch == 0 || cx.now >= self.heartbeat_at {
            self.send_to_coordinator(coordinator, tag, cx)
        } else if self.owned.values().any(Option::is_none) {
            let new = self.owned.iter().filter(|(_, at)| at.is_none());
            let new: Vec<TopicIdPartition> = new.map(|(id, _)| *id).collect();
            cx.send(coordinator, self.offset_fetch(&new), 10, tag);
            let ledger = self.ledger.borrow();
            MemberRequest::OffsetFetch(new.iter().map(|id| (*id, ledger.offset_min(*id))).collect())
        } else if let Some(offsets) = self
            .uncommitted_offsets()
            .filter(|_| cx.now >= self.commit_at)
        {
            cx.send(coordinator, self.commit(&offsets), 10, tag);
            self.ledger.borrow_mut().on_commit_sent(&offsets);
            MemberRequest::Commit(offsets)
        } else {
            let Some(leader) = self.next_leader(cx) else {
                return;
            };
            let partitions = self.owned.keys().filter_map(|id| {
                let (node, epoch) = self.current_leader(id)?;
                (node == leader).then_some((*id, epoch))
            });
            let partitions: Vec<(TopicIdPartition, i32)> = partitions.collect();
            cx.send(leader, self.reader.request(&partitions), FETCH_VERSION, tag);
            MemberRequest::Fetch
        };
        self.next_tag += 1;
        self.in_flight = Some((tag, cx.now, request));
    }

    fn send_to_coordinator(
        &mut self,
        coordinator: usize,
        tag: u64,
        cx: &mut Cx<'_>,
    ) -> MemberRequest {
        if self.changes_protocol && self.epoch != 0 && cx.prng.chance(1, CHANGE_ONE_IN) {
            self.change_protocol(coordinator, tag, cx);
            return MemberRequest::Leave;
        }
        if let Some(classic) = &mut self.classic {
            classic.send_next(coordinator, tag, &self.view, cx);
            return MemberRequest::ClassicMember(coordinator);
        }
        let owned: Vec<TopicIdPartition> = self.owned.keys().copied().collect();
        let request = self.heartbeat(&owned, cx);
        cx.send(coordinator, request, 1, tag);
        MemberRequest::Heartbeat(coordinator, owned)
    }

    /// Leaves the group, to join it as a new member with the other protocol, as in a rolling restart.
    fn change_protocol(&mut self, coordinator: usize, tag: u64, cx: &mut Cx<'_>) {
        if let Some(mut classic) = self.classic.take() {
            classic.leave();
            classic.send_next(coordinator, tag, &self.view, cx);
            self.name = Str::from(format!("member-{:x}", cx.prng.next_u64()));
        } else {
            self.epoch = -1;
            let request = self.heartbeat(&[], cx);
            cx.send(coordinator, request, 1, tag);
            self.classic = Some(ClassicMember::new(self.group.clone(), self.topics.clone()));
        }
        self.epoch = 0;
        self.owned.clear();
    }

    /// The leader of one of its partitions.
    fn next_leader(&self, cx: &mut Cx<'_>) -> Option<usize> {
        let number = cx.prng.next_u64();
        let at = number.checked_rem(self.owned.len() as u64)?;
        let id = self.owned.keys().nth(at as usize)?;
        Some(self.current_leader(id)?.0)
    }

    /// A partition's leader and its epoch. Java's consumer also avoids one that is older than its committed offset,
    /// because that offset may be beyond the end of an isolated former leader's log (KIP-320).
    fn current_leader(&self, id: &TopicIdPartition) -> Option<(usize, i32)> {
        let leader = self.view.leaders.get(id).copied();
        leader.filter(|(_, epoch)| *epoch >= self.position_epoch(id))
    }

    fn position_epoch(&self, id: &TopicIdPartition) -> i32 {
        self.reader.epochs.get(id).copied().unwrap_or(-1)
    }

    /// Offsets that are to be committed.
    fn uncommitted_offsets(&self) -> Option<Vec<(TopicIdPartition, i64)>> {
        let offsets = self.owned.iter().filter_map(|(id, committed)| {
            let position = *self.reader.positions.get(id)?;
            (committed.is_some_and(|committed| committed < position)).then_some((*id, position))
        });
        let offsets: Vec<(TopicIdPartition, i64)> = offsets.collect();
        (!offsets.is_empty()).then_some(offsets)
    }

    fn heartbeat(
        &mut self,
        owned: &[TopicIdPartition],
        cx: &mut Cx<'_>,
    ) -> ConsumerGroupHeartbeatRequest {
        let topics = self.subscription.next(&self.topics, cx.prng);
        let owned = owned.iter().map(|id| TopicPartitions {
            topic_id: id.topic_id,
            partitions: vec![id.partition],
        });
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.name.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 5000,
            subscribed_topic_names: Some(topics),
            topic_partitions: Some(owned.collect()),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    fn offset_fetch(&self, new: &[TopicIdPartition]) -> OffsetFetchRequest {
        let topics = new.iter().map(|id| OffsetFetchRequestTopics {
            topic_id: id.topic_id,
            partition_indexes: vec![id.partition],
            ..OffsetFetchRequestTopics::default()
        });
        OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: self.group.clone(),
                member_id: self.classic.is_none().then(|| self.name.clone()),
                member_epoch: if self.classic.is_some() {
                    -1
                } else {
                    self.epoch
                },
                topics: Some(topics.collect()),
            }],
            require_stable: true,
            ..OffsetFetchRequest::default()
        }
    }

    fn commit(&self, offsets: &[(TopicIdPartition, i64)]) -> OffsetCommitRequest {
        let topics = offsets.iter().map(|(id, offset)| OffsetCommitRequestTopic {
            topic_id: id.topic_id,
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: id.partition,
                committed_offset: *offset,
                committed_leader_epoch: self.position_epoch(id),
                committed_metadata: Some(Str::default()),
                ..Default::default()
            }],
            ..OffsetCommitRequestTopic::default()
        });
        OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.name.clone(),
            topics: topics.collect(),
            ..OffsetCommitRequest::default()
        }
    }

    /// [29]: a member that keeps a partition is its only owner.
    fn on_heartbeat_response(
        &mut self,
        (coordinator, retained): (usize, &[TopicIdPartition]),
        decoded: ConsumerGroupHeartbeatResponse,
        sent_at: Time,
        cx: &Cx<'_>,
    ) -> Check {
        self.epoch = decoded.member_epoch;
        self.heartbeat_at = cx.now + HEARTBEAT_EVERY;
        if let Some(assignment) = decoded.assignment {
            let topics = assignment.topic_partitions.iter();
            let ids = topics.flat_map(|topic| {
                let id = |partition: &i32| TopicIdPartition::new(topic.topic_id, *partition);
                topic.partitions.iter().map(id)
            });
            let before = std::mem::take(&mut self.owned);
            self.owned = ids
                .map(|id| (id, before.get(&id).copied().flatten()))
                .collect();
            if !self.owned.keys().eq(before.keys()) {
                // Report the changed assignment immediately.
                self.heartbeat_at = cx.now;
            }
        }
        let granted = MemberAssignment {
            member: self.name.clone(),
            epoch: self.epoch,
            coordinator,
        };
        let mut ledger = self.ledger.borrow_mut();
        for id in self.owned.keys() {
            if retained.contains(id) {
                ledger.check_retained(&granted, *id, sent_at)?
            } else {
                ledger.on_assigned(&granted, *id, cx.now)
            }
        }
        Ok(())
    }

    /// [29]: a partition has one owner per generation.
    fn on_classic_response(
        &mut self,
        coordinator: usize,
        response: RawResponse,
        sent_at: Time,
        now: Time,
    ) -> Result<ErrorCode, crate::partition_checks::Violation> {
        let classic = self.classic.as_mut().expect("it was asked for it");
        let (code, assigned) = classic.on_response(response, &self.view);
        self.name = classic.member.clone();
        self.epoch = classic.epoch();
        self.heartbeat_at = now + HEARTBEAT_EVERY;
        let granted = MemberAssignment {
            member: self.name.clone(),
            epoch: self.epoch,
            coordinator,
        };
        if self.epoch == 0 {
            self.owned.clear();
        }
        if code.is_none() && assigned.is_none() {
            for id in self.owned.keys() {
                self.ledger
                    .borrow()
                    .check_retained(&granted, *id, sent_at)?;
            }
        }
        for id in assigned.into_iter().flatten() {
            self.ledger
                .borrow_mut()
                .on_classic_assigned(&granted, id, now)?;
            self.owned.insert(id, None);
        }
        Ok(code)
    }

    /// [30]: fetched offsets match the committed ones.
    fn on_offsets_fetched(
        &mut self,
        offset_min: &[(TopicIdPartition, i64)],
        decoded: OffsetFetchResponse,
    ) -> Result<ErrorCode, crate::partition_checks::Violation> {
        let Some(group) = decoded.groups.into_iter().next() else {
            return Ok(ErrorCode::UnknownServerError);
        };
        if group.error_code != 0 {
            return Ok(code(group.error_code));
        }
        for topic in group.topics {
            for partition in topic.partitions {
                let id = TopicIdPartition::new(topic.topic_id, partition.partition_index);
                if partition.error_code != 0 {
                    return Ok(code(partition.error_code));
                }
                let committed = partition.committed_offset;
                let offset_min = offset_min.iter().find(|(other, _)| *other == id);
                let offset_min = offset_min.map_or(-1, |(_, offset_min)| *offset_min);
                self.ledger
                    .borrow_mut()
                    .check_fetched_offset(id, offset_min, committed)?;
                let position = committed.max(0);
                self.reader.positions.insert(id, position);
                let epoch = partition.committed_leader_epoch;
                self.reader.epochs.insert(id, epoch);
                self.owned.insert(id, Some(position));
            }
        }
        Ok(ErrorCode::None)
    }

    fn on_commit_response(
        &mut self,
        offsets: &[(TopicIdPartition, i64)],
        decoded: OffsetCommitResponse,
    ) -> ErrorCode {
        let partitions = decoded.topics.iter().flat_map(|topic| &topic.partitions);
        let mut codes = partitions.map(|partition| partition.error_code);
        if let Some(refused) = codes.find(|code| *code != 0) {
            return code(refused);
        }
        self.ledger.borrow_mut().on_commit_acked(offsets);
        for (id, offset) in offsets {
            if let Some(committed) = self.owned.get_mut(id) {
                *committed = Some(*offset);
            }
        }
        self.commits += 1;
        ErrorCode::None
    }

    fn on_fetch_response(
        &mut self,
        decoded: FetchResponse,
        cx: &Cx<'_>,
    ) -> Result<ErrorCode, crate::partition_checks::Violation> {
        for topic in decoded.responses {
            for data in topic.partitions {
                let id = TopicIdPartition::new(topic.topic_id, data.partition_index);
                if self.owned.contains_key(&id)
                    && self.reader.on_partition_data(id, data, cx)?.is_none()
                {
                    self.view.invalidate();
                    return Ok(ErrorCode::NotLeaderOrFollower);
                }
            }
        }
        Ok(code(decoded.error_code))
    }

    /// Handles a response and returns its outcome, or `None` if there was no response.
    fn handle_response(
        &mut self,
        request: &MemberRequest,
        sent_at: Time,
        response: Option<RawResponse>,
        cx: &Cx<'_>,
    ) -> Result<Option<ErrorCode>, crate::partition_checks::Violation> {
        let Some(response) = response else {
            if let MemberRequest::Commit(offsets) = request {
                self.ledger.borrow_mut().on_commit_lost(offsets);
            }
            return Ok(None);
        };
        let code = match request {
            MemberRequest::Heartbeat(coordinator, owned) => {
                let decoded = response.decode::<ConsumerGroupHeartbeatRequest>();
                let decoded = decoded.unwrap_or_default();
                let code = code(decoded.error_code);
                if code.is_none() {
                    self.on_heartbeat_response((*coordinator, owned), decoded, sent_at, cx)?;
                }
                code
            }
            MemberRequest::ClassicMember(coordinator) => {
                self.on_classic_response(*coordinator, response, sent_at, cx.now)?
            }
            MemberRequest::Leave => ErrorCode::None,
            MemberRequest::OffsetFetch(offset_min) => {
                let decoded = response.decode::<OffsetFetchRequest>();
                self.on_offsets_fetched(offset_min, decoded.unwrap_or_default())?
            }
            MemberRequest::Commit(offsets) => {
                self.commit_at = cx.now + COMMIT_EVERY;
                let decoded = response.decode::<OffsetCommitRequest>();
                self.on_commit_response(offsets, decoded.unwrap_or_default())
            }
            MemberRequest::Fetch => {
                let decoded = response.decode::<FetchRequest>();
                self.on_fetch_response(decoded.unwrap_or_default(), cx)?
            }
        };
        Ok(Some(code))
    }
}

pub fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

impl Actor for Member {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.view.refresh(&self.brokers, cx);
        self.send_next(cx);
        self.wake = cx.now + RETRY_BACKOFF;
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
        } else if Coordinators::owns_tag(tag) {
            let found = self.coordinators.update(tag, response);
            self.retry_at = cx.now + if found { 0 } else { RETRY_BACKOFF };
        } else if let Some((_, at, request)) = self.in_flight.take_if(|(known, ..)| *known == tag) {
            match self.handle_response(&request, at, response, cx)? {
                Some(ErrorCode::None) => {}
                Some(
                    code @ (ErrorCode::FencedMemberEpoch
                    | ErrorCode::UnknownMemberId
                    // It was empty for a while, and had no offsets.
                    | ErrorCode::GroupIdNotFound
                    | ErrorCode::IllegalGeneration
                    | ErrorCode::RebalanceInProgress),
                ) => {
                    self.epoch = 0;
                    self.owned.clear();
                    if let Some(classic) = &mut self.classic {
                        classic.on_membership_lost(code);
                    }
                }
                code => {
                    if let Some(code) = code {
                        cx.note(format!("{} to {request:?}", code.name()));
                    }
                    self.heartbeat_at = cx.now;
                    self.retry_at = cx.now + RETRY_BACKOFF;
                    self.coordinators.invalidate();
                }
            }
        }
        self.send_next(cx);
        Ok(())
    }

    fn heal(&mut self) {
        self.subscription.settle();
        self.changes_protocol = false;
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, partition_checks: &PartitionChecks) -> Option<String> {
        let ledger = self.ledger.borrow();
        let all = partition_checks.live_partitions();
        for (id, known) in all.filter(|(_, known)| known.belongs_to(&self.topics)) {
            let last = known.values.last_key_value();
            let last = last.map_or(-1, |(offset, _)| *offset);
            if ledger.acked_offset(*id).max(0) <= last {
                return Some(format!(
                    "{} is consumed up to {}",
                    known.name,
                    ledger.acked_offset(*id)
                ));
            }
        }
        None
    }

    fn completed(&self) -> u64 {
        self.commits
    }
}
