//! The flags of `kafka-acls`, and which of them can be combined.

use milena_cli::options::{BOOTSTRAP_SERVER, Flag, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop};

/// A flag with principals or hosts as its value.
const fn named_value(name: &'static str, help: &'static str) -> Flag {
    value(name, name, help)
}

pub const SPEC: Spec = Spec {
    about: "Shows, adds and removes ACLs.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        value(
            "bootstrap-controller",
            "controller to connect to",
            "Connect to these controllers instead of brokers, host:port[,host:port…].",
        ),
        named_value("command-config", "Read the client's properties from this file.").optional(),
        switch("add", "Add ACLs."),
        switch("remove", "Remove the specified ACLs, or all ACLs of a resource."),
        switch("list", "List the ACLs of the specified resources, or all ACLs."),
        named_value("topic", "ACLs of this topic; '*' means all topics."),
        switch("cluster", "ACLs of the cluster."),
        named_value("group", "ACLs of this group; '*' means all groups."),
        named_value("transactional-id", "ACLs of this transactional id; '*' means all of them."),
        named_value("delegation-token", "ACLs of this delegation token; '*' means all tokens."),
        named_value("user-principal", "ACLs of this user resource, which control who may create or describe the user's delegation tokens."),
        value(
            "resource-pattern-type",
            "ANY|MATCH|LITERAL|PREFIXED",
            "The resource pattern type. With --list and --remove, 'any' selects the exact name with any pattern \
             type, and 'match' selects every ACL that applies to the name.",
        )
        .with_default("LITERAL"),
        value("operation", "String", "Allow or deny this operation, for example Read; repeatable.")
            .with_default("ALL"),
        named_value("allow-principal", "The principal to allow, as User:name; User:* means all users."),
        named_value("deny-principal", "The principal to deny. Deny rules take precedence over allow rules."),
        named_value("allow-host", "Allow access only from this address or range, for example 10.0.0.0/8."),
        named_value("deny-host", "Deny access only from this address or range."),
        named_value("principal", "With --list, show the ACLs of this principal; repeatable.").optional(),
        switch("producer", "Use the ACLs that a producer needs: WRITE, DESCRIBE and CREATE on the topic."),
        switch("idempotent", "With --producer, include the cluster ACL for idempotent writes."),
        switch("consumer", "Use the ACLs that a consumer needs: READ and DESCRIBE on the topic, READ on the group."),
        switch("force", "Do not prompt for confirmation."),
    ],
};

const PRINCIPAL_AND_HOST_FLAGS: [&str; 4] = [
    "allow-host",
    "allow-principal",
    "deny-host",
    "deny-principal",
];
const ROLE_CONFLICTS: [&str; 3] = ["operation", "deny-principal", "deny-host"];

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    let usage = |is_invalid: bool, text: &str| {
        if is_invalid {
            Err(Stop::Usage(text.into()))
        } else {
            Ok(())
        }
    };
    let servers = options.count_of(&["bootstrap-server", "bootstrap-controller"]);
    let message = "one of --bootstrap-server or --bootstrap-controller must be specified";
    usage(servers > 1, &format!("Only {message}"))?;
    usage(servers < 1, &format!("O{}", &message[1..]))?;
    usage(
        options.count_of(&["add", "remove", "list"]) != 1,
        "Command must include exactly one action: --list, --add, --remove. ",
    )?;
    let mut list_conflicts = vec!["producer", "consumer"];
    list_conflicts.extend(PRINCIPAL_AND_HOST_FLAGS);
    options
        .exclude("list", &list_conflicts)
        .map_err(Stop::Usage)?;
    for role in ["producer", "consumer"] {
        options
            .exclude(role, &ROLE_CONFLICTS)
            .map_err(Stop::Usage)?;
    }
    let has = |flag| options.has(flag);
    usage(
        has("principal") && !has("list"),
        "The --principal option is only available if --list is set",
    )?;
    usage(
        has("producer") && !has("topic"),
        "With --producer you must specify a --topic",
    )?;
    usage(
        has("idempotent") && !has("producer"),
        "The --idempotent option is only available if --producer is set",
    )?;
    let others = !has("producer") && (has("cluster") || has("transactional-id"));
    usage(
        has("consumer") && (!has("topic") || !has("group") || others),
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should be specified.",
    )
}
