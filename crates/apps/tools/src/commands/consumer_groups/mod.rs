//! `kafka-consumer-groups`: lists and describes groups of consumers, sets and deletes their offsets, and deletes
//! empty ones.

pub(crate) mod change;
pub(crate) mod flags;
pub(crate) mod tables;

use std::collections::BTreeMap;
use std::io::{IsTerminal, stderr};

use milena_cli::options::Options;
use milena_cli::output::{self, Stop, out};
use milena_client::groups as collect;
use milena_client::{Client, Error};
use regex_lite::Regex;

use self::tables::Report;
use crate::shared::groups::Kind;
use crate::shared::groups::delete::Deletions;
use crate::shared::groups::flags::parse_names;
use crate::shared::groups::offsets::delete_offsets;
use crate::shared::reset_offsets::Failure;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    if let Some(pattern) = options.value("validate-regex")? {
        validate(pattern);
        return Ok(0);
    }
    let states = parse_names(&options, "state", &STATES)?;
    let types = parse_names(&options, "type", &TYPES)?;
    Kind::Consumer.run(&options, async |client| {
        execute(client, &options, &states, &types).await
    })
}

const STATES: [&str; 7] = [
    "Reconciling",
    "PreparingRebalance",
    "Assigning",
    "Stable",
    "Dead",
    "Empty",
    "CompletingRebalance",
];
const TYPES: [&str; 2] = ["Consumer", "Classic"];

fn validate(pattern: &str) {
    match Regex::new(pattern) {
        Ok(_) => out(format_args!(
            "The regular expression `{pattern}` is valid.\n"
        )),
        Err(error) => {
            out(format_args!(
                "The regular expression `{pattern}` is invalid: {error}.\n"
            ));
        }
    }
}

/// Executes the command. Returns false if it did not succeed.
async fn execute(
    client: &mut Client,
    options: &Options,
    states: &[String],
    types: &[String],
) -> Result<bool, Failure> {
    if options.has("list") {
        let groups = collect::list(client, states, types).await?;
        let with_type = options.has("type");
        let with_state = options.has("state");
        out(tables::listing(&groups, with_type, with_state));
        return Ok(true);
    }
    let groups = Kind::Consumer.selected(client, options).await?;
    if options.has("reset-offsets") {
        return match change::reset(client, options, &groups).await {
            // For a reset, the message does not start with the name of the exception.
            Err(Failure::Exception { message, exception }) => {
                Kind::Consumer.print_failure(&message, &exception);
                Ok(false)
            }
            result => result,
        };
    }
    if options.has("delete-offsets") {
        let group = groups.first().map(String::as_str).unwrap_or_default();
        return delete_offsets(client, group, &options.values("topic")).await;
    }
    if options.has("delete") {
        let mut deletions = Deletions::default();
        for id in &groups {
            deletions.record(id, collect::delete(client, id).await);
        }
        return Ok(deletions.print(Kind::Consumer));
    }
    describe(client, options, &groups).await?;
    Ok(true)
}

async fn describe(client: &mut Client, options: &Options, groups: &[String]) -> Result<(), Error> {
    let verbose = options.has("verbose");
    let with_offsets = !options.has("members") && !options.has("state");
    let mut described = BTreeMap::new();
    for id in groups {
        let mut group = collect::describe(client, id).await?;
        if with_offsets {
            collect::add_offsets(client, &mut group).await?;
        }
        described.insert(id.clone(), group);
    }
    for group in described.values() {
        let report = if with_offsets {
            tables::offsets(group, verbose)
        } else if options.has("members") {
            tables::members(group, verbose)
        } else {
            tables::state(group, verbose)
        };
        print(report);
        // Scripts receive exactly what Kafka's tool prints.
        if with_offsets && stderr().is_terminal() {
            let partition_count =
                |topic: &str| client.topic(topic).map_or(0, |it| it.partitions.len());
            for note in tables::uncommitted_notes(group, partition_count) {
                output::err(format_args!("\n{note}\n"));
            }
        }
    }
    Ok(())
}

fn print(report: Report) {
    match &report.notice {
        Some(notice) if report.is_error => out(format_args!("\nError: {notice}\n")),
        Some(notice) => output::err(format_args!("\n{notice}\n")),
        None => {}
    }
    if !report.text.is_empty() {
        out(report.text);
    }
}
