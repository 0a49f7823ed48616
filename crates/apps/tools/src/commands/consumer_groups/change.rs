//! `--reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_cli::options::Options;
use milena_client::Client;
use milena_client::consumer::TopicPartition;

use super::collect;
use crate::shared::groups::offsets::resolve_partitions;
use crate::shared::reset_offsets::{self, Failure, Plan, Strategy};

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
    let mut plans = BTreeMap::new();
    let mut has_active_group = false;
    for group in groups {
        let state = match collect::describe(client, group).await {
            Ok(described) => described.state,
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => "Dead".into(),
            Err(error) => return Err(error.into()),
        };
        if !reset_offsets::check_inactive(group, &state) {
            plans.insert(group.clone(), Plan::new());
            has_active_group = true;
            continue;
        }
        let plan = plan(client, options, group).await?;
        if options.has("execute") && !plan.is_empty() {
            collect::commit(client, group, &plan).await?;
        }
        plans.insert(group.clone(), plan);
    }
    reset_offsets::print(options, &plans, reset_offsets::table);
    Ok(!has_active_group && plans.values().any(|plan| !plan.is_empty()))
}

/// A group's new offsets.
async fn plan(client: &mut Client, options: &Options, group: &str) -> Result<Plan, Failure> {
    let scope = scope(client, options).await?;
    let mut committed = Plan::new();
    if matches!(scope, Scope::All) || options.count_of(&["shift-by", "to-current"]) > 0 {
        committed = reset_offsets::committed(client, group).await?;
    }
    let partitions = match scope {
        Scope::All => committed.keys().cloned().collect(),
        Scope::Partitions(partitions) => partitions,
        Scope::File => BTreeSet::new(),
    };
    let strategy = Strategy::required(options)?;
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
