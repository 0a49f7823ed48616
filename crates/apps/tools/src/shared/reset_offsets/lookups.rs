//! The partitions and log offsets that one command has looked up.
//!
//! A command handles its groups in order, because that is the order of its messages and errors. It first loads what
//! all of them need, and each group then finds its part here without a round trip. Errors are kept too, and are
//! returned only to a group that needs the item.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::list_offsets::LATEST;
use milena_cli::offsets::{ListedOffsets, look_up};
use milena_client::consumer::TopicPartition;
use milena_client::{Client, Error};
use milena_protocol::Str;

use super::Plan;

#[derive(Default)]
pub struct Lookups {
    /// Whether each topic's Metadata request succeeded. The client keeps the response.
    described: BTreeMap<Str, Result<(), Error>>,
    /// By timestamp.
    offsets: BTreeMap<i64, ListedOffsets>,
}

impl Lookups {
    /// Loads the offsets at these times of the partitions that have a leader.
    pub async fn load(
        &mut self,
        client: &mut Client,
        partitions: &BTreeSet<TopicPartition>,
        times: &[i64],
    ) {
        self.load_topics(client, &topics_of(partitions)).await;
        let online = with_leader(client, partitions);
        for time in times {
            self.load_offsets(client, &online, *time).await;
        }
    }

    pub async fn load_topics(&mut self, client: &mut Client, topics: &[Str]) {
        let unknown = topics
            .iter()
            .filter(|topic| !self.described.contains_key(*topic));
        let unknown = Vec::from_iter(BTreeSet::from_iter(unknown.cloned()));
        if unknown.is_empty() {
            return;
        }
        let result = client
            .metadata("describeTopics", Some(&unknown))
            .await
            .map(drop);
        self.described
            .extend(unknown.into_iter().map(|topic| (topic, result.clone())));
    }

    async fn load_offsets(
        &mut self,
        client: &mut Client,
        partitions: &BTreeSet<TopicPartition>,
        time: i64,
    ) {
        let known = self.offsets.entry(time).or_default();
        let unknown = partitions.iter().filter(|tp| !known.contains_key(*tp));
        let requested = BTreeMap::from_iter(unknown.map(|tp| (tp.clone(), time)));
        match look_up(client, &requested).await {
            Ok(found) => known.extend(found),
            Err(error) => known.extend(requested.into_keys().map(|tp| (tp, Err(error.clone())))),
        }
    }

    /// Ensures that the client has the metadata of these topics. Their own errors are left there.
    pub async fn describe(&mut self, client: &mut Client, topics: &[Str]) -> Result<(), Error> {
        self.load_topics(client, topics).await;
        topics
            .iter()
            .try_for_each(|topic| self.described[topic].clone())
    }

    /// All partitions of these topics. It is an error if one topic has an error.
    pub async fn partitions(
        &mut self,
        client: &mut Client,
        topics: &[Str],
    ) -> Result<BTreeSet<TopicPartition>, Error> {
        self.describe(client, topics).await?;
        let mut partitions = BTreeSet::new();
        for name in topics {
            let topic = client.topic(name).cloned().unwrap_or_default();
            Error::check_topic(name, topic.error)?;
            partitions.extend(topic.partitions.keys().map(|index| (name.clone(), *index)));
        }
        Ok(partitions)
    }

    /// The offsets at one timestamp. It is an error if one partition has an error.
    pub async fn offsets(
        &mut self,
        client: &mut Client,
        partitions: &BTreeSet<TopicPartition>,
        time: i64,
    ) -> Result<Plan, Error> {
        self.load_offsets(client, partitions, time).await;
        let known = &self.offsets[&time];
        partitions
            .iter()
            .map(|tp| Ok((tp.clone(), known[tp].clone()?)))
            .collect()
    }

    /// The offset of the first record at or after a time. If a partition has none, `warn` is called, and the result is
    /// its end offset.
    pub async fn at_time_or_end(
        &mut self,
        client: &mut Client,
        partitions: &BTreeSet<TopicPartition>,
        time: i64,
        warn: fn(&TopicPartition),
    ) -> Result<Plan, Error> {
        let mut found = self.offsets(client, partitions, time).await?;
        let without_offset = found.iter().filter(|(_, offset)| **offset < 0);
        let without_offset: BTreeSet<_> = without_offset.map(|(tp, _)| tp.clone()).collect();
        without_offset.iter().for_each(warn);
        found.extend(self.offsets(client, &without_offset, LATEST).await?);
        Ok(found)
    }
}

pub fn topics_of(partitions: &BTreeSet<TopicPartition>) -> Vec<Str> {
    let mut topics = Vec::from_iter(partitions.iter().map(|(topic, _)| topic.clone()));
    topics.dedup();
    topics
}

/// The partitions that have a leader in the client's metadata.
pub fn with_leader(
    client: &Client,
    partitions: &BTreeSet<TopicPartition>,
) -> BTreeSet<TopicPartition> {
    let online = partitions
        .iter()
        .filter(|(topic, index)| client.leader(topic, *index).is_ok());
    online.cloned().collect()
}
