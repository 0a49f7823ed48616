//! `--status` and `--verify`, which report on a mirror without changing its topics.
//!
//! They run in a process of their own, possibly while no mirror is running. So they read both clusters themselves, with
//! the same checks as a mirror that resumes, and `--verify` also compares all records. What only the running mirror can
//! report, such as its errors, comes from the heartbeats that it stores in the target (see `ledger.rs`).

use std::collections::BTreeSet;

use milena_base::{MirrorState, Timestamp};
use milena_client::{Client, now_millis};
use milena_protocol::Str;

use crate::catalog::{self, Action, Catalog, Listed};
use crate::groups::Group;
use crate::offsets::OffsetCopier;
use crate::replicator::{Mode, Progress, Replicator, Side, State, StopReason, Totals};
use crate::schemas::{NOT_COMPARED, compare_global_settings};
use crate::session::Session;
use crate::settings::{Purpose, Selection};
use crate::shared::Shared;
use crate::{Compiled, Config, Error, Report, gaps, ledger, marks, tombstones};

/// The lag and the state of each partition. If the source cannot be reached, the report has the target's offsets only.
pub async fn status(config: &Config) -> Result<Report, Error> {
    match full_status(config).await {
        Err(error @ Error::Request(Side::Source, _)) => target_status(config, &error).await,
        result => result,
    }
}

/// Compares the records that both clusters have. The result of a partition is in [`Progress::verified`].
pub fn verify(config: &Config) -> Compiled<'_, Result<Report, Error>> {
    Box::pin(compare(config))
}

async fn compare(config: &Config) -> Result<Report, Error> {
    let shared = Shared::new(config, Purpose::Inspect, Mode::Verify);
    let mut session = Session::new(&shared);
    let catalog = session.discover().await?;
    // Promoted standbys can be compared like any other topic.
    shared.set_errors("modes", None);
    let mut report = inspect(&shared, &catalog).await;
    session.count_compacted(&catalog, &mut report).await?;
    check_completeness(&catalog, &mut report);
    let noted = shared.note_verified(&mut session.target, &report).await;
    report.errors.extend(
        noted
            .err()
            .map(|error| format!("the result is not recorded: {error}")),
    );
    Ok(report)
}

async fn full_status(config: &Config) -> Result<Report, Error> {
    let shared = Shared::new(config, Purpose::Inspect, Mode::Inspect);
    let mut session = Session::new(&shared);
    let catalog = session.discover().await?;
    let mut report = inspect(&shared, &catalog).await;
    session.find_lost_records(&mut report).await?;
    for partition in session.recheck_promoted(&catalog).await? {
        let name = format!("{}-{}", partition.topic, partition.partition);
        if !partition.is_complete() {
            report.errors.push(format!(
                "{name} is promoted, and its source may have records that it will never get"
            ));
        }
    }

    if let Some(registries) = &config.registries {
        report
            .warnings
            .extend(compare_global_settings(registries).await);
    } else if shared.selection().settings.copies_schemas {
        report.warnings.push(format!(
            "{NOT_COMPARED}. Pass --from-registry and --to-registry"
        ));
    }

    let topics = shared.mirrored_topics();
    if !topics.is_empty() {
        let checked = shared.check_timeliness(&mut session.target).await;
        report
            .errors
            .extend(checked.err().map(|error| error.to_string()));
        let mut late = shared.late_topics();
        let lagging = report
            .partitions
            .iter()
            .filter(|it| shared.will_be_late(it));
        late.extend(lagging.map(|it| it.topic.clone()));
        report.warnings.extend(tombstones::describe_late(&late));
        let listing = OffsetCopier::new(&shared).list(false).await;
        report.errors.extend(listing.errors);
        report
            .errors
            .extend(gaps::unread(&report.gaps, &listing.groups));
        add_heartbeats(&mut session.target, &topics, &listing.groups, &mut report).await;
    }
    Ok(report)
}

/// Adds what the mirrors of these topics have recorded in the target.
async fn add_heartbeats(
    target: &mut Client,
    topics: &[Str],
    in_source: &[Group],
    report: &mut Report,
) {
    let entries = match ledger::load(target).await {
        Ok(entries) => entries,
        Err(error) => return report.errors.push(ledger::describe_failure(&error)),
    };
    report.time = Timestamp(now_millis());
    report.cut_at = ledger::cut_at(&entries, topics.iter());

    // A topic without a valid heartbeat has no running mirror.
    let mut abandoned = Vec::new();
    let mut errors = BTreeSet::new();
    let mut groups = BTreeSet::new();
    let live = ledger::live_heartbeats(&entries, report.time);
    for topic in topics {
        match live.get(topic) {
            Some(heartbeat) => {
                errors.extend(&heartbeat.errors);
                groups.extend(heartbeat.groups_without_cut.iter().map(String::as_str));
            }
            None => abandoned.push(topic),
        }
    }

    add_mirror_errors(errors, report);

    // Report the groups that this command selects, but the running mirror does not.
    let is_omitted = |group: &&Group| {
        let read = group.commits.keys().map(|(topic, _)| topic);
        let read = read.filter(|topic| topics.binary_search(topic).is_ok());
        let mut heartbeats = read.filter_map(|topic| ledger::heartbeat(&entries, topic));
        heartbeats.any(|heartbeat| heartbeat.may_omit(&group.id))
    };
    let omitted = Vec::from_iter(
        in_source
            .iter()
            .filter(is_omitted)
            .map(|group| group.id.as_str()),
    );
    if !omitted.is_empty() {
        report.errors.push(format!(
            "the mirror's --groups leaves out these groups: {}. If that is intended, pass the same --groups here",
            omitted.join(", ")
        ));
    }

    if let Some(first) = abandoned.first() {
        report.errors.push(format!(
            "no mirror is running for {} topics, such as {first}",
            abandoned.len()
        ));
    }
    if !groups.is_empty() {
        report.warnings.push(format!(
            "these groups have no cut yet: {}",
            Vec::from_iter(groups).join(", ")
        ));
    }
}

/// Adds the errors of the running mirror, except for those that this command has found itself.
fn add_mirror_errors(errors: BTreeSet<&String>, report: &mut Report) {
    let is_known = |error: &&String| {
        let mut stopped = report
            .partitions
            .iter()
            .filter(|partition| matches!(partition.state, State::Stopped(_)));
        report.errors.contains(error)
            || stopped.any(|partition| {
                error.starts_with(&format!(
                    "{}-{} has stopped",
                    partition.topic, partition.partition
                ))
            })
    };
    let errors = errors.into_iter().filter(|error| !is_known(error));
    let errors: Vec<String> = errors
        .map(|error| format!("the running mirror reports: {error}"))
        .collect();
    report.errors.extend(errors);
}

async fn inspect(shared: &Shared<'_>, catalog: &Catalog) -> Report {
    shared
        .replicate_during(shared.driver.wait_until(Replicator::is_finished))
        .await;
    let mut report = shared.report();
    for (name, topic) in catalog.with_action(&Action::Copy) {
        if topic.missing_partitions() > 0 {
            let reason = format!(
                "the target lacks {} of its partitions",
                topic.missing_partitions()
            );
            report.blocked_topics.insert(name.clone(), reason);
        }
    }
    if report.partitions.is_empty() && report.blocked_topics.is_empty() {
        report
            .errors
            .push("no selected topic is mirrored from this source".into());
    }
    report
}

/// Reports the records that a verification has found only in the source.
fn check_completeness(catalog: &Catalog, report: &mut Report) {
    for partition in &mut report.partitions {
        let (Some(totals), Some((topic, action))) =
            (partition.verified, catalog.topics.get(&partition.topic))
        else {
            continue;
        };
        let retention = topic
            .source
            .as_ref()
            .map(Listed::retention)
            .unwrap_or_default();
        if totals.deleted > 0 && !is_expired(totals, retention, report.time) {
            partition.verified = None;
            partition.state = State::Stopped(StopReason::LostInTarget {
                records: totals.deleted,
                target_start: partition.target_start.unwrap_or(0),
            });
        } else if *action == Action::Promoted
            && let Some(lag @ 1..) = partition.lag_records()
        {
            report.warnings.push(format!(
                "{}-{} is promoted, so the source's last {lag} offsets will never be copied",
                partition.topic, partition.partition
            ));
        }
    }
}

/// Whether the source's retention also allows the deletion of what the target has deleted. The clusters delete whole
/// segments, which differ, so either can be first.
fn is_expired(
    totals: Totals,
    [retention_ms, retention_bytes]: [Option<u64>; 2],
    now: Timestamp,
) -> bool {
    let age_ms = now.0.saturating_sub(totals.deleted_timestamp_max).max(0) as u64;
    // Retention keeps at least `retention.bytes`, but that includes batches that were not compared.
    retention_ms.is_some_and(|retention_ms| age_ms > retention_ms)
        || retention_bytes.is_some_and(|retention_bytes| totals.target_bytes >= retention_bytes / 2)
}

async fn target_status(config: &Config, error: &Error) -> Result<Report, Error> {
    let mut target = config.client(Side::Target);
    let selection = Selection::of_flags(config);
    let (_, mut topics) =
        catalog::list(Side::Target, &mut target, &|name| selection.has_topic(name)).await?;
    topics.retain(|_, topic| topic.mark().state >= MirrorState::Started);
    let mut report = Report {
        time: Timestamp(now_millis()),
        errors: vec![error.to_string()],
        ..Report::default()
    };
    let mirrors = || {
        topics
            .iter()
            .filter(|(_, topic)| topic.mark().state == MirrorState::Started)
    };
    for (name, topic) in mirrors() {
        report
            .gaps
            .extend(topic.gaps().unwrap_or_default().of_topic(name));
    }
    let names: Vec<Str> = mirrors().map(|(name, _)| name.clone()).collect();
    add_heartbeats(&mut target, &names, &[], &mut report).await;

    for (name, positions) in
        marks::probe(&mut target, &topics.into_keys().collect::<Vec<_>>()).await
    {
        for (index, position) in (0..).zip(positions) {
            let mut partition = Progress::new(name.clone(), index);
            partition.copied = position.map(|position| position.high_watermark);
            if position.is_some_and(|position| position.state == MirrorState::Promoted) {
                partition.state = State::Promoted;
            }
            report.partitions.push(partition);
        }
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_retention_of_the_source_explains_deleted_records() {
        let totals = Totals {
            deleted: 1,
            deleted_timestamp_max: 1_000,
            target_bytes: 500,
            ..Totals::default()
        };
        let is_expired = |retention| is_expired(totals, retention, Timestamp(5_000));
        assert!(!is_expired([None, None]));
        assert!(!is_expired([Some(4_000), Some(2_000)]));
        assert!(is_expired([Some(3_999), None]));
        assert!(is_expired([None, Some(500)]));
    }
}
