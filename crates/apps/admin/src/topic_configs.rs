//! Fetches the configs of all topics for a snapshot, in little memory.
//!
//! The decoded configs of one topic take about 5 KB. So the responses are small and are decoded one at a time, and topics
//! with the same configs, which most have, share them.

use std::collections::{BTreeMap, VecDeque};

use milena_client::Connection;
use milena_client::configs::{Detail, TOPIC, describe_request};
use milena_protocol::Str;
use milena_protocol::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use tokio::time::Instant;

use crate::configs::Configs;
use crate::fetch::configs;
use crate::snapshot::{Fetched, TOPIC_KEYS};

const TOPICS_PER_REQUEST: usize = 500;
const REQUESTS_IN_FLIGHT_MAX: usize = 5;
/// A topic's configs are compared with this many different ones, which were seen last.
const RECENT_MAX: usize = 32;

pub(crate) type TopicConfigs = Fetched<BTreeMap<Str, Fetched<Configs>>>;

pub(crate) async fn topic_configs(
    connection: &Connection,
    names: Vec<Str>,
    deadline: Instant,
) -> TopicConfigs {
    let mut chunks = names.chunks(TOPICS_PER_REQUEST);
    let mut in_flight = VecDeque::new();
    let mut recent = RecentConfigs::default();
    let mut described = BTreeMap::new();
    loop {
        for names in chunks
            .by_ref()
            .take(REQUESTS_IN_FLIGHT_MAX - in_flight.len())
        {
            let request = describe_request(TOPIC, names, Some(&TOPIC_KEYS), Detail::Synonyms);
            in_flight.push_back(connection.send(&request)?);
        }
        let Some(pending) = in_flight.pop_front() else {
            return Ok(described);
        };
        let pending = pending.with_timeout(deadline - Instant::now());
        for result in pending.response().await?.results {
            described.insert(result.resource_name.detached(), recent.share(result));
        }
    }
}

#[derive(Default)]
struct RecentConfigs(VecDeque<Configs>);

impl RecentConfigs {
    fn share(&mut self, result: DescribeConfigsResult) -> Fetched<Configs> {
        let entries = &result.configs;
        let is_same = |known: &Configs| {
            let has = |entry: &DescribeConfigsResourceResult| {
                known.0.get(entry.name.as_str()) == Some(entry)
            };
            result.error_code == 0 && known.0.len() == entries.len() && entries.iter().all(has)
        };
        let known = self.0.iter().position(is_same);
        let shared = match known.and_then(|index| self.0.remove(index)) {
            Some(known) => known,
            None => configs(result)?,
        };
        self.0.push_front(shared.clone());
        self.0.truncate(RECENT_MAX);
        Ok(shared)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_topics_with_the_same_configs_share_them() {
        let mut recent = RecentConfigs::default();
        let [first, other, same] = ["1", "2", "1"].map(|value| {
            let entry = DescribeConfigsResourceResult {
                name: "retention.ms".into(),
                value: Some(value.into()),
                ..Default::default()
            };
            let result = DescribeConfigsResult {
                configs: vec![entry],
                ..Default::default()
            };
            recent.share(result).unwrap()
        });
        assert!(Arc::ptr_eq(&first.0, &same.0));
        assert_eq!(other.value("retention.ms"), Some("2"));
    }
}
