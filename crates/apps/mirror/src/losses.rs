//! Finds the partitions in which the target has lost records. A log that was lost or restored empty starts at its former
//! end, as if retention had deleted everything, and the mirror continues there. So the target's settings have to
//! explain why it lacks what the source still has.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;

use milena_client::{Client, Target, now_millis};
use milena_config::RETENTION_ON_FULL;
use milena_protocol::describe_log_dirs_request::DescribableLogDirTopic;
use milena_protocol::{DescribeLogDirsRequest, TopicPartition};
use tokio::time::sleep;

use crate::configs::{self, CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS, TopicConfigs};
use crate::groups::Group;
use crate::replicator::{Progress, State, StopReason};
use crate::session::Session;
use crate::source_records::first_committed;
use crate::{Error, Report};

const KEYS: [&str; 4] = [
    CLEANUP_POLICY,
    RETENTION_BYTES,
    RETENTION_MS,
    RETENTION_ON_FULL,
];
/// The clock of a target's broker may be this far ahead, and expire records that much earlier.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

/// A limit of the target's retention, if it deletes anything.
fn limit(configs: &TopicConfigs, key: &str) -> Option<i64> {
    let deletes = configs::has_policy(&configs.get(CLEANUP_POLICY)?.text, "delete");
    configs
        .get(key)?
        .text
        .trim()
        .parse()
        .ok()
        .filter(|limit| deletes && *limit >= 0)
}

fn deletes_if_full(configs: &TopicConfigs) -> bool {
    let value = configs.get(RETENTION_ON_FULL);
    value.is_some_and(|it| it.text.eq_ignore_ascii_case("true"))
}

/// With equal limits, either cluster can be the first to delete a record, because their segments differ.
fn keeps_less(target: &TopicConfigs, source: &TopicConfigs) -> bool {
    let is_lower =
        |key| limit(target, key).unwrap_or(i64::MAX) < limit(source, key).unwrap_or(i64::MAX);
    deletes_if_full(target) || is_lower(RETENTION_MS) || is_lower(RETENTION_BYTES)
}

/// The offsets that only the source still has.
type Missing = BTreeMap<TopicPartition, Range<i64>>;

fn missing_offsets<'a>(partitions: impl Iterator<Item = &'a Progress>) -> Missing {
    let missing = partitions
        .filter_map(|it| Some(((it.topic.clone(), it.partition), it.deleted_in_target()?)));
    missing.collect()
}

/// Why the target lacks offsets that the source still has.
enum Cause {
    /// They have no committed record that the source's retention keeps.
    Ordinary,
    ShorterRetention,
    Loss(StopReason),
}

impl Cause {
    fn warning(&self, (topic, index): &TopicPartition) -> Option<String> {
        match self {
            Cause::Ordinary => None,
            Cause::ShorterRetention => Some(format!(
                "{topic}: the target has deleted records that the source still has, because its retention is shorter"
            )),
            Cause::Loss(reason) => Some(format!("{topic}-{index}: {reason}")),
        }
    }
}

impl Session<'_> {
    /// Shows these partitions as stopped. It sends no request unless the target starts after the source.
    pub(crate) async fn find_lost_records(&mut self, report: &mut Report) -> Result<(), Error> {
        let mut causes = self
            .find_causes(&missing_offsets(report.partitions.iter()))
            .await?;
        let mut warnings = BTreeSet::new();
        for partition in &mut report.partitions {
            let key = (partition.topic.clone(), partition.partition);
            match causes.remove(&key) {
                Some(Cause::Loss(reason)) => partition.state = State::Stopped(reason),
                Some(cause) => warnings.extend(cause.warning(&key)),
                None => {}
            }
        }
        report.warnings.extend(warnings);
        Ok(())
    }

    /// Warns while the target lacks records. A partition is checked once for each log start offset in the target.
    pub(crate) async fn watch_losses(mut self) -> Infallible {
        let shared = self.shared;
        let mut checked = BTreeMap::<TopicPartition, (i64, Cause)>::new();
        loop {
            sleep(shared.config.sync_interval).await;
            let mut missing = shared.driver.read(|it| missing_offsets(it.progress()));
            checked.retain(|key, (end, _)| missing.get(key).is_some_and(|it| it.end == *end));
            missing.retain(|key, _| !checked.contains_key(key));
            let causes = self.find_causes(&missing).await.inspect_err(|error| {
                shared.warn(format!("cannot check the target for lost records: {error}"));
            });
            for (key, cause) in causes.unwrap_or_default() {
                let end = missing[&key].end;
                checked.insert(key, (end, cause));
            }
            let warnings = checked
                .iter()
                .filter_map(|(key, (_, cause))| cause.warning(key));
            warnings.for_each(|warning| shared.warn(warning));
        }
    }

    /// Describes a group that has yet to read records which the target has deleted.
    pub(crate) async fn find_lost_position(
        &mut self,
        groups: &[Group],
    ) -> Result<Option<String>, Error> {
        for (key, missing) in self.shared.driver.read(|it| missing_offsets(it.progress())) {
            let commits = groups
                .iter()
                .filter_map(|it| Some((it.commits.get(&key)?.offset, &it.id)));
            let start = missing.end;
            if let Some((offset, group)) = commits.min().filter(|(offset, _)| *offset < start)
                && first_committed(&mut self.source, &key, offset..start, None)
                    .await?
                    .is_some()
            {
                let (topic, index) = key;
                return Ok(Some(format!(
                    "group {group} has not read the records of {topic}-{index} below offset {start}, which only the \
                     source still has. Let it read them there, or exclude it with --groups"
                )));
            }
        }
        Ok(None)
    }

    async fn find_causes(
        &mut self,
        missing: &Missing,
    ) -> Result<BTreeMap<TopicPartition, Cause>, Error> {
        let mut causes = BTreeMap::new();
        if missing.is_empty() {
            return Ok(causes);
        }
        let mut names = Vec::from_iter(missing.keys().map(|(topic, _)| topic.clone()));
        names.dedup();
        self.target
            .metadata("listTopics", Some(&names))
            .await
            .map_err(Error::in_target)?;
        let in_target = configs::describe(&mut self.target, &names, Some(&KEYS)).await;
        let in_target = in_target.map_err(Error::in_target)?;
        let in_source = configs::describe_source(&mut self.source, &names, Some(&KEYS)).await;
        let in_source = in_source.map_err(Error::in_source)?;
        for (key, offsets) in missing {
            let Some(target) = in_target.get(&key.0).cloned() else {
                continue;
            };
            let target = target.map_err(Error::in_target)?;
            let source = in_source
                .get(&key.0)
                .cloned()
                .and_then(Result::ok)
                .unwrap_or_default();
            causes.insert(
                key.clone(),
                self.find_cause(key, offsets, &source, &target).await?,
            );
        }
        Ok(causes)
    }

    async fn find_cause(
        &mut self,
        key: &TopicPartition,
        missing: &Range<i64>,
        source: &TopicConfigs,
        target: &TopicConfigs,
    ) -> Result<Cause, Error> {
        if !self.may_be_full(key, target).await
            && let Some(first) = self.first_kept(key, missing, target).await?
        {
            let target_start = missing.end;
            return Ok(Cause::Loss(StopReason::MissingInTarget {
                first,
                target_start,
            }));
        }
        if keeps_less(target, source) && self.first_kept(key, missing, source).await?.is_some() {
            return Ok(Cause::ShorterRetention);
        }
        Ok(Cause::Ordinary)
    }

    /// The source's first committed record among these offsets that has not expired according to `configs`.
    async fn first_kept(
        &mut self,
        key: &TopicPartition,
        offsets: &Range<i64>,
        configs: &TopicConfigs,
    ) -> Result<Option<i64>, Error> {
        let since = limit(configs, RETENTION_MS)
            .map(|ms| now_millis().saturating_sub(ms) + CLOCK_SKEW_MS_MAX);
        first_committed(&mut self.source, key, offsets.clone(), since).await
    }

    /// Whether the target may have deleted records for their size. If it does not report that size, it may have.
    async fn may_be_full(&mut self, key: &TopicPartition, configs: &TopicConfigs) -> bool {
        if deletes_if_full(configs) {
            return true;
        }
        let Some(bytes) = limit(configs, RETENTION_BYTES) else {
            return false;
        };
        // Retention keeps at least that much, but compaction may have removed some of it since.
        log_size(&mut self.target, key)
            .await
            .is_none_or(|size| size >= bytes / 2)
    }
}

async fn log_size(target: &mut Client, (topic, index): &TopicPartition) -> Option<i64> {
    let request = DescribeLogDirsRequest {
        topics: Some(vec![DescribableLogDirTopic {
            topic: topic.clone(),
            partitions: vec![*index],
        }]),
    };
    let leader = Target::Node(target.leader(topic, *index).ok()?.node);
    let response = target.call_once(leader, &request).await.ok()?;
    let topics = response.results.iter().flat_map(|dir| &dir.topics);
    topics
        .flat_map(|it| &it.partitions)
        .map(|it| it.partition_size + it.remote_size.max(0))
        .max()
}
