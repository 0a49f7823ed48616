//! Messages as JSON, in the format of Kafka's `…JsonConverter` classes, as used by `kafka-dump-log` and the
//! `quorum-state` file.
//!
//! Fields appear in schema order with camel case names. Fields that the version lacks and tagged fields with their
//! default value are omitted. Bytes are base64, ids are strings, and records are an empty string.

use std::fmt::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use milena_base::java::double_text;

use crate::dynamic::{self, Value};
use crate::{DecodeError, EncodeError, Field, Message, Reader, Schema, Str};

/// A JSON value whose objects keep their order. `Display` writes it without whitespace, as Jackson does.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(Str),
    Array(Vec<Json>),
    Object(Vec<(Str, Json)>),
}

impl Json {
    /// Converts a message to JSON in a version. Fails if the version cannot represent the value.
    pub fn of<M: Message>(message: &M, version: i16) -> Result<Json, EncodeError> {
        let bytes = message.to_bytes(version)?;
        let json = Json::of_bytes(M::SCHEMA, bytes, version);
        Ok(json.expect("what the codec wrote is read by its table"))
    }

    /// The JSON of an encoded message's body.
    pub fn of_bytes(schema: &Schema, body: Bytes, version: i16) -> Result<Json, DecodeError> {
        let value = dynamic::read(schema, &mut Reader::new(body), version)?;
        Ok(structure(schema, &value))
    }

    /// An object of the given members.
    pub fn object<const N: usize>(members: [(&'static str, Json); N]) -> Json {
        Json::Object(members.map(|(name, json)| (name.into(), json)).into())
    }

    /// The member of an object by its name.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Json> {
        match self {
            Json::Object(members) => members
                .iter_mut()
                .find(|(key, _)| *key == *name)
                .map(|(_, value)| value),
            _ => None,
        }
    }
}

fn structure(schema: &Schema, value: &Value) -> Json {
    let Value::Struct(values) = value else {
        return Json::Null;
    };
    let members = schema.fields.iter().zip(values);
    let present = members.filter(|(_, value)| **value != Value::Absent);
    Json::Object(
        present
            .map(|(field, value)| (field.name.into(), member(field, value)))
            .collect(),
    )
}

fn member(field: &Field, value: &Value) -> Json {
    typed(field.ty, value)
}

fn typed(ty: crate::Type, value: &Value) -> Json {
    match (ty, value) {
        (_, Value::Null | Value::Absent) => Json::Null,
        (_, Value::Bool(b)) => Json::Bool(*b),
        (_, Value::Int(n)) => Json::Int(*n),
        (_, Value::Float(x)) => Json::Float(*x),
        (_, Value::Uuid(id)) => Json::Text(id.to_string().into()),
        (_, Value::Text(text)) => Json::Text(text.clone()),
        (_, Value::Bytes(bytes)) => Json::Text(BASE64_STANDARD.encode(bytes).into()),
        (_, Value::Records(_)) => Json::Text(Str::EMPTY),
        (crate::Type::Array(element), Value::Array(items)) => {
            Json::Array(items.iter().map(|item| typed(*element, item)).collect())
        }
        (crate::Type::Struct(schema), value) => structure(schema, value),
        (_, Value::Array(_) | Value::Struct(_)) => unreachable!("a value is read by its type"),
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(b) => write!(f, "{b}"),
            Json::Int(n) => write!(f, "{n}"),
            Json::Float(x) if x.is_finite() => f.write_str(&double_text(*x)),
            Json::Float(x) => quoted(f, &double_text(*x)),
            Json::Text(text) => quoted(f, text),
            Json::Array(items) => list(f, '[', ']', items, |f, item| write!(f, "{item}")),
            Json::Object(members) => list(f, '{', '}', members, |f, (name, value)| {
                quoted(f, name)?;
                write!(f, ":{value}")
            }),
        }
    }
}

fn list<T>(
    f: &mut fmt::Formatter<'_>,
    open: char,
    close: char,
    items: &[T],
    write_item: impl Fn(&mut fmt::Formatter<'_>, &T) -> fmt::Result,
) -> fmt::Result {
    f.write_char(open)?;
    for (i, item) in items.iter().enumerate() {
        if i > 0 {
            f.write_char(',')?;
        }
        write_item(f, item)?;
    }
    f.write_char(close)
}

/// Jackson's escapes: short ones where they exist, else `\u00XX`; nothing beyond ASCII is escaped.
fn quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    for c in text.chars() {
        match c {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            '\u{8}' => f.write_str("\\b")?,
            '\u{c}' => f.write_str("\\f")?,
            c if c < ' ' => write!(f, "\\u{:04X}", c as u32)?,
            c => f.write_char(c)?,
        }
    }
    f.write_char('"')
}
