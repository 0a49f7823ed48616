//! The flags of `kafka-topics`, and which of them can be combined.

use milena_cli::options::{
    BOOTSTRAP_SERVER, COMMAND_CONFIG, HELP, Options, Spec, VERSION, switch, value,
};
use milena_cli::output::{self, Stop};

const ACTIONS: [&str; 5] = ["alter", "create", "describe", "list", "delete"];
const REPORTS: [&str; 4] = [
    "under-replicated-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
    "unavailable-partitions",
];

pub const SPEC: Spec = Spec {
    about: "Creates, lists, describes, alters and deletes topics.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        switch("list", "List the names of topics."),
        switch("create", "Create a topic."),
        switch("delete", "Delete topics."),
        switch(
            "alter",
            "Add partitions to topics. To change their configs, use kafka-configs.",
        ),
        switch(
            "describe",
            "Show partitions, replicas and configs of topics.",
        ),
        value(
            "topic",
            "topic",
            "The name of the topic. Except with --create, it may be a regular expression that matches whole names. \
             --alter and --delete treat a valid topic name, such as orders.eu, as a literal name.",
        ),
        value("topic-id", "topic-id", "Describe the topic with this id."),
        value(
            "config",
            "name=value",
            "Set this config on the new topic; may be repeated.",
        ),
        value(
            "delete-config",
            "name",
            "No longer supported: use kafka-configs to remove configs.",
        ),
        value(
            "partitions",
            "# of partitions",
            "Give the topic this number of partitions. After an increase, new records with a key may go to another partition than the old ones.",
        ),
        value(
            "replication-factor",
            "replication factor",
            "Give each partition of the new topic this number of replicas, instead of the cluster's default.",
        ),
        value(
            "replica-assignment",
            "broker_id_for_part1_replica1 : broker_id_for_part1_replica2 , …",
            "Place the replicas of each partition on these brokers, instead of letting the cluster choose.",
        ),
        switch(
            "under-replicated-partitions",
            "Describe only partitions with replicas that are not in sync.",
        ),
        switch(
            "unavailable-partitions",
            "Describe only partitions whose leader is not available.",
        ),
        switch(
            "under-min-isr-partitions",
            "Describe only partitions with fewer in-sync replicas than min.insync.replicas.",
        ),
        switch(
            "at-min-isr-partitions",
            "Describe only partitions with exactly min.insync.replicas in-sync replicas.",
        ),
        switch(
            "topics-with-overrides",
            "Describe only topics that have config overrides.",
        ),
        switch(
            "if-exists",
            "With --alter, --delete or --describe, do not fail if the topic does not exist.",
        ),
        switch(
            "if-not-exists",
            "With --create, do not fail if the topic already exists.",
        ),
        switch("exclude-internal", "Exclude Kafka's internal topics."),
        value(
            "partition-size-limit-per-response",
            "maximum number of partitions per response",
            "Request at most this many partitions per response.",
        ),
    ],
};

/// Kafka's checks, in the same order and with the same messages.
pub fn check(options: &Options) -> Result<(), Stop> {
    if options.is_empty() {
        return Err(Stop::Usage(
            "Create, delete, describe, or change a topic.".into(),
        ));
    }
    output::help_or_version(options)?;
    if options.count_of(&ACTIONS) != 1 {
        return Err(Stop::Usage(
            "Command must include exactly one action: --list, --describe, --create, --alter or --delete".into(),
        ));
    }
    if options.has("delete-config") {
        output::err(format_args!(
            "--delete-config is no longer supported; kafka-configs removes configs.\n"
        ));
    }
    if !options.has("bootstrap-server") {
        return Err(Stop::Message("--bootstrap-server must be specified".into()));
    }
    check_required(options)?;
    check_combinations(options).map_err(Stop::Usage)
}

fn check_required(options: &Options) -> Result<(), Stop> {
    if options.has("describe") && options.has("if-exists") {
        match (options.has("topic"), options.has("topic-id")) {
            (false, false) => {
                return Err(Stop::Usage(
                    "--topic or --topic-id is required to describe a topic".into(),
                ));
            }
            (true, true) => output::out(
                "Only topic id will be used when both --topic and --topic-id are specified and topicId is not Uuid.ZERO_UUID\n",
            ),
            _ => {}
        }
    }
    if !options.has("list") && !options.has("describe") {
        options.require(&["topic"]).map_err(Stop::Usage)?;
    }
    if options.has("alter") {
        if options.has("config") {
            return Err(Stop::Usage(
                "Option combination \"[[bootstrap-server], [config]]\" can't be used with option \"[alter]\" (To alter topic configurations, the kafka-configs tool can be used.)".into(),
            ));
        }
        options.require(&["partitions"]).map_err(Stop::Usage)?;
    }
    Ok(())
}

fn check_combinations(options: &Options) -> Result<(), String> {
    let only_with = |flag: &str, allowed: &[&str], more: &[&str]| {
        let mut others: Vec<&str> = ACTIONS
            .into_iter()
            .filter(|a| !allowed.contains(a))
            .collect();
        others.extend(more);
        options.exclude(flag, &others)
    };
    only_with("config", &["alter", "create"], &[])?;
    only_with("partitions", &["alter", "create"], &[])?;
    only_with("replication-factor", &["create"], &[])?;
    only_with("replica-assignment", &["alter", "create"], &[])?;
    if options.has("create") {
        options.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }
    for report in REPORTS {
        only_with(report, &["describe"], &["topics-with-overrides"])?;
    }
    only_with("topics-with-overrides", &["describe"], &REPORTS)?;
    only_with("if-exists", &["alter", "delete", "describe"], &[])?;
    only_with("if-not-exists", &["create"], &[])?;
    only_with("exclude-internal", &["list", "describe"], &[])
}
