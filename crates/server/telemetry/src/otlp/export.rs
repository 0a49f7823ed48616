//! Encodes a node's metrics for a collector as `ExportMetricsServiceRequest`s while they are computed.

use milena_base::Timestamp;
use milena_metrics::{Family, Kind, Label, Sink};
use prost::Message;

use super::messages::{
    ExportMetricsServiceRequest, InstrumentationScope, KeyValue, Metric, NumberDataPoint, Points,
    Resource, ResourceMetrics, ScopeMetrics,
};

/// The approximate maximum size of a request. Collectors reject much larger ones.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The maximum total size of one export. Series that do not fit are dropped.
const PUSH_BYTES_MAX: usize = 64 << 20;

const SCOPE: &str = "milena";
/// `AGGREGATION_TEMPORALITY_CUMULATIVE`.
const CUMULATIVE: i32 = 2;

/// A snapshot of the node's metrics, as requests to a collector.
#[derive(Debug)]
pub struct Export<'a> {
    resource: &'a Resource,
    /// In nanoseconds since 1970.
    started: u64,
    now: u64,
    /// The name, description and kind of the current family.
    family: (String, String, Kind),
    points: Vec<Vec<u8>>,
    /// The metrics of the next request.
    metrics: Vec<Metric>,
    /// The encoded sizes of `points` and `metrics`.
    points_bytes: usize,
    metrics_bytes: usize,
    requests: Vec<Vec<u8>>,
    bytes: usize,
    dropped: u64,
}

fn nanos(time: Timestamp) -> u64 {
    u64::try_from(time.0).unwrap_or(0) * 1_000_000
}

/// The size of a field with its tag and length.
fn field_bytes(length: usize) -> usize {
    1 + prost::length_delimiter_len(length) + length
}

impl<'a> Export<'a> {
    /// `started` is the start time of cumulative counters.
    pub fn new(resource: &'a Resource, started: Timestamp, now: Timestamp) -> Export<'a> {
        Export {
            resource,
            started: nanos(started),
            now: nanos(now),
            family: (String::new(), String::new(), Kind::Gauge),
            points: Vec::new(),
            metrics: Vec::new(),
            points_bytes: 0,
            metrics_bytes: 0,
            requests: Vec::new(),
            bytes: 0,
            dropped: 0,
        }
    }

    /// Returns the requests and the number of dropped series.
    pub fn end(mut self) -> (Vec<Vec<u8>>, u64) {
        self.end_metric();
        self.end_request();
        (self.requests, self.dropped)
    }

    fn end_metric(&mut self) {
        if self.points.is_empty() {
            return;
        }
        let (name, help, kind) = &self.family;
        let mut points = Points {
            data_points: std::mem::take(&mut self.points),
            ..Points::default()
        };
        let (gauge, sum) = match kind {
            Kind::Gauge => (Some(points), None),
            Kind::Counter => {
                points.aggregation_temporality = CUMULATIVE;
                points.is_monotonic = true;
                (None, Some(points))
            }
        };
        let metric = Metric {
            name: name.clone(),
            description: help.clone(),
            gauge,
            sum,
        };
        self.points_bytes = 0;
        self.metrics_bytes += field_bytes(metric.encoded_len());
        self.metrics.push(metric);
    }

    fn end_request(&mut self) {
        if self.metrics.is_empty() {
            return;
        }
        let resource_metrics = ResourceMetrics {
            resource: self.resource.clone(),
            scope_metrics: ScopeMetrics {
                scope: InstrumentationScope { name: SCOPE.into() },
                metrics: std::mem::take(&mut self.metrics),
            },
        };
        let request = ExportMetricsServiceRequest { resource_metrics }.encode_to_vec();
        self.metrics_bytes = 0;
        self.bytes += request.len();
        self.requests.push(request);
    }
}

impl Sink for Export<'_> {
    fn family(&mut self, family: &Family<'_>) -> bool {
        self.end_metric();
        self.family = (family.name.into(), family.help.into(), family.kind);
        self.bytes < PUSH_BYTES_MAX
    }

    fn series(&mut self, labels: &[(&str, Label<'_>)], value: f64) {
        if self.bytes >= PUSH_BYTES_MAX {
            self.dropped += 1;
            return;
        }
        let attributes = labels.iter().map(|(name, value)| match value {
            Label::Text(text) => KeyValue::new(name, text.to_string()),
            Label::Number(number) => KeyValue::new(name, number.to_string()),
        });
        let point = NumberDataPoint {
            start_time_unix_nano: self.started,
            time_unix_nano: self.now,
            as_double: value,
            attributes: attributes.collect(),
        };
        let point = point.encode_to_vec();
        self.points_bytes += field_bytes(point.len());
        self.points.push(point);
        if self.metrics_bytes + self.points_bytes >= REQUEST_BYTES_MAX {
            self.end_metric();
            self.end_request();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::read::{Number, read};
    use super::*;

    static BYTES_IN: Family = Family {
        name: "kafka_server_brokertopicmetrics_bytesin_total",
        kind: Kind::Counter,
        help: "Bytes from producers.",
        bean: None,
    };

    /// The exporter and the reader use the same format, so each checks the other.
    #[test]
    fn exports_are_readable_and_bounded_in_size() {
        let resource = Resource::new([("service.name", "milena")]);
        let mut export = Export::new(&resource, Timestamp(1), Timestamp(2));
        let count = 100_000;
        assert!(export.family(&BYTES_IN));
        for at in 0..count {
            export.series(&[("topic", "orders".into()), ("partition", at.into())], 0.5);
        }
        let (requests, dropped) = export.end();
        assert_eq!(dropped, 0);
        assert!(requests.len() > 1);
        let mut points = 0;
        for request in &requests {
            assert!(request.len() < REQUEST_BYTES_MAX + 1024);
            let data = read(request).unwrap();
            assert_eq!(data.resource[0].value, "milena");
            let first = &data.points[0];
            assert_eq!((first.name, first.kind), (BYTES_IN.name, Kind::Counter));
            assert_eq!(first.number, Number::Absolute(0.5));
            assert_eq!(first.attributes.as_ref().unwrap()[0].value, "orders");
            points += data.points.len() as u64 + data.dropped;
        }
        assert_eq!(points, count as u64);
    }
}
