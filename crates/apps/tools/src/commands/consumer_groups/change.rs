//! `--reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::Client;

use super::collect::{self, Group};
use crate::shared::groups::Kind;
use crate::shared::groups::action::{Reset, Scope};
use crate::shared::groups::offsets::resolve_partitions;
use crate::shared::groups::reset::{Checked, Inputs, check_kinds, commit, warn_of_new_groups};
use crate::shared::reset_offsets::{self, Failure, Plan};

/// Resets offsets, or shows the new ones. Returns false if there were none or a group is not empty.
pub async fn reset(
    client: &mut Client,
    reset: &Reset<'_>,
    groups: &[String],
) -> Result<bool, Failure> {
    let described = collect::describe_each(client, groups).await;
    let Checked { described, new } = check_kinds(client, Kind::Consumer, described).await;
    let is_inactive = |id: &&str| {
        let group = described[*id].as_ref();
        group.is_ok_and(|group| reset_offsets::is_inactive(state(group)))
    };
    let inactive = Vec::from_iter(groups.iter().map(String::as_str).filter(is_inactive));
    let mut inputs = Inputs::load(client, reset, &inactive, reset.needs_current_offsets()).await;

    let mut plans = BTreeMap::new();
    let mut has_active_group = false;
    let planning = async {
        for id in groups {
            let group = described[id].as_ref().map_err(Failure::clone)?;
            if reset_offsets::check_inactive(id, state(group)) {
                plans.insert(id.clone(), plan(client, &mut inputs, reset, id).await?);
            } else {
                plans.insert(id.clone(), Plan::new());
                has_active_group = true;
            }
        }
        Ok::<_, Failure>(())
    };
    // The groups before one that cannot be planned are still reset.
    let planned = planning.await;
    commit(client, reset, groups, &plans).await?;
    warn_of_new_groups(reset, &new, &plans);
    planned?;

    reset.print(&plans, reset_offsets::table);
    Ok(!has_active_group && plans.values().any(|plan| !plan.is_empty()))
}

fn state(group: &Option<Group>) -> &str {
    group.as_ref().map_or("Dead", |group| &group.state)
}

/// A group's new offsets.
async fn plan(
    client: &mut Client,
    inputs: &mut Inputs,
    reset: &Reset<'_>,
    group: &str,
) -> Result<Plan, Failure> {
    let scope = reset.scope()?;
    let mut partitions = match scope {
        Scope::Topics(topics) => resolve_partitions(client, &mut inputs.lookups, topics).await?,
        Scope::AllTopics | Scope::File => BTreeSet::new(),
    };

    let committed = inputs.committed(group)?;
    if matches!(scope, Scope::AllTopics) {
        partitions.extend(committed.keys().cloned());
    }

    let strategy = reset.strategy()?;
    strategy
        .plan(client, &mut inputs.lookups, group, &partitions, &committed)
        .await
}
