//! What a command line of `kafka-consumer-groups` requests from the cluster.

use milena_cli::options::Options;
use milena_cli::output::Stop;

use crate::shared::groups::action::{Groups, Reset, first_group};
use crate::shared::groups::flags::parse_names;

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

pub enum Action<'a> {
    /// An empty filter selects all groups.
    List {
        states: Vec<String>,
        with_state: bool,
        types: Vec<String>,
        with_type: bool,
    },
    Describe {
        groups: Groups<'a>,
        view: View,
        verbose: bool,
    },
    Delete(Groups<'a>),
    DeleteOffsets {
        group: &'a str,
        topics: Vec<&'a str>,
    },
    ResetOffsets {
        groups: Groups<'a>,
        reset: Reset<'a>,
    },
}

impl<'a> Action<'a> {
    /// The options must have passed `flags::check`.
    pub fn parse(options: &'a Options) -> Result<Action<'a>, Stop> {
        Ok(if options.has("list") {
            Action::List {
                states: parse_names(options, "state", &STATES)?,
                with_state: options.has("state"),
                types: parse_names(options, "type", &TYPES)?,
                with_type: options.has("type"),
            }
        } else if options.has("describe") {
            Action::Describe {
                groups: Groups::parse(options),
                view: View::parse(options),
                verbose: options.has("verbose"),
            }
        } else if options.has("delete") {
            Action::Delete(Groups::parse(options))
        } else if options.has("delete-offsets") {
            Action::DeleteOffsets {
                group: first_group(options),
                topics: options.values("topic"),
            }
        } else {
            Action::ResetOffsets {
                groups: Groups::parse(options),
                reset: Reset::parse(options, "all-topics", "topic"),
            }
        })
    }
}

/// What `--describe` shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum View {
    Offsets,
    Members,
    State,
}

impl View {
    fn parse(options: &Options) -> View {
        if options.has("members") {
            View::Members
        } else if options.has("state") {
            View::State
        } else {
            View::Offsets
        }
    }
}
