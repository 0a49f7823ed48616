//! The main loop of a broker's backups.
//!
//! Before it writes, a broker needs a generation, which keeps this cluster's backups apart from those of other
//! histories. It proposes one to the controller if the metadata has none, if a copy of the cluster has written to the
//! current one, or if a log has lost backed-up records. It also looks regularly for a second writer: another cluster
//! that uses the same remote segments. Deletions from the store are suspended until that is ruled out, because this
//! broker may itself be the copy.
//!
//! A backup runs once in each interval, and sooner after a failure, a new leadership or the deletion of a topic.

use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Now};
use milena_metadata::Image;
use milena_node_dirs::recovery::{Generation, Origin};
use milena_tiered::catalog;
use milena_tiered::storage::Identity;
use tracing::{error, info, warn};

use super::after_deletions::RecentDeletions;
use super::age::{Age, MonoMs, mono_ms};
use super::claims::Claims;
use super::latest::Latest;
use super::neighbors::{Neighbors, Observations};
use super::stream_pass::Outcome;
use super::{
    Host, Kinds, Leadership, Progress, Round, Settings, Status, TICK, Task, Writer,
    has_tiered_topic, leader_partitions,
};
use crate::layout::{Component, VERSION_1};
use crate::{Error, blobs};

/// The longest wait before a failed backup is retried, and between two looks for a second writer.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A broker delays its request for a generation by this much for each broker before it, so that usually one is made.
const PROPOSAL_DELAY: Duration = Duration::from_secs(1);
const PROPOSAL_RETRY: Duration = Duration::from_secs(10);
const UNCHECKED: &str = "the broker has not looked for a second writer yet";

/// A generation that the controller has not recorded yet.
struct Proposal {
    generation: Generation,
    due: Instant,
    was_sent: bool,
}

/// The state that ends with a generation, or when the cluster adopts another store.
#[derive(Default)]
struct GenerationState {
    generation: Option<Generation>,
    store: Identity,
    proposal: Option<Proposal>,
    progress: Progress,
    leadership: Leadership,
    deletions: RecentDeletions,
    last_backup: Option<Instant>,
    /// Whether the next backup does not wait for a long interval.
    is_urgent: bool,
    /// Whether the last round has ended before its ordinary logs were copied.
    has_backlog: bool,
    last_check: Option<Instant>,
    /// Whether a look for a second writer has succeeded.
    is_checked: bool,
    /// The other cluster ids that can share the remote segments. They are looked up once.
    related_ids: Vec<String>,
    second_writer: Option<String>,
    observations: Observations,
    latest: Latest,
    age: Age,
}

struct Schedule<H> {
    writer: Arc<Writer<H>>,
    claims: Claims,
    state: GenerationState,
    /// When backups were enabled in this process.
    enabled_at: Option<MonoMs>,
}

pub(super) fn run<H: Host + 'static>(writer: Arc<Writer<H>>) -> impl Future<Output = ()> {
    let identity = &writer.identity;
    let claims = Claims::load(
        identity.disk.clone(),
        identity.checkpoint.clone(),
        identity.node,
    );
    // A copy must not delete its original's segments before it has noticed the original.
    if claims.exist() || writer.host.settings().is_some() || writer.host.is_read_only() {
        writer.suspend_deletions(Some(UNCHECKED));
    }
    let mut schedule = Schedule {
        writer,
        claims,
        state: GenerationState::default(),
        enabled_at: None,
    };
    async move {
        loop {
            schedule.writer.storage.runtime().sleep(TICK).await;
            schedule.tick().await;
        }
    }
}

fn is_due(last: Option<Instant>, wait: Duration, now: Instant) -> bool {
    last.is_none_or(|last| now.since(last) >= wait)
}

impl<H: Host + 'static> Schedule<H> {
    fn now(&self) -> Now {
        self.writer.storage.runtime().now()
    }

    fn neighbors(&self) -> Neighbors<'_> {
        Neighbors::of(&self.writer)
    }

    async fn tick(&mut self) {
        let Some(image) = self.writer.host.image() else {
            return;
        };
        let is_read_only = self.writer.host.is_read_only();
        let Some(settings) = self.writer.host.settings() else {
            self.state = GenerationState::default();
            self.enabled_at = None;
            self.writer.cleanup.clear();
            self.writer.streams.reset();
            // A copy can be made writable between two ticks, and must then look for its original before it deletes.
            let reason = is_read_only.then_some(UNCHECKED);
            self.writer.suspend_deletions(reason);
            return self.writer.host.publish(None);
        };

        let rate = settings.copy_bytes_per_second;
        self.writer.throttle.set_rate(rate);

        let generation = Generation::from_image(&image);
        let store = self.writer.storage.gate().identity();
        if generation != self.state.generation || store != self.state.store {
            self.state = GenerationState {
                generation,
                store,
                ..GenerationState::default()
            };
            self.writer.cleanup.clear();
            self.writer.streams.reset();
        }

        // The broker reports a store that it may not write to.
        if let Some(rank) = self.writer.rank(&image)
            && self.writer.storage.gate().may_write()
            && let Err(error) = self.advance(&image, settings, rank).await
        {
            self.writer.host.report(Task::Backup, Err(error));
        }
        self.publish(settings);
    }

    fn publish(&mut self, settings: Settings) {
        let state = &self.state;
        let now = self.now();
        let enabled_at = *self.enabled_at.get_or_insert(mono_ms(now));
        let restorable_at = state.age.complete_at.filter(|_| !state.progress.is_broken);
        let since = restorable_at.or(state.age.started_at).unwrap_or(enabled_at);
        let is_checked = state.is_checked && !state.observations.is_undecided();
        let unchecked = (state.generation.is_some() && !is_checked).then_some(UNCHECKED);
        let reason = state.second_writer.as_deref().or(unchecked);
        self.writer.suspend_deletions(reason);
        // The report lasts until the operator allows deletions again.
        let generation = state.generation.as_ref();
        let split =
            generation.filter(|it| it.origin == Origin::SecondWriter && !settings.may_delete);
        self.writer.host.publish(Some(Status {
            interval: settings.interval,
            age: Duration::from_millis((mono_ms(now) - since).max(0) as u64),
            measured_at: now.mono,
            backlog: if state.has_backlog {
                self.writer.streams.backlog()
            } else {
                0
            },
            second_writer: state.second_writer.clone().or(split.map(describe_split)),
        }));
    }

    /// Does the work that is due. `rank` is this broker's place among the active brokers, by id. Nothing is written
    /// while a proposed generation is not recorded.
    async fn advance(
        &mut self,
        image: &Image,
        settings: Settings,
        rank: usize,
    ) -> Result<(), Error> {
        let now = self.now().mono;
        if self.state.proposal.is_some() {
            return self.propose(now);
        }

        let is_check_due = is_due(
            self.state.last_check,
            settings.interval.min(RETRY_INTERVAL),
            now,
        );
        if is_check_due {
            self.state.last_check = Some(now);
        }

        let Some(generation) = self.state.generation.clone() else {
            if is_check_due {
                let first = self.neighbors().first_generation(image).await?;
                self.request(first, rank);
            }
            return self.propose(now);
        };

        if is_check_due {
            self.check_second_writer(image, &generation, rank).await?;
            self.publish(settings);
        }

        self.finish_pass(&generation, rank).await?;
        let mut result = Ok(());
        if self.is_backup_due(image, settings, now) {
            result = self.back_up(image, &generation, settings, rank).await;
            self.state.last_backup = Some(now);
            self.state.deletions.on_backup(now);
            self.state.is_urgent = result.is_err();
            self.state.has_backlog = self.writer.streams.backlog() > 0;
        } else if !is_check_due {
            return Ok(());
        }

        result.and(
            self.update_complete_at(image, &generation, settings, rank)
                .await,
        )
    }

    fn is_backup_due(&mut self, image: &Image, settings: Settings, now: Instant) -> bool {
        let state = &mut self.state;
        let node = self.writer.identity.node;
        let partitions = || {
            leader_partitions(image, node)
                .into_iter()
                .map(|it| it.0)
                .collect()
        };
        // The former leader's next backup drops the partition's offsets, so they must not wait for the interval.
        state.is_urgent |= state
            .leadership
            .has_grown(image.provenance.offset, partitions);
        let deleted_topics = self.writer.host.deleted_topic_count();
        let observed_at = self.writer.storage.runtime().now().mono;
        state.deletions.observe(deleted_topics, observed_at);
        let wait_max = if state.deletions.is_backup_due(now) {
            Duration::ZERO
        } else if state.is_urgent || !self.writer.damaged.lock().is_empty() {
            RETRY_INTERVAL
        } else {
            Duration::MAX
        };
        // A restore rebuilds the topic of remote segments, so that topic has to be in the first backup.
        state.is_checked
            && state.proposal.is_none()
            && is_due(state.last_backup, settings.interval.min(wait_max), now)
            && (image.topics.id(catalog::TOPIC).is_some() || !has_tiered_topic(image))
    }

    fn request(&mut self, generation: Generation, rank: usize) {
        self.state.proposal = Some(Proposal {
            generation,
            due: self.now().mono + PROPOSAL_DELAY * rank.min(10) as u32,
            was_sent: false,
        });
    }

    fn propose(&mut self, now: Instant) -> Result<(), Error> {
        let Some(proposal) = self.state.proposal.as_mut().filter(|it| it.due <= now) else {
            return Ok(());
        };
        proposal.due = now + PROPOSAL_RETRY;
        self.writer.host.propose(&proposal.generation);
        if !std::mem::replace(&mut proposal.was_sent, true) {
            return Ok(());
        }
        Err(Error::local(
            "the controller has not recorded a generation. It may be unavailable, or deny this broker to alter the \
             cluster's configs",
        ))
    }

    /// Leaves a generation that another history has written to.
    fn split(&mut self, generation: &Generation, rank: usize) {
        let neighbors = self.neighbors();
        let next = neighbors.new_generation(Origin::SecondWriter, Some(&generation.id));
        self.set_second_writer(Some(describe_split(&next)));
        self.request(next, rank);
    }

    fn set_second_writer(&mut self, found: Option<String>) {
        if let Some(found) = found.as_ref().filter(|_| found != self.state.second_writer) {
            self.writer.suspend_deletions(Some(found));
            error!(
                "Remote storage has a second writer: {found}. Nothing is deleted from the store, and both histories \
                 stay restorable. See docs/operations/backup.md."
            );
        }
        self.state.second_writer = found;
    }

    async fn check_second_writer(
        &mut self,
        image: &Image,
        current: &Generation,
        rank: usize,
    ) -> Result<(), Error> {
        let storage = &self.writer.storage;
        let layout = self.writer.layout(current);
        if self.claims.is_contested(storage, &layout, image).await? {
            self.split(current, rank);
            return Ok(());
        }

        if self.state.related_ids.is_empty() {
            self.state.related_ids = self.neighbors().related_ids().await?;
        }
        let neighbors = Neighbors::of(&self.writer);
        let observations = &mut self.state.observations;
        let others = neighbors.others(current).await?;
        let second_writer = match neighbors
            .second_writer(current, &others, observations)
            .await?
        {
            None => {
                neighbors
                    .related_writer(current, &self.state.related_ids, observations)
                    .await?
            }
            found => found,
        };

        if !self.state.is_checked {
            let mut ids = Vec::from_iter(others.iter().map(|other| other.id.as_str()));
            ids.extend(neighbors.has_version_1().await?.then_some(VERSION_1));
            log_generations(current, &ids);
        }
        observations.finish_check();
        self.set_second_writer(second_writer);
        self.state.is_checked = true;
        Ok(())
    }

    /// Renews this broker's claim to the generation, and writes its share of one backup.
    async fn back_up(
        &mut self,
        image: &Image,
        generation: &Generation,
        settings: Settings,
        rank: usize,
    ) -> Result<(), Error> {
        let writer = self.writer.clone();
        let storage = &*writer.storage;
        let layout = &writer.layout(generation);
        let Some(sole_writer) = self.claims.renew(storage, layout, image).await? else {
            self.split(generation, rank);
            return Ok(());
        };
        writer.last_claim.set(layout, self.now().mono);

        let round = Round {
            writer: &writer,
            storage,
            generation,
            layout,
            image,
            kinds: Kinds::new(image),
            node: writer.identity.node,
            sole_writer,
            settings,
        };

        let mut metadata = Ok(());
        if rank == 0 {
            metadata = round.back_up_metadata().await;
        }
        let earlier = self.claims.earlier_keys(layout, image);
        let partitions = round.back_up_partitions(&mut self.state.progress, earlier);
        let Some(truncated) = metadata.and(partitions.await)? else {
            writer.host.report(Task::Backup, Ok(()));
            return Ok(());
        };

        self.end_truncated(generation, &truncated, rank);
        Ok(())
    }

    /// Takes the outcome of a pass that has outlasted its round.
    async fn finish_pass(&mut self, generation: &Generation, rank: usize) -> Result<(), Error> {
        let Some(outcome) = self.writer.streams.take_outcome() else {
            return Ok(());
        };
        let unfinished = self.state.progress.unfinished_part.take();
        self.state.is_urgent |= !matches!(outcome, Outcome::Complete) || unfinished.is_none();
        match (outcome, unfinished) {
            (Outcome::Complete, Some((part, mut positions))) => {
                self.writer.streams.remove_skipped(&mut positions);
                let key = self.writer.layout(generation).positions(part);
                blobs::write_positions(&self.writer.storage, &key, part.time, &positions).await?;
                self.state.progress.is_broken = false;
            }
            (Outcome::Truncated(name), _) => self.end_truncated(generation, &name, rank),
            (Outcome::Failed(error), _) => return Err(error),
            (Outcome::Complete | Outcome::Unfinished, _) => {}
        }
        Ok(())
    }

    fn end_truncated(&mut self, generation: &Generation, truncated: &str, rank: usize) {
        // Further backups in this generation would replace the only copy of the lost records.
        let id = &generation.id;
        warn!(
            "{truncated} ends below the offsets of its backup. Generation {id} keeps that backup, and a new one begins."
        );
        self.request(
            self.neighbors().new_generation(Origin::Truncated, Some(id)),
            rank,
        );
    }

    /// Finds the time of the last backup that has the parts of all brokers.
    async fn update_complete_at(
        &mut self,
        image: &Image,
        generation: &Generation,
        settings: Settings,
        rank: usize,
    ) -> Result<(), Error> {
        let storage = &self.writer.storage;
        let layout = self.writer.layout(generation);
        let required = Component::required(image);
        let latest = &mut self.state.latest;
        // A backup takes its time slightly after its interval begins, so the next one can be earlier by as much.
        let mut age_max = settings.interval.saturating_sub(TICK);
        if rank > 0 {
            latest.read_summary(storage, &layout).await?;
            // The backup takes time, and then waits for the first broker's next check.
            age_max += settings.interval.min(2 * RETRY_INTERVAL);
        }
        let due = latest.older_than(&required, age_max, storage.runtime().now().wall);
        latest.list(storage, &layout, &due).await?;
        let now = storage.runtime().now();
        self.state
            .age
            .update(latest.times.clone(), &required, generation.started, now);
        if rank == 0 && image.cluster.brokers.len() > 1 {
            latest.write_summary(storage, &layout).await?;
        }
        Ok(())
    }
}

fn describe_split(next: &Generation) -> String {
    format!(
        "another copy of this cluster has written to generation {}, so this cluster continues as generation {}",
        next.parent.as_deref().unwrap_or_default(),
        next.id
    )
}

fn log_generations(current: &Generation, others: &[&str]) {
    let id = &current.id;
    let list = others.join(", ");
    if others.is_empty() {
        info!("Backups are written to generation {id}.");
    } else if current.origin == Origin::Founded {
        warn!(
            "Backups are written to generation {id}. Remote storage also has a backup of another cluster with this id, \
             which is kept: {list}. If these nodes were formatted after a loss, stop them and run milena restore --list."
        );
    } else {
        info!(
            "Backups are written to generation {id}. The backups of other generations are kept: {list}."
        );
    }
}
