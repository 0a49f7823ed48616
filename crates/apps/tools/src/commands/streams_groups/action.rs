//! What a command line of `kafka-streams-groups` requests from the cluster.

use milena_cli::options::Options;
use milena_cli::output::Stop;

use crate::shared::groups::action::{Groups, Reset, first_group};
use crate::shared::groups::flags::parse_names;

const STATES: [&str; 6] = [
    "Empty",
    "NotReady",
    "Stable",
    "Assigning",
    "Reconciling",
    "Dead",
];

pub enum Action<'a> {
    /// An empty filter selects all groups.
    List {
        states: Vec<String>,
        with_state: bool,
    },
    Describe {
        groups: Groups<'a>,
        view: View,
        verbose: bool,
    },
    Delete {
        groups: Groups<'a>,
        with_internal_topics: bool,
    },
    DeleteOffsets {
        group: &'a str,
        input_topics: Topics<'a>,
    },
    ResetOffsets {
        groups: Groups<'a>,
        reset: Reset<'a>,
        /// The internal topics to delete.
        internal_topics: Topics<'a>,
    },
}

impl<'a> Action<'a> {
    /// The options must have passed `flags::check`.
    pub fn parse(options: &'a Options) -> Result<Action<'a>, Stop> {
        Ok(if options.has("list") {
            Action::List {
                states: parse_names(options, "state", &STATES)?,
                with_state: options.has("state"),
            }
        } else if options.has("describe") {
            Action::Describe {
                groups: Groups::parse(options),
                view: View::parse(options),
                verbose: options.has("verbose"),
            }
        } else if options.has("delete") {
            Action::Delete {
                groups: Groups::parse(options),
                with_internal_topics: options.has("delete-all-internal-topics"),
            }
        } else if options.has("delete-offsets") {
            Action::DeleteOffsets {
                group: first_group(options),
                input_topics: Topics::parse(options, "all-input-topics", "input-topic"),
            }
        } else {
            Action::ResetOffsets {
                groups: Groups::parse(options),
                reset: Reset::parse(options, "all-input-topics", "input-topic"),
                internal_topics: Topics::parse(
                    options,
                    "delete-all-internal-topics",
                    "delete-internal-topic",
                ),
            }
        })
    }
}

/// What `--describe` shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum View {
    Offsets,
    Topology,
    Members,
    State,
}

impl View {
    fn parse(options: &Options) -> View {
        if options.has("topology") {
            View::Topology
        } else if options.has("members") {
            View::Members
        } else if options.has("state") {
            View::State
        } else {
            View::Offsets
        }
    }
}

/// A selection among the input topics or the internal topics of a group.
pub enum Topics<'a> {
    All,
    Named(Vec<&'a str>),
}

impl<'a> Topics<'a> {
    fn parse(options: &'a Options, all_flag: &str, name_flag: &str) -> Topics<'a> {
        if options.has(all_flag) {
            Topics::All
        } else {
            Topics::Named(options.values(name_flag))
        }
    }
}
