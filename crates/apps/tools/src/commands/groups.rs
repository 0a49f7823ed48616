//! `kafka-groups`: groups of every type.

use std::fmt::Write as _;

use milena_cli::connect;
use milena_cli::options::{
    BOOTSTRAP_SERVER, COMMAND_CONFIG, HELP, Options, Spec, VERSION, switch, value,
};
use milena_cli::output::{self, Stop, out};
use milena_client::Error;
use milena_client::groups::{self as collect, GroupListing};

const LOGGER: &str = "org.apache.kafka.tools.GroupsCommand";
const TYPES: [&str; 4] = ["Consumer", "Classic", "Share", "Streams"];

pub const SPEC: Spec = Spec {
    about: "Lists groups of every type.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        switch("list", "List the groups."),
        value(
            "group-type",
            "type",
            "List only groups of this type: classic, consumer, share or streams.",
        ),
        value(
            "protocol",
            "protocol",
            "List only groups of this protocol type.",
        ),
        switch("consumer", "List only consumer groups, of both protocols."),
        switch("share", "List only share groups."),
        switch("streams", "List only streams groups."),
    ],
};

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    if !options.has("bootstrap-server") {
        let text = "Missing required option(s) [bootstrap-server]";
        return Err(Stop::Usage(text.into()));
    }
    if !options.has("list") {
        let text = "Command must include exactly one action: --list.";
        return Err(Stop::Usage(text.into()));
    }
    if options.has("group-type") && group_type(options)?.is_none() {
        let text = "--group-type must be a valid group type.";
        return Err(Stop::Message(text.into()));
    }
    let filters = ["group-type", "protocol", "consumer", "share", "streams"];
    for flag in ["consumer", "share", "streams"] {
        options.exclude(flag, &filters).map_err(Stop::Usage)?;
    }
    Ok(())
}

fn group_type(options: &Options) -> Result<Option<&'static str>, String> {
    let text = options.value("group-type")?.unwrap_or_default();
    let known = TYPES.iter().find(|name| name.eq_ignore_ascii_case(text));
    Ok(known.copied())
}

/// Which groups are shown.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub group_type: Option<&'static str>,
    pub protocol: Option<String>,
    pub consumer: bool,
    pub share: bool,
    pub streams: bool,
}

impl Filter {
    pub fn from_options(options: &Options) -> Result<Filter, Stop> {
        Ok(Filter {
            group_type: group_type(options)?,
            protocol: options.value("protocol")?.map(str::to_owned),
            consumer: options.has("consumer"),
            share: options.has("share"),
            streams: options.has("streams"),
        })
    }

    fn matches(&self, group: &GroupListing) -> bool {
        let has_type = |name: &str| group.group_type == name;
        let has_protocol = |name: &String| group.protocol == *name;
        if let Some(name) = self.group_type {
            has_type(name) && self.protocol.as_ref().is_none_or(has_protocol)
        } else if let Some(protocol) = &self.protocol {
            has_protocol(protocol)
        } else if self.consumer {
            matches!(&group.protocol[..], "consumer" | "") || has_type("Consumer")
        } else if self.share {
            has_type("Share")
        } else if self.streams {
            has_type("Streams")
        } else {
            true
        }
    }
}

/// The table of the groups that match the filter.
pub fn table(groups: &[GroupListing], filter: &Filter) -> String {
    let groups: Vec<[&str; 3]> = groups
        .iter()
        .filter(|group| filter.matches(group))
        .map(|group| [&group.id[..], &group.group_type, &group.protocol])
        .collect();
    let lengths = groups.iter().flatten().map(|cell| cell.len());
    let width = lengths.fold(20, usize::max);
    let mut text = format!(
        "{:<width$} {:<width$} {:<width$}\n",
        "GROUP", "TYPE", "PROTOCOL"
    );
    for row in groups {
        for cell in row {
            let _ = write!(text, "{cell:<width$} ");
        }
        text.push('\n');
    }
    text
}

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    check(&options)?;
    let filter = Filter::from_options(&options)?;
    let mut client = connect::open(&connect::properties_from_flags(&options)?)?;
    match milena_cli::progress::run(collect::list_all(&mut client)) {
        Ok(groups) => {
            out(table(&groups, &filter));
            Ok(0)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}

fn report_failure(error: &Error) -> i32 {
    out(format_args!(
        "Error while executing groups command : {error}\n"
    ));
    let message = output::with_exception(error);
    output::log("ERROR", format_args!("{message}\n"), LOGGER);
    1
}
