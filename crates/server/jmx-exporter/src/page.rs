//! The metrics of a scrape, grouped by the names that the rules gave them.
//!
//! A metric keeps its samples from one scrape to the next. Its type and its duplicate series are determined again only
//! if its series have changed.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Write};
use std::sync::Arc;

use milena_metrics::{BeanQuery, BeanValue};

use crate::attribute::bean_text;
use crate::names::{COUNTER_SUFFIX, MetricType, Version};
use crate::rule::Output;

/// Identifies an attribute.
pub struct Source {
    /// `OBJECT-NAME:ATTRIBUTE`.
    pub key: Arc<str>,
    /// For the rate of a meter, the attribute that replaces the one in `key`.
    pub rate: Option<&'static str>,
}

impl Source {
    /// The object name and the attribute.
    pub fn split(&self) -> (&str, &str) {
        let (bean, attribute) = self.key.rsplit_once(':').expect("a key has an attribute");
        (bean, self.rate.unwrap_or(attribute))
    }
}

/// What a rule has made of an attribute.
pub struct Series {
    source: Source,
    /// An index into [`Page::metrics`].
    metric: usize,
    metric_type: MetricType,
    /// In Prometheus' format, without the braces.
    labels: Box<str>,
    value: Option<f64>,
    factor: f64,
}

struct Sample {
    series: Arc<Series>,
    value: f64,
    duplicate: Option<Duplicate>,
}

/// How a sample is written if others could be mistaken for it.
enum Duplicate {
    Omitted,
    Relabeled(Box<str>),
}

#[derive(Default)]
struct Metric {
    help: String,
    samples: Vec<Sample>,
    /// The number of samples that the current scrape has recorded.
    recorded: usize,
    /// `None` if the series have changed.
    metric_type: Option<MetricType>,
}

pub struct Page {
    version: Version,
    indexes: BTreeMap<String, usize>,
    metrics: Vec<Metric>,
    /// The positions in `metrics` that are not in use.
    free: Vec<usize>,
}

impl Page {
    pub fn new(version: Version) -> Page {
        Page {
            version,
            indexes: BTreeMap::new(),
            metrics: Vec::new(),
            free: Vec::new(),
        }
    }

    /// The series is valid until a scrape does not record it.
    pub fn add_series(&mut self, source: Source, output: Output) -> Arc<Series> {
        let name = self.version.base_name(&output.name);
        let metric = self.indexes.get(name).copied();
        let metric = metric.unwrap_or_else(|| self.add_metric(name, output.help.as_deref()));
        let mut labels = String::new();
        for (name, value) in &output.labels {
            push_label(&mut labels, name, value);
        }
        Arc::new(Series {
            source,
            metric,
            metric_type: output.metric_type,
            labels: labels.into(),
            value: output.value,
            factor: output.factor,
        })
    }

    fn add_metric(&mut self, name: &str, help: Option<&str>) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            self.metrics.push(Metric::default());
            self.metrics.len() - 1
        });
        let help = help.unwrap_or("An attribute of Kafka's MBeans.");
        self.metrics[index].help = help.replace('\\', r"\\").replace('\n', r"\n");
        self.indexes.insert(name.to_owned(), index);
        index
    }

    pub fn record(&mut self, series: &Arc<Series>, value: BeanValue<'_>) {
        let value = match (series.value, value) {
            (Some(number), _) | (None, BeanValue::Number(number)) => number * series.factor,
            (None, BeanValue::Text(_)) => {
                unreachable!("a text has a series only if its rule has a value")
            }
        };
        let metric = &mut self.metrics[series.metric];
        match metric.samples.get_mut(metric.recorded) {
            Some(sample) if Arc::ptr_eq(&sample.series, series) => sample.value = value,
            _ => {
                metric.metric_type = None;
                metric.samples.truncate(metric.recorded);
                metric.samples.push(Sample {
                    series: series.clone(),
                    value,
                    duplicate: None,
                });
            }
        }
        metric.recorded += 1;
    }

    /// Ends a scrape, and drops what it has not recorded.
    pub fn finish(&mut self) {
        self.indexes.retain(|_, index| {
            let metric = &mut self.metrics[*index];
            let recorded = std::mem::take(&mut metric.recorded);
            if recorded == 0 {
                *metric = Metric::default();
                self.free.push(*index);
            } else if recorded < metric.samples.len() || metric.metric_type.is_none() {
                metric.samples.truncate(recorded);
                metric.determine_type(self.version);
                metric.resolve_duplicates(self.version);
            }
            recorded > 0
        });
    }

    /// Writes the metrics with these names, or all if there are none.
    pub fn write(&self, names: &[String], out: &mut impl Write) -> io::Result<()> {
        for (base_name, index) in &self.indexes {
            let metric = &self.metrics[*index];
            let metric_type = metric.metric_type.expect("the scrape has finished");
            let name = self.version.series_name(base_name, metric_type);
            if !names.is_empty() && !names.contains(&name) {
                continue;
            }
            // Version 0 adds the suffix only here, and not to the series.
            let lacks_suffix =
                metric_type == MetricType::Counter && !name.ends_with(COUNTER_SUFFIX);
            let suffix = if lacks_suffix { COUNTER_SUFFIX } else { "" };
            writeln!(out, "# HELP {name}{suffix} {}", metric.help)?;
            writeln!(out, "# TYPE {name}{suffix} {}", metric_type.name())?;
            for sample in &metric.samples {
                sample.write(&name, out)?;
            }
        }
        Ok(())
    }
}

impl Metric {
    fn determine_type(&mut self, version: Version) {
        let mut types = self.samples.iter().map(|it| it.series.metric_type);
        let first = types.next();
        let is_mixed = types.any(|other| Some(other) != first);
        self.metric_type = match version {
            _ if !is_mixed => first,
            Version::V0 => self.type_of_count().or(first),
            Version::V1 => Some(MetricType::Untyped),
        };
    }

    /// Version 0 takes the type of the first attribute, and Kafka's histograms begin with `Count`.
    fn type_of_count(&self) -> Option<MetricType> {
        self.samples.iter().find_map(|sample| {
            let (_, attribute) = sample.series.source.split();
            (attribute == "Count").then_some(sample.series.metric_type)
        })
    }

    fn resolve_duplicates(&mut self, version: Version) {
        let mut seen = HashSet::with_capacity(self.samples.len());
        let repeats: Vec<bool> = self
            .samples
            .iter()
            .map(|it| !seen.insert(&it.series.labels))
            .collect();
        let has_duplicates = repeats.contains(&true);
        for (sample, is_repeat) in self.samples.iter_mut().zip(repeats) {
            sample.duplicate = match version {
                Version::V0 => is_repeat.then_some(Duplicate::Omitted),
                Version::V1 => {
                    has_duplicates.then(|| Duplicate::Relabeled(sample.series.labels_with_source()))
                }
            };
        }
    }
}

impl Series {
    fn labels_with_source(&self) -> Box<str> {
        let (name, attribute) = self.source.split();
        let bean = BeanQuery::parse(name).expect("a rule has matched it");
        let source = bean_text(&bean) + attribute;
        let mut labels = self.labels.to_string();
        push_label(&mut labels, "_objectname", &source);
        labels.into()
    }
}

impl Sample {
    fn write(&self, name: &str, out: &mut impl Write) -> io::Result<()> {
        let labels = match &self.duplicate {
            None => &self.series.labels,
            Some(Duplicate::Relabeled(labels)) => labels,
            Some(Duplicate::Omitted) => return Ok(()),
        };
        out.write_all(name.as_bytes())?;
        if !labels.is_empty() {
            out.write_all(b"{")?;
            out.write_all(labels.as_bytes())?;
            out.write_all(b"}")?;
        }
        // An integer is much faster to format.
        let integer = self.value as i64;
        if integer as f64 == self.value && integer != i64::MAX {
            writeln!(out, " {integer}")
        } else {
            writeln!(out, " {}", self.value)
        }
    }
}

fn push_label(labels: &mut String, name: &str, value: &str) {
    let separator = if labels.is_empty() { "" } else { "," };
    labels.extend([separator, name, "=\""]);
    for c in value.chars() {
        match c {
            '\n' => labels.push_str(r"\n"),
            '"' | '\\' => labels.extend(['\\', c]),
            c => labels.push(c),
        }
    }
    labels.push('"');
}
