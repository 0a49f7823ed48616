//! Deletes the records of a topic, but not the topic, after the user has typed its name.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_admin::configs::Configs;
use milena_base::BrokerId;
use milena_client::offsets::delete_records;
use milena_client::{Client, Error, Target};
use milena_config::MirrorMark;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{Str, TopicPartition};
use milena_web::path;
use serde_json::json;

use super::records::filter::parse_partition_offsets;
use super::topic::{is_internal, tabs};
use super::topic_policy::PolicyStatus;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{empty_state, pluralize};
use crate::plan::{self, Plan};
use crate::queries::{self, OffsetSpec};

const SEGMENT: &str = "emptying";
pub const PAGE: Page = Page {
    path: "/topics/{}/emptying",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

type Offsets = BTreeMap<i32, i64>;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    let topic = queries::topic_metadata(&mut ctx.client, &name).await?;
    let checked = check_may_empty(&mut ctx, &name, &topic).await;
    let with_tabs =
        |body: Html| PageResponse::page(name.clone(), html! { (tabs(&name, SEGMENT)) (body) });
    let configs = match checked {
        Ok(configs) => configs,
        Err(reason) if ctx.form.is_some() => return Err(reason),
        // After a rejected form, the banner above has the same sentence.
        Err(_) if ctx.rejected_form.is_some() => return with_tabs(html! {}),
        Err(reason) => return with_tabs(html! { p.caution { (reason.message) } }),
    };
    // Records that have arrived since the preview are kept.
    let (end_offsets, records) = if plan::is_confirmation(&ctx) {
        (parse_partition_offsets(ctx.field("previewed"))?, 0)
    } else {
        current_records(&mut ctx.client, &topic).await?
    };
    if end_offsets.is_empty() {
        let link =
            html! { a.button href=(path(&["topics", &name, "new-record"])) { "Produce a record" } };
        return with_tabs(empty_state("This topic is already empty.", link));
    }

    let pairs = Vec::from_iter(
        end_offsets
            .iter()
            .map(|(index, end)| format!("{index}:{end}")),
    );
    let plan = Plan {
        question: format!("Empty the topic {name}?"),
        identity: plan::identity((topic.topic_id, &end_offsets)),
        consequence: html! {
            p.lead { "Up to " (pluralize(records as usize, "record")) " in " (pluralize(end_offsets.len(), "partition")) " will be permanently deleted." }
            (consequences(&configs))
        },
        action: path(&["topics", &name, SEGMENT]),
        fields: vec![("previewed", pairs.join(","))],
        typed_name: Some(name.clone()),
        button: "Empty topic",
        command: command(&ctx, &name, &end_offsets),
        back: path(&["topics", &name]),
    };
    match plan.review(&ctx)? {
        Some(preview) => Ok(preview),
        None => empty(&mut ctx, &name, &end_offsets).await,
    }
}

/// Returns the topic's configs, or the reason why it cannot be emptied. Brokers check the permission, but they would
/// delete the records of a mirror and of `__remote_log_metadata`, and ignore `delete.topic.enable`.
async fn check_may_empty(
    ctx: &mut PageContext,
    name: &str,
    topic: &MetadataResponseTopic,
) -> Result<Configs, PageError> {
    let refuse = |reason: &str| {
        let message = format!("This topic cannot be emptied, because {reason}");
        Err(PageError::new(409, message))
    };
    if is_internal(topic) {
        return refuse("it is internal: the cluster keeps its own state in it.");
    }
    if !ctx.is_deletion_enabled {
        return refuse("delete.topic.enable is false.");
    }
    let configs = describe_configs(&mut ctx.client, name).await?;
    if PolicyStatus::fetch(&mut ctx.client, &[topic])
        .await
        .is_protected(name)
    {
        return refuse("it matches topic.policy.protected.pattern.");
    }
    if MirrorMark::read(|key| configs.value(key))
        .state
        .is_read_only()
    {
        return refuse("it is a mirror, which is read-only until milena mirror --promote has run.");
    }
    let cleanup = configs.value("cleanup.policy").unwrap_or_default();
    if cleanup.contains("compact") && !cleanup.contains("delete") {
        return refuse(
            "it is only compacted. Produce a tombstone for each key, or delete the topic and create it again. \
             With cleanup.policy=compact,delete it can be emptied, but retention then deletes its records too.",
        );
    }
    if let Some(partition) = topic.partitions.iter().find(|it| it.leader_id < 0) {
        let index = partition.partition_index;
        return refuse(&format!("partition {index} has no leader."));
    }
    Ok(configs)
}

async fn describe_configs(client: &mut Client, name: &str) -> Result<Configs, PageError> {
    match queries::topic_configs(client, name).await {
        Ok(configs) => Ok(configs),
        Err(error) => {
            let cause = PageError::from(error);
            let message = format!(
                "This topic cannot be emptied without reading its configs, which needs DESCRIBE_CONFIGS: {cause}"
            );
            Err(PageError::new(cause.status, message))
        }
    }
}

/// The end offsets of the partitions that have records, and an upper bound for the number of those.
async fn current_records(
    client: &mut Client,
    topic: &MetadataResponseTopic,
) -> Result<(Offsets, i64), PageError> {
    let partitions = queries::partitions_of(topic);
    let start_offsets = queries::offsets(client, &partitions, OffsetSpec::Beginning).await?;
    let mut end_offsets = queries::offsets(client, &partitions, OffsetSpec::End).await?;
    let records = end_offsets.values().sum::<i64>() - start_offsets.values().sum::<i64>();
    end_offsets.retain(|partition, end| start_offsets.get(partition) != Some(end));
    let by_index = end_offsets
        .into_iter()
        .map(|((_, index), end)| (index, end));
    Ok((by_index.collect(), records))
}

fn consequences(configs: &Configs) -> Html {
    let is_compacted = configs
        .value("cleanup.policy")
        .is_some_and(|it| it.contains("compact"));
    html! {
        ul {
            li { "The topic keeps its partitions, configs and ACLs, and its offsets continue where they are." }
            li { "Records that arrive after this page was loaded are kept." }
            li { "Groups that have not read the deleted records continue as their " code { "auto.offset.reset" } " says." }
            @if is_compacted {
                li { "The latest value of each key is deleted too. Consumers receive no tombstones for them." }
            }
            @if configs.boolean("remote.storage.enable") == Some(true) {
                li { "The records in remote storage are deleted too. Their objects are removed later, if the cluster may delete from its store." }
            }
        }
    }
}

fn command(ctx: &PageContext, topic: &str, end_offsets: &Offsets) -> String {
    let partitions = end_offsets.iter().map(
        |(partition, offset)| json!({ "topic": topic, "partition": partition, "offset": offset }),
    );
    let file = json!({ "version": 1, "partitions": Vec::from_iter(partitions) }).to_string();
    let arguments = "--offset-json-file /dev/stdin <<< {file}";
    ctx.commands
        .text("kafka-delete-records", arguments, &[("file", &file)])
}

async fn empty(
    ctx: &mut PageContext,
    name: &str,
    end_offsets: &Offsets,
) -> Result<PageResponse, PageError> {
    let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, i64)>> = BTreeMap::new();
    for (index, end) in end_offsets {
        let leader = ctx.client.leader(name, *index)?.node;
        // For brokers, −1 means the current end.
        let entry = ((Str::copy(name), *index), (*end).max(0));
        by_leader.entry(leader).or_default().push(entry);
    }
    let mut errors = Vec::new();
    for (leader, offsets) in by_leader {
        errors.extend(delete_at_leader(&mut ctx.client, leader, &offsets).await);
    }
    let Some(error) = errors.first() else {
        return ctx.redirect(
            format!("The topic {name} was emptied."),
            &path(&["topics", name]),
        );
    };
    let cause = PageError::from(error.clone());
    let failed = errors.len();
    let total = pluralize(end_offsets.len(), "partition");
    let message = format!("Emptying failed in {failed} of {total}: {cause}");
    Err(PageError::new(cause.status, message))
}

/// Returns one error for each partition that has failed.
async fn delete_at_leader(
    client: &mut Client,
    leader: BrokerId,
    offsets: &[(TopicPartition, i64)],
) -> Vec<Error> {
    match delete_records(client, Target::Node(leader), offsets).await {
        Ok(results) => results
            .into_iter()
            .filter_map(|(_, result)| result.and_then(|start| start.check_replicated()).err())
            .collect(),
        Err(error) => vec![error; offsets.len()],
    }
}
