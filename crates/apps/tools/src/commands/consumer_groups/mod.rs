//! `kafka-consumer-groups`: lists and describes groups of consumers, sets and deletes their offsets, and deletes
//! empty ones.

mod action;
pub(crate) mod change;
pub(crate) mod flags;
pub(crate) mod tables;

use std::io::{IsTerminal, stderr};

use milena_cli::output::{self, Stop, out};
use milena_client::groups as collect;
use milena_client::{Client, Error};
use regex_lite::Regex;

use self::action::{Action, View};
use self::tables::Report;
use crate::shared::groups::Kind;
use crate::shared::groups::delete::Deletions;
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
    let action = Action::parse(&options)?;
    Kind::Consumer.run(&options, async |client| execute(client, action).await)
}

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
async fn execute(client: &mut Client, action: Action<'_>) -> Result<bool, Failure> {
    match action {
        Action::List {
            states,
            with_state,
            types,
            with_type,
        } => {
            let groups = collect::list(client, &states, &types).await?;
            out(tables::listing(&groups, with_type, with_state));
            Ok(true)
        }
        Action::Describe {
            groups,
            view,
            verbose,
        } => {
            let groups = Kind::Consumer.selected(client, &groups).await?;
            describe(client, &groups, view, verbose).await?;
            Ok(true)
        }
        Action::Delete(groups) => {
            let groups = Kind::Consumer.selected(client, &groups).await?;
            let results = collect::delete_each(client, &groups).await;
            let mut deletions = Deletions::default();
            for id in &groups {
                deletions.record(id, results[id.as_str()].clone());
            }
            Ok(deletions.print(Kind::Consumer))
        }
        Action::DeleteOffsets { group, topics } => delete_offsets(client, group, &topics).await,
        Action::ResetOffsets { groups, reset } => {
            let groups = Kind::Consumer.selected(client, &groups).await?;
            match change::reset(client, &reset, &groups).await {
                // For a reset, the message does not start with the name of the exception.
                Err(Failure::Exception { message, exception }) => {
                    Kind::Consumer.print_failure(&message, &exception);
                    Ok(false)
                }
                result => result,
            }
        }
    }
}

async fn describe(
    client: &mut Client,
    groups: &[String],
    view: View,
    verbose: bool,
) -> Result<(), Error> {
    let with_offsets = view == View::Offsets;
    let mut results = collect::describe_each(client, groups).await;
    let described = groups.iter().filter_map(|id| results.remove(id.as_str()));
    let mut described = described.collect::<Result<Vec<_>, _>>()?;
    if with_offsets {
        collect::add_offsets(client, &mut described).await?;
    }

    described.sort_by(|a, b| a.id.cmp(&b.id));
    for group in &described {
        let report = match view {
            View::Offsets => tables::offsets(group, verbose),
            View::Members => tables::members(group, verbose),
            View::State => tables::state(group, verbose),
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
