//! Fetch requests and their responses. They use no fetch sessions, since a tool reads few partitions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_base::{BrokerId, ErrorCode, Uuid};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, FetchResponse, Records, Str};
use tokio::time::{Duration, Instant};

use super::{Consumer, Event, Fetched, TopicPartition};
use crate::{Error, Target};

/// A partition is not fetched again while this many responses of it wait to be read.
const BUFFERED_MAX: usize = 2;

impl Consumer {
    /// Sends a fetch to every leader without one in flight. Returns when to call it again.
    pub(super) async fn send_fetches(&mut self) -> Instant {
        let now = Instant::now();
        let mut wake = now + Duration::from_millis(500);
        let mut by_leader: BTreeMap<BrokerId, BTreeMap<TopicPartition, i64>> = BTreeMap::new();
        let mut buffered: BTreeMap<&TopicPartition, usize> = BTreeMap::new();
        for fetched in &self.fetched {
            *buffered.entry(&fetched.tp).or_default() += 1;
        }
        for (tp, position) in &self.positions {
            let buffered = buffered.get(tp).copied().unwrap_or(0);
            if position.offset.is_none() || buffered >= BUFFERED_MAX {
                continue;
            }
            if position.resume_at > now {
                wake = wake.min(position.resume_at);
                continue;
            }
            match self.client.leader(&tp.0, tp.1) {
                Ok(leader) => {
                    let offsets = by_leader.entry(leader.node).or_default();
                    offsets.insert(tp.clone(), position.fetch_offset);
                }
                Err(_) => {
                    let at = *self
                        .refresh_metadata
                        .get_or_insert(now + Duration::from_millis(100));
                    wake = wake.min(at);
                }
            }
        }
        for (leader, partitions) in by_leader {
            if !self.fetching.contains(&leader) {
                self.send_fetch(leader, partitions).await;
            }
        }
        wake
    }

    async fn send_fetch(&mut self, leader: BrokerId, partitions: BTreeMap<TopicPartition, i64>) {
        let request = self.fetch_request(&partitions);
        let sent = match self.client.connection(Target::Node(leader)).await {
            Ok(connection) => connection.send(&request),
            Err(error) => Err(error),
        };
        match sent {
            Ok(pending) => {
                self.fetching.insert(leader);
                let sent_at = Instant::now();
                self.in_flight.spawn(async move {
                    let response = pending.response().await;
                    Event::Fetched(leader, partitions, sent_at.elapsed(), response)
                });
            }
            Err(error) => {
                self.pause_fetching(partitions.keys());
                self.retry_metadata(&error);
            }
        }
    }

    fn pause_fetching<'a>(&mut self, partitions: impl Iterator<Item = &'a TopicPartition>) {
        let resume = self.retry_time();
        for tp in partitions {
            if let Some(position) = self.positions.get_mut(tp) {
                position.resume_at = resume;
            }
        }
    }

    fn fetch_request(&self, topic_partitions: &BTreeMap<TopicPartition, i64>) -> FetchRequest {
        // Only the first partition with records gets a batch that exceeds a limit, so each must come first in turn.
        let mut ordered: Vec<_> = topic_partitions.iter().collect();
        ordered.sort_by_cached_key(|(tp, _)| self.positions.get(*tp).map(|it| it.last_turn));
        let mut topics = Vec::<FetchTopic>::new();
        for ((name, partition), offset) in ordered {
            let known = self.client.topic(name);
            let epoch = known
                .and_then(|t| t.partitions.get(partition))
                .map_or(-1, |l| l.epoch);
            let fetched = FetchPartition {
                partition: *partition,
                current_leader_epoch: epoch,
                fetch_offset: *offset,
                partition_max_bytes: self.config.partition_bytes_max,
                ..Default::default()
            };
            // A topic may be listed several times. Otherwise its idle partitions would keep its busy ones in front.
            match topics.last_mut() {
                Some(last) if last.topic == *name => last.partitions.push(fetched),
                _ => topics.push(FetchTopic {
                    topic: name.clone(),
                    topic_id: known.map_or(Uuid::ZERO, |topic| topic.id),
                    partitions: vec![fetched],
                }),
            }
        }
        FetchRequest {
            replica_id: -1,
            max_wait_ms: self.config.fetch_wait_max.as_millis() as i32,
            min_bytes: self.config.fetch_bytes_min,
            max_bytes: self.config.fetch_bytes_max,
            isolation_level: i8::from(self.config.read_committed),
            session_id: 0,
            session_epoch: -1,
            topics,
            ..Default::default()
        }
    }

    pub(super) fn on_fetch_response(
        &mut self,
        requested: &BTreeMap<TopicPartition, i64>,
        result: Result<FetchResponse, Error>,
    ) -> Result<(), Error> {
        let checked = result.and_then(|response| {
            Error::check(response.error_code, None)?;
            Ok(response)
        });
        let response = match checked {
            Ok(response) => response,
            Err(error) if error.is_retriable() => {
                self.pause_fetching(requested.keys());
                self.retry_metadata(&error);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let parts = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let bytes = parts.map(|part| part.records.as_ref().map_or(0, Records::len));
        self.totals.fetch_bytes.record(bytes.sum::<usize>() as f64);
        let names: BTreeSet<&Str> = requested.keys().map(|(name, _)| name).collect();
        let with_id = |name: &Str| Some((self.client.topic(name)?.id, name.clone()));
        let names_by_id: BTreeMap<Uuid, Str> = names.into_iter().filter_map(with_id).collect();
        for topic in response.responses {
            let name = Some(&topic.topic).filter(|name| !name.is_empty());
            let Some(name) = name.or(names_by_id.get(&topic.topic_id)) else {
                continue;
            };
            for part in topic.partitions {
                let tp = (name.clone(), part.partition_index);
                if let Some((tp, offset)) = requested.get_key_value(&tp) {
                    self.on_partition_response(tp.clone(), *offset, part)?;
                }
            }
        }
        Ok(())
    }

    fn on_partition_response(
        &mut self,
        tp: TopicPartition,
        offset: i64,
        part: PartitionData,
    ) -> Result<(), Error> {
        let position = self.positions.get_mut(&tp);
        let Some(position) = position.filter(|p| p.offset.is_some() && p.fetch_offset == offset)
        else {
            return Ok(());
        };
        let code = ErrorCode::from_code(part.error_code).unwrap_or(ErrorCode::UnknownServerError);
        match code {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => {
                let (topic, partition) = &tp;
                let out_of_range = |next: &str| {
                    let message =
                        format!("Offset {offset} is out of range for {topic}-{partition}, {next}");
                    Error::refused(ErrorCode::OffsetOutOfRange, Some(&message))
                };
                let start = self.config.reset.timestamp();
                position.start =
                    start.ok_or_else(|| out_of_range("and auto.offset.reset is none"))?;
                position.offset = None;
                // Report the reset, because records may be skipped.
                self.client.report(&out_of_range(
                    "so the position is reset according to auto.offset.reset",
                ));
                return Ok(());
            }
            code if code.is_retriable() => {
                self.pause_fetching([&tp].into_iter());
                self.retry_metadata(&Error::refused(code, None));
                return Ok(());
            }
            code => return Err(Error::refused(code, None)),
        }
        let records = match part.records {
            Some(Records::Bytes(records)) => records,
            _ => Bytes::new(),
        };
        if records.is_empty() {
            return Ok(());
        }
        let aborted = self
            .config
            .read_committed
            .then(|| part.aborted_transactions.unwrap_or_default());
        if milena_records::batches(records.clone()).next().is_none() {
            return Err(Error::Malformed {
                peer: format!("the leader of {}-{}", tp.0, tp.1),
                description: format!("records without a complete batch at offset {offset}"),
            });
        }
        let end = end_of(&records).unwrap_or(offset);
        position.fetch_offset = end.max(offset);
        self.turns += 1;
        position.last_turn = self.turns;
        let check = self.config.check_crcs;
        let mut fetched = Fetched::new(tp, records, offset, aborted.as_deref(), check);
        fetched.record_bytes_max = self.config.record_bytes_max;
        self.fetched.push_back(fetched);
        Ok(())
    }
}

/// The offset after the last whole batch.
fn end_of(records: &Bytes) -> Option<i64> {
    let batches = milena_records::batches(records.clone());
    let complete = batches.map_while(Result::ok);
    complete.last().map(|batch| batch.header().next_offset().0)
}
