//! `kafka-get-offsets`: looks up partition offsets by timestamp.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use milena_cli::filter::{NameFilter, is_internal};
use milena_cli::options::{HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, out};
use milena_cli::{connect, offsets};
use milena_client::consumer::TopicPartition;
use milena_client::{Client, Error};

pub const SPEC: Spec = Spec {
    about: "Shows the offsets of partitions: the earliest, the latest, or those at a time.",
    flags: &[
        HELP,
        VERSION,
        value(
            "bootstrap-server",
            "HOST1:PORT1,...,HOST3:PORT3",
            "REQUIRED: connect to these brokers, host:port[,host:port…].",
        ),
        value(
            "topic-partitions",
            "topic1:1,topic2:0-3,topic3,topic4:5-,topic5:-3",
            "Show only the partitions in this list of TOPIC:PARTITIONS. TOPIC is a regular expression; if omitted, \
             it matches every topic. PARTITIONS is a number, a range with an exclusive end (0-3 is 0,1,2), or an \
             open range (5- or -3); if omitted, it matches all partitions.",
        ),
        value(
            "topic",
            "topic",
            "Show only this topic, or the topics that match this regular expression.",
        ),
        value("partitions", "partition ids", "Show only these partitions: 0,1,2."),
        value(
            "time",
            "<timestamp> / -1 or latest / -2 or earliest / -3 or max-timestamp / -4 or earliest-local / -5 or latest-tiered / -6 or earliest-pending-upload",
            "Show the offset of the first record at or after this timestamp (milliseconds since the epoch), or the \
             offset selected by one of these keywords. Partitions without such a record are omitted.",
        )
        .with_default("latest"),
        value("command-config", "config file", "Read the client's properties from this file."),
        switch("exclude-internal-topics", "Exclude Kafka's internal topics."),
    ],
};

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_when_empty(options)?;
    options
        .require(&["bootstrap-server"])
        .map_err(Stop::Usage)?;
    let servers = options.value("bootstrap-server")?.unwrap_or_default();
    if servers.trim().is_empty() {
        let text = "Error while validating the bootstrap address\n";
        return Err(Stop::Usage(text.into()));
    }
    let valid = |part: &str| milena_client::Address::parse_bootstrap(part).is_some();
    if !servers.split(',').all(valid) {
        let text = "Please provide valid host:port like host1:9091,host2:9092\n";
        return Err(Stop::Usage(text.into()));
    }
    Ok(())
}

/// Kafka's names for special times, or milliseconds.
pub fn time(text: &str) -> Result<i64, String> {
    Ok(match text {
        "latest" => LATEST,
        "earliest" => EARLIEST,
        "max-timestamp" => MAX_TIMESTAMP,
        "earliest-local" => EARLIEST_LOCAL,
        "latest-tiered" => LATEST_TIERED,
        "earliest-pending-upload" => EARLIEST_PENDING_UPLOAD,
        text => text.parse().map_err(|_| {
            format!("Malformed time argument {text}. Please use -1 or latest / -2 or earliest / -3 or max-timestamp / -4 or earliest-local / -5 or latest-tiered / -6 or earliest-pending-upload, or a specified long format timestamp")
        })?,
    })
}

/// The topics and partitions to show.
#[derive(Debug)]
pub enum PartitionSelection {
    /// The partitions that match one of these rules: a topic pattern and a half-open partition range.
    Rules(Vec<(NameFilter, i32, i32)>),
    /// Names, and partitions (empty: all).
    Set(NameFilter, BTreeSet<i32>),
}

impl PartitionSelection {
    pub fn from_options(options: &Options) -> Result<PartitionSelection, String> {
        let filter = |name: &str| NameFilter::new(if name.is_empty() { ".*" } else { name });
        if let Some(list) = options.value("topic-partitions")? {
            if options.count_of(&["topic", "partitions"]) > 0 {
                let text = "--topic-partitions cannot be used with --topic or --partitions";
                return Err(text.into());
            }
            let rule = |text: &str| {
                let invalid = || format!("Invalid rule specification: {text}");
                let (name, part) = text.split_once(':').unwrap_or((text, ""));
                let (low, high) = range(part).ok_or_else(invalid)?;
                Ok((filter(name)?, low, high))
            };
            let rules: Result<Vec<_>, String> = list.split(',').map(rule).collect();
            return Ok(PartitionSelection::Rules(rules?));
        }
        let list = options.value("partitions")?.unwrap_or_default();
        let numbers = list.split(',').filter(|_| !list.is_empty());
        let numbers: Result<BTreeSet<i32>, _> = numbers.map(str::parse).collect();
        let numbers = numbers.map_err(|_| {
            format!("--partitions expects a comma separated list of numeric partition ids, but received: {list}")
        })?;
        let names = filter(options.value("topic")?.unwrap_or_default())?;
        Ok(PartitionSelection::Set(names, numbers))
    }

    pub fn matches(&self, topic: &str, partition: i32) -> bool {
        match self {
            PartitionSelection::Rules(rules) => rules.iter().any(|(names, low, high)| {
                (*low..*high).contains(&partition) && names.matches(topic)
            }),
            PartitionSelection::Set(names, numbers) => {
                (numbers.is_empty() || numbers.contains(&partition)) && names.matches(topic)
            }
        }
    }
}

/// Parses `5`, `0-3`, `5-`, `-3` or an empty string as a half-open range.
fn range(text: &str) -> Option<(i32, i32)> {
    let number = |text: &str, default: i32| match text {
        "" => Some(default),
        text if text.bytes().all(|b| b.is_ascii_digit()) => text.parse().ok(),
        _ => None,
    };
    match text.split_once('-') {
        Some((low, high)) => Some((number(low, 0)?, number(high, i32::MAX)?)),
        None if text.is_empty() => Some((0, i32::MAX)),
        None => number(text, 0).map(|partition| (partition, partition.saturating_add(1))),
    }
}

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

fn failure(error: impl std::fmt::Display) -> Stop {
    Stop::Message(format!("Error occurred: {error}"))
}

struct Query {
    selection: PartitionSelection,
    time: i64,
    include_internal: bool,
}

impl Query {
    fn parse(options: &Options) -> Result<Query, Stop> {
        Ok(Query {
            selection: PartitionSelection::from_options(options).map_err(failure)?,
            time: time(options.value("time")?.unwrap_or_default()).map_err(failure)?,
            include_internal: !options.has("exclude-internal-topics"),
        })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(failure)?;
    check(&options)?;
    let query = Query::parse(&options)?;
    let mut properties = connect::properties_from_flags(&options)?;
    properties.insert("client.id".into(), "GetOffsetShell".into());
    let client = connect::admin(&properties).map_err(failure)?;
    let found = milena_cli::progress::run(find(
        client,
        &query.selection,
        query.time,
        query.include_internal,
    ));
    let found = found.map_err(|error| failure(output::with_exception(&error)))?;
    if found.is_empty() {
        let text = "Could not match any topic-partitions with the specified filters";
        return Err(failure(text));
    }
    let has_timed_out = found
        .values()
        .any(|offset| matches!(offset, Err(Error::TimedOut { .. })));
    let mut lines = String::new();
    for ((topic, partition), offset) in found {
        match offset {
            Ok(offset) if offset >= 0 => lines += &format!("{topic}:{partition}:{offset}\n"),
            Ok(_) => {}
            Err(error) => output::err(format_args!(
                "Skip getting offsets for topic-partition {topic}-{partition} due to error: {}\n",
                output::with_exception(&error)
            )),
        }
    }
    out(lines);
    Ok(i32::from(has_timed_out))
}

async fn find(
    mut client: Client,
    selection: &PartitionSelection,
    time: i64,
    include_internal: bool,
) -> Result<offsets::ListedOffsets, Error> {
    let response = client.metadata("listTopics", None).await?;
    let mut requested: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    for topic in &response.topics {
        let Some(name) = &topic.name else { continue };
        if !include_internal && (topic.is_internal || is_internal(name)) {
            continue;
        }
        let indexes = topic.partitions.iter().map(|p| p.partition_index);
        let selected = indexes.filter(|index| selection.matches(name, *index));
        requested.extend(selected.map(|index| ((name.detached(), index), time)));
    }
    offsets::look_up(&mut client, &requested).await
}
