//! Share group membership: heartbeats, whose responses contain the assignment.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, TopicIdPartition};
use milena_protocol::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, Str};
use tokio::time::Instant;

use super::{Event, ShareConsumer};
use crate::{Error, Target};

/// Member epochs with a special meaning.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// This member's state in the group.
pub(super) struct Membership {
    pub member_id: Str,
    epoch: i32,
    coordinator: Option<BrokerId>,
    /// The assigned partitions.
    pub assigned: BTreeSet<TopicIdPartition>,
    heartbeat_in_flight: bool,
    next_heartbeat: Instant,
}

impl Membership {
    pub fn new(member_id: Str) -> Membership {
        Membership {
            member_id,
            epoch: JOIN_EPOCH,
            coordinator: None,
            assigned: BTreeSet::new(),
            heartbeat_in_flight: false,
            next_heartbeat: Instant::now(),
        }
    }
}

impl ShareConsumer {
    /// Sends a heartbeat if one is due. Returns when to call it again.
    pub(super) async fn tick_membership(&mut self) -> Result<Instant, Error> {
        let now = Instant::now();
        if self.member.heartbeat_in_flight {
            return Ok(now + Duration::from_millis(500));
        }
        if now >= self.member.next_heartbeat
            && let Err(error) = self.send_heartbeat().await
        {
            self.heartbeat_failed(&error)?;
        }
        Ok(self.member.next_heartbeat)
    }

    async fn send_heartbeat(&mut self) -> Result<(), Error> {
        let coordinator = match self.member.coordinator {
            Some(coordinator) => coordinator,
            None => {
                self.client
                    .coordinator_once(&self.config.group_id)
                    .await?
                    .id
            }
        };
        self.member.coordinator = Some(coordinator);
        let is_joining = self.member.epoch == JOIN_EPOCH;
        let request = ShareGroupHeartbeatRequest {
            subscribed_topic_names: is_joining.then(|| self.topics.clone()),
            ..self.heartbeat(self.member.epoch)
        };
        let connection = self
            .client
            .connection(Target::Coordinator(coordinator))
            .await?;
        let pending = connection.send(&request)?;
        self.member.heartbeat_in_flight = true;
        // The response has the actual interval.
        self.member.next_heartbeat = Instant::now() + Duration::from_secs(1);
        self.in_flight
            .spawn(async move { Event::Heartbeat(pending.response().await) });
        Ok(())
    }

    fn heartbeat(&self, member_epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: self.config.group_id.clone(),
            member_id: self.member.member_id.clone(),
            member_epoch,
            ..Default::default()
        }
    }

    pub(super) fn on_heartbeat_response(
        &mut self,
        result: Result<ShareGroupHeartbeatResponse, Error>,
    ) -> Result<(), Error> {
        self.member.heartbeat_in_flight = false;
        let checked = result.and_then(|response| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            Ok(response)
        });
        let response = match checked {
            Ok(response) => response,
            Err(error) => return self.heartbeat_failed(&error),
        };
        self.failures = 0;
        self.member.epoch = response.member_epoch;
        let interval = Duration::from_millis(response.heartbeat_interval_ms.max(1) as u64);
        self.member.next_heartbeat = Instant::now() + interval;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let parts = topics.flat_map(|t| {
                t.partitions
                    .iter()
                    .map(|p| TopicIdPartition::new(t.topic_id, *p))
            });
            self.member.assigned = parts.collect();
        }
        Ok(())
    }

    /// Handles a heartbeat error as Kafka's clients do.
    fn heartbeat_failed(&mut self, error: &Error) -> Result<(), Error> {
        let at = self.retry_time();
        self.member.next_heartbeat = at;
        match error.code() {
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => {
                self.member.epoch = JOIN_EPOCH;
                self.member.assigned.clear();
                Ok(())
            }
            code if error.is_retriable() => {
                if code != Some(ErrorCode::CoordinatorLoadInProgress) {
                    self.member.coordinator = None;
                }
                self.client.report(error);
                Ok(())
            }
            _ => Err(error.clone()),
        }
    }

    /// Leaves the group immediately instead of waiting for the session timeout.
    pub(super) async fn leave(&mut self) -> Result<(), Error> {
        if self.member.epoch < 1 {
            return Ok(());
        }
        let Some(coordinator) = self.member.coordinator else {
            return Ok(());
        };
        let request = self.heartbeat(LEAVE_EPOCH);
        let connection = self
            .client
            .connection(Target::Coordinator(coordinator))
            .await?;
        let response = connection.call(&request).await?;
        Error::check(response.error_code, response.error_message.as_deref())
    }
}
