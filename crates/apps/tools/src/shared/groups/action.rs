//! The parts of a command line that the actions of all three group tools contain.

use std::collections::BTreeMap;

use milena_cli::options::Options;
use milena_cli::output::out;

use crate::shared::reset_offsets::{Failure, Plan, Strategy, csv, single_group};

/// `--all-groups` or `--group`.
pub enum Groups<'a> {
    All,
    Named(Vec<&'a str>),
}

impl<'a> Groups<'a> {
    pub fn parse(options: &'a Options) -> Groups<'a> {
        if options.has("all-groups") {
            Groups::All
        } else {
            Groups::Named(options.values("group"))
        }
    }
}

/// The first value of `--group`, for the actions that apply to one group.
pub fn first_group(options: &Options) -> &str {
    options.values("group").first().copied().unwrap_or_default()
}

/// The partitions whose offsets are reset.
pub enum Scope<'a> {
    AllTopics,
    /// Each is `topic` or `topic:0,1,2`.
    Topics(Vec<&'a str>),
    /// The partitions in the CSV file.
    File,
}

enum Format {
    Table,
    Csv { omits_group: bool },
}

/// `--reset-offsets`. As in Kafka, a missing scope or an invalid strategy is reported only when a group needs it.
pub struct Reset<'a> {
    scope: Result<Scope<'a>, Failure>,
    strategy: Result<Strategy, Failure>,
    /// False in a dry run.
    pub executes: bool,
    format: Format,
    is_for_all_groups: bool,
}

impl<'a> Reset<'a> {
    /// The tools have different names for the two flags that select topics.
    pub fn parse(options: &'a Options, all_topics_flag: &str, topic_flag: &str) -> Reset<'a> {
        let scope = if options.has(all_topics_flag) {
            Ok(Scope::AllTopics)
        } else if options.has(topic_flag) {
            Ok(Scope::Topics(options.values(topic_flag)))
        } else if options.has("from-file") {
            Ok(Scope::File)
        } else {
            Err(Failure::Usage(format!(
                "One of the reset scopes should be defined: --{all_topics_flag}, --{topic_flag}."
            )))
        };
        let format = if options.has("export") {
            Format::Csv {
                omits_group: single_group(options).is_some(),
            }
        } else {
            Format::Table
        };
        Reset {
            scope,
            strategy: Strategy::required(options),
            executes: options.has("execute"),
            format,
            is_for_all_groups: options.has("all-groups"),
        }
    }

    pub fn scope(&self) -> Result<&Scope<'a>, Failure> {
        self.scope.as_ref().map_err(Failure::clone)
    }

    pub fn strategy(&self) -> Result<&Strategy, Failure> {
        self.strategy.as_ref().map_err(Failure::clone)
    }

    /// Whether the partitions or their new offsets depend on the group's current offsets.
    pub fn needs_current_offsets(&self) -> bool {
        matches!(self.scope, Ok(Scope::AllTopics))
            || matches!(self.strategy, Ok(Strategy::Shift(_) | Strategy::Current))
    }

    /// Prints the plans as CSV with `--export`, and else as a table. With `--all-groups`, also names the groups of
    /// `--from-file` that have no plan.
    pub fn print(
        &self,
        plans: &BTreeMap<String, Plan>,
        table: fn(&BTreeMap<String, Plan>) -> String,
    ) {
        if let Ok(Strategy::File(rows)) = &self.strategy
            && self.is_for_all_groups
        {
            for group in rows.keys().filter(|group| !plans.contains_key(*group)) {
                milena_cli::output::err(format_args!(
                    "Warning: The rows of group '{group}' were skipped, because it does not exist.\n"
                ));
            }
        }
        match self.format {
            Format::Table => out(table(plans)),
            Format::Csv { omits_group } => out(csv::text(plans, omits_group) + "\n"),
        }
    }
}
