//! `sasl.kerberos.principal.to.local.rules`: maps a Kerberos principal to a Kafka user name.

use milena_base::java;
use regex_lite::{Captures, Regex};

use super::KerberosError;
use crate::SaslConfigError;

pub const KEY: &str = "sasl.kerberos.principal.to.local.rules";
const RULE: &str =
    r"^(?:(DEFAULT)|RULE:\[(\d+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?)/?([LU])?$";

/// Why a Kerberos principal has no short name.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum NameError {
    #[error("the principal {0:?} is not of the form user@REALM or service/host@REALM")]
    Malformed(String),
    #[error("{KEY}: {rule} maps {principal} to {name:?}, which is not a short name")]
    NotShort {
        rule: String,
        principal: String,
        name: String,
    },
    #[error("no rule of {KEY} matches the principal {0}")]
    NoRule(String),
}

/// `service/host@REALM` or `user@REALM`.
struct Name<'a> {
    /// The realm, followed by the components before it. Rules refer to them as `$0`, `$1` and `$2`.
    parts: Vec<&'a str>,
}

impl<'a> Name<'a> {
    fn parse(text: &'a str) -> Option<Name<'a>> {
        let (before, realm) = text.split_once('@')?;
        let parts = std::iter::once(realm).chain(before.split('/'));
        let parts: Vec<&str> = parts.collect();
        let is_name = parts.len() <= 3 && !realm.contains(['/', '@']);
        is_name.then_some(Name { parts })
    }
}

struct Rule {
    kind: Kind,
    case: Case,
    /// The rule as it was written, for error messages.
    text: String,
}

enum Kind {
    /// Maps a principal of this realm to its first component.
    Default(String),
    Rewrite {
        /// The number of components before the realm.
        parts: usize,
        format: String,
        pattern: Option<Regex>,
        change: Option<Change>,
    },
}

struct Change {
    from: Regex,
    to: String,
    is_global: bool,
}

#[derive(Clone, Copy)]
enum Case {
    Unchanged,
    Lower,
    Upper,
}

/// The mapping rules. The first one that matches applies.
pub struct ShortNames(Vec<Rule>);

impl ShortNames {
    /// Without a `default_realm`, the rule `DEFAULT` matches no principal.
    pub fn parse(
        rules: &[String],
        default_realm: Result<String, KerberosError>,
    ) -> Result<ShortNames, SaslConfigError> {
        let is_default = |rule: &String| rule.starts_with("DEFAULT");
        let default_realm = if rules.iter().all(is_default) {
            default_realm?
        } else {
            default_realm.unwrap_or_default()
        };
        let rules = rules.iter().map(|rule| Rule::parse(rule, &default_realm));
        rules.collect::<Result<_, _>>().map(ShortNames)
    }

    pub fn map(&self, principal: &str) -> Result<String, NameError> {
        let Some(name) = Name::parse(principal) else {
            // A name without a realm is already short.
            let is_short = !principal.contains(['/', '@']);
            let malformed = || NameError::Malformed(principal.to_owned());
            return is_short.then(|| principal.to_owned()).ok_or_else(malformed);
        };
        for rule in &self.0 {
            let Some(short) = rule.apply(&name) else {
                continue;
            };
            if short.is_empty() || short.contains(['/', '@']) {
                return Err(NameError::NotShort {
                    rule: rule.text.clone(),
                    principal: principal.to_owned(),
                    name: short,
                });
            }
            return Ok(match rule.case {
                Case::Unchanged => short,
                Case::Lower => short.to_lowercase(),
                Case::Upper => short.to_uppercase(),
            });
        }
        Err(NameError::NoRule(principal.to_owned()))
    }
}

impl Rule {
    fn parse(text: &str, default_realm: &str) -> Result<Rule, SaslConfigError> {
        let text = text.trim();
        let syntax = Regex::new(RULE).expect("it is one");
        let malformed = || {
            SaslConfigError::invalid(
                KEY,
                text,
                "is neither DEFAULT nor RULE:[n:format](pattern)s/from/to/g",
            )
        };
        let found = syntax.captures(text).ok_or_else(malformed)?;
        let part = |group: usize| found.get(group).map(|part| part.as_str());
        let regex = |pattern: &str| {
            let invalid = |error| {
                SaslConfigError::invalid(
                    KEY,
                    text,
                    format!("has an unsupported pattern {pattern:?}: {error}"),
                )
            };
            Regex::new(pattern).map_err(invalid)
        };
        let kind = match part(1) {
            Some(_) => Kind::Default(default_realm.to_owned()),
            None => Kind::Rewrite {
                parts: part(2).and_then(|n| n.parse().ok()).ok_or_else(malformed)?,
                format: part(3).unwrap_or_default().to_owned(),
                pattern: part(4)
                    .map(|pattern| regex(&format!("^(?:{pattern})$")))
                    .transpose()?,
                change: match part(5) {
                    None => None,
                    Some(from) => Some(Change {
                        from: regex(from)?,
                        to: part(6).unwrap_or_default().to_owned(),
                        is_global: part(7).is_some(),
                    }),
                },
            },
        };
        let case = match part(8) {
            Some("L") => Case::Lower,
            Some("U") => Case::Upper,
            _ => Case::Unchanged,
        };
        let text = text.to_owned();
        Ok(Rule { kind, case, text })
    }

    fn apply(&self, name: &Name<'_>) -> Option<String> {
        let (parts, format, pattern, change) = match &self.kind {
            Kind::Default(realm) => {
                return (name.parts[0] == realm).then(|| name.parts[1].to_owned());
            }
            Kind::Rewrite {
                parts,
                format,
                pattern,
                change,
            } => (*parts, format, pattern, change),
        };
        if name.parts.len() != parts + 1 {
            return None;
        }
        let base = fill(format, &name.parts);
        if pattern
            .as_ref()
            .is_some_and(|pattern| !pattern.is_match(&base))
        {
            return None;
        }
        let Some(change) = change else {
            return Some(base);
        };
        let expand = |found: &Captures<'_>| {
            let group = |group| found.get(group).map_or("", |part| part.as_str());
            java::replacement(&change.to, found.len(), group)
        };
        let count = if change.is_global { 0 } else { 1 };
        Some(change.from.replacen(&base, count, expand).into_owned())
    }
}

/// Replaces `$0`, `$1` and `$2` with the components of a principal.
fn fill(format: &str, parts: &[&str]) -> String {
    let mut pieces = format.split('$');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let digits = piece.bytes().take_while(u8::is_ascii_digit).count();
        let (number, rest) = piece.split_at(digits);
        let part = number
            .parse()
            .ok()
            .and_then(|number: usize| parts.get(number));
        text.extend([part.copied().unwrap_or_default(), rest]);
    }
    text
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn names(rules: &str) -> Result<ShortNames, SaslConfigError> {
        let rules: Vec<String> = rules.split(',').map(str::to_owned).collect();
        ShortNames::parse(&rules, Ok("EXAMPLE.COM".into()))
    }

    #[test]
    fn the_first_rule_that_fits_shortens_a_principal() {
        let rules = "RULE:[1:$1@$0](.*@TEST\\.COM)s/@.*//,RULE:[2:$1](app)s/a(p+)/$1-x/,\
                     RULE:[1:$1](o.*)s/o/0/g/U,RULE:[2:$2@$0](.*@OTHER\\.COM)s/@.*///L,DEFAULT";
        let names = names(rules).expect("good");
        for (principal, short) in [
            ("bob@TEST.COM", Some("bob")),
            ("app/h@EXAMPLE.COM", Some("pp-x")),
            ("otto@EXAMPLE.COM", Some("0TT0")),
            ("kafka/K1@OTHER.COM", Some("k1")),
            ("kafka/k1@EXAMPLE.COM", Some("kafka")),
            ("alice@EXAMPLE.COM", Some("alice")),
            ("alice", Some("alice")),
            ("alice@FOREIGN.COM", None),
            ("a/b/c@EXAMPLE.COM", None),
            ("a/b", None),
        ] {
            assert_eq!(names.map(principal).ok().as_deref(), short, "{principal}");
        }
    }

    #[test]
    fn a_rule_has_to_make_a_short_name() {
        let names = names("RULE:[2:$1/$2]").expect("good");
        let error = names.map("kafka/k1@EXAMPLE.COM");
        assert_matches!(error, Err(NameError::NotShort { name, .. }) if name == "kafka/k1");
        for rule in [
            "default",
            "RULE:[a:$1]",
            "RULE:[1:$1](a",
            "DEFAULT DEFAULT",
            "RULE:[1:$1](*)",
        ] {
            assert!(super::tests::names(rule).is_err(), "{rule}");
        }
    }
}
