//! The flags of `kafka-streams-groups`, and which of them can be combined.

use milena_cli::options::{
    BOOTSTRAP_SERVER, COMMAND_CONFIG, HELP, Options, Spec, VERSION, switch, value,
};
use milena_cli::output::{self, Stop};

use crate::shared::groups::flags::{
    check_describe, reject_state_value, require_any, require_execute_or_dry_run,
};
use crate::shared::reset_offsets::STRATEGIES;

const GROUPS: [&str; 2] = ["all-groups", "group"];
const ACTIONS: [&str; 5] = [
    "list",
    "describe",
    "delete",
    "reset-offsets",
    "delete-offsets",
];

pub const SPEC: Spec = Spec {
    about: "Lists and describes streams groups (Kafka Streams applications with group.protocol=streams), deletes them, and sets their offsets.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        value("group", "group id", "Apply to this streams group; may be repeated."),
        value("input-topic", "topic", "With --reset-offsets and --delete-offsets, apply to this topic, or with topic:0,1,2 to some of its partitions; may be repeated."),
        switch("all-input-topics", "With --reset-offsets and --delete-offsets, apply to all input topics of the application."),
        switch("list", "List the streams groups."),
        switch("describe", "Show the offsets, members, state or topology of groups."),
        switch("all-groups", "Apply to every streams group."),
        switch("delete", "Delete groups that have no members."),
        switch("delete-offsets", "Delete a group's committed offsets for the topics in --input-topic, or for all."),
        value("timeout", "timeout (ms)", "Wait at most this many milliseconds for the cluster.").with_default("30000"),
        COMMAND_CONFIG,
        value("state", "state", "With --describe, show the state of the group. With --list, show states too, or list only groups in the given states (empty,notready,stable,assigning,reconciling,dead).").optional().available_if(&["list", "describe"]),
        switch("members", "With --describe, show the members of the group and their tasks.").available_if(&["describe"]),
        switch("offsets", "With --describe, show the lag of each partition. This is the default.").available_if(&["describe"]),
        switch("topology", "With --describe, show the nodes of the application's topology.").available_if(&["describe"]),
        switch("verbose", "With --describe, show more columns.").available_if(&["describe"]),
        switch("reset-offsets", "Set the offsets of a group that has no members, by one of --to-offset, --shift-by, --to-datetime, --by-duration, --to-earliest, --to-latest, --to-current and --from-file. Needs --dry-run or --execute."),
        value("to-offset", "offset", "Reset to this offset."),
        value("from-file", "path to CSV file", "Reset to the offsets in this CSV file."),
        value("to-datetime", "datetime", "Reset to the offsets at this time, YYYY-MM-DDThh:mm:ss.sss."),
        value("by-duration", "duration", "Reset to the offsets at this duration before now, PnDTnHnMnS."),
        switch("to-earliest", "Reset to the earliest offset."),
        switch("to-latest", "Reset to the latest offset."),
        switch("to-current", "Reset to the group's committed offset."),
        value("shift-by", "number-of-offsets", "Reset to the committed offset plus this number, which may be negative."),
        value("delete-internal-topic", "topic", "With --reset-offsets --execute, delete this internal topic of the group as well; may be repeated."),
        switch("delete-all-internal-topics", "With --delete, or with --reset-offsets --execute, also delete the group's internal topics."),
        switch("dry-run", "With --reset-offsets, show the new offsets without committing them."),
        switch("execute", "With --reset-offsets, commit the new offsets."),
        switch("export", "With --reset-offsets, print the new offsets as CSV."),
    ],
};

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    check_combinations(options).map_err(Stop::Usage)
}

fn check_combinations(options: &Options) -> Result<(), String> {
    options.require(&["bootstrap-server"])?;
    if options.has("describe") {
        let views = ["members", "offsets", "state", "topology"];
        check_describe(options, &GROUPS, &views)?;
        reject_state_value(options.value("state")?)?;
    }
    if options.has("delete") {
        require_any(options, "delete", &GROUPS)?;
        if options.count_of(&["input-topic", "all-input-topics"]) > 0 {
            return Err("Kafka Streams does not support topic-specific offset deletion from a streams group.".into());
        }
    }
    if options.has("delete-offsets") {
        let topics = options.count_of(&["input-topic", "all-input-topics"]);
        if topics == 0 || !options.has("group") {
            return Err("Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]".into());
        }
        let groups = options.values("group");
        if groups.len() > 1 {
            return Err(format!(
                "Option [delete-offsets] supports only one [group] at a time, but found: [{}]",
                groups.join(", ")
            ));
        }
    }
    if options.has("reset-offsets") {
        require_execute_or_dry_run(options)?;
        require_any(options, "reset-offsets", &GROUPS)?;
        options.exclude_each_other(&STRATEGIES)?;
    }
    check_internal_topics(options)?;
    if options.count_of(&["dry-run", "execute"]) > 0 && !options.has("reset-offsets") {
        return Err("Only Option [reset-offsets] accepts [execute] or [dry-run]".into());
    }
    options.exclude("list", &["members", "offsets", "topology"])?;
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("input-topic", &["list", "describe", "delete"])?;
    match options.count_of(&ACTIONS) {
        1 => Ok(()),
        _ => Err("Command must include exactly one action: --list, --describe, --delete, --reset-offsets, or --delete-offsets.".into()),
    }
}

fn check_internal_topics(options: &Options) -> Result<(), String> {
    let resets = options.has("reset-offsets");
    let executes = resets && options.has("execute");
    if options.has("delete-all-internal-topics") {
        let actions = ["delete", "reset-offsets"];
        require_any(options, "delete-all-internal-topics", &actions)?;
        if resets && !executes {
            return Err(
                "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used."
                    .into(),
            );
        }
    } else if options.has("delete-internal-topic") && options.has("delete") {
        return Err(
            "Option [delete-internal-topic] is only for [reset-offsets]. With [delete], use [delete-all-internal-topics]."
                .into(),
        );
    } else if options.has("delete-internal-topic") && !executes {
        return Err(
            "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.".into(),
        );
    }
    Ok(())
}
