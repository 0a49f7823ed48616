//! `kafka-verifiable-consumer`: reads in a group, and prints assignments, records and commits as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use milena_client::consumer::{ConsumerConfig, ConsumerRecord, Subscription, TopicPartition};
use milena_client::{Client, ClientConfig, Consumer, Error};
use milena_protocol::Str;
use tokio::time::timeout;

use super::{json, to_stop};
use crate::shared::output::{self, Stop, out};
use crate::shared::signals::StopSignals;
use crate::shared::subcommands::{Arg, Command, Parsed, Tool, arg};
use crate::shared::{connect, flat};

/// How long the current poll may still take after a signal.
const LAST_POLL_TIMEOUT: Duration = Duration::from_secs(1);
const RANGE: &str = "org.apache.kafka.clients.consumer.RangeAssignor";

const fn flag(name: &'static str, help: &'static str) -> Arg {
    arg(name, ' ', help).long_only()
}

pub const TOOL: Tool = Tool {
    name: "verifiable-consumer",
    about: "Reads a topic in a consumer group and prints each step as a line of JSON.",
    globals: &[],
    commands: &[Command {
        name: "run",
        help: "Reads a topic in a consumer group and prints each step as a line of JSON.",
        args: &[
            flag(
                "bootstrap-server",
                "Connect to these brokers, host:port[,host:port…].",
            )
            .required(),
            flag("topic", "Read this topic.").required(),
            flag(
                "group-protocol",
                "Use this group protocol: classic (the default) or consumer.",
            ),
            flag(
                "group-remote-assignor",
                "With --group-protocol consumer, use this server-side assignor.",
            ),
            flag("group-id", "Read as a member of this consumer group.").required(),
            flag(
                "group-instance-id",
                "Join as a static member with this name.",
            ),
            flag(
                "max-messages",
                "Read this number of records; -1 (the default) reads until the tool is stopped.",
            ),
            flag(
                "session-timeout",
                "The session timeout: the member is removed after this many milliseconds without a heartbeat.",
            ),
            flag("verbose", "Print a line for each record too.").switch(),
            flag(
                "enable-autocommit",
                "Commit offsets at intervals, instead of after each batch.",
            )
            .switch(),
            flag(
                "close-timeout",
                "Wait at most this many milliseconds for the group when the consumer closes; 30000 by default.",
            ),
            flag(
                "reset-policy",
                "If the group has no committed offset, start at earliest (the default) or latest, or fail (none).",
            ),
            flag(
                "assignment-strategy",
                "Assign partitions with this class; the RangeAssignor by default.",
            ),
            flag("consumer.config", "Deprecated: use --command-config."),
            flag(
                "command-config",
                "Read the consumer's properties from this file.",
            ),
        ],
    }],
};

pub fn main(args: Vec<String>) -> i32 {
    match run(&args) {
        Ok(()) => 0,
        Err(Stop::Status(status)) => status,
        Err(Stop::Message(text) | Stop::Usage(text)) => {
            output::err(format_args!("{text}\n"));
            1
        }
    }
}

/// The output options.
struct Plan {
    count: u64,
    verbose: bool,
    commits: bool,
    close_timeout: Duration,
}

fn run(args: &[String]) -> Result<(), Stop> {
    let parsed = flat::parse(&TOOL, args, &[])?;
    let count = flat::number::<i64>(&TOOL, &parsed, "max-messages")?.unwrap_or(-1);
    let close_ms = flat::number::<u64>(&TOOL, &parsed, "close-timeout")?;
    let plan = Plan {
        count: u64::try_from(count).unwrap_or(u64::MAX),
        verbose: parsed.has("verbose"),
        commits: !parsed.has("enable-autocommit"),
        close_timeout: Duration::from_millis(close_ms.unwrap_or(30_000)),
    };
    let properties = properties(&parsed)?;
    let config = ConsumerConfig::new(&properties).map_err(to_stop)?;
    let client = ClientConfig::new(&properties).map_err(to_stop)?;
    let client = Client::new(client, connect::seed()).with_error_listener(connect::warn);
    let topic = Str::copy(parsed.value("topic").unwrap_or_default());
    milena_client::run(async move {
        let consumer = Consumer::new(client, config, Subscription::Topics(vec![topic]));
        consume(consumer.map_err(to_stop)?, &plan).await
    })
}

fn properties(parsed: &Parsed) -> Result<connect::Properties, Stop> {
    let mut properties = flat::properties(parsed, &["command-config", "consumer.config"], &[])?;
    let commit = parsed.has("enable-autocommit").to_string();
    let protocol = parsed.value("group-protocol").unwrap_or("classic");
    // Each group protocol rejects the other protocol's keys.
    let assignor = if protocol.eq_ignore_ascii_case("consumer") {
        parsed
            .value("group-remote-assignor")
            .map(|name| ("group.remote.assignor", name))
    } else {
        let class = parsed.value("assignment-strategy").unwrap_or(RANGE);
        Some(("partition.assignment.strategy", class))
    };
    let value_or = |flag, default| parsed.value(flag).unwrap_or(default);
    let set = [
        ("group.protocol", protocol),
        ("group.id", value_or("group-id", "")),
        ("auto.offset.reset", value_or("reset-policy", "earliest")),
    ];
    for (key, value) in set.into_iter().chain(assignor) {
        properties.insert(key.into(), value.into());
    }
    properties.insert("enable.auto.commit".into(), commit);
    for (flag, key) in [
        ("group-instance-id", "group.instance.id"),
        ("session-timeout", "session.timeout.ms"),
    ] {
        if let Some(value) = parsed.value(flag) {
            properties.insert(key.into(), value.into());
        }
    }
    Ok(properties)
}

async fn consume(mut consumer: Consumer, plan: &Plan) -> Result<(), Stop> {
    let mut signals = StopSignals::listen();
    let stdout = output::StdoutWatcher::new();
    print_event("startup_complete", &[]);
    let mut assigned = BTreeSet::new();
    let mut remaining = plan.count;
    let mut stopped = false;
    while remaining > 0 && !stopped {
        let records_max = usize::try_from(remaining).unwrap_or(usize::MAX);
        let batch = {
            let mut polling = pin!(consumer.poll(Duration::from_millis(100), records_max));
            let polled = tokio::select! {
                batch = &mut polling => Some(batch),
                _ = signals.next() => None,
                () = stdout.closed() => None,
            };
            stopped = polled.is_none();
            match polled {
                Some(batch) => batch,
                // Records that this poll has returned have to be printed, since they may be committed.
                None => timeout(LAST_POLL_TIMEOUT, polling)
                    .await
                    .unwrap_or(Ok(Vec::new())),
            }
        };
        let batch = batch.map_err(to_stop)?;
        print_assignment(&mut assigned, consumer.assignment());
        if batch.is_empty() {
            continue;
        }
        remaining -= batch.len() as u64;
        let next = print_batch(&batch, plan.verbose);
        if plan.commits {
            let result = consumer.commit().await;
            print_commit(&next, &result);
        }
    }
    if stopped {
        print_event("shutdown_requested", &[]);
    }
    let closed = consumer.close_within(plan.close_timeout).await;
    closed.map_err(to_stop)?;
    print_event(
        "partitions_revoked",
        &[("partitions", partitions(&assigned))],
    );
    print_event("shutdown_complete", &[]);
    if !stopped {
        print_event("shutdown_requested", &[]);
    }
    Ok(())
}

fn print_event(name: &str, members: &[(&str, String)]) {
    out(json::line(milena_client::now_millis(), name, members));
}

/// Prints a change of the assignment: first revoked partitions, then assigned ones.
fn print_assignment(previous: &mut BTreeSet<TopicPartition>, current: BTreeSet<TopicPartition>) {
    let revoked: BTreeSet<TopicPartition> = previous.difference(&current).cloned().collect();
    let added: BTreeSet<TopicPartition> = current.difference(previous).cloned().collect();
    for (name, changed) in [
        ("partitions_revoked", revoked),
        ("partitions_assigned", added),
    ] {
        if !changed.is_empty() {
            print_event(name, &[("partitions", partitions(&changed))]);
        }
    }
    *previous = current;
}

fn partition_members((topic, partition): &TopicPartition) -> String {
    format!("\"topic\":{},\"partition\":{partition}", json::text(topic))
}

fn partitions(partitions: &BTreeSet<TopicPartition>) -> String {
    let listed: Vec<String> = partitions
        .iter()
        .map(|p| format!("{{{}}}", partition_members(p)))
        .collect();
    format!("[{}]", listed.join(","))
}

/// Prints the records that were read. Returns the next offset of each partition.
fn print_batch(batch: &[ConsumerRecord], verbose: bool) -> BTreeMap<TopicPartition, i64> {
    let mut ranges: BTreeMap<TopicPartition, (u64, i64, i64)> = BTreeMap::new();
    for record in batch {
        let partition = (record.topic.clone(), record.partition);
        let range = ranges
            .entry(partition)
            .or_insert((0, record.offset, record.offset));
        *range = (range.0 + 1, range.1, record.offset);
    }
    let listed = ranges.iter().map(|(partition, (count, min, max))| {
        let partition = partition_members(partition);
        format!("{{{partition},\"count\":{count},\"minOffset\":{min},\"maxOffset\":{max}}}")
    });
    let listed: Vec<String> = listed.collect();
    for record in batch.iter().filter(|_| verbose) {
        let text = |bytes: &Option<bytes::Bytes>| {
            let text = bytes
                .as_ref()
                .map(|bytes| String::from_utf8_lossy(bytes).into_owned());
            json::text_or_null(text.as_deref())
        };
        let members = [
            ("key", text(&record.key)),
            ("value", text(&record.value)),
            ("topic", json::text(&record.topic)),
            ("partition", record.partition.to_string()),
            ("offset", record.offset.to_string()),
        ];
        print_event("record_data", &members);
    }
    let members = [
        ("count", batch.len().to_string()),
        ("partitions", format!("[{}]", listed.join(","))),
    ];
    print_event("records_consumed", &members);
    ranges
        .into_iter()
        .map(|(partition, (_, _, max))| (partition, max + 1))
        .collect()
}

fn print_commit(next: &BTreeMap<TopicPartition, i64>, result: &Result<(), Error>) {
    let listed = next.iter();
    let listed = listed.map(|(partition, offset)| {
        format!("{{{},\"offset\":{offset}}}", partition_members(partition))
    });
    let listed: Vec<String> = listed.collect();
    let mut members = vec![("offsets", format!("[{}]", listed.join(",")))];
    if let Err(error) = result {
        members.push(("error", json::text(&error.to_string())));
    }
    members.push(("success", result.is_ok().to_string()));
    print_event("offsets_committed", &members);
}
