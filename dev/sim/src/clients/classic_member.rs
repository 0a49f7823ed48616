//! The classic group protocol of a member: it joins, the group leader assigns partitions, and any heartbeat may trigger
//! a rejoin. It occasionally leaves the group.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{ErrorCode, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::consumer_protocol_assignment::TopicPartition;
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::sync_group_request::SyncGroupRequestAssignment;
use milena_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, Message, Reader, Str, SyncGroupRequest, encode_versioned,
};

use super::{Cx, View};
use crate::plan::{MILLI, Time};

const PROTOCOL: &str = "range";
const PROTOCOL_VERSION: i16 = 1;
const REBALANCE_MS: i32 = 3000;
const SESSION_MS: i32 = 6000;
pub const SESSION: Time = SESSION_MS as Time * MILLI;
/// One in this many heartbeats is replaced by leaving the group.
const LEAVE_ONE_IN: u64 = 40;

/// The next request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Join,
    /// Carries all members' assignments if this member is the leader.
    Sync(Vec<(Str, Bytes)>),
    Heartbeat,
    Leave,
}

/// The membership state of a classic group member.
pub struct ClassicMember {
    group: Str,
    topics: Vec<String>,
    pub member: Str,
    generation: i32,
    step: Step,
    /// The number of partitions that it assigned as leader.
    assigned_count: Option<usize>,
}

impl ClassicMember {
    pub fn new(group: Str, topics: Vec<String>) -> ClassicMember {
        ClassicMember {
            group,
            topics,
            member: Str::default(),
            generation: -1,
            step: Step::Join,
            assigned_count: None,
        }
    }

    /// The generation of its assignment, or zero if it has none.
    pub fn epoch(&self) -> i32 {
        match self.step {
            Step::Heartbeat | Step::Leave => self.generation,
            Step::Join | Step::Sync(_) => 0,
        }
    }

    /// Makes the next request one that leaves the group.
    pub fn leave(&mut self) {
        self.step = Step::Leave;
    }

    /// Handles the loss of its membership or generation.
    pub fn on_membership_lost(&mut self, code: ErrorCode) {
        self.step = Step::Join;
        if code == ErrorCode::UnknownMemberId {
            self.member = Str::default();
        }
    }

    pub fn send_next(&mut self, node: usize, tag: u64, view: &View, cx: &mut Cx<'_>) {
        if self.step == Step::Heartbeat {
            let known = view.partitions_of(&self.topics).len();
            if self
                .assigned_count
                .is_some_and(|assigned_count| assigned_count != known)
            {
                self.step = Step::Join;
            } else if cx.prng.chance(1, LEAVE_ONE_IN) {
                self.step = Step::Leave;
            }
        }
        let (group_id, member_id) = (self.group.clone(), self.member.clone());
        match &self.step {
            Step::Join => cx.send(node, self.join(), 9, tag),
            Step::Sync(assignments) => {
                let assignments = assignments.iter().cloned();
                let to_assignment = |(member_id, assignment)| SyncGroupRequestAssignment {
                    member_id,
                    assignment,
                };
                let request = SyncGroupRequest {
                    group_id,
                    generation_id: self.generation,
                    member_id,
                    protocol_type: Some("consumer".into()),
                    protocol_name: Some(PROTOCOL.into()),
                    assignments: assignments.map(to_assignment).collect(),
                    ..SyncGroupRequest::default()
                };
                cx.send(node, request, 5, tag);
            }
            Step::Heartbeat => {
                let request = HeartbeatRequest {
                    group_id,
                    generation_id: self.generation,
                    member_id,
                    ..HeartbeatRequest::default()
                };
                cx.send(node, request, 4, tag);
            }
            Step::Leave => {
                let member = MemberIdentity {
                    member_id,
                    ..MemberIdentity::default()
                };
                let request = LeaveGroupRequest {
                    group_id,
                    members: vec![member],
                    ..LeaveGroupRequest::default()
                };
                cx.send(node, request, 5, tag);
            }
        }
    }

    fn join(&self) -> JoinGroupRequest {
        let topics = self.topics.iter().map(|topic| Str::copy(topic));
        let subscription = ConsumerProtocolSubscription {
            topics: topics.collect(),
            ..ConsumerProtocolSubscription::default()
        };
        JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: self.member.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: PROTOCOL.into(),
                metadata: encode_versioned(&subscription, PROTOCOL_VERSION).expect("it fits"),
            }],
            ..JoinGroupRequest::default()
        }
    }

    /// Handles a response, and returns the assignment in it, if any.
    pub fn on_response(
        &mut self,
        response: RawResponse,
        view: &View,
    ) -> (ErrorCode, Option<Vec<TopicIdPartition>>) {
        let mut assigned = None;
        let code = match &self.step {
            Step::Join => {
                let decoded = response.decode::<JoinGroupRequest>().unwrap_or_default();
                super::member::code(self.on_joined(decoded, view))
            }
            Step::Sync(_) => {
                let decoded = response.decode::<SyncGroupRequest>().unwrap_or_default();
                let code = super::member::code(decoded.error_code);
                if code.is_none() {
                    assigned = partitions(decoded.assignment, view);
                    self.step = if assigned.is_some() {
                        Step::Heartbeat
                    } else {
                        Step::Join
                    };
                }
                code
            }
            Step::Heartbeat => {
                let decoded = response.decode::<HeartbeatRequest>();
                super::member::code(decoded.unwrap_or_default().error_code)
            }
            Step::Leave => ErrorCode::UnknownMemberId,
        };
        (code, assigned)
    }

    fn on_joined(&mut self, decoded: JoinGroupResponse, view: &View) -> i16 {
        if decoded.error_code == ErrorCode::MemberIdRequired.code() {
            self.member = decoded.member_id;
            return 0;
        }
        if decoded.error_code != 0 {
            return decoded.error_code;
        }
        self.member = decoded.member_id;
        self.generation = decoded.generation_id;
        self.assigned_count = None;
        let mut assignments = Vec::new();
        if decoded.leader == self.member {
            let all = view.partitions_of(&self.topics);
            self.assigned_count = Some(all.len());
            let members = decoded.members.len().max(1);
            for (at, member) in decoded.members.into_iter().enumerate() {
                let member_partitions = all.iter().skip(at).step_by(members);
                assignments.push((member.member_id, encode_assignment(member_partitions)));
            }
        }
        self.step = Step::Sync(assignments);
        0
    }
}

fn encode_assignment<'a>(
    partitions: impl Iterator<Item = &'a (String, TopicIdPartition)>,
) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, id) in partitions {
        topics.entry(topic).or_default().push(id.partition);
    }
    let topics = topics
        .into_iter()
        .map(|(topic, partitions)| TopicPartition {
            topic: Str::copy(topic),
            partitions,
        });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    };
    encode_versioned(&assignment, PROTOCOL_VERSION).expect("it fits")
}

/// Returns `None` if the metadata lacks one of the topics, so that the member has to join again.
fn partitions(assignment: Bytes, view: &View) -> Option<Vec<TopicIdPartition>> {
    let mut reader = Reader::new(assignment);
    let decoded = reader
        .i16()
        .ok()
        .and_then(|version| ConsumerProtocolAssignment::decode(&mut reader, version).ok());
    let topics = decoded.unwrap_or_default().assigned_partitions.into_iter();
    let ids = topics.flat_map(|topic| {
        let id = view.ids.get(topic.topic.as_str()).copied();
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| Some(TopicIdPartition::new(id?, partition)))
    });
    ids.collect()
}
