//! Reset plans as CSV: `topic,partition,offset` for a single group, `group,topic,partition,offset` for several.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_protocol::Str;

use super::Plan;

/// Longer values are quoted, as in Kafka.
const UNQUOTED_CHARS_MAX: usize = 24;

/// The CSV of plans. The group is left out if there is only one.
pub fn text(plans: &BTreeMap<String, Plan>, single: bool) -> String {
    let mut text = String::new();
    for (group, plan) in plans {
        for ((topic, partition), offset) in plan {
            if !single {
                let _ = write!(text, "{},", quoted(group));
            }
            let _ = writeln!(text, "{},{partition},{offset}", quoted(topic));
        }
    }
    text
}

fn quoted(value: &str) -> String {
    let needs_quotes =
        value.chars().count() > UNQUOTED_CHARS_MAX || value.contains([',', '"', '\n', '\r']);
    if needs_quotes {
        format!("\"{}\"", value.replace('"', "\"\""))
    } else {
        value.to_string()
    }
}

/// Parses plans by group. Lines with three values belong to `single`.
pub fn parse(text: &str, single: Option<&str>) -> Result<BTreeMap<String, Plan>, String> {
    let mut plans: BTreeMap<String, Plan> = BTreeMap::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let invalid = || {
            let columns = match single {
                Some(_) => "topic,partition,offset or group,topic,partition,offset",
                None => "group,topic,partition,offset",
            };
            format!("The line {line:?} is not of the form {columns}")
        };
        let values = values(line).ok_or_else(invalid)?;
        let (group, rest) = match (&values[..], single) {
            ([group, rest @ ..], _) if values.len() == 4 => (group.as_str(), rest),
            (rest, Some(group)) if values.len() == 3 => (group, rest),
            _ => return Err(invalid()),
        };
        let partition: i32 = rest[1].trim().parse().map_err(|_| invalid())?;
        let offset: i64 = rest[2].trim().parse().map_err(|_| invalid())?;
        let plan = plans.entry(group.to_string()).or_default();
        plan.insert((Str::copy(&rest[0]), partition), offset);
    }
    Ok(plans)
}

/// The values of a line; `None` if a quote is not closed.
fn values(line: &str) -> Option<Vec<String>> {
    let mut values = Vec::new();
    let mut value = String::new();
    let mut in_quotes = false;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if in_quotes && chars.next_if_eq(&'"').is_some() => value.push('"'),
            '"' => in_quotes = !in_quotes,
            ',' if !in_quotes => values.push(std::mem::take(&mut value)),
            c => value.push(c),
        }
    }
    values.push(value);
    (!in_quotes).then_some(values)
}
