//! The notes: facts that a mirror stores in a compacted topic of the target.
//!
//! Unlike the ledger, they never expire, have no size limit, and each has one writer. The topic is created with the
//! first note, so a mirror needs none unless it copies ACLs or a global config, or has had an outage.

use std::collections::BTreeMap;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{ErrorCode, Uuid};
use milena_client::acls::Acl;
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Client, Error as ClientError, Producer, topics};
use milena_protocol::Str;
use milena_stored_json::{parse, to_text};

use crate::configs::CLEANUP_POLICY;
use crate::replicator::Side;
use crate::source_records::{look_up, search_all};
use crate::stored::{NoteKeyJson, NoteValueJson, VERSION};
use crate::{Config, Error};

pub(crate) const TOPIC: &str = "__milena_mirror";
const REPLICAS_MAX: usize = 3;
const TIMEOUT_MS: i32 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// An ACL that was copied from the cluster with this id.
    Acl(String, Acl),
    /// A partition of the target, whose records `--verify` has passed up to the note's offset.
    Verified(Uuid, i32),
    /// A context of the target's registry, and the global config that was copied to it, as JSON.
    GlobalConfig(String, String),
}

/// The offset of each note. It is 0 for an ACL and a config.
pub(crate) type Notes = BTreeMap<Subject, i64>;

impl Subject {
    fn from_json(stored: NoteKeyJson) -> Option<Subject> {
        Some(match stored {
            NoteKeyJson::Verified(id, partition) => Subject::Verified(id.parse().ok()?, partition),
            NoteKeyJson::Config(context, config) => Subject::GlobalConfig(context, config),
            NoteKeyJson::Acl(cluster, codes, texts) => {
                let [resource_type, pattern_type, operation, permission_type] = codes;
                let [resource_name, principal, host] = texts.map(Str::from);
                let acl = Acl {
                    permission_type,
                    resource_type,
                    resource_name,
                    pattern_type,
                    principal,
                    host,
                    operation,
                };
                Subject::Acl(cluster, acl)
            }
        })
    }

    fn to_json(&self) -> NoteKeyJson {
        match self {
            Subject::Verified(id, partition) => NoteKeyJson::Verified(id.to_string(), *partition),
            Subject::GlobalConfig(context, config) => {
                NoteKeyJson::Config(context.clone(), config.clone())
            }
            Subject::Acl(cluster, acl) => NoteKeyJson::Acl(
                cluster.clone(),
                [
                    acl.resource_type,
                    acl.pattern_type,
                    acl.operation,
                    acl.permission_type,
                ],
                [&acl.resource_name, &acl.principal, &acl.host].map(ToString::to_string),
            ),
        }
    }
}

pub(crate) async fn load(target: &mut Client) -> Result<Notes, Error> {
    read(target).await.map_err(explain)
}

/// Whether a note exists. Without the permission to read it, the result is false.
pub(crate) async fn has_if_permitted(
    target: &mut Client,
    subject: &Subject,
) -> Result<bool, Error> {
    match read(target).await {
        Err(error) if is_denied(&error) => Ok(false),
        notes => Ok(notes.map_err(explain)?.contains_key(subject)),
    }
}

async fn read(target: &mut Client) -> Result<Notes, ClientError> {
    let mut notes = Notes::new();
    if !exists(target).await? {
        return Ok(notes);
    }

    let key = (Str::from(TOPIC), 0);
    let start = look_up(target, &key, EARLIEST).await?.unwrap_or(0);
    let end = look_up(target, &key, LATEST).await?.unwrap_or(0);
    search_all(target, &key, start..end, |record| {
        let stored = record.key.as_ref().and_then(|key| parse(key).ok());
        if let Some(subject) = stored.and_then(Subject::from_json) {
            let value = record.value.as_ref();
            match value.and_then(|it| parse::<NoteValueJson>(it).ok()) {
                Some(value) if value.version == VERSION => notes.insert(subject, value.offset),
                _ => notes.remove(&subject),
            };
        }
        false
    })
    .await?;
    Ok(notes)
}

/// Writes each note, or deletes it if it has no offset.
pub(crate) async fn store(
    config: &Config,
    changes: Vec<(Subject, Option<i64>)>,
) -> Result<(), Error> {
    if changes.is_empty() {
        return Ok(());
    }
    write(config.client(Side::Target), changes)
        .await
        .map_err(explain)
}

/// Like [`store`], but does nothing without the permission.
pub(crate) async fn store_if_permitted(
    config: &Config,
    subject: Subject,
    offset: Option<i64>,
) -> Result<(), Error> {
    match write(config.client(Side::Target), vec![(subject, offset)]).await {
        Err(error) if is_denied(&error) => Ok(()),
        result => result.map_err(explain),
    }
}

async fn write(
    mut target: Client,
    changes: Vec<(Subject, Option<i64>)>,
) -> Result<(), ClientError> {
    if !exists(&mut target).await? {
        create(&mut target).await?;
    }
    let mut config = ProducerConfig::new(&BTreeMap::new())?;
    config.auto_create_topics = false;
    let mut producer = Producer::new(target, config);
    for (subject, offset) in changes {
        let value = offset.map(|offset| NoteValueJson {
            offset,
            version: VERSION,
        });
        let record = Record {
            topic: TOPIC.into(),
            partition: Some(0),
            key: Some(to_text(&subject.to_json()).into()),
            value: value.map(|it| to_text(&it).into()),
            ..Record::default()
        };
        producer.append(record).await?;
    }
    producer.finish().await
}

async fn exists(target: &mut Client) -> Result<bool, ClientError> {
    let response = target.metadata("listTopics", Some(&[TOPIC.into()])).await?;
    match response.topics.first().map(|topic| topic.error_code) {
        Some(code) if code != ErrorCode::UnknownTopicOrPartition.code() => {
            ClientError::check_topic(TOPIC, code).map(|()| true)
        }
        _ => Ok(false),
    }
}

async fn create(target: &mut Client) -> Result<(), ClientError> {
    let count = async |target: &mut Client| target.count_registered_brokers().await;
    let brokers = target.retry("describeCluster", count).await?;
    let replicas = brokers.clamp(1, REPLICAS_MAX) as i16;
    let topic = [topics::new_topic(
        TOPIC,
        1,
        replicas,
        &[(CLEANUP_POLICY, "compact")],
    )];
    let create =
        async |target: &mut Client| topics::create_once(target, &topic, TIMEOUT_MS, false).await;
    let mut results = target.retry("createTopics", create).await?;
    results.retain(|it| it.error_code != ErrorCode::TopicAlreadyExists.code());
    results
        .iter()
        .try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref()))
}

fn is_denied(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::TopicAuthorizationFailed)
}

fn explain(error: ClientError) -> Error {
    let hint = if is_denied(&error) {
        ". It needs CREATE, READ and WRITE on that topic"
    } else {
        ""
    };
    let error = Error::in_target(error).to_string();
    Error::Refused(format!(
        "cannot access the mirror's state in topic {TOPIC}: {}{hint}",
        error.trim_end_matches('.')
    ))
}
