//! The command line of `milena replay`.

use std::num::NonZeroU32;

use milena_cli::connect::{self, Properties};
use milena_cli::options::{
    COMMAND_CONFIG, HELP, LOCAL_BOOTSTRAP_SERVER, Options, Spec, switch, value,
};
use milena_cli::output::{Stop, err, help_to_stdout, shell_word};
use milena_client::consumer::ConsumerRecord;
use milena_client::dead_letter;
use milena_client::replay::Risk;
use milena_config::alter::check_topic_name;
use milena_protocol::Str;

use super::risks;

const SPEC: Spec = Spec {
    about: "Sends the dead letters of Spring, Kafka Connect, Kafka Streams and share groups again. Without --execute, it \
            only shows which topics they came from. A later run continues after the dead letters that were sent. The exit \
            status is 0 on success, 1 on failure, and 2 for an invalid command line.",
    flags: &[
        HELP,
        LOCAL_BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        value("topic", "name", "The dead-letter topic. Required."),
        value(
            "origin",
            "topic",
            "Only the dead letters that came from this topic. Required with --execute.",
        ),
        value(
            "default-origin",
            "topic",
            "The origin of the dead letters without headers, as Kafka Connect writes them by default.",
        ),
        value(
            "to",
            "topic",
            "Send them to this existing topic instead of their origin.",
        ),
        switch("execute", "Send the dead letters."),
        value(
            "rate",
            "records per second",
            "Send at most this many. By default, there is no limit.",
        ),
        switch(
            "skip-unusable",
            "Skip the dead letters that lack an origin or a value, whose original was aborted, that repeat an earlier one, \
             or that the target would reject. Otherwise they prevent the replay.",
        ),
        switch(
            "overwrite-keys",
            "Send to a compacted topic, where a copy replaces a newer value and revives a deleted key.",
        ),
        switch(
            "send-unchecked",
            "Send dead letters whose original cannot be read or follows an open transaction. It may have been aborted.",
        ),
        switch(
            "send-without-original",
            "Send dead letters whose original is deleted or unknown, or whose origin was created again. It may have been aborted.",
        ),
        switch(
            "send-old",
            "Without a stored position, send dead letters that are older than the offsets' retention. An earlier replay \
             may have sent them.",
        ),
        switch(
            "send-tombstones",
            "Send Kafka Connect's dead letters with a key and no value. In a compacted topic, they delete their keys.",
        ),
        switch(
            "partition-by-key",
            "Choose the partition of a key as Java's producer does, instead of using the original's partition.",
        ),
        switch(
            "keep-timestamps",
            "Give the copies the timestamps of their originals instead of the current time.",
        ),
    ],
};

/// The guarantees of a replay depend on these.
const FIXED_PROPERTIES: [(&str, Option<&str>); 8] = [
    ("acks", Some("all")),
    ("allow.auto.create.topics", Some("false")),
    ("auto.offset.reset", Some("none")),
    ("enable.auto.commit", Some("false")),
    ("enable.idempotence", Some("true")),
    ("group.id", None),
    ("isolation.level", Some("read_committed")),
    ("transactional.id", None),
];
/// Fetches are small to bound the memory. The size of a copy is left to the target's limit.
const DEFAULT_PROPERTIES: [(&str, &str); 4] = [
    ("batch.size", "131072"),
    ("buffer.memory", "134217728"),
    ("fetch.max.bytes", "4194304"),
    ("max.request.size", "67108864"),
];

/// Each has the origin.
pub enum Action {
    Preview(Option<Str>),
    Execute(Str),
}

pub struct Command {
    pub action: Action,
    pub topic: Str,
    default_origin: Option<Str>,
    to: Option<Str>,
    pub records_per_second: Option<NonZeroU32>,
    pub accepted_risks: Vec<Risk>,
    pub skips_unusable: bool,
    pub sends_tombstones: bool,
    pub partitions_by_key: bool,
    pub keeps_timestamps: bool,
    pub properties: Properties,
    /// The command as it was typed, quoted for a shell.
    pub line: String,
}

impl Command {
    pub fn parse(args: &[String]) -> Result<Command, Stop> {
        let options = SPEC.parse(args)?;
        help_to_stdout(&options)?;
        options.reject_operands()?;
        options.require(&["topic"])?;
        let action = match (options.has("execute"), topic_name(&options, "origin")?) {
            (false, origin) => Action::Preview(origin),
            (true, Some(origin)) => Action::Execute(origin),
            (true, None) => {
                let reason = "--execute requires --origin. Without --execute, the command lists the origins.";
                return Err(Stop::Message(reason.into()));
            }
        };

        let program = shell_word(&std::env::args().next().unwrap_or_default());
        let words = Vec::from_iter(args.iter().map(|arg| shell_word(arg)));
        Ok(Command {
            action,
            topic: topic_name(&options, "topic")?.unwrap_or_default(),
            default_origin: topic_name(&options, "default-origin")?,
            to: topic_name(&options, "to")?,
            records_per_second: options.number("rate")?,
            accepted_risks: Risk::ALL
                .into_iter()
                .filter(|it| options.has(risks::flag(*it)))
                .collect(),
            skips_unusable: options.has("skip-unusable"),
            sends_tombstones: options.has("send-tombstones"),
            partitions_by_key: options.has("partition-by-key"),
            keeps_timestamps: options.has("keep-timestamps"),
            properties: properties(&options)?,
            line: format!("{program} replay {}", words.join(" ")),
        })
    }

    pub fn origin_of<'a>(&'a self, record: &'a ConsumerRecord) -> Option<&'a str> {
        if dead_letter::has_origin_header(record) {
            return dead_letter::origin(record).map(|origin| origin.topic);
        }
        self.default_origin.as_deref()
    }

    pub fn target_of<'a>(&'a self, origin: &'a Str) -> &'a Str {
        self.to.as_ref().unwrap_or(origin)
    }

    /// The group that has the position. A trial with another target must not count as the replay.
    pub fn group_of(&self, origin: &Str) -> String {
        match self.target_of(origin) {
            target if target == origin => format!("milena-replay-{origin}"),
            // No topic's name has a colon.
            target => format!("milena-replay-{origin}:{target}"),
        }
    }
}

fn topic_name(options: &Options, flag: &str) -> Result<Option<Str>, String> {
    let name = options.value(flag)?;
    if name.is_some_and(|name| check_topic_name(name).is_err()) {
        return Err(format!("--{flag} must be the name of one topic."));
    }
    Ok(name.map(Str::copy))
}

fn properties(options: &Options) -> Result<Properties, String> {
    let mut properties = connect::properties_with_defaults(options, "milena-replay")?;
    for (key, fixed) in FIXED_PROPERTIES {
        if properties
            .remove(key)
            .is_some_and(|given| Some(&*given) != fixed)
        {
            err(format_args!(
                "Warning: a replay ignores the property {key}.\n"
            ));
        }
        properties.extend(fixed.map(|value| (key.into(), value.into())));
    }
    for (key, value) in DEFAULT_PROPERTIES {
        properties.entry(key.into()).or_insert_with(|| value.into());
    }
    Ok(properties)
}
