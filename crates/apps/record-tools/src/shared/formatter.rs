//! Formats records for standard output.

use bytes::Bytes;
use milena_cli::connect::{self, Properties};
use milena_cli::options::Options;
use milena_cli::output;
use milena_cli::transactions::with_state_name;
use milena_client::consumer::ConsumerRecord;
use milena_protocol::{
    DecodeError, GroupCoordinatorKey, GroupCoordinatorValue, Json, ShareCoordinatorKey,
    ShareCoordinatorValue, TransactionCoordinatorKey, TransactionCoordinatorValue,
};
use milena_records::TimestampType;

pub const DEFAULT_FORMATTER: &str = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";

pub const FORMATTER_HELP: &str = "Set a property of the formatter, key=value; may be repeated:\n\
print.timestamp, print.partition, print.offset, print.epoch, print.headers, print.key, print.value: true or false\n\
key.separator, line.separator, headers.separator, null.literal: text\n\
key.deserializer, value.deserializer, headers.deserializer: one of Kafka's classes for strings and numbers";

/// Kafka's formatters.
#[derive(Debug)]
pub enum Formatter {
    Default(Columns),
    /// The output of the default formatter, and a log line.
    Logging(Columns),
    NoOp,
    /// Records of an internal topic as JSON.
    Internal(Internal),
}

/// The records of an internal topic that are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Internal {
    Offsets,
    GroupMetadata,
    TransactionLog,
    ShareGroupState,
}

/// The options of the default formatter.
#[derive(Debug)]
pub struct Columns {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: Vec<u8>,
    line_separator: Vec<u8>,
    headers_separator: Vec<u8>,
    null_literal: Bytes,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    headers_deserializer: Deserializer,
}

/// Kafka's deserializers whose values can be printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deserializer {
    Raw,
    Short,
    Int,
    Long,
    Float,
    Double,
    Bool,
    Uuid,
}

impl Formatter {
    /// Finds a formatter by the name of Kafka's class.
    pub fn new(class: &str, properties: &Properties) -> Result<Formatter, String> {
        let name = class.rsplit('.').next().unwrap_or(class);
        let known = class == name
            || class.starts_with("org.apache.kafka.tools.consumer.")
            || class.starts_with("kafka.tools.")
            || class.starts_with("kafka.coordinator.");
        let simple = name.rsplit('$').next().unwrap_or(name);
        match simple {
            _ if class == DEFAULT_FORMATTER => Ok(Formatter::Default(Columns::new(properties))),
            _ if !known => Err(class.to_string()),
            "DefaultMessageFormatter" => Ok(Formatter::Default(Columns::new(properties))),
            "LoggingMessageFormatter" => Ok(Formatter::Logging(Columns::new(properties))),
            "NoOpMessageFormatter" => Ok(Formatter::NoOp),
            "OffsetsMessageFormatter" => Ok(Formatter::Internal(Internal::Offsets)),
            "GroupMetadataMessageFormatter" => Ok(Formatter::Internal(Internal::GroupMetadata)),
            "TransactionLogMessageFormatter" => Ok(Formatter::Internal(Internal::TransactionLog)),
            "ShareGroupStateMessageFormatter" => Ok(Formatter::Internal(Internal::ShareGroupState)),
            _ => Err(class.to_string()),
        }
    }

    /// Appends the record's text.
    pub fn write(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<(), String> {
        match self {
            Formatter::Default(columns) => columns.write(record, out),
            Formatter::Logging(columns) => {
                columns.write(record, out)?;
                let text = |bytes: &Option<Bytes>| match bytes {
                    Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                    None => "null".into(),
                };
                let time = time_of(record).map_or(String::new(), |time| time + ", ");
                let key = text(&record.key);
                let value = text(&record.value);
                let line = format_args!("{time}key:{key}, value:{value}");
                output::log(
                    "INFO",
                    line,
                    "org.apache.kafka.tools.consumer.LoggingMessageFormatter",
                );
                Ok(())
            }
            Formatter::NoOp => Ok(()),
            Formatter::Internal(internal) => {
                if let Some(json) = internal.json(record) {
                    out.extend_from_slice(json.to_string().as_bytes());
                    // Kafka 4.4.0 prints all records on one line (KAFKA-21559).
                    out.push(b'\n');
                }
                Ok(())
            }
        }
    }
}

/// `None` in message format 0, which has no timestamps.
fn time_of(record: &ConsumerRecord) -> Option<String> {
    let timestamp_type = record.timestamp_type;
    let has_time = timestamp_type != TimestampType::NoTimestampType;
    has_time.then(|| format!("{}:{}", timestamp_type.name(), record.timestamp))
}

impl Columns {
    fn new(properties: &Properties) -> Columns {
        let flag = |key: &str, default: bool| {
            let value = properties.get(key).map(|value| value.trim());
            value.map_or(default, |value| value.eq_ignore_ascii_case("true"))
        };
        let text = |key: &str, default: &str| {
            let value = properties.get(key).map_or(default, String::as_str);
            value.as_bytes().to_vec()
        };
        let deserializer = |key: &str| {
            let class = properties.get(key);
            class.map_or(Deserializer::Raw, |class| Deserializer::new(class))
        };
        Columns {
            timestamp: flag("print.timestamp", false),
            partition: flag("print.partition", false),
            offset: flag("print.offset", false),
            delivery: flag("print.delivery", false),
            epoch: flag("print.epoch", false),
            headers: flag("print.headers", false),
            key: flag("print.key", false),
            value: flag("print.value", true),
            key_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null_literal: text("null.literal", "null").into(),
            key_deserializer: deserializer("key.deserializer"),
            value_deserializer: deserializer("value.deserializer"),
            headers_deserializer: deserializer("headers.deserializer"),
        }
    }

    fn write(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<(), String> {
        let mut columns: Vec<Vec<u8>> = Vec::new();
        if self.timestamp {
            let time = time_of(record).unwrap_or_else(|| "NO_TIMESTAMP".into());
            columns.push(time.into());
        }
        if self.partition {
            columns.push(format!("Partition:{}", record.partition).into());
        }
        if self.offset {
            columns.push(format!("Offset:{}", record.offset).into());
        }
        if self.delivery {
            let count = record.delivery_count;
            let count = count.map_or("NOT_PRESENT".into(), |count| count.to_string());
            columns.push(format!("Delivery:{count}").into());
        }
        if self.epoch {
            // As in Kafka's tool, formatters do not get the epoch.
            columns.push(b"Epoch:NOT_PRESENT".to_vec());
        }
        if self.headers {
            columns.push(self.headers(record)?);
        }
        if self.key {
            columns.push(self.field(&record.key, self.key_deserializer)?);
        }
        if self.value {
            columns.push(self.field(&record.value, self.value_deserializer)?);
        }
        if !columns.is_empty() {
            out.extend(columns.join(&self.key_separator[..]));
            out.extend_from_slice(&self.line_separator);
        }
        Ok(())
    }

    fn field(&self, bytes: &Option<Bytes>, deserializer: Deserializer) -> Result<Vec<u8>, String> {
        match bytes {
            Some(bytes) => deserializer.text(bytes),
            None => Ok(self.null_literal.to_vec()),
        }
    }

    fn headers(&self, record: &ConsumerRecord) -> Result<Vec<u8>, String> {
        if record.headers.is_empty() {
            return Ok(b"NO_HEADERS".to_vec());
        }
        let header = |header: &milena_records::Header| {
            let mut text = header.key.to_vec();
            text.push(b':');
            text.extend(self.field(&header.value, self.headers_deserializer)?);
            Ok::<_, String>(text)
        };
        let headers = record
            .headers
            .iter()
            .map(header)
            .collect::<Result<Vec<_>, _>>()?;
        Ok(headers.join(&self.headers_separator[..]))
    }
}

impl Deserializer {
    /// Finds a deserializer by the name of Kafka's class. Without a class the bytes are printed as they are.
    fn new(class: &str) -> Deserializer {
        let name = class
            .strip_prefix("org.apache.kafka.common.serialization.")
            .unwrap_or(class);
        match name {
            "StringDeserializer" | "ByteArrayDeserializer" | "BytesDeserializer" => {
                Deserializer::Raw
            }
            "ShortDeserializer" => Deserializer::Short,
            "IntegerDeserializer" => Deserializer::Int,
            "LongDeserializer" => Deserializer::Long,
            "FloatDeserializer" => Deserializer::Float,
            "DoubleDeserializer" => Deserializer::Double,
            "BooleanDeserializer" => Deserializer::Bool,
            "UUIDDeserializer" => Deserializer::Uuid,
            _ => {
                output::log(
                    "ERROR",
                    format_args!("Unable to instantiate a deserializer from {class}"),
                    "org.apache.kafka.tools.consumer.DefaultMessageFormatter",
                );
                Deserializer::Raw
            }
        }
    }

    fn text(self, bytes: &Bytes) -> Result<Vec<u8>, String> {
        fn fixed<const N: usize>(bytes: &Bytes) -> Result<[u8; N], String> {
            let invalid = |_| {
                let found = bytes.len();
                format!(
                    "org.apache.kafka.common.errors.SerializationException: expected a value of {N} bytes, but \
                     found {found}"
                )
            };
            <[u8; N]>::try_from(&bytes[..]).map_err(invalid)
        }
        let text = match self {
            Deserializer::Raw | Deserializer::Uuid => return Ok(bytes.to_vec()),
            Deserializer::Short => i16::from_be_bytes(fixed(bytes)?).to_string(),
            Deserializer::Int => i32::from_be_bytes(fixed(bytes)?).to_string(),
            Deserializer::Long => i64::from_be_bytes(fixed(bytes)?).to_string(),
            Deserializer::Float => {
                Json::Float(f32::from_be_bytes(fixed(bytes)?).into()).to_string()
            }
            Deserializer::Double => Json::Float(f64::from_be_bytes(fixed(bytes)?)).to_string(),
            Deserializer::Bool => (fixed::<1>(bytes)? != [0]).to_string(),
        };
        Ok(text.into())
    }
}

impl Internal {
    /// As in Kafka: type and data of the key, version and data of the value. `None` if the record has another type.
    fn json(self, record: &ConsumerRecord) -> Option<Json> {
        let key = record.key.as_ref()?;
        let value = record.value.as_ref();
        let (type_id, key_json, value) = match self {
            Internal::Offsets | Internal::GroupMetadata => {
                let key = GroupCoordinatorKey::decode(key).ok()?;
                let offsets = matches!(key.type_id(), 0 | 1);
                if offsets != (self == Internal::Offsets) || key.type_id() > 2 {
                    return None;
                }
                let value = value.map(|value| GroupCoordinatorValue::decode(key.type_id(), value));
                (
                    key.type_id(),
                    key.json(0),
                    value_json(value, |value, v| value.json(v)),
                )
            }
            Internal::TransactionLog => {
                let key = TransactionCoordinatorKey::decode(key).ok()?;
                let value =
                    value.map(|value| TransactionCoordinatorValue::decode(key.type_id(), value));
                (
                    key.type_id(),
                    key.json(0),
                    value_json(value, |value, v| value.json(v).map(with_state_name)),
                )
            }
            Internal::ShareGroupState => {
                let key = ShareCoordinatorKey::decode(key).ok()?;
                let value = value.map(|value| ShareCoordinatorValue::decode(key.type_id(), value));
                (
                    key.type_id(),
                    key.json(0),
                    value_json(value, |value, v| value.json(v)),
                )
            }
        };
        let data = key_json.ok()?;
        let key = Json::object([("type", Json::Int(type_id.into())), ("data", data)]);
        Some(Json::object([("key", key), ("value", value)]))
    }
}

fn value_json<V>(
    value: Option<Result<(V, i16), DecodeError>>,
    json: impl Fn(&V, i16) -> Result<Json, milena_protocol::EncodeError>,
) -> Json {
    match value {
        None => Json::Null,
        Some(Ok((value, version))) => match json(&value, version) {
            Ok(data) => Json::object([("version", Json::Int(version.into())), ("data", data)]),
            Err(_) => Json::Null,
        },
        Some(Err(_)) => Json::Text("unknown".into()),
    }
}

/// The formatter's properties.
pub fn formatter_properties(options: &Options) -> Result<Properties, String> {
    let mut properties = connect::load_flag(options, &["formatter-config"])?;
    for side in ["key", "value"] {
        let flag = format!("{side}-deserializer");
        if let Some(class) = options.value(&flag)?.filter(|class| !class.is_empty()) {
            properties.insert(format!("{side}.deserializer"), class.into());
        }
    }
    properties.extend(connect::parse_pairs(&options.values("property")));
    properties.extend(connect::parse_pairs(&options.values("formatter-property")));
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_of_an_internal_topic_has_its_own_line() {
        let tombstone = ConsumerRecord {
            topic: "__consumer_offsets".into(),
            partition: 0,
            offset: 0,
            timestamp: 0,
            timestamp_type: TimestampType::CreateTime,
            key: Some(Bytes::from_static(b"\0\x02\0\x01g")),
            value: None,
            headers: Vec::new(),
            leader_epoch: 0,
            transactional_producer: None,
            delivery_count: None,
            omitted_bytes: None,
        };
        let print = |internal| {
            let mut out = Vec::new();
            let formatter = Formatter::Internal(internal);
            formatter.write(&tombstone, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert!(print(Internal::GroupMetadata).ends_with("\"value\":null}\n"));
        assert_eq!(print(Internal::Offsets), "");
    }
}
