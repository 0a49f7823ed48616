//! `kafka-producer-perf-test`: sends records and measures throughput and latency.

use std::time::{Duration, Instant};

use milena_base::Uuid;
use milena_cli::output::{self, Stop, out};
use milena_cli::subcommands::{Command, Parsed, Tool, flag};
use milena_cli::{connect, flat};
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Error, Metric, Producer};
use milena_protocol::Str;

use super::records::Records;
use super::stats::Stats;
use super::to_stop;
use crate::shared::failed_records::FailedRecords;

pub const TOOL: Tool = Tool {
    name: "kafka-producer-perf-test",
    about: "Measures producer throughput and latency.",
    globals: &[],
    commands: &[Command {
        name: "run",
        help: "Measures producer throughput and latency.",
        args: &[
            flag(
                "bootstrap-server",
                "Connect to these brokers, host:port[,host:port…]; this overrides the property bootstrap.servers.",
            ),
            flag("topic", "Write to this topic.").required(),
            flag("num-records", "Send this number of records.").required(),
            flag(
                "payload-delimiter",
                "Separate the payloads in --payload-file at this text; \\n by default.",
            ),
            flag(
                "throughput",
                "Send at most this many records per second; -1 sets no limit.",
            )
            .required(),
            flag("producer-props", "Deprecated: use --command-property."),
            flag(
                "command-property",
                "Set properties of the producer, key=value …; they override the file.",
            ),
            flag("producer.config", "Deprecated: use --command-config."),
            flag(
                "command-config",
                "Read the producer's properties from this file.",
            ),
            flag("print-metrics", "Print the producer's metrics at the end.").switch(),
            flag(
                "transactional-id",
                "Send the records in transactions with this transactional id; this overrides the property transactional.id.",
            ),
            flag(
                "transaction-duration-ms",
                "Send the records in transactions, and commit each after this many milliseconds; 3000 by default. \
                 If no transactional id is set, one is generated.",
            ),
            flag(
                "warmup-records",
                "Print a second summary that excludes this number of warmup records.",
            ),
            flag(
                "reporting-interval",
                "Print a line after each interval of this many milliseconds; 5000 by default.",
            ),
            flag(
                "record-key-range",
                "With --key-distribution range or random, use keys from 0 up to this number (exclusive).",
            ),
            flag(
                "key-distribution",
                "The distribution of record keys: none (the default), range (sequential) or random.",
            ),
            flag(
                "random-seed",
                "The seed for random keys and payloads; 0 by default. The same seed produces the same records.",
            ),
            flag("record-size", "Send records of this many random letters.")
                .required()
                .one_of(1),
            flag(
                "payload-file",
                "Send payloads chosen at random from this text file.",
            )
            .required()
            .one_of(1),
            flag(
                "payload-monotonic",
                "Send the numbers 0, 1, 2 … as payloads.",
            )
            .switch()
            .required()
            .one_of(1),
        ],
    }],
};

pub fn main(args: Vec<String>) -> i32 {
    flat::finish(run(&args))
}

/// The options of a run.
struct Plan {
    topic: Str,
    records: u64,
    warmup: u64,
    /// Records per second.
    throughput: Option<f64>,
    interval: Duration,
    /// The duration of each transaction.
    transaction: Duration,
    content: Records,
    prints_metrics: bool,
}

impl Plan {
    fn from_args(parsed: &Parsed) -> Result<Plan, Stop> {
        let invalid = |text: &str| Err(flat::usage_error(&TOOL, text));
        let number = |name| flat::number::<i64>(&TOOL, parsed, name);
        let records = number("num-records")?.unwrap_or_default();
        let warmup = number("warmup-records")?.unwrap_or_default();
        let interval = number("reporting-interval")?.unwrap_or(5000);
        if records <= 0 {
            return invalid("--num-records should be greater than zero.");
        }
        if warmup >= records {
            return invalid(
                "The value for --warmup-records must be strictly fewer than the number of records in the test, --num-records.",
            );
        }
        if interval <= 0 {
            return invalid("--reporting-interval should be greater than zero.");
        }
        let sources = [
            "bootstrap-server",
            "command-property",
            "producer-props",
            "producer.config",
            "command-config",
        ];
        if !sources.iter().any(|source| parsed.has(source)) {
            return invalid(
                "At least one of --bootstrap-server, --command-property, --producer-props, --producer.config or --command-config must be specified.",
            );
        }
        if parsed.has("command-property") && parsed.has("producer-props") {
            return invalid(
                "--command-property and --producer-props cannot be specified together.",
            );
        }
        let pairs = ["command-property", "producer-props"].map(|flag| parsed.values(flag));
        if let Some(key) = pairs.iter().flatten().find(|pair| !pair.contains('=')) {
            return Err(Stop::Message(format!("Invalid property: {key}")));
        }
        let duration_ms = number("transaction-duration-ms")?;
        if duration_ms.is_some_and(|ms| ms <= 0) {
            return invalid("--transaction-duration-ms should be greater than zero.");
        }
        let throughput = flat::number::<f64>(&TOOL, parsed, "throughput")?;
        Ok(Plan {
            topic: Str::copy(parsed.value("topic").unwrap_or_default()),
            records: records as u64,
            warmup: warmup.max(0) as u64,
            throughput: throughput.filter(|rate| *rate > 0.0),
            interval: Duration::from_millis(interval as u64),
            transaction: Duration::from_millis(duration_ms.unwrap_or(3000) as u64),
            content: Records::from_args(parsed)?,
            prints_metrics: parsed.has("print-metrics"),
        })
    }
}

fn run(args: &[String]) -> Result<(), Stop> {
    let parsed = flat::parse(&TOOL, args, &["command-property", "producer-props"])?;
    warn_deprecated(&parsed);
    let plan = Plan::from_args(&parsed)?;
    let properties = properties(&parsed)?;
    let id = properties["client.id"].clone();
    let config = ProducerConfig::new(&properties).map_err(to_stop)?;
    let client = connect::client(&properties).map_err(to_stop)?;
    milena_client::run(async move {
        let producer = Producer::new(client, config).with_receipts();
        let prints_metrics = plan.prints_metrics;
        let (metrics, failed) = measure(producer, plan).await?;
        if prints_metrics {
            output::print_metrics(&metrics, &id);
        }
        failed.result()
    })
}

fn warn_deprecated(parsed: &Parsed) {
    for (old, new) in [
        ("producer-props", "command-property"),
        ("producer.config", "command-config"),
    ] {
        if parsed.has(old) {
            out(format_args!(
                "Option --{old} has been deprecated and will be removed in a future version. Use --{new} instead.\n"
            ));
        }
    }
}

fn properties(parsed: &Parsed) -> Result<connect::Properties, Stop> {
    let mut properties = flat::properties(
        parsed,
        &["command-config", "producer.config"],
        &["command-property", "producer-props"],
    )?;
    properties
        .entry("client.id".into())
        .or_insert("perf-producer-client".into());
    set_transactional_id(parsed, &mut properties);
    Ok(properties)
}

/// Any of three flags switches transactions on.
fn set_transactional_id(parsed: &Parsed, properties: &mut connect::Properties) {
    let key = "transactional.id".to_owned();
    if let Some(id) = parsed.value("transactional-id") {
        properties.insert(key, id.into());
    } else if parsed.has("transaction-duration-ms") {
        let random_id = || Uuid::random(&mut connect::seed());
        let id = properties.entry(key);
        id.or_insert_with(|| format!("performance-producer-{}", random_id()));
    }
}

/// The statistics for both summaries.
struct Measurements {
    total: Stats,
    steady: Option<Stats>,
    start: Instant,
    failed: FailedRecords,
}

impl Measurements {
    fn record_failure(&mut self, error: &Error) {
        let reason = output::with_exception(error);
        if self.failed.add(&reason) {
            output::err(format_args!("{reason}\n"));
        }
    }

    /// Counts the records that were acknowledged since the last call. A record's tag is its send time, in microseconds
    /// since the start, and whether it comes after the warm-up.
    fn collect_results(&mut self, producer: &mut Producer) {
        let now = Instant::now();
        for written in producer.take_written() {
            for (tag, sizes) in written.records {
                let sent_at = self.start + Duration::from_micros(tag >> 1);
                let latency = now.duration_since(sent_at);
                let bytes = sizes.value.unwrap_or(0) as u64;
                let lines = [
                    self.total.record(latency, bytes, now),
                    match &mut self.steady {
                        Some(steady) if tag & 1 == 1 => steady.record(latency, bytes, now),
                        _ => None,
                    },
                ];
                lines.into_iter().flatten().for_each(out);
            }
        }
        for failed in producer.take_failed() {
            self.record_failure(&failed.error);
        }
    }
}

/// The producer's metrics, and the records that failed.
async fn measure(
    mut producer: Producer,
    mut plan: Plan,
) -> Result<(Vec<Metric>, FailedRecords), Stop> {
    let transactional = producer.is_transactional();
    if transactional {
        producer.init_transactions().await.map_err(to_stop)?;
    }
    let start = Instant::now();
    let mut transaction_start = start;
    let mut measurements = Measurements {
        total: Stats::new(plan.records, plan.interval, false, start),
        steady: None,
        start,
        failed: FailedRecords::default(),
    };
    if plan.warmup > 0 {
        out(format_args!(
            "Warmup first {} records. Steady state results will print after the complete test summary.\n",
            plan.warmup
        ));
    }
    for index in 0..plan.records {
        if transactional && !producer.is_in_transaction() {
            producer.begin_transaction().map_err(to_stop)?;
            transaction_start = Instant::now();
        }
        if plan.warmup > 0 && index == plan.warmup {
            let remaining = plan.records - plan.warmup;
            measurements.total.silence();
            measurements.steady = Some(Stats::new(remaining, plan.interval, true, Instant::now()));
        }
        throttle(&mut producer, &mut measurements, &plan, index).await?;
        let (key, value) = plan.content.next(index);
        let sent_at = start.elapsed().as_micros() as u64;
        let record = Record {
            topic: plan.topic.clone(),
            key,
            value: Some(value),
            tag: sent_at << 1 | u64::from(measurements.steady.is_some()),
            ..Record::default()
        };
        match producer.append(record).await {
            Err(Error::Config(text)) => return Err(Stop::Message(text)),
            Err(error) => measurements.record_failure(&error),
            Ok(()) => {}
        }
        if index % 64 == 0 {
            producer.poll().await.map_err(to_stop)?;
            measurements.collect_results(&mut producer);
        }
        if transactional && transaction_start.elapsed() >= plan.transaction {
            producer.commit_transaction().await.map_err(to_stop)?;
        }
    }
    while !producer.is_idle() {
        let deadline = tokio::time::Instant::now() + Duration::from_millis(100);
        producer.step(true, deadline).await.map_err(to_stop)?;
        measurements.collect_results(&mut producer);
    }
    if producer.is_in_transaction() {
        producer.commit_transaction().await.map_err(to_stop)?;
    }
    // A commit also waits for acknowledgements.
    measurements.collect_results(&mut producer);
    print_summary(&mut measurements);
    Ok((producer.metrics(), measurements.failed))
}

fn print_summary(measurements: &mut Measurements) {
    let now = Instant::now();
    out(measurements.total.summary(now));
    if let Some(steady) = &mut measurements.steady {
        out(steady.summary(now));
    }
}

/// Waits until `--throughput` allows record number `index`. Batches are sent meanwhile.
async fn throttle(
    producer: &mut Producer,
    measurements: &mut Measurements,
    plan: &Plan,
    index: u64,
) -> Result<(), Stop> {
    let Some(rate) = plan.throughput else {
        return Ok(());
    };
    let due = tokio::time::Instant::from_std(
        measurements.start + Duration::from_secs_f64(index as f64 / rate),
    );
    while tokio::time::Instant::now() < due {
        if producer.is_idle() {
            tokio::time::sleep_until(due).await;
        } else {
            producer.step(false, due).await.map_err(to_stop)?;
        }
        measurements.collect_results(producer);
    }
    Ok(())
}
