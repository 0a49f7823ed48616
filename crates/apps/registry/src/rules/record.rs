//! The records of `_schemas`.
//!
//! Compaction compares the bytes of keys, so the members of a key are in Confluent's order. Values have only the
//! members that all registries know, because Redpanda's parser rejects others.
//!
//! One record is Milena's own. After a permanent delete and compaction, the topic no longer shows the highest id, and
//! it could be assigned again. A `NOOP` key whose subject is `__milena_max_id`, in the id's context, therefore keeps
//! it as `{"version":1,"maxId":N}`. Other registries skip it.

use milena_schemas::json::Json;
use milena_stored_json::Integer;
use serde::{Deserialize, Serialize};

use super::definition::integer;
use super::error::{Error, wrong_type};
use super::subject;

const MAX_ID_SUBJECT: &str = "__milena_max_id";

/// The value of a [`Key::MaxId`].
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct MaxIdJson {
    #[serde(skip_deserializing)]
    version: u32,
    max_id: Option<Integer>,
}

/// A record to append to `_schemas`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub key: Vec<u8>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
}

impl Record {
    /// A record without effect. A new writer can append it to find the end of the topic.
    pub fn noop() -> Record {
        Record {
            key: Key::Noop.encode(),
            value: None,
        }
    }

    /// The record that keeps the highest id of a context.
    pub(super) fn max_id(context: &str, id: i32) -> Record {
        let value = MaxIdJson {
            version: 1,
            max_id: Some(Integer::Plain(id.into())),
        };
        Record {
            key: Key::MaxId(context.into()).encode(),
            value: Some(milena_stored_json::to_bytes(&value)),
        }
    }

    /// The subject, if this is the tombstone of one of its versions.
    pub(crate) fn erased_subject(&self) -> Option<String> {
        match Key::decode(&parse(&self.key).ok()?) {
            Ok(Key::Schema(subject, _)) if self.value.is_none() => Some(subject),
            _ => None,
        }
    }

    pub(super) fn new<'a>(key: &Key, members: impl IntoIterator<Item = (&'a str, Json)>) -> Record {
        Record {
            key: key.encode(),
            value: Some(Json::object(members).to_string().into_bytes()),
        }
    }
}

/// The records that make a change, and the result to report after they have been appended and replayed.
#[derive(Debug)]
#[must_use]
pub struct Decision<T> {
    /// Empty if nothing changes. Every prefix of the list leaves a consistent state.
    pub records: Vec<Record>,
    pub result: T,
}

/// Why a record had no effect. Replay continues after it, as in the other registries; the caller should log it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Skipped {
    #[error("the record is malformed: {0}")]
    Malformed(String),
    #[error("the key type {0} is not supported")]
    UnknownType(String),
    /// Redpanda's nodes write concurrently. A record counts only at the offset that its key predicts.
    #[error("the record was meant for offset {0}, so its write had failed")]
    LostRace(i64),
    #[error("the id {0} already belongs to another schema")]
    IdConflict(i32),
}

impl From<Error> for Skipped {
    fn from(error: Error) -> Skipped {
        Skipped::Malformed(error.to_string())
    }
}

/// An empty scope is the default context.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Schema(String, i32),
    Config(String),
    Mode(String),
    DeleteSubject(String),
    ClearSubject(String),
    Context(String),
    /// Holds a context.
    MaxId(String),
    Noop,
}

pub(super) fn parse(bytes: &[u8]) -> Result<Json, Skipped> {
    let text = str::from_utf8(bytes).map_err(|error| Skipped::Malformed(error.to_string()))?;
    match Json::parse(text).map_err(|error| Skipped::Malformed(error.to_string()))? {
        object @ Json::Object(_) => Ok(object),
        _ => Err(Skipped::Malformed("expected a JSON object".into())),
    }
}

/// The id in the value of a [`Record::max_id`].
pub(super) fn read_max_id(value: &Json) -> Result<i32, Skipped> {
    let malformed = || Skipped::from(wrong_type("maxId", "a 32-bit integer"));
    let stored: MaxIdJson =
        milena_stored_json::parse(value.to_string().as_bytes()).map_err(|_| malformed())?;
    let id = stored.max_id.ok_or_else(|| missing("maxId"))?.value();
    id.and_then(|id| i32::try_from(id).ok())
        .ok_or_else(malformed)
}

pub(super) fn missing(key: &str) -> Skipped {
    Skipped::Malformed(format!("'{key}' is missing"))
}

impl Key {
    pub fn decode(json: &Json) -> Result<Key, Skipped> {
        let scope = subject::canonical(json.text("subject").unwrap_or_default());
        Ok(
            match json.text("keytype").ok_or_else(|| missing("keytype"))? {
                "SCHEMA" if json.text("subject").is_none() => return Err(missing("subject")),
                "SCHEMA" => Key::Schema(
                    scope,
                    integer(json, "version")?.ok_or_else(|| missing("version"))?,
                ),
                "CONFIG" => Key::Config(scope),
                "MODE" => Key::Mode(scope),
                "DELETE_SUBJECT" => Key::DeleteSubject(scope),
                "CLEAR_SUBJECT" | "CLEAR_SUBJECTS" => Key::ClearSubject(scope),
                "CONTEXT" => Key::Context(
                    json.text("context")
                        .ok_or_else(|| missing("context"))?
                        .into(),
                ),
                "NOOP" => match subject::split(&scope) {
                    (context, MAX_ID_SUBJECT) => Key::MaxId(context.into()),
                    _ => Key::Noop,
                },
                other => return Err(Skipped::UnknownType(other.into())),
            },
        )
    }

    pub fn encode(&self) -> Vec<u8> {
        let scoped = |scope: &str| vec![("subject", scope_json(scope))];
        let (kind, members) = match self {
            Key::Schema(subject, version) => (
                "SCHEMA",
                vec![
                    ("subject", subject.as_str().into()),
                    ("version", (*version).into()),
                ],
            ),
            Key::Config(scope) => ("CONFIG", scoped(scope)),
            Key::Mode(scope) => ("MODE", scoped(scope)),
            Key::DeleteSubject(subject) => ("DELETE_SUBJECT", scoped(subject)),
            Key::ClearSubject(scope) => ("CLEAR_SUBJECT", scoped(scope)),
            Key::Context(context) => ("CONTEXT", context_members(context).into()),
            Key::MaxId(context) => ("NOOP", scoped(&subject::qualify(context, MAX_ID_SUBJECT))),
            Key::Noop => ("NOOP", Vec::new()),
        };
        let magic = i32::from(matches!(self, Key::Schema(..)));
        let all = [("keytype", kind.into())]
            .into_iter()
            .chain(members)
            .chain([("magic", magic.into())]);
        Json::object(all).to_string().into_bytes()
    }
}

pub(super) fn scope_json(scope: &str) -> Json {
    Some(scope).filter(|it| !it.is_empty()).into()
}

pub(super) fn context_members(context: &str) -> [(&'static str, Json); 2] {
    [("tenant", "default".into()), ("context", context.into())]
}
