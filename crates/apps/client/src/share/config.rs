//! A share consumer's properties.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::Str;

use crate::Error;
use crate::config::Properties;

/// Consumer keys that do not apply to share consumers. As in Kafka, they are rejected.
const UNSUPPORTED_KEYS: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "isolation.level",
    "partition.assignment.strategy",
    "interceptor.classes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "group.protocol",
    "group.remote.assignor",
];

/// A share consumer's configuration, with Kafka's keys.
#[derive(Clone, Debug)]
pub struct ShareConfig {
    pub group_id: Str,
    /// Whether each record must be acknowledged explicitly. Otherwise, each poll accepts the records of the previous
    /// one.
    pub is_explicit: bool,
    /// Whether `poll_records_max` is a strict limit, even if whole batches would be faster.
    pub is_strict: bool,
    pub poll_records_max: i32,
    pub fetch_bytes_min: i32,
    pub fetch_bytes_max: i32,
    pub fetch_wait_max: Duration,
    pub check_crcs: bool,
    pub auto_create_topics: bool,
}

impl ShareConfig {
    /// Reads the properties, using Kafka's defaults.
    pub fn new(properties: &BTreeMap<String, String>) -> Result<ShareConfig, Error> {
        let read = Properties(properties);
        if let Some(key) = UNSUPPORTED_KEYS.iter().find(|key| read.text(key).is_some()) {
            let reason = format!("{key} cannot be set when using a share group.");
            return Err(Error::Config(reason));
        }
        let group = read.text("group.id").filter(|id| !id.is_empty());
        let group = group.ok_or_else(|| Error::Config("A share consumer needs a group.id".into()));
        let int = i64::from(i32::MAX);
        let modes = ["implicit", "explicit"];
        let acquire = ["batch_optimized", "record_limit"];
        Ok(ShareConfig {
            group_id: Str::copy(group?),
            is_explicit: read.choice("share.acknowledgement.mode", modes[0], &modes)? == modes[1],
            is_strict: read.choice("share.acquire.mode", acquire[0], &acquire)? == acquire[1],
            poll_records_max: read.long("max.poll.records", 500, 1, int)? as i32,
            fetch_bytes_min: read.long("fetch.min.bytes", 1, 0, int)? as i32,
            fetch_bytes_max: read.long("fetch.max.bytes", 52_428_800, 0, int)? as i32,
            fetch_wait_max: read.millis("fetch.max.wait.ms", 500)?,
            check_crcs: read.flag("check.crcs", true)?,
            auto_create_topics: read.flag("allow.auto.create.topics", true)?,
        })
    }
}
