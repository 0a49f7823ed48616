//! Parses `--add-config` and `--delete-config`.

use std::collections::BTreeMap;

use milena_cli::options::Options;
use milena_cli::output::err;
use milena_config::topic_policy;

use super::policy_patterns::{COMMA_HINT, enclosed, is_pattern, parse_file};

/// The configs to set, by key.
pub type Added = BTreeMap<String, String>;

/// The configs of `--add-config` or `--add-config-file`.
pub fn added(options: &Options) -> Result<Added, String> {
    let mut added = Added::new();
    if let Some(path) = options.value("add-config-file")? {
        // Config providers are not used: their placeholders are sent to the cluster as they are.
        let bytes = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
        let properties = parse_file(&bytes).map_err(|reason| format!("{path}: {reason}"))?;
        added = properties.as_map().clone();
    }
    if let Some(text) = options.value("add-config")? {
        match pairs(text) {
            Err(reason) if text.contains(topic_policy::PREFIX) => {
                return Err(format!("{reason}\n{COMMA_HINT}"));
            }
            parsed => added.extend(parsed?),
        }
    }
    for key in added.keys() {
        let legal = |c: char| c.is_ascii_alphanumeric() || "$._-".contains(c);
        if !key.chars().all(legal) {
            return Err(format!("Invalid character found for config key: {key}"));
        }
    }
    Ok(added)
}

/// The keys of `--delete-config`.
pub fn deleted(options: &Options) -> Vec<String> {
    let values = options.values("delete-config").into_iter();
    let keys = values.flat_map(|text| text.split(','));
    keys.map(str::trim)
        .filter(|key| !key.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Parses `k1=v1,k2=[v1,v2]`. Brackets group a list value and are removed.
pub fn pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut parts = split(text, ',');
    while parts.len() > 1 && parts.last().is_some_and(|part| part.is_empty()) {
        parts.pop();
    }
    let pair = |part: &&str| {
        match split(part, '=')[..] {
        [key, value] => Ok((key.trim().to_owned(), without_grouping(key.trim(), value))),
        _ => Err(
            "Invalid entity config: all configs to be added must be in the format \"key=val\" or  \"key=[val1,val2]\" to group values which contain commas.".to_owned(),
        ),
    }
    };
    parts.iter().map(pair).collect()
}

/// A pattern keeps the brackets of its character classes.
fn without_grouping(key: &str, value: &str) -> String {
    if !is_pattern(key) {
        return value.replace(['[', ']'], "").trim().to_owned();
    }
    let value = value.trim();
    let Some(inner) = enclosed(value) else {
        return value.to_owned();
    };
    err(format_args!(
        "The outer brackets of {value} only group the value, so {key} is {inner}\n"
    ));
    inner.trim().to_owned()
}

/// Splits a text at separators, except within brackets.
fn split(text: &str, separator: char) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    for (at, c) in text.char_indices().filter(|(_, c)| *c == separator) {
        let rest = &text[at + c.len_utf8()..];
        let inside = match (rest.find(']'), rest.find('[')) {
            (Some(close), Some(open)) => close < open,
            (Some(_), None) => true,
            (None, _) => false,
        };
        if !inside {
            parts.push(&text[start..at]);
            start = at + c.len_utf8();
        }
    }
    parts.push(&text[start..]);
    parts
}

/// The iterations and password of a SCRAM credential. An error does not repeat the text, since it may have a password.
pub fn credential(mechanism: &str, text: &str) -> Result<(i32, String), String> {
    let invalid = || {
        format!(
            "Invalid credential property {mechanism}: expected [iterations=NUMBER,password=TEXT]"
        )
    };
    let (iterations, rest) = match text.strip_prefix("iterations=") {
        Some(rest) => {
            let (count, rest) = rest.split_once(',').ok_or_else(invalid)?;
            (count.parse::<i32>().map_err(|_| invalid())?, rest)
        }
        None => (4096, text),
    };
    let password = rest.strip_prefix("password=").ok_or_else(invalid)?;
    if iterations < 4096 {
        return Err(format!(
            "Iterations {iterations} is less than the minimum 4096 required for {mechanism}"
        ));
    }
    Ok((iterations, password.to_owned()))
}

/// `Double.parseDouble`, for quotas.
pub fn quota(key: &str, text: &str) -> Result<f64, String> {
    let number = text.trim().trim_end_matches(['d', 'D', 'f', 'F']);
    let invalid = || format!("Cannot parse quota configuration value for {key}: {text}");
    number.parse().map_err(|_| invalid())
}
