//! `kafka-console-share-consumer`: reads a topic as a member of a share group and prints its records.

use std::time::Duration;

use milena_cli::connect::{self, Properties};
use milena_cli::options::{
    BOOTSTRAP_SERVER, Deferred, HELP, Options, Spec, VERSION, switch, value,
};
use milena_cli::output::{self, Stop, out};
use milena_client::ShareConsumer;
use milena_client::share::{Acknowledge, Delivery, ShareConfig};
use milena_protocol::Str;
use tokio::time::Instant;

use crate::shared::consuming::{self, Events, Limits, StopReason, flush};
use crate::shared::formatter::{DEFAULT_FORMATTER, FORMATTER_HELP, Formatter};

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
    consuming::check_renamed_flags(options, "consumer-config")
}

fn properties(options: &Options) -> Result<Properties, Stop> {
    let mut properties = consuming::properties(options, "consumer-config")?;
    let group = properties.entry("group.id".into());
    group.or_insert_with(|| "console-share-consumer".into());
    connect::set_servers(&mut properties, options)?;
    let id = properties.entry("client.id".into());
    id.or_insert_with(|| "console-share-consumer".into());
    properties.insert("share.acknowledgement.mode".into(), "explicit".into());
    Ok(properties)
}

/// What to read, how to handle each record, and when to stop.
struct Plan {
    ack_type: Acknowledge,
    rejects_errors: bool,
    limits: Limits,
    topic: Deferred<Str>,
    prints_events: bool,
}

impl Plan {
    fn from_options(options: &Options) -> Result<Plan, Stop> {
        let topic = options.value("topic").map(Option::unwrap_or_default);
        Ok(Plan {
            ack_type: match (options.has("reject"), options.has("release")) {
                (true, _) => Acknowledge::Reject,
                (_, true) => Acknowledge::Release,
                _ => Acknowledge::Accept,
            },
            rejects_errors: options.has("reject-message-on-error"),
            limits: Limits::from_options(options)?,
            topic: topic.map(Str::copy),
            prints_events: options.has("enable-systest-events"),
        })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    check(&options)?;
    let properties = properties(&options)?;
    let formatter = consuming::formatter(&options)?;
    let plan = Plan::from_options(&options)?;
    let config_error = |error| consuming::config_error(&error, LOGGER);
    let config = ShareConfig::new(&properties).map_err(config_error)?;
    let client = connect::client(&properties).map_err(config_error)?;
    let topic = plan.topic.clone()?;
    let status = milena_client::run(async {
        let mut consumer = ShareConsumer::new(client, config, vec![topic]);
        consume(&mut consumer, &formatter, &plan).await
    });
    if plan.prints_events {
        out("shutdown_complete\n");
    }
    Ok(status)
}

async fn consume(consumer: &mut ShareConsumer, formatter: &Formatter, plan: &Plan) -> i32 {
    let mut events = Events::new();
    let mut count = 0;
    let stop_reason = loop {
        if plan.limits.messages.is_some_and(|max| count >= max) {
            break StopReason::LimitReached;
        }
        let batch = match next(consumer, &plan.limits, &mut events).await {
            Ok(batch) => batch,
            Err(stop_reason) => break stop_reason,
        };
        if let Err(stop_reason) = print(consumer, formatter, plan, &batch, &mut count) {
            break stop_reason;
        }
    };
    let close = consumer.close(CLOSE_TIMEOUT);
    stop_reason.finish(count, close, LOGGER).await
}

/// Waits for records.
async fn next(
    consumer: &mut ShareConsumer,
    limits: &Limits,
    events: &mut Events,
) -> Result<Vec<Delivery>, StopReason> {
    let deadline = limits.timeout.map(|timeout| Instant::now() + timeout);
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
        limits.check_deadline(deadline)?;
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
        .limits
        .messages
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
