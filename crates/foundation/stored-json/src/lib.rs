//! Reads and writes stored JSON through structs that are derived with `serde`. The formats themselves belong to the
//! crates that store them.
//!
//! Stored JSON may come from another release, from Apache Kafka, or from an operator's editor. A derived reader ignores
//! unknown fields, but rejects the whole object if one field is repeated or has another type. That would lose data
//! because of a field that the reader can do without. So [`parse`] accepts repeated fields, and each field declares how
//! much the reader depends on it:
//!
//! | Attribute | If the field is missing or malformed |
//! |---|---|
//! | None | The object is rejected, except that an `Option` may be missing |
//! | `#[serde(default, deserialize_with = "or_default")]` | The field has its default value |
//! | `#[serde(skip_deserializing)]` | Nothing happens, because the field is only written |
//!
//! Fields are written in the order of their declaration, so reordering them changes the stored bytes.
#![forbid(unsafe_code)]

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// Reads a JSON object. If a field is repeated, its last value applies. Any other JSON value counts as an object without
/// fields, whereas `serde` alone would fill a struct from the items of an array.
///
/// # Errors
/// If the bytes are not JSON, or if a required field is missing or malformed.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, serde_json::Error> {
    let fields = match serde_json::from_slice(bytes)? {
        Value::Object(fields) => fields,
        _ => Map::new(),
    };
    serde_json::from_value(Value::Object(fields))
}

/// Writes JSON without whitespace.
///
/// # Panics
/// If the value contains a map whose keys cannot be written as strings.
pub fn to_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the maps of stored formats have strings as keys")
}

/// Like [`to_text`], in UTF-8.
pub fn to_bytes(value: &impl Serialize) -> Vec<u8> {
    to_text(value).into_bytes()
}

/// For `deserialize_with`: reads a malformed field as its default value.
pub fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned + Default,
{
    let value = Value::deserialize(deserializer)?;
    Ok(serde_json::from_value(value).unwrap_or_default())
}

/// For `deserialize_with`: reads anything but an array as an empty list. Unlike with [`or_default`], a malformed item is
/// an error, so that it cannot silently discard the other items.
pub fn list_or_empty<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned,
{
    let items = Value::Array(or_default(deserializer)?);
    serde_json::from_value(items).map_err(serde::de::Error::custom)
}

/// Applies [`or_default`] inside a list, a map or an `Option`, where no attribute can be placed.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct OrDefault<T>(pub T);

impl<'de, T: DeserializeOwned + Default> Deserialize<'de> for OrDefault<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        or_default(deserializer).map(OrDefault)
    }
}

/// An integer that some writers put in quotes.
#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Integer {
    Plain(i64),
    Quoted(String),
}

impl Integer {
    /// Returns `None` if the quoted text is not a 64-bit integer.
    pub fn value(&self) -> Option<i64> {
        match self {
            Integer::Plain(number) => Some(*number),
            Integer::Quoted(text) => text.parse().ok(),
        }
    }
}
