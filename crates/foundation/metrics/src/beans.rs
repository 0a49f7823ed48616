//! Exposes the metrics under Kafka's MBean names, one JSON object per line, for `kafka-jmx`.

use std::io::{self, BufWriter, Write};

use serde_json::{Value, json};

use crate::filter::glob_matches;
use crate::{Bean, Family, Label, Sink};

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

    /// Whether the query matches this MBean name. The order of the properties does not matter.
    pub fn matches(&self, name: &str) -> bool {
        self.compare(name, true)
    }

    /// Whether the query can match a name with this prefix.
    fn may_match(&self, prefix: &str) -> bool {
        self.compare(prefix, false)
    }

    fn compare(&self, name: &str, is_complete: bool) -> bool {
        let Some(name) = BeanQuery::parse(name) else {
            return false;
        };
        let value_of = |all: &[(String, String)], key: &str| {
            let found = all.iter().find(|(known, _)| known == key);
            found.map(|(_, value)| value.clone())
        };
        let has_required = self.properties.iter().all(|(key, pattern)| {
            let value = value_of(&name.properties, key);
            value.map_or(!is_complete, |value| glob_matches(pattern, &value))
        });
        let mut others = name.properties.iter();
        let has_no_other =
            self.is_open || others.all(|(key, _)| value_of(&self.properties, key).is_some());
        glob_matches(&self.domain, &name.domain) && has_required && has_no_other
    }
}

/// Splits at commas outside of quotes.
fn parts(list: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    list.split(move |c| {
        is_quoted ^= c == '"';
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

    fn series(&mut self, labels: &[(&str, Label<'_>)], value: f64) {
        let Some(bean) = self.bean.filter(|_| self.result.is_ok()) else {
            return;
        };
        let (mut name, mut attribute) = (bean.name.to_owned(), bean.attribute.to_owned());
        for (label, value) in labels {
            let value = match value {
                Label::Text(text) => quoted(text),
                Label::Number(number) => number.to_string(),
            };
            match *label {
                "quantile" => attribute = percentile(&value),
                label => name += &format!(",{label}={value}"),
            }
        }
        if self.queries.iter().any(|query| query.matches(&name)) {
            let line = json!({"bean": name, "attribute": attribute, "value": number(value)});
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

/// `0.999` is `999thPercentile`, and `0.5` is `50thPercentile`.
fn percentile(quantile: &str) -> String {
    let digits = quantile.trim_start_matches("0.");
    format!("{digits:0<2}thPercentile")
}

/// Kafka quotes values that contain characters not allowed in an object name.
fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-%. \t".contains(c);
    // A log directory's path has its quotes already: Prometheus shows them, too.
    let has_quotes = text.len() > 1 && text.starts_with('"') && text.ends_with('"');
    if has_quotes || text.chars().all(is_plain) {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '\n' => quoted += "\\n",
            '"' | '\\' | '*' | '?' => quoted.extend(['\\', c]),
            c => quoted.push(c),
        }
    }
    quoted + "\""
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
        assert_eq!(quoted("a-b.c"), "a-b.c");
        assert_eq!(quoted("/data"), "\"/data\"");
        assert_eq!(quoted("\"/data\""), "\"/data\"");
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
            ("Fetch", "0.5", 1.5),
            ("Fetch", "0.999", 8.0),
            ("Vote", "0.5", 1.0),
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
