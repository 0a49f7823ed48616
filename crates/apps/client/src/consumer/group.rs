//! Group membership code shared by both protocols. `classic` implements the classic protocol, and `heartbeat` the
//! consumer protocol.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::Str;
use tokio::time::{Duration, Instant};

use super::assignor::TopicPartition;
use super::config::Protocol;
use super::heartbeat::HeartbeatState;
use super::member::LastAssignment;
use super::offsets::committed;
use super::{Consumer, Position, Subscription};
use crate::{Client, Error};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The consumer must join, but not before this time.
    JoinAt(Instant),
    Joining,
    Syncing,
    /// A member. With the protocol `consumer` this is the only phase, since its heartbeats also join.
    Stable,
}

/// This consumer's membership.
#[derive(Debug)]
pub struct Group {
    pub id: Str,
    pub member_id: Str,
    /// The generation, or the member epoch with the protocol `consumer`; −1 or 0 for none.
    pub generation: i32,
    pub coordinator: Option<BrokerId>,
    pub phase: Phase,
    /// Counts the joins. A response with an earlier number is ignored.
    pub join_number: u64,
    pub owned: BTreeSet<TopicPartition>,
    /// The last assignment, which the sticky assignors need at the next join.
    pub last_assignment: Option<LastAssignment>,
    /// The topics at the last join, with their number of partitions.
    pub joined_topics: BTreeMap<Str, i32>,
    pub leader: bool,
    pub next_heartbeat: Instant,
    pub heartbeat_in_flight: bool,
    pub last_contact: Instant,
    pub next_commit: Instant,
    /// For the protocol `consumer`.
    pub heartbeat: HeartbeatState,
}

impl Group {
    pub fn new(id: Str, protocol: Protocol) -> Group {
        let now = Instant::now();
        let phase = match protocol {
            Protocol::Classic => Phase::JoinAt(now),
            Protocol::Consumer => Phase::Stable,
        };
        Group {
            id,
            member_id: Str::EMPTY,
            generation: -1,
            coordinator: None,
            phase,
            join_number: 0,
            owned: BTreeSet::new(),
            last_assignment: None,
            joined_topics: BTreeMap::new(),
            leader: false,
            next_heartbeat: now,
            heartbeat_in_flight: false,
            last_contact: now,
            next_commit: now,
            heartbeat: HeartbeatState::default(),
        }
    }

    /// Whether it is time for a heartbeat, a commit or a join.
    pub fn is_due(&self, now: Instant, auto_commit: bool) -> bool {
        self.phase != Phase::Stable || now >= self.next_due(auto_commit)
    }

    fn next_due(&self, auto_commit: bool) -> Instant {
        if auto_commit {
            self.next_heartbeat.min(self.next_commit)
        } else {
            self.next_heartbeat
        }
    }

    pub fn rejoin(&mut self, at: Instant) {
        self.phase = Phase::JoinAt(at);
    }

    /// Resets the membership after the coordinator has reported an unknown member.
    pub fn reset_membership(&mut self) {
        self.member_id = Str::EMPTY;
        self.generation = -1;
    }
}

impl Consumer {
    pub(super) fn group(&mut self) -> &mut Group {
        self.group.as_mut().expect("only members come here")
    }

    /// Performs the group work that is due. Returns when to call it again.
    pub(super) async fn tick_group(&mut self) -> Result<Instant, Error> {
        let now = Instant::now();
        let wait = match self.config.protocol {
            Protocol::Classic => self.tick_classic(now).await?,
            Protocol::Consumer => self.tick_heartbeat(now).await?,
        };
        if let Some(until) = wait {
            return Ok(until);
        }
        if self.config.auto_commit && now >= self.group().next_commit {
            let interval = self.config.auto_commit_interval;
            self.group().next_commit = now + interval;
            self.commit_in_background().await;
        }
        let auto_commit = self.config.auto_commit;
        let due = self.group().next_due(auto_commit);
        Ok(due.max(now + Duration::from_millis(10)))
    }

    /// The subscribed topics that exist, with their number of partitions.
    pub(super) fn subscribed_topics(&self) -> BTreeMap<Str, i32> {
        let count = |name: &Str| {
            let known = self
                .client
                .topic(name)
                .filter(|topic| !topic.partitions.is_empty());
            known.map(|topic| (name.clone(), topic.partitions.len() as i32))
        };
        match &self.subscription {
            Subscription::Topics(topics) => topics.iter().filter_map(count).collect(),
            Subscription::Pattern(matches) => {
                let exclude = self.config.exclude_internal_topics;
                let internal =
                    |name: &str| self.client.topic(name).is_some_and(|topic| topic.internal);
                let is_subscribed = |name: &&Str| matches(name) && !(exclude && internal(name));
                self.client
                    .topic_names()
                    .filter(is_subscribed)
                    .filter_map(count)
                    .collect()
            }
            Subscription::Partitions(_) => BTreeMap::new(),
        }
    }

    /// The names to subscribe to. Topics that are subscribed to by name need not exist yet.
    pub(super) fn subscribed_names(&self) -> BTreeSet<Str> {
        match &self.subscription {
            Subscription::Topics(topics) => topics.iter().cloned().collect(),
            _ => self.subscribed_topics().into_keys().collect(),
        }
    }

    pub(super) async fn find_coordinator(&mut self) -> Result<Option<BrokerId>, Error> {
        if let Some(coordinator) = self.group().coordinator {
            return Ok(Some(coordinator));
        }
        let id = self.group().id.clone();
        match self.client.coordinator_once(&id).await {
            Ok(node) => {
                self.group().coordinator = Some(node.id);
                Ok(Some(node.id))
            }
            Err(error) if error.is_retriable() => {
                self.join_later(&error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn join_later(&mut self, error: &Error) {
        self.client.report(error);
        let at = self.retry_time();
        self.failures += 1;
        self.group().rejoin(at);
    }

    /// Revokes all partitions, or those that are not in `retained`.
    pub(super) fn revoke(&mut self, retained: Option<&BTreeSet<TopicPartition>>) {
        let stays = |tp: &TopicPartition| retained.is_some_and(|retained| retained.contains(tp));
        self.positions.retain(|tp, _| stays(tp));
        self.fetched.retain(|fetched| stays(&fetched.tp));
        self.group().owned.retain(|tp| stays(tp));
    }

    /// Finds the positions of newly assigned partitions: the committed offset, or else `auto.offset.reset`.
    pub(super) async fn start_partitions(&mut self, added: &[TopicPartition]) -> Result<(), Error> {
        if added.is_empty() {
            return Ok(());
        }
        let group = self.group().id.clone();
        let mut coordinator = self.group().coordinator;
        let call = self
            .client
            .retry("offsetFetch", async |client: &mut Client| {
                // After a failed attempt, the coordinator is looked up again.
                let node = match coordinator.take() {
                    Some(id) => id,
                    None => client.coordinator_once(&group).await?.id,
                };
                committed(client, node, &group, Some(added)).await
            });
        let offsets = call.await?;
        for tp in added {
            let position = match offsets.get(tp) {
                Some((offset, epoch)) => Position {
                    committed: Some(*offset),
                    ..Position::at(*offset, *epoch)
                },
                None => {
                    let (topic, partition) = tp;
                    let none = || {
                        let message = format!(
                            "Undefined offset with no reset policy for partitions: [{topic}-{partition}]"
                        );
                        Error::refused(ErrorCode::OffsetOutOfRange, Some(&message))
                    };
                    Position::from_timestamp(self.config.reset.timestamp().ok_or_else(none)?)
                }
            };
            self.positions.insert(tp.clone(), position);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_due_only_with_auto_commit() {
        let mut group = Group::new("g".into(), Protocol::Consumer);
        let later = group.next_commit + Duration::from_secs(6);
        group.next_heartbeat = later + Duration::from_secs(1);
        assert!(group.is_due(later, true));
        assert!(!group.is_due(later, false));
        assert!(group.is_due(group.next_heartbeat, false));
    }
}
