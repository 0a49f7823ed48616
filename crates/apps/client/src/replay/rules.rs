//! The settings of the target that reject a copy or change its effect.

use std::ops::RangeInclusive;

use milena_records::{Codec, Compression, HEADER_BYTES};

use super::Defect;
use crate::configs::{self, Detail};
use crate::producer::{ProducerConfig, Record};
use crate::{Client, Error, Target, now_millis};

#[derive(Clone)]
pub struct Rules {
    pub is_compacted: bool,
    pub replaces_timestamps: bool,
    /// Retention deletes records with an earlier timestamp.
    pub retained_since: i64,
    accepted_timestamps: RangeInclusive<i64>,
    batch_bytes_max: usize,
    request_bytes_max: usize,
    /// A batch must fit as it is sent, and as the broker stores it.
    codecs: [Codec; 2],
}

impl Rules {
    pub async fn look_up(
        client: &mut Client,
        topic: &str,
        producer: &ProducerConfig,
    ) -> Result<Rules, Error> {
        let all =
            configs::describe(client, Target::Any, configs::TOPIC, topic, Detail::Value).await?;
        let text = |key: &str| {
            let config = all.iter().find(|config| config.name == key);
            config
                .and_then(|it| it.value.as_deref())
                .unwrap_or_default()
        };
        let limit = |key: &str| {
            text(key)
                .parse()
                .ok()
                .filter(|it| *it >= 0)
                .unwrap_or(i64::MAX)
        };

        let now = now_millis();
        // Before Kafka 3.6, one key limits both directions.
        let tolerance = |key| match limit(key) {
            i64::MAX => limit("message.timestamp.difference.max.ms"),
            set => set,
        };
        let earliest = now - tolerance("message.timestamp.before.max.ms");
        let latest = now.saturating_add(tolerance("message.timestamp.after.max.ms"));
        let stored =
            Compression::from_name(&text("compression.type").replace("uncompressed", "none"));
        let policy = text("cleanup.policy");
        Ok(Rules {
            is_compacted: policy.contains("compact"),
            replaces_timestamps: text("message.timestamp.type") == "LogAppendTime",
            retained_since: if policy.contains("delete") {
                now - limit("retention.ms")
            } else {
                i64::MIN
            },
            accepted_timestamps: earliest..=latest,
            batch_bytes_max: limit("max.message.bytes").min(limit("segment.bytes")) as usize,
            request_bytes_max: producer.request_bytes_max,
            codecs: [producer.codec, stored.map_or(producer.codec, Codec::from)],
        })
    }

    pub(super) fn rejection(&self, copy: &Record) -> Option<Defect> {
        let is_rejected =
            |timestamp| !self.replaces_timestamps && !self.accepted_timestamps.contains(&timestamp);
        if self.is_compacted && copy.key.is_none() {
            Some(Defect::NoKey)
        } else if copy.timestamp.is_some_and(is_rejected) {
            Some(Defect::RejectedTimestamp)
        } else {
            (!self.fits(copy)).then_some(Defect::TooLargeForTarget)
        }
    }

    /// The producer splits a batch that is too large, so a record only has to fit alone.
    fn fits(&self, copy: &Record) -> bool {
        let bytes = copy.bytes_max();
        // No codec doubles the size, so most records need not be compressed here.
        let is_small = 2 * (HEADER_BYTES + bytes) <= self.batch_bytes_max;
        let fits_with = |codec| {
            copy.batch_bytes(codec)
                .is_some_and(|it| it <= self.batch_bytes_max)
        };
        bytes <= self.request_bytes_max && (is_small || self.codecs.into_iter().all(fits_with))
    }
}
