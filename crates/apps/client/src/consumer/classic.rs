//! Membership of a classic group: JoinGroup, SyncGroup, and then heartbeats until the next rebalance.
//!
//! With most assignors a member revokes all its partitions before it joins (eager). With cooperative-sticky it keeps them, revokes only
//! those that the new assignment does not have, and joins once more.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::sync_group_request::SyncGroupRequestAssignment;
use milena_protocol::{
    ApiKey, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, Str, SyncGroupRequest, SyncGroupResponse,
};
use tokio::time::{Duration, Instant};

use super::assignor::{Assignor, TopicPartition};
use super::group::Phase;
use super::{Consumer, Event, Subscription, member};
use crate::{Error, Target};

const PROTOCOL_TYPE: &str = "consumer";
/// As in Kafka's clients, a JoinGroup response may take this much longer than the rebalance timeout.
const JOIN_GRACE: Duration = Duration::from_secs(5);

impl Consumer {
    /// Joins or sends a heartbeat if one is due. If it returns a time, no other group work may be done before then.
    pub(super) async fn tick_classic(&mut self, now: Instant) -> Result<Option<Instant>, Error> {
        let later = now + Duration::from_millis(500);
        let session_timeout = self.config.session_timeout;
        match self.group().phase {
            Phase::JoinAt(at) if at > now => return Ok(Some(at)),
            Phase::JoinAt(_) => return self.join().await.map(|()| Some(later)),
            Phase::Joining | Phase::Syncing => return Ok(Some(later)),
            Phase::Stable => {}
        }
        if self.topics_changed() {
            self.group().rejoin(now);
            return Ok(Some(now));
        }
        if now.duration_since(self.group().last_contact) > session_timeout {
            self.group().coordinator = None;
            self.group().last_contact = now;
        }
        if now >= self.group().next_heartbeat && !self.group().heartbeat_in_flight {
            self.send_heartbeat().await?;
        }
        Ok(None)
    }

    /// Whether topics have changed so that a rebalance is needed. The leader checks the topics of all members, and each member its own
    /// pattern.
    fn topics_changed(&self) -> bool {
        let Some(group) = &self.group else {
            return false;
        };
        let topics = self.subscribed_topics();
        let by_name = matches!(self.subscription, Subscription::Pattern(_))
            && !topics.keys().eq(group.joined_topics.keys());
        by_name || group.leader && topics != group.joined_topics
    }

    fn cooperative(&self) -> bool {
        self.config
            .assignors
            .iter()
            .all(|assignor| *assignor == Assignor::CooperativeSticky)
    }

    async fn join(&mut self) -> Result<(), Error> {
        let Some(coordinator) = self.find_coordinator().await? else {
            return Ok(());
        };
        if !self.cooperative() {
            if self.config.auto_commit && self.group().generation >= 0 {
                self.commit_now()
                    .await
                    .unwrap_or_else(|error| self.client.report(&error));
            }
            self.revoke(None);
        }
        let request = self.join_request();
        let timeout = self.config.poll_interval_max + JOIN_GRACE;
        let sent = match self
            .client
            .connection(Target::Coordinator(coordinator))
            .await
        {
            Ok(connection) => connection.send(&request),
            Err(error) => Err(error),
        };
        let joined_topics = self.subscribed_topics();
        let group = self.group();
        group.joined_topics = joined_topics;
        match sent {
            Ok(pending) => {
                group.phase = Phase::Joining;
                group.join_number += 1;
                let join_number = group.join_number;
                self.in_flight.spawn(async move {
                    Event::Joined(join_number, pending.with_timeout(timeout).response().await)
                });
            }
            Err(error) => {
                group.coordinator = None;
                self.join_later(&error);
            }
        }
        Ok(())
    }

    fn join_request(&mut self) -> JoinGroupRequest {
        let topics = self.subscribed_names();
        let config = self.config.clone();
        let group = self.group();
        let protocols = config
            .assignors
            .iter()
            .map(|assignor| JoinGroupRequestProtocol {
                name: assignor.name().into(),
                metadata: member::subscription(
                    *assignor,
                    &topics,
                    &group.owned,
                    group.generation,
                    group.last_assignment.as_ref(),
                ),
            });
        JoinGroupRequest {
            group_id: group.id.clone(),
            session_timeout_ms: config.session_timeout.as_millis() as i32,
            rebalance_timeout_ms: config.poll_interval_max.as_millis() as i32,
            member_id: group.member_id.clone(),
            group_instance_id: config.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: protocols.collect(),
            reason: None,
        }
    }

    pub(super) async fn on_join_response(
        &mut self,
        join_number: u64,
        result: Result<JoinGroupResponse, Error>,
    ) -> Result<(), Error> {
        if self.group().join_number != join_number {
            return Ok(());
        }
        let response = match result {
            Ok(response) => response,
            Err(error) => return self.group_failed(&error),
        };
        let code =
            ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        match code {
            ErrorCode::None => self.sync(response).await,
            ErrorCode::MemberIdRequired => {
                let group = self.group();
                group.member_id = response.member_id.detached();
                group.rejoin(Instant::now());
                Ok(())
            }
            code => self.group_failed(&Error::refused(code, None)),
        }
    }

    /// Reacts to an error of the coordinator as Kafka's clients do.
    fn group_failed(&mut self, error: &Error) -> Result<(), Error> {
        match error.code() {
            Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                self.group().reset_membership();
                self.revoke(None);
                self.group().rejoin(Instant::now());
                Ok(())
            }
            Some(ErrorCode::RebalanceInProgress) => {
                self.group().rejoin(Instant::now());
                Ok(())
            }
            Some(ErrorCode::CoordinatorLoadInProgress) => {
                self.join_later(error);
                Ok(())
            }
            _ if error.is_retriable() => {
                self.group().coordinator = None;
                self.join_later(error);
                Ok(())
            }
            _ => Err(error.clone()),
        }
    }

    async fn sync(&mut self, joined: JoinGroupResponse) -> Result<(), Error> {
        let protocol = joined.protocol_name.clone().unwrap_or_default();
        let group = self.group();
        group.member_id = joined.member_id.detached();
        group.generation = joined.generation_id;
        group.leader = joined.leader == joined.member_id;
        let assignments = if group.leader && !joined.skip_assignment {
            self.assign(&joined, &protocol).await?
        } else {
            Vec::new()
        };
        let instance_id = self.config.instance_id.clone();
        let group = self.group();
        let request = SyncGroupRequest {
            group_id: group.id.clone(),
            generation_id: group.generation,
            member_id: group.member_id.clone(),
            group_instance_id: instance_id,
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(protocol.detached()),
            assignments,
        };
        let coordinator = group.coordinator.unwrap_or(BrokerId::NONE);
        let join_number = group.join_number;
        group.phase = Phase::Syncing;
        let timeout = self.config.poll_interval_max;
        let pending = match self
            .client
            .connection(Target::Coordinator(coordinator))
            .await
        {
            Ok(connection) => connection.send(&request),
            Err(error) => Err(error),
        };
        match pending {
            Ok(pending) => {
                self.in_flight.spawn(async move {
                    Event::Synced(join_number, pending.with_timeout(timeout).response().await)
                });
                Ok(())
            }
            Err(error) => self.group_failed(&error),
        }
    }

    /// Assigns partitions to all members, as the leader of the group.
    async fn assign(
        &mut self,
        joined: &JoinGroupResponse,
        protocol: &Str,
    ) -> Result<Vec<SyncGroupRequestAssignment>, Error> {
        let assignor = Assignor::from_name(protocol).ok_or_else(|| Error::Unsupported {
            peer: "this consumer".into(),
            description: format!("the assignor {protocol} that the group chose"),
        })?;
        let mut members = Vec::new();
        for joined_member in &joined.members {
            let read =
                member::member(assignor, joined_member).map_err(|error| Error::Malformed {
                    peer: format!("the member {}", joined_member.member_id),
                    description: format!("a malformed subscription: {error}"),
                })?;
            members.push(read);
        }
        let topics: BTreeSet<Str> = members
            .iter()
            .flat_map(|m| m.topics.iter().cloned())
            .collect();
        let topics: Vec<Str> = topics.into_iter().collect();
        let call = self.client.metadata("metadata", Some(&topics));
        call.await?;
        let count = |name: &Str| {
            let known = self
                .client
                .topic(name)
                .filter(|topic| !topic.partitions.is_empty());
            known.map(|topic| (name.clone(), topic.partitions.len() as i32))
        };
        let partitions: BTreeMap<Str, i32> = topics.iter().filter_map(count).collect();
        let assigned = assignor.assign(&members, &partitions);
        self.group().joined_topics = self.subscribed_topics();
        let assignment = |(member_id, topic_partitions): (Str, BTreeSet<TopicPartition>)| {
            SyncGroupRequestAssignment {
                member_id,
                assignment: member::assignment(&topic_partitions),
            }
        };
        Ok(assigned.into_iter().map(assignment).collect())
    }

    pub(super) async fn on_sync_response(
        &mut self,
        join_number: u64,
        result: Result<SyncGroupResponse, Error>,
    ) -> Result<(), Error> {
        if self.group().join_number != join_number {
            return Ok(());
        }
        let checked = result.and_then(|response| {
            Error::check(response.error_code, None)?;
            member::assigned(&response.assignment).map_err(|error| Error::Malformed {
                peer: "the leader of the group".into(),
                description: format!("a malformed assignment: {error}"),
            })
        });
        let assigned = match checked {
            Ok(assigned) => assigned,
            Err(error) => return self.group_failed(&error),
        };
        let now = Instant::now();
        let interval = self.config.auto_commit_interval;
        let heartbeat = self.config.heartbeat_interval;
        let revoked = self.group().owned.iter().any(|tp| !assigned.contains(tp));
        if revoked && self.config.auto_commit {
            self.commit_now()
                .await
                .unwrap_or_else(|error| self.client.report(&error));
        }
        self.revoke(Some(&assigned));
        let added: Vec<TopicPartition> =
            assigned.difference(&self.group().owned).cloned().collect();
        let group = self.group();
        group.last_assignment = Some((assigned.clone(), group.generation));
        group.owned = assigned;
        group.phase = Phase::Stable;
        group.next_heartbeat = now + heartbeat;
        group.heartbeat_in_flight = false;
        group.last_contact = now;
        group.next_commit = now + interval;
        self.failures = 0;
        // The leader may have assigned partitions of topics that this member has no metadata of.
        self.metadata_since = None;
        self.start_partitions(&added).await?;
        if revoked && self.cooperative() {
            self.group().rejoin(Instant::now());
        }
        Ok(())
    }

    async fn send_heartbeat(&mut self) -> Result<(), Error> {
        let Some(coordinator) = self.find_coordinator().await? else {
            return Ok(());
        };
        let instance_id = self.config.instance_id.clone();
        let interval = self.config.heartbeat_interval;
        let group = self.group();
        let request = HeartbeatRequest {
            group_id: group.id.clone(),
            generation_id: group.generation,
            member_id: group.member_id.clone(),
            group_instance_id: instance_id,
        };
        let join_number = group.join_number;
        group.next_heartbeat = Instant::now() + interval;
        let sent = match self
            .client
            .connection(Target::Coordinator(coordinator))
            .await
        {
            Ok(connection) => connection.send(&request),
            Err(error) => Err(error),
        };
        match sent {
            Ok(pending) => {
                self.group().heartbeat_in_flight = true;
                self.in_flight
                    .spawn(async move { Event::Heartbeat(join_number, pending.response().await) });
            }
            Err(error) => {
                self.client.report(&error);
                self.group().coordinator = None;
            }
        }
        Ok(())
    }

    pub(super) fn on_heartbeat_response(
        &mut self,
        join_number: u64,
        result: Result<HeartbeatResponse, Error>,
    ) -> Result<(), Error> {
        let group = self.group();
        if group.join_number != join_number || group.phase != Phase::Stable {
            return Ok(());
        }
        group.heartbeat_in_flight = false;
        let checked = result.and_then(|response| Error::check(response.error_code, None));
        match checked {
            Ok(()) => {
                group.last_contact = Instant::now();
                Ok(())
            }
            Err(error) if error.is_retriable() => {
                // The membership lasts until the session times out, and a new coordinator may be found before then.
                group.coordinator = None;
                group.next_heartbeat = Instant::now() + Duration::from_millis(100);
                self.client.report(&error);
                Ok(())
            }
            Err(error) => self.group_failed(&error),
        }
    }

    /// Leaves the group, so that it does not have to wait for the session timeout. Static members stay.
    pub(super) async fn leave_classic(&mut self) -> Result<(), Error> {
        let static_member = self.config.instance_id.is_some();
        let group = self.group();
        if group.member_id.is_empty() || static_member {
            return Ok(());
        }
        let Some(coordinator) = group.coordinator else {
            return Ok(());
        };
        let connection = self
            .client
            .connection(Target::Coordinator(coordinator))
            .await?;
        let group = self.group();
        let mut request = LeaveGroupRequest {
            group_id: group.id.clone(),
            ..Default::default()
        };
        if connection.version(ApiKey::LeaveGroup) >= Some(3) {
            request.members = vec![MemberIdentity {
                member_id: group.member_id.clone(),
                group_instance_id: None,
                reason: Some("the consumer is being closed".into()),
            }];
        } else {
            request.member_id = group.member_id.clone();
        }
        let response = connection.call(&request).await?;
        Error::check(response.error_code, None)
    }
}
