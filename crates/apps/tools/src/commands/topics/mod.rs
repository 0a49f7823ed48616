//! `kafka-topics`: creates, lists, describes, alters and deletes topics.

pub(crate) mod describe;
pub(crate) mod flags;
mod select;

use std::collections::BTreeMap;

use milena_base::ErrorCode;
use milena_cli::connect;
use milena_cli::options::Options;
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error, topics};
use milena_protocol::Str;
use milena_protocol::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use milena_protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};

use crate::shared::topics::delete_by_name;

const LOGGER: &str = "org.apache.kafka.tools.TopicCommand";

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    let properties = connect::properties_from_flags(&options)?;
    let client = connect::open(&properties)?;
    match milena_cli::progress::run(execute(client, &options)) {
        Ok(()) => Ok(0),
        Err(failure) => {
            out(format_args!(
                "Error while executing topic command : {}\n",
                failure.message
            ));
            output::log("ERROR", format_args!("{}\n", failure.detail), LOGGER);
            Ok(1)
        }
    }
}

/// An error: its message, and the name of Kafka's exception.
struct Failure {
    message: String,
    detail: String,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure {
            message: error.to_string(),
            detail: output::with_exception(&error),
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Failure {
        let detail = format!("java.lang.IllegalArgumentException: {message}");
        Failure { message, detail }
    }
}

async fn execute(mut client: Client, options: &Options) -> Result<(), Failure> {
    if options.has("create") {
        create(&mut client, options).await
    } else if options.has("alter") {
        alter(&mut client, options).await
    } else if options.has("list") {
        let topics = select::matching(&mut client, options).await?;
        out(format_args!("{}\n", topics.join("\n")));
        Ok(())
    } else if options.has("describe") {
        describe::run(&mut client, options).await
    } else {
        delete(&mut client, options).await
    }
}

/// The topic name for `--create`, which is not a pattern.
fn topic(options: &Options) -> Result<&str, String> {
    Ok(options.value("topic")?.unwrap_or_default())
}

fn require_exists(found: &[String], options: &Options) -> Result<(), String> {
    let topic = topic(options)?;
    if topic.is_empty() || !found.is_empty() || options.has("if-exists") {
        Ok(())
    } else {
        Err(format!("Topic '{topic}' does not exist as expected"))
    }
}

async fn create(client: &mut Client, options: &Options) -> Result<(), Failure> {
    let new_topic = creatable(options)?;
    let name = new_topic.name.clone();
    if name.contains(['.', '_']) {
        out(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could \
             collide. To avoid issues it is best to use either, but not both.\n",
        );
    }
    if new_topic.num_partitions == 0 || new_topic.num_partitions < -1 {
        return Err("The partitions must be greater than 0".to_string().into());
    }
    match topics::create(client, &new_topic, client.request_timeout_ms()).await {
        Ok(()) => out(format_args!("Created topic {name}.\n")),
        Err(error) if exists(&error) && options.has("if-not-exists") => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn exists(error: &Error) -> bool {
    error.code() == Some(ErrorCode::TopicAlreadyExists)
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
        name: Str::copy(topic(options)?),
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

/// Parses `--config key=value`. Spaces around `=` are removed. The last value of a key wins.
fn configs(options: &Options) -> Result<Vec<CreatableTopicConfig>, String> {
    let mut configs = BTreeMap::new();
    for text in options.values("config") {
        let parts: Vec<&str> = text.split('=').map(str::trim).collect();
        match parts[..] {
            [key, value] if !value.is_empty() => configs.insert(key, value),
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
fn assignment(options: &Options) -> Result<BTreeMap<i32, Vec<i32>>, String> {
    let mut assignment: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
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

async fn alter(client: &mut Client, options: &Options) -> Result<(), Failure> {
    let count: i32 = options.number("partitions")?.unwrap_or(0);
    let assigned = assignment(options)?;
    configs(options)?;
    let topics = select::targets(client, options).await?;
    require_exists(&topics, options)?;
    if topics.is_empty() {
        return Ok(());
    }
    let names: Vec<Str> = topics.iter().map(|name| Str::copy(name)).collect();
    let metadata = client.metadata("describeTopics", Some(&names)).await?;
    let expanded = metadata.topics.iter().map(|topic| {
        let added = assigned.values().skip(topic.partitions.len());
        let added = added.map(|brokers| CreatePartitionsAssignment {
            broker_ids: brokers.clone(),
        });
        CreatePartitionsTopic {
            name: topic.name.clone().unwrap_or_default(),
            count,
            assignments: (!assigned.is_empty()).then(|| added.collect()),
        }
    });
    let expanded: Vec<_> = expanded.collect();
    Ok(topics::add_partitions(client, &expanded, client.request_timeout_ms()).await?)
}

async fn delete(client: &mut Client, options: &Options) -> Result<(), Failure> {
    let topics = select::targets(client, options).await?;
    require_exists(&topics, options)?;
    if topics.is_empty() {
        return Ok(());
    }
    let names: Vec<Str> = topics.iter().map(|name| Str::copy(name)).collect();
    Ok(delete_by_name(client, &names).await?)
}
