//! Exchanges a node's directories between Milena and Apache Kafka. In each run (a life), one implementation starts on
//! the directories that the other left and must return the same records, committed offsets, topics and configs. It then
//! writes more data and is stopped or killed, and `kafka-dump-log` reads every file.

mod dump;
mod scenario;

use super::form::Form;
use super::java;
use super::node_dir::{NodeDir, Quorum};
use super::server::{End, Vendor};
use super::tool_host::ToolHost;
use scenario::Scenario;

use End::{Clean, Killed};
use Vendor::{Kafka, Milena};

/// The implementation that runs first formats the directories.
const SCENARIOS: &[(Quorum, &[(Vendor, End)])] = &[
    (
        Quorum::Standalone,
        &[
            (Milena, Killed),
            (Milena, Clean),
            (Kafka, Killed),
            (Milena, Clean),
        ],
    ),
    (
        Quorum::StaticVoters,
        &[
            (Milena, Clean),
            (Milena, Killed),
            (Kafka, Clean),
            (Milena, Clean),
        ],
    ),
    (
        Quorum::StaticVoters,
        &[(Kafka, Clean), (Milena, Killed), (Kafka, Clean)],
    ),
    (
        Quorum::Standalone,
        &[(Kafka, Killed), (Milena, Clean), (Kafka, Clean)],
    ),
];

/// Milena runs between two runs of an older release. The directory keeps its metadata version.
const OLDER_RELEASE_RUNS: &[(Vendor, End)] = &[(Kafka, Clean), (Milena, Killed), (Kafka, Clean)];

pub fn run(form: Form) -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for (quorum, runs) in form.select(SCENARIOS, 1) {
        run_scenario(&NodeDir::new(*quorum)?, runs, &mut tools)?;
    }
    println!("  {} tools ran", tools.invocations);
    Ok(())
}

/// Before 3.7, directories had no ids.
pub fn run_older() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for release in ["3.6.2", "3.7.2", "3.9.2"] {
        let node_dir = NodeDir::of_release(release, Quorum::StaticVoters)?;
        run_scenario(&node_dir, OLDER_RELEASE_RUNS, &mut tools)?;
    }
    Ok(())
}

fn run_scenario(
    node_dir: &NodeDir,
    runs: &[(Vendor, End)],
    tools: &mut ToolHost,
) -> Result<(), String> {
    let (quorum, release) = (node_dir.quorum, node_dir.release);
    let (first, _) = runs[0];
    println!("  {quorum:?}, formatted by {first:?}; Apache Kafka {release}");
    node_dir.format(first)?;
    let mut scenario = Scenario::new(node_dir, tools);
    for (vendor, end) in runs {
        let result = scenario.run(*vendor, *end);
        result.map_err(|reason| {
            format!(
                "{quorum:?} beside {release}, life {} ({vendor:?}): {reason}",
                scenario.run_number
            )
        })?;
    }
    Ok(())
}
