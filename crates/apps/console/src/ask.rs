//! What several pages ask the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::ErrorCode;
use milena_client::consumer::list_offsets;
use milena_client::{Client, Error, Target, now_millis};
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{DescribeLogDirsRequest, Request, Str};
use tokio::time::{sleep, timeout};

use crate::trouble::Trouble;

/// A broker that does not answer is not waited for any longer: the page has others to show.
const BROKER_MAX: Duration = Duration::from_secs(4);
/// With more partitions their rates are not worth the time.
const PARTITIONS_MAX: usize = 5000;
/// A page does not wait longer for them, for example where a broker's disk is busy.
const RATES_MAX: Duration = Duration::from_millis(500);
const KNOWN_TRIES: usize = 4;
const SEEN_TRIES: usize = 20;
const KNOWN_PAUSE: Duration = Duration::from_millis(100);

/// What each broker answers, or why it does not. The client has to know the cluster's nodes.
pub async fn each_broker<R: Request>(
    client: &mut Client,
    brokers: impl IntoIterator<Item = i32>,
    request: &R,
) -> BTreeMap<i32, Result<R::Response, Error>> {
    let silent = |broker| Error::NotKnown(format!("broker {broker} does not answer"));
    let mut sent = Vec::new();
    for broker in brokers {
        let connection = timeout(BROKER_MAX, client.connection(Target::Node(broker))).await;
        let connection = connection.unwrap_or_else(|_| Err(silent(broker)));
        sent.push((
            broker,
            connection.and_then(|connection| connection.send(request)),
        ));
    }
    let mut answers = BTreeMap::new();
    for (broker, pending) in sent {
        let answer = match pending {
            Ok(pending) => pending.within(BROKER_MAX).response().await,
            Err(error) => Err(error),
        };
        answers.insert(broker, answer);
    }
    answers
}

/// The log directories of each broker, or why it does not tell.
pub type Directories = BTreeMap<i32, Result<Vec<DescribeLogDirsResult>, Error>>;

pub async fn directories(
    client: &mut Client,
    brokers: impl IntoIterator<Item = i32>,
    request: &DescribeLogDirsRequest,
) -> Directories {
    let answers = each_broker(client, brokers, request).await;
    let told = answers.into_iter().map(|(broker, answer)| {
        let results = answer.and_then(|answer| {
            Error::check(answer.error_code, None)?;
            Ok(answer.results)
        });
        (broker, results)
    });
    told.collect()
}

/// A topic's name and the partition's number.
pub type Partition = (Str, i32);

/// Records a second and partition over the last minute. Partitions that don't tell are missing. The client has to know their leaders.
pub async fn rates(client: &mut Client, partitions: Vec<Partition>) -> BTreeMap<Partition, f64> {
    if partitions.len() > PARTITIONS_MAX {
        return BTreeMap::new();
    }
    let found = timeout(RATES_MAX, look_up_rates(client, &partitions)).await;
    found.unwrap_or_default()
}

async fn look_up_rates(client: &mut Client, partitions: &[Partition]) -> BTreeMap<Partition, f64> {
    const SECONDS: i64 = 60;
    let ends = offsets(client, partitions, Time::End)
        .await
        .unwrap_or_default();
    let minute_ago = Time::At(now_millis() - SECONDS * 1000);
    let before = offsets(client, partitions, minute_ago).await;
    let before = before.unwrap_or_default();
    let rate = |(partition, end): (&Partition, &i64)| {
        // Where no record is younger there is no offset.
        let begin = before.get(partition).filter(|offset| **offset >= 0);
        let records = begin.map_or(0, |begin| end - begin);
        (partition.clone(), records as f64 / SECONDS as f64)
    };
    ends.iter()
        .filter(|(partition, _)| before.contains_key(*partition))
        .map(rate)
        .collect()
}

/// Which offset is asked for.
#[derive(Clone, Copy, Debug)]
pub enum Time {
    Beginning,
    End,
    /// The first record that is not older; −1 where there is none.
    At(i64),
}

/// The offsets of partitions that have a leader.
pub async fn offsets(
    client: &mut Client,
    partitions: &[Partition],
    time: Time,
) -> Result<BTreeMap<Partition, i64>, Error> {
    let time = match time {
        Time::Beginning => -2,
        Time::End => -1,
        Time::At(millis) => millis.max(0),
    };
    let led = partitions
        .iter()
        .filter(|(topic, partition)| client.leader(topic, *partition).is_ok());
    let asked = led.map(|partition| (partition.clone(), time)).collect();
    let found = list_offsets(client, &asked, false).await?;
    Ok(found
        .into_iter()
        .map(|(partition, (offset, _))| (partition, offset))
        .collect())
}

/// Waits until a change is known to the broker that shows it. That takes a moment after the controller has answered.
pub async fn seen(mut is_seen: impl AsyncFnMut() -> bool) {
    for _ in 0..SEEN_TRIES {
        if is_seen().await {
            return;
        }
        sleep(KNOWN_PAUSE).await;
    }
}

/// A topic's metadata. One that was made just now may not be known everywhere.
pub async fn topic(client: &mut Client, name: &str) -> Result<MetadataResponseTopic, Trouble> {
    let names = [Str::copy(name)];
    for _ in 0..KNOWN_TRIES {
        let mut topics = client
            .metadata("describeTopics", Some(&names))
            .await?
            .topics;
        let Some(topic) = topics.pop() else {
            break;
        };
        let unknown = [
            ErrorCode::UnknownTopicOrPartition.code(),
            ErrorCode::LeaderNotAvailable.code(),
        ];
        if !unknown.contains(&topic.error_code) {
            Error::check_topic(name, topic.error_code)?;
            return Ok(topic);
        }
        sleep(KNOWN_PAUSE).await;
    }
    Err(Trouble::not_there(format!(
        "There is no topic {name}, or this user may not see it."
    )))
}
