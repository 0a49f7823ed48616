//! Creates and deletes topics.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Uuid};
use milena_client::{Client, Error, Target};
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::delete_topics_request::DeleteTopicState;
use milena_protocol::delete_topics_response::DeletableTopicResult;
use milena_protocol::{ApiKey, CreateTopicsRequest, DeleteTopicsRequest, Str};

use crate::shared::output;

/// The first version that accepts topic ids.
const TOPIC_ID_VERSION: Option<i16> = Some(6);

/// Deletes topics by their ids, so that a retry after a lost response does not delete a recreated topic.
pub async fn delete_by_name(client: &mut Client, names: &[Str]) -> Result<(), Error> {
    let id = |name: &Str| client.topic(name).map_or(Uuid::ZERO, |topic| topic.id);
    let mut remaining: BTreeMap<Str, Uuid> = names.iter().map(|n| (n.clone(), id(n))).collect();
    let result = client.retry("deleteTopics", async |client: &mut Client| {
        let connection = client.connection(Target::Controller).await?;
        let by_id = connection.version(ApiKey::DeleteTopics) >= TOPIC_ID_VERSION;
        let mut request = request(&remaining, by_id);
        request.timeout_ms = client.config().request_timeout.as_millis() as i32;
        let response = connection.call(&request).await?;
        let mut failed = Ok(());
        for topic in &response.responses {
            match check_deleted(topic) {
                Ok(()) => mark_deleted(&mut remaining, topic),
                Err(error) => failed = failed.and(Err(error)),
            }
        }
        failed
    });
    result.await
}

fn request(topics: &BTreeMap<Str, Uuid>, by_id: bool) -> DeleteTopicsRequest {
    let state = |(name, id): (&Str, &Uuid)| DeleteTopicState {
        name: (*id == Uuid::ZERO).then(|| name.clone()),
        topic_id: *id,
    };
    if by_id {
        DeleteTopicsRequest {
            topics: topics.iter().map(state).collect(),
            ..Default::default()
        }
    } else {
        DeleteTopicsRequest {
            topic_names: topics.keys().cloned().collect(),
            ..Default::default()
        }
    }
}

/// An unknown topic was deleted by an earlier attempt or by another client.
fn check_deleted(topic: &DeletableTopicResult) -> Result<(), Error> {
    match Error::check(topic.error_code, topic.error_message.as_deref()) {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(()),
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicId) => Ok(()),
        result => result,
    }
}

/// The response has the topic's name, or only its id if the name is unknown by now.
fn mark_deleted(remaining: &mut BTreeMap<Str, Uuid>, topic: &DeletableTopicResult) {
    remaining.retain(|name, id| {
        let same = match &topic.name {
            Some(response_name) => response_name == name,
            None => topic.topic_id == *id,
        };
        if same {
            output::err(format_args!("Deleted topic {name}.\n"));
        }
        !same
    });
}

pub async fn create_topic(client: &mut Client, new_topic: CreatableTopic) -> Result<(), Error> {
    let name = new_topic.name.clone();
    let request = CreateTopicsRequest {
        topics: vec![new_topic],
        timeout_ms: client.config().request_timeout.as_millis() as i32,
        validate_only: false,
    };
    let create = async |client: &mut Client| {
        let connection = client.connection(Target::Controller).await?;
        let response = connection.call(&request).await?;
        let topic = response
            .topics
            .first()
            .ok_or_else(|| missing_topic_error(&name))?;
        Error::check(topic.error_code, topic.error_message.as_deref())
    };
    let already_applied = ErrorCode::TopicAlreadyExists;
    client.change("createTopics", already_applied, create).await
}

fn missing_topic_error(name: &str) -> Error {
    Error::Malformed {
        peer: "the broker".into(),
        description: format!("the response does not contain the topic {name}"),
    }
}
