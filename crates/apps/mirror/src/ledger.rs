//! The ledger: the state that a running mirror stores in the target for other processes.
//!
//! `--status`, a failover and a restarted mirror need facts that the logs do not show. So each partition has an
//! [`Entry`] with how far the source was read, and which group offsets a mirror has committed rather than a consumer.
//! Partition 0 also has the topic's [`Heartbeat`], with the mirror's errors and the time of its last cut (its last
//! consistent snapshot of the groups' offsets).
//!
//! These facts change every few seconds, which is too often for the metadata log. So they are stored as the offset
//! commits of one group, with JSON as their metadata. They are deleted with their topic, and losing them only makes a
//! mirror more cautious.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use milena_base::{ErrorCode, Timestamp};
use milena_client::{Client, Error as ClientError, now_millis};
use milena_protocol::{Str, TopicPartition};
use milena_stored_json::to_text;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::groups::{self, Commit, Commits};
use crate::replicator::{Side, State};
use crate::shared::Shared;
use crate::stored::{EntryJson, HeartbeatJson, VERSION};
use crate::tombstones::Timeliness;

pub(crate) const GROUP: &str = "__milena_mirror";
/// Below the default of `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4_000;
/// The limit of each list of errors or groups in a heartbeat.
const LIST_BYTES_MAX: usize = 1_200;
/// Stands for the items that do not fit into a list.
const ELLIPSIS: &str = "…";
const ITEM_CHARS_MAX: usize = 500;
const PARTITIONS_PER_REQUEST: usize = 500;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
pub(crate) const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The topics take turns, unless their state has changed.
const TOPICS_PER_HEARTBEAT: usize = 25;
/// A heartbeat is valid for three turns and this long, which covers a change of the coordinator.
const HEARTBEAT_GRACE: Duration = Duration::from_secs(5);

/// The state of the process that copies a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub written_at: Timestamp,
    pub valid_until: Timestamp,
    /// The hash of the topics that take turns with this one, and the time by which the next of them is due.
    rotation: Option<(u32, Timestamp)>,
    pub source_seen_at: Option<Timestamp>,
    /// When the offsets of the last committed cut were read.
    pub cut_at: Option<Timestamp>,
    /// The groups that have offsets for the topic in the source, but none from a cut.
    pub groups_without_cut: Vec<String>,
    /// The source's groups that the stored settings select, and that the process leaves out by its `--groups`.
    pub omitted_groups: Vec<String>,
    /// What release 0.8.0 has stored in place of the partitions' [`Timeliness`].
    pub had_outage: bool,
    pub errors: Vec<String>,
}

impl Heartbeat {
    pub fn may_omit(&self, group: &str) -> bool {
        let mut names = self.omitted_groups.iter();
        names.any(|name| name == group || name == ELLIPSIS)
    }

    fn from_json(stored: HeartbeatJson) -> Heartbeat {
        let rotation = stored.topics.zip(stored.next);
        Heartbeat {
            written_at: Timestamp(stored.at),
            valid_until: Timestamp(stored.until),
            rotation: rotation.map(|(hash, next)| (hash as u32, Timestamp(next))),
            source_seen_at: stored.source_at.map(Timestamp),
            cut_at: stored.cut_at.map(Timestamp),
            groups_without_cut: stored.uncut,
            omitted_groups: stored.omitted,
            had_outage: stored.outage,
            errors: stored.errors,
        }
    }

    fn to_json(&self) -> HeartbeatJson {
        HeartbeatJson {
            at: self.written_at.0,
            until: self.valid_until.0,
            topics: self.rotation.map(|(hash, _)| hash.into()),
            next: self.rotation.map(|(_, next)| next.0),
            source_at: self.source_seen_at.map(|time| time.0),
            cut_at: self.cut_at.map(|time| time.0),
            uncut: self.groups_without_cut.clone(),
            omitted: self.omitted_groups.clone(),
            outage: self.had_outage,
            errors: self.errors.clone(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub target_end: i64,
    /// The source had no committed record from `target_end` up to here.
    pub position: i64,
    /// The offset that a mirror has last committed for each group, by the hash of its name.
    commits: BTreeMap<u32, i64>,
    pub timeliness: Option<Timeliness>,
    /// Only in partition 0.
    pub heartbeat: Option<Heartbeat>,
}

pub(crate) type Entries = BTreeMap<TopicPartition, Entry>;

/// FNV-1a, because it must not change between releases.
fn hash(group: &str) -> u32 {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    group.bytes().fold(0x811c_9dc5, mix)
}

/// The first items that fit into a heartbeat. An ellipsis stands for the others.
pub(crate) fn shortened(items: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut kept = Vec::new();
    let mut bytes = 0;
    for item in items {
        let item: String = item.chars().take(ITEM_CHARS_MAX).collect();
        bytes += to_text(&item).len() + 1;
        if bytes > LIST_BYTES_MAX {
            kept.push(ELLIPSIS.into());
            break;
        }
        kept.push(item);
    }
    kept
}

impl Entry {
    /// Whether a mirror has committed this offset for the group.
    pub fn is_mirrored(&self, group: &str, offset: i64) -> bool {
        self.commits.get(&hash(group)) == Some(&offset)
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.commits.contains_key(&hash(group))
    }

    fn parse(commit: &Commit) -> Option<Entry> {
        let text = commit.metadata.as_deref()?;
        let stored: EntryJson = milena_stored_json::parse(text.as_bytes()).ok()?;
        let entry = Entry {
            target_end: commit.offset,
            position: stored.position,
            commits: stored.commits.into_iter().collect(),
            timeliness: stored
                .timeliness
                .map(|[complete_at, read_to, late_end]| Timeliness {
                    read_to,
                    late_end,
                    retention_ms: stored.retention_ms,
                    ..Timeliness::starting_at(Timestamp(complete_at))
                }),
            heartbeat: stored.heartbeat.map(Heartbeat::from_json),
        };
        (stored.version == VERSION).then_some(entry)
    }

    /// Commits that do not fit are left out, so a later process takes them for a consumer's.
    fn to_commit(&self) -> Commit {
        let mut stored = EntryJson {
            version: VERSION,
            position: self.position,
            commits: Vec::new(),
            retention_ms: self.timeliness.as_ref().and_then(|it| it.retention_ms),
            timeliness: self
                .timeliness
                .as_ref()
                .map(|it| [it.complete_at.0, it.read_to, it.late_end]),
            heartbeat: self.heartbeat.as_ref().map(Heartbeat::to_json),
        };

        let mut bytes = to_text(&stored).len();
        for (&group, &offset) in &self.commits {
            bytes += to_text(&(group, offset)).len() + ",".len();
            if bytes > METADATA_BYTES_MAX {
                break;
            }
            stored.commits.push((group, offset));
        }

        Commit {
            offset: self.target_end,
            metadata: Some(to_text(&stored).into()),
        }
    }
}

pub(crate) async fn load(target: &mut Client) -> Result<Entries, Error> {
    let commits = groups::read(target, &GROUP.into(), false).await;
    let commits = commits.map_err(Error::in_target)?;
    let entries = commits
        .into_iter()
        .filter_map(|(key, commit)| Some((key, Entry::parse(&commit)?)));
    let mut entries = entries.collect();
    add_timeliness(&mut entries);
    Ok(entries)
}

/// Release 0.8.0 has stored only the last fetch of each topic, and whether it ever had an outage.
fn add_timeliness(entries: &mut Entries) {
    let mut latest = None;
    for ((_, index), entry) in entries {
        if *index == 0 {
            latest = entry
                .heartbeat
                .as_ref()
                .and_then(|it| Some((it.source_seen_at?, it.had_outage)));
        }
        if let Some((seen_at, had_outage)) = latest {
            entry.timeliness.get_or_insert(Timeliness {
                read_to: entry.position,
                late_end: if had_outage { entry.position } else { 0 },
                ..Timeliness::starting_at(seen_at)
            });
        }
    }
}

/// The heartbeat of a topic.
pub(crate) fn heartbeat<'a>(entries: &'a Entries, topic: &Str) -> Option<&'a Heartbeat> {
    entries.get(&(topic.clone(), 0))?.heartbeat.as_ref()
}

/// The heartbeats of the topics that a mirror is copying. A topic's own heartbeat is valid for minutes if there are many,
/// so the latest of its rotation shows whether the mirror still runs.
pub(crate) fn live_heartbeats(entries: &Entries, now: Timestamp) -> BTreeMap<&Str, &Heartbeat> {
    let all = || {
        entries
            .iter()
            .filter_map(|((topic, _), it)| Some((topic, it.heartbeat.as_ref()?)))
    };
    let rotations = all().filter_map(|(_, heartbeat)| heartbeat.rotation);
    let live: BTreeSet<u32> = rotations
        .filter(|(_, next)| *next >= now)
        .map(|(hash, _)| hash)
        .collect();
    let is_live = |it: &Heartbeat| {
        it.valid_until >= now && it.rotation.is_none_or(|(hash, _)| live.contains(&hash))
    };
    all().filter(|(_, heartbeat)| is_live(heartbeat)).collect()
}

/// The time of the oldest of these topics' cuts. `None` if one of them has no cut.
pub(crate) fn cut_at<'a>(
    entries: &Entries,
    topics: impl Iterator<Item = &'a Str>,
) -> Option<Timestamp> {
    topics
        .map(|topic| heartbeat(entries, topic)?.cut_at)
        .min()?
}

/// This process's copy of the entries.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub entries: Entries,
    is_loaded: bool,
    unwritten: BTreeSet<TopicPartition>,
}

impl Ledger {
    fn change(&mut self, key: &TopicPartition, change: impl FnOnce(&mut Entry)) {
        let is_new = !self.entries.contains_key(key);
        let entry = self.entries.entry(key.clone()).or_default();
        let before = entry.clone();
        change(entry);
        if is_new || *entry != before {
            self.unwritten.insert(key.clone());
        }
    }

    pub fn change_heartbeat(&mut self, topic: &Str, change: impl FnOnce(&mut Heartbeat)) {
        self.change(&(topic.clone(), 0), |entry| {
            change(entry.heartbeat.get_or_insert_default())
        });
    }

    /// Notes that the source's offsets still equal the last cut. That can wait for each topic's turn.
    pub fn renew_cut(&mut self, topic: &Str, time: Timestamp) {
        let entry = self.entries.get_mut(&(topic.clone(), 0));
        match entry.and_then(|entry| entry.heartbeat.as_mut()?.cut_at.as_mut()) {
            Some(cut_at) => *cut_at = time,
            None => self.change_heartbeat(topic, |heartbeat| heartbeat.cut_at = Some(time)),
        }
    }

    pub fn add_commits(&mut self, group: &str, commits: &Commits) {
        for (key, commit) in commits {
            self.change(key, |entry| {
                entry.commits.insert(hash(group), commit.offset);
            });
        }
    }

    /// Records for each topic which of the source's groups have offsets that no mirror has copied.
    ///
    /// Unless `groups` is complete, the other groups keep their state. A listing fails when the source is lost, and that
    /// is when a failover needs these names.
    pub fn note_groups_without_cut<'a>(
        &mut self,
        topics: &[Str],
        groups: impl IntoIterator<Item = (&'a Str, &'a Commits)>,
        is_complete: bool,
    ) {
        let mut by_topic: BTreeMap<&Str, BTreeMap<&str, bool>> = BTreeMap::new();
        for (group, commits) in groups {
            for key in commits.keys() {
                let entry = self.entries.get(key);
                let lacks_cut = by_topic.entry(&key.0).or_default();
                *lacks_cut.entry(group.as_str()).or_default() |=
                    entry.is_none_or(|entry| !entry.has_group(group));
            }
        }

        for topic in topics {
            self.change_heartbeat(topic, |heartbeat| {
                let mut lacks_cut = by_topic.remove(topic).unwrap_or_default();
                if !is_complete {
                    for name in &heartbeat.groups_without_cut {
                        lacks_cut.entry(name.as_str()).or_insert(true);
                    }
                }
                lacks_cut.retain(|_, is_lacking| *is_lacking);
                heartbeat.groups_without_cut = shortened(lacks_cut.into_keys().map(str::to_owned));
            });
        }
    }

    /// Records the groups that this process leaves out. Unless `groups` is complete, the earlier ones are kept too.
    pub fn note_omitted_groups(
        &mut self,
        topics: &[Str],
        groups: &BTreeSet<&Str>,
        is_complete: bool,
    ) {
        let listed = shortened(groups.iter().map(|name| name.to_string()));
        for topic in topics {
            self.change_heartbeat(topic, |heartbeat| {
                heartbeat.omitted_groups = if is_complete {
                    listed.clone()
                } else {
                    let all = listed.iter().chain(&heartbeat.omitted_groups);
                    shortened(BTreeSet::from_iter(all.cloned()))
                };
            });
        }
    }

    /// The partitions with late offsets, and the end of those.
    pub fn late_partitions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        let ends = self
            .entries
            .iter()
            .filter_map(|(key, it)| Some((key, it.timeliness.as_ref()?.late_end)));
        ends.filter(|(_, end)| *end > 0)
    }

    pub fn clear_late(&mut self, is_verified: impl Fn(&TopicPartition, i64) -> bool) {
        for (key, entry) in &mut self.entries {
            if let Some(timeliness) = &mut entry.timeliness
                && timeliness.late_end > 0
                && is_verified(key, timeliness.late_end)
            {
                timeliness.late_end = 0;
                self.unwritten.insert(key.clone());
            }
        }
    }

    /// The hashes of the groups that have a mirror's commit.
    pub fn groups(&self) -> BTreeSet<u32> {
        let entries = self.entries.values();
        entries
            .flat_map(|entry| entry.commits.keys().copied())
            .collect()
    }

    /// Forgets the commits of deleted groups, and has these entries written again before they expire. A heartbeat in
    /// them keeps its time.
    ///
    /// `known` is from before the listing, because a cut can create a group after it.
    pub fn refresh(
        &mut self,
        known: &BTreeSet<u32>,
        listed: &[Str],
        is_mirrored: impl Fn(&TopicPartition) -> bool,
    ) {
        let listed: BTreeSet<u32> = listed.iter().map(|group| hash(group)).collect();
        for (key, entry) in self.entries.iter_mut().filter(|(key, _)| is_mirrored(key)) {
            entry
                .commits
                .retain(|hash, _| listed.contains(hash) || !known.contains(hash));
            self.unwritten.insert(key.clone());
        }
    }

    pub fn begin(&mut self, partitions: Vec<TopicPartition>, start: &Timeliness) {
        for key in partitions {
            self.entries.entry(key.clone()).or_default().timeliness = Some(start.clone());
            self.unwritten.insert(key);
        }
    }

    pub fn forget(&mut self, topic: &Str) {
        let partitions = (topic.clone(), 0)..(topic.clone(), i32::MAX);
        self.entries
            .extract_if(partitions, |_, _| true)
            .for_each(drop);
    }
}

impl Shared<'_> {
    /// Loads the ledger once. That must precede any write, which would otherwise erase what earlier processes stored.
    pub async fn load_ledger(&self, target: &mut Client) -> Result<(), Error> {
        if !self.ledger.borrow().is_loaded {
            let entries = load(target).await?;
            let ledger = &mut *self.ledger.borrow_mut();
            if !std::mem::replace(&mut ledger.is_loaded, true) {
                ledger.entries = entries;
            }
        }
        Ok(())
    }

    /// Updates the entries of the partitions that are being copied, once the ledger is loaded.
    pub fn note_positions(&self) {
        let ledger = &mut *self.ledger.borrow_mut();
        if !ledger.is_loaded {
            return;
        }
        let topics = self.topics.borrow();
        let now = Timestamp(now_millis());
        self.driver.read(|replicator| {
            for partition in replicator
                .progress()
                .filter(|it| it.state == State::Copying)
            {
                let key = (partition.topic.clone(), partition.partition);
                let positions = [partition.target_end, partition.copied].map(|it| it.unwrap_or(0));
                let stored = ledger
                    .entries
                    .get(&key)
                    .map(|it| [it.target_end, it.position]);
                if stored != Some(positions) {
                    ledger.unwritten.insert(key.clone());
                }
                let entry = ledger.entries.entry(key.clone()).or_default();
                [entry.target_end, entry.position] = positions;

                // Without an entry, records that another process has copied may be of any age. The time alone is no
                // reason for a write, because an older one is only more cautious.
                let is_new = partition.initial_start.is_some()
                    || entry.target_end == 0
                    || self.seen_unstarted.borrow().contains(&partition.topic);
                let start = if is_new { now } else { Timestamp(0) };
                let retention_ms = topics
                    .get(&partition.topic)
                    .and_then(|it| it.delete_retention_ms);
                let timeliness = entry
                    .timeliness
                    .get_or_insert(Timeliness::starting_at(start));
                let stored_retention_ms = timeliness.retention_ms;
                timeliness.observe(partition, retention_ms, now);
                if timeliness.retention_ms != stored_retention_ms {
                    ledger.unwritten.insert(key);
                }
            }
        });
    }

    /// Writes the entries that have changed, with the current positions.
    pub async fn write_ledger(&self, target: &mut Client) -> Result<(), Error> {
        self.note_positions();
        let keys = Vec::from_iter(std::mem::take(&mut self.ledger.borrow_mut().unwritten));
        for chunk in keys.chunks(PARTITIONS_PER_REQUEST) {
            let commit = |key: &TopicPartition| {
                Some((
                    key.clone(),
                    self.ledger.borrow().entries.get(key)?.to_commit(),
                ))
            };
            let commits: Commits = chunk.iter().filter_map(commit).collect();
            if let Err(error) = groups::commit(target, &GROUP.into(), &commits).await {
                self.ledger
                    .borrow_mut()
                    .unwritten
                    .extend(keys.iter().cloned());
                return Err(Error::in_target(error));
            }
        }
        Ok(())
    }

    /// It has its own client, so that no other task's timeouts make the mirror look dead.
    pub async fn send_heartbeats(&self) -> Infallible {
        let mut target = self.config.client(Side::Target);
        let interval = self.config.sync_interval.min(HEARTBEAT_INTERVAL_MAX);
        let mut due = Instant::now();
        let mut turn = 0;
        let mut announced = Vec::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            self.note_positions();
            let topics = self.mirrored_topics();
            if topics.is_empty() || Instant::now() < due && topics == announced {
                continue;
            }

            let mut result = self.load_ledger(&mut target).await;
            if result.is_ok() {
                self.update_heartbeats(&topics, (topics == announced).then_some(turn), interval);
                result = self.write_ledger(&mut target).await;
            }
            let failure = match result {
                Ok(()) => self
                    .check_timeliness(&mut target)
                    .await
                    .err()
                    .map(|it| it.to_string()),
                Err(error) => Some(describe_failure(&error)),
            };
            self.set_errors("ledger", failure);
            due = Instant::now() + interval;
            turn += 1;
            announced = topics;
        }
    }

    /// Renews the heartbeats of the topics whose turn it is, or of all.
    fn update_heartbeats(&self, topics: &[Str], turn: Option<usize>, interval: Duration) {
        let now = now_millis();
        let turns = topics.len().div_ceil(TOPICS_PER_HEARTBEAT);
        let after = |turns: usize| {
            let validity = interval.max(CHECK_INTERVAL) * (3 * turns) as u32 + HEARTBEAT_GRACE;
            Timestamp(now + validity.as_millis() as i64)
        };
        let names = Vec::from_iter(topics.iter().map(Str::as_str)).join(",");
        let rotation = (turns > 1).then(|| (hash(&names), after(1)));

        let ledger = &mut *self.ledger.borrow_mut();
        let lasting = self.lasting_errors.borrow();
        for (index, topic) in topics.iter().enumerate() {
            let errors = lasting
                .iter()
                .filter(|(of, _)| of.as_ref().is_none_or(|of| of == topic));
            let errors = shortened(errors.map(|(_, error)| error.clone()));
            let key = (topic.clone(), 0);
            let source_seen_at = self.driver.read(|it| it.progress_of(&key)?.source_seen_at);
            ledger.change_heartbeat(topic, |heartbeat| {
                let source_seen_at = source_seen_at.or(heartbeat.source_seen_at);
                if heartbeat.errors != errors
                    || turn.is_none_or(|turn| index % turns == turn % turns)
                {
                    heartbeat.written_at = Timestamp(now);
                    heartbeat.valid_until = after(turns);
                    heartbeat.rotation = rotation;
                    heartbeat.source_seen_at = source_seen_at;
                    heartbeat.errors = errors;
                }
            });
        }
    }
}

pub(crate) fn describe_failure(error: &Error) -> String {
    let is_denied = matches!(error, Error::Request(_, error)
        if ClientError::code(error) == Some(ErrorCode::GroupAuthorizationFailed));
    let hint = if is_denied {
        ". It needs READ on that group"
    } else {
        ""
    };
    let error = error.to_string();
    format!(
        "cannot access the mirror's state in group {GROUP}: {}{hint}",
        error.trim_end_matches('.')
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_live_only_while_its_rotation_continues() {
        let entry = |(topic, rotation): (&'static str, Option<(u32, i64)>)| {
            let heartbeat = Heartbeat {
                valid_until: Timestamp(100),
                rotation: rotation.map(|(hash, next)| (hash, Timestamp(next))),
                ..Heartbeat::default()
            };
            let entry = Entry {
                heartbeat: Some(heartbeat),
                ..Entry::default()
            };
            ((Str::from(topic), 0), entry)
        };
        let topics = [
            ("a", Some((1, 10))),
            ("b", Some((1, 30))),
            ("c", Some((2, 10))),
            ("d", None),
        ];
        let entries = Entries::from(topics.map(entry));
        let live = |now| {
            String::from_iter(
                live_heartbeats(&entries, Timestamp(now))
                    .keys()
                    .map(|it| it.as_str()),
            )
        };
        assert_eq!([10, 20, 31, 101].map(live), ["abcd", "abd", "d", ""]);
    }

    #[test]
    fn a_group_that_is_created_during_a_listing_is_not_forgotten() {
        let mut ledger = Ledger::default();
        let key = (Str::from("t"), 0);
        let commit = Commit {
            offset: 1,
            metadata: None,
        };
        let commits = Commits::from([(key.clone(), commit)]);
        ledger.add_commits("listed", &commits);
        ledger.add_commits("deleted", &commits);
        let known = ledger.groups();
        ledger.add_commits("new", &commits);
        ledger.refresh(&known, &["listed".into()], |_| true);
        let kept = ["listed", "deleted", "new"].map(|group| ledger.entries[&key].has_group(group));
        assert_eq!(kept, [true, false, true]);
    }

    #[test]
    fn only_a_cut_or_a_complete_listing_ends_the_warning_about_a_group() {
        let mut ledger = Ledger::default();
        let topics = [Str::from("t")];
        let commit = Commit {
            offset: 1,
            metadata: None,
        };
        let commits = Commits::from([((topics[0].clone(), 0), commit)]);
        let [copied, waiting, omitted] = ["copied", "waiting", "omitted"].map(Str::from);
        let warned = |ledger: &Ledger| {
            let heartbeat = heartbeat(&ledger.entries, &topics[0]).unwrap().clone();
            [heartbeat.groups_without_cut, heartbeat.omitted_groups].concat()
        };
        ledger.note_groups_without_cut(&topics, [(&copied, &commits), (&waiting, &commits)], true);
        ledger.note_omitted_groups(&topics, &BTreeSet::from([&omitted]), true);
        assert_eq!(warned(&ledger), ["copied", "waiting", "omitted"]);

        ledger.add_commits(&copied, &commits);
        ledger.note_groups_without_cut(&topics, [(&copied, &commits)], false);
        ledger.note_omitted_groups(&topics, &BTreeSet::new(), false);
        assert_eq!(warned(&ledger), ["waiting", "omitted"]);

        ledger.note_groups_without_cut(&topics, [], true);
        ledger.note_omitted_groups(&topics, &BTreeSet::new(), true);
        assert!(warned(&ledger).is_empty());
    }

    #[test]
    fn an_outage_that_release_0_8_has_stored_makes_all_partitions_late() {
        let first = with_heartbeat(r#"{"at":1,"outage":true,"source_at":5,"until":2}"#);
        let stored = [
            ("a", 0, &*first),
            ("a", 1, PLAIN_ENTRY),
            ("b", 0, PLAIN_ENTRY),
        ];
        let entry = |(topic, index, text)| ((Str::from(topic), index), parse(text).unwrap());
        let mut entries = Entries::from(stored.map(entry));
        add_timeliness(&mut entries);
        let late = entries
            .values()
            .map(|it| Some(it.timeliness.as_ref()?.late_end));
        assert_eq!(Vec::from_iter(late), [Some(9), Some(9), None]);
    }

    #[test]
    fn an_entry_round_trips_and_fits_into_a_commit() {
        let mut entry = Entry {
            target_end: 7,
            position: 9,
            commits: BTreeMap::from([(hash("billing"), 5)]),
            timeliness: Some(Timeliness {
                read_to: 8,
                late_end: 6,
                retention_ms: Some(10),
                ..Timeliness::starting_at(Timestamp(2))
            }),
            heartbeat: Some(Heartbeat {
                cut_at: Some(Timestamp(3)),
                had_outage: true,
                rotation: Some((u32::MAX, Timestamp(4))),
                errors: shortened(vec!["\"".repeat(400); 9]),
                groups_without_cut: shortened((0..999).map(|n| format!("group{n}"))),
                omitted_groups: shortened((0..999).map(|n| format!("other{n}"))),
                ..Heartbeat::default()
            }),
        };
        assert_eq!(Entry::parse(&entry.to_commit()).as_ref(), Some(&entry));
        assert_eq!(
            [5, 6].map(|offset| entry.is_mirrored("billing", offset)),
            [true, false]
        );
        assert_eq!(hash("a"), 0xe40c_292c);
        entry.commits.extend((0..999).map(|hash| (hash, i64::MAX)));
        assert!(entry.to_commit().metadata.unwrap().len() <= METADATA_BYTES_MAX);
    }

    const PLAIN_ENTRY: &str = r#"{"commits":[[17,5]],"position":9,"version":1}"#;

    fn parse(text: &str) -> Option<Entry> {
        Entry::parse(&Commit {
            offset: 7,
            metadata: Some(Str::copy(text)),
        })
    }

    fn with_heartbeat(heartbeat: &str) -> String {
        PLAIN_ENTRY.replace(
            r#""position""#,
            &format!(r#""heartbeat":{heartbeat},"position""#),
        )
    }

    #[test]
    fn entries_keep_the_format_of_earlier_releases() {
        let short = with_heartbeat(
            r#"{"at":1,"cut_at":null,"errors":[],"source_at":null,"uncut":[],"until":2}"#,
        );
        let full = with_heartbeat(concat!(
            r#"{"at":1,"cut_at":3,"errors":["e"],"next":4,"omitted":["o"],"outage":true,"source_at":5,"#,
            r#""topics":6,"uncut":["u"],"until":2}"#
        ));
        for text in [PLAIN_ENTRY, &short, &full] {
            assert_eq!(
                parse(text).unwrap().to_commit().metadata.as_deref(),
                Some(text)
            );
        }

        let expected = Heartbeat {
            written_at: Timestamp(1),
            valid_until: Timestamp(2),
            rotation: Some((6, Timestamp(4))),
            source_seen_at: Some(Timestamp(5)),
            cut_at: Some(Timestamp(3)),
            groups_without_cut: vec!["u".into()],
            omitted_groups: vec!["o".into()],
            had_outage: true,
            errors: vec!["e".into()],
        };
        assert_eq!(parse(&full).unwrap().heartbeat, Some(expected));
    }

    #[test]
    fn only_the_required_fields_of_an_entry_must_be_valid() {
        let heartbeat = |text: &str| parse(&with_heartbeat(text)).unwrap().heartbeat;
        for text in [
            r#"{"at":0,"until":0,"new":1}"#,
            r#"{"at":0,"until":0,"cut_at":"x","errors":[1],"uncut":null,"outage":1,"topics":6}"#,
        ] {
            assert_eq!(heartbeat(text), Some(Heartbeat::default()), "{text}");
        }
        for text in [r#"{"at":0}"#, r#"{"until":0}"#, "null", "7"] {
            assert_eq!(heartbeat(text), None, "{text}");
        }

        assert_eq!(parse(&PLAIN_ENTRY.replace(":1}", ":2}")), None);
        for required in ["commits", "position", "version"] {
            assert_eq!(
                parse(&PLAIN_ENTRY.replace(required, "other")),
                None,
                "{required}"
            );
        }
    }
}
