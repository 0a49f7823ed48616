//! `kafka-verifiable-share-consumer`: reads in a share group, and prints records and acknowledgements as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_cli::output::Stop;
use milena_cli::subcommands::{BOOTSTRAP_SERVER, Command, Parsed, Tool, flag};
use milena_cli::{connect, flat};
use milena_client::consumer::TopicPartition;
use milena_client::share::{AckResult, Acknowledge, Delivery, ShareConfig};
use milena_client::{Client, ShareConsumer, Target, configs};
use milena_metadata::ConfigResource;
use milena_protocol::Str;

use super::verifiable::{Shutdown, print_event, print_record};
use super::{json, to_stop};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

pub const TOOL: Tool = Tool {
    name: "verifiable-share-consumer",
    about: "Reads a topic in a share group and prints each step as a line of JSON.",
    globals: &[],
    commands: &[Command {
        name: "run",
        help: "Reads a topic in a share group and prints each step as a line of JSON.",
        args: &[
            BOOTSTRAP_SERVER,
            flag("topic", "Read this topic.").required(),
            flag("group-id", "Read as a member of this share group.").required(),
            flag(
                "max-messages",
                "Exit after this number of records is acknowledged; -1 (the default) reads until the tool is stopped.",
            ),
            flag("verbose", "Print a line for each record too.").switch(),
            flag(
                "acknowledgement-mode",
                "Send acknowledgements with the next fetch (auto, the default), or commit them after each batch \
                 (sync or async).",
            ),
            flag(
                "ack-pattern",
                "Cycle through these comma-separated acknowledgement types: accept, release, reject, renew. A \
                 record's offset selects its first type. Requires --acknowledgement-mode sync or async.",
            ),
            flag(
                "offset-reset-strategy",
                "First set the group's share.auto.offset.reset to earliest or latest.",
            ),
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

/// The topic, and the acknowledgement and output options.
struct Plan {
    topic: Str,
    count: u64,
    verbose: bool,
    commits: bool,
    /// If empty, records are acknowledged implicitly.
    pattern: Vec<Acknowledge>,
    reset: Option<&'static str>,
}

const ACK_TYPES: [(&str, Acknowledge); 4] = [
    ("accept", Acknowledge::Accept),
    ("release", Acknowledge::Release),
    ("reject", Acknowledge::Reject),
    ("renew", Acknowledge::Renew),
];

fn run(args: &[String]) -> Result<(), Stop> {
    let parsed = flat::parse(&TOOL, args, &[])?;
    let plan = plan(&parsed)?;
    let properties = properties(&parsed, &plan)?;
    let config = ShareConfig::new(&properties).map_err(to_stop)?;
    let mut client = connect::client(&properties).map_err(to_stop)?;
    let topic = plan.topic.clone();
    milena_client::run(async move {
        print_event("startup_complete", &[]);
        if let Some(reset) = plan.reset {
            set_reset(&mut client, &config.group_id, reset).await?;
            let members = [("offsetResetStrategy", json::text(reset))];
            print_event("offset_reset_strategy_set", &members);
        }
        consume(ShareConsumer::new(client, config, vec![topic]), &plan).await
    })
}

fn properties(parsed: &Parsed, plan: &Plan) -> Result<connect::Properties, Stop> {
    let mut properties = flat::properties(parsed, &["command-config"], &[])?;
    let group = parsed.value("group-id").unwrap_or_default();
    properties.insert("group.id".into(), group.into());
    if !plan.pattern.is_empty() {
        properties.insert("share.acknowledgement.mode".into(), "explicit".into());
    }
    Ok(properties)
}

fn plan(parsed: &Parsed) -> Result<Plan, Stop> {
    let invalid = |message: &str| Err(flat::usage_error(&TOOL, message));
    let count = flat::number::<i64>(&TOOL, parsed, "max-messages")?.unwrap_or(-1);
    let mode = parsed.value("acknowledgement-mode").unwrap_or("auto");
    let mode = mode.to_ascii_lowercase();
    if !["auto", "sync", "async"].contains(&&mode[..]) {
        return invalid("--acknowledgement-mode must be auto, sync or async");
    }
    let words = parsed.value("ack-pattern").unwrap_or_default();
    let word = |text: &str| {
        let mut known = ACK_TYPES.iter();
        let (_, ack_type) = known.find(|(word, _)| word.eq_ignore_ascii_case(text.trim()))?;
        Some(*ack_type)
    };
    let words = words.split(',').filter(|word| !word.is_empty()).map(word);
    let Some(pattern) = words.collect::<Option<Vec<_>>>() else {
        return invalid("--ack-pattern accepts only accept, release, reject and renew");
    };
    if !pattern.is_empty() {
        if mode == "auto" {
            return invalid("--ack-pattern needs --acknowledgement-mode sync or async, not auto");
        }
        if pattern
            .iter()
            .all(|ack_type| *ack_type == Acknowledge::Renew)
        {
            return invalid(
                "--ack-pattern must contain a type other than renew, or no record would ever complete",
            );
        }
    }
    let reset = parsed.value("offset-reset-strategy").unwrap_or_default();
    let known = ["earliest", "latest"].into_iter();
    let found = known.clone().find(|name| name.eq_ignore_ascii_case(reset));
    if found.is_none() && !reset.is_empty() {
        return invalid("--offset-reset-strategy must be earliest or latest");
    }
    Ok(Plan {
        topic: Str::copy(parsed.value("topic").unwrap_or_default()),
        count: u64::try_from(count).unwrap_or(u64::MAX),
        verbose: parsed.has("verbose"),
        commits: mode != "auto",
        pattern,
        reset: found,
    })
}

async fn set_reset(client: &mut Client, group: &Str, reset: &str) -> Result<(), Stop> {
    let change = configs::set_or_delete("share.auto.offset.reset", Some(reset));
    let resources = vec![configs::resource(
        ConfigResource::GROUP,
        group,
        vec![change],
    )];
    let failures = configs::alter_each(client, Target::Any, resources, false).await;
    let failure = failures.map_err(to_stop)?.into_iter().next();
    failure.map_or(Ok(()), |(_, error)| Err(to_stop(error)))
}

/// Each record's index in the pattern, if it differs from the index given by its offset.
type PatternPositions = BTreeMap<(TopicPartition, i64), usize>;

async fn consume(mut consumer: ShareConsumer, plan: &Plan) -> Result<(), Stop> {
    let mut shutdown = Shutdown::listen();
    let mut positions = PatternPositions::new();
    let mut acknowledged = 0;
    while acknowledged < plan.count && !shutdown.is_requested {
        let poll = consumer.poll(Duration::from_millis(500));
        let batch = shutdown.poll(poll).await?;
        if !batch.is_empty() {
            print_batch(&batch, plan.verbose);
            acknowledge(&mut consumer, &batch, &plan.pattern, &mut positions);
            if plan.commits {
                consumer.commit().await.map_err(to_stop)?;
            }
        }
        acknowledged += print_settled(&consumer.take_ack_results(), plan);
    }
    shutdown.begin();
    let closed = consumer.close(CLOSE_TIMEOUT).await;
    print_settled(&consumer.take_ack_results(), plan);
    closed.map_err(to_stop)?;
    shutdown.complete();
    Ok(())
}

/// Acknowledges records by cycling through the pattern. A renewed record continues with the next entry.
fn acknowledge(
    consumer: &mut ShareConsumer,
    batch: &[Delivery],
    pattern: &[Acknowledge],
    positions: &mut PatternPositions,
) {
    for delivery in batch.iter().filter(|_| !pattern.is_empty()) {
        let record = &delivery.record;
        let key = ((record.topic.clone(), record.partition), record.offset);
        let first = record.offset as usize % pattern.len();
        let position = positions.remove(&key).unwrap_or(first);
        let ack_type = pattern[position];
        if ack_type == Acknowledge::Renew {
            positions.insert(key, (position + 1) % pattern.len());
        }
        consumer.acknowledge(delivery, ack_type);
    }
}

fn partitions<'a>(parts: impl Iterator<Item = (&'a TopicPartition, BTreeSet<i64>)>) -> String {
    let part = |((topic, partition), offsets): (&TopicPartition, BTreeSet<i64>)| {
        let listed: Vec<String> = offsets.iter().map(i64::to_string).collect();
        format!(
            "{{\"topic\":{},\"partition\":{partition},\"count\":{},\"offsets\":[{}]}}",
            json::text(topic),
            offsets.len(),
            listed.join(",")
        )
    };
    format!("[{}]", parts.map(part).collect::<Vec<_>>().join(","))
}

fn print_batch(batch: &[Delivery], verbose: bool) {
    let mut offsets: BTreeMap<TopicPartition, BTreeSet<i64>> = BTreeMap::new();
    for record in batch.iter().map(|delivery| &delivery.record) {
        let partition = (record.topic.clone(), record.partition);
        offsets.entry(partition).or_default().insert(record.offset);
        if verbose {
            print_record(record);
        }
    }
    let members = [
        ("count", batch.len().to_string()),
        (
            "partitions",
            partitions(offsets.iter().map(|(partition, o)| (partition, o.clone()))),
        ),
    ];
    print_event("records_consumed", &members);
}

/// Prints the results of acknowledgements. Returns how many succeeded.
fn print_settled(settled: &[AckResult], plan: &Plan) -> u64 {
    let mut acknowledged = 0;
    for entry in settled {
        let count = entry.offsets.len() as u64;
        let offsets = entry.offsets.keys().copied().collect();
        let parts = [(&entry.partition, offsets)];
        let mut members = vec![
            ("count", count.to_string()),
            ("partitions", partitions(parts.into_iter())),
            ("success", entry.result.is_ok().to_string()),
        ];
        match &entry.result {
            Err(error) => members.push(("error", json::text(&error.to_string()))),
            Ok(()) => {
                acknowledged += count;
                if !plan.pattern.is_empty() {
                    members.push(("ackTypeCounts", counts(entry)));
                }
            }
        }
        print_event("offsets_acknowledged", &members);
    }
    acknowledged
}

fn counts(settled: &AckResult) -> String {
    let count = |ack_type| settled.offsets.values().filter(|w| **w == ack_type).count();
    let all = ACK_TYPES.map(|(word, ack_type)| (word.to_uppercase(), count(ack_type)));
    let nonzero = all.iter().filter(|(_, count)| *count > 0);
    let nonzero: Vec<String> = nonzero
        .map(|(word, count)| format!("\"{word}\":{count}"))
        .collect();
    format!("{{{}}}", nonzero.join(","))
}
