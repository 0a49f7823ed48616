//! Regular expressions for names: `--topic` and `--include`.

use regex_lite::Regex;

/// A regular expression that must match the whole name. As in Kafka's `TopicFilter`, commas separate alternatives, and
/// spaces and surrounding quotes are removed. Java-only syntax (look-around, backreferences) is rejected.
#[derive(Clone, Debug)]
pub struct NameFilter(Regex);

impl NameFilter {
    pub fn new(text: &str) -> Result<NameFilter, String> {
        let text = text.trim().replace(',', "|").replace(' ', "");
        let text = text.trim_matches(['"', '\'']);
        match Regex::new(&format!("^(?:{text})$")) {
            Ok(regex) => Ok(NameFilter(regex)),
            Err(error) => Err(format!("{text} is an invalid regex: {error}")),
        }
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

/// Whether this is one of Kafka's internal topics.
pub fn is_internal(topic: &str) -> bool {
    matches!(
        topic,
        "__consumer_offsets" | "__transaction_state" | "__share_group_state"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_a_whole() {
        let matches = |pattern: &str, name: &str| NameFilter::new(pattern).unwrap().matches(name);
        assert!(
            matches("al.*|delta", "alpha") && matches("a, delta", "delta") && matches("'a'", "a")
        );
        assert!(!matches("al", "alpha") && !matches("a|b", "ab"));
        assert!(
            NameFilter::new("foo[")
                .unwrap_err()
                .starts_with("foo[ is an invalid regex")
        );
    }
}
