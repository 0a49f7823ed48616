//! Shows what a replay would send, and the commands that do it. It changes nothing.

use milena_cli::output::out;
use milena_client::{Client, Error};
use milena_protocol::Str;

use super::flags::Command;
use super::reader::Source;
use super::survey::{OriginSurvey, Survey};
use super::{dead_letters, unknown_origin};

pub async fn print(
    client: &mut Client,
    command: &Command,
    source: &Source,
    only: Option<&Str>,
) -> Result<(), Error> {
    let mut survey = Survey::default();
    survey
        .read(client, command, source, &source.starts, only)
        .await?;
    print_counts(&survey);
    out(survey.describe_mixture(&command.topic));
    if !survey.unusable.is_empty() {
        out(survey.unusable.describe());
        out("The first replay that reaches them needs --skip-unusable.\n\n");
    }
    if let Some(origin) = only.filter(|_| survey.origins.is_empty()) {
        return Err(unknown_origin(command, origin));
    }

    for (name, origin) in &survey.origins {
        print_origin(command, name, origin, only.is_some());
    }
    if survey.origins.values().any(|origin| origin.pending > 0) {
        out(
            "Every group that reads the target receives the copies, also one that has processed the originals.\n",
        );
    } else if survey.unusable.is_empty() {
        out("There are no dead letters to send.\n");
    } else {
        out("There are no other dead letters to send.\n");
    }
    Ok(())
}

fn print_origin(command: &Command, name: &str, origin: &OriginSurvey, is_selected: bool) {
    if origin.pending > 0 {
        out(format_args!("From {name}:\n{}", origin.summary.describe()));
    }
    if let unchecked @ 1.. = origin.repetitions.unchecked {
        out(format_args!(
            "  Not checked for repetitions: {}\n",
            dead_letters(unchecked)
        ));
    }
    if let Ok(target) = &origin.target {
        out(origin.effects.describe(command, target));
        out(origin.risks.describe_refused(command, target));
    }

    let letters = dead_letters(origin.pending);
    match (&origin.target, &origin.position) {
        _ if origin.pending == 0 => {}
        (Err(error), _) | (_, Err(error)) => {
            let reason = error.to_string();
            out(format_args!(
                "{letters} from {name} cannot be sent. {}.\n\n",
                reason.trim_end_matches('.')
            ));
        }
        (Ok(target), Ok(_)) => {
            let selection = if is_selected {
                String::new()
            } else {
                format!(" --origin {name}")
            };
            out(format_args!(
                "To send {letters} to {}:\n  {}{selection} --execute\n\n",
                target.topic, command.line
            ));
        }
    }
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
