//! The commands about the peers of broker 1. A broker's epoch is its id.

use std::time::Duration;

use milena_base::{BrokerId, Uuid};
use milena_health::Probe;
use milena_metadata::Broker;
use milena_protocol::DescribeClusterResponse;

use super::{Script, millis, number};

const SESSION_TIMEOUT: Duration = Duration::from_secs(9);
const WAIT_MAX: Duration = Duration::from_mins(1);

fn broker(id: i32) -> Broker {
    Broker {
        id: BrokerId(id),
        epoch: id.into(),
        incarnation: Uuid::ONE,
        listeners: Default::default(),
        features: Default::default(),
        rack: None,
        fenced: false,
        in_controlled_shutdown: false,
        migrating_zk: false,
        directories: Vec::new(),
        cordoned_directories: None,
    }
}

fn epochs(list: &str) -> impl Iterator<Item = i64> + '_ {
    list.split(',').map(|it| number(it) as i64)
}

fn describe(probes: &[Probe]) -> String {
    format!(
        "probe {:?}",
        Vec::from_iter(probes.iter().map(|it| it.broker.0))
    )
}

impl Script {
    pub(super) fn peers(&mut self, words: &[&str]) -> String {
        let peers = &mut self.peers;
        let mut probes = Vec::new();
        match *words {
            ["register", count, ref named @ ..] => {
                let brokers: Vec<Broker> = (1..=number(count) as i32).map(broker).collect();
                peers.update(
                    brokers.iter(),
                    |it| named.contains(&it.id.to_string().as_str()),
                    true,
                );
            }
            ["measure"] => return describe(&peers.measure(self.now)),
            ["respond", ids, ref facts @ ..] => {
                let response = DescribeClusterResponse {
                    disk_stalled_ms: if facts.contains(&"kafka") { -1 } else { 0 },
                    suspects_prober: facts.contains(&"suspects"),
                    ..DescribeClusterResponse::default()
                };
                epochs(ids).for_each(|epoch| peers.on_measured(epoch, Some(&response), self.now));
            }
            // Every second round trip takes 300 ms.
            ["lose-packets", count] => {
                (0..number(count)).for_each(|round| self.round_trip(1 + 299 * (round % 2)));
            }
            ["round-trips", list] => list.split(',').for_each(|it| self.round_trip(number(it))),
            ["report", lateness] => return self.report(millis(lateness)),
            ["unreached"] => {
                let unreached =
                    BrokerId::to_wire(&peers.unreached(WAIT_MAX, self.now, &mut probes));
                return format!("{unreached:?}, {}", describe(&probes));
            }
            ["heartbeat"] => peers.on_controller_contact(self.now),
            ["isolated"] => {
                let is_isolated = peers.check_isolation(SESSION_TIMEOUT, self.now, &mut probes);
                return format!("{is_isolated}, {}", describe(&probes));
            }
            ["contacted", ids, result] => {
                let has_newer_metadata = (result != "failed").then_some(result == "newer");
                for epoch in epochs(ids) {
                    peers.on_contacted(epoch, has_newer_metadata, self.now);
                }
            }
            _ => panic!("no command {words:?}"),
        }
        String::new()
    }

    /// Probes all neighbors, which respond after this time.
    fn round_trip(&mut self, time_ms: u64) {
        let response = DescribeClusterResponse {
            disk_stalled_ms: 0,
            ..DescribeClusterResponse::default()
        };
        let probes = self.peers.measure(self.now);
        self.now += Duration::from_millis(time_ms);
        for probe in probes {
            self.peers
                .on_measured(probe.epoch, Some(&response), self.now);
        }
    }

    fn report(&self, lateness: Duration) -> String {
        let reports = self.peers.reports(lateness, self.now).into_iter();
        let mut lines: Vec<String> = reports
            .map(|it| {
                format!(
                    "{}: stalled={} delayed={}",
                    it.broker_id, it.stalled_ms, it.delayed_ms
                )
            })
            .collect();
        let suspects = BrokerId::to_wire(&self.peers.suspects(self.now));
        lines.push(format!(
            "suspects {suspects:?}, is suspected: {}",
            self.peers.is_suspected(self.now)
        ));
        lines.join("\n")
    }
}
