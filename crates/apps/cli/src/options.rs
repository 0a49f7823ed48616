//! Parses command lines as Kafka's tools do with joptsimple, without abbreviations: `--flag value` or
//! `--flag=value`. Values are converted when they are read.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::help;

const DESCRIPTION_COLUMN: usize = 41;

/// Whether a flag has a value, and the value's name in the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arg {
    None,
    Required(&'static str),
    Optional(&'static str),
}

/// A flag of a tool.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    pub name: &'static str,
    pub arg: Arg,
    /// The flag is valid only with one of these flags (joptsimple's `availableIf`). Empty means no restriction.
    pub requires: &'static [&'static str],
    pub default: Option<&'static str>,
    pub help: &'static str,
}

/// A flag without a value.
pub const fn switch(name: &'static str, help: &'static str) -> Flag {
    Flag {
        name,
        arg: Arg::None,
        requires: &[],
        default: None,
        help,
    }
}

/// A flag with a value, whose name in the help is `value_name`.
pub const fn value(name: &'static str, value_name: &'static str, help: &'static str) -> Flag {
    Flag {
        arg: Arg::Required(value_name),
        ..switch(name, help)
    }
}

impl Flag {
    pub const fn with_default(self, default: &'static str) -> Flag {
        Flag {
            default: Some(default),
            ..self
        }
    }

    pub const fn available_if(self, requires: &'static [&'static str]) -> Flag {
        Flag { requires, ..self }
    }

    /// Makes the value optional.
    pub const fn optional(self) -> Flag {
        let arg = match self.arg {
            Arg::Required(value_name) | Arg::Optional(value_name) => Arg::Optional(value_name),
            Arg::None => Arg::None,
        };
        Flag { arg, ..self }
    }
}

/// A tool: its description and flags.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    pub about: &'static str,
    pub flags: &'static [Flag],
}

/// A flag that every tool has.
pub const HELP: Flag = switch("help", "Print this help.");
pub const VERSION: Flag = switch("version", "Print the version.");

/// The flag of most tools that connect to a cluster.
pub const BOOTSTRAP_SERVER: Flag = value(
    "bootstrap-server",
    "server to connect to",
    "REQUIRED: connect to these brokers, host:port[,host:port…].",
);
/// The same flag for the commands that use `connect::properties_with_servers`.
pub const OPTIONAL_BOOTSTRAP_SERVER: Flag = value(
    "bootstrap-server",
    "host:port",
    "Connect to these brokers. The default is bootstrap.servers of --command-config.",
);
/// The same flag for the commands that use `connect::properties_with_defaults`.
pub const LOCAL_BOOTSTRAP_SERVER: Flag = value(
    "bootstrap-server",
    "host:port",
    "Connect to these brokers. The default is bootstrap.servers of --command-config, or else localhost:9092.",
);
pub const COMMAND_CONFIG: Flag = value(
    "command-config",
    "command config property file",
    "Read the client's properties from this file.",
);

/// The short form of `--config`. `output::config_path` reads both, and the help shows only the long one.
pub const CONFIG_SHORT: Flag = value("c", "file", "The same as --config.");

impl Spec {
    /// Parses a command line. The message of an error is Kafka's.
    pub fn parse(&self, args: &[String]) -> Result<Options, String> {
        let mut options = Options {
            spec: *self,
            values_by_flag: BTreeMap::new(),
            order: Vec::new(),
            operands: Vec::new(),
            count: args.len(),
        };
        let mut args = args.iter().peekable();
        while let Some(arg) = args.next() {
            if arg == "--" {
                options.operands.extend(args.cloned());
                break;
            }
            let text = arg.strip_prefix("--").or(arg.strip_prefix('-'));
            let Some(text) = text.filter(|text| !text.is_empty()) else {
                options.operands.push(arg.clone());
                continue;
            };
            let (name, mut value) = match text.split_once('=') {
                Some((name, value)) => (name, Some(value.to_string())),
                None => (text, None),
            };
            let flag = self.flag(name);
            let flag = flag.ok_or_else(|| self.unknown(name))?;
            match flag.arg {
                Arg::None => value = None,
                Arg::Required(_) if value.is_none() => {
                    let next = args.next().cloned();
                    value =
                        Some(next.ok_or_else(|| format!("Option {name} requires an argument"))?);
                }
                Arg::Optional(_) if value.is_none() => {
                    value = args.next_if(|next| !next.starts_with('-')).cloned();
                }
                _ => {}
            }
            options.order.push(flag.name);
            options
                .values_by_flag
                .entry(flag.name)
                .or_default()
                .extend([value]);
        }
        options.check_available()?;
        Ok(options)
    }

    fn unknown(&self, name: &str) -> String {
        let unknown = format!("{name} is not a recognized option");
        if name == "zookeeper" && self.flag("bootstrap-server").is_some() {
            format!(
                "{unknown}: the tools connect to a broker. Use --bootstrap-server, for example --bootstrap-server \
                 localhost:9092"
            )
        } else {
            unknown
        }
    }

    fn flag(&self, name: &str) -> Option<&'static Flag> {
        self.flags.iter().find(|flag| flag.name == name)
    }

    /// A table of the flags.
    pub fn usage(&self) -> String {
        let head = |flag: &Flag| match flag.arg {
            Arg::None => format!("--{}", flag.name),
            Arg::Required(value_name) => format!("--{} <{value_name}>", flag.name),
            Arg::Optional(value_name) => format!("--{} [{value_name}]", flag.name),
        };
        let mut flags = Vec::from_iter(
            self.flags
                .iter()
                .filter(|flag| flag.name != CONFIG_SHORT.name),
        );
        flags.sort_by_key(|flag| flag.name);
        let row = |head: &str, text: &str| help::row(head, DESCRIPTION_COLUMN, text);
        let mut out = row("Option", "Description") + &row("------", "-----------");
        for flag in flags {
            let mut text = flag.help.to_string();
            if let Some(default) = flag.default {
                let _ = write!(text, " (default: {default})");
            }
            out += &row(&head(flag), &text);
        }
        out
    }

    /// The description and the table of flags.
    pub fn help(&self) -> String {
        help::wrap(self.about) + &self.usage()
    }
}

/// The value of a flag, or why it is invalid. Kafka's tools report such an error only when they use the value, which can
/// be after other errors or never. An action keeps the error until then, so that the messages have the same order.
pub type Deferred<T> = Result<T, String>;

/// A parsed command line.
#[derive(Clone, Debug)]
pub struct Options {
    spec: Spec,
    values_by_flag: BTreeMap<&'static str, Vec<Option<String>>>,
    /// Names in the order in which they were given.
    order: Vec<&'static str>,
    /// The arguments that are neither flags nor their values.
    operands: Vec<String>,
    count: usize,
}

impl Options {
    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    /// Whether the command line was empty.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn has(&self, name: &str) -> bool {
        debug_assert!(self.spec.flag(name).is_some(), "{name} is not an option");
        self.values_by_flag.contains_key(name)
    }

    pub fn operands(&self) -> &[String] {
        &self.operands
    }

    /// Kafka's tools ignore operands. Milena's own commands must not: `decommission --broker 4 5` would remove one
    /// broker only, and `restore -c FILE dry-run` would restore.
    pub fn reject_operands(&self) -> Result<(), String> {
        match self.operands.first() {
            Some(operand) => Err(format!("Unexpected argument {operand}")),
            None => Ok(()),
        }
    }

    /// The flags in the order in which they were given.
    pub fn order(&self) -> &[&'static str] {
        &self.order
    }

    /// How many of these flags were given.
    pub fn count_of(&self, names: &[&str]) -> usize {
        names.iter().filter(|name| self.has(name)).count()
    }

    /// Every value of a repeatable flag, in order.
    pub fn values(&self, name: &str) -> Vec<&str> {
        let values = self.values_by_flag.get(name).into_iter().flatten();
        values.filter_map(Option::as_deref).collect()
    }

    /// The value of a flag, or its default. It is an error if the flag was given twice.
    pub fn value(&self, name: &str) -> Result<Option<&str>, String> {
        match self.values(name)[..] {
            [] => Ok(self.spec.flag(name).and_then(|flag| flag.default)),
            [value] => Ok(Some(value)),
            _ => Err(format!(
                "Found multiple arguments for option {name}, but you asked for only one"
            )),
        }
    }

    /// The value of a flag as a number.
    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let parse = |text: &str| {
            let invalid = || format!("Cannot parse argument '{text}' of option {name}");
            text.parse().map_err(|_| invalid())
        };
        self.value(name)?.map(parse).transpose()
    }

    /// Kafka's `checkRequiredArgs`.
    pub fn require(&self, names: &[&str]) -> Result<(), String> {
        match names.iter().find(|name| !self.has(name)) {
            Some(name) => Err(format!("Missing required argument \"[{name}]\"")),
            None => Ok(()),
        }
    }

    /// Kafka's `checkInvalidArgs`: none of `others` may be combined with `used`.
    pub fn exclude(&self, used: &str, others: &[&str]) -> Result<(), String> {
        let conflict = others
            .iter()
            .find(|other| **other != used && self.has(other));
        match conflict {
            Some(other) if self.has(used) => Err(format!(
                "Option \"[{used}]\" can't be used with option \"[{other}]\""
            )),
            _ => Ok(()),
        }
    }

    /// At most one of these flags may be given.
    pub fn exclude_each_other(&self, names: &[&str]) -> Result<(), String> {
        names.iter().try_for_each(|name| self.exclude(name, names))
    }

    fn check_available(&self) -> Result<(), String> {
        let is_unavailable = |flag: &&Flag| {
            let is_unmet = !flag
                .requires
                .iter()
                .any(|required| self.values_by_flag.contains_key(required));
            self.values_by_flag.contains_key(flag.name) && !flag.requires.is_empty() && is_unmet
        };
        let unavailable: Vec<&str> = self
            .spec
            .flags
            .iter()
            .filter(is_unavailable)
            .map(|flag| flag.name)
            .collect();
        if unavailable.is_empty() || self.values_by_flag.contains_key("help") {
            Ok(())
        } else {
            Err(format!(
                "Option(s) [{}] are unavailable given other options on the command line",
                unavailable.join(", ")
            ))
        }
    }
}

/// The principals of a flag, in the order in which they are given.
pub fn principals(options: &Options, flag: &str) -> Result<Vec<String>, String> {
    let mut found: Vec<String> = Vec::new();
    for name in options.values(flag) {
        let name = name.trim().to_owned();
        if !name.contains(':') {
            return Err(format!(
                "expected a string in format principalType:principalName but got {name}"
            ));
        }
        if !found.contains(&name) {
            found.push(name);
        }
    }
    Ok(found)
}
