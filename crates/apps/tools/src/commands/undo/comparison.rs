//! Compares the copied topic with the preview.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_client::configs::{self, Detail, TOPIC};
use milena_client::groups::committed_offsets;
use milena_client::{Client, Error, Target};
use milena_mirror::is_returned_config;

use super::cluster::{SET_ON_TOPIC, end_offsets, replication_factor};
use super::contents::Contents;

/// A broker's metadata can be behind, so a difference must last this long.
const SETTLING_TIME: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn require_equal(
    target: &mut Client,
    copy: &mut Client,
    contents: &Contents,
) -> Result<(), String> {
    let began = Instant::now();
    loop {
        let found = find_differences(target, copy, contents).await;
        let found =
            found.map_err(|error| format!("cannot compare it with the preview: {error}"))?;
        let Some(first) = found.first() else {
            return Ok(());
        };
        if began.elapsed() > SETTLING_TIME {
            return Err(format!("it differs from the preview, because {first}"));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn find_differences(
    target: &mut Client,
    copy: &mut Client,
    contents: &Contents,
) -> Result<Vec<String>, Error> {
    let compare = async |target: &mut Client| compare_logs(target, contents).await;
    let mut found = target.retry("listOffsets", compare).await?;
    // Both are described by a broker, which normalizes the values.
    let expected = own_configs(copy, &contents.deleted.name).await?;
    let actual = own_configs(target, &contents.deleted.name).await?;
    for key in expected.keys().chain(actual.keys()) {
        let [actual, expected] =
            [&actual, &expected].map(|it| it.get(key).map_or("not set", String::as_str));
        found.extend(
            (actual != expected).then(|| format!("{key} is {actual} instead of {expected}")),
        );
    }
    found.extend(compare_groups(target, contents).await?);
    Ok(found)
}

async fn compare_logs(target: &mut Client, contents: &Contents) -> Result<Vec<String>, Error> {
    let name = &contents.deleted.name;
    let metadata = target
        .metadata_once(Some(std::slice::from_ref(name)), false)
        .await?;
    let topic = metadata.topics.into_iter().next().unwrap_or_default();
    let count = contents.logs().count();
    if topic.partitions.len() != count {
        return Ok(vec![format!(
            "it has {} partitions instead of {count}",
            topic.partitions.len()
        )]);
    }
    let mut found = Vec::new();
    let replicas = replication_factor(&topic);
    if replicas != contents.replicas {
        found.push(format!(
            "it has {replicas} replicas instead of {}",
            contents.replicas
        ));
    }
    let end_offsets = end_offsets(target, name, count).await?;
    for (index, log) in contents.logs() {
        let end = end_offsets.get(&index).copied().unwrap_or(0);
        // The markers that abort open transactions can follow.
        let expected = log.continuation.next.0;
        found.extend(
            (end < expected)
                .then(|| format!("partition {index} ends at offset {end} instead of {expected}")),
        );
    }
    Ok(found)
}

async fn compare_groups(target: &mut Client, contents: &Contents) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    for (group, partitions) in &contents.offsets.consumers {
        let committed = committed_offsets(target, group).await?;
        for (index, (expected, _)) in partitions {
            let key = (contents.deleted.name.clone(), *index);
            let offset = committed.get(&key).map_or(-1, |(offset, _)| *offset);
            found.extend((offset != *expected).then(|| {
                format!(
                    "group {group} is at offset {offset} of partition {index} instead of {expected}"
                )
            }));
        }
    }
    Ok(found)
}

async fn own_configs(client: &mut Client, name: &str) -> Result<BTreeMap<String, String>, Error> {
    let mut configs = configs::describe(client, Target::Any, TOPIC, name, Detail::Value).await?;
    configs.retain(|it| it.config_source == SET_ON_TOPIC && is_returned_config(&it.name));
    let pairs = configs
        .into_iter()
        .filter_map(|it| Some((it.name.to_string(), it.value?.to_string())));
    Ok(pairs.collect())
}
