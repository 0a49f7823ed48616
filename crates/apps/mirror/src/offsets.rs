//! Copies the committed offsets of groups so that no application skips work after a failover.
//!
//! An application commits an input offset after it has written its results, possibly to another topic. If that offset
//! reached the target before the results, a failover would lose them. So offsets are copied in cuts: the mirror reads
//! the groups' offsets, then the end offsets of all selected partitions, and commits the former once it has copied up
//! to the latter. [`Cut`] has the rules.
//!
//! An application may delete its input once it has committed it, as Kafka Streams does. So a cut also has the source's
//! log start offsets, which are read before the groups' offsets, and the target follows them only after its commits.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{ErrorCode, Timestamp, Uuid};
use milena_client::consumer::list_offsets;
use milena_client::{Client, Error as ClientError, now_millis};
use milena_protocol::{Str, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use crate::groups::{self, Commit, Commits, Group, Listing};
use crate::leaders::{self, Unreachable};
use crate::replicator::{Cut, PartitionOffsets, Side, State, TargetOffset, next_offset};
use crate::shared::Shared;
use crate::source_records::look_up;
use crate::{Error, Report, gaps, ledger};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A cut is held up if none of the partitions that it waits for has advanced for this many sync intervals.
const STALL_INTERVALS: u32 = 4;
const STALL_TIME_MIN: Duration = Duration::from_secs(3);
/// Unchanged offsets are compared with the target's again after this time, in case those were deleted.
const RECHECK_INTERVAL: Duration = Duration::from_mins(10);
/// While no offset changes, the pause grows by one sync interval for this many offsets. A group counts as four.
const IDLE_OFFSETS_PER_INTERVAL: usize = 200;
/// A cut requests the metadata of all partitions from every broker.
const CUT_PARTITIONS_PER_INTERVAL: usize = 10_000;
const INTERVALS_MAX: u32 = 12;

/// A cut whose records are being copied.
struct Pending {
    cut: Cut,
    taken_at: Timestamp,
    /// Those whose offsets have changed.
    groups: Vec<Group>,
    log_starts: PartitionOffsets,
    /// Whether all groups could be read.
    is_complete: bool,
    /// The number of partitions that it waits for.
    waiting_count: usize,
    /// The sum of their positions.
    position_sum: i128,
    advanced_at: Instant,
}

/// The source's offsets that were last copied for a group.
struct Copied {
    commits: Commits,
    /// The lower offsets that the group got instead, because the target's logs ended there.
    limited: PartitionOffsets,
}

/// Which offsets of the target a commit may replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replaces {
    /// Any lower offset, and a mirror's higher one if the source's group was reset.
    Outdated,
    /// Only a mirror's lower offset, because consumers may have started.
    Mirrored,
}

pub(crate) struct OffsetCopier<'a> {
    shared: &'a Shared<'a>,
    pub source: Client,
    pub target: Client,
    /// While no group's offsets differ from these, no cut is taken.
    copied: BTreeMap<Str, Copied>,
    /// Since when they count as copied.
    copied_since: Instant,
    /// The ids of the target's topics into which they were copied.
    copied_into: Vec<Uuid>,
    /// The groups that the source is asked for even if it does not list them.
    known: BTreeSet<Str>,
    pending: Option<Pending>,
    /// The failures of the last cut's commits.
    refusals: Vec<String>,
}

impl<'a> OffsetCopier<'a> {
    pub fn new(shared: &'a Shared<'a>) -> OffsetCopier<'a> {
        OffsetCopier {
            shared,
            source: shared.config.client(Side::Source),
            target: shared.config.client(Side::Target),
            copied: BTreeMap::new(),
            copied_since: Instant::now(),
            copied_into: Vec::new(),
            known: BTreeSet::new(),
            pending: None,
            refusals: Vec::new(),
        }
    }

    pub async fn run(mut self) -> Infallible {
        let shared = self.shared;
        let mut due = Instant::now();
        let mut has_learned = false;
        loop {
            sleep(CHECK_INTERVAL).await;
            if shared.mirrored_topics().is_empty() {
                self.pending = None;
                ["groups", "cut", "offsets"]
                    .into_iter()
                    .for_each(|task| shared.set_errors(task, None));
                continue;
            }
            if Instant::now() >= due {
                if let Err(error) = shared.load_ledger(&mut self.target).await {
                    shared.warn(ledger::describe_failure(&error));
                }
                has_learned = has_learned || self.learn_target_groups().await.is_empty();
                let pause = self.read_source().await;
                due = Instant::now() + pause;
            }
            self.advance().await;
        }
    }

    /// Notes the groups that have offsets in the target, because the source may not list them. Returns the failures.
    pub async fn learn_target_groups(&mut self) -> Vec<String> {
        let selection = self.shared.selection();
        let listing = groups::list(Side::Target, &mut self.target, selection, false).await;
        let reads_mirror = |group: &Group| {
            group
                .commits
                .keys()
                .any(|key| self.shared.topics.borrow().contains_key(&key.0))
        };
        self.known.extend(
            listing
                .groups
                .into_iter()
                .filter(reads_mirror)
                .map(|group| group.id),
        );
        listing.errors
    }

    /// The source's groups, with their offsets in the selected topics.
    pub async fn list(&mut self, requires_stable: bool) -> Listing {
        let selection = self.shared.selection();
        let mut listing =
            groups::list_source(&mut self.source, selection, &self.known, requires_stable).await;
        listing
            .check_completeness(&mut self.source, selection)
            .await;
        listing
            .warnings
            .drain(..)
            .for_each(|warning| self.shared.warn(warning));
        for group in &mut listing.groups {
            group
                .commits
                .retain(|(topic, _), _| selection.has_topic(topic));
        }
        if listing.errors.is_empty() {
            self.known.clear();
        }
        let with_offsets = listing
            .groups
            .iter()
            .filter(|group| !group.commits.is_empty());
        self.known
            .extend(with_offsets.map(|group| group.id.clone()));
        listing
    }

    /// Takes a cut if offsets have changed and none is pending. Returns the time until the next call.
    async fn read_source(&mut self) -> Duration {
        let shared = self.shared;
        let taken_at = Timestamp(now_millis());
        let mut log_starts = self.source_log_starts();
        let Listing {
            mut groups,
            mut errors,
            names,
            ..
        } = self.list(false).await;

        // The target must not delete input that an unread or omitted group may still need.
        let is_complete = errors.is_empty();
        let omitted = self.note_omitted_groups(&names, is_complete);
        log_starts.retain(|key, _| is_complete && !self.has_cut_of_any(key, &omitted));

        for group in &mut groups {
            group
                .commits
                .retain(|(topic, _), _| !shared.is_promoted(topic));
        }
        errors.extend(gaps::unread(&shared.gaps(), &groups));
        self.note_groups_without_cut(&groups, is_complete);
        self.forget_outdated_copies();

        let size: usize = groups.iter().map(|group| 4 + group.commits.len()).sum();
        groups.retain(|group| !group.commits.is_empty() && !self.is_copied(group));

        // A pending cut is replaced only if it can never complete. Otherwise, a lagging mirror would complete none.
        let is_idle = groups.is_empty() && self.pending.is_none();
        if is_idle {
            shared.set_errors("offsets", None);
            self.release_log_starts(log_starts, &[]);
            for topic in shared.mirrored_topics().iter().filter(|_| is_complete) {
                shared.ledger.borrow_mut().renew_cut(topic, taken_at);
            }
        } else if self
            .pending
            .as_ref()
            .is_none_or(|pending| self.is_stalled(pending))
        {
            match self.take_cut().await {
                Ok(cut)
                    if self
                        .pending
                        .as_ref()
                        .is_some_and(|pending| !pending.cut.is_void(&cut)) => {}
                Ok(cut) => {
                    self.pending = Some(Pending {
                        cut,
                        taken_at,
                        groups,
                        log_starts,
                        is_complete,
                        waiting_count: 0,
                        position_sum: 0,
                        advanced_at: Instant::now(),
                    });
                }
                Err(error) => errors.push(format!(
                    "no cut of the groups' offsets can be taken: {error}"
                )),
            }
        }
        shared.set_errors("groups", errors);

        // The pause grows with the size of the requests.
        if is_idle {
            return shared
                .config
                .paced(size, IDLE_OFFSETS_PER_INTERVAL, INTERVALS_MAX);
        }
        self.pause_between_cuts()
    }

    fn pause_between_cuts(&self) -> Duration {
        let shared = self.shared;
        let partitions = shared
            .driver
            .read(|replicator| replicator.progress().count());
        let size = partitions * self.source.nodes().len();
        shared
            .config
            .paced(size, CUT_PARTITIONS_PER_INTERVAL, INTERVALS_MAX)
    }

    fn is_copied(&self, group: &Group) -> bool {
        let copied = self.copied.get(&group.id);
        copied.is_some_and(|it| it.commits == group.commits)
    }

    /// A limited offset is outdated once the target's log has grown, although the source's offset has not changed.
    fn forget_outdated_copies(&mut self) {
        let topics = self.shared.topics.borrow();
        let target_ids: Vec<Uuid> = topics.values().map(|it| it.target_id).collect();
        if self.copied_since.elapsed() > RECHECK_INTERVAL || self.copied_into != target_ids {
            self.copied = BTreeMap::new();
            self.copied_since = Instant::now();
            self.copied_into = target_ids;
        }
        self.shared.driver.read(|replicator| {
            let has_grown = |(key, offset): (&TopicPartition, &i64)| {
                replicator.progress_of(key).and_then(|it| it.target_end) > Some(*offset)
            };
            self.copied
                .retain(|_, it| !it.limited.iter().any(has_grown));
        });
    }

    fn source_log_starts(&self) -> PartitionOffsets {
        self.shared.driver.read(|replicator| {
            let copying = replicator
                .progress()
                .filter(|it| it.state == State::Copying);
            copying
                .filter_map(|it| Some(((it.topic.clone(), it.partition), it.source_start?)))
                .collect()
        })
    }

    /// Lets the target follow these log start offsets, except in the partitions of those `groups` that are not copied.
    fn release_log_starts(&self, mut log_starts: PartitionOffsets, groups: &[Group]) {
        for group in groups.iter().filter(|group| !self.is_copied(group)) {
            for key in group.commits.keys() {
                log_starts.remove(key);
            }
        }
        for (key, offset) in self.copied.values().flat_map(|it| &it.limited) {
            if let Some(start) = log_starts.get_mut(key) {
                *start = (*start).min(*offset);
            }
        }
        self.shared.log_start_limits.borrow_mut().extend(log_starts);
    }

    /// Records and returns the groups that the stored settings select, but this process does not.
    fn note_omitted_groups(&self, names: &[Str], is_complete: bool) -> Vec<Str> {
        let selection = self.shared.selection();
        let omitted: BTreeSet<&Str> = names
            .iter()
            .filter(|it| selection.omits_group(it))
            .collect();
        let topics = self.shared.mirrored_topics();
        let ledger = &mut *self.shared.ledger.borrow_mut();
        ledger.note_omitted_groups(&topics, &omitted, is_complete);
        omitted.into_iter().cloned().collect()
    }

    fn has_cut_of_any(&self, key: &TopicPartition, groups: &[Str]) -> bool {
        let ledger = self.shared.ledger.borrow();
        let entry = ledger.entries.get(key);
        entry.is_some_and(|entry| groups.iter().any(|group| entry.has_group(group)))
    }

    fn is_stalled(&self, pending: &Pending) -> bool {
        let limit = self.shared.config.sync_interval * STALL_INTERVALS;
        pending.advanced_at.elapsed() > limit.max(STALL_TIME_MIN)
    }

    fn note_groups_without_cut(&self, groups: &[Group], is_complete: bool) {
        let topics = self.shared.mirrored_topics();
        let groups = groups.iter().map(|group| (&group.id, &group.commits));
        let ledger = &mut *self.shared.ledger.borrow_mut();
        ledger.note_groups_without_cut(&topics, groups, is_complete);
    }

    /// Reads the end offsets that a cut has to wait for. It lists the topics again, because an application may have
    /// written its results to one that was just created.
    async fn take_cut(&mut self) -> Result<Cut, Error> {
        let shared = self.shared;
        let attempt = async |source: &mut Client| {
            let mut requested = PartitionOffsets::new();
            let mut ids = BTreeMap::new();
            for topic in source.metadata_once(None, false).await?.topics {
                let name = topic.name.unwrap_or_default().detached();
                if !topic.is_internal
                    && shared.selection().has_topic(&name)
                    && !shared.is_promoted(&name)
                {
                    ClientError::check_topic(&name, topic.error_code)?;
                    let keys = topic
                        .partitions
                        .iter()
                        .map(|partition| (name.clone(), partition.partition_index));
                    requested.extend(keys.map(|key| (key, LATEST)));
                    ids.insert(name, topic.topic_id);
                }
            }

            let found = list_offsets(source, &requested, false).await?;
            let end_offsets = requested.into_keys().map(|key| match found.get(&key) {
                Some((end @ 0.., _)) => Ok((key, *end)),
                _ => Err(ClientError::NotKnown(format!(
                    "{}-{} reports no end offset",
                    key.0, key.1
                ))),
            });
            let end_offsets = end_offsets.collect::<Result<PartitionOffsets, _>>()?;

            let names: Vec<Str> = ids.keys().cloned().collect();
            match leaders::find_deposed(source, &names, Unreachable::IsSkipped).await? {
                Some(((topic, index), _)) => Err(ClientError::NotKnown(format!(
                    "{topic}-{index} has a newer leader"
                ))),
                None => Ok((end_offsets, ids)),
            }
        };

        let result = self.source.retry("listOffsets", attempt).await;
        let (end_offsets, ids) = result.map_err(|error| {
            // The broker that responds may be the one whose metadata is outdated.
            self.source = shared.config.client(Side::Source);
            Error::in_source(error)
        })?;

        if shared.driver.read(|replicator| {
            end_offsets
                .keys()
                .any(|key| replicator.progress_of(key).is_none())
        }) {
            shared.needs_discovery.set(true);
        }
        Ok(Cut::new(end_offsets, ids))
    }

    /// Commits the pending cut if its records are copied, and otherwise reports what holds it up.
    async fn advance(&mut self) {
        let shared = self.shared;
        let Some(mut pending) = self.pending.take() else {
            return;
        };
        let waiting = shared
            .driver
            .read(|replicator| pending.cut.waiting(replicator));

        let is_promoted = |key| {
            shared.driver.read(|replicator| {
                replicator
                    .progress_of(key)
                    .is_some_and(|partition| partition.state == State::Promoted)
            })
        };
        if waiting.iter().any(is_promoted) {
            // The results that the cut waits for will never arrive.
            shared.needs_discovery.set(true);
            return shared.set_errors("cut", None);
        }
        if waiting.is_empty() {
            return self.complete(pending).await;
        }

        let (position, stopped) = shared.driver.read(|replicator| {
            let all = || {
                waiting
                    .iter()
                    .filter_map(|key| Some((key, replicator.progress_of(key)?)))
            };
            let stopped = all().find(|(_, partition)| matches!(partition.state, State::Stopped(_)));
            let position: i128 = all()
                .map(|(_, partition)| i128::from(partition.copied.unwrap_or(0)))
                .sum();
            (position, stopped.map(|(key, _)| key))
        });

        // A position also moves back and forth while a partition is retried.
        if waiting.len() != pending.waiting_count || position > pending.position_sum {
            pending.waiting_count = waiting.len();
            pending.position_sum = position;
            pending.advanced_at = Instant::now();
        }

        // Waiting for a slow check of the schemas is no error, unless that check fails.
        let is_stuck = |key: &&TopicPartition| {
            shared.has_schema_error()
                || !shared
                    .driver
                    .read(|replicator| replicator.awaits_release_of(key))
        };
        let stuck = waiting.iter().find(is_stuck);
        let blocker = stopped.or(stuck.filter(|_| self.is_stalled(&pending)));
        shared.set_errors("cut", blocker.map(|key| self.describe_blocker(key)));
        self.pending = Some(pending);
    }

    async fn complete(&mut self, pending: Pending) {
        let shared = self.shared;
        shared.set_errors("cut", None);
        self.commit_cut(&pending.cut, &pending.groups).await;
        // The source may be lost before it is listed again. The cut has only the groups whose offsets have changed.
        self.note_groups_without_cut(&pending.groups, false);
        self.release_log_starts(pending.log_starts, &pending.groups);
        shared.set_errors("offsets", std::mem::take(&mut self.refusals));
        for topic in shared.mirrored_topics() {
            if pending.is_complete && pending.cut.contains(&(topic.clone(), 0)) {
                let ledger = &mut *shared.ledger.borrow_mut();
                ledger.change_heartbeat(&topic, |it| it.cut_at = Some(pending.taken_at));
            }
        }
    }

    fn describe_blocker(&self, key: &TopicPartition) -> String {
        let reason = self
            .shared
            .driver
            .read(|replicator| match replicator.progress_of(key) {
                _ if self.shared.blocked_topics.borrow().contains_key(&key.0) => {
                    "it is not copied. Repair it, or leave it out with --exclude".into()
                }
                None => "it is not mirrored".into(),
                Some(partition) if matches!(partition.state, State::Stopped(_)) => {
                    "it has stopped".into()
                }
                Some(partition) => {
                    Report::reason(partition).unwrap_or_else(|| "it does not advance".into())
                }
            });
        format!(
            "no group's offsets are copied, because the cut is held up by {}-{}: {reason}",
            key.0, key.1
        )
    }

    /// Commits the groups' offsets as far as the cut allows.
    async fn commit_cut(&mut self, cut: &Cut, groups: &[Group]) {
        let limit = |key: &TopicPartition| self.shared.driver.read(|it| cut.offset_max(it, key));
        let limits: PartitionOffsets = groups
            .iter()
            .flat_map(|group| group.commits.keys())
            .filter_map(|key| Some((key.clone(), limit(key)?)))
            .collect();
        let failed = self
            .commit_groups(groups, &limits, Replaces::Outdated)
            .await;
        for group in groups.iter().filter(|group| !failed.contains(&group.id)) {
            let mut keys = group.commits.keys();
            if keys.all(|key| limits.contains_key(key) || !cut.contains(key)) {
                let limited = group.commits.iter().filter_map(|(key, commit)| {
                    let limit = limits.get(key).filter(|limit| **limit < commit.offset)?;
                    Some((key.clone(), *limit))
                });
                let copied = Copied {
                    commits: group.commits.clone(),
                    limited: limited.collect(),
                };
                self.copied.insert(group.id.clone(), copied);
            }
        }
    }

    /// Commits the offsets of a source that is at rest, up to these limits. Returns the failures.
    pub async fn commit_final(
        &mut self,
        groups: &[Group],
        limits: &PartitionOffsets,
        replaces: Replaces,
    ) -> Vec<String> {
        let is_loaded = self.shared.load_ledger(&mut self.target).await.is_ok();
        self.commit_groups(groups, limits, replaces).await;
        if is_loaded && let Err(error) = self.shared.write_ledger(&mut self.target).await {
            self.shared.warn(ledger::describe_failure(&error));
        }
        std::mem::take(&mut self.refusals)
    }

    /// Returns the groups that failed.
    async fn commit_groups(
        &mut self,
        groups: &[Group],
        limits: &PartitionOffsets,
        replaces: Replaces,
    ) -> BTreeSet<Str> {
        let mut failed = BTreeSet::new();
        let mut failed_nodes = BTreeSet::new();
        let limit = self.target.config().api_timeout;
        for group in groups {
            let id = &group.id;
            if !group.commits.keys().any(|key| limits.contains_key(key)) {
                continue;
            }
            // Every further group of a coordinator that does not respond would wait for the same timeout.
            let found = timeout(limit, self.target.coordinator_once(id)).await;
            let node = found.ok().and_then(Result::ok).map(|node| node.id);
            if failed_nodes.contains(&node) {
                failed.insert(id.clone());
                continue;
            }
            let refusal = match self.commit_group(group, limits, replaces).await {
                Ok(None) => continue,
                Ok(Some(key)) => describe_lead(id, &key),
                Err(Error::Request(Side::Target, error))
                    if error.code() == Some(ErrorCode::UnknownMemberId) =>
                {
                    describe_members(id)
                }
                Err(error) => {
                    failed_nodes.extend(error.is_retriable().then_some(node));
                    format!("cannot copy the offsets of group {id}: {error}")
                }
            };
            self.refusals.push(refusal);
            failed.insert(id.clone());
        }
        failed
    }

    /// Commits a group's offsets in the target, each at most at its limit. Returns a partition in which the group keeps
    /// an offset of its own that is ahead of the source's, if there is one.
    async fn commit_group(
        &mut self,
        group: &Group,
        limits: &PartitionOffsets,
        replaces: Replaces,
    ) -> Result<Option<TopicPartition>, Error> {
        let id = &group.id;
        let _guard = self.shared.commit_lock.lock().await;
        let current = groups::read(&mut self.target, id, false)
            .await
            .map_err(Error::in_target)?;
        let is_behind = |commits: &Commits, key: &TopicPartition| {
            let offsets = commits.get(key).zip(current.get(key));
            offsets.is_some_and(|(commit, current)| commit.offset < current.offset)
        };

        // Another mirror may have committed a later cut, so only the source's latest offsets show a reset.
        let mut latest = Commits::new();
        let mut stored = ledger::Entries::new();
        if replaces == Replaces::Outdated
            && group
                .commits
                .keys()
                .any(|key| is_behind(&group.commits, key))
        {
            stored = ledger::load(&mut self.target).await.unwrap_or_default();
            latest = groups::read(&mut self.source, id, false)
                .await
                .map_err(Error::in_source)?;
        }

        let mut commits = Commits::new();
        let mut ahead = None;
        for (key, commit) in &group.commits {
            let Some(limit) = limits.get(key) else {
                continue;
            };
            let in_target = current.get(key).map(|&Commit { offset, .. }| {
                let is_in = |entries: &ledger::Entries| {
                    entries
                        .get(key)
                        .is_some_and(|entry| entry.is_mirrored(id, offset))
                };
                let is_mirrored = is_in(&self.shared.ledger.borrow().entries) || is_in(&stored);
                TargetOffset {
                    offset,
                    is_mirrored,
                }
            });

            let is_kept = is_behind(&group.commits, key) && !is_behind(&latest, key)
                || replaces == Replaces::Mirrored
                    && in_target.is_some_and(|target| !target.is_mirrored);
            match next_offset(commit.offset, *limit, in_target) {
                _ if is_kept => {}
                Some(offset) => drop(commits.insert(
                    key.clone(),
                    Commit {
                        offset,
                        ..commit.clone()
                    },
                )),
                None if is_behind(&latest, key) => ahead = ahead.or(Some(key.clone())),
                None => {}
            }
        }

        self.keep_log_starts(&mut commits, &current).await?;
        self.write_commits(id, &commits, &current, replaces).await?;
        Ok(ahead)
    }

    /// A promotion raises offsets to the target's log start offset, and a running mirror must not move them back.
    async fn keep_log_starts(
        &mut self,
        commits: &mut Commits,
        current: &Commits,
    ) -> Result<(), Error> {
        for (key, commit) in commits {
            if let Some(current) = current.get(key).filter(|it| it.offset > commit.offset) {
                let start = look_up(&mut self.target, key, EARLIEST).await;
                if start.map_err(Error::in_target)? == Some(current.offset) {
                    commit.offset = current.offset;
                }
            }
        }
        Ok(())
    }

    async fn write_commits(
        &mut self,
        id: &Str,
        commits: &Commits,
        current: &Commits,
        replaces: Replaces,
    ) -> Result<(), Error> {
        let has_changes = commits
            .iter()
            .any(|(key, it)| current.get(key).map(|it| it.offset) != Some(it.offset));
        match groups::commit(&mut self.target, id, commits).await {
            Ok(()) => self.shared.ledger.borrow_mut().add_commits(id, commits),
            // The offsets are already there, and the members keep them from expiring.
            Err(error) if !has_changes && error.code() == Some(ErrorCode::UnknownMemberId) => {}
            Err(error) => return Err(Error::in_target(error)),
        }
        if has_changes && replaces == Replaces::Mirrored {
            self.shared
                .info(format!("Copied the offsets of group {id}"));
        }
        Ok(())
    }
}

pub(crate) fn describe_members(group: &str) -> String {
    format!(
        "the offsets of group {group} cannot be copied while it has members in the target. Stop them, or exclude the \
         group with --groups"
    )
}

pub(crate) fn describe_lead(group: &str, (topic, index): &TopicPartition) -> String {
    format!(
        "group {group} is further ahead in {topic}-{index} of the target than in the source, so its consumers would \
         skip records when they move. If they have moved already, exclude it with --groups. Otherwise, delete its \
         offsets in the target"
    )
}
