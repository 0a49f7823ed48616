//! Exchanges a node's directories between Milena and Apache Kafka. In each run (a life), one implementation starts on
//! the directories that the other left and must return the same records, committed offsets, topics and configs. It then
//! writes more data and is stopped or killed, and `kafka-dump-log` reads every file.

mod dump;
mod life;

use super::java;
use super::place::{Place, Quorum};
use super::server::{End, Maker};
use super::tool_host::ToolHost;
use life::Story;

use End::{Clean, Killed};
use Maker::{Kafka, Milena};

/// The implementation that runs first formats the directories.
const STORIES: &[(Quorum, &[(Maker, End)])] = &[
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
const OF_OLDER_RELEASE: &[(Maker, End)] = &[(Kafka, Clean), (Milena, Killed), (Kafka, Clean)];

pub fn run() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for (quorum, lives) in STORIES {
        run_scenario(&Place::new(*quorum)?, lives, &mut tools)?;
    }
    println!("  {} tools ran", tools.invocations);
    Ok(())
}

/// Before 3.7, directories had no ids.
pub fn run_older() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for release in ["3.6.2", "3.7.2", "3.9.2"] {
        let place = Place::of_release(release, Quorum::StaticVoters)?;
        run_scenario(&place, OF_OLDER_RELEASE, &mut tools)?;
    }
    Ok(())
}

fn run_scenario(place: &Place, lives: &[(Maker, End)], tools: &mut ToolHost) -> Result<(), String> {
    let (quorum, release) = (place.quorum, place.release);
    let (first, _) = lives[0];
    println!("  {quorum:?}, formatted by {first:?}; Apache Kafka {release}");
    place.format(first)?;
    let mut story = Story::new(place, tools);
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
