//! What a command line of `kafka-topics` requests.

use std::collections::BTreeMap;

use milena_base::Uuid;
use milena_cli::options::{Deferred, Options};
use milena_protocol::Str;
use milena_protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};

use super::describe::{Report, Subject};
use super::select::Selection;

/// The brokers of each partition.
pub type Assignment = BTreeMap<i32, Vec<i32>>;

pub(super) enum Action<'a> {
    Create {
        topic: CreatableTopic,
        may_exist: bool,
    },
    Alter {
        partitions: i32,
        assignment: Assignment,
        topics: Selection<'a>,
    },
    List(Selection<'a>),
    Describe {
        subject: Subject<'a>,
        report: Report,
        partitions_per_response: Deferred<Option<i32>>,
    },
    Delete(Selection<'a>),
}

impl<'a> Action<'a> {
    /// The options must have passed `flags::check`.
    pub fn parse(options: &'a Options) -> Result<Action<'a>, String> {
        Ok(if options.has("create") {
            Action::Create {
                topic: creatable(options)?,
                may_exist: options.has("if-not-exists"),
            }
        } else if options.has("alter") {
            Action::Alter {
                partitions: options.number("partitions")?.unwrap_or(0),
                assignment: assignment(options)?,
                topics: Selection::parse(options)?,
            }
        } else if options.has("list") {
            Action::List(Selection::parse(options)?)
        } else if options.has("describe") {
            Action::Describe {
                subject: subject(options)?,
                report: report(options),
                partitions_per_response: options.number("partition-size-limit-per-response"),
            }
        } else {
            Action::Delete(Selection::parse(options)?)
        })
    }
}

fn subject(options: &Options) -> Result<Subject<'_>, String> {
    let id = options.value("topic-id")?.map(parse_id).transpose()?;
    Ok(match id.filter(|id| !id.is_zero()) {
        Some(id) => Subject::Id {
            id,
            may_be_missing: options.has("if-exists"),
        },
        None => Subject::Names(Selection::parse(options)?),
    })
}

fn parse_id(text: &str) -> Result<Uuid, String> {
    text.parse::<Uuid>().map_err(|error| error.to_string())
}

fn report(options: &Options) -> Report {
    Report {
        under_replicated: options.has("under-replicated-partitions"),
        unavailable: options.has("unavailable-partitions"),
        under_min_isr: options.has("under-min-isr-partitions"),
        at_min_isr: options.has("at-min-isr-partitions"),
        overrides: options.has("topics-with-overrides"),
    }
}

fn creatable(options: &Options) -> Result<CreatableTopic, String> {
    let partitions: Option<i32> = options.number("partitions")?;
    let factor: Option<i32> = options.number("replication-factor")?;
    if factor.is_some_and(|factor| !(1..=i32::from(i16::MAX)).contains(&factor)) {
        return Err(format!(
            "The replication factor must be between 1 and {} inclusive",
            i16::MAX
        ));
    }
    let assignments: Vec<_> = assignment(options)?
        .into_iter()
        .map(|(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
        })
        .collect();
    Ok(CreatableTopic {
        name: Str::copy(options.value("topic")?.unwrap_or_default()),
        // −1 means the cluster's default, or that `--replica-assignment` has the number. 0 is an error.
        num_partitions: match partitions {
            Some(n) if n < 1 => 0,
            n => n.unwrap_or(-1),
        },
        replication_factor: factor.map_or(-1, |factor| factor as i16),
        assignments,
        configs: configs(options)?,
        is_mirror: false,
    })
}

/// Parses `--config key=value`. Spaces around `=` are removed. The value may be empty, and the last one
/// of a key wins.
fn configs(options: &Options) -> Result<Vec<CreatableTopicConfig>, String> {
    let mut configs = BTreeMap::new();
    for text in options.values("config") {
        let parts: Vec<&str> = text.split('=').map(str::trim).collect();
        match parts[..] {
            [key, value] => configs.insert(key, value),
            _ => {
                return Err(
                    "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\"."
                        .to_string(),
                );
            }
        };
    }
    let config = |(name, value)| CreatableTopicConfig {
        name: Str::copy(name),
        value: Some(Str::copy(value)),
    };
    Ok(configs.into_iter().map(config).collect())
}

/// `--replica-assignment`: brokers of partition 0, of partition 1 and so on.
fn assignment(options: &Options) -> Result<Assignment, String> {
    let mut assignment = Assignment::new();
    let text = options.value("replica-assignment")?.unwrap_or_default();
    for (partition, list) in text.split(',').filter(|_| !text.is_empty()).enumerate() {
        let brokers = list.split(':').map(|id| {
            let id = id.trim();
            id.parse::<i32>()
                .map_err(|_| format!("For input string: \"{id}\""))
        });
        let brokers = brokers.collect::<Result<Vec<i32>, _>>()?;
        let duplicates: Vec<String> = (1..brokers.len())
            .filter(|&i| brokers[..i].contains(&brokers[i]))
            .map(|i| brokers[i].to_string())
            .collect();
        if !duplicates.is_empty() {
            return Err(format!(
                "Partition replica lists may not contain duplicate entries: {}",
                duplicates.join(",")
            ));
        }
        if assignment
            .get(&0)
            .is_some_and(|first| first.len() != brokers.len())
        {
            return Err(format!(
                "Partition {partition} has different replication factor: {brokers:?}"
            ));
        }
        assignment.insert(partition as i32, brokers);
    }
    Ok(assignment)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_config_may_be_empty() {
        let args = ["--config", "cleanup.policy="].map(String::from);
        let Ok(options) = super::super::flags::SPEC.parse(&args) else {
            panic!("the flag is valid");
        };
        let configs = super::configs(&options).unwrap();
        assert_eq!(configs[0].value.as_deref(), Some(""));
    }
}
