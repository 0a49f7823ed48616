//! Finds groups whose committed offset is before the start of a log: records were deleted before the group read them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use milena_base::list_offsets::EARLIEST;
use milena_client::group_batches::{Coordinators, committed_offsets};
use milena_client::groups::GroupListing;
use milena_client::{Client, Error};
use tokio::time::{Instant, timeout_at};

use crate::doctor::Report;
use crate::group_offsets::{Offsets, TIMED_OUT, log_offsets, readable_groups};
use crate::wording::{abbreviated, pluralize};

const CHECK: &str = "unread records";
const REMEDY: &str = "If the consumers are too slow, raise the topic's retention.ms or retention.bytes. With \
    auto.offset.reset=latest, they also skip the remaining records. To prevent that, stop them and run \
    kafka-consumer-groups.sh with --reset-offsets --all-topics --shift-by 0 --execute. If the group is no \
    longer used, delete it.";
/// Each round takes several round trips, and its results remain after a timeout.
const GROUPS_PER_ROUND: usize = 2500;
/// Further groups share one finding.
const FINDINGS_MAX: usize = 3;

/// The number of deleted offsets that a group has not committed. A group that has read a whole transaction commits the
/// offset of its marker. A deleted marker cannot be distinguished from a record, so a single offset counts as none.
pub fn deleted_unread(committed: i64, log_start: i64) -> i64 {
    let gap = log_start.saturating_sub(committed);
    if gap > 1 { gap } else { 0 }
}

#[derive(Debug)]
struct AffectedGroup {
    id: String,
    /// The number of partitions, and the names of the first ones.
    partitions: String,
    records: i64,
}

#[derive(Debug, Default)]
pub struct UnreadDeletions {
    affected: Vec<AffectedGroup>,
    /// The groups whose offsets are unknown, or that read a partition without a leader.
    unchecked: BTreeSet<String>,
    /// Why the search ended early.
    failure: Option<String>,
}

impl UnreadDeletions {
    /// Checks a cluster's groups, unless a sample shows that the client may not read them.
    pub async fn find(
        client: &mut Client,
        groups: Vec<GroupListing>,
        deadline: Instant,
    ) -> UnreadDeletions {
        match readable_groups(client, groups, deadline).await {
            Ok(all) => UnreadDeletions::find_among(client, &all, deadline).await,
            Err(reason) => UnreadDeletions::unknown(&reason),
        }
    }

    /// Checks these groups. The results so far remain after an error or the deadline.
    pub async fn find_among(
        client: &mut Client,
        groups: &[GroupListing],
        deadline: Instant,
    ) -> UnreadDeletions {
        let mut found = UnreadDeletions::default();
        for (index, chunk) in groups.chunks(GROUPS_PER_ROUND).enumerate() {
            let reason = match timeout_at(deadline, found.add(client, chunk)).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(_) => TIMED_OUT.to_owned(),
            };
            let remaining = pluralize(groups.len() - index * GROUPS_PER_ROUND, "group", "groups");
            found.failure = Some(format!("{remaining}: {reason}"));
            break;
        }
        found
    }

    /// The result if no group could be checked.
    pub fn unknown(reason: &str) -> UnreadDeletions {
        UnreadDeletions {
            failure: Some(reason.to_owned()),
            ..UnreadDeletions::default()
        }
    }

    async fn add(&mut self, client: &mut Client, groups: &[GroupListing]) -> Result<(), Error> {
        let mut coordinators = Coordinators::default();
        let committed = committed_offsets(client, groups, &mut coordinators).await?;
        let partitions = committed.values().flat_map(Offsets::keys).collect();
        let [starts] = log_offsets(client, partitions, [EARLIEST]).await?;
        let mut suspects = Vec::new();
        for group in groups {
            let offsets = committed.get(&group.id);
            if offsets.is_none_or(|it| it.keys().any(|partition| !starts.contains_key(partition))) {
                self.unchecked.insert(group.id.clone());
            }
            if offsets.is_some_and(|it| compare(&group.id, it, &starts).is_some()) {
                suspects.push(group.clone());
            }
        }
        // Kafka Streams deletes records right after committing them, so only an offset that was read later is proof.
        let committed = committed_offsets(client, &suspects, &mut coordinators).await?;
        for group in suspects {
            match committed.get(&group.id) {
                Some(offsets) => self.affected.extend(compare(&group.id, offsets, &starts)),
                None => self.unchecked.extend([group.id]),
            }
        }
        self.affected.sort_by_key(|group| Reverse(group.records));
        Ok(())
    }

    /// The findings are advice, because an abandoned group or an emptied topic has the same effect.
    pub fn report(&self, report: &mut Report) {
        for group in self.affected.iter().take(FINDINGS_MAX) {
            let message = format!(
                "Group {} has an offset before the start of {}: up to {} records were deleted before it read them.",
                group.id.escape_debug(),
                group.partitions,
                group.records
            );
            report.advice(CHECK, message, REMEDY);
        }
        if self.affected.len() > FINDINGS_MAX {
            let others = self.affected[FINDINGS_MAX..].iter();
            let names = abbreviated(others.map(|group| group.id.escape_debug()));
            let message =
                format!("Further groups with an offset before the start of a partition: {names}.");
            report.advice(
                CHECK,
                message,
                "The console's list of groups marks all of them.",
            );
        }
        if !self.unchecked.is_empty() {
            let names = abbreviated(self.unchecked.iter().map(|id| id.escape_debug()));
            let reason = format!(
                "group {names}: DESCRIBE on the group is missing, or its coordinator or a partition is unavailable"
            );
            report.advice_not_checked(CHECK, &reason);
        }
        if let Some(reason) = &self.failure {
            report.advice_not_checked(CHECK, reason);
        }
    }
}

fn compare(id: &str, committed: &Offsets, starts: &Offsets) -> Option<AffectedGroup> {
    let mut names = Vec::new();
    let mut records = 0_i64;
    for (partition, offset) in committed {
        let deleted = starts
            .get(partition)
            .map_or(0, |start| deleted_unread(*offset, *start));
        if deleted > 0 {
            names.push(format!("{}-{}", partition.0, partition.1));
            records = records.saturating_add(deleted);
        }
    }
    let count = pluralize(names.len(), "partition", "partitions");
    (records > 0).then(|| AffectedGroup {
        id: id.to_owned(),
        partitions: format!("{count} ({})", abbreviated(names)),
        records,
    })
}
