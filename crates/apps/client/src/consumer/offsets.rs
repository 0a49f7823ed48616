//! Offsets: ListOffsets, OffsetFetch and OffsetCommit.

use std::collections::BTreeMap;

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::{OffsetCommitRequest, OffsetCommitResponse, Str};
use tokio::time::{Duration, Instant};

use super::{Consumer, Event, Position, TopicPartition};
use crate::offsets::{self, NAMED_VERSION_MAX, OffsetAndEpoch};
use crate::{Client, Error, Target};

/// Looks up offsets by timestamp at the partition leaders, without retries. An error for one partition fails the whole
/// call.
pub async fn list_offsets(
    client: &mut Client,
    requested: &BTreeMap<TopicPartition, i64>,
    read_committed: bool,
) -> Result<BTreeMap<TopicPartition, OffsetAndEpoch>, Error> {
    // The leaders respond in any order, and the error must not depend on that.
    let mut results = BTreeMap::new();
    let add = |tp, result| drop(results.insert(tp, result));
    offsets::list_each(client, requested, read_committed, add).await;
    results
        .into_iter()
        .map(|(tp, found)| Ok((tp, found?)))
        .collect()
}

/// Fetches a group's committed offsets from its coordinator, for these partitions or all (`None`), without retries.
/// Partitions without an offset are omitted.
pub async fn committed(
    client: &mut Client,
    coordinator: BrokerId,
    group: &Str,
    partitions: Option<&[TopicPartition]>,
) -> Result<BTreeMap<TopicPartition, OffsetAndEpoch>, Error> {
    let connection = client.connection(Target::Coordinator(coordinator)).await?;
    let pending = offsets::request_committed(&connection, group, partitions, false)?;
    let mut found = BTreeMap::new();
    for (tp, committed) in offsets::receive_committed(pending).await? {
        found.insert(tp, (committed.offset, committed.leader_epoch));
    }
    Ok(found)
}

impl Consumer {
    /// Looks up the positions that are not known yet. Returns when to call it again.
    pub(super) async fn look_up_positions(&mut self) -> Result<Instant, Error> {
        let never = Instant::now() + Duration::from_hours(1);
        let unknown: BTreeMap<TopicPartition, i64> = self
            .positions
            .iter()
            .filter(|(_, position)| position.offset.is_none())
            .map(|(tp, position)| (tp.clone(), position.start))
            .collect();
        if unknown.is_empty() {
            return Ok(never);
        }
        if self.lookup_resume > Instant::now() {
            return Ok(self.lookup_resume);
        }

        let mut results = Vec::new();
        let add = |tp, result| results.push((tp, result));
        offsets::list_each(&mut self.client, &unknown, self.config.read_committed, add).await;
        let mut retriable_error = None;
        for (tp, result) in results {
            let position = match result {
                // All records are older than the timestamp: begin at the end.
                Ok((..0, _)) => Position::from_timestamp(-1),
                Ok((offset, epoch)) => Position::at(offset, epoch),
                Err(error) if error.is_retriable() => {
                    retriable_error.get_or_insert(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            self.fetched.retain(|fetched| fetched.tp != tp);
            self.positions.insert(tp, position);
        }

        if let Some(error) = retriable_error {
            self.retry_metadata(&error);
            self.lookup_resume = self.retry_time();
            return Ok(self.lookup_resume);
        }
        self.failures = 0;
        let known = self.positions.values().all(|p| p.offset.is_some());
        Ok(if known { never } else { Instant::now() })
    }

    /// Positions that are not committed yet.
    fn uncommitted(&self) -> BTreeMap<TopicPartition, i64> {
        let changed = self.positions.iter().filter_map(|(tp, position)| {
            let offset = position
                .offset
                .filter(|_| position.committed != position.offset)?;
            Some((tp.clone(), offset))
        });
        changed.collect()
    }

    fn commit_request(
        &self,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Option<OffsetCommitRequest> {
        let group = self.group.as_ref()?;
        let offsets = offsets.iter().map(|(tp, offset)| {
            let epoch = self.positions.get(tp).map_or(-1, |p| p.leader_epoch);
            (tp, *offset, epoch, Some(Str::EMPTY))
        });
        Some(OffsetCommitRequest {
            generation_id_or_member_epoch: group.generation,
            member_id: group.member_id.clone(),
            group_instance_id: self.config.instance_id.clone(),
            ..offsets::commit_request(&group.id, offsets)
        })
    }

    /// Sends an OffsetCommit and does not wait for the response.
    pub(super) async fn commit_in_background(&mut self) {
        let offsets = self.uncommitted();
        let coordinator = self.group.as_ref().and_then(|group| group.coordinator);
        let (Some(coordinator), Some(request)) = (coordinator, self.commit_request(&offsets))
        else {
            return;
        };
        if offsets.is_empty() {
            return;
        }
        if let Ok(connection) = self
            .client
            .connection(Target::Coordinator(coordinator))
            .await
            && let Ok(pending) = connection.send_capped(&request, NAMED_VERSION_MAX)
        {
            self.in_flight
                .spawn(async move { Event::Committed(offsets, pending.response().await) });
        }
    }

    /// Commits the offsets of all returned records and waits for the response. If the coordinator has moved, it is
    /// looked up again. The call times out after half the session timeout, because no heartbeats are sent meanwhile.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let timeout_max = self.config.session_timeout / 2;
        let deadline = Instant::now() + self.client.config().api_timeout.min(timeout_max);
        for attempt in 0.. {
            self.wait_for_heartbeat().await?;
            match self.commit_now().await {
                Err(error) if !error.is_retriable() => return Err(error),
                Err(error) => self.lose_coordinator(&error),
                Ok(()) if self.uncommitted().is_empty() => return Ok(()),
                Ok(()) => {}
            }
            let backoff = self.client.config().backoff(attempt);
            let backoff = self.client.jittered(backoff);
            if !self.has_lost_coordinator() || Instant::now() + backoff >= deadline {
                break;
            }
            tokio::time::sleep(backoff).await;
            self.rediscover_coordinator().await?;
        }
        Err(Error::NotKnown(
            "the offsets were not committed: the group is being rebalanced, or its coordinator has moved".into(),
        ))
    }

    fn lose_coordinator(&mut self, error: &Error) {
        self.client.report(error);
        if let Some(group) = &mut self.group {
            group.coordinator = None;
        }
    }

    fn has_lost_coordinator(&self) -> bool {
        let group = self.group.as_ref();
        group.is_some_and(|group| group.coordinator.is_none())
    }

    /// Looks up the coordinator once.
    async fn rediscover_coordinator(&mut self) -> Result<(), Error> {
        let Some(group) = &self.group else {
            return Ok(());
        };
        let id = group.id.clone();
        match self.client.coordinator_once(&id).await {
            Ok(node) => {
                let group = self.group.as_mut();
                group.expect("it was just there").coordinator = Some(node.id);
                Ok(())
            }
            Err(error) if error.is_retriable() => {
                self.client.report(&error);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Commits and waits for the response. An error of a partition is reported, and not retried.
    pub(super) async fn commit_now(&mut self) -> Result<(), Error> {
        let offsets = self.uncommitted();
        let coordinator = self.group.as_ref().and_then(|group| group.coordinator);
        let (Some(coordinator), Some(request)) = (coordinator, self.commit_request(&offsets))
        else {
            return Ok(());
        };
        if offsets.is_empty() {
            return Ok(());
        }
        let connection = self
            .client
            .connection(Target::Coordinator(coordinator))
            .await?;
        let response = connection
            .send_capped(&request, NAMED_VERSION_MAX)?
            .response()
            .await;
        self.on_commit_response(&offsets, response)
    }

    pub(super) fn on_commit_response(
        &mut self,
        offsets: &BTreeMap<TopicPartition, i64>,
        result: Result<OffsetCommitResponse, Error>,
    ) -> Result<(), Error> {
        let response = match result {
            Ok(response) => response,
            Err(error) => {
                self.lose_coordinator(&error);
                return Ok(());
            }
        };
        for topic in &response.topics {
            for part in &topic.partitions {
                let tp = (topic.name.clone(), part.partition_index);
                match Error::check(part.error_code, None) {
                    Ok(()) => {
                        if let Some(position) = self.positions.get_mut(&tp) {
                            position.committed = offsets.get(&tp).copied();
                        }
                    }
                    Err(error) if error.is_retriable() => self.lose_coordinator(&error),
                    // A heartbeat has changed the member epoch meanwhile. The next commit has the new one.
                    Err(error) if error.code() == Some(ErrorCode::StaleMemberEpoch) => {}
                    Err(error) => self.client.report(&error),
                }
            }
        }
        Ok(())
    }
}
