//! Deletes topics, and reports each deletion.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Uuid};
use milena_cli::output;
use milena_client::{Client, Error, topics};
use milena_protocol::Str;
use milena_protocol::delete_topics_response::DeletableTopicResult;

/// Deletes topics by their ids, so that a retry after a lost response does not delete a recreated topic.
pub async fn delete_by_name(client: &mut Client, names: &[Str]) -> Result<(), Error> {
    let id = |name: &Str| client.topic(name).map_or(Uuid::ZERO, |topic| topic.id);
    let mut remaining: BTreeMap<Str, Uuid> = names.iter().map(|n| (n.clone(), id(n))).collect();
    let result = client.retry("deleteTopics", async |client: &mut Client| {
        let mut failed = Ok(());
        for topic in &topics::delete_once(client, &remaining).await? {
            match check_deleted(topic) {
                Ok(()) => mark_deleted(&mut remaining, topic),
                Err(error) => failed = failed.and(Err(error)),
            }
        }
        failed
    });
    result.await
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
