//! Parses command lines without subcommands as Kafka's tools do with argparse4j.

use crate::connect::{self, Properties};
use crate::output::{Stop, out};
use crate::subcommands::{ParseError, Parsed, Tool};

/// Parses a command line. The flags in `multi_valued` take all values up to the next flag.
pub fn parse(tool: &Tool, args: &[String], multi_valued: &[&str]) -> Result<Parsed, Stop> {
    let has_help = args.iter().any(|arg| arg == "-h" || arg == "--help");
    let mut line = vec![tool.commands[0].name.to_owned()];
    let mut collecting: Option<&str> = None;
    for arg in args {
        let name = arg.strip_prefix("--");
        if arg.starts_with('-') && arg.len() > 1 && arg.parse::<f64>().is_err() {
            collecting = multi_valued.iter().copied().find(|flag| name == Some(flag));
            if collecting.is_none() {
                line.push(arg.clone());
            }
        } else if let Some(flag) = collecting {
            line.extend([format!("--{flag}"), arg.clone()]);
        } else {
            line.push(arg.clone());
        }
    }
    // As in Kafka, an empty command line prints the usage and is not an error.
    if args.is_empty() || has_help {
        let help = tool.parse(&[tool.commands[0].name.to_owned(), "--help".to_owned()]);
        if let Err(ParseError::Help(text)) = help {
            out(without_command(tool, &text));
        }
        return Err(Stop::Status(if has_help { 1 } else { 0 }));
    }
    tool.parse(&line).map_err(|error| to_stop(tool, error))
}

/// Prints why a tool has stopped, and returns the exit status. A usage error already contains the usage.
pub fn finish(result: Result<(), Stop>) -> i32 {
    result.map_or_else(|stop| stop.report(1), |()| 0)
}

/// A command-line error, printed after the usage.
pub fn usage_error(tool: &Tool, message: &str) -> Stop {
    to_stop(tool, tool.usage_error(tool.commands.first(), message))
}

fn to_stop(tool: &Tool, error: ParseError) -> Stop {
    let (ParseError::Help(text) | ParseError::Invalid(text)) = error;
    Stop::Usage(without_command(tool, text.trim_end()))
}

/// Removes the subcommand from the usage, since it is not typed.
fn without_command(tool: &Tool, text: &str) -> String {
    let command = format!("{} {} ", tool.name, tool.commands[0].name);
    text.replacen(&command, &format!("{} ", tool.name), 1)
}

/// Parses a number, with Kafka's message for an error.
pub fn number<T: std::str::FromStr>(
    tool: &Tool,
    parsed: &Parsed,
    name: &str,
) -> Result<Option<T>, Stop> {
    let parse = |text: &str| {
        text.parse().map_err(|_| {
            let message = format!("argument --{name}: could not convert '{text}' to a number");
            usage_error(tool, &message)
        })
    };
    parsed.value(name).map(parse).transpose()
}

/// The client's properties: from the file, then from `key=value` arguments, then the bootstrap addresses.
pub fn properties(parsed: &Parsed, files: &[&str], pairs: &[&str]) -> Result<Properties, Stop> {
    let mut properties = Properties::new();
    let present: Vec<&&str> = files.iter().filter(|file| parsed.has(file)).collect();
    if present.len() > 1 {
        return Err(Stop::Message(format!(
            "--{} and --{} cannot be specified together.",
            files[0], files[1]
        )));
    }
    if let Some(path) = present.first().and_then(|file| parsed.value(file)) {
        properties = connect::load(path)?;
    }
    for flag in pairs.iter().filter(|flag| parsed.has(flag)) {
        connect::add_pairs(&mut properties, &parsed.values(flag))?;
    }
    if let Some(servers) = parsed.value("bootstrap-server") {
        properties.insert("bootstrap.servers".into(), servers.into());
    }
    Ok(properties)
}
