//! Checks that the selected topics can be copied before anything is changed, and describes the result for `--dry-run`.
//!
//! The mirror makes the target's topics read-only by marking them. With `--from` and `--to` swapped, it would do that
//! to the empty topics of the production cluster. So a first run has the target validate all changes, checks its own
//! permissions, and marks nothing if any topic fails. Later runs skip this, because one bad topic must not stop the
//! others.

use std::collections::BTreeMap;
use std::mem::discriminant;

use milena_base::acl::AclOperation;
use milena_client::{Client, Error as ClientError, Target};
use milena_config::{MIRROR_SETTINGS, MIRROR_SOURCE, MirrorSource};
use milena_protocol::{MetadataRequest, Str};

use crate::catalog::{Action, Catalog};
use crate::configs::{self, Changes};
use crate::groups::{self, Group};
use crate::offsets::{OffsetCopier, describe_lead, describe_members};
use crate::replicator::{Mode, Replicator, Side, State};
use crate::session::Session;
use crate::settings::Purpose;
use crate::shared::Shared;
use crate::{Config, Error, gaps, ledger};

/// A refusal names at most this many topics.
const REASONS_MAX: usize = 5;

impl Session<'_> {
    /// Fails if a first run cannot copy all its topics. Returns false while that is not known yet. Once topics have
    /// started, one that cannot be copied must not stop the others.
    pub(crate) async fn validate_first_run(&mut self, catalog: &Catalog) -> Result<bool, Error> {
        let actions = || catalog.topics.values().map(|(_, action)| action);
        if actions().any(|action| {
            matches!(
                action,
                Action::Copy | Action::Promoted | Action::Start | Action::Unmark
            )
        }) {
            return Ok(true);
        }
        let problems = self.find_problems(catalog).await?;
        if problems.is_empty() {
            return Ok(!actions().any(|action| matches!(action, Action::Wait(_))));
        }

        // Another mirror may have created or marked a topic since `catalog` was read, which fails the validation.
        let current = self.discover().await?;
        let has_changed = |name: &Str| {
            let [before, now] =
                [catalog, &current].map(|it| it.topics.get(name).map(|(_, action)| action));
            before.map(discriminant) != now.map(discriminant)
        };
        if problems.keys().any(has_changed) {
            return Ok(false);
        }

        let reasons = problems.iter().take(REASONS_MAX);
        let reasons = reasons.map(|(name, reason)| {
            format!("{name} is not copied: {}", reason.trim_end_matches('.'))
        });
        Err(Error::Refused(format!(
            "nothing was marked, because {} of the selected topics cannot be copied. Check that --from and --to are not \
             swapped. {}",
            problems.len(),
            reasons.collect::<Vec<_>>().join(". ")
        )))
    }

    /// Describes the groups whose offsets in the target a mirror could not replace.
    async fn find_refused_groups(&mut self, in_source: &[Group]) -> Vec<String> {
        let shared = self.shared;
        let selection = self.shared.selection();
        let listing = groups::list(Side::Target, &mut self.target, selection, false).await;
        let mut errors = listing.errors;
        let in_target: BTreeMap<&Str, &Group> =
            listing.groups.iter().map(|it| (&it.id, it)).collect();
        for group in in_source {
            let Some(own) = in_target.get(&group.id) else {
                continue;
            };
            if let Err(error) = shared.load_ledger(&mut self.target).await {
                return vec![ledger::describe_failure(&error)];
            }
            let ledger = shared.ledger.borrow();
            let differing = group.commits.iter().filter_map(|(key, commit)| {
                let offset = own.commits.get(key).map(|it| it.offset);
                let is_due = !shared.is_promoted(&key.0) && offset != Some(commit.offset);
                is_due.then_some((key, commit.offset, offset.unwrap_or(-1)))
            });
            let differing = Vec::from_iter(differing);
            let lead = differing.iter().find(|(key, in_source, offset)| {
                let entry = ledger.entries.get(*key);
                offset > in_source && !entry.is_some_and(|it| it.is_mirrored(&group.id, *offset))
            });
            errors.extend(match lead {
                Some((key, ..)) => Some(describe_lead(&group.id, key)),
                None => (own.has_members() && !differing.is_empty())
                    .then(|| describe_members(&group.id)),
            });
        }
        errors
    }

    /// The topics that cannot be copied, with the reason. The target only validates the changes.
    async fn find_problems(&mut self, catalog: &Catalog) -> Result<BTreeMap<Str, String>, Error> {
        let mark = |name: &Str| {
            let source = MirrorSource {
                cluster_id: catalog.source_cluster.clone(),
                topic: name.to_string(),
                ..MirrorSource::default()
            };
            source.to_string()
        };
        let marks = catalog
            .topics
            .keys()
            .map(|name| (name.clone(), mark(name)))
            .collect();
        let mut failures = self.create_topics(catalog, &marks, true).await?;

        let changes = catalog.with_action(&Action::Mark).map(|(name, _)| {
            let changes = [
                (MIRROR_SOURCE, mark(name)),
                (MIRROR_SETTINGS, self.shared.selection().settings.text()),
            ];
            (
                name.clone(),
                Changes::from(changes.map(|(key, value)| (key.into(), Some(value)))),
            )
        });
        let changes: Vec<_> = changes.collect();
        failures.extend(configs::alter_or_validate(&mut self.target, &changes, true).await?);

        let rejected = failures
            .into_iter()
            .filter(|(_, error)| !error.is_retriable());
        let mut problems: BTreeMap<Str, String> = rejected
            .map(|(name, error)| match error {
                ClientError::Config(reason) => (name, reason),
                error => (name, format!("the target rejects it: {error}")),
            })
            .collect();

        // The validation does not show whether the mirror may read and write records.
        let mut denied = find_denied(Side::Source, &mut self.source, &[AclOperation::Read]).await;
        let operations = [AclOperation::Read, AclOperation::Write, AclOperation::Alter];
        denied.extend(find_denied(Side::Target, &mut self.target, &operations).await);
        for (name, (_, action)) in &catalog.topics {
            let reason = match action {
                Action::Blocked(_) | Action::Unmark => action.obstacle(),
                Action::Promoted | Action::Ignore => None,
                _ => denied.remove(name),
            };
            problems.extend(reason.map(|reason| (name.clone(), reason)));
        }
        Ok(problems)
    }
}

/// The topics on which the mirror lacks one of these operations. It is empty if the cluster does not report them.
async fn find_denied(
    side: Side,
    client: &mut Client,
    operations: &[AclOperation],
) -> BTreeMap<Str, String> {
    let request = MetadataRequest {
        topics: None,
        include_topic_authorized_operations: true,
        ..MetadataRequest::default()
    };
    let response = client
        .call("listTopics", Target::Any, &request)
        .await
        .unwrap_or_default();
    let denied = response.topics.into_iter().filter_map(|topic| {
        let allows = |operation: AclOperation| {
            topic.topic_authorized_operations & (1 << operation.code()) != 0
        };
        let missing = operations
            .iter()
            .find(|it| allows(AclOperation::Describe) && !allows(**it))?;
        let missing = format!("{missing:?}").to_uppercase();
        Some((
            topic.name?.detached(),
            format!("the mirror lacks {missing} on it in the {side}"),
        ))
    });
    denied.collect()
}

/// What a mirror would do, one sentence for each topic and group, and whether all of it would succeed.
pub async fn dry_run(config: &Config) -> Result<(Vec<String>, bool), Error> {
    let shared = Shared::new(config, Purpose::Copy, Mode::Inspect);
    let mut session = Session::new(&shared);
    let catalog = session.discover().await?;
    let mut problems = session.find_problems(&catalog).await?;

    // Check the topics that have started, as a mirror does when it resumes.
    shared
        .replicate_during(shared.driver.wait_until(Replicator::is_finished))
        .await;
    let report = shared.report();
    for partition in &report.partitions {
        let reason = match &partition.state {
            State::Stopped(reason) => {
                format!("partition {} has stopped: {reason}", partition.partition)
            }
            State::Checking => format!("partition {} cannot be checked", partition.partition),
            State::Copying | State::Promoted => continue,
        };
        problems.entry(partition.topic.clone()).or_insert(reason);
    }

    let mut lines = topic_lines(&catalog, &problems);
    let listing = OffsetCopier::new(&shared).list(false).await;
    let mut errors = [
        report.errors,
        listing.errors,
        gaps::unread(&report.gaps, &listing.groups),
    ]
    .concat();
    errors.extend(session.find_refused_groups(&listing.groups).await);
    for group in listing.groups {
        let is_copied = |name: &Str| {
            let action = catalog.topics.get(name).map(|(_, action)| action);
            !problems.contains_key(name)
                && !matches!(action, None | Some(Action::Promoted | Action::Ignore))
        };
        let count = group
            .commits
            .keys()
            .filter(|(name, _)| is_copied(name))
            .count();
        lines.extend((count > 0).then(|| {
            format!(
                "Would copy the offsets of group {} in {count} partitions.",
                group.id
            )
        }));
    }

    if shared.selection().settings.copies_acls {
        let clients = (&mut session.source, &mut session.target);
        let changes = session.acls.plan(&shared, &catalog, clients).await?;
        lines.push(format!(
            "Would create {} ACLs, and delete {}.",
            changes.missing.len(),
            changes.revoked.len()
        ));
    }
    if let Some(copier) = &shared.schemas {
        let (missing, conflicts) = copier.lock().await.plan().await?;
        lines.push(format!("Would copy {missing} schema versions."));
        errors.extend(conflicts);
    }

    lines.extend(
        errors
            .iter()
            .map(|error| format!("Error: {}.", error.trim_end_matches('.'))),
    );
    Ok((lines, problems.is_empty() && errors.is_empty()))
}

fn topic_lines(catalog: &Catalog, problems: &BTreeMap<Str, String>) -> Vec<String> {
    let lines = catalog.topics.iter().filter_map(|(name, (topic, action))| {
        let partitions = topic.source.as_ref().map_or(0, |source| source.partitions);
        if let Some(reason) = problems.get(name) {
            return Some(format!("Would not copy {name}: {}.", reason.trim_end_matches('.')));
        }
        Some(match action {
            Action::Create => format!("Would create {name} with {partitions} partitions, and copy it."),
            Action::Mark | Action::Start | Action::Wait(_) => {
                format!("Would mark the empty topic {name} as a mirror, and copy its {partitions} partitions.")
            }
            Action::Copy => format!("Would continue to copy {name} with {partitions} partitions."),
            Action::Promoted => format!("Would not copy {name}: it is promoted."),
            Action::Unmark | Action::Blocked(_) | Action::Ignore => return None,
        })
    });
    lines.collect()
}
