//! Finds the partitions of a search, their leaders, and the offsets at which they begin and end.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use milena_base::{ErrorCode, Uuid};
use milena_client::offsets::list_each;
use milena_client::{Client, Error};
use milena_protocol::Str;
use tokio::time::sleep;

use crate::{Order, Query, Start};

pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// A broker may lag behind the creation of a topic, or a change of its leaders.
const ATTEMPTS: usize = 3;
/// The special timestamps of ListOffsets.
pub const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The topic that a search began with.
pub struct Source {
    pub client: Client,
    pub name: Str,
    pub id: Uuid,
}

impl Source {
    /// It requests the topic's metadata, unless the client has it.
    pub async fn open(mut client: Client, name: Str) -> Result<Source, Error> {
        for _ in 0..ATTEMPTS {
            if client.topic(&name).is_none_or(|topic| topic.error != 0) {
                client
                    .metadata("describeTopics", Some(std::slice::from_ref(&name)))
                    .await?;
            }
            if let Some(id) = known_id(&client, &name)? {
                return Ok(Source { client, name, id });
            }
            sleep(RETRY_BACKOFF).await;
        }
        Err(unknown(&format!(
            "Topic {name} does not exist, or you are not authorized to describe it."
        )))
    }

    pub fn partition_count(&self) -> i32 {
        self.client
            .topic(&self.name)
            .map_or(0, |topic| topic.partitions.len() as i32)
    }

    /// Updates the leaders. It fails if the topic was deleted, but not if the cluster is unreachable.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        for _ in 0..ATTEMPTS {
            let topics = std::slice::from_ref(&self.name);
            match self.client.metadata_once(Some(topics), false).await {
                Err(error) if error.is_retriable() => return Ok(()),
                result => drop(result?),
            }
            if known_id(&self.client, &self.name)? == Some(self.id) {
                return Ok(());
            }
            sleep(RETRY_BACKOFF).await;
        }
        Err(unknown(&format!(
            "Topic {} was deleted during the search.",
            self.name
        )))
    }

    /// The offset of each partition for a timestamp, which is −1 if all records are older. A partition without a
    /// reachable leader is omitted.
    pub async fn offsets(
        &mut self,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<BTreeMap<i32, i64>, Error> {
        let mut found = BTreeMap::new();
        for attempt in 0..ATTEMPTS {
            let is_wanted = |id: &&i32| {
                !found.contains_key(*id) && self.client.leader(&self.name, **id).is_ok()
            };
            let wanted = partitions.iter().filter(is_wanted);
            let requested =
                BTreeMap::from_iter(wanted.map(|id| ((self.name.clone(), *id), timestamp)));
            if requested.is_empty() {
                break;
            }
            if attempt > 0 {
                sleep(RETRY_BACKOFF).await;
                self.refresh().await?;
            }
            let mut results = BTreeMap::new();
            list_each(&mut self.client, &requested, false, |(_, id), result| {
                drop(results.insert(id, result))
            })
            .await;
            for (id, result) in results {
                match result {
                    Ok((offset, _)) => found.extend([(id, offset)]),
                    Err(error) if error.is_retriable() => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(found)
    }

    /// The offsets that each partition has. A partition without a reachable leader is omitted.
    pub async fn logs(&mut self, partitions: &[i32]) -> Result<BTreeMap<i32, Range<i64>>, Error> {
        let starts = self.offsets(partitions, EARLIEST).await?;
        let ends = self
            .offsets(&Vec::from_iter(starts.keys().copied()), LATEST)
            .await?;
        Ok(ends
            .into_iter()
            .map(|(id, end)| (id, starts[&id].min(end)..end))
            .collect())
    }

    pub fn selected_partitions(&self, query: &Query) -> Result<Vec<i32>, Error> {
        let all = 0..self.partition_count();
        match query.partition {
            None => Ok(all.collect()),
            Some(id) if all.contains(&id) => Ok(vec![id]),
            Some(_) => Err(unknown(&format!(
                "The topic {} has no such partition. Its last one is {}.",
                self.name,
                all.end - 1
            ))),
        }
    }

    /// The part of each log that the query searches.
    ///
    /// [`Filter::until`](crate::Filter::until) does not shorten it: a record with an earlier timestamp can follow at any
    /// offset, and one with a future timestamp would end the search too early.
    pub async fn ranges(
        &mut self,
        query: &Query,
        logs: &BTreeMap<i32, Range<i64>>,
    ) -> Result<BTreeMap<i32, Range<i64>>, Error> {
        let mut firsts = BTreeMap::from_iter(logs.iter().map(|(id, log)| (*id, log.start)));
        if let Some(since) = query.filter.since {
            firsts = self
                .offsets(&Vec::from_iter(firsts.into_keys()), since.max(0))
                .await?;
        }
        let range = |(id, first): (i32, i64)| {
            let log = &logs[&id];
            let first = if first < 0 { log.end } else { first };
            let start = match &query.start {
                Start::Beginning => first,
                Start::End => log.end,
                Start::Offset(offset) => *offset,
                Start::Offsets(offsets) => *offsets.get(&id).unwrap_or(&log.end),
            };
            let start = start.max(first).clamp(log.start, log.end);
            match query
                .positions
                .get(&id)
                .map(|position| start.max(*position).min(log.end))
            {
                None => (id, start..log.end),
                Some(position) if query.order == Order::NewestFirst => (id, start..position),
                Some(position) => (id, position..log.end),
            }
        };
        Ok(firsts.into_iter().map(range).collect())
    }
}

/// `None` if the broker that was asked does not know the topic.
fn known_id(client: &Client, name: &str) -> Result<Option<Uuid>, Error> {
    let Some(topic) = client.topic(name) else {
        return Ok(None);
    };
    match Error::check_topic(name, topic.error) {
        Ok(()) => Ok((!topic.partitions.is_empty()).then_some(topic.id)),
        Err(error) if error.is_retriable() => Ok(None),
        Err(error) => Err(error),
    }
}

fn unknown(message: &str) -> Error {
    Error::refused(ErrorCode::UnknownTopicOrPartition, Some(message))
}
