//! Decodes a client's push: `MetricsData`, which has the same encoding as `ExportMetricsServiceRequest`. The result
//! borrows from the input and is limited in size.

use std::borrow::Cow;

use milena_metrics::Kind;

use super::wire::{Fields, Malformed, Value};

/// The maximum number of points read from a push. The series limit per client is much lower.
const POINTS_MAX: usize = 10_000;
/// A point or a resource with more attributes is not kept.
const ATTRIBUTES_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq)]
pub struct Attribute<'a> {
    pub name: &'a str,
    pub value: Cow<'a, str>,
}

/// The value of a data point.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Absolute(f64),
    /// The increase since the previous push.
    Delta(f64),
}

impl Number {
    /// The value of a series that begins with this point.
    pub(crate) fn first(self) -> f64 {
        match self {
            Number::Absolute(value) | Number::Delta(value) => value,
        }
    }
}

#[derive(Debug, PartialEq)]
pub struct Point<'a> {
    pub name: &'a str,
    /// The name suffix, for metrics with several values.
    pub suffix: &'static str,
    pub kind: Kind,
    pub number: Number,
    /// `None`: there were too many.
    pub attributes: Option<Vec<Attribute<'a>>>,
}

#[derive(Debug, Default, PartialEq)]
pub struct Data<'a> {
    /// The client's resource attributes.
    pub resource: Vec<Attribute<'a>>,
    pub points: Vec<Point<'a>>,
    /// The number of points over the limit.
    pub dropped: u64,
}

/// Decodes a push. Any error rejects the whole push.
pub fn read(bytes: &[u8]) -> Result<Data<'_>, Malformed> {
    let mut data = Data::default();
    for resource_metrics in repeated(bytes, 1) {
        let resource_metrics = resource_metrics?;
        for resource in repeated(resource_metrics, 1) {
            let attributes = attributes(resource?, 1)?.unwrap_or_default();
            let capacity = ATTRIBUTES_MAX - data.resource.len();
            data.resource.extend(attributes.into_iter().take(capacity));
        }
        for scope_metrics in repeated(resource_metrics, 2) {
            for metric in repeated(scope_metrics?, 2) {
                read_metric(metric?, &mut data)?;
            }
        }
    }
    Ok(data)
}

/// The messages in a repeated field.
fn repeated(message: &[u8], field_number: u64) -> impl Iterator<Item = Result<&[u8], Malformed>> {
    Fields(message).filter_map(move |field| match field {
        Ok((field, value)) if field == field_number => Some(value.bytes()),
        Ok(_) => None,
        Err(malformed) => Some(Err(malformed)),
    })
}

/// The last value of a field, which takes precedence in Protobuf.
fn last(message: &[u8], field_number: u64) -> Result<Option<Value<'_>>, Malformed> {
    let mut found = None;
    for field in Fields(message) {
        let (field, value) = field?;
        if field == field_number {
            found = Some(value);
        }
    }
    Ok(found)
}

/// The field numbers of a metric's data.
const GAUGE: u64 = 5;
const SUM: u64 = 7;
/// The field number of the attributes in a point of a gauge or a sum.
const NUMBER_ATTRIBUTES: u64 = 7;
/// The field numbers of the data and of a point's attributes for histograms, exponential histograms and summaries. Each
/// has a count and a sum.
const DISTRIBUTIONS: [(u64, u64); 3] = [(9, 9), (10, 1), (11, 7)];

fn read_metric<'a>(metric: &'a [u8], data: &mut Data<'a>) -> Result<(), Malformed> {
    let name = last(metric, 1)?.map_or(Ok(""), Value::text)?;
    for gauge in repeated(metric, GAUGE) {
        for point in repeated(gauge?, 1) {
            let point = point?;
            let Some(value) = number(point)? else {
                continue;
            };
            let value = (Kind::Gauge, Number::Absolute(value));
            data.add((name, ""), value, point, NUMBER_ATTRIBUTES)?;
        }
    }
    for sum in repeated(metric, SUM) {
        let sum = sum?;
        let is_delta = is_delta(sum)?;
        let is_monotonic = last(sum, 3)?.map_or(Ok(0), Value::varint)? != 0;
        let kind = if is_monotonic {
            Kind::Counter
        } else {
            Kind::Gauge
        };
        for point in repeated(sum, 1) {
            let point = point?;
            let Some(value) = number(point)? else {
                continue;
            };
            data.add(
                (name, ""),
                (kind, to_number(value, is_delta)),
                point,
                NUMBER_ATTRIBUTES,
            )?;
        }
    }
    for (field, attributes) in DISTRIBUTIONS {
        for distribution in repeated(metric, field) {
            let distribution = distribution?;
            let is_delta = is_delta(distribution)?;
            for point in repeated(distribution, 1) {
                let point = point?;
                let count = last(point, 4)?.map_or(Ok(0), Value::fixed64)? as f64;
                let sum = last(point, 5)?.map_or(Ok(0.0), Value::double)?;
                for (suffix, value) in [("_count", count), ("_sum", sum)] {
                    let value = (Kind::Counter, to_number(value, is_delta));
                    data.add((name, suffix), value, point, attributes)?;
                }
            }
        }
    }
    Ok(())
}

/// Whether a sum or histogram has delta temporality.
fn is_delta(message: &[u8]) -> Result<bool, Malformed> {
    // `AGGREGATION_TEMPORALITY_DELTA`. A summary has no such field.
    Ok(last(message, 2)?.map_or(Ok(0), Value::varint)? == 1)
}

fn to_number(value: f64, is_delta: bool) -> Number {
    if is_delta {
        Number::Delta(value)
    } else {
        Number::Absolute(value)
    }
}

/// `None` if the point is flagged as having no value.
fn number(point: &[u8]) -> Result<Option<f64>, Malformed> {
    let mut number = None;
    for field in Fields(point) {
        match field? {
            (4, value) => number = Some(value.double()?),
            (6, value) => number = Some(value.fixed64()? as i64 as f64),
            _ => {}
        }
    }
    Ok(number)
}

impl<'a> Data<'a> {
    fn add(
        &mut self,
        (name, suffix): (&'a str, &'static str),
        (kind, number): (Kind, Number),
        point: &'a [u8],
        attributes_field: u64,
    ) -> Result<(), Malformed> {
        if self.points.len() == POINTS_MAX {
            self.dropped += 1;
            return Ok(());
        }
        self.points.push(Point {
            name,
            suffix,
            kind,
            number,
            attributes: attributes(point, attributes_field)?,
        });
        Ok(())
    }
}

/// `None`: there are too many.
fn attributes(message: &[u8], field_number: u64) -> Result<Option<Vec<Attribute<'_>>>, Malformed> {
    let mut found = Vec::new();
    for attribute in repeated(message, field_number) {
        let attribute = attribute?;
        if found.len() == ATTRIBUTES_MAX {
            return Ok(None);
        }
        let name = last(attribute, 1)?.map_or(Ok(""), Value::text)?;
        let value = last(attribute, 2)?.map_or(Ok(&[][..]), Value::bytes)?;
        if let Some(value) = any_value(value)? {
            found.push(Attribute { name, value });
        }
    }
    Ok(Some(found))
}

/// `None` for lists and other values that a label cannot represent.
fn any_value(message: &[u8]) -> Result<Option<Cow<'_, str>>, Malformed> {
    let mut text = None;
    for field in Fields(message) {
        text = match field? {
            (1, value) => Some(value.text()?.into()),
            (2, value) => Some((value.varint()? != 0).to_string().into()),
            (3, value) => Some((value.varint()? as i64).to_string().into()),
            (4, value) => Some(value.double()?.to_string().into()),
            _ => None,
        };
    }
    Ok(text)
}
