//! What the performance tests of consumers and share consumers have in common.

use std::time::Duration;

use milena_cli::connect::{self, Properties};
use milena_cli::options::Options;
use milena_cli::output::{Stop, out};
use milena_client::consumer::ConsumerRecord;

pub const DATE_FORMAT: &str = "yyyy-MM-dd HH:mm:ss:SSS";

pub fn check_interval(options: &Options) -> Result<(), Stop> {
    if options.number::<i64>("reporting-interval")?.unwrap_or(1) <= 0 {
        let text = "Reporting interval must be greater than 0.";
        return Err(Stop::Message(text.into()));
    }
    Ok(())
}

pub fn warn_deprecated(options: &Options) {
    if options.has("messages") {
        out("Warning: --messages is deprecated. Use --num-records instead.\n");
    }
    if options.has("consumer.config") {
        out("Warning: --consumer.config is deprecated. Use --command-config instead.\n");
    }
}

pub fn warn_timed_out(timeout: Duration) {
    out(format_args!(
        "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use the --timeout option to increase the timeout.\n",
        timeout.as_millis()
    ));
}

/// The consumer's properties. `--fetch-size` sets `fetch_size_key`, and `client_id` is the default of `client.id`.
pub fn properties(
    options: &Options,
    fetch_size_key: &str,
    client_id: &str,
) -> Result<Properties, Stop> {
    let mut properties = connect::load_flag(options, &["command-config", "consumer.config"])?;
    connect::add_pairs(&mut properties, &options.values("command-property"))?;
    connect::set_servers(&mut properties, options)?;
    for (flag, key) in [("group", "group.id"), ("fetch-size", fetch_size_key)] {
        let value = options.value(flag)?.unwrap_or_default();
        properties.insert(key.into(), value.into());
    }
    properties.insert("check.crcs".into(), "false".into());
    let id = properties.entry("client.id".into());
    id.or_insert_with(|| client_id.into());
    Ok(properties)
}

/// Counts records, and the bytes of their keys and values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub records: u64,
    pub bytes: u64,
}

impl Totals {
    pub fn add(&mut self, record: &ConsumerRecord) {
        let sizes = [&record.key, &record.value].map(|field| field.as_ref().map_or(0, |f| f.len()));
        self.records += 1;
        self.bytes += sizes.iter().sum::<usize>() as u64;
    }

    pub fn mb(&self) -> f64 {
        self.bytes as f64 / (1024.0 * 1024.0)
    }
}
