//! The main loop of a running mirror, which keeps the target's topics in line with the source's.
//!
//! Kafka does not notify clients of new topics or changed configs, so the loop polls in rounds. Each round lists both
//! clusters, takes the next setup step for new topics, and passes those that are ready to the replicator. It then
//! copies configs, ACLs and log start offsets. Rounds are rarer in large clusters, to limit the traffic of an idle
//! mirror.
//!
//! Records, group offsets and schemas are copied by other tasks, which [`run`] starts. The other commands use single
//! steps of a [`Session`].

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Uuid};
use milena_client::{Address, Client};
use milena_config::{MIRROR_GAPS, MIRROR_SETTINGS};
use milena_protocol::Str;
use tokio::time::{Instant, sleep};

use crate::acls::AclCopier;
use crate::catalog::{self, Action, Catalog, Listed, Topic};
use crate::configs::{self, Changes, TopicConfigs};
use crate::offsets::OffsetCopier;
use crate::replicator::Side;
use crate::settings::{Purpose, Selection, Settings};
use crate::shared::{Known, SETUP_PAUSE, Shared};
use crate::topics::{Failures, Timing};
use crate::{Compiled, Config, Error, marks, replicas};

/// The pause between two listings grows by one sync interval for this many topics.
const TOPICS_PER_INTERVAL: usize = 10;
const INTERVALS_MAX: u32 = 120;
/// After each listing, all configs of this many topics are compared. They take ten times the bytes.
const COMPARED_TOPICS_MIN: usize = 20;
const COMPARISON_TURNS_MAX: usize = 15;

/// The clients and the memory of the rounds.
pub(crate) struct Session<'a> {
    pub shared: &'a Shared<'a>,
    pub source: Client,
    pub target: Client,
    /// The target's brokers that are known to support mirroring.
    checked_brokers: BTreeSet<(BrokerId, Address)>,
    pub unconfirmed_configs: BTreeMap<Str, Changes>,
    /// The topics, keys and values that the target does not accept.
    pub rejected_configs: BTreeSet<(Str, String, Option<String>)>,
    /// The configs that the last listing had of each topic in both clusters.
    listed_configs: BTreeMap<Str, Vec<TopicConfigs>>,
    listings: usize,
    is_plan_valid: bool,
    is_reconfigured: bool,
    pub acls: AclCopier,
    /// The ids of the source and the target, once the topics have been listed.
    pub cluster_ids: [String; 2],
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
            listed_configs: BTreeMap::new(),
            listings: 0,
            is_plan_valid: false,
            is_reconfigured: false,
            acls: AclCopier::default(),
            cluster_ids: Default::default(),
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
        let brokers: BTreeSet<(BrokerId, Address)> = brokers.collect();
        for (id, _) in brokers.difference(&self.checked_brokers) {
            marks::check_support(&mut self.target, *id).await?;
        }
        self.checked_brokers = brokers;
        Ok(())
    }

    /// Combines the flags with the settings that the target has stored, once.
    async fn resolve_selection(&mut self) -> Result<&'a Selection, Error> {
        let shared = self.shared;
        if let Some(selection) = shared.selection.get() {
            return Ok(selection);
        }
        let (_, in_target) = catalog::list(Side::Target, &mut self.target, &|_| true).await?;
        let metadata = self.source.metadata("listBrokers", Some(&[])).await;
        let cluster_id = metadata
            .map_err(Error::in_source)?
            .cluster_id
            .unwrap_or_default();
        let selection = Selection::resolve(shared.config, shared.purpose, &cluster_id, &in_target)?;
        if shared.config.reconfigures && shared.writes {
            self.store_exclusions(&selection, &cluster_id, &in_target)
                .await?;
        }
        if let Some(flags) = selection.inherited() {
            shared.info(format!(
                "With the settings that the target has stored, this runs as {flags}"
            ));
        }
        Ok(shared.selection.get_or_init(|| selection))
    }

    /// The rounds see only the selected topics, so the mirrors that `--reconfigure` excludes get their settings here.
    async fn store_exclusions(
        &mut self,
        selection: &Selection,
        source_cluster: &str,
        in_target: &BTreeMap<Str, Listed>,
    ) -> Result<(), Error> {
        let values = in_target.iter().filter_map(|(name, listed)| {
            let source = listed.mark().source?;
            let settings = selection.exclusion(name, listed.settings())?;
            (source.cluster_id == source_cluster && !listed.has_unknown_format())
                .then(|| (name.clone(), Some(settings.text())))
        });
        let mut failures = marks::set(&mut self.target, MIRROR_SETTINGS, values).await?;
        failures
            .pop_first()
            .map_or(Ok(()), |(_, error)| Err(Error::in_target(error)))
    }

    /// Another process may have stored `--standby` since this one has started.
    pub fn settings_for_new_topics(&self, catalog: &Catalog) -> Settings {
        let mut settings = self.shared.selection().settings.clone();
        if !self.shared.config.reconfigures || self.is_reconfigured {
            let copied = catalog.with_action(&Action::Copy);
            let mut stored = copied.filter_map(|(_, topic)| topic.target.as_ref()?.settings());
            settings.is_standby |= stored.any(|it| it.is_standby);
        }
        settings
    }

    /// Lists the topics, and passes the started ones to the replicator.
    pub async fn discover(&mut self) -> Result<Catalog, Error> {
        self.check_target().await?;
        let selection = self.resolve_selection().await?;
        let mut catalog = Catalog::discover(selection, &mut self.source, &mut self.target).await?;
        replicas::block_weaker(self.shared.config, &mut catalog);
        self.cluster_ids = [
            catalog.source_cluster.clone(),
            catalog.target_cluster.clone(),
        ];

        // Many installations share a default cluster id, so that alone proves nothing.
        if self.source.nodes() == self.target.nodes() {
            return Err(Error::Refused(
                "the source and the target are the same cluster".into(),
            ));
        }

        let shared = self.shared;
        let mut target_ids = BTreeSet::<Uuid>::new();
        let mut known = BTreeMap::new();
        let mut blocked = BTreeMap::new();
        for (name, (topic, action)) in &catalog.topics {
            target_ids.extend(topic.target.as_ref().map(|target| target.id));
            blocked.extend(action.obstacle().map(|reason| (name.clone(), reason)));
            match (action, topic.mirrored(name)) {
                (Action::Copy | Action::Promoted, Some(mirrored)) => {
                    known.insert(
                        name.clone(),
                        self.known(name, topic, mirrored.target_id, mirrored.is_promoted),
                    );
                    shared
                        .driver
                        .change(|replicator| replicator.set_topic(mirrored));
                }
                (Action::Create | Action::Mark | Action::Start, _) => {
                    shared.seen_unstarted.borrow_mut().insert(name.clone());
                }
                (Action::Ignore, Some(mirrored)) if !mirrored.is_promoted => shared.warn(format!(
                    "{name} is ignored: it is a mirror of cluster {}, and the source is {}",
                    mirrored.source.cluster_id, catalog.source_cluster
                )),
                _ => {}
            }
        }

        // Forget the topics that were deleted in the target, so that a recreated one inherits no state.
        shared
            .driver
            .change(|replicator| replicator.retain_topics(|id| target_ids.contains(&id)));
        for (name, previous) in shared.topics.replace(known) {
            if !target_ids.contains(&previous.target_id) {
                shared.ledger.borrow_mut().forget(&name);
                let limits = &mut *shared.log_start_limits.borrow_mut();
                limits.retain(|(topic, _), _| *topic != name);
            }
        }

        shared.blocked_topics.replace(blocked);
        shared.is_active.set(!catalog.is_promoted());
        self.check_modes(&catalog);
        Ok(catalog)
    }

    fn known(&self, name: &Str, topic: &Topic, target_id: Uuid, is_promoted: bool) -> Known {
        let previous = self
            .shared
            .topic(name)
            .filter(|it| it.target_id == target_id);
        let mut gaps = topic
            .target
            .as_ref()
            .and_then(Listed::gaps)
            .unwrap_or_default();
        gaps.merge(&previous.map(|it| it.gaps).unwrap_or_default());
        Known {
            target_id,
            is_promoted,
            is_compacted: topic.is_compacted(),
            delete_retention_ms: topic.source.as_ref().and_then(Listed::delete_retention_ms),
            source_partitions: topic.fewer_source_partitions(),
            gaps,
        }
    }

    /// Reports the topics that have no stored mode, and the standbys that a promotion has ended.
    fn check_modes(&self, catalog: &Catalog) {
        let shared = self.shared;
        let config = self.shared.config;
        let stored = |topic: &Topic| topic.target.as_ref()?.settings();
        let unchosen = catalog
            .with_action(&Action::Copy)
            .find(|(_, topic)| stored(topic).is_none());
        if let Some((name, _)) = unchosen.filter(|_| !config.is_standby && !config.reconfigures) {
            shared.warn(format!(
                "{name} has no stored mode, so the target keeps the records that the source deletes. Run the mirror \
                 once with --standby to confirm that, or with --reconfigure to follow the source's deletions"
            ));
        }
        let ended = catalog.with_action(&Action::Promoted).find(|(_, topic)| {
            topic.source.is_some()
                && (config.is_standby || stored(topic).is_some_and(|it| it.is_standby))
        });
        let error = ended.filter(|_| shared.purpose != Purpose::Promote).map(|(name, _)| {
            format!(
                "{name} is promoted, so the standby no longer protects it. To copy it again, delete it in the target. \
                 Otherwise, leave it out with --exclude"
            )
        });
        shared.set_errors("modes", error);
    }

    /// Takes one step of setting up topics and partitions. Also returns whether another step should follow soon.
    pub async fn prepare(&mut self) -> Result<(Catalog, bool), Error> {
        let catalog = self.discover().await?;
        if !self.is_plan_valid && !self.validate_first_run(&catalog).await? {
            return Ok((catalog, true));
        }
        self.is_plan_valid = true;
        let mut failures = self.set_up_topics(&catalog).await?;
        let has_grown = self.add_partitions(&catalog, &mut failures).await?;
        let has_stored = self.store_notes(&catalog, &mut failures).await?;

        let is_pending = catalog.topics.iter().any(|(name, (_, action))| {
            let is_step = matches!(
                action,
                Action::Create | Action::Mark | Action::Start | Action::Wait(_)
            );
            is_step && failures.get(name).is_none_or(|error| error.is_retriable())
        });
        let is_pending = is_pending || (has_grown || has_stored) && failures.is_empty();
        let failures = failures.into_iter().map(|(name, error)| match error {
            milena_client::Error::Config(reason) => (name, reason),
            error => (name, format!("the target rejected a change: {error}")),
        });
        self.shared.blocked_topics.borrow_mut().extend(failures);
        Ok((catalog, is_pending))
    }

    /// Stores the settings that flags have changed, and gaps that another mirror has overwritten. Returns whether there
    /// were any.
    async fn store_notes(
        &mut self,
        catalog: &Catalog,
        failures: &mut Failures,
    ) -> Result<bool, Error> {
        let shared = self.shared;
        let config = self.shared.config;
        let mut due = Vec::new();
        for (name, topic) in catalog.with_action(&Action::Copy) {
            let (Some(target), Some(known)) = (&topic.target, shared.topic(name)) else {
                continue;
            };
            let stored = target.settings();
            let own = &shared.selection().settings;
            let settings = match stored.clone() {
                _ if config.reconfigures && !self.is_reconfigured => Some(own.clone()),
                Some(stored) => Some(stored.strengthened(config, shared.purpose)),
                None => config.is_standby.then(|| own.clone()),
            };
            let mut changes = Changes::new();
            if settings != stored {
                changes.insert(
                    MIRROR_SETTINGS.into(),
                    settings.map(|settings| settings.text()),
                );
            }
            if target.gaps().unwrap_or_default() != known.gaps {
                changes.insert(MIRROR_GAPS.into(), Some(known.gaps.text()));
            }
            due.extend((!changes.is_empty()).then(|| (name.clone(), changes)));
        }

        // Only a listing that shows the new settings ends the change, because a broker's metadata can be behind.
        self.is_reconfigured |= due.is_empty();
        failures.extend(configs::alter(&mut self.target, &due).await?);
        Ok(!due.is_empty())
    }

    /// The topics whose configs are compared after this listing: those whose turn it is, those whose retention has
    /// changed in either cluster, and those with an unconfirmed change.
    fn due_for_comparison(&mut self, catalog: &Catalog) -> Vec<Str> {
        let mut names = self.trusted_topics(catalog);
        let turns = names
            .len()
            .div_ceil(COMPARED_TOPICS_MIN)
            .clamp(1, COMPARISON_TURNS_MAX);
        self.listings += 1;
        let previous = std::mem::take(&mut self.listed_configs);
        let mut index = 0;
        names.retain(|name| {
            let (topic, _) = &catalog.topics[name];
            let both = topic.source.iter().chain(&topic.target);
            let listed: Vec<TopicConfigs> = both
                .filter_map(|listed| listed.configs.clone().ok())
                .collect();
            let has_changed = previous.get(name) != Some(&listed);
            self.listed_configs.insert(name.clone(), listed);
            index += 1;
            has_changed
                || (index + self.listings).is_multiple_of(turns)
                || self.unconfirmed_configs.contains_key(name)
        });
        names
    }

    /// Copies configs and ACLs. A failure of one does not keep the other back.
    pub async fn copy_state(&mut self, catalog: &Catalog, timing: Timing) -> Vec<String> {
        let names = match timing {
            Timing::WhenConfirmed => self.due_for_comparison(catalog),
            _ => self.trusted_topics(catalog),
        };
        let result = self.copy_configs(catalog, &names, timing).await;
        if !result.as_ref().is_ok_and(Failures::is_empty) {
            self.listed_configs
                .retain(|name, _| names.binary_search(name).is_err());
        }
        let mut errors = describe("configs", result);
        if self.shared.selection().settings.copies_acls && !catalog.is_promoted() {
            let result = self
                .acls
                .copy(self.shared, catalog, (&mut self.source, &mut self.target))
                .await;
            errors.extend(describe("ACLs", result.map(|()| Failures::new())));
        }
        errors
    }

    pub async fn copy_log_starts(&mut self, catalog: &Catalog) -> Vec<String> {
        let names = self.trusted_topics(catalog);
        describe(
            "log start offsets",
            self.follow_log_starts(catalog, &names).await,
        )
    }

    /// Follows the log start offsets, which needs no listing, until the next one is due.
    async fn idle(&mut self, catalog: &Catalog, is_unsettled: bool) {
        let shared = self.shared;
        let config = self.shared.config;
        let count = if is_unsettled {
            0
        } else {
            catalog.topics.len()
        };
        let due = Instant::now() + config.paced(count, TOPICS_PER_INTERVAL, INTERVALS_MAX);
        loop {
            shared.set_errors("log starts", self.copy_log_starts(catalog).await);
            sleep(config.sync_interval).await;
            if shared.needs_discovery.take() || Instant::now() >= due {
                return;
            }
        }
    }

    async fn run(&mut self) -> Error {
        let shared = self.shared;
        let interval = self.shared.config.sync_interval;
        let mut pause = SETUP_PAUSE;
        loop {
            let is_first_round = !self.is_plan_valid;
            let prepared = self.prepare().await;
            shared.set_errors("topics", prepared.as_ref().err().map(Error::to_string));
            let (catalog, is_pending) = match prepared {
                Ok(prepared) => prepared,
                Err(error) if is_first_round && !error.is_retriable() => return error,
                Err(_) => {
                    sleep(interval).await;
                    continue;
                }
            };
            if is_first_round && catalog.topics.is_empty() {
                shared.warn("No topic of the source is selected yet".into());
            }

            // A step that stays pending must not keep the other topics' configs back.
            if is_pending && pause < interval {
                sleep(pause).await;
                pause *= 2;
                continue;
            }

            let errors = self.copy_state(&catalog, Timing::WhenConfirmed).await;
            let is_unsettled = is_pending || !self.unconfirmed_configs.is_empty();
            shared.set_errors("state", errors);
            self.idle(&catalog, is_unsettled).await;
            if !is_pending {
                pause = SETUP_PAUSE;
            }
        }
    }
}

fn describe(subject: &str, result: Result<Failures, Error>) -> Vec<String> {
    match result {
        Ok(failures) => failures
            .iter()
            .map(|(name, error)| format!("cannot copy the {subject} of {name}: {error}"))
            .collect(),
        Err(error) => vec![format!("cannot copy the {subject}: {error}")],
    }
}

/// Copies until the future is dropped, which is safe at any moment. It returns only if the first round fails in a way
/// that waiting does not fix, such as a failed login, an invalid plan, or a target that does not support mirroring.
pub fn run(config: &Config) -> Compiled<'_, Error> {
    Box::pin(copy(config))
}

async fn copy(config: &Config) -> Error {
    let shared = Shared::for_copying(config, Purpose::Copy);
    let mut session = Session::new(&shared);
    let tasks = async {
        tokio::select! {
            error = session.run() => error,
            never = OffsetCopier::new(&shared).run() => match never {},
            never = Session::new(&shared).watch_losses() => match never {},
            never = shared.refresh_offsets() => match never {},
            never = shared.send_heartbeats() => match never {},
        }
    };
    shared.copy_during(Box::pin(tasks)).await
}
