//! `--reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::Client;

use super::collect;
use crate::shared::groups::Kind;
use crate::shared::groups::action::{Reset, Scope};
use crate::shared::groups::offsets::resolve_partitions;
use crate::shared::reset_offsets::{self, Failure, Plan};

/// Resets offsets, or shows the new ones. Returns false if there were none or a group is not empty.
pub async fn reset(
    client: &mut Client,
    reset: &Reset<'_>,
    groups: &[String],
) -> Result<bool, Failure> {
    let mut plans = BTreeMap::new();
    let mut has_active_group = false;
    for group in groups {
        let state = match collect::describe(client, group).await {
            Ok(described) => described.state,
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                Kind::Consumer.check_not_other_kind(client, group).await?;
                "Dead".into()
            }
            Err(error) => return Err(error.into()),
        };
        if !reset_offsets::check_inactive(group, &state) {
            plans.insert(group.clone(), Plan::new());
            has_active_group = true;
            continue;
        }
        let plan = plan(client, reset, group).await?;
        if reset.executes && !plan.is_empty() {
            collect::commit(client, group, &plan).await?;
        }
        plans.insert(group.clone(), plan);
    }
    reset.print(&plans, reset_offsets::table);
    Ok(!has_active_group && plans.values().any(|plan| !plan.is_empty()))
}

/// A group's new offsets.
async fn plan(client: &mut Client, reset: &Reset<'_>, group: &str) -> Result<Plan, Failure> {
    let scope = reset.scope()?;
    let mut partitions = match scope {
        Scope::Topics(topics) => resolve_partitions(client, topics).await?,
        Scope::AllTopics | Scope::File => BTreeSet::new(),
    };

    let mut committed = Plan::new();
    if reset.needs_current_offsets() {
        committed = reset_offsets::committed(client, group).await?;
    }
    if matches!(scope, Scope::AllTopics) {
        partitions.extend(committed.keys().cloned());
    }

    let strategy = reset.strategy()?;
    strategy.plan(client, group, &partitions, &committed).await
}
