//! `kafka-topics`: creates, lists, describes, alters and deletes topics.

mod action;
pub(crate) mod describe;
pub(crate) mod flags;
mod select;

use std::time::Duration;

use milena_base::ErrorCode;
use milena_cli::connect;
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error, topics};
use milena_protocol::Str;
use milena_protocol::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::metadata_response::MetadataResponseTopic;
use tokio::time::{sleep, timeout};

use self::action::{Action, Assignment};
use self::select::Selection;
use crate::shared::topics::delete_by_name;

const LOGGER: &str = "org.apache.kafka.tools.TopicCommand";
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(2);
const VISIBILITY_BACKOFF: Duration = Duration::from_millis(10);

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    let properties = connect::properties_from_flags(&options)?;
    let mut client = connect::open(&properties)?;
    let result = match Action::parse(&options) {
        Ok(action) => milena_cli::progress::run(async move { execute(&mut client, action).await }),
        Err(reason) => Err(reason.into()),
    };
    match result {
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

async fn execute(client: &mut Client, action: Action<'_>) -> Result<(), Failure> {
    match action {
        Action::Create { topic, may_exist } => create(client, topic, may_exist).await,
        Action::Alter {
            partitions,
            assignment,
            topics,
        } => alter(client, &topics, partitions, &assignment).await,
        Action::List(topics) => {
            let names = topics.matching(client).await?;
            out(format_args!("{}\n", names.join("\n")));
            Ok(())
        }
        Action::Describe {
            subject,
            report,
            partitions_per_response,
        } => describe::run(client, subject, report, partitions_per_response).await,
        Action::Delete(topics) => delete(client, &topics).await,
    }
}

async fn create(
    client: &mut Client,
    new_topic: CreatableTopic,
    may_exist: bool,
) -> Result<(), Failure> {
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
        Err(error) if exists(&error) && may_exist => {}
        Err(error) => return Err(error.into()),
    }
    await_metadata(client, &[name], is_unknown).await;
    Ok(())
}

fn is_unknown(topic: &MetadataResponseTopic) -> bool {
    topic.error_code == ErrorCode::UnknownTopicOrPartition.code()
}

/// Waits briefly until the broker shows a change, because a script's next command starts within milliseconds. The change
/// is committed, so neither a timeout nor an error is a failure.
async fn await_metadata(
    client: &mut Client,
    names: &[Str],
    is_outdated: impl Fn(&MetadataResponseTopic) -> bool,
) {
    // A new client asks the bootstrap server, as the next command will.
    let mut client = Client::new(client.config().clone(), client.random().fork());
    let poll = async {
        while let Ok(metadata) = client.metadata_once(Some(names), false).await
            && metadata.topics.iter().any(&is_outdated)
        {
            sleep(VISIBILITY_BACKOFF).await;
        }
    };
    let _ = timeout(VISIBILITY_TIMEOUT, poll).await;
}

fn exists(error: &Error) -> bool {
    error.code() == Some(ErrorCode::TopicAlreadyExists)
}

async fn alter(
    client: &mut Client,
    selection: &Selection<'_>,
    count: i32,
    assigned: &Assignment,
) -> Result<(), Failure> {
    let topics = selection.targets(client).await?;
    selection.require_exists(&topics)?;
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
    topics::add_partitions(client, &expanded, client.request_timeout_ms()).await?;
    await_metadata(client, &names, |topic| {
        topic.partitions.len() < count as usize
    })
    .await;
    Ok(())
}

async fn delete(client: &mut Client, selection: &Selection<'_>) -> Result<(), Failure> {
    let topics = selection.targets(client).await?;
    selection.require_exists(&topics)?;
    if topics.is_empty() {
        return Ok(());
    }
    let names: Vec<Str> = topics.iter().map(|name| Str::copy(name)).collect();
    delete_by_name(client, &names).await?;
    await_metadata(client, &names, |topic| !topic.partitions.is_empty()).await;
    Ok(())
}
