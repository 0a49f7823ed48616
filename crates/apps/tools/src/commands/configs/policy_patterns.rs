//! Reads the patterns of the topic policy. Kafka's syntax removes brackets from `--add-config` and backslashes from
//! `--add-config-file`, which would turn one regular expression into another.

use milena_config::{Properties, topic_policy};

pub const COMMA_HINT: &str =
    "Set a pattern that has a comma with --add-config-file. A list of topics is written as a|b.";

pub fn is_pattern(key: &str) -> bool {
    key.starts_with(topic_policy::PREFIX) && key.ends_with(".pattern")
}

/// The text between the brackets, if one pair encloses the whole value, as in Kafka's syntax for commas.
pub fn enclosed(value: &str) -> Option<&str> {
    let inner = value.strip_circumfix('[', ']')?;
    let depth = inner
        .chars()
        .try_fold(0usize, |depth, letter| match letter {
            '[' => Some(depth + 1),
            ']' => depth.checked_sub(1),
            _ => Some(depth),
        });
    (depth == Some(0)).then_some(inner)
}

/// Parses a properties file, and fails if a pattern would lose a backslash.
pub fn parse_file(bytes: &[u8]) -> Result<Properties, String> {
    let properties = Properties::parse(bytes).map_err(|error| error.to_string())?;
    let literal =
        Properties::parse(&escape_stray_backslashes(bytes)).map_err(|error| error.to_string())?;
    for (key, value) in properties
        .as_map()
        .iter()
        .filter(|(key, _)| is_pattern(key))
    {
        if let Some(written) = literal.as_map().get(key).filter(|it| *it != value) {
            return Err(format!(
                "{key} would be read as {value}, because a properties file needs two backslashes for one. Write {}",
                written.replace('\\', r"\\")
            ));
        }
    }
    Ok(properties)
}

/// Doubles each backslash that the file format does not need.
fn escape_stray_backslashes(bytes: &[u8]) -> Vec<u8> {
    let mut doubled = Vec::with_capacity(bytes.len());
    let mut is_escaped = false;
    for byte in bytes {
        if is_escaped && byte.is_ascii_graphic() && !br"\u:=#!".contains(byte) {
            doubled.push(b'\\');
        }
        doubled.push(*byte);
        is_escaped = !is_escaped && *byte == b'\\';
    }
    doubled
}
