//! The commands that change nothing. They run the same checks as a mirror that resumes, so they need no running mirror.

use milena_base::{MirrorState, Timestamp};
use milena_client::now_millis;

use crate::catalog::{self, Action, Catalog};
use crate::replicator::{Mode, Progress, Replicator, Side, State};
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
    if report.partitions.is_empty() && report.blocked_topics.is_empty() {
        report
            .errors
            .push("no selected topic is mirrored from this source".into());
    }
    Ok(report)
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
        lines.push(format!(
            "Would copy {} schema versions.",
            in_source.difference(&in_target).count()
        ));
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
