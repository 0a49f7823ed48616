//! The flags of `kafka-consumer-groups`, and which of them can be combined.

use milena_cli::options::{COMMAND_CONFIG, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop};

use crate::shared::groups::flags::{
    check_describe, reject_state_value, require_any, require_execute_or_dry_run,
};
use crate::shared::reset_offsets::STRATEGIES;

const GROUPS: [&str; 2] = ["group", "all-groups"];
const ACTIONS: [&str; 6] = [
    "list",
    "describe",
    "delete",
    "reset-offsets",
    "delete-offsets",
    "validate-regex",
];

pub const SPEC: Spec = Spec {
    about: "Lists and describes consumer groups, deletes them, and sets their offsets.",
    flags: &[
        HELP,
        VERSION,
        value("bootstrap-server", "server to connect to", "REQUIRED, except with --validate-regex: connect to these brokers, host:port[,host:port…]."),
        value("group", "consumer group", "Apply to this consumer group; may be repeated."),
        value("topic", "topic", "Apply to this topic, or with topic:0,1,2 to some of its partitions; may be repeated."),
        switch("all-topics", "With --reset-offsets, reset every topic that the group has committed offsets for."),
        switch("list", "List the groups."),
        switch("describe", "Show the offsets, members or state of groups."),
        switch("all-groups", "Apply to every consumer group."),
        switch("delete", "Delete groups that have no members."),
        value("timeout", "timeout (ms)", "Wait at most this many milliseconds for the cluster.").with_default("30000"),
        COMMAND_CONFIG,
        switch("reset-offsets", "Set the offsets of a group that has no members, by one of --to-offset, --shift-by, --to-datetime, --by-duration, --to-earliest, --to-latest, --to-current and --from-file."),
        switch("delete-offsets", "Delete the group's committed offsets for the topics in --topic."),
        switch("dry-run", "With --reset-offsets, show the new offsets without committing them."),
        switch("execute", "With --reset-offsets, commit the new offsets."),
        switch("export", "With --reset-offsets, print the new offsets as CSV."),
        value("to-offset", "offset", "Reset to this offset."),
        value("from-file", "path to CSV file", "Reset to the offsets in this CSV file."),
        value("to-datetime", "datetime", "Reset to the offsets at this time, YYYY-MM-DDThh:mm:ss.sss."),
        value("by-duration", "duration", "Reset to the offsets at this duration before now, PnDTnHnMnS."),
        switch("to-earliest", "Reset to the earliest offset."),
        switch("to-latest", "Reset to the latest offset."),
        switch("to-current", "Reset to the group's committed offset."),
        value("shift-by", "number-of-offsets", "Reset to the committed offset plus this number, which may be negative."),
        switch("members", "With --describe, show the members of the group.").available_if(&["describe"]),
        switch("verbose", "With --describe, show more columns.").available_if(&["describe"]),
        switch("offsets", "With --describe, show the committed offset and the lag of each partition. This is the default.").available_if(&["describe"]),
        value("state", "state", "With --describe, show the state of the group. With --list, show states too, or list only groups in the given states (stable,empty).").optional().available_if(&["describe", "list"]),
        value("type", "type", "With --list, show types too, or list only groups of the given types (classic,consumer).").optional().available_if(&["list"]),
        value("validate-regex", "regex", "Check whether this regular expression is valid."),
    ],
};

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    if !options.has("validate-regex") {
        options
            .require(&["bootstrap-server"])
            .map_err(Stop::Usage)?;
    }
    if options.has("describe") {
        check_describe(options, &GROUPS, &["members", "offsets", "state"]).map_err(Stop::Usage)?;
        reject_state_value(options.value("state")?).map_err(Stop::Usage)?;
    }
    check_combinations(options).map_err(Stop::Usage)
}

fn check_combinations(options: &Options) -> Result<(), String> {
    if options.has("delete") {
        require_any(options, "delete", &GROUPS)?;
        if options.has("topic") {
            return Err("The consumer does not support topic-specific offset deletion from a consumer group.".into());
        }
    }
    if options.has("delete-offsets") && options.count_of(&["group", "topic"]) < 2 {
        return Err("Option [delete-offsets] takes the following options: [topic], [group]".into());
    }
    if options.has("reset-offsets") {
        match options.count_of(&["dry-run", "execute"]) {
            0 => output::err(
                "WARN: No action will be performed as the --execute option is missing. From version 5.0 on, --dry-run or --execute is required.\n",
            ),
            _ => require_execute_or_dry_run(options)?,
        }
        require_any(options, "reset-offsets", &GROUPS)?;
        options.exclude_each_other(&STRATEGIES)?;
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe"])?;
    match options.count_of(&ACTIONS) {
        1 => Ok(()),
        _ => Err(format!(
            "Command must include exactly one action: --{}",
            ACTIONS.join(", --")
        )),
    }
}
