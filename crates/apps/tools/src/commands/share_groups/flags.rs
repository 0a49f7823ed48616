//! The flags of `kafka-share-groups`, and which of them can be combined.

use milena_cli::options::{COMMAND_CONFIG, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop};

use crate::shared::groups::flags::{
    check_describe, reject_state_value, require_any, require_execute_or_dry_run,
};

/// The flags that choose the new offsets.
const STRATEGIES: [&str; 6] = [
    "to-offset",
    "to-datetime",
    "to-earliest",
    "to-latest",
    "to-current",
    "from-file",
];
/// The flags that choose the partitions to reset.
const SCOPES: [&str; 3] = ["topic", "all-topics", "from-file"];
const VIEWS: [&str; 3] = ["members", "offsets", "state"];
const ACTIONS: [&str; 5] = [
    "list",
    "describe",
    "delete",
    "reset-offsets",
    "delete-offsets",
];

pub const SPEC: Spec = Spec {
    about: "Lists and describes share groups, deletes them, and sets their offsets.",
    flags: &[
        HELP,
        VERSION,
        value("bootstrap-server", "server to connect to", "REQUIRED: connect to these brokers, host:port[,host:port…]."),
        value("group", "share group", "Apply to this share group; may be repeated."),
        value("topic", "topic", "Apply to this topic, or with topic:0,1,2 to some of its partitions; may be repeated."),
        switch("all-topics", "With --reset-offsets, reset every topic that the group has offsets for."),
        switch("list", "List the share groups."),
        switch("describe", "Show the offsets, members or state of share groups."),
        switch("all-groups", "Apply to every share group."),
        switch("delete", "Delete share groups that have no members."),
        value("timeout", "timeout (ms)", "Wait at most this many milliseconds for the cluster.").with_default("30000"),
        COMMAND_CONFIG,
        switch("reset-offsets", "Reset the start offsets of a group that has no members, by one of --to-offset, --to-datetime, \
         --to-earliest, --to-latest, --to-current and --from-file."),
        switch("delete-offsets", "Delete the group's offsets for the topics in --topic."),
        switch("dry-run", "With --reset-offsets, show the new offsets without setting them."),
        switch("execute", "With --reset-offsets, set the new offsets."),
        switch("export", "With --reset-offsets, print the new offsets as CSV."),
        value("to-offset", "offset", "Reset to this offset."),
        value("from-file", "path to CSV file", "Reset to the offsets in this CSV file."),
        value("to-datetime", "datetime", "Reset to the offsets at this time, YYYY-MM-DDThh:mm:ss.sss."),
        switch("to-earliest", "Reset to the earliest offset."),
        switch("to-latest", "Reset to the latest offset."),
        switch("to-current", "Reset to the current start offset. Records after it that were already acknowledged are redelivered."),
        switch("members", "With --describe, show the members of the group.").available_if(&["describe"]),
        switch("offsets", "With --describe, show the start offset and the lag of each partition. This is the default.").available_if(&["describe"]),
        switch("backlog", "With --describe, show for each partition how many records are ready, locked by a member, delayed after a \
         release, or dead, and the age of the oldest in each state. Apache Kafka brokers do not support this.").available_if(&["describe"]),
        value("state", "state", "With --describe, show the state of the group. With --list, show states too, or list only groups in the given states (stable,empty).").optional().available_if(&["describe", "list"]),
        switch("verbose", "With --describe, show more columns.").available_if(&["describe"]),
    ],
};

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    options
        .require(&["bootstrap-server"])
        .map_err(Stop::Usage)?;
    if options.has("describe") {
        check_describe(options, &["all-groups", "group"], &VIEWS).map_err(Stop::Usage)?;
        if options.has("backlog") && options.count_of(&VIEWS) > 0 {
            let text =
                "Option [backlog] takes none of these options: [members], [offsets], [state]";
            return Err(Stop::Usage(text.into()));
        }
        reject_state_value(options.value("state")?).map_err(Stop::Usage)?;
    }
    check_combinations(options).map_err(Stop::Usage)
}

fn check_combinations(options: &Options) -> Result<(), String> {
    if options.has("delete") {
        let groups = options.count_of(&["group", "all-groups"]);
        let problem = match (groups, options.count_of(&["topic", "all-topics"])) {
            (0, _) => "takes the options [group] or [all-groups].",
            (2, _) => "takes either [all-groups] or [group], not both.",
            (_, 1..) => "does not take the options [topic] or [all-topics].",
            _ => "",
        };
        if !problem.is_empty() {
            return Err(format!("Option [delete] {problem}"));
        }
    }
    if options.has("delete-offsets") && options.count_of(&["group", "topic"]) < 2 {
        return Err("Option [delete-offsets] takes the following options: [group], [topic]".into());
    }
    if options.has("reset-offsets") {
        check_reset(options)?;
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe", "delete"])?;
    match options.count_of(&ACTIONS) {
        1 => Ok(()),
        _ => Err(format!(
            "Command must include exactly one action: --{}",
            ACTIONS.join(", --")
        )),
    }
}

fn check_reset(options: &Options) -> Result<(), String> {
    require_execute_or_dry_run(options)?;
    if !options.has("group") {
        return Err("Option [reset-offsets] takes the option: [group]".into());
    }
    for flags in [&SCOPES[..], &STRATEGIES] {
        let mut sorted = flags.to_vec();
        sorted.sort_unstable();
        require_any(options, "reset-offsets", &sorted)?;
        options.exclude_each_other(flags)?;
    }
    Ok(())
}
