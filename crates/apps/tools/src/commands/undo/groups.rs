//! Restores the offsets that groups had in the topic. Their offsets in other topics are not touched.

use std::collections::BTreeMap;

use milena_backup::restore::GroupOffsets;
use milena_base::ErrorCode;
use milena_client::groups::{at_coordinator, list_all};
use milena_client::offsets::{NAMED_VERSION_MAX, commit_request};
use milena_client::{Client, Error, Node, Target};
use milena_mirror::Pattern;
use milena_protocol::Str;

use crate::shared::groups::share_offsets;

/// The mirror's own group describes the deleted topic's logs.
const MIRROR_GROUP: &str = "__milena_mirror";

pub(super) fn select(offsets: &mut GroupOffsets, pattern: Option<&Pattern>) {
    let is_selected =
        |group: &str| group != MIRROR_GROUP && pattern.is_none_or(|it| it.matches(group));
    offsets.consumers.retain(|group, _| is_selected(group));
    offsets.undecided.retain(|group| is_selected(group));
    offsets.shares.retain(|group, _| is_selected(group));
}

/// A coordinator accepts the offsets only while the group has no members.
pub(super) async fn require_stopped(
    client: &mut Client,
    offsets: &GroupOffsets,
) -> Result<(), String> {
    if offsets.consumers.is_empty() && offsets.shares.is_empty() {
        return Ok(());
    }
    let mut groups = list_all(client)
        .await
        .map_err(|error| format!("Cannot list the groups: {error}"))?;
    groups
        .retain(|it| offsets.consumers.contains_key(&it.id) || offsets.shares.contains_key(&it.id));
    groups.retain(|it| !matches!(it.state.as_str(), "Empty" | "Dead"));
    if groups.is_empty() {
        return Ok(());
    }
    Err(format!(
        "Nothing was changed, because these groups have members: {}. Stop their consumers, or select other groups with --groups.",
        Vec::from_iter(groups.into_iter().map(|it| it.id)).join(", ")
    ))
}

pub(super) async fn commit(
    client: &mut Client,
    topic: &Str,
    offsets: &GroupOffsets,
) -> Result<(), String> {
    for (group, partitions) in &offsets.consumers {
        commit_consumer_group(client, topic, group, partitions)
            .await
            .map_err(|error| commit_failure(group, &error))?;
    }
    for (group, partitions) in &offsets.shares {
        let starts = partitions
            .iter()
            .map(|(index, progress)| ((topic.clone(), *index), progress.start));
        share_offsets::alter(client, group, &starts.collect())
            .await
            .map_err(|error| commit_failure(group, &error))?;
    }
    Ok(())
}

/// A group can have members despite [`require_stopped`]: librdkafka joins only once a subscribed topic exists.
fn commit_failure(group: &str, error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) => format!(
            "consumers joined group {group} before its offsets were restored, so they may have repeated or skipped \
             records. Stop them, or select other groups with --groups"
        ),
        _ => format!(
            "cannot restore the offsets of group {group}, which --groups can leave out: {error}"
        ),
    }
}

async fn commit_consumer_group(
    client: &mut Client,
    topic: &Str,
    group: &str,
    partitions: &BTreeMap<i32, (i64, String)>,
) -> Result<(), Error> {
    let commits = Vec::from_iter(
        partitions
            .iter()
            .map(|(index, commit)| ((topic.clone(), *index), commit)),
    );
    // The leader epochs of the deleted topic mean nothing in the restored one.
    let commits = commits
        .iter()
        .map(|(key, (offset, metadata))| (key, *offset, -1, Some(Str::copy(metadata))));
    let request = commit_request(&Str::copy(group), commits);
    let call = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        let response = connection
            .send_capped(&request, NAMED_VERSION_MAX)?
            .response()
            .await?;
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|it| Error::check(it.error_code, None))
    };
    at_coordinator(client, group, "alterConsumerGroupOffsets", call).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_that_fails_because_of_members_says_to_stop_them() {
        for (code, has_members) in [
            (ErrorCode::UnknownMemberId, true),
            (ErrorCode::NonEmptyGroup, true),
            (ErrorCode::GroupAuthorizationFailed, false),
        ] {
            let error = Error::check(code.code(), None).unwrap_err();
            let message = commit_failure("billing", &error);
            assert_eq!(message.contains("Stop them"), has_members, "{message}");
        }
    }
}
