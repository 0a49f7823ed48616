//! A consumer's properties.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_config::OffsetReset;
use milena_protocol::Str;

use super::assignor::Assignor;
use crate::config::{Properties, invalid};
use crate::{Error, now_millis};

/// `auto.offset.reset`: where to begin if the group has committed no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    Earliest,
    Latest,
    /// The first record that is not older than this many milliseconds, or else the end.
    Since(i64),
    /// No reset: a missing offset is an error.
    None,
}

impl Reset {
    /// The timestamp to ask for in ListOffsets.
    pub fn timestamp(self) -> Option<i64> {
        match self {
            Reset::Earliest => Some(-2),
            Reset::Latest => Some(-1),
            Reset::Since(ms) => Some(now_millis().saturating_sub(ms).max(0)),
            Reset::None => None,
        }
    }
}

/// `group.protocol`, which determines where the assignment is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The group's leader computes the assignment.
    Classic,
    /// The coordinator computes the assignment (KIP-848).
    Consumer,
}

/// A consumer's configuration; each field is one of Kafka's keys.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    pub protocol: Protocol,
    /// `group.remote.assignor`; the coordinator chooses if it is not set.
    pub remote_assignor: Option<Str>,
    pub group_id: Option<Str>,
    pub instance_id: Option<Str>,
    pub reset: Reset,
    pub auto_commit: bool,
    pub auto_commit_interval: Duration,
    pub read_committed: bool,
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub poll_interval_max: Duration,
    /// `max.poll.records`.
    pub poll_records_max: usize,
    pub fetch_bytes_min: i32,
    pub fetch_bytes_max: i32,
    pub fetch_wait_max: Duration,
    pub partition_bytes_max: i32,
    pub check_crcs: bool,
    pub auto_create_topics: bool,
    pub exclude_internal_topics: bool,
    pub assignors: Vec<Assignor>,
    /// The contents of a compressed record that needs more memory are left out. No key sets this.
    pub record_bytes_max: usize,
}

impl ConsumerConfig {
    /// Reads the properties, using Kafka's defaults.
    pub fn new(properties: &BTreeMap<String, String>) -> Result<ConsumerConfig, Error> {
        let read = Properties(properties);
        let protocol = protocol(&read)?;
        let int = i64::from(i32::MAX);
        let text = |key: &str| read.text(key).filter(|t| !t.is_empty()).map(Str::copy);
        let levels = ["read_uncommitted", "read_committed"];
        let isolation = read.choice("isolation.level", levels[0], &levels)?;
        Ok(ConsumerConfig {
            protocol,
            remote_assignor: text("group.remote.assignor"),
            group_id: text("group.id"),
            instance_id: text("group.instance.id"),
            reset: reset(&read)?,
            auto_commit: read.flag("enable.auto.commit", true)?,
            auto_commit_interval: read.millis("auto.commit.interval.ms", 5_000)?,
            read_committed: isolation == "read_committed",
            session_timeout: read.millis("session.timeout.ms", 45_000)?,
            heartbeat_interval: read.millis("heartbeat.interval.ms", 3_000)?,
            poll_interval_max: read.millis("max.poll.interval.ms", 300_000)?,
            poll_records_max: read.long("max.poll.records", 500, 1, int)? as usize,
            fetch_bytes_min: read.long("fetch.min.bytes", 1, 0, int)? as i32,
            fetch_bytes_max: read.long("fetch.max.bytes", 52_428_800, 0, int)? as i32,
            fetch_wait_max: read.millis("fetch.max.wait.ms", 500)?,
            partition_bytes_max: read.long("max.partition.fetch.bytes", 1_048_576, 0, int)? as i32,
            check_crcs: read.flag("check.crcs", true)?,
            auto_create_topics: read.flag("allow.auto.create.topics", true)?,
            exclude_internal_topics: read.flag("exclude.internal.topics", true)?,
            assignors: assignors(&read)?,
            record_bytes_max: usize::MAX,
        })
    }
}

/// As in Kafka, a key that only the other protocol has is an error.
fn protocol(read: &Properties) -> Result<Protocol, Error> {
    let key = "group.protocol";
    let name = read.text(key).unwrap_or("classic").to_ascii_uppercase();
    let (protocol, forbidden): (_, &[&str]) = match name.as_str() {
        "CLASSIC" => (Protocol::Classic, &["group.remote.assignor"]),
        "CONSUMER" => (
            Protocol::Consumer,
            &[
                "partition.assignment.strategy",
                "heartbeat.interval.ms",
                "session.timeout.ms",
            ],
        ),
        _ => {
            let reason = "String must be one of (case insensitive): CONSUMER, CLASSIC";
            return Err(invalid(key, read.text(key).unwrap_or_default(), reason));
        }
    };
    match forbidden.iter().find(|key| read.text(key).is_some()) {
        Some(key) => Err(Error::Config(format!(
            "{key} cannot be set when group.protocol={name}"
        ))),
        None => Ok(protocol),
    }
}

fn reset(read: &Properties) -> Result<Reset, Error> {
    let text = read.text("auto.offset.reset").unwrap_or("latest");
    let since = |text: &str| {
        let ms = OffsetReset::by_duration(text)?.as_millis();
        Some(Reset::Since(ms.try_into().unwrap_or(i64::MAX)))
    };
    match text.to_ascii_lowercase().as_str() {
        "earliest" => Ok(Reset::Earliest),
        "latest" => Ok(Reset::Latest),
        "none" => Ok(Reset::None),
        other => since(other).ok_or_else(|| {
            let reason = format!(
                "Invalid value `{text}` for configuration auto.offset.reset. The value must be either 'earliest', 'latest', 'none' or of the format 'by_duration:<PnDTnHnMn.nS.>'."
            );
            invalid("auto.offset.reset", text, &reason)
        }),
    }
}

fn assignors(read: &Properties) -> Result<Vec<Assignor>, Error> {
    let key = "partition.assignment.strategy";
    let Some(text) = read.text(key) else {
        return Ok(vec![Assignor::Range, Assignor::CooperativeSticky]);
    };
    let names = text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let known = |name: &str| {
        let reason = "only Kafka's built-in assignors are supported";
        Assignor::from_name(name).ok_or_else(|| invalid(key, name, reason))
    };
    let assignors = names.map(known).collect::<Result<Vec<_>, _>>()?;
    if assignors.is_empty() {
        Err(invalid(key, text, "at least one assignor is needed"))
    } else {
        Ok(assignors)
    }
}
