//! The requests of `--reset-offsets` for many consumer or streams groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_cli::output;
use milena_client::consumer::TopicPartition;
use milena_client::groups::{self, ByGroup, GroupListing};
use milena_client::{Client, Error};

use super::Kind;
use super::action::{Reset, Scope};
use super::offsets::resolve_partitions;
use crate::shared::reset_offsets::{self, Failure, Lookups, Plan, Strategy};

/// The groups of a reset.
pub struct Checked<T> {
    /// By id: `None` for a group that does not have this kind yet, and an error for one of another kind.
    pub described: BTreeMap<String, Result<Option<T>, Failure>>,
    /// The ids that no group of any kind has.
    pub new: BTreeSet<String>,
}

/// A reset would otherwise take a group of another kind for a new one, and overwrite its offsets.
pub async fn check_kinds<T>(client: &mut Client, kind: Kind, described: ByGroup<T>) -> Checked<T> {
    let mut checked = BTreeMap::new();
    let mut not_found = Vec::new();
    for (id, result) in described {
        match result {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                not_found.push(id.to_string());
            }
            result => drop(checked.insert(id.to_string(), result.map(Some).map_err(Failure::from))),
        }
    }
    let mut new = BTreeSet::new();
    for (id, listed) in groups::find_each(client, &not_found).await {
        let result = match listed {
            Ok(Some(group)) => check_kind(kind, &group),
            Ok(None) => {
                new.insert(id.to_string());
                Ok(())
            }
            Err(error) => Err(error.into()),
        };
        checked.insert(id.to_string(), result.map(|()| None));
    }
    Checked {
        described: checked,
        new,
    }
}

fn check_kind(expected: Kind, group: &GroupListing) -> Result<(), Failure> {
    let kind = match group.group_type.as_str() {
        "Streams" => Kind::Streams,
        "Share" => Kind::Share,
        "Consumer" => Kind::Consumer,
        // An application may be about to leave the classic protocol, and a first reset creates such a group.
        _ => expected,
    };
    if kind == expected {
        return Ok(());
    }
    let id = &group.id;
    let noun = kind.noun();
    Err(Failure::Usage(format!(
        "The group '{id}' is a {noun} group. Use kafka-{noun}-groups to reset its offsets."
    )))
}

/// Warns of each plan for a new group.
pub fn warn_of_new_groups(
    reset: &Reset<'_>,
    new: &BTreeSet<String>,
    plans: &BTreeMap<String, Plan>,
) {
    for (id, plan) in plans {
        if !plan.is_empty() && new.contains(id) {
            reset_offsets::warn_of_new_group(id, reset.executes);
        }
    }
}

/// What the plans of the inactive groups depend on.
#[derive(Default)]
pub struct Inputs {
    committed: ByGroup<Plan>,
    pub lookups: Lookups,
}

impl Inputs {
    /// Errors are reported later, to the first group that they affect.
    pub async fn load(
        client: &mut Client,
        reset: &Reset<'_>,
        ids: &[&str],
        with_committed: bool,
    ) -> Inputs {
        let mut inputs = Inputs::default();
        if with_committed {
            for (id, found) in groups::committed_offsets_of_each(client, ids).await {
                inputs
                    .committed
                    .insert(id, found.map(reset_offsets::without_epochs));
            }
        }
        // A single group shares no request, and looks up only what it turns out to need.
        if let (Ok(scope), Ok(strategy), 2..) = (reset.scope(), reset.strategy(), ids.len()) {
            let partitions = inputs.partitions(client, scope, strategy, ids).await;
            inputs
                .lookups
                .load(client, &partitions, &strategy.times())
                .await;
        }
        inputs
    }

    /// The partitions that any of the plans can have.
    async fn partitions(
        &mut self,
        client: &mut Client,
        scope: &Scope<'_>,
        strategy: &Strategy,
        ids: &[&str],
    ) -> BTreeSet<TopicPartition> {
        let mut partitions = match scope {
            Scope::AllTopics => self
                .committed
                .values()
                .flatten()
                .flat_map(Plan::keys)
                .cloned()
                .collect(),
            Scope::Topics(topics) => {
                let resolved = resolve_partitions(client, &mut self.lookups, topics).await;
                resolved.unwrap_or_default()
            }
            Scope::File => BTreeSet::new(),
        };
        if let Strategy::File(plans) = strategy {
            let selected = ids.iter().filter_map(|id| plans.get(*id));
            partitions.extend(selected.flat_map(Plan::keys).cloned());
        }
        partitions
    }

    /// A group's committed offsets. They are empty if they were not loaded.
    pub fn committed(&self, id: &str) -> Result<Plan, Error> {
        self.committed.get(id).cloned().unwrap_or(Ok(Plan::new()))
    }
}

/// Commits the plans of these groups, unless it is a dry run, and returns the error of the first group that failed.
pub async fn commit(
    client: &mut Client,
    reset: &Reset<'_>,
    ids: &[String],
    plans: &BTreeMap<String, Plan>,
) -> Result<(), Error> {
    let mut offsets = Vec::from_iter(
        ids.iter()
            .filter_map(|id| Some((id.as_str(), plans.get(id)?))),
    );
    offsets.retain(|(_, plan)| reset.executes && !plan.is_empty());
    let results = groups::commit_each(client, &offsets).await;
    let result = offsets.iter().try_for_each(|(id, _)| results[*id].clone());
    if result.is_err() && offsets.len() > 1 {
        // Only the error is printed, and repeating `--shift-by` would move the other groups twice.
        for (id, result) in &results {
            output::err(match result {
                Ok(()) => format!("Hint: Group {id} was reset.\n"),
                Err(error) => format!("Hint: Resetting group {id} has failed: {error}\n"),
            });
        }
    }
    result
}
