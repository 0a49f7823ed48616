//! `--promote`: ends a planned move by copying the rest of the topics and making them writable in the target.
//!
//! The mirror cannot stop the source's clients, and a record that is written there after the promotion is never copied.
//! So the source must be at rest: its logs do not grow, no transaction is open, and the copied groups have no members.
//! That is checked before the last records are copied, before the groups' offsets are, and just before the topics
//! become writable. Until then, a failed check leaves them mirrors. Afterwards, the source's end offsets are read once
//! more, so that a late write is reported.
//!
//! `forced.rs` promotes without the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{MirrorState, list_offsets::LATEST};
use milena_client::consumer::list_offsets;
use milena_client::{Client, Error as ClientError};
use milena_config::MIRROR_PROMOTED;
use milena_protocol::{Str, TopicPartition};
use tokio::time::{Instant, sleep, sleep_until};

use crate::catalog::{Action, Catalog, Listed};
use crate::groups::Listing;
use crate::leaders::{self, Unreachable};
use crate::marks::{self, Position};
use crate::offsets::{OffsetCopier, Replaces};
use crate::replicator::{Progress, Replicator, SourceActivity, State, find_activity};
use crate::session::Session;
use crate::settings::Purpose;
use crate::shared::{SETUP_PAUSE, Shared};
use crate::topics::Timing;
use crate::{Compiled, Config, Error, Report, gaps, groups, tombstones};

/// The source must not grow for at least this long.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// Records may wait for a check of the schemas this many times `default.api.timeout.ms`.
const SCHEMA_WAITS_MAX: u32 = 240;

type Offsets = BTreeMap<TopicPartition, i64>;

/// The losses that the user accepts in a planned promotion. Each prevents it otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AcceptedLosses {
    /// A compacted topic may keep keys that the source has deleted.
    pub tombstones: bool,
    /// Share groups have no state in the target.
    pub share_groups: bool,
}

/// A partition that is writable now.
#[derive(Clone, Debug, Default)]
pub struct Promoted {
    pub topic: Str,
    pub partition: i32,
    /// How far it was copied. `None` if its leader has not confirmed the promotion.
    pub copied: Option<i64>,
    /// The source's high watermark after the promotion, if the source could be reached.
    pub source_end: Option<i64>,
    /// Whether an earlier command has promoted it.
    pub was_promoted: bool,
    /// Whether both clusters have grown since that earlier promotion. `copied` is then unknown.
    pub has_diverged: bool,
}

impl Promoted {
    /// Whether it is known to have everything that its source has.
    pub fn is_complete(&self) -> bool {
        self.copied.is_some() && self.copied == self.source_end
    }
}

pub(crate) fn refused(reason: impl std::fmt::Display) -> Error {
    Error::Refused(format!("nothing was promoted: {reason}"))
}

fn growing(topic: &str, index: i32) -> Error {
    refused(format!(
        "{topic}-{index} is still growing in the source. Stop its producers"
    ))
}

/// Copies the rest and promotes the selected topics. For those that were promoted before, it checks the source's end
/// again and adds the offsets of missing groups, because the earlier command may not have got that far.
pub fn promote(
    config: &Config,
    accepted: AcceptedLosses,
) -> Compiled<'_, Result<Vec<Promoted>, Error>> {
    run(config, accepted, Box::pin(async { Ok(()) }))
}

/// Like [`promote`], but runs `last_step` when everything is copied. If that fails, nothing is promoted.
pub fn promote_after<'a>(
    config: &'a Config,
    last_step: Compiled<'a, Result<(), Error>>,
) -> Compiled<'a, Result<Vec<Promoted>, Error>> {
    run(config, AcceptedLosses::default(), last_step)
}

fn run<'a>(
    config: &'a Config,
    accepted: AcceptedLosses,
    last_step: Compiled<'a, Result<(), Error>>,
) -> Compiled<'a, Result<Vec<Promoted>, Error>> {
    Box::pin(async move {
        let shared = Shared::for_copying(config, Purpose::Promote);
        let mut session = Session::new(&shared);
        shared
            .copy_during(Box::pin(session.promote(accepted, last_step)))
            .await
    })
}

impl Session<'_> {
    async fn promote(
        &mut self,
        accepted: AcceptedLosses,
        last_step: Compiled<'_, Result<(), Error>>,
    ) -> Result<Vec<Promoted>, Error> {
        let catalog = self.prepare_all().await?;
        // The ledger also times what this command copies. A failure is reported if a topic depends on it.
        self.shared.load_ledger(&mut self.target).await.ok();
        let mut copier = OffsetCopier::new(self.shared);
        if let Some(error) = copier.learn_target_groups().await.first() {
            return Err(refused(error));
        }
        let mut promoted = self
            .promote_mirrors(&catalog, &mut copier, accepted, last_step)
            .await?;
        let earlier = self.recheck_promoted(&catalog).await?;
        // If the target lacks any record, a group's results may be among those, so its offsets would skip work.
        if !earlier.is_empty() && earlier.iter().all(Promoted::is_complete) {
            self.check_other_promoted().await?;
            add_missing_offsets(&mut copier, &earlier).await?;
        }
        promoted.extend(earlier);
        Ok(promoted)
    }

    /// Fails if a promoted topic that `--topics` leaves out lacks records.
    async fn check_other_promoted(&mut self) -> Result<(), Error> {
        let Some(selection) = self.shared.selection().other_promoted() else {
            return Ok(());
        };
        let catalog = Catalog::discover(&selection, &mut self.source, &mut self.target).await?;
        let others = self.recheck_promoted(&catalog).await?;
        match others.iter().find(|it| !it.is_complete()) {
            None => Ok(()),
            Some(Promoted {
                topic, partition, ..
            }) => Err(Error::Refused(format!(
                "the topics are promoted, but no group's offsets were added, because the promoted {topic}-{partition} \
                 may lack records of the source. If it has no results of these groups, leave it out with --exclude"
            ))),
        }
    }

    /// Completes and promotes the topics that are still being copied.
    async fn promote_mirrors(
        &mut self,
        catalog: &Catalog,
        copier: &mut OffsetCopier<'_>,
        accepted: AcceptedLosses,
        last_step: Compiled<'_, Result<(), Error>>,
    ) -> Result<Vec<Promoted>, Error> {
        let names: Vec<Str> = catalog
            .with_action(&Action::Copy)
            .map(|(name, _)| name.clone())
            .collect();
        if names.is_empty() {
            return if catalog.is_promoted() {
                Ok(Vec::new())
            } else {
                Err(refused("no topic is selected"))
            };
        }

        // Fix the offsets at which the copies end.
        let end_offsets = self.check_at_rest(copier, &names, None).await?;
        let quiet_until = Instant::now() + QUIET_PERIOD;
        self.check_uncopied_groups(&copier.list(false).await, &names, accepted)
            .await?;
        let source = |name: &Str| catalog.topics.get(name)?.0.source.as_ref();
        self.shared.driver.change(|replicator| {
            replicator.allow_final_gaps(|name| source(name).is_some_and(Listed::may_end_in_gap));
            replicator.close_at(&end_offsets);
        });

        // The first round can take long under a rate limit, and no record advances meanwhile.
        self.copy_global_settings().await?;
        self.copy_schemas().await?;
        self.copy_to(&end_offsets).await?;
        self.check_tombstones(&names, accepted).await?;
        let mut report = self.shared.report();
        self.find_lost_records(&mut report).await?;
        check_report(&report)?;
        for warning in report.warnings {
            self.shared.warn(warning);
        }

        // Copy the groups' offsets and the configs only if the source has stayed at rest.
        sleep_until(quiet_until).await;
        self.check_at_rest(copier, &names, Some(&end_offsets))
            .await?;
        self.copy_schemas().await?;
        self.copy_final_state(catalog, copier, &end_offsets).await?;
        self.check_at_rest(copier, &names, Some(&end_offsets))
            .await?;

        // This is the last step that can fail without promoting a topic.
        last_step.await?;
        let mut promoted = set_promoted(&mut self.target, &names).await?;
        for partition in &mut promoted {
            // Producers may already have written more.
            let key = (partition.topic.clone(), partition.partition);
            partition.copied = partition.copied.and(end_offsets.get(&key).copied());
        }

        let after = source_offsets(&mut self.source, &names, false).await;
        let after = after
            .inspect_err(|error| self.shared.warn(error.to_string()))
            .unwrap_or_default();
        Ok(with_source_ends(promoted, after))
    }

    /// Fails if a group may read these topics, and would start in the target without its position.
    async fn check_uncopied_groups(
        &mut self,
        listing: &Listing,
        names: &[Str],
        accepted: AcceptedLosses,
    ) -> Result<(), Error> {
        if let Some(error) = listing.errors.first() {
            return Err(refused(error));
        }
        if listing.may_lack_groups {
            return Err(refused(
                "the mirror may describe only some of the source's groups, so the others would have no offsets in the \
                 target. Give it DESCRIBE on all groups, or name those that move with --groups",
            ));
        }
        if accepted.share_groups {
            return Ok(());
        }

        let mut affected = Vec::new();
        for group in &listing.share_groups {
            // A group whose state cannot be read may have some.
            if groups::has_share_state(&mut self.source, group, names)
                .await
                .unwrap_or(true)
            {
                affected.push(group.as_str());
            }
        }
        if affected.is_empty() {
            return Ok(());
        }
        Err(refused(format!(
            "the state of share groups is not copied, so these would skip or repeat records: {}. Note their offsets with \
             kafka-share-groups.sh --describe, promote with --without-share-groups, and reset their offsets in the \
             target before their consumers start",
            affected.join(", ")
        )))
    }

    /// Fails if the copy of a compacted topic may have missed a tombstone.
    async fn check_tombstones(
        &mut self,
        names: &[Str],
        accepted: AcceptedLosses,
    ) -> Result<(), Error> {
        let shared = self.shared;
        let is_compacted = |name: &Str| {
            shared
                .topic(name)
                .is_some_and(|it| it.delete_retention_ms.is_some())
        };
        // `milena undo` compares all records itself.
        if shared.config.undo.is_some() || !names.iter().any(is_compacted) {
            return Ok(());
        }
        let checked = shared.check_timeliness(&mut self.target).await;
        let finding = match checked {
            Ok(()) => tombstones::describe_late(&shared.late_topics()),
            Err(error) if accepted.tombstones => Some(error.to_string()),
            Err(error) => return Err(refused(error)),
        };
        match finding {
            None => Ok(()),
            Some(reason) if accepted.tombstones => {
                shared.warn(reason);
                Ok(())
            }
            Some(reason) => Err(refused(format!(
                "{reason}. Run --verify, and then this command again. If that fails, delete the topic in the target to \
                 copy it again, or accept those keys with --accept-deleted-keys"
            ))),
        }
    }

    async fn copy_global_settings(&mut self) -> Result<(), Error> {
        self.shared
            .copy_global_configs(&mut self.target)
            .await
            .map_err(refused)?;
        self.shared.warn_of_global_settings().await;
        Ok(())
    }

    async fn copy_schemas(&self) -> Result<(), Error> {
        if let Some(copier) = &self.shared.schemas {
            let round = copier
                .lock()
                .await
                .copy(true, &self.shared.mirrored_topics())
                .await;
            let round = round.map_err(refused)?;
            self.shared.report_schemas(&round);
            if let Some(error) = round.config_errors.first() {
                return Err(refused(error));
            }
        }
        Ok(())
    }

    /// Sets up all topics and partitions that no mirror has started yet.
    async fn prepare_all(&mut self) -> Result<Catalog, Error> {
        let deadline = Instant::now() + self.shared.config.target.api_timeout * 4;
        loop {
            let (catalog, is_pending) = self.prepare().await?;
            // Without topic ids, partitions are added only after the others have been compared.
            let lacks_partitions = catalog
                .with_action(&Action::Copy)
                .any(|(_, topic)| topic.missing_partitions() > 0);
            let checked = check_report(&self.shared.report());
            if !is_pending && (!lacks_partitions || checked.is_err()) || Instant::now() > deadline {
                return checked.map(|()| catalog);
            }
            sleep(SETUP_PAUSE * 2).await;
        }
    }

    /// Returns the source's end offsets, unless they differ from `earlier`, a transaction is open, a group is active,
    /// or a leader is deposed.
    async fn check_at_rest(
        &mut self,
        copier: &mut OffsetCopier<'_>,
        names: &[Str],
        earlier: Option<&Offsets>,
    ) -> Result<Offsets, Error> {
        let listing = copier.list(false).await;
        let unread = gaps::unread(&self.shared.gaps(), &listing.groups);
        if let Some(error) = listing.errors.first().or(unread.first()) {
            return Err(refused(error));
        }

        let topics: BTreeSet<Str> = names.iter().cloned().collect();
        let active = groups::active_groups(&mut self.source, &listing.groups, &topics).await?;
        if !active.is_empty() {
            return Err(refused(format!(
                "these groups have members in the source: {}. Stop their consumers, or exclude them with --groups",
                active
                    .iter()
                    .map(Str::as_str)
                    .collect::<Vec<_>>()
                    .join(", ")
            )));
        }

        let end_offsets = source_offsets(&mut self.source, names, false).await?;
        let stable_offsets = source_offsets(&mut self.source, names, true).await?;
        let deposed = leaders::find_deposed(&mut self.source, names, Unreachable::IsFailure).await;
        if let Some(((topic, index), node)) = deposed.map_err(Error::in_source)? {
            return Err(refused(format!(
                "broker {node} of the source has a newer leader for {topic}-{index}, so its end offset may be \
                 outdated. Run the command again, or give that broker's address to --from"
            )));
        }

        match find_activity(&end_offsets, &stable_offsets, earlier) {
            None => Ok(end_offsets),
            Some(((topic, index), SourceActivity::Growing)) => Err(growing(topic, *index)),
            Some(((topic, index), SourceActivity::OpenTransaction(stable))) => {
                Err(refused(format!(
                    "a transaction that began at offset {stable} of {topic}-{index} is open in the source. Wait until \
                     it ends, or abort it with kafka-transactions.sh"
                )))
            }
        }
    }

    /// Waits until the target's high watermarks have reached these offsets.
    async fn copy_to(&self, end_offsets: &Offsets) -> Result<(), Error> {
        let is_complete = |partition: &Progress| partition.is_copied_to(end_offsets);
        let has_grown = |partition: &Progress| partition.has_grown_beyond(end_offsets);
        let is_stopped = |partition: &Progress| {
            matches!(partition.state, State::Stopped(_)) || has_grown(partition)
        };
        let is_over = |replicator: &Replicator| {
            replicator.progress().all(is_complete) || replicator.progress().any(is_stopped)
        };

        // A wait ends if nothing advances. It is repeated while records wait for a slow check of the schemas.
        for _ in 0..SCHEMA_WAITS_MAX {
            if self.shared.driver.wait_until(is_over).await
                || self.shared.has_schema_error()
                || !self.shared.driver.read(Replicator::awaits_release)
            {
                break;
            }
        }

        // Find out why the wait has ended.
        let report = self.shared.report();
        check_report(&report)?;
        if let Some(partition) = report
            .partitions
            .iter()
            .find(|partition| has_grown(partition))
        {
            return Err(growing(&partition.topic, partition.partition));
        }
        if let Some(partition) = report
            .partitions
            .iter()
            .find(|partition| !is_complete(partition))
        {
            let reason = Report::reason(partition).or(report.errors.first().cloned());
            let reason = reason.unwrap_or_else(|| "it has no leader, or does not advance".into());
            return Err(refused(format!(
                "{}-{} is not copied completely: {reason}",
                partition.topic, partition.partition
            )));
        }

        let copying = report
            .partitions
            .iter()
            .filter(|partition| partition.state == State::Copying);
        if copying.count() < end_offsets.len() {
            return Err(refused(
                "the target lacks partitions of the source. Run the command again",
            ));
        }
        Ok(())
    }

    /// Copies the groups' offsets, the log start offsets, the configs and the ACLs. An attempt leaves out a partition
    /// that is being checked again, as after a leader change, so it is repeated if any partition was.
    async fn copy_final_state(
        &mut self,
        catalog: &Catalog,
        copier: &mut OffsetCopier<'_>,
        end_offsets: &Offsets,
    ) -> Result<(), Error> {
        let mut reason = "the leaders keep changing".to_string();
        for _ in 0..3 {
            self.copy_to(end_offsets).await?;
            let checks = self.shared.driver.read(|replicator| replicator.restarts());
            let mut listing = copier.list(true).await;
            let mut errors = listing.errors;
            errors.extend(self.raise_deleted_positions(&mut listing.groups).await?);
            errors.extend(
                copier
                    .commit_final(&listing.groups, end_offsets, Replaces::Outdated)
                    .await,
            );
            if errors.is_empty() {
                self.shared.log_start_limits.replace(end_offsets.clone());
                errors.extend(self.copy_log_starts(catalog).await);
            }
            errors.extend(self.copy_state(catalog, Timing::Immediately).await);
            match errors.into_iter().next() {
                Some(error) => reason = error,
                None if checks == self.shared.driver.read(|replicator| replicator.restarts()) => {
                    return Ok(());
                }
                None => {}
            }
        }
        Err(refused(reason))
    }
}

/// Copies the offsets that an earlier promotion has left out.
async fn add_missing_offsets(
    copier: &mut OffsetCopier<'_>,
    promoted: &[Promoted],
) -> Result<(), Error> {
    let end_offsets = promoted
        .iter()
        .filter_map(|it| Some(((it.topic.clone(), it.partition), it.copied?)));
    let listing = copier.list(true).await;
    let failures = copier
        .commit_final(&listing.groups, &end_offsets.collect(), Replaces::Mirrored)
        .await;
    match listing.errors.first().or(failures.first()) {
        Some(error) => Err(Error::Refused(format!(
            "the topics are promoted, but {error}"
        ))),
        None => Ok(()),
    }
}

fn check_report(report: &Report) -> Result<(), Error> {
    if let Some((name, reason)) = report.blocked_topics.first_key_value() {
        return Err(refused(format!("{name} is not copied: {reason}")));
    }
    for partition in &report.partitions {
        if let State::Stopped(reason) = &partition.state {
            return Err(refused(format!(
                "{}-{} has stopped: {reason}",
                partition.topic, partition.partition
            )));
        }
    }
    Ok(())
}

/// The high watermarks or last stable offsets of all partitions of these topics.
pub(crate) async fn source_offsets(
    source: &mut Client,
    names: &[Str],
    is_stable: bool,
) -> Result<Offsets, Error> {
    offsets_at(source, names, LATEST, is_stable).await
}

/// Looks up a timestamp in all partitions of these topics of the source.
pub(crate) async fn offsets_at(
    source: &mut Client,
    names: &[Str],
    timestamp: i64,
    is_stable: bool,
) -> Result<Offsets, Error> {
    let attempt = async |source: &mut Client| {
        let mut requested = Offsets::new();
        for topic in source.metadata_once(Some(names), false).await?.topics {
            let name = topic.name.unwrap_or_default();
            ClientError::check_topic(&name, topic.error_code)?;
            requested.extend(
                topic
                    .partitions
                    .iter()
                    .map(|partition| ((name.clone(), partition.partition_index), timestamp)),
            );
        }
        list_offsets(source, &requested, is_stable).await
    };
    let found = source
        .retry("listOffsets", attempt)
        .await
        .map_err(Error::in_source)?;
    Ok(found
        .into_iter()
        .map(|(key, (offset, _))| (key, offset))
        .collect())
}

/// Promotes the topics, and waits for their leaders.
pub(crate) async fn set_promoted(
    target: &mut Client,
    names: &[Str],
) -> Result<Vec<Promoted>, Error> {
    let values = names.iter().map(|name| (name.clone(), Some("true".into())));
    if let Some((name, error)) = marks::set(target, MIRROR_PROMOTED, values)
        .await?
        .pop_first()
    {
        let reason = format!(
            "cannot promote {name}: {error}. Other topics may be promoted, so run the command again"
        );
        return Err(Error::Refused(reason));
    }
    confirm_promotion(target, names).await
}

/// Waits until the leaders of the topics accept producers and have replicated what they have.
pub(crate) async fn confirm_promotion(
    target: &mut Client,
    names: &[Str],
) -> Result<Vec<Promoted>, Error> {
    let deadline = Instant::now() + target.config().api_timeout;
    // The first log end offset that each leader reports after the promotion, and whether that is replicated.
    let mut copied: BTreeMap<TopicPartition, Option<(i64, bool)>> = BTreeMap::new();
    loop {
        target
            .metadata("listTopics", Some(names))
            .await
            .map_err(Error::in_target)?;
        for (name, positions) in marks::probe(target, names).await {
            for (index, position) in (0..).zip(positions) {
                let known = copied.entry((name.clone(), index)).or_default();
                if let Some(Position {
                    state: MirrorState::Promoted,
                    log_end,
                    high_watermark,
                }) = position
                {
                    let end = known.map_or(log_end, |(end, _)| end.min(log_end));
                    *known = Some((end, high_watermark >= end));
                }
            }
        }

        if Instant::now() > deadline
            || copied
                .values()
                .all(|known| matches!(known, Some((_, true))))
        {
            break;
        }
        sleep(SETUP_PAUSE).await;
    }

    let promoted = copied
        .into_iter()
        .map(|((topic, partition), known)| Promoted {
            topic,
            partition,
            copied: known.and_then(|(end, is_replicated)| is_replicated.then_some(end)),
            ..Promoted::default()
        });
    Ok(promoted.collect())
}

/// Also lists the partitions that only the source has.
pub(crate) fn with_source_ends(
    mut promoted: Vec<Promoted>,
    mut source_ends: Offsets,
) -> Vec<Promoted> {
    for partition in &mut promoted {
        partition.source_end = source_ends.remove(&(partition.topic.clone(), partition.partition));
    }
    let added = source_ends.into_iter().filter(|(_, end)| *end > 0);
    promoted.extend(added.map(|((topic, partition), end)| Promoted {
        topic,
        partition,
        copied: Some(0),
        source_end: Some(end),
        ..Promoted::default()
    }));
    promoted
}
