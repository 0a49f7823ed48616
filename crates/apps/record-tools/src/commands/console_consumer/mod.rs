//! `kafka-console-consumer`: prints the records of topics.

pub mod flags;
mod idle;

use std::collections::BTreeMap;
use std::time::Duration;

use milena_cli::filter::NameFilter;
use milena_cli::options::Options;
use milena_cli::output::{self, Stop};
use milena_cli::{connect, schemas};
use milena_client::consumer::{ConsumerConfig, ConsumerRecord, Subscription};
use milena_client::{Consumer, Error};
use milena_protocol::Str;
use milena_registry::resolver::Resolver;
use tokio::time::Instant;

use crate::shared::consuming::{self, Events, Limits, StopReason, flush};
use crate::shared::formatter::Formatter;
use idle::{IdleNotice, Invocation};

const LOGGER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
/// Output is flushed at this size, or when no more records are available.
const OUTPUT_BYTES: usize = 64 * 1024;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

struct Command {
    properties: connect::Properties,
    printer: Printer,
    subscription: Subscription,
    limits: Limits,
    config: ConsumerConfig,
    invocation: Invocation,
    prints_events: bool,
}

impl Command {
    fn parse(options: &Options) -> Result<Command, Stop> {
        let properties = flags::consumer_properties(options, connect::seed().next_u64())?;
        let printer = Printer {
            formatter: consuming::formatter(options)?,
            resolver: schemas::resolver(options, &properties)?,
            skip_errors: options.has("skip-message-on-error"),
        };
        let subscription = subscription(options)?;
        let limits = Limits::from_options(options)?;
        let config = ConsumerConfig::new(&properties).map_err(config_error)?;
        let invocation = Invocation::new(options, &config);
        Ok(Command {
            properties,
            printer,
            subscription,
            limits,
            config,
            invocation,
            prints_events: options.has("enable-systest-events"),
        })
    }
}

fn config_error(error: Error) -> Stop {
    consuming::config_error(&error, LOGGER)
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args).map_err(Stop::Usage)?;
    flags::check(&options)?;
    let Command {
        properties,
        printer,
        subscription,
        limits,
        config,
        invocation,
        prints_events,
    } = Command::parse(&options)?;
    let client = connect::client(&properties).map_err(config_error)?;
    let status = milena_client::run(async {
        let events = Events::new();
        let idle = IdleNotice::start(invocation, &properties).await;
        let consumer = Consumer::new(client, config, subscription).map_err(config_error)?;
        Ok::<i32, Stop>(consume(consumer, printer, &limits, Waiting { events, idle }).await)
    })?;
    if prints_events {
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

/// What is checked while no record arrives.
struct Waiting {
    events: Events,
    idle: Option<IdleNotice>,
}

async fn consume(
    mut consumer: Consumer,
    mut printer: Printer,
    limits: &Limits,
    mut waiting: Waiting,
) -> i32 {
    let mut count = 0;
    let mut out = Vec::new();
    let stop_reason = loop {
        if limits.messages.is_some_and(|max| count >= max) {
            break StopReason::LimitReached;
        }
        if !consumer.has_buffered() && flush(&mut out).is_err() {
            break StopReason::OutputClosed;
        }
        match consume_record(&mut consumer, &mut printer, limits, &mut waiting, &mut out).await {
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
    stop_reason.finish(count, consumer.close(), LOGGER).await
}

struct Printer {
    formatter: Formatter,
    resolver: Option<Resolver>,
    skip_errors: bool,
}

impl Printer {
    async fn write(&mut self, mut record: ConsumerRecord, out: &mut Vec<u8>) -> Result<(), String> {
        // A key that cannot be decoded is printed as it is, because small numbers also start with a zero byte.
        if let Some(resolver) = &mut self.resolver
            && let Some(schema) = milena_search::decode(resolver, &mut record).await
            && let Some(reason) = schema.failure
        {
            return Err(format!(
                "Cannot decode offset {} of {}-{}: {reason}",
                record.offset, record.topic, record.partition
            ));
        }
        self.formatter.write(&record, out)
    }
}

/// Reads and formats one record.
async fn consume_record(
    consumer: &mut Consumer,
    printer: &mut Printer,
    limits: &Limits,
    waiting: &mut Waiting,
    out: &mut Vec<u8>,
) -> Result<(), StopReason> {
    let deadline = limits.timeout.map(|timeout| Instant::now() + timeout);
    loop {
        if let Some(stop_reason) = waiting.events.pending().await {
            return Err(stop_reason);
        }
        // Poll briefly, so that a signal is handled promptly.
        let poll_deadline = Instant::now() + Duration::from_millis(100);
        let until = deadline.map_or(poll_deadline, |deadline| deadline.min(poll_deadline));
        let failed = |error: Error| StopReason::Failed(output::with_exception(&error));
        if let Some(record) = consumer.next(until).await.map_err(failed)? {
            waiting.idle = None;
            return match printer.write(record, out).await {
                Ok(()) => Ok(()),
                Err(reason) if printer.skip_errors => {
                    let message =
                        format_args!("Error processing message, skipping this message: {reason}");
                    output::log("ERROR", message, LOGGER);
                    Ok(())
                }
                Err(reason) => Err(StopReason::Unreadable(reason)),
            };
        }
        limits.check_deadline(deadline)?;
        if let Some(idle) = &mut waiting.idle
            && idle.poll(consumer).await
        {
            waiting.idle = None;
        }
    }
}
