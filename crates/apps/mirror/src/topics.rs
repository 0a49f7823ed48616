//! Changes the target's topics: takes the setup steps that `catalog.rs` has chosen, and follows the source's partition
//! counts, configs and log start offsets.
//!
//! A shorter retention or a higher log start offset deletes records in the target, which may be their last copy if the
//! source's topic was deleted and recreated. So a topic follows its source only while that is known to be the topic
//! that was copied. A running mirror applies a config change only when two rounds have found it, and reads the target's
//! configs again just before it deletes records.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode};
use milena_client::{Client, Error as ClientError, Target, offsets, topics};
use milena_config::keys::TOPIC_POLICY_PROTECTED_PATTERN;
use milena_config::{MIRROR_CONFIGS, MIRROR_SETTINGS, MIRROR_SOURCE, MIRROR_STARTED, MirrorMark};
use milena_protocol::Str;

use crate::catalog::{self, Action, Catalog, Topic};
use crate::configs::{
    self, CLEANUP_POLICY, Changes, MIN_INSYNC_REPLICAS, Owned, RETENTION_KEYS, TOPICS_PER_REQUEST,
    TopicConfigs,
};
use crate::replicator::{PartitionOffsets, State};
use crate::session::Session;
use crate::{Error, marks, replicas, returns, translation};

/// A controller accepts 10,000 records in one request, and each partition is one.
const PARTITIONS_PER_REQUEST: i32 = 2_000;
const TIMEOUT_MS: i32 = 10_000;

/// The topics whose change was rejected, with the reason.
pub(crate) type Failures = BTreeMap<Str, ClientError>;

/// When a change of the source's configs is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// The target is empty, so even a standby takes the source's retention.
    BeforeStart,
    /// In the second round that finds it. By then, the replicator has noticed if it belongs to a recreated topic.
    WhenConfirmed,
    Immediately,
}

impl Session<'_> {
    /// Takes the next step for each topic that has not started.
    pub(crate) async fn set_up_topics(&mut self, catalog: &Catalog) -> Result<Failures, Error> {
        let mut new_marks = self.new_marks(catalog).await;
        let mut failures = self.create_topics(catalog, &new_marks, false).await?;
        let marks = catalog
            .with_action(&Action::Mark)
            .filter_map(|(name, _)| Some((name.clone(), Some(new_marks.remove(name)?))));
        let marks = marks.chain(
            catalog
                .with_action(&Action::Unmark)
                .map(|(name, _)| (name.clone(), None)),
        );
        failures.extend(marks::set(&mut self.target, MIRROR_SOURCE, marks).await?);

        // The configs precede the start, so that the target's defaults never apply to copied records.
        let mut names: Vec<Str> = catalog
            .with_action(&Action::Start)
            .map(|(name, _)| name.clone())
            .collect();
        failures.extend(
            self.copy_configs(catalog, &names, Timing::BeforeStart)
                .await?,
        );
        names.retain(|name| !failures.contains_key(name));
        let counts = names
            .iter()
            .filter_map(|name| Some((name, catalog.topics[name].0.source.as_ref()?.partitions)));
        self.shared.store_starts(&mut self.target, counts).await;

        let mut start = Changes::from([(MIRROR_STARTED.into(), Some("true".into()))]);
        if self.shared.selection().is_mode_chosen {
            let settings = self.settings_for_new_topics(catalog);
            start.insert(MIRROR_SETTINGS.into(), Some(settings.text()));
        }
        let started: Vec<_> = names
            .iter()
            .map(|name| (name.clone(), start.clone()))
            .collect();
        failures.extend(configs::alter(&mut self.target, &started).await?);

        for name in names.iter().filter(|name| !failures.contains_key(*name)) {
            self.shared.info(format!("Started to copy {name}"));
        }
        Ok(failures)
    }

    /// Creates the missing topics, already with their `marks`, so that no producer can write to them first.
    pub(crate) async fn create_topics(
        &mut self,
        catalog: &Catalog,
        marks: &BTreeMap<Str, String>,
        validate_only: bool,
    ) -> Result<Failures, Error> {
        let chosen = self.shared.config.replication_factor;
        let default = match catalog.with_action(&Action::Create).next() {
            Some((name, _)) if chosen.is_none() => {
                replicas::target_default(&mut self.target, name).await?
            }
            _ => -1,
        };
        let in_source = |name: &Str| {
            catalog.topics[name]
                .0
                .source
                .as_ref()
                .map_or(0, |it| it.replicas)
        };
        let topics = catalog
            .with_action(&Action::Create)
            .filter_map(|(name, topic)| Some((name, topic, marks.get(name)?)))
            .map(|(name, topic, mark)| {
                let partitions = topic.source.as_ref().map_or(-1, |source| source.partitions);
                let replicas = match chosen {
                    Some(chosen) => chosen,
                    None if default > 0 || in_source(name) > 1 => {
                        default.max(in_source(name) as i16)
                    }
                    None => -1,
                };
                topics::new_topic(name, partitions, replicas, &[(MIRROR_SOURCE, mark)])
            });

        // Each request has as many topics as fit, and at least one.
        let mut topics = Vec::from_iter(topics);
        let mut failures = Failures::new();
        while !topics.is_empty() {
            let mut partitions = 0;
            let fitting = topics.iter().take(TOPICS_PER_REQUEST).take_while(|topic| {
                partitions += topic.num_partitions;
                partitions <= PARTITIONS_PER_REQUEST
            });
            let count = fitting.count().max(1);
            let batch = Vec::from_iter(topics.drain(..count));

            let create = async |target: &mut Client| {
                topics::create_once(target, &batch, TIMEOUT_MS, validate_only).await
            };
            let results = self.target.retry("createTopics", create).await;
            let results = results.map_err(Error::in_target)?;
            for result in &results {
                let error = (result.error_code, result.error_message.as_deref());
                let exists = ErrorCode::TopicAlreadyExists;
                add_failure(&mut failures, &result.name, error, exists);
            }
        }
        for (name, error) in &mut failures {
            if chosen.is_none() && in_source(name) > 1 {
                replicas::explain_refusal(error, in_source(name));
            }
        }
        Ok(failures)
    }

    /// The started topics whose source is known to be the one that was copied. Only those follow the source.
    pub(crate) fn trusted_topics(&self, catalog: &Catalog) -> Vec<Str> {
        let mut stopped = BTreeSet::new();
        let mut unchecked = BTreeSet::new();
        self.shared.driver.read(|replicator| {
            for partition in replicator.progress() {
                match partition.state {
                    State::Copying => false,
                    // It says nothing about the source.
                    _ if self.shared.added_in_target(partition).is_some() => false,
                    State::Checking => unchecked.insert(partition.topic.clone()),
                    State::Promoted | State::Stopped(_) => stopped.insert(partition.topic.clone()),
                };
            }
        });
        let is_trusted = |(name, topic): &(&Str, &Topic)| {
            let ids = topic.source.as_ref().zip(topic.mirrored(name));
            let ids = ids.map(|(source, mirrored)| (source.id, mirrored.source.topic_id));
            let is_same = ids.is_some_and(|(id, marked)| {
                if id.is_zero() || marked.is_zero() {
                    !unchecked.contains(*name)
                } else {
                    id == marked
                }
            });
            is_same && !stopped.contains(*name)
        };
        catalog
            .with_action(&Action::Copy)
            .filter(is_trusted)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns whether any topic needed more partitions.
    pub(crate) async fn add_partitions(
        &mut self,
        catalog: &Catalog,
        failures: &mut Failures,
    ) -> Result<bool, Error> {
        let topics = self.trusted_topics(catalog).into_iter().filter_map(|name| {
            let (topic, _) = &catalog.topics[&name];
            let count = topic.source.as_ref()?.partitions;
            (topic.missing_partitions() > 0).then(|| topics::new_partitions(&name, count))
        });
        let added: Vec<_> = topics.collect();
        if added.is_empty() {
            return Ok(false);
        }
        let add = async |target: &mut Client| {
            topics::add_partitions_once(target, &added, TIMEOUT_MS).await
        };
        let results = self.target.retry("createPartitions", add).await;
        for result in results.map_err(Error::in_target)? {
            let error = (result.error_code, result.error_message.as_deref());
            add_failure(failures, &result.name, error, ErrorCode::InvalidPartitions);
        }
        Ok(true)
    }

    /// The changes of a topic's configs, and the list of the mirror's own that must be stored before them.
    fn plan_configs(
        &self,
        catalog: &Catalog,
        name: &Str,
        mut source: TopicConfigs,
        target: &TopicConfigs,
        timing: Timing,
    ) -> (Changes, Owned) {
        let former = self.former_configs(&source, target);
        let warn = |warning: String| self.shared.warn(format!("{name}: {warning}"));
        translation::translate(&mut source)
            .into_iter()
            .for_each(warn);

        let is_started = timing != Timing::BeforeStart;
        let keeps_retention =
            is_started && (self.shared.config.is_standby || configs::is_standby(target));
        if former.is_none() {
            configs::warnings(&source, target, keeps_retention)
                .into_iter()
                .for_each(warn);
        }

        let adopted = || is_started.then(|| Owned::adopt(&source, target));
        let owned = Owned::read(target).or_else(adopted).unwrap_or_default();
        let mut changes = match &former {
            Some(own) => returns::plan(own, target),
            None => configs::plan(&source, target, keeps_retention),
        };
        if !is_started && former.is_none() {
            let listed = catalog
                .topics
                .get(name)
                .and_then(|(it, _)| it.source.as_ref());
            let in_source = listed.map_or(0, |it| it.replicas);
            let raised = replicas::raised_minimum(self.shared.config, in_source, &source, target);
            changes.extend(raised.map(|it| (MIN_INSYNC_REPLICAS.into(), Some(it.to_string()))));
        }

        // Leave out the keys that the operator has set, and the values that the target has rejected before.
        changes.retain(|key, value| {
            let Some(own) = owned.operator_value(target, key) else {
                return !self.rejected_configs.contains(&(name.clone(), key.clone(), value.clone()));
            };
            if let Some(other) = source.get(key).filter(|value| value.text != own) {
                warn(format!(
                    "the target keeps {key}={own}, which was set there, although the source has {}. Delete that config \
                     to follow the source",
                    other.text
                ));
            }
            false
        });
        let owned = owned.before(&changes, target);
        (changes, owned)
    }

    /// Compares the configs of these topics in both clusters, and applies the changes that are due.
    pub(crate) async fn copy_configs(
        &mut self,
        catalog: &Catalog,
        names: &[Str],
        timing: Timing,
    ) -> Result<Failures, Error> {
        let mut failures = Failures::new();
        let mut due = Vec::new();
        let mut lists = Vec::new();
        let mut unconfirmed = BTreeMap::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let in_source = configs::describe_source(&mut self.source, names, None)
                .await
                .map_err(Error::in_source)?;
            let mut in_target = configs::describe(&mut self.target, names, None)
                .await
                .map_err(Error::in_target)?;
            for (name, source) in in_source {
                let (source, target) = match (source, in_target.remove(&name)) {
                    (Ok(source), Some(Ok(target))) => (source, target),
                    (Err(error), _) | (_, Some(Err(error))) => {
                        failures.insert(name, error);
                        continue;
                    }
                    (_, None) => continue,
                };

                let is_returning = timing == Timing::BeforeStart
                    && self.former_configs(&source, &target).is_some();
                let own = returns::own_configs(&source);
                let (changes, owned) = self.plan_configs(catalog, &name, source, &target, timing);
                if is_returning
                    && let Some(refusal) = self.check_expiry(&name, &target, &changes).await?
                {
                    failures.insert(name, refusal);
                    continue;
                }

                let is_confirmed = self.unconfirmed_configs.get(&name) == Some(&changes);
                if timing == Timing::WhenConfirmed && !changes.is_empty() && !is_confirmed {
                    unconfirmed.insert(name, changes);
                    continue;
                }
                let list = owned.text(&own, self.shared.config.undo.as_ref());
                if target.get(MIRROR_CONFIGS).is_none_or(|it| it.text != list) {
                    lists.push((name.clone(), Some(list)));
                }
                due.extend((!changes.is_empty()).then_some((name, changes)));
            }
        }
        if timing == Timing::WhenConfirmed {
            self.unconfirmed_configs = unconfirmed;
        }

        // The list of the mirror's values is stored first. After a crash, an unlisted one would count as the
        // operator's.
        failures.extend(marks::set(&mut self.target, MIRROR_CONFIGS, lists).await?);
        due.retain(|(name, _)| !failures.contains_key(name));
        failures.extend(self.apply_configs(due, timing).await?);
        Ok(failures)
    }

    async fn apply_configs(
        &mut self,
        due: Vec<(Str, Changes)>,
        timing: Timing,
    ) -> Result<Failures, Error> {
        let rejected = configs::alter(&mut self.target, &due).await?;
        let mut failures = Failures::new();
        for (name, changes) in due
            .into_iter()
            .filter(|(name, _)| rejected.contains_key(name))
        {
            failures.extend(
                self.alter_singly(&name, changes, timing)
                    .await?
                    .map(|error| (name, error)),
            );
        }
        Ok(failures)
    }

    /// One value that the target rejects must not keep the others from it. Returns an error that cannot be ignored.
    async fn alter_singly(
        &mut self,
        name: &Str,
        changes: Changes,
        timing: Timing,
    ) -> Result<Option<ClientError>, Error> {
        let mut failure = None;
        for (key, value) in changes {
            let change = [(name.clone(), Changes::from([(key.clone(), value.clone())]))];
            let Some(error) = configs::alter(&mut self.target, &change)
                .await?
                .remove(name)
            else {
                continue;
            };
            if error.code() == Some(ErrorCode::InvalidConfig)
                && !RETENTION_KEYS.contains(&key.as_str())
            {
                self.shared
                    .warn(format!("{name}: {key} is not copied: {error}"));
                self.rejected_configs.insert((name.clone(), key, value));
            } else if timing != Timing::BeforeStart && is_due_to_protection(&error) {
                self.shared
                    .warn(format!("{name}: {key} is not copied: {error}"));
            } else {
                failure = Some(error);
            }
        }
        Ok(failure)
    }

    /// The offsets to which the log starts of these topics must rise, by their configs in the target. A topic that is
    /// only compacted does not allow that.
    fn next_log_starts(
        &self,
        catalog: &Catalog,
        in_target: &BTreeMap<&Str, &TopicConfigs>,
    ) -> PartitionOffsets {
        let keeps = in_target.iter().filter_map(|(name, target)| {
            let source = catalog
                .topics
                .get(*name)?
                .0
                .source
                .as_ref()?
                .configs
                .as_ref();
            let keeps = self.shared.config.is_standby
                || source
                    .ok()
                    .is_none_or(|source| configs::keeps_records(source, target));
            configs::has_policy(&target.get(CLEANUP_POLICY)?.text, "delete")
                .then_some((*name, keeps))
        });
        let keeps: BTreeMap<&Str, bool> = keeps.collect();
        let limits = self.shared.log_start_limits.borrow();
        self.shared.driver.read(|replicator| {
            let starts = replicator.progress().filter_map(|partition| {
                let key = (partition.topic.clone(), partition.partition);
                let offset = partition.next_log_start(*keeps.get(&partition.topic)?)?;
                let offset = offset.min(*limits.get(&key)?);
                (Some(offset) > partition.target_start).then_some((key, offset))
            });
            starts.collect()
        })
    }

    /// Reads the configs of the topics that have records to delete again, because the catalog can be minutes old.
    async fn confirmed_log_starts(
        &mut self,
        catalog: &Catalog,
        names: &[Str],
    ) -> Result<PartitionOffsets, Error> {
        let listed = names.iter().filter_map(|name| {
            Some((
                name,
                catalog.topics[name]
                    .0
                    .target
                    .as_ref()?
                    .configs
                    .as_ref()
                    .ok()?,
            ))
        });
        let starts = self.next_log_starts(catalog, &listed.collect());
        let mut names: Vec<Str> = starts.into_keys().map(|(name, _)| name).collect();
        names.dedup();
        if !names.is_empty() {
            // The leaders may have changed too.
            self.target
                .metadata("listTopics", Some(&names))
                .await
                .map_err(Error::in_target)?;
        }
        let current = catalog::describe_target(&mut self.target, &names)
            .await
            .map_err(Error::in_target)?;
        let current = current.iter().filter_map(|(name, configs)| {
            let configs = configs.as_ref().ok()?;
            let listed = catalog.topics.get(name)?.0.target.as_ref()?;
            let mark = MirrorMark::read(|key| Some(&configs.get(key)?.text[..]));
            (mark == listed.mark()).then_some((name, configs))
        });
        Ok(self.next_log_starts(catalog, &current.collect()))
    }

    /// Deletes the records that the source has deleted.
    pub(crate) async fn follow_log_starts(
        &mut self,
        catalog: &Catalog,
        names: &[Str],
    ) -> Result<Failures, Error> {
        let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
        for (key, offset) in self.confirmed_log_starts(catalog, names).await? {
            if let Ok(leader) = self.target.leader(&key.0, key.1) {
                let starts = by_leader.entry(leader.node).or_default();
                starts.push((key, offset));
            }
        }
        let mut failures = Failures::new();
        let driver = &self.shared.driver;
        for (node, starts) in by_leader {
            let delete = async |target: &mut Client| {
                offsets::delete_records(target, Target::Node(node), &starts).await
            };
            let results = self.target.retry("deleteRecords", delete).await;
            for (key, result) in results.map_err(Error::in_target)? {
                match result {
                    Ok(start) => driver.change(|it| it.set_target_start(&key, start.offset)),
                    Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => {
                        self.shared.warn(format!(
                            "{}: the target does not follow the source's deletions, because its policy forbids that",
                            key.0
                        ));
                    }
                    Err(error) => drop(failures.insert(key.0, error)),
                }
            }
        }
        Ok(failures)
    }
}

/// A protected target only keeps records longer than its source, so that must not prevent a promotion.
fn is_due_to_protection(error: &ClientError) -> bool {
    match error {
        ClientError::Refused {
            code: ErrorCode::PolicyViolation,
            message: Some(message),
        } => message.contains(TOPIC_POLICY_PROTECTED_PATTERN.name()),
        _ => false,
    }
}

/// `already_applied` is the error for a change that another mirror, or an earlier attempt, has made.
fn add_failure(
    failures: &mut Failures,
    topic: &Str,
    (code, message): (i16, Option<&str>),
    already_applied: ErrorCode,
) {
    if let Err(error) = ClientError::check(code, message)
        && error.code() != Some(already_applied)
    {
        failures.insert(topic.detached(), error);
    }
}
