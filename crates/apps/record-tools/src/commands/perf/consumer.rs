//! `kafka-consumer-perf-test`: reads records and measures the throughput.

use std::time::{Duration, Instant};

use milena_cli::connect::{self, Properties};
use milena_cli::filter::NameFilter;
use milena_cli::options::{BOOTSTRAP_SERVER, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, date, out};
use milena_client::consumer::{ConsumerConfig, Subscription};
use milena_client::{Consumer, Metric};
use milena_protocol::Str;

use super::consuming::{self, DATE_FORMAT, Totals};
use super::to_stop;

pub const SPEC: Spec = Spec {
    about: "Measures consumer throughput.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        value("topic", "topic", "Read this topic."),
        value(
            "include",
            "Java regex (String)",
            "Read the topics whose names match this regular expression.",
        ),
        value("group", "gid", "Read as a member of this consumer group. By default, a group id is generated."),
        value(
            "fetch-size",
            "size",
            "Fetch at most this many bytes of a partition in one response.",
        )
        .with_default("1048576"),
        value(
            "command-property",
            "prop1=val1",
            "Set a property of the consumer, key=value; may be repeated. It overrides the file.",
        ),
        switch(
            "from-latest",
            "If the group has no committed offset, start at the latest offset instead of the earliest.",
        ),
        value(
            "socket-buffer-size",
            "size",
            "Ignored: the operating system chooses the size of the socket's buffer.",
        )
        .with_default("2097152"),
        value(
            "consumer.config",
            "config file",
            "Deprecated: use --command-config.",
        ),
        value(
            "command-config",
            "config file",
            "Read the consumer's properties from this file.",
        ),
        switch("print-metrics", "Print the consumer's metrics at the end."),
        switch("show-detailed-stats", "Print a line for each reporting interval."),
        value("timeout", "milliseconds", "Exit if no record arrives for this many milliseconds.")
            .optional()
            .with_default("10000"),
        value("messages", "count", "Deprecated: use --num-records."),
        value(
            "num-records",
            "count",
            "REQUIRED: read this number of records.",
        ),
        value(
            "reporting-interval",
            "interval_ms",
            "Print a line after each interval of this many milliseconds.",
        )
        .with_default("5000"),
        value(
            "date-format",
            "date format",
            "Print times in this format, with the letters y, M, d, H, m, s and S of Java's SimpleDateFormat.",
        )
        .with_default(DATE_FORMAT),
        switch("hide-header", "Omit the header line."),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    options
        .require(&["bootstrap-server"])
        .map_err(Stop::Usage)?;
    for (first, other) in [("topic", "include"), ("num-records", "messages")] {
        if options.count_of(&[first, other]) != 1 {
            let text =
                format!("Exactly one of the following arguments is required: [{first}], [{other}]");
            return Err(Stop::Usage(text));
        }
    }
    options
        .exclude("command-config", &["consumer.config"])
        .map_err(Stop::Usage)?;
    consuming::check_interval(options)
}

fn properties(options: &Options) -> Result<Properties, Stop> {
    let mut properties =
        consuming::properties(options, "max.partition.fetch.bytes", "perf-consumer-client")?;
    if !options.has("group") {
        let group = format!("perf-consumer-{}", connect::seed().below(100_000));
        properties.insert("group.id".into(), group);
    }
    let reset = if options.has("from-latest") {
        "latest"
    } else {
        "earliest"
    };
    properties.insert("auto.offset.reset".into(), reset.into());
    Ok(properties)
}

fn subscription(options: &Options) -> Result<Subscription, Stop> {
    Ok(match options.value("topic")? {
        Some(topic) => Subscription::Topics(vec![Str::copy(topic)]),
        None => {
            let filter = NameFilter::new(options.value("include")?.unwrap_or_default())?;
            Subscription::Pattern(Box::new(move |name| filter.matches(name)))
        }
    })
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    check(&options)?;
    let properties = properties(&options)?;
    let id = properties["client.id"].clone();
    let config = ConsumerConfig::new(&properties).map_err(to_stop)?;
    let client = connect::client(&properties).map_err(to_stop)?;
    let subscription = subscription(&options)?;
    let plan = Plan::from_options(&options)?;
    consuming::warn_deprecated(&options);
    if plan.prints_header {
        out(header(plan.detailed));
    }
    milena_client::run(async move {
        let consumer = Consumer::new(client, config, subscription).map_err(to_stop)?;
        let metrics = measure(consumer, &plan).await?;
        if plan.prints_metrics {
            output::print_metrics(&metrics, &id);
        }
        Ok::<(), Stop>(())
    })?;
    Ok(0)
}

fn header(detailed: bool) -> String {
    let first = if detailed {
        "time, threadId"
    } else {
        "start.time, end.time"
    };
    format!(
        "{first}, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec\n"
    )
}

struct Plan {
    records: u64,
    timeout: Duration,
    interval: Duration,
    detailed: bool,
    prints_header: bool,
    prints_metrics: bool,
    date_format: String,
}

impl Plan {
    fn from_options(options: &Options) -> Result<Plan, Stop> {
        let records = options
            .number::<u64>("num-records")?
            .or(options.number("messages")?);
        let date_format = options.value("date-format")?.unwrap_or(DATE_FORMAT);
        date(date_format, 0)?;
        Ok(Plan {
            records: records.unwrap_or_default(),
            timeout: Duration::from_millis(options.number("timeout")?.unwrap_or(10_000)),
            interval: Duration::from_millis(options.number("reporting-interval")?.unwrap_or(5_000)),
            detailed: options.has("show-detailed-stats"),
            prints_header: !options.has("hide-header"),
            prints_metrics: options.has("print-metrics"),
            date_format: date_format.to_owned(),
        })
    }
}

async fn measure(mut consumer: Consumer, plan: &Plan) -> Result<Vec<Metric>, Stop> {
    let start = Instant::now();
    let started_ms = milena_client::now_millis();
    let mut total = Totals::default();
    let mut window = Totals::default();
    let mut join_time: Option<Duration> = None;
    let mut last_record = start;
    let mut window_start = start;
    let mut join_reported = Duration::ZERO;
    while total.records < plan.records {
        if last_record.elapsed() > plan.timeout {
            consuming::warn_timed_out(plan.timeout);
            break;
        }
        let polled = consumer.poll(Duration::from_millis(100), usize::MAX).await;
        let records = polled.map_err(to_stop)?;
        let now = Instant::now();
        if join_time.is_none() && !consumer.assignment().is_empty() {
            join_time = Some(now - start);
        }
        if !records.is_empty() {
            last_record = now;
        }
        for record in records {
            total.add(&record);
            window.add(&record);
            if now - window_start < plan.interval {
                continue;
            }
            let join = join_time.unwrap_or_default() - join_reported;
            join_reported += join;
            if plan.detailed {
                let time = date(&plan.date_format, milena_client::now_millis())?;
                let prefix = format!("{time}, 0");
                out(progress(&prefix, total, window, now - window_start, join));
            }
            window = Totals::default();
            window_start = now;
        }
    }
    let elapsed = start.elapsed();
    if !plan.detailed {
        let times = [started_ms, milena_client::now_millis()].map(|ms| date(&plan.date_format, ms));
        let [from, to] = times;
        let prefix = format!("{}, {}", from?, to?);
        let join_time = join_time.unwrap_or_default();
        out(progress(&prefix, total, total, elapsed, join_time));
    }
    let metrics = consumer.metrics();
    consumer.close().await.map_err(to_stop)?;
    Ok(metrics)
}

/// A line with totals and rates. `joining` is the part of `elapsed` that the consumer waited for its partitions.
fn progress(
    prefix: &str,
    total: Totals,
    window: Totals,
    elapsed: Duration,
    joining: Duration,
) -> String {
    let fetching = elapsed.saturating_sub(joining);
    let rate = |amount: f64, time: Duration| match time.as_millis() {
        0 => 0.0,
        ms => amount * 1000.0 / ms as f64,
    };
    let count = window.records as f64;
    format!(
        "{prefix}, {:.4}, {:.4}, {}, {:.4}, {}, {}, {:.4}, {:.4}\n",
        total.mb(),
        rate(window.mb(), elapsed),
        total.records,
        rate(count, elapsed),
        joining.as_millis(),
        fetching.as_millis(),
        rate(window.mb(), fetching),
        rate(count, fetching),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_match_kafkas_format() {
        let sum = Totals {
            records: 250,
            bytes: 35_022,
        };
        let elapsed = Duration::from_millis(3633);
        let joining = Duration::from_millis(3582);
        assert_eq!(
            progress("a, b", sum, sum, elapsed, joining),
            "a, b, 0.0334, 0.0092, 250, 68.8137, 3582, 51, 0.6549, 4901.9608\n"
        );
        assert_eq!(
            date(DATE_FORMAT, 1_795_402_847_029).unwrap(),
            "2026-11-23 03:00:47:029"
        );
        assert!(date("EEE", 0).is_err());
    }
}
