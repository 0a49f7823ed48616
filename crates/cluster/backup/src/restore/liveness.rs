//! Detects that the cluster to be restored is still running.
//!
//! The original and the restored cluster would share their remote segments, and each one's retention would delete the
//! other's. They may be unable to reach each other, so the check uses the bucket: running brokers overwrite a heartbeat
//! object every few seconds, and a restore reads it twice. It looks for a change, because the clocks may differ.

use std::time::Duration;

use milena_base::Timestamp;
use milena_tiered::RemoteStorage;

use super::{Backup, reject};
use crate::Error;
use crate::blobs::Heartbeat;

/// An older heartbeat needs no second look. This allows for clocks that differ.
const RECENT_MS: i64 = 3_600_000;
/// An upload may follow the last heartbeat by this much, because of its period and of clocks that differ.
const UNOBSERVED_MS: i64 = 120_000;
/// Added to two periods, for a slow store.
const MARGIN: Duration = Duration::from_secs(2);

/// Waits for two periods after a recent heartbeat, and returns a generation that has written another.
pub(super) async fn find_running<'a>(
    storage: &RemoteStorage,
    backups: &'a [Backup],
) -> Result<Option<&'a Backup>, Error> {
    let now = storage.runtime().now().wall;
    let waits = backups
        .iter()
        .map(|backup| observation_time(&backup.heartbeats, now));
    let longest = waits.max().unwrap_or_default();
    storage.runtime().sleep(longest).await;
    for backup in backups {
        if Heartbeat::all(storage, &backup.layout).await? != backup.heartbeats {
            return Ok(Some(backup));
        }
    }
    Ok(None)
}

/// Generations share their remote segments, so none of them may be running.
pub async fn require_stopped(storage: &RemoteStorage, backups: &[Backup]) -> Result<(), Error> {
    match find_running(storage, backups).await? {
        None => Ok(()),
        Some(backup) => reject(format!(
            "cluster {} is still writing to this bucket, in generation {}: stop it, or make a copy with --read-only",
            backup.cluster_id, backup.generation.id
        )),
    }
}

fn observation_time(heartbeats: &[Option<Heartbeat>], now: Timestamp) -> Duration {
    let period = |heartbeat: &Option<Heartbeat>| match heartbeat {
        Some(heartbeat) => {
            (now.0.saturating_sub(heartbeat.time.0) < RECENT_MS).then_some(heartbeat.period)
        }
        None => Some(Heartbeat::PERIOD_MAX),
    };
    let longest = heartbeats.iter().filter_map(period).max();
    longest.map_or(Duration::ZERO, |period| 2 * period + MARGIN)
}

/// Heartbeats stop when backups are disabled. A later upload shows that the cluster continued without them.
pub(super) fn ran_unobserved(
    last_heartbeat: Option<Timestamp>,
    last_upload: Option<Timestamp>,
) -> bool {
    last_upload.is_some_and(|upload| {
        last_heartbeat.is_none_or(|time| upload.0.saturating_sub(time.0) > UNOBSERVED_MS)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_or_damaged_heartbeat_is_checked_again() {
        let heartbeat = Some(Heartbeat {
            time: Timestamp(0),
            period: Duration::from_secs(1),
        });
        assert_eq!(
            observation_time(&[heartbeat], Timestamp(5)),
            Duration::from_secs(4)
        );
        assert_eq!(
            observation_time(&[heartbeat], Timestamp(RECENT_MS)),
            Duration::ZERO
        );
        assert_eq!(
            observation_time(&[heartbeat, None], Timestamp(RECENT_MS)),
            Duration::from_secs(22)
        );
    }

    #[test]
    fn an_upload_long_after_the_last_heartbeat_is_noticed() {
        let at = |ms| Some(Timestamp(ms));
        assert!(ran_unobserved(at(0), at(UNOBSERVED_MS + 1)) && ran_unobserved(None, at(0)));
        assert!(!ran_unobserved(at(0), at(10_000)) && !ran_unobserved(at(0), None));
    }
}
