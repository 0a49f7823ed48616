//! Shows what a replay would send, and the commands that do it. It changes nothing.

use milena_cli::output::out;
use milena_client::{Client, Error};
use milena_protocol::Str;

use super::flags::Command;
use super::reader::Source;
use super::survey::Survey;
use super::target::Target;
use super::{dead_letters, unknown_origin};

pub async fn print(
    client: &mut Client,
    command: &Command,
    source: &Source,
    only: Option<&Str>,
) -> Result<(), Error> {
    let survey = Survey::take(client, command, source, &source.starts, only).await?;
    print_counts(&survey);
    if survey.has_unusable() {
        out(survey.describe_unusable());
        out("The first replay that reaches them needs --skip-unusable.\n\n");
    }

    let pending = Vec::from_iter(
        survey
            .origins
            .iter()
            .filter(|(_, counts)| counts.pending > 0),
    );
    if pending.is_empty() {
        match only.filter(|_| survey.origins.is_empty()) {
            Some(origin) => return Err(unknown_origin(command, origin)),
            None => out("There are no dead letters to send.\n"),
        }
        return Ok(());
    }
    for (origin, counts) in pending {
        let letters = dead_letters(counts.pending);
        match (
            &Target::look_up(client, command, origin).await,
            &counts.position,
        ) {
            (Err(error), _) | (_, Err(error)) => {
                let reason = error.to_string();
                out(format_args!(
                    "{letters} from {origin} cannot be sent. {}.\n",
                    reason.trim_end_matches('.')
                ));
            }
            (Ok(target), Ok(_)) => {
                let selection = only.map_or(format!(" --origin {origin}"), |_| String::new());
                out(format_args!(
                    "To send {letters} to {}:\n  {}{selection} --execute\n",
                    target.topic, command.line
                ));
            }
        }
    }
    out(
        "\nEvery group that reads the target receives the copies, also one that has processed the originals.\n",
    );
    Ok(())
}

fn print_counts(survey: &Survey) {
    let Some(width) = survey
        .origins
        .keys()
        .map(|name| name.len().max("ORIGIN".len()))
        .max()
    else {
        return;
    };
    let row = |origin: &str, [pending, done, unusable]: [String; 3]| {
        out(format_args!(
            "{origin:<width$} {pending:>10} {done:>10} {unusable:>10}\n"
        ));
    };
    row("ORIGIN", ["TO-SEND", "DONE", "UNUSABLE"].map(String::from));
    for (origin, counts) in &survey.origins {
        row(
            origin,
            [counts.pending, counts.done, counts.unusable].map(|count| count.to_string()),
        );
    }
    if survey.of_further_origins > 0 {
        let letters = dead_letters(survey.of_further_origins);
        out(format_args!(
            "Further origins have {letters}. Select one with --origin.\n"
        ));
    }
    out("\n");
}
