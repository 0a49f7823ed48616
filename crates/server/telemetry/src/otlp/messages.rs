//! The fields of OpenTelemetry's messages that an export uses. A `required` field is written even if it is empty or zero.

use prost::Message;

#[derive(Message)]
pub struct ExportMetricsServiceRequest {
    #[prost(message, required, tag = 1)]
    pub resource_metrics: ResourceMetrics,
}

#[derive(Message)]
pub struct ResourceMetrics {
    #[prost(message, required, tag = 1)]
    pub resource: Resource,
    #[prost(message, required, tag = 2)]
    pub scope_metrics: ScopeMetrics,
}

/// The attributes that identify the source of the metrics.
#[derive(Clone, Message)]
pub struct Resource {
    #[prost(message, repeated, tag = 1)]
    attributes: Vec<KeyValue>,
}

impl Resource {
    pub fn new<'a>(attributes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Resource {
        let attributes = attributes.into_iter();
        let attributes = attributes.map(|(name, value)| KeyValue::new(name, value.into()));
        Resource {
            attributes: attributes.collect(),
        }
    }
}

#[derive(Message)]
pub struct ScopeMetrics {
    #[prost(message, required, tag = 1)]
    pub scope: InstrumentationScope,
    #[prost(message, repeated, tag = 2)]
    pub metrics: Vec<Metric>,
}

#[derive(Message)]
pub struct InstrumentationScope {
    #[prost(string, tag = 1)]
    pub name: String,
}

#[derive(Message)]
pub struct Metric {
    #[prost(string, required, tag = 1)]
    pub name: String,
    #[prost(string, required, tag = 2)]
    pub description: String,
    #[prost(message, optional, tag = 5)]
    pub gauge: Option<Points>,
    #[prost(message, optional, tag = 7)]
    pub sum: Option<Points>,
}

/// A `Sum`, or a `Gauge`, which has only the first field.
#[derive(Message)]
pub struct Points {
    /// Each is an encoded [`NumberDataPoint`], which takes less memory than the structure.
    #[prost(bytes = "vec", repeated, tag = 1)]
    pub data_points: Vec<Vec<u8>>,
    #[prost(int32, tag = 2)]
    pub aggregation_temporality: i32,
    #[prost(bool, tag = 3)]
    pub is_monotonic: bool,
}

#[derive(Message)]
pub struct NumberDataPoint {
    #[prost(fixed64, required, tag = 2)]
    pub start_time_unix_nano: u64,
    #[prost(fixed64, required, tag = 3)]
    pub time_unix_nano: u64,
    #[prost(double, required, tag = 4)]
    pub as_double: f64,
    #[prost(message, repeated, tag = 7)]
    pub attributes: Vec<KeyValue>,
}

#[derive(Clone, Message)]
pub struct KeyValue {
    #[prost(string, required, tag = 1)]
    key: String,
    #[prost(message, required, tag = 2)]
    value: AnyValue,
}

impl KeyValue {
    pub fn new(key: &str, string_value: String) -> KeyValue {
        KeyValue {
            key: key.into(),
            value: AnyValue { string_value },
        }
    }
}

#[derive(Clone, Message)]
struct AnyValue {
    #[prost(string, required, tag = 1)]
    string_value: String,
}
