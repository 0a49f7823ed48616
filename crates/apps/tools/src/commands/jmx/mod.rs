//! `kafka-jmx`: prints a node's metrics under Kafka's MBean names. It does not use JMX: the values come from the node's
//! `metrics.listener`.

mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use milena_cli::options::{COMMAND_CONFIG, Flag, HELP, Options, Spec, VERSION, switch, value};
use milena_cli::output::{self, Stop, date, err, out};
use milena_client::now_millis;
use milena_metrics::BeanQuery;
use tokio::time::sleep;

use source::Source;

/// The timeout for reaching the node and, with `--wait`, for all requested MBeans to appear.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);

const SSL: Flag = value(
    "jmx-ssl-enable",
    "ssl-enable",
    "If true, connect with TLS. Put the ssl.* properties in the --command-config file.",
);

pub const SPEC: Spec = Spec {
    about: "Prints a node's metrics under Kafka's MBean names.",
    flags: &[
        HELP,
        VERSION,
        value(
            "object-name",
            "name",
            "An MBean name, or a pattern with * and ?; may be repeated. By default, all MBeans are printed.",
        ),
        value("attributes", "name", "Only these attributes, separated by commas."),
        value(
            "reporting-interval",
            "ms",
            "The reporting interval in milliseconds; -1 prints once.",
        )
        .with_default("2000"),
        value("one-time", "one-time", "Print once.").optional().with_default("false"),
        value(
            "date-format",
            "format",
            "Print times in this format, with the letters y, M, d, H, m, s and S of Java's SimpleDateFormat.",
        ),
        value(
            "jmx-url",
            "service-url",
            "The node's metrics.listener: host:port, http://host:port, or a JMX URL (only its host and port are \
             used).",
        )
        .with_default(source::DEFAULT),
        value(
            "report-format",
            "report-format",
            "original, properties, csv or tsv.",
        )
        .with_default("original"),
        value(
            "jmx-auth-prop",
            "jmx-auth-prop",
            "The credentials as username=password, if metrics.password is set.",
        ),
        SSL.with_default("false"),
        COMMAND_CONFIG,
        switch("wait", "Wait until all MBeans given by --object-name exist."),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, milena_client::run(run(&args)))
}

/// Values by MBean and attribute, as `name:attribute`.
type Sample = BTreeMap<String, String>;

/// The requested MBeans and the output format.
struct JmxQuery {
    names: Vec<String>,
    queries: Vec<BeanQuery>,
    attributes: Option<BTreeSet<String>>,
    format: String,
    date_format: Option<String>,
}

/// When samples are taken.
struct Schedule {
    /// Whether the first sample waits for all requested MBeans.
    should_wait: bool,
    /// `None` for a single sample.
    interval: Option<Duration>,
}

impl Schedule {
    fn from_options(options: &Options) -> Result<Schedule, String> {
        let interval_ms: i64 = options.number("reporting-interval")?.unwrap_or(2000);
        let interval = u64::try_from(interval_ms).ok().map(Duration::from_millis);
        Ok(Schedule {
            should_wait: options.has("wait"),
            interval: interval.filter(|_| !options.has("one-time")),
        })
    }
}

async fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    output::help_or_version(&options)?;
    let jmx_query = JmxQuery::from_options(&options)?;
    let source = Source::from_options(&options, &jmx_query.names)?;
    let schedule = Schedule::from_options(&options)?;
    err(format_args!(
        "Trying to connect to JMX url: {}\n",
        source.name
    ));
    let mut sample = first_sample(&source, &jmx_query, schedule.should_wait).await?;
    let keys: Vec<String> = sample.keys().cloned().collect();
    if jmx_query.format == "original" {
        let titles = ["time"].into_iter().chain(keys.iter().map(String::as_str));
        let titles: Vec<String> = titles.map(|key| format!("\"{key}\"")).collect();
        out(format_args!("{}\n", titles.join(",")));
    }
    loop {
        let started_at = Instant::now();
        // As in Kafka, nothing is printed while an attribute from the first sample is missing.
        if sample.len() == keys.len() {
            jmx_query.print(&sample)?;
        }
        let Some(interval) = schedule.interval else {
            return Ok(0);
        };
        sleep(interval.saturating_sub(started_at.elapsed())).await;
        sample =
            jmx_query.select_attributes(source.fetch().await.map_err(|failure| failure.reason)?);
        sample.retain(|key, _| keys.binary_search(key).is_ok());
    }
}

async fn first_sample(
    source: &Source,
    jmx_query: &JmxQuery,
    should_wait: bool,
) -> Result<Sample, Stop> {
    let started_at = Instant::now();
    loop {
        let timed_out = started_at.elapsed() >= TIMEOUT;
        match source.fetch().await {
            Ok(sample) => {
                let missing = jmx_query.missing(&sample);
                if !should_wait || missing.is_empty() {
                    let sample = jmx_query.select_attributes(sample);
                    let no_match = format!(
                        "No matched attributes for the queried objects [{}].",
                        jmx_query.names.join(", ")
                    );
                    return if sample.is_empty() {
                        Err(no_match.into())
                    } else {
                        Ok(sample)
                    };
                }
                if timed_out {
                    return Err(Stop::Message(format!(
                        "Could not find all requested object names after {} ms. Missing {}",
                        TIMEOUT.as_millis(),
                        missing.join(",")
                    )));
                }
            }
            Err(failure) if failure.is_final => return Err(failure.reason.into()),
            Err(failure) if timed_out => {
                return Err(Stop::Message(format!(
                    "Could not connect to JMX url {} after {} ms. {}",
                    source.name,
                    TIMEOUT.as_millis(),
                    failure.reason
                )));
            }
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
}

impl JmxQuery {
    fn from_options(options: &Options) -> Result<JmxQuery, Stop> {
        let names = options.values("object-name");
        let names: Vec<String> = if names.is_empty() {
            vec!["*:*".into()]
        } else {
            names.into_iter().map(str::to_owned).collect()
        };
        let parse = |name: &String| {
            let invalid =
                || format!("{name} is not a valid MBean name: expected domain:key=value,key=value");
            BeanQuery::parse(name).ok_or_else(invalid)
        };
        let queries = names.iter().map(parse).collect::<Result<_, String>>()?;
        let attributes = options.value("attributes")?.map(|list| {
            let names = list.split(',').filter(|name| !name.is_empty());
            names.map(str::to_owned).collect()
        });
        let date_format = options.value("date-format")?.map(str::to_owned);
        if let Some(format) = &date_format {
            date(format, 0)?;
        }
        let format = options.value("report-format")?.unwrap_or_default();
        Ok(JmxQuery {
            names,
            queries,
            attributes,
            format: format.to_lowercase(),
            date_format,
        })
    }

    /// The MBeans that were requested by exact name but do not exist.
    fn missing(&self, sample: &Sample) -> Vec<String> {
        let exists = |query: &BeanQuery| {
            let mut beans = sample.keys().filter_map(|key| key.rsplit_once(':'));
            query.is_pattern() || beans.any(|(bean, _)| query.matches(bean))
        };
        let requested = self.names.iter().zip(&self.queries);
        let missing = requested.filter(|(_, query)| !exists(query));
        missing.map(|(name, _)| name.clone()).collect()
    }

    fn select_attributes(&self, mut sample: Sample) -> Sample {
        if let Some(attributes) = &self.attributes {
            sample.retain(|key, _| {
                let attribute = key.rsplit(':').next().unwrap_or_default();
                attributes.contains(attribute)
            });
        }
        sample
    }

    fn print(&self, sample: &Sample) -> Result<(), Stop> {
        let now = now_millis();
        let time = match &self.date_format {
            Some(format) => date(format, now)?,
            None => now.to_string(),
        };
        let rows = [("time", time.as_str())].into_iter();
        let rows = rows.chain(
            sample
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_str())),
        );
        let lines = |line: fn((&str, &str)) -> String| rows.clone().map(line).collect::<String>();
        out(match self.format.as_str() {
            "properties" => lines(|(key, value)| format!("{key}={value}\n")),
            "csv" => lines(|(key, value)| format!("{key},\"{value}\"\n")),
            "tsv" => lines(|(key, value)| format!("{key}\t{value}\n")),
            _ => {
                let values: Vec<&str> = rows.map(|(_, value)| value).collect();
                values.join(",") + "\n"
            }
        });
        Ok(())
    }
}
