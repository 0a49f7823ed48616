//! `milena jmx-rules`: what a node would make of a JMX exporter's file. It needs no running node.

use std::collections::BTreeSet;
use std::path::Path;

use milena_admin::doctor::pluralize;
use milena_cli::options::{Deferred, HELP, Options, Spec, value};
use milena_cli::output::{Stop, help_to_stdout, out};
use milena_jmx_exporter::{Config, Coverage, Mismatch};

const HAS_FINDINGS: i32 = 1;
const USAGE_ERROR: i32 = 2;

const SPEC: Spec = Spec {
    about: "Lists the rules of a JMX exporter's file that match none of Milena's MBeans, and the options that are not \
            supported. The exit status is 0 if nothing is listed, 1 otherwise, and 2 for an invalid command line or file.",
    flags: &[
        HELP,
        value("file", "path", "The exporter's file, in YAML or JSON."),
        value(
            "scrape",
            "path",
            "A page that the exporter has served for Apache Kafka. Also lists its metrics that Milena lacks.",
        ),
    ],
};

/// Runs `milena jmx-rules` and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    run(args).unwrap_or_else(|stop| stop.report(USAGE_ERROR))
}

struct Command<'a> {
    file: &'a str,
    scrape: Deferred<Option<&'a str>>,
}

impl<'a> Command<'a> {
    fn parse(options: &'a Options) -> Result<Command<'a>, String> {
        options.reject_operands()?;
        options.require(&["file"])?;
        let file = options.value("file")?.unwrap_or_default();
        let scrape = options.value("scrape");
        Ok(Command { file, scrape })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    help_to_stdout(&options)?;
    let Command { file, scrape } = Command::parse(&options)?;
    let text = Config::read_text(Path::new(file)).map_err(|error| error.to_string());
    let config = text.and_then(|text| Config::parse(&text));
    let config = config.map_err(|reason| format!("{file} cannot be used: {reason}."))?;
    let coverage = Coverage::of(&config);
    let scrape = scrape?;
    let missing = scrape.map(|path| missing_metrics(path, &coverage));
    let sections = [
        (
            "The address would not be served",
            Vec::from_iter(config.server.err()),
        ),
        ("Not supported", config.warnings),
        (
            "Rules that match no MBean",
            unused_rules(&coverage, Mismatch::NoMBean),
        ),
        (
            "Rules that match only excluded MBeans",
            unused_rules(&coverage, Mismatch::Excluded),
        ),
        (
            "Rules that match only what earlier rules match",
            unused_rules(&coverage, Mismatch::Shadowed),
        ),
        (
            "Metrics of the scrape that Milena lacks",
            missing.transpose()?.unwrap_or_default(),
        ),
    ];
    let mut status = 0;
    for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
        out(format_args!("{title}:\n  {}\n\n", lines.join("\n  ")));
        status = HAS_FINDINGS;
    }
    let used = coverage.rule_count - coverage.unused.len();
    out(format_args!(
        "{} an MBean.\n",
        pluralize(used, "rule matches", "rules match")
    ));
    if scrape.is_none() {
        out(
            "A general rule can match more in Apache Kafka. --scrape lists the metrics that would disappear.\n",
        );
    }
    Ok(status)
}

fn unused_rules(coverage: &Coverage, mismatch: Mismatch) -> Vec<String> {
    let rules = coverage
        .unused
        .iter()
        .filter(|rule| rule.mismatch == mismatch);
    rules
        .map(|rule| format!("rule {}: {}", rule.number, rule.pattern))
        .collect()
}

fn missing_metrics(path: &str, coverage: &Coverage) -> Result<Vec<String>, String> {
    let page = std::fs::read(path)
        .and_then(milena_config::file_text)
        .map_err(|error| format!("{path} cannot be read: {error}."))?;
    if !page.lines().any(|line| line.starts_with("# TYPE ")) {
        return Err(format!("{path} is not a page in Prometheus' text format."));
    }
    let series = page
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let names: BTreeSet<&str> = series
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect();
    let missing = names.into_iter().filter(|name| !coverage.has_metric(name));
    Ok(missing.map(str::to_owned).collect())
}
