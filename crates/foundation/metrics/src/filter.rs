//! Filters metric families by name.

use wildmatch::WildMatch;

use crate::{Family, Label, Sink};

/// Patterns of family names to include and exclude. `*` matches any text.
#[derive(Clone, Debug, Default)]
pub struct FamilyFilter {
    /// If empty, all families are included.
    pub only: Vec<String>,
    pub except: Vec<String>,
}

impl FamilyFilter {
    pub fn includes(&self, name: &str) -> bool {
        // Here, `?` stands for itself, and no name contains one.
        let matches = |mask: &String| !mask.contains('?') && glob_matches(mask, name);
        let is_in = |masks: &[String]| masks.iter().any(matches);
        (self.only.is_empty() || is_in(&self.only)) && !is_in(&self.except)
    }
}

/// `*` matches any text, and `?` any single character.
pub(crate) fn glob_matches(pattern: &str, text: &str) -> bool {
    // A scrape compares every MBean with every query, and compiling a pattern allocates.
    if !pattern.contains(['*', '?']) {
        return pattern == text;
    }
    WildMatch::new(pattern).matches(text)
}

/// Forwards the families that a [`FamilyFilter`] includes. The others need not be computed.
pub struct FilteredSink<'a> {
    pub filter: &'a FamilyFilter,
    pub sink: &'a mut dyn Sink,
}

impl Sink for FilteredSink<'_> {
    fn family(&mut self, family: &Family<'_>) -> bool {
        self.filter.includes(family.name) && self.sink.family(family)
    }

    fn bean_family(&mut self, family: &Family<'_>) -> bool {
        self.filter.includes(family.name) && self.sink.bean_family(family)
    }

    fn series(&mut self, labels: &[(&str, Label<'_>)], value: f64) {
        self.sink.series(labels, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_text() {
        let includes = |only: &[&str], except: &[&str], name: &str| {
            let all = |masks: &[&str]| masks.iter().map(|mask| (*mask).to_owned()).collect();
            let only = all(only);
            let except = all(except);
            FamilyFilter { only, except }.includes(name)
        };
        assert!(includes(&[], &[], "kafka_log_log_size"));
        assert!(includes(&["kafka_log_log_size"], &[], "kafka_log_log_size"));
        assert!(!includes(&["kafka_log_log"], &[], "kafka_log_log_size"));
        assert!(!includes(&[], &["kafka_log_log_*"], "kafka_log_log_size"));
        assert!(includes(&["*_log_*size"], &[], "kafka_log_log_size"));
        assert!(!includes(&["*_log_*size"], &[], "kafka_log_log_sizes"));
        assert!(!includes(&["kafka_*"], &["*_size"], "kafka_log_log_size"));
        assert!(!includes(&["ab*ba"], &[], "aba"), "nothing counts twice");
        assert!(includes(&[], &["a?a"], "aba"), "only a star is a wildcard");
    }
}
