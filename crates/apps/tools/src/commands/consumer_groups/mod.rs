//! `kafka-consumer-groups`: lists and describes groups of consumers, sets and deletes their offsets, and deletes
//! empty ones.

pub(crate) mod change;
pub(crate) mod flags;
pub(crate) mod tables;

use std::collections::BTreeMap;

use milena_client::groups as collect;
use milena_client::{Client, Error};
use regex_lite::Regex;

use self::tables::Table;
use crate::shared::connect;
use crate::shared::groups::{delete_offsets, is_not_found};
use crate::shared::options::Options;
use crate::shared::output::{self, Stop, out};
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
    let filters = (
        parse_names(&options, "state", &STATES)?,
        parse_names(&options, "type", &TYPES)?,
    );
    let mut properties = match options.value("command-config")? {
        Some(path) => connect::load(path)?,
        None => connect::Properties::new(),
    };
    let servers = options.value("bootstrap-server")?.unwrap_or_default();
    properties.insert("bootstrap.servers".into(), servers.into());
    let timeout: i64 = options.number("timeout")?.unwrap_or(30_000);
    properties.insert("default.api.timeout.ms".into(), timeout.to_string());
    let result = connect::admin(&properties)
        .map_err(CommandError::from)
        .and_then(|client| crate::shared::progress::run(execute(client, &options, filters)));
    // As in Kafka, the message is on standard output and the exit status is 0. The exceptions are a change that failed
    // and a refused offsets file, even in a dry run: a script must not continue as if it had succeeded.
    let is_mutation = options.has("reset-offsets") && options.has("execute")
        || options.count_of(&["delete", "delete-offsets", "from-file"]) > 0;
    let failed = |message: String, exception: String| {
        out(format_args!(
            "\nError: Executing consumer group command failed due to {message}\n"
        ));
        output::err(format_args!("{exception}\n"));
        Ok(i32::from(is_mutation))
    };
    match result {
        Ok(result) => Ok(i32::from(is_mutation && !result)),
        Err(CommandError::Call(error)) => {
            let message = output::with_exception(&error);
            failed(message.clone(), message)
        }
        Err(CommandError::Reset(Failure::Usage(message))) => Err(Stop::Usage(message)),
        Err(CommandError::Reset(Failure::Exception { message, exception })) => {
            failed(message, exception)
        }
    }
}

/// Why a command has failed.
enum CommandError {
    /// Printed with the name of Kafka's exception.
    Call(Error),
    Reset(Failure),
}

impl From<Error> for CommandError {
    fn from(error: Error) -> CommandError {
        CommandError::Call(error)
    }
}

impl From<Failure> for CommandError {
    fn from(failure: Failure) -> CommandError {
        CommandError::Reset(failure)
    }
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

/// Converts the value of `--state` or `--type` to Kafka's names.
fn parse_names(options: &Options, flag: &str, known: &[&str]) -> Result<Vec<String>, Stop> {
    let Some(text) = options.value(flag)?.filter(|text| !text.is_empty()) else {
        return Ok(Vec::new());
    };
    let name = |part: &str| {
        let found = known
            .iter()
            .find(|name| name.eq_ignore_ascii_case(part.trim()));
        found.map(|name| name.to_string())
    };
    let found: Option<Vec<String>> = text.split(',').map(name).collect();
    let nouns = if flag == "state" {
        ("state", "states")
    } else {
        ("types", "types")
    };
    found.ok_or_else(|| {
        let known = known.join(", ");
        Stop::Usage(format!(
            "Invalid {} list '{text}'. Valid {} are: {known}",
            nouns.0, nouns.1
        ))
    })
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

/// Executes the command. Returns false if the exit status must indicate a failure.
async fn execute(
    mut client: Client,
    options: &Options,
    (states, types): (Vec<String>, Vec<String>),
) -> Result<bool, CommandError> {
    if options.has("list") {
        let groups = collect::list(&mut client, &states, &types).await?;
        let (with_type, with_state) = (options.has("type"), options.has("state"));
        out(tables::listing(&groups, with_type, with_state));
        return Ok(true);
    }
    let groups = if options.has("all-groups") {
        let listed = collect::list(&mut client, &[], &[]).await?;
        listed.into_iter().map(|group| group.id).collect()
    } else {
        options
            .values("group")
            .iter()
            .map(|id| id.to_string())
            .collect::<Vec<_>>()
    };
    if options.has("reset-offsets") {
        return Ok(change::reset(&mut client, options, &groups).await?);
    }
    if options.has("delete-offsets") {
        let group = groups.first().map(String::as_str).unwrap_or_default();
        return Ok(delete_offsets(&mut client, group, &options.values("topic")).await?);
    }
    if options.has("delete") {
        return Ok(delete(&mut client, &groups).await);
    }
    describe(&mut client, options, &groups).await?;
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
        let table = if with_offsets {
            tables::offsets(group, verbose)
        } else if options.has("members") {
            tables::members(group, verbose)
        } else {
            tables::state(group, verbose)
        };
        print(table);
    }
    Ok(())
}

fn print(table: Table) {
    match &table.notice {
        Some(notice) if table.is_error => out(format_args!("\nError: {notice}\n")),
        Some(notice) => output::err(format_args!("\n{notice}\n")),
        None => {}
    }
    if !table.text.is_empty() {
        out(table.text);
    }
}

/// Deletes groups. Returns false if any still exist.
async fn delete(client: &mut Client, groups: &[String]) -> bool {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    let mut all_deleted = true;
    for id in groups {
        match collect::delete(client, id).await {
            Ok(()) => deleted.push(format!("'{id}'")),
            Err(error) => {
                all_deleted &= is_not_found(&error);
                failed.push(format!(
                    "* Group '{id}' could not be deleted due to: {}",
                    output::with_exception(&error)
                ));
            }
        }
    }
    let deleted = deleted.join(", ");
    if failed.is_empty() {
        out(format_args!(
            "Deletion of requested consumer groups ({deleted}) was successful.\n"
        ));
        return true;
    }
    out(format_args!(
        "\nError: Deletion of some consumer groups failed:\n{}\n",
        failed.join("\n")
    ));
    if !deleted.is_empty() {
        out(format_args!(
            "\nThese consumer groups were deleted successfully: {deleted}\n"
        ));
    }
    all_deleted
}
