//! Maps a certificate's subject to a principal name with `ssl.principal.mapping.rules`.

use milena_base::java;
use regex_lite::{Captures, Regex};

use crate::error::Error;

/// One mapping rule.
enum Rule {
    /// Uses the subject unchanged.
    Default,
    Rewrite {
        /// The rule's pattern, anchored at both ends.
        whole: Regex,
        replacement: String,
        case: Case,
    },
}

#[derive(Clone, Copy)]
enum Case {
    Unchanged,
    Lower,
    Upper,
}

/// The rules in order. The first one that matches and yields a name applies.
pub struct Mapping(Vec<Rule>);

impl Mapping {
    /// Parses a comma-separated list of `RULE:pattern/replacement/[LU]` and `DEFAULT`. An empty list means `DEFAULT`.
    pub fn parse(text: &str) -> Result<Mapping, Error> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) = parse_rule(rest)?;
            rules.push(rule);
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(Error::MissingComma(after.to_owned())),
            };
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(Mapping(rules))
    }

    /// Returns the principal name for a subject. If no rule matches, authentication fails.
    pub fn name(&self, subject: &str) -> Result<String, Error> {
        let name = self.0.iter().find_map(|rule| rule.apply(subject));
        name.ok_or_else(|| Error::NoMatchingRule(subject.to_owned()))
    }
}

impl Rule {
    fn apply(&self, subject: &str) -> Option<String> {
        let (whole, replacement, case) = match self {
            Rule::Default => return Some(subject.to_owned()),
            Rule::Rewrite {
                whole,
                replacement,
                case,
            } => (whole, replacement, case),
        };
        // Kafka 4.4.0 searches the subject a second time. That can find a shorter match or several, and the name then
        // contains parts of the subject that the rule does not select.
        let name = expand(replacement, &whole.captures(subject)?);
        // All subjects without the selected part would share the empty name.
        if name.is_empty() {
            return None;
        }
        Some(match case {
            Case::Unchanged => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        })
    }
}

fn parse_rule(text: &str) -> Result<(Rule, &str), Error> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let malformed = || Error::InvalidRule(text.to_owned());
    let rest = text.strip_prefix("RULE:").ok_or_else(malformed)?;
    let (pattern, rest) = split_at_slash(rest).ok_or_else(malformed)?;
    let (replacement, rest) = split_at_slash(rest).ok_or_else(malformed)?;
    let (case, rest) = match rest.as_bytes().first() {
        Some(b'L') => (Case::Lower, &rest[1..]),
        Some(b'U') => (Case::Upper, &rest[1..]),
        _ => (Case::Unchanged, rest),
    };
    let regex = |text: &str| {
        Regex::new(text).map_err(|error| Error::InvalidPattern {
            pattern: pattern.to_owned(),
            reason: error.to_string(),
        })
    };
    // The anchoring group would make a pattern such as `a)|(b` valid.
    regex(pattern)?;
    let rule = Rule::Rewrite {
        whole: regex(&format!("^(?:{pattern})$"))?,
        replacement: replacement.to_owned(),
        case,
    };
    Ok((rule, rest))
}

/// Splits at the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'/' if !escaped => return Some((&text[..at], &text[at + 1..])),
            b'\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    None
}

fn expand(replacement: &str, found: &Captures<'_>) -> String {
    let group = |group| found.get(group).map_or("", |part| part.as_str());
    java::replacement(replacement, found.len(), group)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_first_matching_rule_applies() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, \
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U,DEFAULT";
        let mapping = Mapping::parse(rules).expect("valid rules");
        for (subject, name) in [
            ("CN=kafka1,OU=ServiceUsers,O=Unknown,C=Unknown", "kafka1"),
            ("CN=Kafka1,OU=SME,O=mycp,L=Fulton,ST=MD,C=US", "kafka1@sme"),
            ("cn=kafka1,ou=x", "KAFKA1"),
            ("OU=x", "OU=x"),
        ] {
            assert_eq!(mapping.name(subject).as_deref(), Ok(name));
        }
        let strict = Mapping::parse(r"RULE:CN=(.)(.).*/\$$11\/$2/").expect("valid rules");
        assert_eq!(strict.name("CN=ab,O=c").as_deref(), Ok("$a1/b"));
        assert_eq!(strict.name("O=c"), Err(Error::NoMatchingRule("O=c".into())));
        assert_eq!(
            Mapping::parse("").unwrap().name("CN=a").as_deref(),
            Ok("CN=a")
        );
    }

    #[test]
    fn the_name_comes_from_the_match_of_the_whole_subject() {
        for (rule, subject, name) in [
            ("RULE:CN=(.*?),OU=(a|ab)/$1/", "CN=x,OU=ab", "x"),
            ("RULE:(.*)/user-$1/", "CN=x", "user-CN=x"),
            ("RULE:CN=(.*?)/<$1>/", "CN=x", "<x>"),
            ("RULE:CN=(.*),O=x/$1/,DEFAULT", "CN=,O=x", "CN=,O=x"),
        ] {
            let mapping = Mapping::parse(rule).expect("a valid rule");
            assert_eq!(mapping.name(subject).as_deref(), Ok(name));
        }
    }

    #[test]
    fn malformed_rules_are_rejected() {
        let error = |text| Mapping::parse(text).err();
        for text in ["RULE:a", "RULE:a/b", "default"] {
            assert_eq!(error(text), Some(Error::InvalidRule(text.into())));
        }
        for text in ["DEFAULT DEFAULT", "RULE:a/b/X"] {
            assert_matches!(error(text), Some(Error::MissingComma(_)), "{text}");
        }
        assert_matches!(error("RULE:(/b/"), Some(Error::InvalidPattern { .. }));
    }
}
