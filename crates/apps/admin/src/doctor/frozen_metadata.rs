//! Brokers that serve clients, but no longer follow the metadata log. Their heartbeats keep them unfenced, so only the
//! quorum's list of observers shows the fault. `quorum.rs` covers the brokers that are voters.

use super::Report;
use super::quorum::age_ms;
use crate::Snapshot;
use crate::snapshot::{Broker, Quorum};

const CHECK: &str = "quorum";
/// The time after which the broker logs a warning too.
const BEHIND_MS_MAX: i64 = 15_000;

pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    // `quorum.rs` reports why the quorum is unknown.
    let Ok(quorum) = &snapshot.quorum else {
        return;
    };
    for broker in snapshot.brokers.values() {
        let Some(evidence) = evidence(quorum, broker) else {
            continue;
        };
        report.problem(
            CHECK,
            format!(
                "Broker {} serves clients with outdated metadata: {evidence}. It misses new topics and leaders, and \
                 writes that it accepts with acks=1 can be lost.",
                broker.id
            ),
            "Check its log, its connections to the controllers, and the disk of its metadata log. If it does not catch \
             up, list all controllers in its controller.quorum.bootstrap.servers, and restart it.",
        );
    }
}

fn evidence(quorum: &Quorum, broker: &Broker) -> Option<String> {
    // The leader drops an observer five minutes after its last fetch.
    if quorum.lacks_observer(broker) {
        return Some("it has not caught up with the quorum's leader".to_owned());
    }
    let observer = quorum.observer(broker.id)?;
    let lag = quorum
        .high_watermark
        .saturating_sub(observer.log_end_offset);
    let behind_ms = age_ms(quorum, observer.last_caught_up_timestamp);
    let is_frozen = quorum.expects_observer(broker) && lag > 0 && behind_ms > BEHIND_MS_MAX;
    is_frozen.then(|| {
        format!(
            "its lag in the metadata log is {lag} ({} s)",
            behind_ms / 1000
        )
    })
}

#[cfg(test)]
mod tests {
    use milena_base::BrokerId;

    use super::*;
    use crate::fixtures::{self, NOW_MS};
    use crate::snapshot::ReplicaState;

    /// The finding about broker 4, whose entries as an observer have these lags and ages in seconds.
    fn finding(roles: &'static str, entries: &[(i64, i64)]) -> Option<String> {
        let observer = |&(lag, seconds): &(i64, i64)| ReplicaState {
            replica_id: 4,
            log_end_offset: 100 - lag,
            last_fetch_timestamp: NOW_MS - seconds * 1000,
            last_caught_up_timestamp: NOW_MS - seconds * 1000,
            ..ReplicaState::default()
        };
        let mut snapshot = fixtures::cluster(3);
        snapshot.brokers.insert(BrokerId(4), fixtures::broker(4));
        for broker in snapshot.brokers.values_mut() {
            broker.configs = Ok(fixtures::config("process.roles", roles));
        }
        let quorum = snapshot.quorum.as_mut().unwrap();
        quorum.high_watermark = 100;
        quorum.observers = entries.iter().map(observer).collect();

        let mut report = Report::default();
        crate::doctor::check(&snapshot, &|_, _| String::new(), &mut report);
        let found = report.findings.into_iter().find(|it| it.check == CHECK);
        found.map(|it| it.message)
    }

    #[test]
    fn a_serving_broker_that_has_stopped_fetching_is_reported() {
        let behind = finding("broker", &[(40, 20)]).unwrap();
        assert!(behind.starts_with("Broker 4 ") && behind.contains("is 40 (20 s)"));
        assert!(
            finding("broker", &[])
                .unwrap()
                .contains("has not caught up")
        );
    }

    #[test]
    fn a_short_lag_an_idle_quorum_a_former_disk_and_zookeeper_are_not_reported() {
        assert_eq!(finding("broker", &[(40, 15)]), None);
        assert_eq!(finding("broker", &[(0, 20)]), None);
        assert_eq!(finding("broker", &[(40, 20), (0, 0)]), None);
        assert_eq!(finding("", &[]), None);
    }
}
