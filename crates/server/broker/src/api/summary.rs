//! The text of a request for the request log. It is JSON with Kafka's field names. Secret fields are hidden, and records
//! and other byte fields show only their size.

use bytes::Bytes;
use milena_protocol::dynamic::{self, Value};
use milena_protocol::{DecodeError, Json, REQUEST_DECODED_BYTES_MAX, Reader, Schema, Str, Type};

/// The number of values after which the remaining elements of arrays are only counted.
const VALUES_MAX: usize = 500;
const TEXT_CHARS_MAX: usize = 256;

pub(super) fn summarize(schema: &'static Schema, body: Bytes, version: i16) -> String {
    let mut reader = Reader::with_limit(body, REQUEST_DECODED_BYTES_MAX);
    match dynamic::read(schema, &mut reader, version) {
        Ok(value) => to_json(Type::Struct(schema), &value, &mut 0).to_string(),
        Err(DecodeError::TooLarge { .. }) => "too large".into(),
        Err(_) => "malformed".into(),
    }
}

fn to_json(ty: Type, value: &Value, count: &mut usize) -> Json {
    *count += 1;
    match (ty, value) {
        (_, Value::Bool(value)) => Json::Bool(*value),
        (_, Value::Int(value)) => Json::Int(*value),
        (_, Value::Float(value)) => Json::Float(*value),
        (_, Value::Uuid(id)) => Json::Text(id.to_string().into()),
        (_, Value::Text(text)) => {
            Json::Text(String::from_iter(text.chars().take(TEXT_CHARS_MAX)).into())
        }
        (_, Value::Bytes(bytes) | Value::Records(bytes)) => {
            Json::Text(format!("{} bytes", bytes.len()).into())
        }
        (Type::Array(element), Value::Array(items)) => array(*element, items, count),
        (Type::Struct(schema), Value::Struct(values)) => structure(schema, values, count),
        _ => Json::Null,
    }
}

fn array(element: Type, items: &[Value], count: &mut usize) -> Json {
    let show = |item| (*count < VALUES_MAX).then(|| to_json(element, item, count));
    let mut shown: Vec<Json> = items.iter().map_while(show).collect();
    if shown.len() < items.len() {
        let omitted = items.len() - shown.len();
        shown.push(Json::Text(format!("{omitted} more").into()));
    }
    Json::Array(shown)
}

fn structure(schema: &Schema, values: &[Value], count: &mut usize) -> Json {
    let members = schema.fields.iter().zip(values);
    let present = members.filter(|(_, value)| !matches!(value, Value::Absent));
    let members = present.map(|(field, value)| {
        let json = if field.secret {
            Json::Text(Str::from_static("[hidden]"))
        } else {
            to_json(field.ty, value, count)
        };
        (field.name.into(), json)
    });
    Json::Object(members.collect())
}

#[cfg(test)]
mod tests {
    use milena_protocol::{DescribeGroupsRequest, Message, SaslAuthenticateRequest};

    use super::*;

    fn summary<M: Message>(message: &M) -> String {
        summarize(M::SCHEMA, message.to_bytes(0).unwrap(), 0)
    }

    #[test]
    fn secrets_are_hidden() {
        let auth_bytes = Bytes::from_static(b"\0alice\0password");
        let request = SaslAuthenticateRequest { auth_bytes };
        assert_eq!(summary(&request), r#"{"authBytes":"[hidden]"}"#);
    }

    #[test]
    fn a_long_array_is_shortened() {
        let text = summary(&DescribeGroupsRequest {
            groups: vec!["g".into(); 10_000],
            ..Default::default()
        });
        assert!(text.ends_with(r#""g","9502 more"]}"#), "{text}");
    }
}
