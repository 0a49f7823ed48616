//! `kafka-log-dirs`: describes the log directories of brokers as JSON.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::reassignments::describe_dirs;
use milena_base::{BrokerId, ErrorCode};
use milena_cli::connect;
use milena_cli::exceptions::exception;
use milena_cli::options::{HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error};
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use serde_json::Value;

pub const SPEC: Spec = Spec {
    about: "Shows the log directories of brokers and the size of each partition in them.",
    flags: &[
        HELP,
        VERSION,
        value(
            "bootstrap-server",
            "The server(s) to use for bootstrapping",
            "REQUIRED: connect to these brokers, host:port[,host:port…].",
        ),
        value(
            "command-config",
            "Admin client property file",
            "Read the client's properties from this file.",
        ),
        switch("describe", "REQUIRED: show the log directories."),
        value("topic-list", "Topic list", "Show only these topics: a,b,c.").with_default(""),
        value(
            "broker-list",
            "Broker list",
            "Show only these brokers: 0,1,2.",
        )
        .with_default(""),
    ],
};

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    options
        .require(&["bootstrap-server", "describe"])
        .map_err(Stop::Usage)
}

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// An empty set selects all brokers, or all topics.
struct Selection {
    brokers: BTreeSet<BrokerId>,
    topics: BTreeSet<String>,
}

impl Selection {
    fn parse(options: &Options) -> Result<Selection, String> {
        let list = |name: &str| -> Result<BTreeSet<String>, String> {
            let parts = options.value(name)?.unwrap_or_default().split(',');
            Ok(parts
                .filter(|part| !part.is_empty())
                .map(str::to_owned)
                .collect())
        };
        let topics = list("topic-list")?;
        let id = |text: &String| {
            let invalid = |_| format!("For input string: \"{text}\" (--broker-list takes numbers)");
            text.parse::<BrokerId>().map_err(invalid)
        };
        let brokers = list("broker-list")?
            .iter()
            .map(id)
            .collect::<Result<_, _>>()?;
        Ok(Selection { brokers, topics })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    check(&options)?;
    let Selection { brokers, topics } = Selection::parse(&options)?;
    let mut properties = connect::properties_from_flags(&options)?;
    let id = properties.entry("client.id".into());
    id.or_insert_with(|| "log-dirs-tool".into());
    let client = connect::open(&properties)?;
    milena_cli::progress::run(describe(client, brokers, &topics))?;
    Ok(0)
}

fn joined(ids: &BTreeSet<BrokerId>) -> String {
    let ids: Vec<String> = ids.iter().map(BrokerId::to_string).collect();
    ids.join(",")
}

async fn describe(
    mut client: Client,
    requested: BTreeSet<BrokerId>,
    topics: &BTreeSet<String>,
) -> Result<(), String> {
    let error_text = |error: Error| output::with_exception(&error);
    let cluster = client
        .cluster("listNodes", false)
        .await
        .map_err(error_text)?;
    let known: BTreeSet<BrokerId> = cluster
        .brokers
        .iter()
        .map(|broker| BrokerId(broker.broker_id))
        .collect();
    let missing: BTreeSet<BrokerId> = requested.difference(&known).copied().collect();
    if !missing.is_empty() {
        return Err(format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            joined(&missing),
            joined(&known)
        ));
    }
    let requested = if requested.is_empty() {
        known
    } else {
        requested
    };
    out("Querying brokers for log directories information\n");
    let mut found = BTreeMap::new();
    for broker in &requested {
        let call = describe_dirs(&mut client, "describeLogDirs", *broker);
        found.insert(*broker, call.await.map_err(error_text)?);
    }
    out(format_args!(
        "Received log directory information from brokers {}\n{}\n",
        joined(&requested),
        json(&found, topics)
    ));
    Ok(())
}

/// The JSON as Kafka prints it, with these topics only (empty: all).
pub fn json(
    found: &BTreeMap<BrokerId, Vec<DescribeLogDirsResult>>,
    topics: &BTreeSet<String>,
) -> String {
    let brokers: Vec<String> = found
        .iter()
        .map(|(broker, dirs)| {
            let dirs: Vec<String> = dirs.iter().map(|dir| directory(dir, topics)).collect();
            format!("{{\"broker\":{broker},\"logDirs\":[{}]}}", dirs.join(","))
        })
        .collect();
    format!("{{\"brokers\":[{}],\"version\":1}}", brokers.join(","))
}

fn directory(dir: &DescribeLogDirsResult, topics: &BTreeSet<String>) -> String {
    let mut partitions = BTreeMap::new();
    for topic in &dir.topics {
        if !topics.is_empty() && !topics.contains(topic.name.as_str()) {
            continue;
        }
        for partition in &topic.partitions {
            let name = format!("{}-{}", topic.name, partition.partition_index);
            let text = format!(
                "{{\"partition\":{},\"size\":{},\"offsetLag\":{},\"isFuture\":{}}}",
                Value::from(name),
                partition.partition_size,
                partition.offset_lag,
                partition.is_future_key
            );
            partitions.insert(
                (
                    &topic.name,
                    partition.partition_index,
                    partition.is_future_key,
                ),
                text,
            );
        }
    }
    let partitions: Vec<String> = partitions.into_values().collect();
    let error = match ErrorCode::from_code(dir.error_code) {
        Some(ErrorCode::None) => Value::Null,
        code => Value::from(exception(code.unwrap_or(ErrorCode::UnknownServerError))),
    };
    format!(
        "{{\"partitions\":[{}],\"error\":{error},\"logDir\":{}}}",
        partitions.join(","),
        Value::from(dir.log_dir.as_str())
    )
}
