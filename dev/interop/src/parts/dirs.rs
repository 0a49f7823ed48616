//! Exchanges a node's directories between Milena and Apache Kafka. In each run (a life), one implementation starts on
//! the directories that the other left and must return the same records, committed offsets, topics and configs. It then
//! writes more data and is stopped or killed, and `kafka-dump-log` reads every file.

mod dump;
mod life;

use super::java;
use super::place::{NodeDir, Quorum};
use super::server::{End, Vendor};
use super::tool_host::ToolHost;
use life::Scenario;

use End::{Clean, Killed};
use Vendor::{Kafka, Milena};

/// The implementation that runs first formats the directories.
const SCENARIOS: &[(Quorum, &[(Vendor, End)])] = &[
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
        &[(Kafka, Clean), (Milena, Killed), (Kafka, Clean)],
    ),
    (
        Quorum::Standalone,
        &[(Kafka, Killed), (Milena, Clean), (Kafka, Clean)],
    ),
];

/// Milena runs between two runs of an older release. The directory keeps its metadata version.
const OLDER_RELEASE_RUNS: &[(Vendor, End)] = &[(Kafka, Clean), (Milena, Killed), (Kafka, Clean)];

pub fn run() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for (quorum, lives) in SCENARIOS {
        run_scenario(&NodeDir::new(*quorum)?, lives, &mut tools)?;
    }
    println!("  {} tools ran", tools.invocations);
    Ok(())
}

/// Before 3.7, directories had no ids.
pub fn run_older() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for release in ["3.6.2", "3.7.2", "3.9.2"] {
        let place = NodeDir::of_release(release, Quorum::StaticVoters)?;
        run_scenario(&place, OLDER_RELEASE_RUNS, &mut tools)?;
    }
    Ok(())
}

fn run_scenario(place: &NodeDir, lives: &[(Vendor, End)], tools: &mut ToolHost) -> Result<(), String> {
    let (quorum, release) = (place.quorum, place.release);
    let (first, _) = lives[0];
    println!("  {quorum:?}, formatted by {first:?}; Apache Kafka {release}");
    place.format(first)?;
    let mut story = Scenario::new(place, tools);
    for (maker, end) in lives {
        let result = story.live(*maker, *end);
        result.map_err(|reason| {
            format!(
                "{quorum:?} beside {release}, life {} ({maker:?}): {reason}",
                story.life
            )
        })?;
    }
    Ok(())
}
