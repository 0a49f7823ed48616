//! `cargo xtask kafka-diff`: compares a release of Apache Kafka with Milena's messages, configuration keys, error codes
//! and feature levels.
//!
//! `dev/interop/java/ReleaseFacts.java` prints the release's tables in Milena's notation, so both are compared as text.

mod diff;
mod messages;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use crate::parts::java::{self, KAFKA};
use crate::parts::server::milena;
use crate::parts::tls::run_program;

/// The rows of each table, by its name. Each message file is a table.
type Tables = BTreeMap<String, Vec<String>>;

const EARLIER_RELEASE: &str = "4.3.1";
/// One row of each kind that [`EARLIER_RELEASE`] lacks, and one that only it has.
const EARLIER_DIFFERENCES: &[&str] = &[
    "- UnregisterControllerRequest = request | key 94",
    "+ ApiVersionsRequest = request | key 18 | versions 0-4",
    "- errors.deadletterqueue.topic.name: STRING",
    "- 134 ",
    "- 33: 4.4-IV2 | changes records",
    "- 2: bootstrap 4.4-IV0",
];

pub fn run(arguments: &[String]) -> Result<(), String> {
    let release = match arguments {
        [] => KAFKA,
        [release] if release.starts_with(|first: char| first.is_ascii_digit()) => release,
        _ => {
            return Err(format!(
                "it takes one release of Apache Kafka, such as {KAFKA}"
            ));
        }
    };
    let text = differences(release)?;
    if text.is_empty() {
        return Ok(());
    }
    print!("{text}");
    Err(format!(
        "Only Milena has the lines with -, and only Apache Kafka {release} has those with +."
    ))
}

/// The interop part. The earlier release shows that the comparison can find differences.
pub fn run_part() -> Result<(), String> {
    run(&[])?;

    let text = differences(EARLIER_RELEASE)?;
    for expected in EARLIER_DIFFERENCES {
        if !text.lines().any(|line| line.starts_with(expected)) {
            return Err(format!(
                "the differences from {EARLIER_RELEASE} lack {expected:?}:\n{text}"
            ));
        }
    }

    let mut tool = Command::new(milena()?);
    tool.args(["kafka-topics", "--version"]);
    let version = run_program(tool, "")?;
    if !version.contains(&format!("(Kafka {KAFKA})")) {
        return Err(format!("--version does not name Kafka {KAFKA}: {version}"));
    }
    Ok(())
}

fn differences(release: &str) -> Result<String, String> {
    let mut milena = tables::all()?;
    let mut kafka = tables_of(release)?;
    let names: BTreeSet<String> = milena.keys().chain(kafka.keys()).cloned().collect();
    let mut text = String::new();
    for name in names {
        let old = milena.remove(&name).unwrap_or_default();
        let new = kafka.remove(&name).unwrap_or_default();
        if old != new {
            text += &format!("== {name}\n{}\n", diff::render(&old, &new));
        }
    }
    Ok(text)
}

fn tables_of(release: &str) -> Result<Tables, String> {
    let mut tables = Tables::new();
    for line in run_program(java::command("ReleaseFacts", release)?, "")?.lines() {
        let (name, row) = line
            .split_once('\t')
            .ok_or_else(|| format!("ReleaseFacts printed {line:?}"))?;
        tables.entry(name.into()).or_default().push(row.into());
    }
    Ok(tables)
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}
