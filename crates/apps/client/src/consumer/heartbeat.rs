//! Membership with the consumer protocol (KIP-848). A heartbeat reports the member's changes, and the response may
//! contain a new assignment. The member commits and revokes the partitions that it lost, starts reading the new ones,
//! and immediately acknowledges this with another heartbeat.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ErrorCode, TopicIdPartition, Uuid};
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str,
    consumer_group_heartbeat_response,
};
use tokio::time::{Duration, Instant};

use super::assignor::TopicPartition;
use super::{Consumer, Event, Protocol};
use crate::{Error, Target};

/// Member epochs with a special meaning in a request.
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The state that this member has reported to the coordinator, and its assignment.
#[derive(Debug, Default)]
pub struct HeartbeatState {
    /// A new assignment that has not been applied yet.
    target: Option<Vec<consumer_group_heartbeat_response::TopicPartitions>>,
    /// The partitions that this member owns.
    owned: BTreeSet<TopicIdPartition>,
    /// The state sent in the last successful heartbeat. If `None`, the next heartbeat must be a full one.
    reported: Option<Reported>,
    /// The contents of the heartbeat in flight.
    reporting: Option<Reported>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Reported {
    topics: BTreeSet<Str>,
    owned: BTreeSet<TopicIdPartition>,
}

fn grouped(owned: &BTreeSet<TopicIdPartition>) -> Vec<TopicPartitions> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for TopicIdPartition {
        topic_id,
        partition,
    } in owned
    {
        topics.entry(*topic_id).or_default().push(*partition);
    }
    let topic = |(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
    };
    topics.into_iter().map(topic).collect()
}

impl Consumer {
    /// Sends a heartbeat if one is due. If it returns a time, no other group work may be done before then.
    pub(super) async fn tick_heartbeat(&mut self, now: Instant) -> Result<Option<Instant>, Error> {
        if self.group().heartbeat_in_flight {
            // The response may have a new member epoch, which a commit needs.
            return Ok(Some(now + Duration::from_millis(500)));
        }
        let topics = self.subscribed_names();
        let reported = self.group().heartbeat.reported.as_ref();
        let has_subscription_changed = reported.is_some_and(|reported| reported.topics != topics);
        if has_subscription_changed || now >= self.group().next_heartbeat {
            self.send_group_heartbeat(topics).await?;
        }
        Ok(None)
    }

    async fn send_group_heartbeat(&mut self, topics: BTreeSet<Str>) -> Result<(), Error> {
        let id = self.group().id.clone();
        let coordinator = match self.group().coordinator {
            Some(coordinator) => coordinator,
            None => match self.client.coordinator_once(&id).await {
                Ok(node) => node.id,
                Err(error) => return self.group_heartbeat_failed(&error),
            },
        };
        self.group().coordinator = Some(coordinator);
        let request = self.group_heartbeat_request(topics);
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
                let group = self.group();
                group.heartbeat_in_flight = true;
                // The response has the actual interval.
                group.next_heartbeat = Instant::now() + Duration::from_secs(1);
                let join_number = group.join_number;
                self.in_flight.spawn(async move {
                    Event::GroupHeartbeat(join_number, pending.response().await)
                });
                Ok(())
            }
            Err(error) => self.group_heartbeat_failed(&error),
        }
    }

    /// The request has only what has changed since the last heartbeat, or everything when the member joins.
    fn group_heartbeat_request(&mut self, topics: BTreeSet<Str>) -> ConsumerGroupHeartbeatRequest {
        if self.group().member_id.is_empty() {
            let id = Uuid::random(self.client.random());
            self.group().member_id = id.to_string().into();
        }
        let config = self.config.clone();
        let group = self.group();
        let owned = group.heartbeat.owned.clone();
        let reporting = Reported { topics, owned };
        let reported = group.heartbeat.reported.take();
        let names = (reported.as_ref().map(|reported| &reported.topics) != Some(&reporting.topics))
            .then(|| reporting.topics.iter().cloned().collect());
        let partitions = (reported.as_ref().map(|reported| &reported.owned)
            != Some(&reporting.owned))
        .then(|| grouped(&reporting.owned));
        let is_full = reported.is_none();
        group.heartbeat.reporting = Some(reporting);
        ConsumerGroupHeartbeatRequest {
            group_id: group.id.clone(),
            member_id: group.member_id.clone(),
            member_epoch: group.generation.max(0),
            instance_id: config.instance_id.clone(),
            rebalance_timeout_ms: if is_full {
                config.poll_interval_max.as_millis() as i32
            } else {
                -1
            },
            subscribed_topic_names: names,
            server_assignor: config.remote_assignor.filter(|_| is_full),
            topic_partitions: partitions,
            ..Default::default()
        }
    }

    pub(super) fn on_group_heartbeat_response(
        &mut self,
        join_number: u64,
        result: Result<ConsumerGroupHeartbeatResponse, Error>,
    ) -> Result<(), Error> {
        let group = self.group();
        if group.join_number != join_number {
            return Ok(());
        }
        group.heartbeat_in_flight = false;
        let checked = result.and_then(|response| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            Ok(response)
        });
        let response = match checked {
            Ok(response) => response,
            Err(error) => return self.group_heartbeat_failed(&error),
        };
        if let Some(id) = &response.member_id {
            group.member_id = id.detached();
        }
        group.generation = response.member_epoch;
        group.heartbeat.reported = group.heartbeat.reporting.take();
        let interval = Duration::from_millis(response.heartbeat_interval_ms.max(1) as u64);
        group.next_heartbeat = Instant::now() + interval;
        if let Some(assignment) = response.assignment {
            group.heartbeat.target = Some(assignment.topic_partitions);
        }
        self.failures = 0;
        Ok(())
    }

    /// Reacts to an error of the coordinator as Kafka's clients do.
    fn group_heartbeat_failed(&mut self, error: &Error) -> Result<(), Error> {
        // The next coordinator may not know this member.
        self.group().heartbeat.reported = None;
        match error.code() {
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => {
                self.revoke(None);
                let group = self.group();
                group.heartbeat = HeartbeatState::default();
                group.generation = -1;
                group.join_number += 1;
                group.next_heartbeat = Instant::now();
                Ok(())
            }
            code if error.is_retriable() => {
                if code != Some(ErrorCode::CoordinatorLoadInProgress) {
                    self.group().coordinator = None;
                }
                self.client.report(error);
                let at = self.retry_time();
                self.group().next_heartbeat = at;
                self.failures += 1;
                Ok(())
            }
            _ => Err(error.clone()),
        }
    }

    /// Applies a new assignment for the topics that are in the metadata. This happens only between record batches, so
    /// that the caller can commit a batch before its partition is revoked.
    pub(super) async fn reconcile(&mut self) -> Result<(), Error> {
        let group = self.group.as_mut();
        let Some(target) = group.and_then(|group| group.heartbeat.target.take()) else {
            return Ok(());
        };
        let mut partitions: BTreeMap<TopicIdPartition, TopicPartition> = BTreeMap::new();
        let mut unknown = false;
        for topic in &target {
            match self.client.name_of_topic(topic.topic_id).cloned() {
                Some(name) => partitions.extend(topic.partitions.iter().map(|partition| {
                    (
                        TopicIdPartition::new(topic.topic_id, *partition),
                        (name.clone(), *partition),
                    )
                })),
                None => unknown = true,
            }
        }
        if unknown {
            self.group().heartbeat.target = Some(target);
            let retry_time = Instant::now() + Duration::from_millis(100);
            self.refresh_metadata.get_or_insert(retry_time);
        }
        let owned = std::mem::take(&mut self.group().heartbeat.owned);
        let stays = partitions.iter().filter(|(id, _)| owned.contains(id));
        let retained: BTreeSet<TopicPartition> = stays.map(|(_, tp)| tp.clone()).collect();
        if retained.len() < owned.len() && self.config.auto_commit {
            self.commit_now()
                .await
                .unwrap_or_else(|error| self.client.report(&error));
        }
        self.revoke(Some(&retained));
        let group = self.group();
        group.heartbeat.owned = partitions.keys().copied().collect();
        if group.heartbeat.owned != owned {
            group.next_heartbeat = Instant::now();
        }
        group.owned = partitions.into_values().collect();
        let added: Vec<TopicPartition> = group.owned.difference(&retained).cloned().collect();
        self.start_partitions(&added).await
    }

    /// Waits for the response to a heartbeat in flight: it may have a new member epoch, which a commit needs.
    pub(super) async fn wait_for_heartbeat(&mut self) -> Result<(), Error> {
        let by_heartbeat = self.config.protocol == Protocol::Consumer;
        while by_heartbeat && self.group.as_ref().is_some_and(|g| g.heartbeat_in_flight) {
            self.wait(Instant::now() + Duration::from_millis(100))
                .await?;
        }
        Ok(())
    }

    /// Leaves the group, so that it does not have to wait for the session timeout. A static member keeps its assignment.
    pub(super) async fn leave_by_heartbeat(&mut self) -> Result<(), Error> {
        let instance_id = self.config.instance_id.clone();
        let group = self.group();
        if group.generation < 1 {
            return Ok(());
        }
        let Some(coordinator) = group.coordinator else {
            return Ok(());
        };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.id.clone(),
            member_id: group.member_id.clone(),
            member_epoch: match instance_id {
                Some(_) => STATIC_LEAVE_EPOCH,
                None => LEAVE_EPOCH,
            },
            instance_id,
            ..Default::default()
        };
        let connection = self
            .client
            .connection(Target::Coordinator(coordinator))
            .await?;
        let response = connection.call(&request).await?;
        Error::check(response.error_code, response.error_message.as_deref())
    }
}
