//! Applies a file to every MBean that a node can have, to find the rules that match nothing.

use std::collections::{BTreeMap, BTreeSet};

use milena_metrics::{BeanQuery, BeanValue};

use crate::attribute::Attribute;
use crate::catalog::known_attributes;
use crate::config::Config;
use crate::names::Version;
use crate::rules::{Rules, Texts};

/// Limits the combinations of values in an MBean's name.
const WORDS_PER_KEY_MAX: usize = 40;
/// The only attribute that is not a number.
const TEXT_ATTRIBUTE: &str = "current-state";
/// The metrics that do not come from rules.
const OTHER_METRICS: [&str; 5] = [
    "jmx_",
    "process_",
    "jvm_threads_current",
    "jvm_memory_used_bytes",
    "jvm_memory_bytes_used",
];

/// Why a rule gives no metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mismatch {
    NoMBean,
    /// The file's lists of MBeans and attributes exclude all that it matches.
    Excluded,
    /// Earlier rules take all that it matches.
    Shadowed,
}

#[derive(Debug, PartialEq, Eq)]
pub struct UnusedRule {
    /// The position in the file, from 1.
    pub number: usize,
    pub pattern: String,
    pub mismatch: Mismatch,
}

pub struct Coverage {
    pub rule_count: usize,
    pub unused: Vec<UnusedRule>,
    /// The names of the metrics, as version 1 of the exporter groups them.
    base_names: BTreeSet<String>,
}

impl Coverage {
    pub fn of(config: &Config) -> Coverage {
        let rules = &config.rules;
        let mut mismatches: BTreeMap<_, _> = rules
            .rules
            .iter()
            .map(|it| (it.number, Mismatch::NoMBean))
            .collect();
        let mut base_names = BTreeSet::new();
        for_each_attribute(rules, |attribute| {
            let outcome = rules.apply(attribute);
            base_names.extend(
                outcome
                    .output
                    .map(|it| Version::V1.base_name(&it.name).to_owned()),
            );
            outcome.rule.and_then(|number| mismatches.remove(&number));
            let reason = outcome
                .rule
                .map_or(Mismatch::Excluded, |_| Mismatch::Shadowed);
            let mut texts = Texts::new(attribute);
            for rule in &rules.rules {
                if let Some(mismatch) = mismatches.get_mut(&rule.number).filter(|it| **it < reason)
                {
                    let text = texts.seen_by(rule);
                    if rule.pattern.may_match(text) && rule.pattern.find(text).is_some() {
                        *mismatch = reason;
                    }
                }
            }
        });
        let unused = rules.rules.iter().filter_map(|rule| {
            Some(UnusedRule {
                number: rule.number,
                pattern: rule.pattern.source.clone(),
                mismatch: *mismatches.get(&rule.number)?,
            })
        });
        Coverage {
            rule_count: rules.rules.len(),
            unused: unused.collect(),
            base_names,
        }
    }

    /// Whether a node can serve the metric that the Java agent has served under this name.
    pub fn has_metric(&self, name: &str) -> bool {
        self.base_names.contains(Version::V1.base_name(name))
            || OTHER_METRICS.iter().any(|it| name.starts_with(it))
    }
}

/// A rule can name a topic, a request or a value. The words that the file has in such places are therefore tried too.
fn for_each_attribute(rules: &Rules, mut visit: impl FnMut(Attribute<'_>)) {
    let mut sources: Vec<String> = rules
        .rules
        .iter()
        .map(|it| it.pattern.source.clone())
        .collect();
    let queries = rules.selection.included.iter().flatten();
    sources.extend(
        queries
            .flat_map(BeanQuery::properties)
            .map(|(key, value)| format!("{key}={value}")),
    );
    let words = |prefix: &str, example: &str| words_after(&sources, prefix, example);
    let values = words(": ", "0");
    let numbers = values
        .iter()
        .filter_map(|it| it.parse().ok())
        .map(BeanValue::Number);
    let numbers: Vec<BeanValue<'_>> = numbers.collect();
    let states = words(": ", "leader");
    let states: Vec<BeanValue<'_>> = states.iter().map(|it| BeanValue::Text(it)).collect();
    for (bean, name) in known_attributes(&|key, example| words(&format!("{key}="), example)) {
        let bean = &BeanQuery::parse(&bean).expect("words are valid in a name");
        for &value in if name == TEXT_ATTRIBUTE {
            &states
        } else {
            &numbers
        } {
            visit(Attribute { bean, name, value });
        }
    }
}

/// `example`, and the words between `prefix` and the end of that property in any of `sources`.
fn words_after(sources: &[String], prefix: &str, example: &str) -> Vec<String> {
    let mut words = BTreeSet::new();
    for rest in sources.iter().flat_map(|it| it.split(prefix).skip(1)) {
        let value = rest.split([',', '>']).next().unwrap_or_default();
        let value = value
            .replace(r"\d", "0")
            .replace(r"\w", "a")
            .replace(".*", "")
            .replace(".+", "a");
        let value = value.replace('\\', "");
        let found = value.split(|c: char| !c.is_ascii_alphanumeric() && !"_.-".contains(c));
        words.extend(found.filter(|word| !word.is_empty()).map(str::to_owned));
    }
    let words = words.into_iter().take(WORDS_PER_KEY_MAX);
    words.chain([example.to_owned()]).collect()
}
