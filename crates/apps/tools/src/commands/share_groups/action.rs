//! What a command line of `kafka-share-groups` requests from the cluster.

use milena_cli::options::{Deferred, Options};
use milena_cli::output::Stop;

use crate::shared::groups::action::{Groups, Reset};
use crate::shared::groups::flags::parse_names;

const STATES: [&str; 3] = ["Stable", "Empty", "Dead"];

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
    Delete(Groups<'a>),
    DeleteOffsets {
        group: Deferred<&'a str>,
        topics: Vec<&'a str>,
    },
    ResetOffsets {
        group: Deferred<&'a str>,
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
                group: only_group(options),
                topics: options.values("topic"),
            }
        } else {
            Action::ResetOffsets {
                group: only_group(options),
                reset: Reset::parse(options, "all-topics", "topic"),
            }
        })
    }
}

/// What `--describe` shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum View {
    Offsets,
    Backlog,
    Members,
    State,
}

impl View {
    fn parse(options: &Options) -> View {
        if options.has("backlog") {
            View::Backlog
        } else if options.has("members") {
            View::Members
        } else if options.has("state") {
            View::State
        } else {
            View::Offsets
        }
    }
}

fn only_group(options: &Options) -> Deferred<&str> {
    options.value("group").map(Option::unwrap_or_default)
}
