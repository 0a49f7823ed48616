//! `--promote --force`: makes mirrored topics writable as they are, for a failover after the source is lost.
//!
//! Nothing more is copied, and the result lists what the target is known to lack. A promotion cannot be undone, so the
//! command first looks for signs that the source is alive: it responds itself, or a running mirror still fetches from
//! it. These checks have short timeouts, because the applications are down until the failover ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::Timestamp;
use milena_client::{Client, now_millis};
use milena_config::MirrorSource;
use milena_protocol::Str;
use tokio::time::{Instant, sleep, timeout};

use crate::catalog::{self, Listed, UNKNOWN_MARK};
use crate::closing::Closing;
use crate::ledger::{self, Entries, HEARTBEAT_INTERVAL_MAX};
use crate::notes::{self, Subject};
use crate::promotion::{Promoted, refused, set_promoted, source_offsets, with_source_ends};
use crate::replicator::{Mode, Side};
use crate::schemas::NOT_COMPARED;
use crate::session::Session;
use crate::settings::{Purpose, Selection};
use crate::shared::Shared;
use crate::tombstones::is_verified;
use crate::{Config, Error, Gap, Registry};

/// How long a forced promotion waits for a source that is presumed lost, and for the ledger.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long it searches the registry. The topics are writable by then.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(30);
/// A mirror's contact with the source counts only this long after the command has started, because clocks differ.
const CLOCK_MARGIN_MS: i64 = 1_000;
/// A live source responds to a mirror's fetches twice a second.
const CONTACT_INTERVAL_MS: i64 = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The result of a forced promotion, with all that is known to be missing.
#[derive(Clone, Debug, Default)]
pub struct ForcedPromotion {
    pub partitions: Vec<Promoted>,
    pub gaps: Vec<Gap>,
    /// The age of the oldest cut, among the topics that have one.
    pub cut_age_ms: Option<i64>,
    /// No cut is recorded for these topics, so their groups may have no offsets.
    pub topics_without_cut: Vec<Str>,
    pub groups_without_cut: BTreeSet<String>,
    /// The compacted topics that may keep keys which the source has deleted.
    pub late_topics: BTreeSet<Str>,
}

/// Promotes the selected mirrors of the target as they are. It does not need the source, and copies nothing. Unless
/// `abandons_source` is set, it refuses if the source still serves any of them. `registry` is the target's.
pub async fn force_promote(
    config: &Config,
    registry: Option<&Registry>,
    abandons_source: bool,
) -> Result<ForcedPromotion, Error> {
    let started_at = Timestamp(now_millis());
    let shared = Shared::new(config, Purpose::Promote, Mode::Inspect);
    let mut session = Session::new(&shared);
    session.check_target().await?;

    let selection = Selection::of_flags(config);
    let (_, topics) = catalog::list(Side::Target, &mut session.target, &|name| {
        selection.has_topic(name)
    })
    .await?;
    let cluster_id = reachable_cluster_id(&mut session.source, &topics).await;
    let mirrors = select(&topics, cluster_id.as_deref())?;
    if mirrors.is_empty() {
        return Ok(repeat(&mut session, topics, registry).await);
    }

    // Find the topics that the source still has. If it does not respond, a running mirror may still reach it.
    let names: Vec<Str> = mirrors.keys().cloned().collect();
    let served = mirrors.iter().filter(|(name, source)| {
        let topic = session
            .source
            .topic(name)
            .filter(|topic| !topic.partitions.is_empty());
        cluster_id.as_deref() == Some(&source.cluster_id)
            && topic.is_some_and(|topic| !source.is_other_topic(topic.id))
    });
    let served: Vec<Str> = served.map(|(name, _)| name.clone()).collect();
    if !abandons_source {
        let has_leader = |name: &&Str| session.source.leader(name, 0).is_ok();
        let live = match served.iter().find(has_leader) {
            // A heartbeat shows that the source responds, but not that it still has the selected topics.
            None if cluster_id.is_none() && config.topics.is_none() => {
                find_copied(&mut session.target, &names, started_at).await
            }
            live => live.cloned(),
        };
        if let Some(name) = live {
            return Err(refused(format!(
                "the source still serves {name}, and a forced promotion ends its mirror without copying the rest. \
                 Select only the lost topics with --topics, omit --force for a planned promotion, or add \
                 --abandon-source"
            )));
        }
    }

    let mut partitions = close_and_promote(&mut session, &selection, &mirrors).await?;
    if !served.is_empty() {
        let end_offsets =
            timeout(TIMEOUT, source_offsets(&mut session.source, &served, false)).await;
        partitions = with_source_ends(
            partitions,
            end_offsets.ok().and_then(Result::ok).unwrap_or_default(),
        );
    }

    // A mirror that was still running may have recorded more.
    let is_promoted = |name: &str| mirrors.contains_key(name);
    let current = catalog::list(Side::Target, &mut session.target, &is_promoted).await;
    let mut topics = current.map_or(topics, |(_, current)| current);
    topics.retain(|name, _| is_promoted(name));
    prepare_registry(&shared, &topics, registry).await;
    let entries = load_ledger(&mut session).await;
    let mut result = summarize(partitions, topics.iter(), &entries);
    result.late_topics = find_late(&mut session, &result.partitions, &topics, &entries).await;
    Ok(result)
}

/// Repeats the steps after the promotion, which an interrupted command has not reached. Producers may have extended the
/// logs since, so the copied offsets come from the ledger. They can be lower than the real ones, but not higher.
async fn repeat(
    session: &mut Session<'_>,
    mut topics: BTreeMap<Str, Listed>,
    registry: Option<&Registry>,
) -> ForcedPromotion {
    topics.retain(|_, topic| topic.mark().source.is_some());
    prepare_registry(session.shared, &topics, registry).await;

    let entries = load_ledger(session).await;
    let recorded = entries
        .iter()
        .filter(|((topic, _), _)| topics.contains_key(topic));
    let partitions = recorded.map(|((topic, partition), entry)| Promoted {
        topic: topic.clone(),
        partition: *partition,
        copied: Some(entry.position),
        was_promoted: true,
        ..Promoted::default()
    });
    let mut result = summarize(partitions.collect(), topics.iter(), &entries);
    result.late_topics = find_late(session, &result.partitions, &topics, &entries).await;
    result
}

async fn find_late(
    session: &mut Session<'_>,
    partitions: &[Promoted],
    topics: &BTreeMap<Str, Listed>,
    entries: &Entries,
) -> BTreeSet<Str> {
    let now = Timestamp(now_millis());
    let late = partitions.iter().filter_map(|it| {
        let topic = topics.get(&it.topic)?;
        let entry = entries.get(&(it.topic.clone(), it.partition));
        let timeliness = entry
            .and_then(|it| it.timeliness.clone())
            .unwrap_or_default();
        let end = timeliness.late_end_at(it.copied.unwrap_or(0), topic.delete_retention_ms(), now);
        (end > 0).then_some((&it.topic, Subject::Verified(topic.id, it.partition), end))
    });
    let late = Vec::from_iter(late);
    if late.is_empty() {
        return BTreeSet::new();
    }

    let notes = timeout(TIMEOUT, notes::load(&mut session.target)).await;
    let notes = notes.ok().and_then(Result::ok).unwrap_or_default();
    let unverified = late
        .into_iter()
        .filter(|(_, subject, end)| !is_verified(&notes, subject, *end));
    unverified.map(|(name, ..)| name.clone()).collect()
}

async fn load_ledger(session: &mut Session<'_>) -> Entries {
    let entries = ledger::load(&mut session.target).await;
    let entries = entries.inspect_err(|error| session.shared.warn(ledger::describe_failure(error)));
    entries.unwrap_or_default()
}

/// Makes the target's registry ready for the producers of the promoted topics, or warns of what may keep them out.
async fn prepare_registry(
    shared: &Shared<'_>,
    topics: &BTreeMap<Str, Listed>,
    registry: Option<&Registry>,
) {
    if timeout(TIMEOUT, shared.warn_of_global_settings())
        .await
        .is_err()
    {
        shared.warn(format!("{NOT_COMPARED}: a request timed out"));
    }

    let warn = |reason: &str| {
        shared.warn(format!(
            "A killed mirror may have left a subject in the mode IMPORT, which rejects new schemas: {reason}"
        ));
    };
    let Some(registry) = registry else {
        if topics
            .values()
            .filter_map(Listed::settings)
            .any(|it| it.copies_schemas)
        {
            warn("repeat this command with --to-registry");
        }
        return;
    };

    // With --topics, a mirror of the other topics may still be importing.
    let names: Vec<Str> = topics.keys().cloned().collect();
    let ending = registry.end_imports(&names, shared.config.topics.is_none());
    match timeout(REGISTRY_TIMEOUT, ending).await {
        Ok(Ok(subjects)) if subjects.is_empty() => {}
        Ok(Ok(subjects)) => {
            shared.info(format!("Ended the mode IMPORT of {}", subjects.join(", ")))
        }
        Ok(Err(error)) => warn(&error.to_string()),
        Err(_) => warn("the search for it timed out"),
    }
}

async fn close_and_promote(
    session: &mut Session<'_>,
    selection: &Selection,
    mirrors: &BTreeMap<Str, MirrorSource>,
) -> Result<Vec<Promoted>, Error> {
    let mut closing = Closing::new(session.shared.config);
    if let Err(error) = closing.close_logs(mirrors).await {
        session.shared.warn(format!(
            "New records may get offsets that the source's markers or deleted records had: {error}"
        ));
    }
    let names: Vec<Str> = mirrors.keys().cloned().collect();
    let partitions = set_promoted(&mut session.target, &names).await?;
    closing.move_groups(selection).await;
    Ok(partitions)
}

fn summarize<'a>(
    partitions: Vec<Promoted>,
    topics: impl Iterator<Item = (&'a Str, &'a Listed)>,
    entries: &Entries,
) -> ForcedPromotion {
    let mut result = ForcedPromotion {
        partitions,
        ..ForcedPromotion::default()
    };
    let mut omitted = BTreeSet::new();
    for (name, topic) in topics {
        result
            .gaps
            .extend(topic.gaps().unwrap_or_default().of_topic(name));
        let heartbeat = ledger::heartbeat(entries, name)
            .cloned()
            .unwrap_or_default();
        omitted.extend(heartbeat.omitted_groups);
        result
            .groups_without_cut
            .extend(heartbeat.groups_without_cut);
        match heartbeat.cut_at {
            Some(at) => {
                result.cut_age_ms = result.cut_age_ms.max(Some((now_millis() - at.0).max(0)))
            }
            None => result.topics_without_cut.push(name.clone()),
        }
    }
    omitted.retain(|group| !entries.values().any(|entry| entry.has_group(group)));
    result.groups_without_cut.extend(omitted);
    result
}

/// The mirrors to promote. It is empty if all are promoted already.
fn select(
    topics: &BTreeMap<Str, Listed>,
    source_cluster: Option<&str>,
) -> Result<BTreeMap<Str, MirrorSource>, Error> {
    check_marks(topics)?;
    let marks = || topics.iter().map(|(name, topic)| (name, topic.mark()));
    if marks().all(|(_, mark)| mark.source.is_none()) {
        return Err(refused("no selected topic of the target is a mirror"));
    }
    let mirrors = marks().filter(|(_, mark)| mark.state.is_read_only());
    let mut mirrors: BTreeMap<_, _> = mirrors
        .filter_map(|(name, mark)| Some((name.clone(), mark.source?)))
        .collect();
    let clusters: BTreeSet<String> = mirrors
        .values()
        .map(|source| source.cluster_id.clone())
        .collect();
    if let Some(id) = source_cluster.filter(|id| clusters.contains(*id)) {
        mirrors.retain(|_, source| source.cluster_id == id);
    } else if clusters.len() > 1 {
        return Err(refused(
            "the selected topics mirror several clusters. Select those of the lost one with --topics",
        ));
    }
    Ok(mirrors)
}

/// Fails if the mark of a topic cannot be read.
fn check_marks(topics: &BTreeMap<Str, Listed>) -> Result<(), Error> {
    topics
        .iter()
        .try_for_each(|(name, topic)| match topic.error() {
            Some(error) => Err(refused(format!(
                "the configs of {name} cannot be read: {error}"
            ))),
            None if topic.mark().is_unknown() => Err(refused(format!("{name}: {UNKNOWN_MARK}"))),
            None => Ok(()),
        })
}

/// Also loads the source's topics into the client. During a failover, the source's address may already lead to the
/// target, which can even have the same cluster id. The topic ids reveal that.
async fn reachable_cluster_id(
    source: &mut Client,
    in_target: &BTreeMap<Str, Listed>,
) -> Option<Str> {
    source.config().bootstrap.first()?;
    let metadata = timeout(TIMEOUT, source.metadata_once(None, false))
        .await
        .ok()?
        .ok()?;
    let is_target = in_target
        .iter()
        .any(|(name, listed)| source.topic(name).is_some_and(|it| it.id == listed.id));
    metadata.cluster_id.filter(|_| !is_target)
}

/// A topic that a running mirror has fetched from the source since the command started. It waits for one heartbeat.
async fn find_copied(target: &mut Client, names: &[Str], started_at: Timestamp) -> Option<Str> {
    let deadline = Instant::now() + HEARTBEAT_INTERVAL_MAX + TIMEOUT;
    let threshold = Timestamp(started_at.0 + CLOCK_MARGIN_MS);
    loop {
        let entries = timeout(TIMEOUT, ledger::load(target)).await.ok()?.ok()?;
        let live = ledger::live_heartbeats(&entries, started_at);
        let running: Vec<_> = names
            .iter()
            .filter_map(|name| Some((name, *live.get(name)?)))
            .collect();
        if let Some((name, _)) = running
            .iter()
            .find(|(_, it)| it.source_seen_at > Some(threshold))
        {
            return Some(Str::clone(name));
        }
        let is_conclusive = running
            .iter()
            .any(|(_, it)| it.written_at.0 > threshold.0 + CONTACT_INTERVAL_MS);
        if running.is_empty() || is_conclusive || Instant::now() > deadline {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}
