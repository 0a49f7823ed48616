//! The load of the last hour. Each Milena broker samples its own, and returns it in an extension of DescribeCluster.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::BrokerId;
use milena_client::{Client, Error};
use milena_protocol::describe_cluster_response::LoadSample;
use milena_protocol::{DescribeClusterRequest, Str};
use tokio::time::Instant;

use crate::page_error::explain;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The brokers' sampling interval.
pub const SAMPLE_INTERVAL_SECONDS: i32 = 10;
const HOUR_SECONDS: i32 = 3600;

/// The samples of each broker, oldest first.
#[derive(Debug, Default)]
pub struct LoadHistory(BTreeMap<BrokerId, Result<Vec<LoadSample>, Error>>);

impl LoadHistory {
    /// Fetches the load of whole brokers, or of one topic on them. The client must already know the brokers.
    pub async fn fetch(
        client: &mut Client,
        brokers: &[BrokerId],
        topic: Option<&str>,
    ) -> LoadHistory {
        let request = DescribeClusterRequest {
            include_load_history: true,
            load_history_topic: Str::copy(topic.unwrap_or_default()),
            ..Default::default()
        };
        let sent = client.send_to_each(brokers, &request, TIMEOUT).await;
        let mut load = LoadHistory::default();
        let deadline = Instant::now() + TIMEOUT;
        for (id, pending) in sent {
            let samples = async {
                let response = pending?
                    .with_timeout(deadline - Instant::now())
                    .response()
                    .await?;
                Error::check(response.error_code, response.error_message.as_deref())?;
                Ok(response.load_history)
            };
            load.0.insert(id, samples.await);
        }
        load
    }

    pub fn latest_sample(&self, broker: BrokerId) -> Option<&LoadSample> {
        self.0.get(&broker)?.as_ref().ok()?.last()
    }

    /// Combines the brokers' values for each step, as pairs of seconds ago and value, newest first. A step is omitted
    /// if no broker has a value for it.
    pub fn series(
        &self,
        value: fn(&LoadSample) -> i64,
        combine: fn(i64, i64) -> i64,
    ) -> Vec<(i32, i64)> {
        let point = |seconds_ago: i32| {
            // Brokers sample at different moments. A sample covers the interval that ends at it.
            let values = self.0.values().flatten().filter_map(|samples| {
                let older_count =
                    samples.partition_point(|sample| sample.seconds_ago >= seconds_ago);
                let sample = samples[..older_count].last()?;
                (sample.seconds_ago < seconds_ago + 2 * SAMPLE_INTERVAL_SECONDS)
                    .then(|| value(sample))
            });
            Some((
                seconds_ago,
                values.filter(|value| *value >= 0).reduce(combine)?,
            ))
        };
        (0..HOUR_SECONDS)
            .step_by(SAMPLE_INTERVAL_SECONDS as usize)
            .filter_map(point)
            .collect()
    }

    /// Explains which brokers the series omit, if any.
    pub fn omission_notices(&self) -> Vec<String> {
        let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (id, samples) in &self.0 {
            let reason = match samples {
                Ok(samples) if !samples.is_empty() => continue,
                Ok(_) => {
                    "No samples yet. Milena takes one every ten seconds; Apache Kafka takes none."
                        .to_owned()
                }
                Err(error) => explain(error),
            };
            by_reason.entry(reason).or_default().push(id.to_string());
        }
        let describe = |(reason, ids): (String, Vec<String>)| match &ids[..] {
            [id] => format!("Broker {id} is not included. {reason}"),
            ids => format!("Brokers {} are not included. {reason}", ids.join(", ")),
        };
        by_reason.into_iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_that_sample_at_different_moments_are_added_up() {
        let samples = |all: &[(i32, i64)]| {
            let sample = |&(seconds_ago, bytes_in_per_sec): &(i32, i64)| LoadSample {
                seconds_ago,
                bytes_in_per_sec,
                ..Default::default()
            };
            Ok(all.iter().map(sample).collect())
        };
        let load = LoadHistory(BTreeMap::from([
            (BrokerId(1), samples(&[(21, 1), (11, 2), (1, 3)])),
            (BrokerId(2), samples(&[(20, 10), (9, 20)])),
            (BrokerId(3), samples(&[])),
        ]));
        let series = load.series(|sample| sample.bytes_in_per_sec, i64::saturating_add);
        assert_eq!(series, [(0, 23), (10, 12), (20, 11)]);
        assert!(load.omission_notices()[0].starts_with("Broker 3 is not included."));
    }
}
