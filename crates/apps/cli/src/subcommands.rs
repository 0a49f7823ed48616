//! Parses command lines with subcommands, as Kafka's tools do with argparse4j.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::str::FromStr;

use crate::help;
use crate::output::{self, out};

/// A flag: `--name value`, `--name=value`, `-n value`, `-n=value`, or a switch.
#[derive(Clone, Copy, Debug)]
pub struct Arg {
    pub name: &'static str,
    pub short: Option<char>,
    pub takes_value: bool,
    pub required: bool,
    /// If this other flag is given, this one is not required.
    pub unless: Option<&'static str>,
    /// Flags with the same number are mutually exclusive. If they are required, exactly one must be given.
    pub group: Option<u8>,
    pub help: &'static str,
}

/// A flag with a value.
pub const fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg {
        name,
        short: None,
        takes_value: true,
        required: false,
        unless: None,
        group: None,
        help,
    }
}

/// A flag with a value and a short form.
pub const fn arg(name: &'static str, short: char, help: &'static str) -> Arg {
    Arg {
        short: Some(short),
        ..flag(name, help)
    }
}

/// The flags of most tools that connect to a cluster.
pub const BOOTSTRAP_SERVER: Arg = flag(
    "bootstrap-server",
    "Connect to these brokers, host:port[,host:port…].",
)
.required();
pub const BOOTSTRAP_CONTROLLER: Arg = flag(
    "bootstrap-controller",
    "Connect to these controllers instead of brokers, host:port[,host:port…].",
)
.required();
pub const COMMAND_CONFIG: Arg = flag(
    "command-config",
    "Read the client's properties from this file.",
);

impl Arg {
    pub const fn switch(self) -> Arg {
        Arg {
            takes_value: false,
            ..self
        }
    }

    pub const fn required(self) -> Arg {
        Arg {
            required: true,
            ..self
        }
    }

    pub const fn required_unless(self, other: &'static str) -> Arg {
        Arg {
            required: true,
            unless: Some(other),
            ..self
        }
    }

    pub const fn one_of(self, group: u8) -> Arg {
        Arg {
            group: Some(group),
            ..self
        }
    }

    fn display_name(&self) -> String {
        let long = self.name.to_string();
        match self.short {
            Some(short) => format!("--{long}/-{short}"),
            None => format!("--{long}"),
        }
    }

    fn usage(&self) -> String {
        let value_name = self.name.to_uppercase().replace('-', "_");
        let value = if self.takes_value {
            format!(" {value_name}")
        } else {
            String::new()
        };
        format!("--{}{value}", self.name)
    }
}

/// A subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    pub name: &'static str,
    pub help: &'static str,
    pub args: &'static [Arg],
}

/// A tool with subcommands.
#[derive(Clone, Copy, Debug)]
pub struct Tool {
    pub name: &'static str,
    pub about: &'static str,
    /// Flags before the subcommand.
    pub globals: &'static [Arg],
    pub commands: &'static [Command],
}

/// A parsed command line.
#[derive(Clone, Debug, Default)]
pub struct Parsed {
    pub command: &'static str,
    given: BTreeMap<&'static str, Vec<String>>,
}

impl Parsed {
    pub fn has(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    /// The last value of a flag.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.given
            .get(name)
            .and_then(|values| values.last())
            .map(String::as_str)
    }

    pub fn values(&self, name: &str) -> Vec<&str> {
        let values = self.given.get(name).into_iter().flatten();
        values.map(String::as_str).collect()
    }
}

/// Prints an error on stderr, and returns the exit status.
pub fn status(result: Result<i32, String>) -> i32 {
    result.unwrap_or_else(|message| {
        output::err(format_args!("{message}\n"));
        1
    })
}

/// Why a command line is not executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParseError {
    /// The text for `--help`.
    Help(String),
    /// The text for standard error.
    Invalid(String),
}

type Words<'a> = std::slice::Iter<'a, String>;

impl Tool {
    /// Parses a command line and runs it. Returns the exit status: that of `run`, 1 if the command line is wrong, or
    /// `help_status` after `--help`.
    pub fn main(
        &self,
        args: &[String],
        help_status: i32,
        run: impl FnOnce(&Parsed) -> Result<i32, String>,
    ) -> i32 {
        match self.parse(args) {
            Ok(parsed) => status(run(&parsed)),
            Err(ParseError::Help(text)) => {
                out(text);
                help_status
            }
            Err(ParseError::Invalid(text)) => {
                output::err(format_args!("{text}"));
                1
            }
        }
    }

    pub fn parse(&self, args: &[String]) -> Result<Parsed, ParseError> {
        let mut parsed = Parsed::default();
        let mut words = args.iter();
        self.parse_flags(None, &mut words, &mut parsed)?;
        self.check_groups(None, &parsed)?;
        let Some(first) = words.next() else {
            return Err(self.usage_error(None, "too few arguments"));
        };
        let Some(command) = self.commands.iter().find(|command| command.name == first) else {
            let names = self.commands.iter().map(|c| format!("'{}'", c.name));
            let names = names.collect::<Vec<_>>().join(", ");
            let message = format!("invalid choice: '{first}' (choose from {names})");
            return Err(self.usage_error(None, &message));
        };
        parsed.command = command.name;
        self.parse_flags(Some(command), &mut words, &mut parsed)?;
        self.check_groups(Some(command), &parsed)?;
        self.check_required(Some(command), &parsed)?;
        self.check_required(None, &parsed)?;
        Ok(parsed)
    }

    /// The flags of a subcommand, or those before it.
    fn args_of(&self, command: Option<&Command>) -> &'static [Arg] {
        command.map_or(self.globals, |command| command.args)
    }

    /// Parses flags. Without a subcommand, it stops at the first argument that is not a flag.
    fn parse_flags(
        &self,
        command: Option<&Command>,
        words: &mut Words,
        parsed: &mut Parsed,
    ) -> Result<(), ParseError> {
        while let Some(text) = words.as_slice().first() {
            if command.is_none() && !text.starts_with('-') {
                break;
            }
            words.next();
            if matches!(&text[..], "-h" | "--help") {
                return Err(ParseError::Help(self.help(command)));
            }
            let (name, inline) = match text.split_once('=') {
                Some((name, value)) => (name, Some(value.to_string())),
                None => (&text[..], None),
            };
            let matches_name = |arg: &&Arg| {
                let short = arg.short.map(|short| format!("-{short}"));
                name.strip_prefix("--") == Some(arg.name) || short.as_deref() == Some(name)
            };
            let Some(arg) = self.args_of(command).iter().find(matches_name) else {
                let message = format!("unrecognized arguments: '{text}'");
                return Err(self.usage_error(command, &message));
            };
            let value = match (arg.takes_value, inline) {
                (false, _) => String::new(),
                (true, Some(value)) => value,
                (true, None) => words.next().cloned().ok_or_else(|| {
                    let message = format!("argument {}: expected one argument", arg.display_name());
                    self.usage_error(command, &message)
                })?,
            };
            parsed.given.entry(arg.name).or_default().push(value);
        }
        Ok(())
    }

    /// The groups of mutually exclusive flags, in table order.
    fn groups(&self, command: Option<&Command>) -> BTreeMap<u8, Vec<&'static Arg>> {
        let mut groups: BTreeMap<u8, Vec<&Arg>> = BTreeMap::new();
        for arg in self.args_of(command) {
            if let Some(group) = arg.group {
                groups.entry(group).or_default().push(arg);
            }
        }
        groups
    }

    /// Checks that at most one flag of each group is given.
    fn check_groups(&self, command: Option<&Command>, parsed: &Parsed) -> Result<(), ParseError> {
        for args in self.groups(command).values() {
            let present: Vec<&&Arg> = args.iter().filter(|arg| parsed.has(arg.name)).collect();
            if present.len() > 1 {
                let second = present[1].display_name();
                let first = present[0].display_name();
                let message = format!("argument {second}: not allowed with argument {first}");
                return Err(self.usage_error(command, &message));
            }
        }
        Ok(())
    }

    fn check_required(&self, command: Option<&Command>, parsed: &Parsed) -> Result<(), ParseError> {
        let is_missing = |arg: &&Arg| {
            let is_required = arg.required && !arg.unless.is_some_and(|other| parsed.has(other));
            arg.group.is_none() && is_required && !parsed.has(arg.name)
        };
        if let Some(arg) = self.args_of(command).iter().find(is_missing) {
            let message = format!("argument {} is required", arg.display_name());
            return Err(self.usage_error(command, &message));
        }
        for args in self.groups(command).values() {
            let is_present = args.iter().any(|arg| parsed.has(arg.name));
            if !is_present && args.iter().any(|arg| arg.required) {
                let names: Vec<String> = args.iter().map(|arg| arg.display_name()).collect();
                let message = format!("one of the arguments {} is required", names.join(" "));
                return Err(self.usage_error(command, &message));
            }
        }
        Ok(())
    }

    /// A flag's value as a number. `kind` is what Kafka's parser calls it: Integer, Long or Short.
    pub fn number<T: FromStr>(
        &self,
        parsed: &Parsed,
        name: &str,
        kind: &str,
    ) -> Result<Option<T>, String> {
        let command = self.commands.iter().find(|c| c.name == parsed.command);
        let mut known = self.args_of(command).iter().chain(self.globals);
        let invalid = |text: &str| {
            let flag = known.find(|arg| arg.name == name).map(Arg::display_name);
            let flag = flag.unwrap_or_default();
            let message = format!(
                "argument {flag}: could not convert '{text}' to {kind} (For input string: \"{text}\")"
            );
            let (ParseError::Help(text) | ParseError::Invalid(text)) =
                self.usage_error(command, &message);
            text.trim_end().to_owned()
        };
        let value = parsed.value(name);
        let number = value.map(|text| text.parse().map_err(|_| text));
        number.transpose().map_err(invalid)
    }

    /// The last line of an error, without the usage.
    pub fn error_message<'a>(&self, text: &'a str) -> &'a str {
        let mark = format!("{}: error: ", self.name);
        let at = text.find(&mark).map_or(0, |at| at + mark.len());
        text[at..].trim_end()
    }

    pub fn usage_error(&self, command: Option<&Command>, message: &str) -> ParseError {
        ParseError::Invalid(format!(
            "{}{}: error: {message}\n",
            self.usage(command),
            self.name
        ))
    }

    fn usage(&self, command: Option<&Command>) -> String {
        let mut text = format!("usage: {}", self.name);
        if let Some(command) = command {
            let _ = write!(text, " {}", command.name);
        }
        text.push_str(" [-h]");
        let args = self.args_of(command);
        let mut last_group = None;
        for (at, arg) in args.iter().enumerate() {
            let next_group = args.get(at + 1).and_then(|next| next.group);
            let joined = arg.group.is_some() && arg.group == last_group;
            let (open, close) = if arg.required { ("(", ")") } else { ("[", "]") };
            let lead = if joined { " | " } else { " " };
            let first = if arg.group.is_some() && !joined {
                open
            } else {
                ""
            };
            let last = if arg.group.is_some() && next_group != arg.group {
                close
            } else {
                ""
            };
            let arg_usage = if arg.required || arg.group.is_some() {
                arg.usage()
            } else {
                format!("[{}]", arg.usage())
            };
            let _ = write!(text, "{lead}{first}{arg_usage}{last}");
            last_group = arg.group;
        }
        if command.is_none() {
            let names: Vec<&str> = self.commands.iter().map(|command| command.name).collect();
            let _ = write!(text, " {{{}}} ...", names.join(","));
        }
        text + "\n"
    }

    fn help(&self, command: Option<&Command>) -> String {
        let usage = self.usage(command);
        let mut text = help::row("usage:", "usage: ".len(), usage["usage:".len()..].trim());
        let row = |name: &str, text: &str| help::row(&format!("  {name}"), 35, text);
        let about = command.map_or(self.about, |command| command.help);
        let _ = write!(text, "\n{}\n", help::wrap(about));
        if command.is_none() {
            text.push_str("commands:\n");
            for command in self.commands {
                text.push_str(&row(command.name, command.help));
            }
        }
        let args = self.args_of(command);
        if command.is_some() || !args.is_empty() {
            text.push_str("options:\n");
            text.push_str(&row("-h, --help", "Print this help."));
        }
        for arg in args {
            let short = arg.short.map(|short| format!("-{short}, "));
            let name = format!("{}{}", short.unwrap_or_default(), arg.usage());
            text.push_str(&row(&name, arg.help));
        }
        text
    }
}
