//! `milena replay`: sends the dead letters of a topic again.
//!
//! A dead letter's *origin* is the topic in which it failed, according to its headers. Any producer can forge those, so
//! they only select records, and the target always comes from the command line. One run handles one origin.
//!
//! A run reads the topic twice. `survey` counts the records, so that a problem is reported before anything is sent.
//! `sender` then writes the copies, and commits its position after they are acknowledged. Both stop at the end offsets
//! from the start of the run, so a copy that fails again causes no loop.

mod effects;
mod flags;
mod identity;
mod position;
mod preview;
mod reader;
mod risks;
mod sender;
mod summary;
mod survey;
mod target;
mod unusable;

use std::collections::BTreeMap;

use milena_base::{ErrorCode, one_line};
use milena_cli::connect;
use milena_cli::output::{err, out, report_failure};
use milena_client::{Client, Error};
use milena_protocol::Str;

use flags::{Action, Command};
use position::SavedPosition;
use reader::Source;
use sender::Sender;
use survey::Survey;
use target::Target;

const USAGE_ERROR: i32 = 2;
const EXCERPT_BYTES_MAX: usize = 120;

/// An offset for each partition of the dead-letter topic.
type Offsets = BTreeMap<i32, i64>;

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    match Command::parse(args) {
        Ok(command) => milena_client::run(run(&command)).unwrap_or_else(report_failure),
        Err(stop) => stop.report(USAGE_ERROR),
    }
}

async fn run(command: &Command) -> Result<i32, Error> {
    let client = &mut connect::admin(&command.properties)?;
    let source = Source::look_up(client, command).await?;
    match &command.action {
        Action::Preview(origin) => preview::print(client, command, &source, origin.as_ref())
            .await
            .map(|()| 0),
        Action::Execute(origin) => execute(client, command, &source, origin).await,
    }
}

async fn execute(
    client: &mut Client,
    command: &Command,
    source: &Source,
    origin: &Str,
) -> Result<i32, Error> {
    let target = Target::look_up(client, command, origin).await?;
    let position = SavedPosition::load(client, command, source, origin).await?;
    if let deleted @ 1.. = position.deleted_offsets() {
        err(format_args!(
            "Warning: up to {deleted} records of {} were deleted before a replay read them.\n",
            command.topic
        ));
    }

    let mut survey = Survey::default();
    survey
        .add_origin(
            client,
            origin.clone(),
            Ok(target.clone()),
            Ok(position.clone()),
        )
        .await;
    survey
        .read(client, command, source, &position.offsets, Some(origin))
        .await?;
    let found = &survey.origins[origin];
    err(survey.describe_mixture(&command.topic));
    err(found.effects.describe(command, &target));
    out(survey.unusable.describe());
    let refusals = found.risks.describe_refused(command, &target);
    err(&refusals);
    if !survey.unusable.is_empty() && !command.skips_unusable {
        return Err(refusal(
            "Nothing was sent. Add --skip-unusable to send the other dead letters",
        ));
    }
    if !refusals.is_empty() {
        return Err(refusal("Nothing was sent"));
    }

    if found.pending + found.unusable == 0 && position.is_new() {
        return Err(unknown_origin(command, origin));
    }
    Sender::new(command, source, target, position, survey.unusable)?
        .run(client, found.pending)
        .await
}

/// The number of partitions of an existing topic.
async fn partition_count(client: &mut Client, topic: &Str) -> Result<i32, Error> {
    let response = client
        .metadata("describeTopics", Some(std::slice::from_ref(topic)))
        .await?;
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let found = response
        .topics
        .first()
        .filter(|it| it.error_code != unknown);
    let found = found.ok_or_else(|| refusal(format!("The topic {topic} does not exist")))?;
    Error::check_topic(topic, found.error_code)?;
    Ok(found.partitions.len() as i32)
}

fn unknown_origin(command: &Command, origin: &Str) -> Error {
    refusal(format!(
        "{} has no dead letters from {origin}",
        command.topic
    ))
}

fn refusal(reason: impl Into<String>) -> Error {
    Error::Config(reason.into())
}

/// The printable beginning of a key or of a header's value.
fn excerpt(bytes: &[u8]) -> String {
    let shown = &bytes[..bytes.len().min(EXCERPT_BYTES_MAX)];
    let mut text = String::new();
    for chunk in shown.utf8_chunks() {
        text += &one_line(chunk.valid());
        text += &chunk.invalid().escape_ascii().to_string();
    }
    if shown.len() < bytes.len() {
        text.push('…');
    }
    text
}

fn dead_letters(count: u64) -> String {
    milena_base::counted(count as usize, "dead letter")
}
