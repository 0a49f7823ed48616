//! `kafka-streams-application-reset`: resets a Kafka Streams application. It resets the offsets of its group, and deletes the
//! internal topics that Streams has created for it.

use std::collections::BTreeSet;

use milena_base::ErrorCode;
use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_cli::connect;
use milena_cli::offsets;
use milena_cli::options::{HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, out};
use milena_client::consumer::TopicPartition;
use milena_client::groups as collect;
use milena_client::{Client, Error};
use milena_protocol::Str;

use crate::shared::hints;
use crate::shared::reset_offsets::{self, Failure, Lookups, Plan, Strategy};
use crate::shared::streams_topics::is_internal;
use crate::shared::topics;

pub const SPEC: Spec = Spec {
    about: "Resets a Kafka Streams application: sets the offsets of its input topics and deletes its internal topics. Stop the application first, and clean its local state afterwards (KafkaStreams#cleanUp or its state.dir). --dry-run shows what would be done.",
    flags: &[
        HELP,
        VERSION,
        value(
            "application-id",
            "id",
            "REQUIRED: reset the application with this application.id.",
        ),
        value(
            "bootstrap-server",
            "server to connect to",
            "Connect to these brokers, host:port[,host:port…].",
        )
        .with_default("localhost:9092"),
        value(
            "input-topics",
            "list",
            "Reset the offsets of these comma-separated input topics, by default to the earliest offset.",
        ),
        value(
            "intermediate-topics",
            "list",
            "Deprecated: reset the offsets of these topics, which the application writes and reads, to the latest.",
        ),
        value(
            "internal-topics",
            "list",
            "Delete only these of the application's internal topics, instead of all.",
        ),
        value("to-offset", "Long", "Reset input topics to this offset."),
        value(
            "to-datetime",
            "String",
            "Reset input topics to the offsets at this time, YYYY-MM-DDTHH:mm:SS.sss.",
        ),
        value(
            "by-duration",
            "String",
            "Reset input topics to the offsets at this duration before now, PnDTnHnMnS.",
        ),
        switch("to-earliest", "Reset input topics to the earliest offset."),
        switch("to-latest", "Reset input topics to the latest offset."),
        value(
            "from-file",
            "String",
            "Reset input topics to the offsets in this CSV file, with lines of topic,partition,offset.",
        ),
        value(
            "shift-by",
            "number-of-offsets",
            "Reset input topics to the committed offset plus this number, which may be negative.",
        ),
        value(
            "config-file",
            "file name",
            "Deprecated: use --command-config.",
        ),
        value(
            "command-config",
            "file name",
            "Read the client's properties from this file.",
        ),
        switch(
            "force",
            "Remove the members that the group still has. Use this only when the application is stopped.",
        ),
        switch("dry-run", "Show what would be done, without doing it."),
    ],
};

/// The flags for the new offsets. Only one is allowed.
const TARGETS: [&str; 7] = [
    "to-offset",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "from-file",
    "shift-by",
];

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

fn check(options: &Options) -> Result<(), Stop> {
    output::help_when_empty(options)?;
    if !options.has("application-id") {
        let text = "Missing required option(s) [application-id]";
        return Err(Stop::Usage(text.into()));
    }
    options.exclude_each_other(&TARGETS).map_err(Stop::Usage)?;
    options
        .exclude("config-file", &["command-config"])
        .map_err(Stop::Usage)
}

/// What the command line requests, apart from the new offsets.
struct Command<'a> {
    /// The application id, which is also the name of its group.
    application: &'a str,
    servers: &'a str,
    input_topics: Vec<Str>,
    intermediate_topics: Vec<Str>,
    /// If this is empty, the internal topics are inferred from their names.
    internal_topics: Vec<Str>,
    removes_members: bool,
    is_dry_run: bool,
}

impl<'a> Command<'a> {
    fn parse(options: &'a Options) -> Result<Command<'a>, String> {
        Ok(Command {
            application: options.value("application-id")?.unwrap_or_default(),
            servers: options.value("bootstrap-server")?.unwrap_or_default(),
            input_topics: list(options, "input-topics"),
            intermediate_topics: list(options, "intermediate-topics"),
            internal_topics: list(options, "internal-topics"),
            removes_members: options.has("force"),
            is_dry_run: options.has("dry-run"),
        })
    }
}

/// The values of a flag that takes a list and may be repeated.
fn list(options: &Options, flag: &str) -> Vec<Str> {
    let values = options.values(flag);
    let names = values.iter().flat_map(|value| value.split(','));
    names
        .filter(|name| !name.is_empty())
        .map(Str::copy)
        .collect()
}

/// `[a, b]`
fn format_list(names: &[Str]) -> String {
    let names: Vec<&str> = names.iter().map(Str::as_str).collect();
    format!("[{}]", names.join(", "))
}

fn error_stop(reason: impl std::fmt::Display) -> Stop {
    Stop::Message(format!("ERROR: {reason}"))
}

fn request_failure(error: Error) -> Stop {
    error_stop(output::with_exception(&error))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    check(&options)?;
    let mut properties = connect::load_flag(&options, &["command-config", "config-file"])?;
    connect::set_servers(&mut properties, &options)?;
    let command = Command::parse(&options)?;
    let group = command.application;
    let strategy =
        Strategy::from_options(&options, Some(group)).map_err(|failure| match failure {
            Failure::Usage(text) => Stop::Usage(text),
            Failure::Exception {
                exception: thrown, ..
            } => error_stop(thrown),
        })?;
    let mut client = connect::open(&properties)?;
    milena_cli::progress::run(async {
        // List the groups first, because setting the offsets creates the group.
        let groups = collect::list_all(&mut client)
            .await
            .map_err(request_failure)?;
        let groups: Vec<String> = groups.into_iter().map(|group| group.id).collect();
        ensure_no_members(&mut client, group, command.removes_members).await?;
        let response = client
            .metadata("listTopics", None)
            .await
            .map_err(request_failure)?;
        let names = response
            .topics
            .iter()
            .filter_map(|topic| topic.name.as_ref());
        let existing: BTreeSet<Str> = names.map(Str::detached).collect();
        if command.is_dry_run {
            out(
                "----Dry run displays the actions which will be performed when running Streams Reset Tool----\n",
            );
        }
        let all_found = reset(&mut client, &command, strategy, &existing, &groups).await?;
        delete_internal(&mut client, &command, &existing, &groups).await?;
        Ok(i32::from(!all_found))
    })
}

/// Fails if the group has members, or removes them (`force`).
async fn ensure_no_members(client: &mut Client, group: &str, force: bool) -> Result<(), Stop> {
    let members = match collect::describe(client, group).await {
        Ok(described) => described.members,
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => return Ok(()),
        Err(error) => return Err(request_failure(error)),
    };
    if members.is_empty() {
        return Ok(());
    }
    let ids: Vec<&str> = members.iter().map(|member| &member.id[..]).collect();
    if !force {
        return Err(error_stop(format_args!(
            "java.lang.IllegalStateException: Consumer group '{group}' is still active and has following members: [{}]. Make sure to stop all running application instances before running the reset tool. You can use option '--force' to remove active members from the group.",
            ids.join(", ")
        )));
    }
    out(format_args!(
        "Force deleting all active members in the group: {group}\n"
    ));
    collect::remove_members(client, group, &ids)
        .await
        .map_err(request_failure)
}

/// Topics whose offsets are set.
struct SelectedTopics {
    input: Vec<Str>,
    intermediate: Vec<Str>,
    all_found: bool,
}

/// The topics in the flags that exist.
fn select_topics(command: &Command<'_>, existing: &BTreeSet<Str>) -> SelectedTopics {
    let input = command.input_topics.clone();
    let intermediate = command.intermediate_topics.clone();
    if input.is_empty() && intermediate.is_empty() {
        out("No input or intermediate topics specified. Skipping seek.\n");
    }
    for (action, topics) in [
        ("Reset-offsets for input", &input),
        ("Seek-to-end for intermediate", &intermediate),
    ] {
        if !topics.is_empty() {
            out(format_args!("{action} topics {}\n", format_list(topics)));
        }
    }
    let exists = |name: &Str| existing.contains(name);
    let (input, missing_input): (_, Vec<Str>) = input.into_iter().partition(exists);
    let (intermediate, missing_intermediate): (_, Vec<Str>) =
        intermediate.into_iter().partition(exists);
    for (kind, missing) in [
        ("input", &missing_input),
        ("intermediate", &missing_intermediate),
    ] {
        if !missing.is_empty() {
            out(format_args!(
                "Following {kind} topics are not found, skipping them\n"
            ));
            missing
                .iter()
                .for_each(|name| out(format_args!("Topic: {name}\n")));
        }
    }
    SelectedTopics {
        input,
        intermediate,
        all_found: missing_input.is_empty() && missing_intermediate.is_empty(),
    }
}

/// Sets the offsets. Returns whether all topics were found.
async fn reset(
    client: &mut Client,
    command: &Command<'_>,
    strategy: Option<Strategy>,
    existing: &BTreeSet<Str>,
    groups: &[String],
) -> Result<bool, Stop> {
    let SelectedTopics {
        input,
        intermediate,
        all_found,
    } = select_topics(command, existing);
    if input.is_empty() && intermediate.is_empty() {
        return Ok(all_found);
    }
    let group = command.application;
    let partitions = |topics: &[Str]| -> BTreeSet<TopicPartition> {
        let partitions_of = |name: &Str| {
            let known = client.topic(name).cloned().unwrap_or_default();
            let name = name.clone();
            known
                .partitions
                .into_keys()
                .map(move |index| (name.clone(), index))
        };
        topics.iter().flat_map(partitions_of).collect()
    };
    let input = partitions(&input);
    let intermediate = partitions(&intermediate);
    let mut plan = Plan::new();
    if !input.is_empty() {
        out(format_args!(
            "Following input topics offsets will be reset to (for consumer group {group})\n"
        ));
        plan = plan_offsets(client, group, strategy, &input).await?;
        for ((topic, partition), offset) in &plan {
            out(format_args!(
                "Topic: {topic} Partition: {partition} Offset: {offset}\n"
            ));
        }
    }
    if !intermediate.is_empty() {
        out(format_args!(
            "Following intermediate topics offsets will be reset to end (for consumer group {group})\n"
        ));
        let names = intermediate.iter().map(|(topic, _)| topic);
        names.for_each(|topic| out(format_args!("Topic: {topic}\n")));
        plan.extend(look_up(client, &intermediate, LATEST).await?);
    }
    if !command.is_dry_run {
        collect::commit(client, group, &plan)
            .await
            .map_err(request_failure)?;
    }
    if !groups.iter().any(|id| id == group) {
        crate::shared::reset_offsets::warn_of_new_group(group, !command.is_dry_run);
    }
    out("Done.\n");
    Ok(all_found)
}

async fn look_up(
    client: &mut Client,
    partitions: &BTreeSet<TopicPartition>,
    time: i64,
) -> Result<Plan, Stop> {
    let found = offsets::look_up_all(client, partitions, time).await;
    found.map_err(request_failure)
}

/// The new offsets of the group. The messages differ from those of `kafka-consumer-groups`.
async fn plan_offsets(
    client: &mut Client,
    group: &str,
    strategy: Option<Strategy>,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<Plan, Stop> {
    let targets: Plan = match strategy {
        None | Some(Strategy::Earliest | Strategy::Current) => {
            return look_up(client, partitions, EARLIEST).await;
        }
        Some(Strategy::Latest) => return look_up(client, partitions, LATEST).await,
        Some(Strategy::Time(time)) => {
            let mut lookups = Lookups::default();
            let found = lookups.at_time_or_end(client, partitions, time, warn_empty);
            return found.await.map_err(request_failure);
        }
        Some(Strategy::Offset(offset)) => {
            partitions.iter().map(|tp| (tp.clone(), offset)).collect()
        }
        Some(Strategy::Shift(shift)) => {
            let mut current = look_up(client, partitions, LATEST).await?;
            let committed = reset_offsets::committed(client, group).await;
            let committed = committed.map_err(request_failure)?.into_iter();
            current.extend(committed.filter(|(tp, _)| partitions.contains(tp)));
            current
                .values_mut()
                .for_each(|offset| *offset = offset.saturating_add(shift));
            current
        }
        Some(Strategy::File(plans)) => plans.into_values().flatten().collect(),
    };
    let starts = look_up(client, partitions, EARLIEST).await?;
    let end_offsets = look_up(client, partitions, LATEST).await?;
    let mut plan = Plan::new();
    for tp in partitions {
        let start = starts[tp];
        let end = end_offsets[tp];
        let Some(&offset) = targets.get(tp) else {
            let text = format!("the file has no entry for {}-{}", tp.0, tp.1);
            return Err(error_stop(text));
        };
        let (bound, violation) = match offset {
            _ if offset >= end => (end, "higher than latest"),
            _ if offset <= start => (start, "lower than earliest"),
            _ => (offset, ""),
        };
        if !violation.is_empty() {
            out(format_args!(
                "New offset ({offset}) is {violation} offset. Value will be set to {bound}\n"
            ));
        }
        plan.insert(tp.clone(), bound);
    }
    Ok(plan)
}

fn warn_empty((topic, partition): &TopicPartition) {
    out(format_args!(
        "Partition {partition} from topic {topic} is empty, without a committed record. Falling back to latest known offset.\n"
    ));
}

/// The topics that may belong to another application with a longer name. For example, `shop-v2-x-changelog` belongs to `shop-v2`
/// if there is a group with this name, although `shop` could have such a topic, too.
fn owned_by_longer_names<'a>(
    topics: &'a [Str],
    application: &str,
    groups: &'a [String],
) -> Vec<(&'a Str, &'a String)> {
    let longer = |group: &&String| group.len() > application.len();
    let owner = |topic: &str| {
        let mut groups = groups.iter().filter(longer);
        groups.find(|group| is_internal(topic, group))
    };
    let owned = |topic: &'a Str| owner(topic).map(|group| (topic, group));
    topics.iter().filter_map(owned).collect()
}

/// Excludes the topics of other applications. If this application has no group, they cannot be distinguished, and the
/// result is empty.
fn exclude_other_applications(
    command: &Command<'_>,
    candidates: Vec<Str>,
    groups: &[String],
) -> Result<Vec<Str>, Stop> {
    let application = command.application;
    let has_group = groups.iter().any(|group| group == application);
    if !has_group && !candidates.is_empty() {
        let names: Vec<&str> = candidates.iter().map(Str::as_str).collect();
        output::err(format_args!(
            "There is no group '{application}', so these topics may belong to another application. None of them is deleted:\n{}\nTo delete them: {} --bootstrap-server {} --application-id {application} --internal-topics {}\n",
            names.join("\n"),
            hints::command("kafka-streams-application-reset"),
            command.servers,
            names.join(",")
        ));
        return Err(Stop::Status(1));
    }
    let others = owned_by_longer_names(&candidates, application, groups);
    for (topic, group) in &others {
        output::err(format_args!(
            "Topic {topic} is not deleted: by its name it belongs to the group '{group}'.\n"
        ));
    }
    let others: Vec<Str> = others.into_iter().map(|(topic, _)| topic.clone()).collect();
    let remaining = candidates
        .into_iter()
        .filter(|topic| !others.contains(topic));
    Ok(remaining.collect())
}

async fn delete_internal(
    client: &mut Client,
    command: &Command<'_>,
    existing: &BTreeSet<Str>,
    groups: &[String],
) -> Result<(), Stop> {
    let application = command.application;
    let mut user_topics = command.input_topics.clone();
    user_topics.extend(command.intermediate_topics.clone());
    let candidates = existing.iter().filter(|name| !user_topics.contains(name));
    let candidates: Vec<Str> = candidates
        .filter(|name| is_internal(name, application))
        .cloned()
        .collect();
    let specified = command.internal_topics.clone();
    let (kind, topics) = match specified.is_empty() {
        true => (
            "inferred",
            exclude_other_applications(command, candidates, groups)?,
        ),
        false if specified.iter().all(|name| candidates.contains(name)) => ("specified", specified),
        false => {
            return Err(error_stop(
                "java.lang.IllegalArgumentException: Invalid topic specified in the --internal-topics option. Ensure that the topics specified are all internal topics. Do a dry run without the --internal-topics option to see the list of all internal topics that can be deleted.",
            ));
        }
    };
    out(format_args!(
        "Deleting {kind} internal topics {}\n",
        format_list(&topics)
    ));
    if !command.is_dry_run && !topics.is_empty() {
        topics::delete_by_name(client, &topics)
            .await
            .map_err(request_failure)?;
    }
    out("Done.\n");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_topics_are_recognized_by_name() {
        let internal = |name| is_internal(name, "app");
        assert!(internal("app-counts-changelog") && internal("app-by-key-repartition"));
        assert!(internal(
            "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic"
        ));
        assert!(!internal(
            "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-x-topic"
        ));
        assert!(!internal("app-orders") && !internal("application-counts-changelog"));
    }
    #[test]
    fn a_topic_belongs_to_the_longest_matching_group() {
        let topics = ["shop-count-changelog", "shop-v2-count-changelog"].map(Str::copy);
        let groups = ["shop", "shop-v2", "shop-v"].map(String::from);
        let others = owned_by_longer_names(&topics, "shop", &groups);
        assert_eq!(others, [(&topics[1], &groups[1])]);
        assert_eq!(owned_by_longer_names(&topics, "shop-v2", &groups), []);
    }
}
