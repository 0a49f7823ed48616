//! Encodes a node's metrics for a collector as `ExportMetricsServiceRequest`s while they are computed.

use milena_base::Timestamp;
use milena_metrics::{Family, Kind, Label, Sink};

use super::wire::{put_bytes, put_fixed64, put_number};

/// The approximate maximum size of a request. Collectors reject much larger ones.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The maximum total size of one export. Series that do not fit are dropped.
const PUSH_BYTES_MAX: usize = 64 << 20;

const SCOPE: &str = "milena";
/// `AGGREGATION_TEMPORALITY_CUMULATIVE`.
const CUMULATIVE: u64 = 2;

/// The encoded resource attributes that identify the source of the metrics.
#[derive(Clone, Debug, Default)]
pub struct Resource(Vec<u8>);

impl Resource {
    pub fn new<'a>(attributes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Resource {
        let mut resource = Vec::new();
        for (name, value) in attributes {
            put_attribute(&mut resource, 1, name, value);
        }
        Resource(resource)
    }
}

fn put_attribute(to: &mut Vec<u8>, field: u64, name: &str, value: &str) {
    let (mut attribute, mut any) = (Vec::new(), Vec::new());
    put_bytes(&mut any, 1, value.as_bytes());
    put_bytes(&mut attribute, 1, name.as_bytes());
    put_bytes(&mut attribute, 2, &any);
    put_bytes(to, field, &attribute);
}

/// A snapshot of the node's metrics, as requests to a collector.
#[derive(Debug)]
pub struct Export<'a> {
    resource: &'a Resource,
    /// In nanoseconds since 1970.
    started: u64,
    now: u64,
    /// The name, description and kind of the current family.
    family: (String, String, Kind),
    points: Vec<u8>,
    /// The metrics of the next request.
    metrics: Vec<u8>,
    requests: Vec<Vec<u8>>,
    bytes: usize,
    dropped: u64,
}

fn nanos(time: Timestamp) -> u64 {
    u64::try_from(time.0).unwrap_or(0) * 1_000_000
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
        let points = std::mem::take(&mut self.points);
        if points.is_empty() {
            return;
        }
        let (name, help, kind) = &self.family;
        let mut metric = Vec::with_capacity(points.len() + name.len() + help.len() + 32);
        put_bytes(&mut metric, 1, name.as_bytes());
        put_bytes(&mut metric, 2, help.as_bytes());
        match kind {
            Kind::Gauge => put_bytes(&mut metric, 5, &points),
            Kind::Counter => {
                let mut sum = points;
                put_number(&mut sum, 2, CUMULATIVE);
                put_number(&mut sum, 3, 1);
                put_bytes(&mut metric, 7, &sum);
            }
        }
        put_bytes(&mut self.metrics, 2, &metric);
    }

    fn end_request(&mut self) {
        if self.metrics.is_empty() {
            return;
        }
        let (mut scope, mut scope_metrics) = (Vec::new(), Vec::new());
        put_bytes(&mut scope, 1, SCOPE.as_bytes());
        put_bytes(&mut scope_metrics, 1, &scope);
        scope_metrics.append(&mut self.metrics);
        let mut resource_metrics =
            Vec::with_capacity(scope_metrics.len() + self.resource.0.len() + 32);
        put_bytes(&mut resource_metrics, 1, &self.resource.0);
        put_bytes(&mut resource_metrics, 2, &scope_metrics);
        let mut request = Vec::with_capacity(resource_metrics.len() + 16);
        put_bytes(&mut request, 1, &resource_metrics);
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
        let mut point = Vec::with_capacity(128);
        put_fixed64(&mut point, 2, self.started);
        put_fixed64(&mut point, 3, self.now);
        put_fixed64(&mut point, 4, value.to_bits());
        for (name, value) in labels {
            match value {
                Label::Text(text) => put_attribute(&mut point, 7, name, text),
                Label::Number(number) => put_attribute(&mut point, 7, name, &number.to_string()),
            }
        }
        put_bytes(&mut self.points, 1, &point);
        if self.metrics.len() + self.points.len() >= REQUEST_BYTES_MAX {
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
