//! The rounds of a mirror. While the driver copies records, each round copies everything else.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use milena_base::{Timestamp, Uuid};
use milena_client::{Address, Client, now_millis};
use milena_protocol::Str;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::acls::AclCopier;
use crate::catalog::{Action, Catalog, NOT_STARTED};
use crate::configs::Changes;
use crate::driver::Driver;
use crate::offsets::OffsetCopier;
use crate::replicator::{Mode, Progress, Replicator, Side, State, StopReason};
use crate::report::UNCOMPARED;
use crate::schemas::{SchemaCopier, SchemaRound};
use crate::topics::{Failures, Timing};
use crate::{Config, Error, Event, Report, marks};

/// The first pause between the steps that set up a topic.
pub(crate) const SETUP_PAUSE: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds the requests to the source's registry while records keep arriving.
const SCHEMA_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// A warning is repeated after this time if its cause persists.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// What the concurrent tasks of a mirror share.
pub(crate) struct Shared<'a> {
    pub config: &'a Config,
    pub driver: Driver<'a>,
    blocked_topics: RefCell<BTreeMap<Str, String>>,
    /// `delete.retention.ms` of the source's compacted topics.
    delete_retentions: RefCell<BTreeMap<Str, i64>>,
    /// The source's number of partitions for the topics that have more in the target, and whether they are promoted.
    source_partitions: RefCell<BTreeMap<Str, (i32, bool)>>,
    /// Only one task at a time may change the modes of the target's subjects.
    pub schemas: Option<Mutex<SchemaCopier<'a>>>,
    /// The failures in the last round of each task.
    errors: RefCell<BTreeMap<&'static str, Vec<String>>>,
    /// The warnings that were passed on, and since when they are collected.
    warnings: RefCell<(BTreeSet<String>, Instant)>,
    /// False until the topics are known, and once all of them are promoted.
    is_active: Cell<bool>,
}

impl<'a> Shared<'a> {
    pub fn new(config: &'a Config, mode: Mode) -> Shared<'a> {
        Shared {
            config,
            driver: Driver::new(config, mode),
            blocked_topics: RefCell::default(),
            delete_retentions: RefCell::default(),
            source_partitions: RefCell::default(),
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

    pub fn for_copying(config: &'a Config) -> Shared<'a> {
        let mode = if config.registries.is_some() {
            Mode::CopyAfterSchemas
        } else {
            Mode::Copy
        };
        Shared::new(config, mode)
    }

    pub fn info(&self, message: String) {
        (self.config.listener)(Event::Info(message));
    }

    pub fn warn(&self, message: String) {
        let (seen, since) = &mut *self.warnings.borrow_mut();
        if since.elapsed() > WARNING_INTERVAL {
            (*seen, *since) = (BTreeSet::new(), Instant::now());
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
        let (source_partitions, is_promoted) =
            *self.source_partitions.borrow().get(&partition.topic)?;
        let is_added = partition.partition >= source_partitions
            && partition.state == State::Stopped(StopReason::Deleted)
            && partition.copied.unwrap_or(0) == 0;
        is_added.then_some(if is_promoted {
            State::Promoted
        } else {
            State::Stopped(StopReason::AddedInTarget { source_partitions })
        })
    }

    fn set_errors(&self, task: &'static str, errors: impl IntoIterator<Item = String>) {
        self.errors
            .borrow_mut()
            .insert(task, errors.into_iter().collect());
    }

    pub fn report(&self) -> Report {
        let mut report = self.driver.read(|replicator| Report {
            time: Timestamp(now_millis()),
            partitions: replicator.progress().cloned().collect(),
            blocked_topics: self.blocked_topics.borrow().clone(),
            errors: self.driver.errors(),
            warnings: Vec::new(),
            copied_bytes: replicator.copied_bytes(),
        });
        report
            .errors
            .extend(self.errors.borrow().values().flatten().cloned());
        for partition in &mut report.partitions {
            if let Some(state) = self.added_in_target(partition) {
                partition.state = state;
            }
        }
        let retentions = self.delete_retentions.borrow();
        let late = report.partitions.iter().filter_map(|partition| {
            let retention_ms = *retentions.get(&partition.topic)?;
            let is_late =
                partition.copied > Some(0) && partition.lag_ms(report.time)? > retention_ms;
            is_late.then_some((&partition.topic, retention_ms))
        });
        let late: BTreeMap<&Str, i64> = late.collect();
        let warnings = late.into_iter().map(|(topic, retention_ms)| {
            format!(
                "{topic}: the lag exceeds delete.retention.ms ({retention_ms}), so the source may remove tombstones \
                 before they are copied, and deleted keys would stay in the target. Check it with --verify"
            )
        });
        let mut warnings: Vec<String> = warnings.collect();
        let shorter = report
            .partitions
            .iter()
            .filter(|partition| partition.deleted_in_target().is_some());
        let shorter: BTreeSet<&Str> = shorter.map(|partition| &partition.topic).collect();
        warnings.extend(shorter.into_iter().map(|topic| {
            format!("{topic}: the target has deleted records that the source still has, by retention or on request")
        }));
        report.warnings = warnings;
        report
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
        self.driver.run_during(tasks).await
    }

    async fn send_reports(&self) -> Infallible {
        let (mut previous_errors, mut incomplete_topics) = (BTreeSet::new(), BTreeSet::new());
        loop {
            sleep(REPORT_INTERVAL).await;
            let report = self.report();
            let mut errors: BTreeSet<String> = report.errors.iter().cloned().collect();
            let blocked = report
                .blocked_topics
                .iter()
                .filter(|(_, reason)| *reason != NOT_STARTED);
            errors.extend(blocked.map(|(name, reason)| format!("{name} is not copied: {reason}")));
            for partition in &report.partitions {
                let name = || format!("{}-{}", partition.topic, partition.partition);
                if let Some(start @ 1..) = partition.initial_start
                    && incomplete_topics.insert(partition.topic.clone())
                {
                    self.warn(format!(
                        "{} is copied from offset {start}: the source has deleted earlier records",
                        name()
                    ));
                }
                match (&partition.state, &partition.error) {
                    (State::Stopped(reason), _) => {
                        errors.insert(format!("{} has stopped: {reason}", name()));
                    }
                    // The offsets in a message change all the time while another mirror is writing.
                    (_, Some(error)) => {
                        let cause = error.split(": the log ends at").next().unwrap_or(error);
                        errors.insert(format!("{} is being retried: {cause}", partition.topic));
                    }
                    _ if partition.is_uncompared => self.warn(format!("{}: {UNCOMPARED}", name())),
                    _ => {}
                }
            }
            // A failure that ends within a second, such as a leader change, is no reason for a warning.
            let lasting = errors.intersection(&previous_errors);
            lasting
                .chain(&report.warnings)
                .for_each(|message| self.warn(message.clone()));
            previous_errors = errors;
            (self.config.listener)(Event::Report(report));
        }
    }

    /// Releases records to the target once every schema that existed when they were fetched is there.
    async fn copy_schemas(&self) -> Infallible {
        let Some(copier) = &self.schemas else {
            return std::future::pending().await;
        };
        let mut due = Instant::now();
        loop {
            let is_due = Instant::now() >= due && self.is_active.get();
            if !is_due && !self.driver.read(Replicator::awaits_release) {
                sleep(SETUP_PAUSE).await;
                continue;
            }
            self.driver.change(Replicator::prepare_release);
            let result = copier.lock().await.copy(is_due).await;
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
                due = Instant::now() + self.config.sync_interval;
            }
            sleep(SCHEMA_INTERVAL_MIN).await;
        }
    }

    pub fn report_schemas(&self, round: &SchemaRound) {
        if round.imported > 0 {
            self.info(format!("Copied {} schema versions", round.imported));
        }
        round
            .warnings
            .iter()
            .for_each(|warning| self.warn(warning.clone()));
    }
}

/// The clients and the memory of the rounds.
pub(crate) struct Session<'a> {
    pub shared: &'a Shared<'a>,
    pub source: Client,
    pub target: Client,
    /// The target's brokers that are known to support mirroring.
    checked_brokers: BTreeSet<(i32, Address)>,
    pub unconfirmed_configs: BTreeMap<Str, Changes>,
    /// The topics, keys and values that the target does not accept.
    pub rejected_configs: BTreeSet<(Str, String, Option<String>)>,
    pub offsets: OffsetCopier,
    pub acls: AclCopier,
}

impl<'a> Session<'a> {
    pub fn new(shared: &'a Shared<'a>) -> Session<'a> {
        Session {
            shared,
            source: shared.config.client(Side::Source),
            target: shared.config.client(Side::Target),
            checked_brokers: BTreeSet::new(),
            unconfirmed_configs: BTreeMap::new(),
            rejected_configs: BTreeSet::new(),
            offsets: OffsetCopier::default(),
            acls: AclCopier::default(),
        }
    }

    /// Checks that all running brokers of the target support mirroring.
    pub async fn check_target(&mut self) -> Result<(), Error> {
        self.target
            .metadata("listBrokers", Some(&[]))
            .await
            .map_err(Error::in_target)?;
        let brokers = self
            .target
            .nodes()
            .values()
            .map(|node| (node.id, node.address.clone()));
        let brokers: BTreeSet<(i32, Address)> = brokers.collect();
        for (id, _) in brokers.difference(&self.checked_brokers) {
            marks::check_support(&mut self.target, *id).await?;
        }
        self.checked_brokers = brokers;
        Ok(())
    }

    /// Lists the topics, and passes the started ones to the replicator. It changes nothing.
    pub async fn discover(&mut self) -> Result<Catalog, Error> {
        self.check_target().await?;
        let catalog =
            Catalog::discover(self.shared.config, &mut self.source, &mut self.target).await?;
        // Many installations share a default cluster id, so that alone proves nothing.
        if self.source.nodes() == self.target.nodes() {
            return Err(Error::Refused(
                "the source and the target are the same cluster".into(),
            ));
        }
        let (mut target_ids, mut retentions, mut blocked) =
            (BTreeSet::<Uuid>::new(), BTreeMap::new(), BTreeMap::new());
        for (name, (topic, action)) in &catalog.topics {
            target_ids.extend(topic.target.as_ref().map(|target| target.id));
            retentions.extend(
                topic
                    .source
                    .as_ref()
                    .and_then(|source| Some((name.clone(), source.delete_retention_ms()?))),
            );
            blocked.extend(action.obstacle().map(|reason| (name.clone(), reason)));
            match (action, topic.mirrored(name)) {
                (Action::Copy | Action::Promoted, Some(mirrored)) => {
                    self.shared
                        .driver
                        .change(|replicator| replicator.set_topic(mirrored));
                }
                (Action::Ignore, Some(mirrored)) if !mirrored.is_promoted => {
                    self.shared.warn(format!(
                        "{name} is ignored: it is a mirror of cluster {}, and the source is {}",
                        mirrored.source.cluster_id, catalog.source_cluster
                    ))
                }
                _ => {}
            }
        }
        self.shared
            .driver
            .change(|replicator| replicator.retain_topics(|id| target_ids.contains(&id)));
        let counts = catalog.topics.iter().filter_map(|(name, (topic, action))| {
            Some((
                name.clone(),
                (
                    topic.fewer_source_partitions()?,
                    *action == Action::Promoted,
                ),
            ))
        });
        self.shared.source_partitions.replace(counts.collect());
        self.shared.delete_retentions.replace(retentions);
        self.shared.blocked_topics.replace(blocked);
        self.shared.is_active.set(!catalog.is_promoted());
        Ok(catalog)
    }

    /// Takes one step of setting up topics and partitions. Also returns whether another step should follow soon.
    pub async fn prepare(&mut self) -> Result<(Catalog, bool), Error> {
        let catalog = self.discover().await?;
        let mut failures = self.set_up_topics(&catalog).await?;
        let has_grown = self.add_partitions(&catalog, &mut failures).await?;
        let is_pending = catalog.topics.iter().any(|(name, (_, action))| {
            let is_step = matches!(
                action,
                Action::Create | Action::Mark | Action::Start | Action::Wait(_)
            );
            is_step && failures.get(name).is_none_or(|error| error.is_retriable())
        });
        let is_pending = is_pending || has_grown && failures.is_empty();
        let failures = failures
            .into_iter()
            .map(|(name, error)| (name, format!("the target rejected a change: {error}")));
        self.shared.blocked_topics.borrow_mut().extend(failures);
        Ok((catalog, is_pending))
    }

    /// Copies configs, log start offsets, group offsets and ACLs. A failure of one does not keep the others back.
    pub async fn copy_state(&mut self, catalog: &Catalog, timing: Timing) -> Vec<String> {
        let describe = |subject: &str, result: Result<Failures, Error>| match result {
            Ok(failures) => failures
                .iter()
                .map(|(name, error)| format!("cannot copy the {subject} of {name}: {error}"))
                .collect(),
            Err(error) => vec![format!("cannot copy the {subject}: {error}")],
        };
        let is_final = timing == Timing::Immediately;
        let mut errors = self
            .offsets
            .copy(self.shared, (&mut self.source, &mut self.target), is_final)
            .await;
        let names = self.trusted_topics(catalog);
        errors.extend(describe(
            "log start offsets",
            self.follow_log_starts(catalog, &names).await,
        ));
        errors.extend(describe("configs", self.copy_configs(&names, timing).await));
        if self.shared.config.copies_acls && !catalog.is_promoted() {
            let result = self
                .acls
                .copy(self.shared, catalog, (&mut self.source, &mut self.target))
                .await;
            errors.extend(describe("ACLs", result.map(|()| Failures::new())));
        }
        errors
    }

    async fn run(&mut self) -> Error {
        let interval = self.shared.config.sync_interval;
        let (mut has_started, mut pause, mut due) = (false, SETUP_PAUSE, Instant::now());
        loop {
            let prepared = self.prepare().await;
            self.shared
                .set_errors("topics", prepared.as_ref().err().map(Error::to_string));
            let (catalog, is_pending) = match prepared {
                Ok(prepared) => prepared,
                Err(error) if !has_started && !error.is_retriable() => return error,
                Err(_) => {
                    sleep(interval).await;
                    continue;
                }
            };
            if !std::mem::replace(&mut has_started, true) && catalog.topics.is_empty() {
                self.shared
                    .warn("No topic of the source is selected yet".into());
            }
            if Instant::now() >= due {
                let errors = self.copy_state(&catalog, Timing::WhenConfirmed).await;
                self.shared.set_errors("state", errors);
                due = Instant::now() + interval;
            }
            let remaining = due.saturating_duration_since(Instant::now());
            sleep(if is_pending {
                pause.min(remaining)
            } else {
                remaining
            })
            .await;
            pause = if is_pending {
                (pause * 2).min(interval)
            } else {
                SETUP_PAUSE
            };
        }
    }
}

/// Copies until the future is dropped, which is safe at any moment. It returns only if the first round fails in a way
/// that waiting does not fix, such as a failed login or a target that does not support mirroring.
pub async fn run(config: &Config) -> Error {
    let shared = Shared::for_copying(config);
    let mut session = Session::new(&shared);
    shared.copy_during(session.run()).await
}
