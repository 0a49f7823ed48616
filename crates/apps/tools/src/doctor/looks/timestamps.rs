//! Records with timestamps of the future. Searches by time pass over what came after them, and Apache Kafka keeps their segments until that day.

use crate::doctor::cluster::Cluster;
use crate::doctor::report::{Report, counted, some};
use crate::say::timestamp;

const ABOUT: &str = "timestamps";
/// Clocks may differ a little.
const LENIENCE_MS: i64 = 3_600_000;

pub fn look(cluster: &Cluster, report: &mut Report) {
    let mut ahead = Vec::new();
    for (_, newest) in cluster.told(|told| told.newest.clone()) {
        match newest {
            Ok(newest) => ahead.extend(
                newest
                    .into_iter()
                    .filter(|(_, time)| *time > cluster.now_ms + LENIENCE_MS),
            ),
            Err(why) => report.unseen(ABOUT, why),
        }
    }
    ahead.sort_by_key(|(_, time)| -time);
    let Some((_, latest)) = ahead.first() else {
        return;
    };
    let has = if ahead.len() == 1 { "has" } else { "have" };
    let latest = timestamp(*latest);
    report.problem(
        ABOUT,
        format!(
            "{} ({}) {has} records from the future, up to {latest} UTC: searches by time go wrong, and retention.ms may keep them until then.",
            counted(ahead.len(), "partition", "partitions"),
            some(ahead.iter().map(|(at, _)| at))
        ),
        "Look for producers that send seconds or microseconds in place of milliseconds, or whose clock is wrong. message.timestamp.after.max.ms=3600000 refuses such records.",
    );
}
