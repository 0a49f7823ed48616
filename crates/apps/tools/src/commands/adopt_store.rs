//! `milena adopt-store`: makes a running cluster use a store that lacks its marker, or accepts that segments are lost.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use milena_admin::configs::{Change, Resource, alter_one};
use milena_admin::doctor::pluralize;
use milena_base::list_offsets::{EARLIEST, EARLIEST_LOCAL, LATEST};
use milena_base::{BrokerId, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_cli::offsets::look_up_all;
use milena_cli::options::{
    CONFIG_SHORT, HELP, OPTIONAL_BOOTSTRAP_SERVER, Options, Spec, switch, value,
};
use milena_cli::output::{self, Stop, out};
use milena_cli::{connect, settings};
use milena_client::consumer::{ConsumerConfig, Start, Subscription, TopicPartition};
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Client, Consumer, Error, Producer, now_millis};
use milena_config::{NodeConfig, keys};
use milena_object_store::Opened;
use milena_protocol::Str;
use milena_tiered::catalog::{MetadataRecord, Shard, TOPIC};
use milena_tiered::storage::MARKER_ID;
use milena_tiered::{SegmentMetadata, SegmentState};

use crate::shared::delete_records::{self, Required};

const ACCEPT: &str = "accept-lost-segments";
const READ_TIMEOUT: Duration = Duration::from_mins(1);

pub const SPEC: Spec = Spec {
    about: "Makes a running cluster use the remote store of a properties file although the cluster's marker is not in \
            it. The command first checks that the store has every recorded segment. Run it where a broker runs.",
    flags: &[
        HELP,
        value("config", "file", "REQUIRED: a broker's server.properties."),
        CONFIG_SHORT,
        OPTIONAL_BOOTSTRAP_SERVER,
        value(
            "command-config",
            "file",
            "Read the client's properties from this file.",
        ),
        switch(
            "dry-run",
            "Only list the segments that the store lacks, and the key pairs that the others need.",
        ),
        switch(
            ACCEPT,
            "Give up missing segments. Those that are still on the brokers' disks are uploaded again. For the others, each log is deleted up to the end of its last gap.",
        ),
    ],
};

type Properties = BTreeMap<String, String>;

/// The differences between the cluster's records and the store.
#[derive(Default)]
struct Losses {
    /// The recorded segments without objects, each with its partition of the metadata topic.
    segments: Vec<(i32, SegmentMetadata)>,
    /// The current log start offset of each log that has a gap, and the offset after its last gap.
    gaps: BTreeMap<TopicPartition, (i64, i64)>,
}

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    output::finish(&SPEC, run(args))
}

struct Command<'a> {
    path: &'a str,
    is_dry_run: bool,
    accepts_loss: bool,
}

impl<'a> Command<'a> {
    fn parse(options: &'a Options) -> Result<Command<'a>, Stop> {
        let path = output::config_path(options)?;
        Ok(Command {
            path,
            is_dry_run: options.has("dry-run"),
            accepts_loss: options.has(ACCEPT),
        })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    let command = Command::parse(&options)?;
    let properties = connect::properties_with_servers(&options)?;
    let remote = open_store(command.path)?;
    let mut client = connect::open(&properties)?;
    let failed = |error: Error| format!("Cannot adopt {}: {error}.", remote.location);
    // In this order, concurrent uploads and retention cannot make a gap appear.
    let local_starts =
        milena_client::run(all_offsets(&properties, EARLIEST_LOCAL)).map_err(failed)?;
    let shards = milena_client::run(read_metadata(&properties)).map_err(failed)?;
    let (mut present, segments) = check_objects(&remote, &shards)?;
    let present_count = present.values().map(Vec::len).sum();
    let starts = milena_client::run(all_offsets(&properties, EARLIEST)).map_err(failed)?;
    let mut unrecorded = 0;
    for (id, (name, _)) in &starts {
        if find_gap(*id, &starts, &local_starts, &present).is_some() {
            let found = find_unrecorded(&remote, &shards, &name.0, *id)?;
            unrecorded += found.len();
            present.entry(*id).or_default().extend(found);
        }
    }
    let gap = |id: &TopicIdPartition| find_gap(*id, &starts, &local_starts, &present);
    let gaps = starts.keys().filter_map(gap).collect();
    let losses = Losses { segments, gaps };
    describe(&losses, present_count, unrecorded);
    if command.is_dry_run {
        describe_key_pairs(&remote, &shards)?;
        out("Nothing was changed.\n");
        return Ok(0);
    }
    let is_complete = losses.segments.is_empty() && losses.gaps.is_empty();
    if !is_complete && !command.accepts_loss {
        return Err(format!(
            "Nothing was changed. Put the objects back, or give them up with --{ACCEPT}."
        )
        .into());
    }
    remote.storage.gate().open_for_command();
    let marker = remote.block_on(remote.storage.mark());
    let marker = marker.map_err(|error| format!("Cannot write the marker: {error}."))?;
    milena_client::run(async {
        // The losses come first, or brokers would delete the local copies of missing segments.
        accept_losses(&mut client, &properties, &losses).await?;
        record_marker(&mut client, marker).await
    })
    .map_err(failed)?;
    out(format_args!(
        "The cluster now uses {}, with the marker {marker}.\n",
        remote.location
    ));
    Ok(0)
}

fn open_store(path: &str) -> Result<Opened, Stop> {
    let properties = settings::load(Path::new(path))?;
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|e| e.to_string())?;
    if !config.has_remote_storage() {
        return Err(format!("{path} configures no remote storage.").into());
    }
    if config.get(keys::REMOTE_STORAGE_READ_ONLY) {
        return Err(
            format!("{path} sets remote.storage.read.only, so the store is not changed.").into(),
        );
    }
    let config = config.with_system_properties(settings::system_properties());
    Ok(Opened::offline(&config).map_err(|error| format!("{error}."))?)
}

/// All partitions of the cluster, by the id of their topic.
async fn partitions(
    client: &mut Client,
) -> Result<BTreeMap<TopicIdPartition, TopicPartition>, Error> {
    let mut all = BTreeMap::new();
    for topic in client.metadata("listTopics", None).await?.topics {
        let name = topic.name.unwrap_or_default();
        for index in topic.partitions.iter().map(|it| it.partition_index) {
            all.insert(
                TopicIdPartition::new(topic.topic_id, index),
                (name.clone(), index),
            );
        }
    }
    Ok(all)
}

/// Replays each partition of the metadata topic.
async fn read_metadata(properties: &Properties) -> Result<BTreeMap<i32, Shard>, Error> {
    let mut client = connect::admin(properties)?;
    let all = partitions(&mut client).await?.into_values();
    let metadata_partitions = all.filter(|(topic, _)| *topic == TOPIC).collect();
    let starts = look_up_all(&mut client, &metadata_partitions, EARLIEST).await?;
    let mut end_offsets = look_up_all(&mut client, &metadata_partitions, LATEST).await?;
    end_offsets.retain(|partition, end| starts[partition] < *end);
    let mut shards = BTreeMap::<i32, Shard>::new();
    let from = end_offsets
        .keys()
        .map(|it| (it.clone(), Start::Offset(starts[it])));
    let subscription = Subscription::Partitions(from.collect());
    let config = ConsumerConfig::new(&Properties::from([(
        "auto.offset.reset".into(),
        "none".into(),
    )]))?;
    let mut consumer = Consumer::new(client, config, subscription)?;
    while !end_offsets.is_empty() {
        let Some(record) = consumer
            .next((Instant::now() + READ_TIMEOUT).into())
            .await?
        else {
            return Err(Error::Config(format!(
                "{TOPIC} could not be read to its end"
            )));
        };
        if let Some(Ok(value)) = record.value.as_ref().map(MetadataRecord::decode) {
            shards.entry(record.partition).or_default().apply(&value);
        }
        let partition = (record.topic, record.partition);
        if end_offsets
            .get(&partition)
            .is_some_and(|end| record.offset + 1 >= *end)
        {
            end_offsets.remove(&partition);
        }
    }
    Ok(shards)
}

/// The offset ranges of each partition's segments, with inclusive ends.
type Ranges = BTreeMap<TopicIdPartition, Vec<(i64, i64)>>;

/// Divides the finished segments into those that the store has and those that it lacks.
fn check_objects(
    remote: &Opened,
    shards: &BTreeMap<i32, Shard>,
) -> Result<(Ranges, Vec<(i32, SegmentMetadata)>), String> {
    let mut present = Ranges::new();
    let mut missing = Vec::new();
    for (index, shard) in shards {
        for log in shard.logs() {
            let segments = log.entries(Offset::ZERO).filter(|it| it.is_finished());
            let segments: Vec<_> = segments.map(|it| log.metadata(it)).collect();
            let found = remote.block_on(remote.storage.find_objects(&segments));
            let found = found.map_err(|error| format!("Cannot read the store: {error}."))?;
            for (segment, exists) in segments.into_iter().zip(found) {
                if exists {
                    let ranges = present.entry(log.partition()).or_default();
                    ranges.push((segment.start_offset.0, segment.end_offset.0));
                } else {
                    missing.push((*index, segment));
                }
            }
        }
    }
    Ok((present, missing))
}

/// The name and an offset of every partition.
type Offsets = BTreeMap<TopicIdPartition, (TopicPartition, i64)>;

async fn all_offsets(properties: &Properties, time: i64) -> Result<Offsets, Error> {
    let mut client = connect::admin(properties)?;
    let all = partitions(&mut client).await?;
    let found = look_up_all(&mut client, &all.values().cloned().collect(), time).await?;
    let with_offset = |(id, name)| Some((id, (TopicPartition::clone(&name), *found.get(&name)?)));
    Ok(all.into_iter().filter_map(with_offset).collect())
}

/// The log start offset and the end of the last gap, if some offsets are neither on the leader's disk nor in the store.
fn find_gap(
    id: TopicIdPartition,
    starts: &Offsets,
    local_starts: &Offsets,
    present: &Ranges,
) -> Option<(TopicPartition, (i64, i64))> {
    let (name, start) = starts.get(&id)?;
    let ranges = present.get(&id).cloned().unwrap_or_default();
    let (_, local_start) = local_starts.get(&id)?;
    let end = end_of_last_gap(ranges, *local_start);
    (end > *start).then(|| (name.clone(), (*start, end)))
}

/// The offset ranges of the intact segments that the store has, but whose records are lost.
fn find_unrecorded(
    remote: &Opened,
    shards: &BTreeMap<i32, Shard>,
    topic: &str,
    id: TopicIdPartition,
) -> Result<Vec<(i64, i64)>, String> {
    let listing = remote.block_on(remote.storage.list_segments(topic, id));
    let listing = listing.map_err(|error| format!("Cannot read the store: {error}."))?;
    let is_unrecorded = |it: &&SegmentMetadata| {
        let mut logs = shards.values().filter_map(|shard| shard.log(id));
        logs.all(|log| log.get(it.start_offset, it.id.id).is_none())
    };
    let segments = listing.segments.iter().filter(is_unrecorded);
    Ok(segments
        .map(|it| (it.start_offset.0, it.end_offset.0))
        .collect())
}

/// The lowest offset from which `ranges` cover everything up to `local_start`.
fn end_of_last_gap(mut ranges: Vec<(i64, i64)>, local_start: i64) -> i64 {
    ranges.sort_by_key(|(_, last)| -last);
    let extend = |from: i64, (first, last): (i64, i64)| {
        if last + 1 >= from {
            from.min(first)
        } else {
            from
        }
    };
    ranges.into_iter().fold(local_start, extend)
}

fn describe(losses: &Losses, present: usize, unrecorded: usize) {
    let recorded = present + losses.segments.len();
    out(format_args!(
        "The store has {present} of {recorded} recorded segments.\n"
    ));
    if unrecorded > 0 {
        out(format_args!(
            "It also has {unrecorded} without a record. Leaders record those that their logs need.\n"
        ));
    }
    for (_, segment) in &losses.segments {
        let id = &segment.id;
        let start = segment.start_offset;
        let end = segment.end_offset;
        out(format_args!(
            "  missing: {}-{}, offsets {start} to {end}\n",
            id.topic, id.partition.partition
        ));
    }
    for ((topic, index), (start, end)) in &losses.gaps {
        out(format_args!(
            "{topic}-{index} has a gap: --{ACCEPT} deletes its offsets {start} to {}.\n",
            end - 1
        ));
    }
}

/// Counts the finished segments that each key pair has encrypted.
fn describe_key_pairs(remote: &Opened, shards: &BTreeMap<i32, Shard>) -> Result<(), String> {
    if !remote.storage.has_key_pairs() {
        return Ok(());
    }
    let mut counts = BTreeMap::<String, usize>::new();
    for log in shards.values().flat_map(Shard::logs) {
        let listing = remote.block_on(remote.storage.list_segments(log.topic(), log.partition()));
        let listing = listing.map_err(|error| format!("Cannot read the store: {error}."))?;
        let finished = log.entries(Offset::ZERO).filter(|it| it.is_finished());
        for pair in finished.filter_map(|it| listing.keys.get(&it.id)?.pair.clone()) {
            *counts.entry(pair).or_default() += 1;
        }
    }
    for (pair, count) in counts {
        let segments = pluralize(count, "remote segment", "remote segments");
        out(format_args!("Key pair {pair} is needed for {segments}.\n"));
    }
    Ok(())
}

/// Deletes each log up to the end of its last gap, and records the deletion of the missing segments.
async fn accept_losses(
    client: &mut Client,
    properties: &Properties,
    losses: &Losses,
) -> Result<(), Error> {
    let gap_ends = losses.gaps.iter().map(|(it, (_, end))| (it.clone(), *end));
    for result in delete_records::delete(client, &gap_ends.collect(), Required::Leader)
        .await
        .into_values()
    {
        result?;
    }
    let config = ProducerConfig::new(&Properties::from([(
        "enable.idempotence".into(),
        "false".into(),
    )]))?;
    let mut producer = Producer::new(connect::admin(properties)?, config);
    for (index, segment) in &losses.segments {
        let state = SegmentState::DeleteStarted;
        let now = Timestamp(now_millis());
        let value = MetadataRecord::transition(segment, state, BrokerId(-1), now).encode();
        let record = Record {
            topic: Str::from(TOPIC),
            partition: Some(*index),
            value: Some(value.map_err(|error| Error::Config(error.to_string()))?),
            ..Record::default()
        };
        producer.append(record).await?;
    }
    producer.finish().await
}

/// The controller replaces the id only after it was deleted, so that brokers cannot overwrite each other's.
async fn record_marker(client: &mut Client, marker: Uuid) -> Result<(), Error> {
    let set = Change::Set(marker.to_string());
    if alter_one(client, Resource::Cluster, MARKER_ID, set.clone())
        .await
        .is_ok()
    {
        return Ok(());
    }
    alter_one(client, Resource::Cluster, MARKER_ID, Change::Delete).await?;
    alter_one(client, Resource::Cluster, MARKER_ID, set).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_kept_from_the_end_of_its_last_gap() {
        let ranges = vec![(0, 9), (20, 29), (25, 44), (40, 49), (70, 79)];
        let log_starts = [5, 15, 50, 51, 80].map(|start| end_of_last_gap(ranges.clone(), start));
        assert_eq!(log_starts, [0, 15, 20, 51, 70]);
    }
}
