//! The commands that change nothing. They run the same checks as a mirror that resumes, so they need no running mirror.

use milena_base::{MirrorState, Timestamp};
use milena_client::now_millis;

use crate::catalog::{self, Action, Catalog, Listed};
use crate::replicator::{Mode, Progress, Replicator, Side, State, StopReason, Totals};
use crate::session::{Session, Shared};
use crate::{Config, Error, Report, marks, offsets};

/// The lag and the state of each partition. If the source cannot be reached, the report has the target's offsets only.
pub async fn status(config: &Config) -> Result<Report, Error> {
    match inspect(config, Mode::Inspect).await {
        Err(error @ Error::Request(Side::Source, _)) => target_status(config, &error).await,
        result => result,
    }
}

/// Compares the records that both clusters have. The result of a partition is in [`Progress::verified`].
pub async fn verify(config: &Config) -> Result<Report, Error> {
    inspect(config, Mode::Verify).await
}

async fn inspect(config: &Config, mode: Mode) -> Result<Report, Error> {
    let shared = Shared::new(config, mode);
    let catalog = Session::new(&shared).discover().await?;
    shared
        .driver
        .run_during(shared.driver.wait_until(Replicator::is_finished))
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
    check_completeness(&catalog, &mut report);
    if report.partitions.is_empty() && report.blocked_topics.is_empty() {
        report
            .errors
            .push("no selected topic is mirrored from this source".into());
    }
    Ok(report)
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
    let (_, mut topics) = catalog::list(config, &mut target)
        .await
        .map_err(Error::in_target)?;
    topics.retain(|_, topic| topic.mark().state >= MirrorState::Started);
    let mut report = Report {
        time: Timestamp(now_millis()),
        errors: vec![error.to_string()],
        ..Report::default()
    };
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

/// What a mirror would do, one sentence for each topic and group, and whether it could copy all selected topics.
pub async fn dry_run(config: &Config) -> Result<(Vec<String>, bool), Error> {
    let shared = Shared::new(config, Mode::Inspect);
    let mut session = Session::new(&shared);
    let catalog = session.discover().await?;
    let mut lines = topic_lines(&catalog);
    let (groups, errors) = offsets::list(&shared, &mut session.source, false).await;
    for group in groups {
        let is_copied = |action: &Action| {
            !matches!(
                action,
                Action::Promoted | Action::Ignore | Action::Blocked(_)
            )
        };
        let keys = group
            .commits
            .keys()
            .filter_map(|(topic, _)| catalog.topics.get(topic));
        let count = keys.filter(|(_, action)| is_copied(action)).count();
        lines.extend((count > 0).then(|| {
            format!(
                "Would copy the offsets of group {} in {count} partitions.",
                group.id
            )
        }));
    }
    if config.copies_acls {
        let (missing, ..) = session
            .acls
            .plan(
                &shared,
                &catalog,
                (&mut session.source, &mut session.target),
            )
            .await?;
        lines.push(format!("Would create {} ACLs.", missing.len()));
    }
    if let Some([source, target]) = &config.registries {
        let (in_source, in_target) = (source.list().await?, target.list().await?);
        let missing = in_source.difference(&in_target);
        lines.push(format!("Would copy {} schema versions.", missing.count()));
    }
    let is_blocked = catalog
        .topics
        .values()
        .any(|(_, action)| matches!(action, Action::Blocked(_) | Action::Unmark));
    let is_complete = !is_blocked && errors.is_empty();
    errors.into_iter().for_each(|error| shared.warn(error));
    Ok((lines, is_complete))
}

fn topic_lines(catalog: &Catalog) -> Vec<String> {
    let lines = catalog.topics.iter().filter_map(|(name, (topic, action))| {
        let partitions = topic.source.as_ref().map_or(0, |source| source.partitions);
        Some(match action {
            Action::Create => format!("Would create {name} with {partitions} partitions, and copy it."),
            Action::Mark | Action::Start | Action::Wait(_) => {
                format!("Would mark the empty topic {name} as a mirror, and copy its {partitions} partitions.")
            }
            Action::Copy if topic.source.is_none() => format!("Would keep {name}, which was deleted in the source."),
            Action::Copy => format!("Would continue to copy {name} with {partitions} partitions."),
            Action::Promoted => format!("Would not copy {name}: it is promoted."),
            Action::Unmark | Action::Blocked(_) => format!("Would not copy {name}: {}.", action.obstacle()?),
            Action::Ignore => return None,
        })
    });
    lines.collect()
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
