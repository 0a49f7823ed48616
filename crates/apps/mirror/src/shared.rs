//! The state that the concurrent tasks of one mirror process share.
//!
//! Records, topics, group offsets, schemas and heartbeats each have a task with its own clients, so that none waits for
//! another's timeouts. The tasks are polled as one future, so a `RefCell` is enough unless the access spans an `await`.
//! Each task stores its latest errors here, and [`Shared::report`] combines them.
//!
//! Two small tasks are in this file too. One sends the reports, and one holds records back until their schemas are
//! copied.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use milena_base::{Timestamp, Uuid};
use milena_client::{Client, now_millis};
use milena_protocol::Str;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::catalog::NOT_STARTED;
use crate::driver::Driver;
use crate::gaps::{Gap, Gaps};
use crate::ledger::{self, Ledger};
use crate::replicator::{Mode, PartitionOffsets, Progress, Replicator, Side, State, StopReason};
use crate::report::UNCOMPARED;
use crate::schemas::{SchemaCopier, SchemaRound, compare_global_settings, copy_global_configs};
use crate::settings::{Purpose, Selection};
use crate::{Config, Error, Event, Report};

/// The first pause between the steps that set up a topic.
pub(crate) const SETUP_PAUSE: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds the requests to the source's registry while records keep arriving.
const SCHEMA_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// While no records arrive, the pause between two checks grows by one sync interval for this many schema versions.
const SCHEMAS_PER_INTERVAL: usize = 10;
/// A warning is repeated after this time if its cause persists.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// A topic that is being copied, or is promoted.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub target_id: Uuid,
    pub is_promoted: bool,
    pub is_compacted: bool,
    /// `delete.retention.ms`, if the source compacts it.
    pub delete_retention_ms: Option<i64>,
    /// The source's number of partitions, if the target has more.
    pub source_partitions: Option<i32>,
    pub gaps: Gaps,
}

pub(crate) struct Shared<'a> {
    pub config: &'a Config,
    pub purpose: Purpose,
    /// False for the commands that change nothing.
    pub writes: bool,
    pub driver: Driver<'a>,
    /// Set before the first topics are listed.
    pub selection: OnceCell<Selection>,
    pub topics: RefCell<BTreeMap<Str, Known>>,
    pub blocked_topics: RefCell<BTreeMap<Str, String>>,
    /// The topics whose copy has begun while this process was running.
    pub seen_unstarted: RefCell<BTreeSet<Str>>,
    /// Whether a cut has found a partition that is not mirrored yet.
    pub needs_discovery: Cell<bool>,
    /// How far the target's log start offsets may rise without passing input whose results or offsets are not copied.
    pub log_start_limits: RefCell<PartitionOffsets>,
    pub ledger: RefCell<Ledger>,
    /// Held from reading a group's offsets in the target until they are committed.
    pub commit_lock: Mutex<()>,
    /// The failures for the heartbeats, each with the topic that it concerns, if it is only one.
    pub lasting_errors: RefCell<BTreeSet<(Option<Str>, String)>>,
    /// Only one task at a time may change the modes of the target's subjects.
    pub schemas: Option<Mutex<SchemaCopier<'a>>>,
    /// The failures in the last round of each task.
    errors: RefCell<BTreeMap<&'static str, Vec<String>>>,
    /// The warnings that were passed on, and since when they are collected.
    warnings: RefCell<(BTreeSet<String>, Instant)>,
    /// False until the topics are known, and once all of them are promoted.
    pub is_active: Cell<bool>,
}

impl<'a> Shared<'a> {
    pub fn new(config: &'a Config, purpose: Purpose, mode: Mode) -> Shared<'a> {
        Shared {
            config,
            purpose,
            writes: matches!(mode, Mode::Copy | Mode::CopyAfterSchemas),
            driver: Driver::new(config, mode),
            selection: OnceCell::new(),
            topics: RefCell::default(),
            blocked_topics: RefCell::default(),
            seen_unstarted: RefCell::default(),
            needs_discovery: Cell::new(false),
            log_start_limits: RefCell::default(),
            ledger: RefCell::default(),
            commit_lock: Mutex::new(()),
            lasting_errors: RefCell::default(),
            schemas: config
                .registries
                .as_ref()
                .map(SchemaCopier::new)
                .map(Mutex::new),
            errors: RefCell::default(),
            warnings: RefCell::new((BTreeSet::new(), Instant::now())),
            is_active: Cell::new(false),
        }
    }

    pub fn for_copying(config: &'a Config, purpose: Purpose) -> Shared<'a> {
        let mode = if config.registries.is_some() {
            Mode::CopyAfterSchemas
        } else {
            Mode::Copy
        };
        Shared::new(config, purpose, mode)
    }

    pub fn selection(&self) -> &Selection {
        self.selection.get().expect("the topics have been listed")
    }

    pub fn topic(&self, name: &str) -> Option<Known> {
        self.topics.borrow().get(name).cloned()
    }

    pub fn is_promoted(&self, name: &str) -> bool {
        self.topics
            .borrow()
            .get(name)
            .is_some_and(|topic| topic.is_promoted)
    }

    /// The topics that have started and are not promoted.
    pub fn mirrored_topics(&self) -> Vec<Str> {
        let topics = self.topics.borrow();
        let mirrored = topics.iter().filter(|(_, topic)| !topic.is_promoted);
        mirrored.map(|(name, _)| name.clone()).collect()
    }

    /// The gaps of the topics that are not promoted.
    pub fn gaps(&self) -> Vec<Gap> {
        let topics = self.topics.borrow();
        let mirrored = topics.iter().filter(|(_, topic)| !topic.is_promoted);
        mirrored
            .flat_map(|(name, topic)| topic.gaps.of_topic(name))
            .collect()
    }

    pub fn info(&self, message: String) {
        (self.config.listener)(Event::Info(message));
    }

    pub fn warn(&self, message: String) {
        let (seen, since) = &mut *self.warnings.borrow_mut();
        if since.elapsed() > WARNING_INTERVAL {
            *seen = BTreeSet::new();
            *since = Instant::now();
        }
        if seen.insert(message.clone()) {
            (self.config.listener)(Event::Warning(message));
        }
    }

    /// Reports until the next round that a topic is not copied.
    pub fn block(&self, topic: &Str, reason: String) {
        self.blocked_topics
            .borrow_mut()
            .insert(topic.clone(), reason);
    }

    /// The state of a partition that an operator has added to a mirror. It is copied once the source has it too.
    pub fn added_in_target(&self, partition: &Progress) -> Option<State> {
        let topics = self.topics.borrow();
        let topic = topics.get(&partition.topic)?;
        let source_partitions = topic.source_partitions?;
        let is_promoted = topic.is_promoted;
        let is_added = partition.partition >= source_partitions
            && partition.state == State::Stopped(StopReason::Deleted)
            && partition.target_end.unwrap_or(0) == 0;
        is_added.then_some(if is_promoted {
            State::Promoted
        } else {
            State::Stopped(StopReason::AddedInTarget { source_partitions })
        })
    }

    pub fn set_errors(&self, task: &'static str, errors: impl IntoIterator<Item = String>) {
        self.errors
            .borrow_mut()
            .insert(task, errors.into_iter().collect());
    }

    /// Whether the last check of the schemas has failed. Otherwise, records that wait for the next one are not stalled,
    /// although it can take minutes under a rate limit.
    pub fn has_schema_error(&self) -> bool {
        self.errors
            .borrow()
            .get("schemas")
            .is_some_and(|errors| !errors.is_empty())
    }

    pub fn report(&self) -> Report {
        let mut report = self.driver.read(|replicator| Report {
            time: Timestamp(now_millis()),
            partitions: replicator.progress().cloned().collect(),
            blocked_topics: self.blocked_topics.borrow().clone(),
            errors: self.driver.errors(),
            warnings: Vec::new(),
            copied_bytes: replicator.copied_bytes(),
            gaps: self.gaps(),
            cut_at: ledger::cut_at(&self.ledger.borrow().entries, self.mirrored_topics().iter()),
        });
        report
            .errors
            .extend(self.errors.borrow().values().flatten().cloned());
        for partition in &mut report.partitions {
            if let Some(state) = self.added_in_target(partition) {
                partition.state = state;
            }
        }
        report.warnings.extend(self.late_warning());
        report
    }

    /// Runs the replicator until `work` completes.
    pub async fn replicate_during<T>(&self, work: impl Future<Output = T>) -> T {
        let tasks = async {
            tokio::select! {
                result = work => result,
                never = self.decide_gaps() => match never {},
            }
        };
        self.driver.run_during(Box::pin(tasks)).await
    }

    /// Runs the replicator, the schemas' task and the reports until `work` completes.
    pub async fn copy_during<T>(&self, work: impl Future<Output = T>) -> T {
        let tasks = async {
            tokio::select! {
                result = work => result,
                never = self.copy_schemas() => match never {},
                never = self.send_reports() => match never {},
            }
        };
        self.replicate_during(Box::pin(tasks)).await
    }

    /// Passes a report to the listener once a second. An error that is in two successive reports also becomes a
    /// warning, and is kept for the heartbeats.
    async fn send_reports(&self) -> Infallible {
        let mut previous = BTreeSet::new();
        let mut incomplete_topics = BTreeSet::new();
        let mut uncompared = BTreeSet::new();
        let mut reported_gaps = Vec::new();
        loop {
            sleep(REPORT_INTERVAL).await;
            self.note_positions();
            let report = self.report();

            // Collect the errors, each with its topic if it concerns only one.
            let mut errors: BTreeSet<_> = report
                .errors
                .iter()
                .map(|error| (None, error.clone()))
                .collect();
            let blocked = report
                .blocked_topics
                .iter()
                .filter(|(_, reason)| *reason != NOT_STARTED);
            errors.extend(blocked.map(|(name, reason)| {
                (
                    Some(name.clone()),
                    format!("{name} is not copied: {reason}"),
                )
            }));

            for partition in &report.partitions {
                let topic = &partition.topic;
                let name = || format!("{}-{}", partition.topic, partition.partition);
                if let Some(start @ 1..) = partition.initial_start
                    && incomplete_topics.insert(topic.clone())
                {
                    self.warn(format!(
                        "{} is copied from offset {start}: the source has deleted earlier records",
                        name()
                    ));
                }
                let error = match (&partition.state, &partition.error) {
                    (State::Stopped(reason), _) => {
                        Some(format!("{} has stopped: {reason}", name()))
                    }
                    // Another mirror is writing.
                    (_, Some(error)) if error.contains(": the log ends at") => None,
                    (_, Some(error)) => Some(format!("{topic} is being retried: {error}")),
                    _ => None,
                };
                errors.extend(error.map(|error| (Some(topic.clone()), error)));
            }
            uncompared = self.warn_of_uncompared(&report, &uncompared);

            // A failure that ends within a second, such as a leader change, is no reason for a warning.
            let lasting: BTreeSet<_> = errors.intersection(&previous).cloned().collect();
            let messages = lasting
                .iter()
                .map(|(_, message)| message)
                .chain(&report.warnings);
            messages.for_each(|message| self.warn(message.clone()));

            if report.gaps != reported_gaps {
                let new = report
                    .gaps
                    .iter()
                    .filter(|gap| !reported_gaps.contains(*gap));
                new.for_each(|gap| self.warn(gap.to_string()));
                reported_gaps.clone_from(&report.gaps);
            }

            self.lasting_errors.replace(lasting);
            previous = errors;
            (self.config.listener)(Event::Report(report));
        }
    }

    /// Warns once of each comparison that was not possible, and returns the partitions that it has warned of.
    fn warn_of_uncompared(&self, report: &Report, reported: &BTreeSet<String>) -> BTreeSet<String> {
        let partitions = report.partitions.iter();
        let uncompared = partitions.filter(|it| it.is_uncompared && it.state == State::Copying);
        let names =
            BTreeSet::from_iter(uncompared.map(|it| format!("{}-{}", it.topic, it.partition)));
        for name in names.difference(reported) {
            self.warn(format!("{name}: {UNCOMPARED}"));
        }
        names
    }

    /// Releases records to the target once every schema that existed when they were fetched is there.
    async fn copy_schemas(&self) -> Infallible {
        let Some(copier) = &self.schemas else {
            match std::future::pending::<Infallible>().await {}
        };
        let mut due = Instant::now();
        let mut comparison_due = due;
        let mut target = self.config.client(Side::Target);
        loop {
            let is_due = Instant::now() >= due && self.is_active.get();
            if is_due && let Err(error) = self.copy_global_configs(&mut target).await {
                self.warn(error.to_string());
            }
            if is_due && Instant::now() >= comparison_due {
                self.warn_of_global_settings().await;
                comparison_due = Instant::now() + WARNING_INTERVAL;
            }
            if !is_due && !self.driver.read(Replicator::awaits_release) {
                sleep(SETUP_PAUSE).await;
                continue;
            }

            self.driver.change(Replicator::prepare_release);
            let result = copier
                .lock()
                .await
                .copy(is_due, &self.mirrored_topics())
                .await;
            if let Ok(round) = &result {
                self.driver.change(Replicator::release);
                self.report_schemas(round);
            }
            self.set_errors(
                "schemas",
                result
                    .err()
                    .map(|error| format!("records wait for their schemas: {error}")),
            );

            if is_due {
                let versions = copier.lock().await.versions();
                due = Instant::now() + self.config.paced(versions, SCHEMAS_PER_INTERVAL, 120);
            }
            sleep(SCHEMA_INTERVAL_MIN).await;
        }
    }

    pub async fn copy_global_configs(&self, target: &mut Client) -> Result<(), Error> {
        let Some((registries, copier)) = self.config.registries.as_ref().zip(self.schemas.as_ref())
        else {
            return Ok(());
        };
        // In a promotion, two tasks call this, and each must see the other's notes.
        let _guard = copier.lock().await;
        copy_global_configs(self.config, registries, target).await
    }

    pub async fn warn_of_global_settings(&self) {
        if let Some(registries) = &self.config.registries {
            for warning in compare_global_settings(registries).await {
                self.warn(warning);
            }
        }
    }

    pub fn report_schemas(&self, round: &SchemaRound) {
        self.set_errors("subject configs", round.config_errors.clone());
        if round.imported > 0 {
            self.info(format!("Copied {} schema versions", round.imported));
        }
        round
            .warnings
            .iter()
            .for_each(|warning| self.warn(warning.clone()));
    }
}
