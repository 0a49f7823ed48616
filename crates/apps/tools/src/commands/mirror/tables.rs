//! The results of `--status`, `--verify` and `--promote`, as tables and as JSON.

use milena_mirror::replicator::{Progress, State};
use milena_mirror::{ForcedPromotion, Gap, Promoted, Report};
use serde_json::{Value, json};

use crate::shared::pretty::table;

fn state(partition: &Progress) -> &'static str {
    match partition.state {
        State::Checking => "unknown",
        State::Copying if partition.open_transaction().is_some() => "waiting",
        State::Copying => "mirroring",
        State::Promoted => "promoted",
        State::Stopped(_) => "stopped",
    }
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

fn lag_seconds(partition: &Progress, report: &Report) -> Option<i64> {
    partition.lag_ms(report.time).map(|ms| ms / 1000)
}

/// The sentences below a table.
fn notes(report: &Report) -> String {
    let partitions = report.partitions.iter().filter_map(|partition| {
        Some(format!(
            "{}-{}: {}",
            partition.topic,
            partition.partition,
            Report::reason(partition)?
        ))
    });
    let topics = report
        .blocked_topics
        .iter()
        .map(|(name, reason)| format!("{name} is not copied: {reason}"));
    let warnings = report
        .warnings
        .iter()
        .map(|warning| format!("Warning: {warning}"));
    let warnings = report
        .gaps
        .iter()
        .map(|gap| format!("Warning: {gap}"))
        .chain(warnings);
    let errors = report.errors.iter().map(|error| format!("Error: {error}"));
    let notes = partitions.chain(topics).chain(warnings).chain(errors);
    notes
        .map(|note| format!("{}.\n", note.trim_end_matches('.')))
        .collect()
}

fn describe_cut(age_ms: i64) -> String {
    format!(
        "The last cut of the groups' offsets is {} s old.\n",
        age_ms / 1000
    )
}

fn gaps_json(gaps: &[Gap]) -> Vec<Value> {
    let gap = |gap: &Gap| {
        json!({
            "topic": gap.topic.as_str(),
            "partition": gap.partition,
            "start_offset": gap.offsets.start,
            "end_offset": gap.offsets.end,
        })
    };
    gaps.iter().map(gap).collect()
}

pub(super) fn status(report: &Report) -> String {
    let row = |partition: &Progress| {
        vec![
            partition.topic.to_string(),
            partition.partition.to_string(),
            state(partition).into(),
            cell(partition.source_end),
            cell(partition.copied),
            cell(partition.lag_records()),
            cell(lag_seconds(partition, report)),
        ]
    };
    let head = [
        "TOPIC",
        "PARTITION",
        "STATE",
        "SOURCE-END",
        "COPIED",
        "LAG",
        "LAG-SECONDS",
    ];
    let is_promoted = report
        .partitions
        .iter()
        .all(|it| it.state == State::Promoted);
    let cut = match report.cut_age_ms() {
        _ if is_promoted => String::new(),
        Some(age_ms) => describe_cut(age_ms),
        None => "There is no cut of the groups' offsets for all topics yet.\n".into(),
    };
    table(
        &head,
        &report.partitions.iter().map(row).collect::<Vec<_>>(),
    ) + &cut
        + &notes(report)
}

pub(super) fn is_verified(report: &Report) -> bool {
    !report.partitions.is_empty()
        && report.is_healthy()
        && report
            .partitions
            .iter()
            .all(|partition| partition.verified.is_some())
}

pub(super) fn verification(report: &Report) -> String {
    let row = |partition: &Progress| {
        let result = match (&partition.state, partition.verified) {
            (_, Some(_)) => "equal",
            (State::Stopped(_), _) => "failed",
            _ => "unknown",
        };
        vec![
            partition.topic.to_string(),
            partition.partition.to_string(),
            result.into(),
            cell(
                partition
                    .verified
                    .and(partition.source_start.max(partition.target_start)),
            ),
            cell(partition.verified.map(|totals| totals.equal)),
            cell(partition.verified.map(|totals| totals.compacted)),
            cell(partition.lag_records()),
        ]
    };
    let head = [
        "TOPIC",
        "PARTITION",
        "RESULT",
        "FROM-OFFSET",
        "EQUAL",
        "COMPACTED",
        "LAG",
    ];
    let mut text = table(
        &head,
        &report.partitions.iter().map(row).collect::<Vec<_>>(),
    ) + &notes(report);
    let totals = || {
        report
            .partitions
            .iter()
            .filter_map(|partition| partition.verified)
    };
    let unchecked: u64 = totals().map(|totals| totals.unchecked).sum();
    if unchecked > 0 {
        text += &format!(
            "{unchecked} records that only one cluster has were taken as compacted without a check.\n"
        );
    }
    text + &if is_verified(report) {
        format!(
            "All {} records that both clusters have are equal.\n",
            totals().map(|totals| totals.equal).sum::<u64>()
        )
    } else {
        "The copy is not verified.\n".into()
    }
}

pub(super) fn report_json(report: &Report) -> String {
    let partition = |partition: &Progress| {
        let mut value = json!({
            "topic": partition.topic.as_str(),
            "partition": partition.partition,
            "state": state(partition),
            "source_start_offset": partition.source_start,
            "source_end_offset": partition.source_end,
            "target_start_offset": partition.target_start,
            "copied_offset": partition.copied,
            "lag_records": partition.lag_records(),
            "lag_seconds": lag_seconds(partition, report),
            "reason": Report::reason(partition),
        });
        if let Some(totals) = partition.verified {
            value["verified"] = json!({"equal": totals.equal, "compacted": totals.compacted, "unchecked": totals.unchecked});
        }
        value
    };
    let blocked = report
        .blocked_topics
        .iter()
        .map(|(name, reason)| json!({"topic": name.as_str(), "reason": reason}));
    let value = json!({
        "healthy": report.is_healthy(),
        "partitions": report.partitions.iter().map(partition).collect::<Vec<Value>>(),
        "blocked_topics": blocked.collect::<Vec<Value>>(),
        "cut_age_seconds": report.cut_age_ms().map(|ms| ms / 1000),
        "gaps": gaps_json(&report.gaps),
        "warnings": report.warnings,
        "errors": report.errors,
    });
    format!("{value}\n")
}

fn missing(partition: &Promoted) -> Option<i64> {
    Some((partition.source_end? - partition.copied?).max(0))
}

/// What a forced promotion is known to lack.
fn losses(forced: &ForcedPromotion) -> String {
    let mut text = forced.cut_age_ms.map(describe_cut).unwrap_or_default();
    let topics: Vec<&str> = forced
        .topics_without_cut
        .iter()
        .map(|name| name.as_str())
        .collect();
    let groups: Vec<&str> = forced
        .groups_without_cut
        .iter()
        .map(String::as_str)
        .collect();
    for (subject, names) in [
        ("the groups of these topics", topics),
        ("these groups", groups),
    ] {
        if !names.is_empty() {
            text += &format!(
                "Warning: {subject} have no cut, and may start at their auto.offset.reset: {}.\n",
                names.join(", ")
            );
        }
    }
    text.extend(
        milena_mirror::describe_late(&forced.late_topics).map(|it| format!("Warning: {it}.\n")),
    );
    forced
        .gaps
        .iter()
        .fold(text, |text, gap| format!("{text}Warning: {gap}.\n"))
}

pub(super) fn promotion(promoted: &[Promoted], forced: Option<&ForcedPromotion>) -> String {
    if promoted.is_empty() {
        return "The selected topics are already promoted. Whether the source has grown since was not checked.\n".into();
    }
    let row = |partition: &Promoted| {
        let offsets = [partition.copied, partition.source_end, missing(partition)].map(cell);
        [partition.topic.to_string(), partition.partition.to_string()]
            .into_iter()
            .chain(offsets)
            .collect()
    };
    let head = ["TOPIC", "PARTITION", "COPIED", "SOURCE-END", "MISSING"];
    let text = table(&head, &promoted.iter().map(row).collect::<Vec<_>>())
        + &forced.map(losses).unwrap_or_default();
    let caveat = if forced.is_some() {
        " Records from the COPIED offset on were not copied, and a transaction may be split across partitions."
    } else {
        ""
    };
    if promoted.iter().all(|partition| partition.was_promoted) {
        let origin = if forced.is_some() {
            " COPIED is the last offset that a mirror has recorded, so some later records may be copied too."
        } else {
            ""
        };
        return format!("{text}The selected topics are already promoted.{origin}\n");
    }
    format!(
        "{text}The topics are promoted and writable.{caveat} Restart their clients on the target.\n"
    )
}

pub(super) fn promotion_json(promoted: &[Promoted], forced: Option<&ForcedPromotion>) -> String {
    let partitions = promoted.iter().map(|partition| {
        json!({
            "topic": partition.topic.as_str(),
            "partition": partition.partition,
            "copied_offset": partition.copied,
            "source_end_offset": partition.source_end,
            "missing_records": missing(partition),
            "diverged": partition.has_diverged,
        })
    });
    let mut value = json!({"promoted": partitions.collect::<Vec<Value>>()});
    if let Some(forced) = forced {
        value["cut_age_seconds"] = json!(forced.cut_age_ms.map(|ms| ms / 1000));
        value["topics_without_cut"] = forced
            .topics_without_cut
            .iter()
            .map(|name| name.as_str())
            .collect();
        value["groups_without_cut"] = json!(forced.groups_without_cut);
        value["topics_with_possibly_deleted_keys"] = forced
            .late_topics
            .iter()
            .map(|name| name.as_str())
            .collect();
        value["gaps"] = gaps_json(&forced.gaps).into();
    }
    format!("{value}\n")
}
