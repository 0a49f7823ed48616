//! A node's directories to and fro between Milena and Apache Kafka. In each life one of the two starts on what the
//! other left, must show what the other showed (every record, every committed offset, topics and their configs), writes
//! more and ends, cleanly or killed; then `kafka-dump-log` reads every file.

mod dump;
mod life;

use super::java;
use super::place::{Place, Quorum};
use super::server::{End, Maker};
use super::tool_host::ToolHost;
use life::Story;

use End::{Clean, Killed};
use Maker::{Kafka, Milena};

/// Who formats is who lives first.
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

/// Milena between two lives of an older release. Its directory keeps the metadata version that it had.
const OF_OLDER_RELEASE: &[(Maker, End)] = &[(Kafka, Clean), (Milena, Killed), (Kafka, Clean)];

pub fn run() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for (quorum, lives) in STORIES {
        tell(&Place::new(*quorum)?, lives, &mut tools)?;
    }
    println!("  {} tools ran", tools.invocations);
    Ok(())
}

/// Before 3.7, directories had no ids.
pub fn run_older() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    for release in ["3.6.2", "3.7.2", "3.9.2"] {
        let place = Place::of_release(release, Quorum::StaticVoters)?;
        tell(&place, OF_OLDER_RELEASE, &mut tools)?;
    }
    Ok(())
}

fn tell(place: &Place, lives: &[(Maker, End)], tools: &mut ToolHost) -> Result<(), String> {
    let (quorum, release) = (place.quorum, place.release);
    let (first, _) = lives[0];
    println!("  {quorum:?}, formatted by {first:?}; Apache Kafka {release}");
    place.format(first)?;
    let mut story = Story::new(place, tools);
    for (maker, end) in lives {
        let told = story.live(*maker, *end);
        told.map_err(|why| {
            format!(
                "{quorum:?} beside {release}, life {} ({maker:?}): {why}",
                story.life
            )
        })?;
    }
    Ok(())
}
