//! `kafka-delete-records`: deletes the records of partitions below an offset.

use std::collections::BTreeMap;

use milena_cli::connect;
use milena_cli::options::{HELP, Options, Spec, VERSION, value};
use milena_cli::output::{self, Stop, out};
use milena_client::consumer::TopicPartition;
use milena_protocol::Str;
use serde_json::Value;

use crate::shared::delete_records::{Required, delete};

pub const SPEC: Spec = Spec {
    about: "Deletes the records of partitions below an offset.",
    flags: &[
        HELP,
        VERSION,
        value(
            "bootstrap-server",
            "server(s) to use for bootstrapping",
            "REQUIRED: connect to these brokers, host:port[,host:port…].",
        ),
        value(
            "offset-json-file",
            "Offset json file path",
            "REQUIRED: delete the records below the offsets in this JSON file: {\"partitions\":[{\"topic\":\"foo\",\"partition\":1,\"offset\":1}],\"version\":1}. Offset -1 deletes all records.",
        ),
        value(
            "command-config",
            "command config property file path",
            "Read the client's properties from this file.",
        ),
    ],
};

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    options
        .require(&["bootstrap-server", "offset-json-file"])
        .map_err(Stop::Usage)
}

/// Parses the file. Duplicate partitions are an error.
pub fn parse(text: &str) -> Result<BTreeMap<TopicPartition, i64>, String> {
    let root: Value = serde_json::from_str(text)
        .map_err(|error| format!("The input string is not a valid JSON: {error}"))?;
    let version = root.get("version").map_or(Ok(1), |version| {
        let invalid = || format!("Not supported version field value {version}");
        version.as_i64().ok_or_else(invalid)
    })?;
    if version != 1 {
        return Err(format!("Not supported version field value {version}"));
    }
    let partitions = root.get("partitions").ok_or("Missing partitions field")?;
    let partitions = partitions
        .as_array()
        .ok_or("The field partitions is not an array")?;
    let mut offsets = BTreeMap::new();
    let mut duplicates = Vec::new();
    for entry in partitions {
        let invalid = |field: &str| format!("{field} is missing or of the wrong type in {entry}");
        let field = |name: &str| entry.get(name).ok_or_else(|| invalid(name));
        let topic = field("topic")?.as_str().ok_or_else(|| invalid("topic"))?;
        let number = field("partition")?.as_i64();
        let partition = number.and_then(|number| i32::try_from(number).ok());
        let partition = partition.ok_or_else(|| invalid("partition"))?;
        let offset = field("offset")?.as_i64().ok_or_else(|| invalid("offset"))?;
        let tp = (Str::copy(topic), partition);
        if offsets.insert(tp, offset).is_some() {
            duplicates.push(format!("{topic}-{partition}"));
        }
    }
    duplicates.sort();
    duplicates.dedup();
    if duplicates.is_empty() {
        Ok(offsets)
    } else {
        Err(format!(
            "Offset json file contains duplicate topic partitions: {}",
            duplicates.join(",")
        ))
    }
}

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

fn requested_offsets(options: &Options) -> Result<BTreeMap<TopicPartition, i64>, String> {
    let path = options.value("offset-json-file")?.unwrap_or_default();
    parse(&connect::read_text(path)?)
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    check(&options)?;
    let mut client = connect::open(&connect::properties_from_flags(&options)?)?;
    let offsets = requested_offsets(&options)?;
    out("Executing records delete operation\n");
    let results =
        milena_cli::progress::run(delete(&mut client, &offsets, Required::OnlineReplicas));
    out("Records delete operation completed:\n");
    let failed = results.values().any(Result::is_err);
    for ((topic, partition), result) in results {
        let result = match result {
            Ok(start) => format!("low_watermark: {start}"),
            Err(error) => format!("error: {}", output::with_exception(&error)),
        };
        out(format_args!("partition: {topic}-{partition}\t{result}\n"));
    }
    Ok(i32::from(failed))
}
