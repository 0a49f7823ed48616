//! `kafka-console-share-consumer`: reads a topic as a member of a share group and prints its records.

use std::time::Duration;

use milena_client::share::{Acknowledge, Delivery, ShareConfig};
use milena_client::{Client, ClientConfig, Error, ShareConsumer};
use milena_protocol::Str;
use tokio::time::Instant;

use crate::shared::connect::{self, Properties};
use crate::shared::consuming::{Events, StopReason, flush};
use crate::shared::formatter::{
    DEFAULT_FORMATTER, FORMATTER_HELP, Formatter, formatter_properties,
};
use crate::shared::options::{BOOTSTRAP_SERVER, HELP, Options, Spec, VERSION, switch, value};
use crate::shared::output::{self, Stop, out};

const LOGGER: &str = "org.apache.kafka.tools.consumer.ConsoleShareConsumer";
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub const SPEC: Spec = Spec {
    about: "Reads records from a topic as a member of a share group and writes them to standard output.",
    flags: &[
        HELP,
        VERSION,
        value("topic", "topic", "REQUIRED: read this topic."),
        value(
            "consumer-property",
            "consumer_prop",
            "Deprecated: use --command-property.",
        ),
        value(
            "command-property",
            "consumer_prop",
            "Set a property of the consumer, key=value; may be repeated.",
        ),
        value(
            "consumer-config",
            "config file",
            "Deprecated: use --command-config.",
        ),
        value(
            "command-config",
            "config file",
            "Read the consumer's properties from this file; --command-property overrides them.",
        ),
        value(
            "formatter",
            "class",
            "Print the records with this formatter.",
        )
        .with_default(DEFAULT_FORMATTER),
        value("property", "prop", "Deprecated: use --formatter-property."),
        value("formatter-property", "prop", FORMATTER_HELP),
        value(
            "formatter-config",
            "config file",
            "Read the formatter's properties from this file; --formatter-property overrides them.",
        ),
        value(
            "max-messages",
            "num_messages",
            "Exit after this number of records.",
        ),
        value(
            "timeout-ms",
            "timeout_ms",
            "Exit if no record arrives for this many milliseconds.",
        ),
        switch(
            "reject",
            "Reject each record, so that it is not redelivered to the group.",
        ),
        switch(
            "release",
            "Release each record, so that it is redelivered to the group.",
        ),
        switch(
            "reject-message-on-error",
            "Reject records that the formatter cannot print, instead of exiting.",
        ),
        BOOTSTRAP_SERVER,
        value(
            "key-deserializer",
            "deserializer for keys",
            "Set the formatter's property key.deserializer.",
        ),
        value(
            "value-deserializer",
            "deserializer for values",
            "Set the formatter's property value.deserializer.",
        ),
        value(
            "group",
            "share group id",
            "Read as a member of this share group; console-share-consumer by default. A new group starts at the \
             latest offset unless its share.auto.offset.reset is earliest.",
        ),
        switch(
            "enable-systest-events",
            "Print an event when the consumer has shut down.",
        ),
    ],
};

const RENAMED_FLAGS: [(&str, &str); 3] = [
    ("consumer-property", "command-property"),
    ("consumer-config", "command-config"),
    ("property", "formatter-property"),
];

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Kafka's checks and warnings, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    let usage = |message: String| Err(Stop::Usage(message));
    if !options.has("topic") {
        return usage("--topic is a required argument".into());
    }
    options
        .require(&["bootstrap-server"])
        .map_err(Stop::Usage)?;
    if options.has("reject") && options.has("release") {
        return usage("At most one of --reject and --release may be specified.".into());
    }
    for (old, new) in RENAMED_FLAGS {
        if options.has(old) && options.has(new) {
            return usage(format!(
                "Options --{old} and --{new} cannot be specified together."
            ));
        }
    }
    for (old, new) in RENAMED_FLAGS {
        if options.has(old) {
            out(format_args!(
                "Option --{old} is deprecated and will be removed in a future version. Use --{new} instead.\n"
            ));
        }
    }
    Ok(())
}

fn properties(options: &Options) -> Result<Properties, Stop> {
    let file = options
        .value("command-config")?
        .or(options.value("consumer-config")?);
    let file = match file {
        Some(path) => connect::load(path)?,
        None => Properties::new(),
    };
    let mut properties = file.clone();
    connect::add_pairs(&mut properties, &options.values("consumer-property"))?;
    connect::add_pairs(&mut properties, &options.values("command-property"))?;
    let mut groups: Vec<&str> = [options.value("group")?]
        .into_iter()
        .chain([&file, &properties].map(|from| from.get("group.id").map(String::as_str)))
        .flatten()
        .collect();
    groups.sort_unstable();
    groups.dedup();
    if groups.len() > 1 {
        let listed: Vec<String> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(Stop::Usage(format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via '--consumer-config') do not match. Detected group ids: {}",
            listed.join(", ")
        )));
    }
    let group = groups.first().copied().unwrap_or("console-share-consumer");
    let group = group.to_owned();
    properties.insert("group.id".into(), group);
    let servers = options.value("bootstrap-server")?.unwrap_or_default();
    properties.insert("bootstrap.servers".into(), servers.into());
    let id = properties.entry("client.id".into());
    id.or_insert_with(|| "console-share-consumer".into());
    properties.insert("share.acknowledgement.mode".into(), "explicit".into());
    Ok(properties)
}

/// How to handle each record, and when to stop.
struct Plan {
    ack_type: Acknowledge,
    rejects_errors: bool,
    messages_max: Option<u64>,
    /// The maximum time without a record.
    timeout: Option<Duration>,
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    check(&options)?;
    let properties = properties(&options)?;
    let class = options.value("formatter")?.unwrap_or_default();
    let formatter = formatter_properties(&options)
        .and_then(|properties| Formatter::new(class, &properties))
        .map_err(Stop::Usage)?;
    let number = |flag| Ok::<_, Stop>(options.number::<i64>(flag)?.and_then(|n| n.try_into().ok()));
    let plan = Plan {
        ack_type: match (options.has("reject"), options.has("release")) {
            (true, _) => Acknowledge::Reject,
            (_, true) => Acknowledge::Release,
            _ => Acknowledge::Accept,
        },
        rejects_errors: options.has("reject-message-on-error"),
        messages_max: number("max-messages")?,
        timeout: number("timeout-ms")?.map(Duration::from_millis),
    };
    let config_error = |error: Error| {
        let error = output::with_exception(&error);
        let message = format_args!("Unknown error when running consumer: {error}");
        output::log("ERROR", message, LOGGER);
        Stop::Status(1)
    };
    let config = ShareConfig::new(&properties).map_err(config_error)?;
    let client = ClientConfig::new(&properties).map_err(config_error)?;
    let client = Client::new(client, connect::seed()).with_error_listener(connect::warn);
    let topic = Str::copy(options.value("topic")?.unwrap_or_default());
    let status = milena_client::run(async {
        let mut consumer = ShareConsumer::new(client, config, vec![topic]);
        consume(&mut consumer, &formatter, &plan).await
    });
    if options.has("enable-systest-events") {
        out("shutdown_complete\n");
    }
    Ok(status)
}

async fn consume(consumer: &mut ShareConsumer, formatter: &Formatter, plan: &Plan) -> i32 {
    let mut events = Events::new();
    let mut count = 0;
    let stop_reason = loop {
        if plan.messages_max.is_some_and(|max| count >= max) {
            break StopReason::LimitReached;
        }
        let batch = match next(consumer, plan, &mut events).await {
            Ok(batch) => batch,
            Err(stop_reason) => break stop_reason,
        };
        if let Err(stop_reason) = print(consumer, formatter, plan, &batch, &mut count) {
            break stop_reason;
        }
    };
    let mut unreadable = None;
    let status = match stop_reason {
        StopReason::LimitReached => 0,
        StopReason::Signal(number) => 128 + number,
        StopReason::OutputClosed => {
            output::err("Unable to write to standard out, closing consumer.\n");
            0
        }
        StopReason::Failed(reason) => {
            let message = "Error processing message, terminating consumer process: ";
            output::log("ERROR", message, LOGGER);
            output::err(format_args!("{reason}\n"));
            0
        }
        StopReason::Unreadable(reason) => {
            unreadable = Some(reason);
            1
        }
    };
    if let Err(error) = consumer.close(CLOSE_TIMEOUT).await {
        output::log("WARN", format_args!("leaving the group: {error}"), LOGGER);
    }
    output::err(format_args!("Processed a total of {count} messages\n"));
    if let Some(reason) = unreadable {
        output::log("ERROR", "Unknown error when running consumer: ", LOGGER);
        output::err(format_args!("{reason}\n"));
    }
    status
}

/// Waits for records.
async fn next(
    consumer: &mut ShareConsumer,
    plan: &Plan,
    events: &mut Events,
) -> Result<Vec<Delivery>, StopReason> {
    let deadline = plan.timeout.map(|timeout| Instant::now() + timeout);
    loop {
        if let Some(stop_reason) = events.pending().await {
            return Err(stop_reason);
        }
        // Poll briefly, so that a signal is handled promptly.
        let polled = consumer.poll(Duration::from_millis(100)).await;
        let batch = polled.map_err(|error| StopReason::Failed(output::with_exception(&error)))?;
        if !batch.is_empty() {
            return Ok(batch);
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let waited = plan.timeout.unwrap_or_default().as_millis();
            return Err(StopReason::Failed(format!(
                "org.apache.kafka.common.errors.TimeoutException: no message was received for {waited} ms"
            )));
        }
    }
}

/// Prints records, and acknowledges them once they are written.
fn print(
    consumer: &mut ShareConsumer,
    formatter: &Formatter,
    plan: &Plan,
    batch: &[Delivery],
    count: &mut u64,
) -> Result<(), StopReason> {
    let remaining = plan
        .messages_max
        .map_or(usize::MAX, |max| (max - *count) as usize);
    let mut text = Vec::new();
    let mut acknowledgements = Vec::new();
    let mut unreadable = None;
    for delivery in batch.iter().take(remaining) {
        *count += 1;
        match formatter.write(&delivery.record, &mut text) {
            Ok(()) => acknowledgements.push((delivery, plan.ack_type)),
            Err(reason) if plan.rejects_errors => {
                let message =
                    format_args!("Error processing message, rejecting this message: {reason}");
                output::log("ERROR", message, LOGGER);
                acknowledgements.push((delivery, Acknowledge::Reject));
            }
            Err(reason) => {
                unreadable = Some(reason);
                break;
            }
        }
    }
    flush(&mut text).map_err(|_| StopReason::OutputClosed)?;
    for (delivery, ack_type) in acknowledgements {
        consumer.acknowledge(delivery, ack_type);
    }
    unreadable.map_or(Ok(()), |reason| Err(StopReason::Unreadable(reason)))
}
