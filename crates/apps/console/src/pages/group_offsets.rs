//! Resets a group's offsets after showing a preview.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_base::ErrorCode;
use milena_client::consumer::TopicPartition;
use milena_client::{Client, groups, now_millis};
use milena_protocol::Str;
use milena_web::{Pairs, path};

use super::group::tabs;
use super::records::filter::{parse_number, parse_partition, parse_time};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    dropdown, error_banner, field, format_approximate, format_count, name_field, number_column,
    plain_number, pluralize, search_form, table, text_column, time_element, time_field,
};
use crate::plan::{self, Plan};
use crate::queries::{self, OffsetSpec};

const TAB: &str = "offsets";
pub const PAGE: Page = Page {
    path: "/groups/{}/offsets",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const RESET_TARGETS: [(&str, &str); 5] = [
    ("earliest", "Earliest"),
    ("latest", "Latest"),
    ("time", "Time"),
    ("offset", "Offset"),
    ("shift", "Shift by"),
];

struct ResetPlan {
    /// The current and the new offset of each partition.
    offsets: BTreeMap<TopicPartition, (Option<i64>, i64)>,
    /// The partitions that are left out, because they have no leader or had none at the preview.
    skipped: Vec<TopicPartition>,
}

impl ResetPlan {
    /// Fails if the reset would change nothing.
    fn new(
        offsets: BTreeMap<TopicPartition, (Option<i64>, i64)>,
        skipped: Vec<TopicPartition>,
    ) -> Result<ResetPlan, PageError> {
        let reason = match (offsets.is_empty(), skipped.is_empty()) {
            (false, _) => return Ok(ResetPlan { offsets, skipped }),
            (true, false) => "none of these partitions has a leader",
            (true, true) => "the group has no committed offset to shift in these partitions",
        };
        Err(PageError::new(
            409,
            format!("Nothing can be reset, because {reason}."),
        ))
    }

    /// The new offsets, as `orders:0:17,orders:1:25`. Topic names contain neither separator.
    fn encode(&self) -> String {
        let entries = self.offsets.iter();
        let entries = entries.map(|((topic, id), (_, offset))| format!("{topic}:{id}:{offset}"));
        entries.collect::<Vec<_>>().join(",")
    }

    fn warning(&self) -> Option<String> {
        let (topic, id) = self.skipped.first()?;
        let partitions = pluralize(self.skipped.len(), "partition");
        let more = if self.skipped.len() > 1 { ", …" } else { "" };
        Some(format!(
            "The reset leaves out {partitions} without a leader ({topic}-{id}{more})."
        ))
    }
}

/// The offsets that the submitted preview showed. A shift, an age or the end would give others by now, such as when the
/// form is sent twice.
fn previewed_offsets(
    ctx: &PageContext,
) -> Result<Option<BTreeMap<TopicPartition, i64>>, PageError> {
    let Some(text) = ctx.form.as_ref().and_then(|form| form.get("previewed")) else {
        return Ok(None);
    };
    let entry = |entry: &str| {
        let (topic, rest) = entry.split_once(':')?;
        let (id, offset) = rest.split_once(':')?;
        Some(((Str::copy(topic), id.parse().ok()?), offset.parse().ok()?))
    };
    let entries: Option<_> = text.split_terminator(',').map(entry).collect();
    entries
        .map(Some)
        .ok_or_else(|| PageError::bad_request("The preview is invalid. Reload the page."))
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let group = ctx.params[0].clone();
    let committed = groups::committed_offsets(&mut ctx.client, &group).await?;
    let committed: BTreeMap<TopicPartition, i64> = committed
        .into_iter()
        .map(|(partition, (offset, _))| (partition, offset))
        .collect();
    let target = ctx.field("to").to_owned();
    let is_editing =
        ctx.query.get("edit").is_some() || target.is_empty() && ctx.field("at").is_empty();
    if is_editing {
        return PageResponse::page(group.clone(), target_form(&ctx, &group, None));
    }
    let reset = match plan_reset(&mut ctx, &target, &committed).await {
        Ok(reset) => reset,
        Err(error) if ctx.form.is_some() => return Err(error),
        Err(error) => {
            let body = target_form(&ctx, &group, Some(&error));
            return Ok(PageResponse::Rejected(error.status, group, body));
        }
    };
    // The preview has no fields that could be changed without effect.
    match to_plan(&ctx, &group, &reset).review(&ctx)? {
        Some(preview) => Ok(preview),
        None => apply_reset(&mut ctx, &group, &reset).await,
    }
}

fn target_form(ctx: &PageContext, group: &str, error: Option<&PageError>) -> Html {
    let fields = html! {
        (name_field("Topic", "topic", ctx.field("topic"), "all with offsets", "topics"))
        (field("Partition", "partition", ctx.field("partition"), "all"))
        (dropdown("Reset to", "to", &RESET_TARGETS, ctx.field("to")))
        (time_field("Time, offset or shift", "at", ctx.field("at"), "2h, 1700, -10"))
    };
    html! {
        (tabs(group, TAB))
        @if let Some(error) = error { (error_banner(error)) }
        p.soft { "Stop the group's members first. Nothing is changed until you confirm the preview." }
        (search_form(&path(&["groups", group, TAB]), "Preview", fields))
    }
}

/// A time beside "Earliest" would otherwise move the group to the beginning.
fn check_value_is_used(target: &str, value: &str) -> Result<(), PageError> {
    if value.is_empty() || !matches!(target, "earliest" | "latest" | "") {
        return Ok(());
    }
    Err(PageError::bad_request(format!(
        "To use {value}, choose Time, Offset or Shift by. Otherwise, clear that field."
    )))
}

async fn plan_reset(
    ctx: &mut PageContext,
    target: &str,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<ResetPlan, PageError> {
    let reset_value = ctx.field("at").to_owned();
    check_value_is_used(target, &reset_value)?;
    let previewed = previewed_offsets(ctx)?;
    let mut partitions = selected_partitions(ctx, committed).await?;
    let client = &mut ctx.client;
    partitions.retain(|partition| target != "shift" || committed.contains_key(partition));
    let start_offsets = queries::offsets(client, &partitions, OffsetSpec::Beginning).await?;
    let end_offsets = queries::offsets(client, &partitions, OffsetSpec::End).await?;
    let number = || parse_number::<i64>(&reset_value, "number");
    let targets = match target {
        "earliest" => start_offsets.clone(),
        "latest" => end_offsets.clone(),
        "time" => {
            let mut found = queries::offsets(
                client,
                &partitions,
                OffsetSpec::AtTimestamp(parse_time(&reset_value, now_millis())?),
            )
            .await?;
            // If all records are older, the end offset is used.
            found.retain(|_, offset| *offset >= 0);
            end_offsets.clone().into_iter().chain(found).collect()
        }
        "offset" => {
            let offset = number()?;
            end_offsets
                .keys()
                .map(|partition| (partition.clone(), offset))
                .collect()
        }
        "shift" => {
            let shift = number()?;
            let shifted = |(partition, offset): (&TopicPartition, &i64)| {
                (partition.clone(), offset.saturating_add(shift))
            };
            let existing = committed
                .iter()
                .filter(|(partition, _)| end_offsets.contains_key(*partition));
            existing.map(shifted).collect()
        }
        other => {
            return Err(PageError::bad_request(format!(
                "{other:?} is not a valid reset target."
            )));
        }
    };
    let targets = previewed.unwrap_or(targets);
    let clamp = |(partition, offset): (TopicPartition, i64)| {
        let begin = *start_offsets.get(&partition)?;
        let end = *end_offsets.get(&partition)?;
        let before = committed.get(&partition).copied();
        Some((partition, (before, offset.clamp(begin, end.max(begin)))))
    };
    let offsets: BTreeMap<_, _> = targets.into_iter().filter_map(clamp).collect();
    partitions.retain(|partition| !offsets.contains_key(partition));
    ResetPlan::new(offsets, partitions)
}

/// The partitions that the form names.
async fn selected_partitions(
    ctx: &mut PageContext,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<Vec<TopicPartition>, PageError> {
    let topic = Str::copy(ctx.field("topic"));
    let all = partitions_to_reset(&mut ctx.client, &topic, committed).await?;
    match parse_partition(ctx.field("partition"))? {
        None => Ok(all),
        Some(_) if topic.is_empty() => {
            Err(PageError::bad_request("Enter the topic of the partition."))
        }
        Some(index) if all.contains(&(topic.clone(), index)) => Ok(vec![(topic, index)]),
        Some(index) => Err(PageError::not_found(format!(
            "The topic {topic} has no partition {index}."
        ))),
    }
}

/// All partitions of the topic or, without a topic, those with committed offsets. It also loads their leaders.
async fn partitions_to_reset(
    client: &mut Client,
    topic: &str,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<Vec<TopicPartition>, PageError> {
    if !topic.is_empty() {
        let found = queries::topic_metadata(client, topic).await?;
        let all = found
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        return Ok(all.map(|partition| (Str::copy(topic), partition)).collect());
    }
    let mut topics: Vec<Str> = committed.keys().map(|(topic, _)| topic.clone()).collect();
    topics.dedup();
    if topics.is_empty() {
        return Err(PageError::bad_request(
            "This group has no committed offsets. Enter a topic.",
        ));
    }
    client.metadata("describeTopics", Some(&topics)).await?;
    Ok(committed.keys().cloned().collect())
}

fn offsets_table(query: &Pairs, plan: &ResetPlan) -> Html {
    let row = |&(partition, (before, after)): &(&TopicPartition, &(Option<i64>, i64))| {
        let shift = before.map(|before| after - before);
        vec![
            html! { (partition.0) },
            html! { (partition.1) },
            html! { (before.map_or("–".into(), format_count)) },
            html! { (format_count(*after)) },
            html! { (shift.map_or("–".into(), format_count)) },
        ]
    };
    let columns = [
        text_column("Topic"),
        number_column("Partition"),
        number_column("Current offset"),
        number_column("New offset"),
        number_column("Change"),
    ];
    table(query, &columns, &plan.offsets, row)
}

fn command(ctx: &PageContext, group: &str, time: Option<i64>) -> String {
    let topic = ctx.field("topic");
    let partition = ctx.field("partition");
    let target = ctx.field("to");
    let reset_value = ctx.field("at");
    let flag = match target {
        "earliest" => "--to-earliest",
        "latest" => "--to-latest",
        "time" => "--to-datetime {at}",
        "offset" => "--to-offset {at}",
        _ => "--shift-by {at}",
    };
    let arguments = format!(
        "--reset-offsets --group {{group}}[ --topic {{topic}}][:{{partition}}][!topic  --all-topics] {flag} --execute"
    );
    let formatted_value = time.map_or_else(|| plain_number(reset_value), crate::parts::format_utc);
    ctx.commands.text(
        "kafka-consumer-groups",
        &arguments,
        &[
            ("group", group),
            ("topic", topic),
            ("partition", partition),
            ("at", formatted_value.trim_end_matches('Z')),
        ],
    )
}

fn to_plan(ctx: &PageContext, group: &str, reset: &ResetPlan) -> Plan {
    let time = parse_time(ctx.field("at"), now_millis())
        .ok()
        .filter(|_| ctx.field("to") == "time");
    let mut fields = Vec::from(
        ["topic", "partition", "to", "at"].map(|name| (name, ctx.field(name).to_owned())),
    );
    // After an error, the query shows a new preview.
    let query = Pairs(
        fields
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.clone()))
            .collect(),
    );
    let action = format!("{}?{}", path(&["groups", group, TAB]), query.encode());
    fields.push(("previewed", reset.encode()));
    let topic_ids = reset
        .offsets
        .keys()
        .map(|(topic, _)| ctx.client.topic(topic).map(|it| it.id));
    let shifts = || {
        reset
            .offsets
            .values()
            .filter_map(|(before, after)| Some(after - (*before)?))
    };
    let repeated: i64 = shifts().map(|shift| (-shift).max(0)).sum();
    let skipped: i64 = shifts().map(|shift| shift.max(0)).sum();
    Plan {
        question: format!("Reset the offsets of {group}?"),
        identity: plan::identity((Vec::from_iter(topic_ids), &reset.offsets)),
        consequence: html! {
            p.lead {
                "The offsets of " (pluralize(reset.offsets.len(), "partition")) " will be set."
                @if repeated > 0 { " The group will read " (format_approximate(repeated, "record")) " again." }
                @if skipped > 0 { " It will skip " (format_approximate(skipped, "record")) "." }
            }
            @if let Some(time) = time { p { "The group continues with the first records at or after " (time_element(time)) "." } }
            @if let Some(warning) = reset.warning() { p.caution { (warning) } }
            (offsets_table(&ctx.query, reset))
        },
        back: format!("{action}&edit=yes"),
        action,
        fields,
        typed_name: None,
        button: "Reset offsets",
        command: command(ctx, group, time),
    }
}

fn members_refusal(members: &str) -> PageError {
    PageError::bad_request(format!(
        "The offsets were not reset because the group has {members}. Stop them first."
    ))
}

pub async fn check_stopped(client: &mut Client, group: &str) -> Result<(), PageError> {
    if let Ok(described) = groups::describe(client, group).await
        && !described.members.is_empty()
    {
        return Err(members_refusal(&pluralize(
            described.members.len(),
            "member",
        )));
    }
    Ok(())
}

/// Commits offsets for a group without members. Otherwise, it explains the broker's error code.
pub async fn commit_if_stopped(
    client: &mut Client,
    group: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), PageError> {
    match groups::commit(client, group, offsets).await {
        // A member has just joined, or the group is of a kind that cannot be described.
        Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => {
            Err(members_refusal("members"))
        }
        result => Ok(result?),
    }
}

async fn apply_reset(
    ctx: &mut PageContext,
    group: &str,
    plan: &ResetPlan,
) -> Result<PageResponse, PageError> {
    let offsets = plan
        .offsets
        .iter()
        .map(|(partition, (_, after))| (partition.clone(), *after));
    check_stopped(&mut ctx.client, group).await?;
    commit_if_stopped(&mut ctx.client, group, &offsets.collect()).await?;
    let notice = format!(
        "The offsets of {} were reset.",
        pluralize(plan.offsets.len(), "partition")
    );
    ctx.redirect_with_warning(&notice, plan.warning(), &path(&["groups", group]))
}
