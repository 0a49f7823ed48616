//! `kafka-console-consumer`: prints the records of topics.

pub(crate) mod flags;

use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::consumer::{ConsumerConfig, ConsumerRecord, Subscription};
use milena_client::{Client, ClientConfig, Consumer, Error};
use milena_protocol::Str;
use milena_registry::resolver::Resolver;
use tokio::time::Instant;

use crate::shared::consuming::{Events, StopReason, flush};
use crate::shared::filter::NameFilter;
use crate::shared::formatter::{Formatter, formatter_properties};
use crate::shared::options::Options;
use crate::shared::output::{self, Stop};
use crate::shared::{connect, schemas};

const LOGGER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
/// Output is flushed at this size, or when no more records are available.
const OUTPUT_BYTES: usize = 64 * 1024;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

/// The conditions under which the tool exits.
struct Limits {
    messages: Option<u64>,
    /// The maximum time without a record.
    timeout: Option<Duration>,
    skip_errors: bool,
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args).map_err(Stop::Usage)?;
    flags::check(&options)?;
    let mut seed = connect::seed();
    let properties = flags::consumer_properties(&options, seed.next_u64())?;
    let class = options.value("formatter")?.unwrap_or_default();
    let formatter = formatter_properties(&options)
        .and_then(|properties| Formatter::new(class, &properties))
        .map_err(Stop::Usage)?;
    let resolver = schemas::resolver(&options, &properties)?;
    let subscription = subscription(&options)?;
    let max: Option<i64> = options.number("max-messages")?;
    let timeout: Option<i64> = options.number("timeout-ms")?;
    let limits = Limits {
        messages: max.and_then(|max| u64::try_from(max).ok()),
        timeout: timeout
            .and_then(|ms| u64::try_from(ms).ok())
            .map(Duration::from_millis),
        skip_errors: options.has("skip-message-on-error"),
    };
    let config_error = |error: Error| {
        let error = output::with_exception(&error);
        output::log(
            "ERROR",
            format_args!("Unknown error when running consumer: {error}"),
            LOGGER,
        );
        Stop::Status(1)
    };
    let config = ConsumerConfig::new(&properties).map_err(config_error)?;
    let client = ClientConfig::new(&properties).map_err(config_error)?;
    let client = Client::new(client, seed).with_error_listener(connect::warn);
    let printer = Printer {
        formatter,
        resolver,
    };
    let status = milena_client::run(async {
        let consumer = Consumer::new(client, config, subscription).map_err(config_error)?;
        Ok::<i32, Stop>(consume(consumer, printer, &limits).await)
    })?;
    if options.has("enable-systest-events") {
        output::out("shutdown_complete\n");
    }
    Ok(status)
}

fn subscription(options: &Options) -> Result<Subscription, Stop> {
    let Some(topic) = options.value("topic")? else {
        let filter = NameFilter::new(options.value("include")?.unwrap_or_default())?;
        return Ok(Subscription::Pattern(Box::new(move |name| {
            filter.matches(name)
        })));
    };
    let topic = Str::copy(topic);
    match options.number("partition")? {
        Some(partition) => {
            let start = flags::start(options)?;
            let positions = BTreeMap::from([((topic, partition), start)]);
            Ok(Subscription::Partitions(positions))
        }
        None => Ok(Subscription::Topics(vec![topic])),
    }
}

async fn consume(mut consumer: Consumer, mut printer: Printer, limits: &Limits) -> i32 {
    let mut events = Events::new();
    let mut count = 0;
    let mut out = Vec::new();
    let stop_reason = loop {
        if limits.messages.is_some_and(|max| count >= max) {
            break StopReason::LimitReached;
        }
        if !consumer.has_buffered() && flush(&mut out).is_err() {
            break StopReason::OutputClosed;
        }
        match consume_record(&mut consumer, &mut printer, limits, &mut events, &mut out).await {
            Ok(()) => count += 1,
            Err(stop_reason) => {
                count += u64::from(matches!(stop_reason, StopReason::Unreadable(_)));
                break stop_reason;
            }
        }
        if out.len() >= OUTPUT_BYTES && flush(&mut out).is_err() {
            break StopReason::OutputClosed;
        }
    };
    let stop_reason = if flush(&mut out).is_err() {
        StopReason::OutputClosed
    } else {
        stop_reason
    };
    let mut unreadable = None;
    let status = match stop_reason {
        StopReason::LimitReached => 0,
        StopReason::Signal(number) => 128 + number,
        StopReason::OutputClosed => {
            output::err(format_args!(
                "Unable to write to standard out, closing consumer.\n"
            ));
            0
        }
        StopReason::Failed(reason) => {
            output::log(
                "ERROR",
                "Error processing message, terminating consumer process: ",
                LOGGER,
            );
            output::err(format_args!("{reason}\n"));
            0
        }
        StopReason::Unreadable(reason) => {
            unreadable = Some(reason);
            1
        }
    };
    if let Err(error) = consumer.close().await {
        output::log("WARN", format_args!("leaving the group: {error}"), LOGGER);
    }
    output::err(format_args!("Processed a total of {count} messages\n"));
    if let Some(reason) = unreadable {
        output::log("ERROR", "Unknown error when running consumer: ", LOGGER);
        output::err(format_args!("{reason}\n"));
    }
    status
}

struct Printer {
    formatter: Formatter,
    resolver: Option<Resolver>,
}

impl Printer {
    async fn write(&mut self, mut record: ConsumerRecord, out: &mut Vec<u8>) -> Result<(), String> {
        if let Some(resolver) = &mut self.resolver {
            schemas::decode(resolver, &mut record).await?;
        }
        self.formatter.write(&record, out)
    }
}

/// Reads and formats one record.
async fn consume_record(
    consumer: &mut Consumer,
    printer: &mut Printer,
    limits: &Limits,
    events: &mut Events,
    out: &mut Vec<u8>,
) -> Result<(), StopReason> {
    let deadline = limits.timeout.map(|timeout| Instant::now() + timeout);
    loop {
        if let Some(stop_reason) = events.pending().await {
            return Err(stop_reason);
        }
        // Poll briefly, so that a signal is handled promptly.
        let poll_deadline = Instant::now() + Duration::from_millis(100);
        let until = deadline.map_or(poll_deadline, |deadline| deadline.min(poll_deadline));
        let failed = |error: Error| StopReason::Failed(output::with_exception(&error));
        if let Some(record) = consumer.next(until).await.map_err(failed)? {
            return match printer.write(record, out).await {
                Ok(()) => Ok(()),
                Err(reason) if limits.skip_errors => {
                    let message =
                        format_args!("Error processing message, skipping this message: {reason}");
                    output::log("ERROR", message, LOGGER);
                    Ok(())
                }
                Err(reason) => Err(StopReason::Unreadable(reason)),
            };
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let waited = limits.timeout.unwrap_or_default().as_millis();
            return Err(StopReason::Failed(format!(
                "org.apache.kafka.common.errors.TimeoutException: no message was received for {waited} ms"
            )));
        }
    }
}
