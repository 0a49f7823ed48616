//! Reads the committed records of the dead-letter topic, up to fixed end offsets.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_cli::connect;
use milena_cli::output::err;
use milena_cli::progress::Progress;
use milena_client::configs::{self, Detail};
use milena_client::consumer::{ConsumerConfig, ConsumerRecord, Start, Subscription, list_offsets};
use milena_client::{Client, Consumer, Error, Target, now_millis};
use milena_protocol::Str;
use tokio::time::Instant;

use super::flags::Command;
use super::{Offsets, partition_count, refusal};

/// A compressed record that is larger is not read into memory.
const RECORD_BYTES_MAX: usize = 32 << 20;
const DEFAULT_OFFSETS_RETENTION_MINUTES: i32 = 7 * 24 * 60;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The offsets of the dead-letter topic at the start of the run.
pub struct Source {
    pub starts: Offsets,
    /// The last stable offsets.
    pub ends: Offsets,
    /// The earliest time of a commit that has not expired.
    pub offsets_retained_since: i64,
}

impl Source {
    pub async fn look_up(client: &mut Client, command: &Command) -> Result<Source, Error> {
        let _waiting = Progress::start("Waiting for the cluster");
        let topic = &command.topic;
        let count = partition_count(client, topic).await?;
        let mut offsets = async |time: i64, read_committed: bool| -> Result<Offsets, Error> {
            let requested = (0..count)
                .map(|index| ((topic.clone(), index), time))
                .collect();
            let attempt = async |client: &mut Client| {
                client
                    .metadata_once(Some(std::slice::from_ref(topic)), false)
                    .await?;
                list_offsets(client, &requested, read_committed).await
            };
            let found = client.retry("listOffsets", attempt).await?;
            Ok(found
                .into_iter()
                .map(|((_, index), (offset, _))| (index, offset))
                .collect())
        };

        let starts = offsets(EARLIEST, false).await?;
        let high_watermarks = offsets(LATEST, false).await?;
        let ends = offsets(LATEST, true).await?;
        if let Some((index, _)) = ends
            .iter()
            .find(|(index, end)| Some(*end) < high_watermarks.get(index))
        {
            err(format_args!(
                "Warning: an open transaction holds back the latest records of {topic}-{index}.\n"
            ));
        }
        let retention_minutes = offsets_retention_minutes(client).await;
        let retention_minutes = retention_minutes.unwrap_or(DEFAULT_OFFSETS_RETENTION_MINUTES);
        Ok(Source {
            starts,
            ends,
            offsets_retained_since: now_millis() - i64::from(retention_minutes) * 60_000,
        })
    }
}

/// Reading it requires DESCRIBE_CONFIGS on the cluster.
async fn offsets_retention_minutes(client: &mut Client) -> Option<i32> {
    let id = *client.nodes().keys().next()?;
    let key = ["offsets.retention.minutes"];
    let request = configs::describe_request(
        configs::BROKER,
        &[id.to_string().into()],
        Some(&key),
        Detail::Value,
    );
    let response = client.call_once(Target::Node(id), &request).await.ok()?;
    response
        .results
        .first()?
        .configs
        .first()?
        .value
        .as_ref()?
        .parse()
        .ok()
}

pub struct Reader {
    consumer: Consumer,
    topic: Str,
    ends: Offsets,
    /// All records below these offsets were returned.
    pub positions: Offsets,
    unfinished: BTreeSet<i32>,
    /// The sum of the distances to the end offsets.
    pub remaining_offsets: u64,
    /// The time spent waiting since a position last advanced, and its limit.
    stalled: Duration,
    stall_timeout: Duration,
}

impl Reader {
    pub fn new(command: &Command, source: &Source, starts: &Offsets) -> Result<Reader, Error> {
        let ends = source.ends.clone();
        let unread = starts.iter().filter(|(index, start)| **start < ends[index]);
        let assigned = unread
            .clone()
            .map(|(index, start)| ((command.topic.clone(), *index), Start::Offset(*start)));
        let client = connect::client(&command.properties)?;
        let mut config = ConsumerConfig::new(&command.properties)?;
        config.record_bytes_max = RECORD_BYTES_MAX;
        // The copy gets a new checksum, which would hide any damage.
        config.check_crcs = true;
        Ok(Reader {
            stalled: Duration::ZERO,
            stall_timeout: client.config().api_timeout,
            consumer: Consumer::new(client, config, Subscription::Partitions(assigned.collect()))?,
            topic: command.topic.clone(),
            positions: starts.clone(),
            unfinished: unread.clone().map(|(index, _)| *index).collect(),
            remaining_offsets: unread
                .map(|(index, start)| ends[index].abs_diff(*start))
                .sum(),
            ends,
        })
    }

    pub fn is_at_end(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// The next record, or `None` if none has arrived after a short wait.
    pub async fn poll(&mut self) -> Result<Option<ConsumerRecord>, Error> {
        let started_at = Instant::now();
        if let Some(record) = self.consumer.next(started_at + POLL_INTERVAL).await? {
            self.advance(record.partition, record.offset + 1);
            return Ok(Some(record).filter(|it| it.offset < self.ends[&it.partition]));
        }

        // Markers and aborted records move the consumer without being returned.
        self.stalled += started_at.elapsed();
        for index in self.unfinished.clone() {
            if let Some(offset) = self.consumer.position(&(self.topic.clone(), index)) {
                self.advance(index, offset);
            }
        }
        match self.unfinished.first() {
            Some(index) if self.stalled > self.stall_timeout => Err(refusal(format!(
                "{}-{index} could not be read for {} s",
                self.topic,
                self.stalled.as_secs()
            ))),
            _ => Ok(None),
        }
    }

    fn advance(&mut self, partition: i32, offset: i64) {
        let end = self.ends[&partition];
        let offset = offset.min(end);
        let position = self.positions.entry(partition).or_default();
        if offset > *position {
            self.remaining_offsets -= offset.abs_diff(*position);
            self.stalled = Duration::ZERO;
            *position = offset;
        }
        if offset == end {
            self.unfinished.remove(&partition);
            self.consumer.unassign(&(self.topic.clone(), partition));
        }
    }
}
