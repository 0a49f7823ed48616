//! Exposes the metrics under Kafka's MBean names, one JSON object per line, for `kafka-jmx`.

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};

use serde_json::{Value, json};

use crate::filter::glob_matches;
use crate::{Bean, Family, Label, QUANTILES, Sink};

/// In a [bean family](Sink::bean_family), the label that names another attribute than the family's.
pub const ATTRIBUTE_LABEL: &str = "@attribute";
/// In a [bean family](Sink::bean_family), the label that holds the value of an attribute that is not a number.
pub const TEXT_LABEL: &str = "@text";

/// The attributes of [`QUANTILES`].
const PERCENTILES: [&str; QUANTILES.len()] = [
    "50thPercentile",
    "75thPercentile",
    "95thPercentile",
    "98thPercentile",
    "99thPercentile",
    "999thPercentile",
];

/// The value of an MBean's attribute.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BeanValue<'a> {
    Number(f64),
    Text(&'a str),
}

impl Bean {
    /// Replaces `name` with the object name of a series, and returns its attribute and value.
    pub fn resolve<'a>(
        &self,
        labels: &[(&str, Label<'a>)],
        number: f64,
        name: &mut String,
    ) -> (&'a str, BeanValue<'a>) {
        self.name.clone_into(name);
        let mut attribute = self.attribute;
        let mut value = BeanValue::Number(number);
        for label in labels {
            match *label {
                ("quantile", Label::Text(quantile)) => {
                    let index = QUANTILES.iter().position(|(known, _)| *known == quantile);
                    attribute = index.map_or(attribute, |index| PERCENTILES[index]);
                }
                (ATTRIBUTE_LABEL, Label::Text(other)) => attribute = other,
                (TEXT_LABEL, Label::Text(text)) => value = BeanValue::Text(text),
                // Kafka omits empty properties.
                (_, Label::Text("")) => {}
                (key, label) => push_property(name, key, label),
            }
        }
        (attribute, value)
    }
}

fn push_property(name: &mut String, key: &str, value: Label<'_>) {
    name.extend([",", key, "="]);
    match value {
        Label::Number(number) => write!(name, "{number}").expect("memory can be written to"),
        Label::Text(text) => {
            // A log directory's path has its quotes already: Prometheus shows them, too.
            let path = text.strip_circumfix('"', '"');
            push_quoted(name, path.filter(|_| key == "logDirectory").unwrap_or(text));
        }
    }
}

/// An MBean query in the syntax of Java's `ObjectName`, including the wildcards `*` and `?`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BeanQuery {
    domain: String,
    properties: Vec<(String, String)>,
    /// Whether matching names may have additional properties.
    is_open: bool,
}

impl BeanQuery {
    /// Returns `None` if the text is not a valid object name.
    pub fn parse(text: &str) -> Option<BeanQuery> {
        let (domain, list) = text.split_once(':')?;
        let mut query = BeanQuery {
            domain: domain.to_owned(),
            properties: Vec::new(),
            is_open: false,
        };
        for part in parts(list) {
            if part == "*" && !query.is_open {
                query.is_open = true;
                continue;
            }
            let (key, value) = part.split_once('=')?;
            if key.is_empty() || value.is_empty() {
                return None;
            }
            query.properties.push((key.to_owned(), value.to_owned()));
        }
        Some(query)
    }

    /// Whether the query can match several MBeans.
    pub fn is_pattern(&self) -> bool {
        let mut values = self.properties.iter().map(|(_, value)| value);
        self.is_open || self.domain.contains(['*', '?']) || values.any(|v| v.contains(['*', '?']))
    }

    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// The keys and values, in the order of the name. Values keep their quotes.
    pub fn properties(&self) -> &[(String, String)] {
        &self.properties
    }

    /// Whether the query matches this MBean name. The order of the properties does not matter.
    pub fn matches(&self, name: &str) -> bool {
        BeanQuery::parse(name).is_some_and(|name| self.matches_parsed(&name))
    }

    /// Like [`BeanQuery::matches`], for a name that is compared with many queries.
    pub fn matches_parsed(&self, name: &BeanQuery) -> bool {
        self.compare(name, true)
    }

    /// Whether the query can match a name with this prefix.
    pub fn may_match(&self, prefix: &str) -> bool {
        BeanQuery::parse(prefix).is_some_and(|name| self.compare(&name, false))
    }

    fn compare(&self, name: &BeanQuery, is_complete: bool) -> bool {
        let has_required = self.properties.iter().all(|(key, pattern)| {
            let value = name.property(key);
            value.map_or(!is_complete, |value| glob_matches(pattern, value))
        });
        let mut others = name.properties.iter();
        let has_no_other = self.is_open || others.all(|(key, _)| self.property(key).is_some());
        has_required && has_no_other && glob_matches(&self.domain, &name.domain)
    }

    fn property(&self, key: &str) -> Option<&str> {
        let found = self.properties.iter().find(|(known, _)| known == key);
        found.map(|(_, value)| value.as_str())
    }
}

/// Splits at commas outside of quotes.
fn parts(list: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    list.split(move |c| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = is_quoted && c == '\\' && !is_escaped;
        c == ',' && !is_quoted
    })
}

/// Writes `{"bean":"kafka.server:type=…","attribute":"Value","value":1}` for each series that Kafka shows by JMX.
pub struct Beans<W: Write> {
    out: BufWriter<W>,
    queries: Vec<BeanQuery>,
    bean: Option<Bean>,
    /// The first failure; nothing is written after it.
    result: io::Result<()>,
}

impl<W: Write> Beans<W> {
    pub fn new(queries: Vec<BeanQuery>, out: W) -> Beans<W> {
        Beans {
            out: BufWriter::with_capacity(32 * 1024, out),
            queries,
            bean: None,
            result: Ok(()),
        }
    }

    pub fn end(mut self) -> io::Result<()> {
        self.result?;
        self.out.flush()
    }
}

impl<W: Write> Sink for Beans<W> {
    fn family(&mut self, family: &Family<'_>) -> bool {
        let is_queried = |bean: &Bean| self.queries.iter().any(|query| query.may_match(bean.name));
        self.bean = family.bean.filter(is_queried);
        self.bean.is_some() && self.result.is_ok()
    }

    fn bean_family(&mut self, family: &Family<'_>) -> bool {
        self.family(family)
    }

    fn series(&mut self, labels: &[(&str, Label<'_>)], value: f64) {
        let Some(bean) = self.bean.filter(|_| self.result.is_ok()) else {
            return;
        };
        let mut name = String::new();
        let (attribute, value) = bean.resolve(labels, value, &mut name);
        if self.queries.iter().any(|query| query.matches(&name)) {
            let value = match value {
                BeanValue::Number(value) => number(value),
                BeanValue::Text(text) => text.into(),
            };
            let line = json!({"bean": name, "attribute": attribute, "value": value});
            self.result = writeln!(self.out, "{line}");
        }
    }
}

/// Integers have no decimal point. Values that JSON cannot represent as numbers are strings.
fn number(value: f64) -> Value {
    match value {
        value if !value.is_finite() => value.to_string().into(),
        value if value.fract() == 0.0 && value.abs() < 1e15 => (value as i64).into(),
        value => value.into(),
    }
}

/// Kafka quotes values that contain characters not allowed in an object name.
fn push_quoted(name: &mut String, text: &str) {
    let is_plain = |c: u8| c.is_ascii_alphanumeric() || b"_-%. \t".contains(&c);
    if text.bytes().all(is_plain) {
        return name.push_str(text);
    }
    name.push('"');
    for c in text.chars() {
        match c {
            '\n' => name.push_str("\\n"),
            '"' | '\\' | '*' | '?' => name.extend(['\\', c]),
            c => name.push(c),
        }
    }
    name.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

    #[test]
    fn a_query_is_a_name_or_a_pattern() {
        let name = "kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec,topic=\"a,b\"";
        let matches =
            |query: &str| BeanQuery::parse(query).is_some_and(|query| query.matches(name));
        for query in [
            "*:*",
            "kafka.*:*,type=Broker*",
            "kafka.server:topic=\"a,b\",name=Bytes??PerSec,type=BrokerTopicMetrics",
        ] {
            assert!(matches(query), "{query}");
        }
        for query in [
            "kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec",
            "kafka.log:*",
            "kafka.server:*,partition=1",
            "kafka.server",
        ] {
            assert!(!matches(query), "{query}");
        }
    }

    #[test]
    fn special_characters_in_a_name_are_quoted_once() {
        let bean = Bean {
            name: "d:type=T",
            attribute: "Value",
        };
        for (key, text, expected) in [
            ("topic", "a-b.c", "a-b.c"),
            ("logDirectory", r#""/data""#, r#""/data""#),
            ("client-id", r#""a",b="c""#, r#""\"a\",b=\"c\"""#),
        ] {
            let mut name = String::new();
            bean.resolve(&[("user", "".into()), (key, text.into())], 0.0, &mut name);
            let name = BeanQuery::parse(&name).unwrap();
            assert_eq!(name.properties()[1..], [(key.into(), expected.into())]);
        }
    }

    #[test]
    fn series_have_the_names_that_jmx_gives_them() {
        let bean = Some(Bean {
            name: "kafka.network:type=RequestMetrics,name=TotalTimeMs",
            attribute: "Percentile",
        });
        let family = |bean| Family {
            name: "x",
            kind: Kind::Gauge,
            help: "",
            bean,
        };
        let query = BeanQuery::parse("kafka.network:*,request=Fetch").unwrap();
        let mut page = Vec::new();
        let mut beans = Beans::new(vec![query], &mut page);
        assert!(!beans.family(&family(None)));
        assert!(beans.family(&family(bean)));
        for (request, quantile, value) in [
            ("Fetch", "0.50", 1.5),
            ("Fetch", "0.999", 8.0),
            ("Vote", "0.50", 1.0),
        ] {
            let labels = [
                ("request", request.into()),
                ("quantile", Label::Text(quantile)),
            ];
            beans.series(&labels, value);
        }
        beans.end().unwrap();
        let line = |percentile, value| {
            let bean = "kafka.network:type=RequestMetrics,name=TotalTimeMs,request=Fetch";
            format!(
                "{{\"attribute\":\"{percentile}thPercentile\",\"bean\":\"{bean}\",\"value\":{value}}}\n"
            )
        };
        assert_eq!(
            String::from_utf8(page).unwrap(),
            line(50, "1.5") + &line(999, "8")
        );
    }
}
