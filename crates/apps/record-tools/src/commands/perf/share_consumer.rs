//! `kafka-share-consumer-perf-test`: reads records with one or more members of a share group and measures the
//! throughput.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use milena_cli::connect::{self, Properties};
use milena_cli::options::{
    BOOTSTRAP_SERVER, Deferred, HELP, Options, Spec, VERSION, switch, value,
};
use milena_cli::output::{self, Stop, date, out};
use milena_client::share::ShareConfig;
use milena_client::{Metric, ShareConsumer, now_millis};
use milena_protocol::Str;

use super::consuming::{self, DATE_FORMAT, Totals};
use super::to_stop;

/// The timeout for a member to leave its group on close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

pub const SPEC: Spec = Spec {
    about: "Measures share consumer throughput.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        value("topic", "topic", "REQUIRED: read this topic."),
        value("group", "gid", "Read as members of this share group. A new group starts at the latest offset unless its \
         share.auto.offset.reset is earliest.").with_default("perf-share-consumer"),
        value("fetch-size", "size", "Fetch at most this many bytes in one response.").with_default("1048576"),
        value("command-property", "prop1=val1", "Set a property of the consumers, key=value; may be repeated. It overrides the file."),
        value("socket-buffer-size", "size", "Ignored: the operating system chooses the size of the socket's buffer.").with_default("2097152"),
        value("consumer.config", "config file", "Deprecated: use --command-config."),
        value("command-config", "config file", "Read the consumers' properties from this file."),
        switch("print-metrics", "Print the consumers' metrics at the end."),
        switch("show-detailed-stats", "Print a line for each reporting interval."),
        value("timeout", "milliseconds", "Exit if no record arrives for this many milliseconds.").optional().with_default("10000"),
        value("messages", "count", "Deprecated: use --num-records."),
        value("num-records", "count", "REQUIRED: read this number of records."),
        value("reporting-interval", "interval_ms", "Print a line after each interval of this many milliseconds.").with_default("5000"),
        value("date-format", "date format", "Print times in this format, with the letters y, M, d, H, m, s and S of Java's SimpleDateFormat.").with_default(DATE_FORMAT),
        switch("hide-header", "Omit the header line."),
        value("threads", "count", "Read with this number of members.").with_default("1"),
        switch("show-consumer-stats", "Print a line for each member at the end."),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    output::help_or_version(options)?;
    options
        .require(&["topic", "bootstrap-server"])
        .map_err(Stop::Usage)?;
    if options.count_of(&["messages", "num-records"]) != 1 {
        let text = "Exactly one of the following arguments is required: [messages], [num-records]";
        return Err(Stop::Usage(text.into()));
    }
    options
        .exclude("consumer.config", &["command-config"])
        .map_err(Stop::Usage)?;
    consuming::warn_deprecated(options);
    consuming::check_interval(options)
}

/// The options and progress shared by all members.
struct Plan {
    records: u64,
    timeout: Duration,
    interval: Duration,
    detailed: bool,
    date_format: String,
    topic: Str,
    threads: Deferred<Option<usize>>,
    prints_header: bool,
    prints_metrics: bool,
    prints_members: bool,
    /// The number of records read by all members.
    consumed: AtomicU64,
}

impl Plan {
    fn from_options(options: &Options) -> Result<Plan, Stop> {
        let records = options
            .number::<u64>("messages")?
            .or(options.number("num-records")?);
        Ok(Plan {
            records: records.unwrap_or_default(),
            timeout: Duration::from_millis(options.number("timeout")?.unwrap_or(10_000)),
            interval: Duration::from_millis(options.number("reporting-interval")?.unwrap_or(5_000)),
            detailed: options.has("show-detailed-stats"),
            date_format: options.value("date-format")?.unwrap_or(DATE_FORMAT).into(),
            topic: Str::copy(options.value("topic")?.unwrap_or_default()),
            threads: options.number("threads"),
            prints_header: !options.has("hide-header"),
            prints_metrics: options.has("print-metrics"),
            prints_members: options.has("show-consumer-stats"),
            consumed: AtomicU64::new(0),
        })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    check(&options)?;
    let properties =
        consuming::properties(&options, "fetch.max.bytes", "perf-share-consumer-client")?;
    let plan = Plan::from_options(&options)?;
    date(&plan.date_format, 0)?;
    if plan.prints_header {
        out(
            "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms\n",
        );
    }
    let threads = plan.threads.clone()?.unwrap_or(1).max(1);
    let id = &properties["client.id"];
    let ids: Vec<String> = match threads {
        1 => vec![id.clone()],
        _ => (1..=threads).map(|index| format!("{id}-{index}")).collect(),
    };
    let started_ms = now_millis();
    let results = std::thread::scope(|scope| {
        let member = |(index, id): (usize, &String)| {
            let mut properties = properties.clone();
            properties.insert("client.id".into(), id.clone());
            let plan = &plan;
            scope.spawn(move || milena_client::run(measure(&properties, plan, index + 1)))
        };
        let members: Vec<_> = ids.iter().enumerate().map(member).collect();
        let results = members.into_iter().map(|member| member.join());
        let results = results.map(|result| result.expect("a member does not panic"));
        results.collect::<Result<Vec<_>, Stop>>()
    })?;
    let ended_ms = now_millis();
    let line = |totals: &Totals| line(&plan.date_format, (started_ms, ended_ms), totals, totals);
    if plan.prints_members {
        for (index, ((totals, _), id)) in results.iter().zip(&ids).enumerate() {
            let index = index + 1;
            let line = line(totals)?;
            out(format_args!(
                "Share consumer {index} having client id {id} consumption metrics- {line}\n"
            ));
        }
    }
    let total = Totals {
        records: results.iter().map(|(totals, _)| totals.records).sum(),
        bytes: results.iter().map(|(totals, _)| totals.bytes).sum(),
    };
    if total.records < plan.records {
        consuming::warn_timed_out(plan.timeout);
    }
    out(line(&total)? + "\n");
    if plan.prints_metrics {
        for ((_, metrics), id) in results.iter().zip(&ids) {
            output::print_metrics(metrics, id);
        }
    }
    Ok(0)
}

/// Runs one member.
async fn measure(
    properties: &Properties,
    plan: &Plan,
    index: usize,
) -> Result<(Totals, Vec<Metric>), Stop> {
    let config = ShareConfig::new(properties).map_err(to_stop)?;
    let client = connect::client(properties).map_err(to_stop)?;
    let mut consumer = ShareConsumer::new(client, config, vec![plan.topic.clone()]);
    let mut total = Totals::default();
    let mut window = Totals::default();
    let mut last_record = Instant::now();
    let mut last_line_at = Instant::now();
    let mut last_line_ms = now_millis();
    while plan.consumed.load(Ordering::Relaxed) < plan.records
        && last_record.elapsed() <= plan.timeout
    {
        let polled = consumer.poll(Duration::from_millis(100)).await;
        let records = polled.map_err(to_stop)?;
        if records.is_empty() {
            continue;
        }
        last_record = Instant::now();
        plan.consumed
            .fetch_add(records.len() as u64, Ordering::Relaxed);
        for delivery in &records {
            total.add(&delivery.record);
            window.add(&delivery.record);
        }
        if last_line_at.elapsed() < plan.interval {
            continue;
        }
        last_line_at = Instant::now();
        let now_ms = now_millis();
        if plan.detailed {
            let line = line(&plan.date_format, (last_line_ms, now_ms), &total, &window)?;
            out(format_args!("{line} for share consumer {index}\n"));
        }
        window = Totals::default();
        last_line_ms = now_ms;
    }
    consumer.commit().await.map_err(to_stop)?;
    let metrics = consumer.metrics();
    consumer.close(CLOSE_TIMEOUT).await.map_err(to_stop)?;
    Ok((total, metrics))
}

/// A line with the totals and the rates of one interval.
fn line(
    format: &str,
    (from, to): (i64, i64),
    total: &Totals,
    window: &Totals,
) -> Result<String, String> {
    let ms = to - from;
    let seconds = ms.max(1) as f64 / 1000.0;
    Ok(format!(
        "{}, {}, {:.4}, {:.4}, {:.4}, {}, {ms}",
        date(format, from)?,
        date(format, to)?,
        total.mb(),
        window.mb() / seconds,
        window.records as f64 / seconds,
        total.records,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_matches_kafkas_format() {
        let totals = Totals {
            records: 273,
            bytes: 35_442,
        };
        let times = (1_795_405_213_995, 1_795_405_219_570);
        assert_eq!(
            line(DATE_FORMAT, times, &totals, &totals).unwrap(),
            "2026-11-23 03:40:13:995, 2026-11-23 03:40:19:570, 0.0338, 0.0061, 48.9686, 273, 5575"
        );
    }
}
