//! `kafka-verifiable-consumer`: reads in a group, and prints assignments, records and commits as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_cli::output::Stop;
use milena_cli::subcommands::{BOOTSTRAP_SERVER, Command, Parsed, Tool, flag};
use milena_cli::{connect, flat};
use milena_client::consumer::{ConsumerConfig, ConsumerRecord, Subscription, TopicPartition};
use milena_client::{Consumer, Error};
use milena_protocol::Str;

use super::verifiable::{Shutdown, print_event, print_record};
use super::{json, to_stop};

const RANGE: &str = "org.apache.kafka.clients.consumer.RangeAssignor";

pub const TOOL: Tool = Tool {
    name: "verifiable-consumer",
    about: "Reads a topic in a consumer group and prints each step as a line of JSON.",
    globals: &[],
    commands: &[Command {
        name: "run",
        help: "Reads a topic in a consumer group and prints each step as a line of JSON.",
        args: &[
            BOOTSTRAP_SERVER,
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
    flat::finish(run(&args))
}

/// The topic and the output options.
struct Plan {
    topic: Str,
    count: u64,
    verbose: bool,
    commits: bool,
    close_timeout: Duration,
}

impl Plan {
    fn from_args(parsed: &Parsed) -> Result<Plan, Stop> {
        let count = flat::number::<i64>(&TOOL, parsed, "max-messages")?.unwrap_or(-1);
        let close_ms = flat::number::<u64>(&TOOL, parsed, "close-timeout")?;
        Ok(Plan {
            topic: Str::copy(parsed.value("topic").unwrap_or_default()),
            count: u64::try_from(count).unwrap_or(u64::MAX),
            verbose: parsed.has("verbose"),
            commits: !parsed.has("enable-autocommit"),
            close_timeout: Duration::from_millis(close_ms.unwrap_or(30_000)),
        })
    }
}

fn run(args: &[String]) -> Result<(), Stop> {
    let parsed = flat::parse(&TOOL, args, &[])?;
    let plan = Plan::from_args(&parsed)?;
    let properties = properties(&parsed)?;
    let config = ConsumerConfig::new(&properties).map_err(to_stop)?;
    let client = connect::client(&properties).map_err(to_stop)?;
    let topic = plan.topic.clone();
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
    let mut shutdown = Shutdown::listen();
    print_event("startup_complete", &[]);
    let mut assigned = BTreeSet::new();
    let mut remaining = plan.count;
    while remaining > 0 && !shutdown.is_requested {
        let records_max = usize::try_from(remaining).unwrap_or(usize::MAX);
        let poll = consumer.poll(Duration::from_millis(100), records_max);
        let batch = shutdown.poll(poll).await?;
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
    shutdown.begin();
    let closed = consumer.close_within(plan.close_timeout).await;
    closed.map_err(to_stop)?;
    print_event(
        "partitions_revoked",
        &[("partitions", partitions(&assigned))],
    );
    shutdown.complete();
    Ok(())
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
        let (count, _, last) = ranges
            .entry(partition)
            .or_insert((0, record.offset, record.offset));
        *count += 1;
        *last = record.offset;
    }
    let listed = ranges.iter().map(|(partition, (count, min, max))| {
        let partition = partition_members(partition);
        format!("{{{partition},\"count\":{count},\"minOffset\":{min},\"maxOffset\":{max}}}")
    });
    let listed: Vec<String> = listed.collect();
    if verbose {
        batch.iter().for_each(print_record);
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
