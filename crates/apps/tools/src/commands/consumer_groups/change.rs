//! `--reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::Client;
use milena_client::consumer::TopicPartition;

use super::collect;
use crate::shared::groups::resolve_partitions;
use crate::shared::options::Options;
use crate::shared::output::out;
use crate::shared::reset_offsets::{self, Failure, Plan, STRATEGIES, Strategy, csv};

/// The partitions whose offsets are reset.
enum Scope {
    /// All partitions with committed offsets.
    All,
    Partitions(BTreeSet<TopicPartition>),
    /// The partitions in the CSV file.
    File,
}

/// Resets offsets, or shows the new ones. Returns false if there were none or a group is not empty.
pub async fn reset(
    client: &mut Client,
    options: &Options,
    groups: &[String],
) -> Result<bool, Failure> {
    let single = match options.values("group")[..] {
        [group] => Some(group),
        _ => None,
    };
    let mut plans = BTreeMap::new();
    let mut has_active_group = false;
    for group in groups {
        let state = match collect::describe(client, group).await {
            Ok(described) => described.state,
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => "Dead".into(),
            Err(error) => return Err(error.into()),
        };
        if !matches!(&state[..], "Empty" | "Dead") {
            out(format_args!(
                "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}.\n"
            ));
            plans.insert(group.clone(), Plan::new());
            has_active_group = true;
            continue;
        }
        let plan = plan(client, options, group, single).await?;
        if options.has("execute") && !plan.is_empty() {
            collect::commit(client, group, &plan).await?;
        }
        plans.insert(group.clone(), plan);
    }
    if options.has("export") {
        out(csv::text(&plans, single.is_some()) + "\n");
    } else {
        out(reset_offsets::table(&plans));
    }
    Ok(!has_active_group && plans.values().any(|plan| !plan.is_empty()))
}

/// A group's new offsets.
async fn plan(
    client: &mut Client,
    options: &Options,
    group: &str,
    single: Option<&str>,
) -> Result<Plan, Failure> {
    let scope = scope(client, options).await?;
    let mut committed = Plan::new();
    if matches!(scope, Scope::All) || options.count_of(&["shift-by", "to-current"]) > 0 {
        let found = collect::committed_offsets(client, group).await?.into_iter();
        committed.extend(found.map(|(tp, (offset, _))| (tp, offset)));
    }
    let partitions = match scope {
        Scope::All => committed.keys().cloned().collect(),
        Scope::Partitions(partitions) => partitions,
        Scope::File => BTreeSet::new(),
    };
    let Some(strategy) = Strategy::from_options(options, single)? else {
        let flags = STRATEGIES.map(|flag| format!("[{flag}]")).join(", ");
        return Err(Failure::Usage(format!(
            "Option '[reset-offsets]' requires one of the following scenarios: [{flags}]"
        )));
    };
    strategy.plan(client, group, &partitions, &committed).await
}

async fn scope(client: &mut Client, options: &Options) -> Result<Scope, Failure> {
    if options.has("all-topics") {
        return Ok(Scope::All);
    }
    if options.has("topic") {
        let partitions = resolve_partitions(client, &options.values("topic")).await?;
        return Ok(Scope::Partitions(partitions));
    }
    if options.has("from-file") {
        Ok(Scope::File)
    } else {
        Err(Failure::Usage(
            "One of the reset scopes should be defined: --all-topics, --topic.".into(),
        ))
    }
}
