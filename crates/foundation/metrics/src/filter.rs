//! Filters metric families by name.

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
        let is_in = |masks: &[String]| masks.iter().any(|mask| glob_matches(mask, name));
        (self.only.is_empty() || is_in(&self.only)) && !is_in(&self.except)
    }
}

fn glob_matches(mask: &str, name: &str) -> bool {
    let Some((head, rest)) = mask.split_once('*') else {
        return mask == name;
    };
    let Some(name) = name.strip_prefix(head) else {
        return false;
    };
    let mut pieces: Vec<&str> = rest.split('*').collect();
    let tail = pieces.pop().unwrap_or_default();
    let mut remaining = name;
    for piece in pieces {
        let Some(at) = remaining.find(piece) else {
            return false;
        };
        remaining = &remaining[at + piece.len()..];
    }
    remaining.ends_with(tail)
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
            let (only, except) = (all(only), all(except));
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
    }
}
