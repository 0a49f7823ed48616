//! Reads and writes reassignment plans as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

pub use milena_admin::Replica;
pub use milena_admin::reassignments::Assignment;
use milena_base::{BrokerId, TopicPartition};
use serde_json::Value;

use super::Failure;

/// In a plan: the broker chooses the log directory.
pub const ANY_DIR: &str = "any";

/// `topic-partition-broker`.
pub fn replica_name((broker, topic, partition): &Replica) -> String {
    format!("{topic}-{partition}-{broker}")
}

pub fn joined<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(",")
}

/// A reassignment plan.
#[derive(Debug, Default)]
pub struct Plan {
    /// In the file's order. A partition may occur twice.
    pub targets: Vec<(TopicPartition, Vec<BrokerId>)>,
    pub dirs: BTreeMap<Replica, String>,
}

impl Plan {
    pub fn parse(text: &str) -> Result<Plan, Failure> {
        let json = parse_versioned(text)?;
        let mut plan = Plan::default();
        for row in list(&json, "partitions")? {
            plan.add_row(row)?;
        }
        Ok(plan)
    }

    /// Parses a plan, and checks that it is not empty and has no duplicates.
    pub fn parse_to_execute(text: &str) -> Result<Plan, Failure> {
        let plan = Plan::parse(text)?;
        let invalid = |text: String| Err(Failure::Command(text));
        if plan.targets.is_empty() {
            return invalid("Partition reassignment list cannot be empty".into());
        }
        if plan.targets.iter().any(|(_, replicas)| replicas.is_empty()) {
            return invalid("Partition replica list cannot be empty".into());
        }
        let repeated = duplicates(plan.targets.iter().map(|(tp, _)| tp));
        if !repeated.is_empty() {
            return invalid(format!(
                "Partition reassignment contains duplicate topic partitions: {}",
                joined(repeated.iter())
            ));
        }
        let mut texts = Vec::new();
        for (tp, replicas) in &plan.targets {
            let repeated = duplicates(replicas);
            if !repeated.is_empty() {
                texts.push(format!(
                    "{} contains multiple entries for {}",
                    tp,
                    joined(repeated)
                ));
            }
        }
        if texts.is_empty() {
            Ok(plan)
        } else {
            invalid(format!(
                "Partition replica lists may not contain duplicate entries: {}",
                texts.join(". ")
            ))
        }
    }

    fn add_row(&mut self, row: &Value) -> Result<(), Failure> {
        let topic = field(row, "topic", Value::as_str)?.to_owned();
        let partition = field(row, "partition", integer)?;
        let replicas = field(row, "replicas", Value::as_array)?;
        let replicas: Vec<BrokerId> = replicas
            .iter()
            .map(|id| integer(id).map(BrokerId))
            .collect::<Option<_>>()
            .ok_or_else(|| malformed(row, "replicas"))?;
        let dirs = match row.get("log_dirs") {
            None => vec![ANY_DIR.to_owned(); replicas.len()],
            Some(dirs) => {
                let dirs = dirs.as_array().ok_or_else(|| malformed(row, "log_dirs"))?;
                let dir = |dir: &Value| dir.as_str().map(str::to_owned);
                dirs.iter()
                    .map(|d| dir(d).ok_or_else(|| malformed(row, "log_dirs")))
                    .collect::<Result<_, _>>()?
            }
        };
        if dirs.len() != replicas.len() {
            return Err(Failure::Command(format!(
                "Size of replicas list [{}] is different from size of log dirs list [{}] for partition {topic}-{partition}",
                spaced(&replicas),
                spaced(&dirs)
            )));
        }
        for (broker, dir) in replicas.iter().zip(dirs) {
            if dir != ANY_DIR {
                self.dirs.insert((*broker, topic.clone(), partition), dir);
            }
        }
        self.targets
            .push((TopicPartition::new(topic, partition), replicas));
        Ok(())
    }

    pub fn assignment(&self) -> Assignment {
        self.targets.iter().cloned().collect()
    }
}

fn spaced<T: ToString>(items: &[T]) -> String {
    let items: Vec<String> = items.iter().map(T::to_string).collect();
    items.join(", ")
}

/// Parses the topics to move.
pub fn topics(text: &str) -> Result<Vec<String>, Failure> {
    let json = parse_versioned(text)?;
    let rows = list(&json, "topics")?.iter();
    let topics = rows.map(|row| field(row, "topic", Value::as_str).map(str::to_owned));
    let topics: Vec<String> = topics.collect::<Result<_, _>>()?;
    let repeated = duplicates(&topics);
    if repeated.is_empty() {
        Ok(topics)
    } else {
        Err(Failure::Command(format!(
            "List of topics to reassign contains duplicate entries: [{}]",
            spaced(&repeated)
        )))
    }
}

/// The ids of `0,1,2`.
pub fn brokers(text: &str) -> Result<Vec<BrokerId>, Failure> {
    let id = |id: &str| {
        let invalid = |_| Failure::Operation(format!("For input string: \"{id}\""));
        id.parse().map_err(invalid)
    };
    let ids: Vec<BrokerId> = text.split(',').map(id).collect::<Result<_, _>>()?;
    let repeated = duplicates(&ids);
    if repeated.is_empty() {
        Ok(ids)
    } else {
        Err(Failure::Command(format!(
            "Broker list contains duplicate entries: [{}]",
            spaced(&repeated)
        )))
    }
}

fn duplicates<T: Ord + Copy>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<T> = items.into_iter().filter(|i| !seen.insert(*i)).collect();
    repeated.into_iter().collect()
}

fn parse_versioned(text: &str) -> Result<Value, Failure> {
    let json: Value = serde_json::from_str(text)
        .map_err(|error| Failure::Operation(format!("The file is not valid JSON: {error}")))?;
    match json.get("version") {
        None => Ok(json),
        Some(version) if version.as_i64() == Some(1) => Ok(json),
        Some(other) => Err(Failure::Operation(format!(
            "Not supported version field value {other}"
        ))),
    }
}

fn list<'a>(json: &'a Value, key: &str) -> Result<&'a [Value], Failure> {
    match json.get(key) {
        None => Ok(&[]),
        Some(rows) => rows
            .as_array()
            .map(Vec::as_slice)
            .ok_or_else(|| malformed(json, key)),
    }
}

fn integer(value: &Value) -> Option<i32> {
    value.as_i64().and_then(|id| i32::try_from(id).ok())
}

fn field<'a, T>(
    row: &'a Value,
    key: &str,
    read: impl Fn(&'a Value) -> Option<T>,
) -> Result<T, Failure> {
    row.get(key)
        .and_then(read)
        .ok_or_else(|| malformed(row, key))
}

fn malformed(row: &Value, key: &str) -> Failure {
    Failure::Operation(format!(
        "\"{key}\" is missing or has the wrong type in {row}"
    ))
}

/// The JSON of an assignment, as Kafka prints it. Replicas without a known log directory have `any`.
pub fn json(assignment: &Assignment, dirs: &BTreeMap<Replica, String>) -> String {
    let mut out = String::from("{\"version\":1,\"partitions\":[");
    for (i, (TopicPartition { topic, partition }, replicas)) in assignment.iter().enumerate() {
        let comma = if i == 0 { "" } else { "," };
        let dir = |broker: &BrokerId| {
            let dir = dirs.get(&(*broker, topic.clone(), *partition));
            Value::from(dir.map_or(ANY_DIR, String::as_str)).to_string()
        };
        let _ = write!(
            out,
            "{comma}{{\"topic\":{},\"partition\":{partition},\"replicas\":[{}],\"log_dirs\":[{}]}}",
            Value::from(topic.as_str()),
            joined(replicas),
            joined(replicas.iter().map(dir))
        );
    }
    out + "]}"
}
