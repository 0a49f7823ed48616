//! The commands about sick brokers.

use std::time::Duration;

use milena_controller::Decision;
use milena_health::DemotionMode;
use milena_protocol::BrokerHeartbeatRequest;
use milena_protocol::broker_heartbeat_request::{
    DamagedPartition, LogDirHealth, PeerHealth, ReleasedPartition,
};

use super::{Args, Script, ids, topic_partition};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

impl Script {
    pub(super) fn health_command(&mut self, command: &str, args: &Args) -> String {
        match command {
            "cluster" => self.cluster(args),
            "healthy" => self.healthy(&ids(args.positional[0], ',')),
            "reports" => self.reports(args),
            "damaged" => self.damaged(args),
            "silent" => drop(self.health.remove(&args.positional[0].parse().unwrap())),
            "no-reports" => self.no_reports(args),
            "successors" => self.harness.has_successors = true,
            "releases" => self.releases(args),
            "states" => self.states(args),
            "run" => return self.run(args),
            other => panic!("no command {other}"),
        }
        String::new()
    }

    /// `cluster 1,2,3`: an active controller and these healthy brokers. Broker 1 has the directories A1 and B1.
    fn cluster(&mut self, args: &Args) {
        let brokers = ids(args.positional[0], ',');
        self.run_line("elect");
        for id in &brokers {
            self.run_line(&format!("register {id} dirs=A{id},B{id}"));
            self.run_line(&format!("heartbeat {id}"));
        }
        self.healthy(&brokers);
    }

    /// `damaged 1 t 0..2`: from now on, broker 1 reports these partitions of the topic as damaged.
    fn damaged(&mut self, args: &Args) {
        let broker = args.positional[0];
        let topic_id = self.topic_id(args.positional[1]);
        let bounds = ids(args.positional[2], '.');
        let damaged = (bounds[0]..bounds[1]).map(|partition_index| DamagedPartition {
            topic_id,
            partition_index,
        });
        let report = self.health.entry(broker.parse().unwrap()).or_default();
        report.damaged_partitions = damaged.collect();
        self.run_line(&format!("heartbeat {broker}"));
    }

    /// These brokers probe each other, and report no trouble.
    fn healthy(&mut self, brokers: &[i32]) {
        for id in brokers {
            let peer = |peer: &i32| PeerHealth {
                broker_id: *peer,
                ..PeerHealth::default()
            };
            let peers = brokers.iter().filter(|peer| *peer != id).map(peer);
            let report = BrokerHeartbeatRequest {
                peer_health: Some(peers.collect()),
                running_ms: i32::MAX,
                acks_held_ms: i32::MAX,
                ..BrokerHeartbeatRequest::default()
            };
            self.health.insert(*id, report);
        }
    }

    /// `reports 1,3 about=2 stalled=3000`, or `reports 2 dirs=A2 full=1000`. The times are in milliseconds.
    fn reports(&mut self, args: &Args) {
        let number = |key| args.number(key).unwrap_or(0) as i32;
        let dirs = args.list("dirs").unwrap_or_default().into_iter();
        let dir = |name| LogDirHealth {
            directory_id: self.id(name),
            stalled_ms: number("stalled"),
            full_ms: number("full"),
        };
        let dirs: Vec<LogDirHealth> = dirs.map(dir).collect();
        let about = ids(args.keyed.get("about").unwrap_or(&""), ',');
        for id in ids(args.positional[0], ',') {
            let report = self.health.get_mut(&id).unwrap();
            report.log_dir_health.clone_from(&dirs);
            (report.demotion_delay_ms, report.min_insync_replicas) =
                (number("delay"), number("min_isr"));
            let peers = report.peer_health.iter_mut().flatten();
            for peer in peers.filter(|peer| about.contains(&peer.broker_id)) {
                (peer.stalled_ms, peer.delayed_ms) = (number("stalled"), number("delayed"));
                (peer.disk_stalled_ms, peer.replication_stalled_ms) =
                    (number("disk"), number("replication"));
            }
        }
    }

    /// `states 2,3 running=100 held=0 mode=report`: the other fields of their heartbeats.
    fn states(&mut self, args: &Args) {
        for id in ids(args.positional[0], ',') {
            let report = self.health.get_mut(&id).unwrap();
            report.running_ms = args.number("running").map_or(i32::MAX, |it| it as i32);
            report.acks_held_ms = args.number("held").map_or(i32::MAX, |it| it as i32);
            DemotionMode::named(args.keyed.get("mode").unwrap_or(&"act")).add_to_heartbeat(report);
        }
    }

    /// `releases 2 t-0 epoch=3 offset=9`: its heartbeats release this partition. The defaults are the current values.
    fn releases(&mut self, args: &Args) {
        let (topic, partition_index) = topic_partition(args.positional[1]);
        let topic_id = self.topic_id(topic);
        let topics = &self.harness.controller.image().topics;
        let current = topics
            .partition(topic_id, partition_index)
            .unwrap()
            .partition_epoch;
        let report = self
            .health
            .get_mut(&args.positional[0].parse().unwrap())
            .unwrap();
        report.handover_offset = args.number("offset").unwrap_or(self.harness.end.0 - 1);
        report.released_partitions = vec![ReleasedPartition {
            topic_id,
            partition_index,
            partition_epoch: args.number("epoch").map_or(current, |it| it as i32),
        }];
    }

    /// `no-reports 2`: its heartbeats have none. `no-reports 3 about=2`: they omit these peers.
    fn no_reports(&mut self, args: &Args) {
        let id: i32 = args.positional[0].parse().unwrap();
        let peers = &mut self.health.get_mut(&id).unwrap().peer_health;
        match (args.keyed.get("about"), peers.as_mut()) {
            (Some(about), Some(peers)) => {
                peers.retain(|it| !ids(about, ',').contains(&it.broker_id))
            }
            _ => *peers = None,
        }
    }

    /// `run 10s`: the brokers that are not silent send their reports twice a second. Shows the controller's log.
    fn run(&mut self, args: &Args) -> String {
        let seconds: u32 = args.positional[0].trim_end_matches('s').parse().unwrap();
        let mut lines = Vec::new();
        for step in 0..seconds * 2 {
            for (id, report) in self.health.clone() {
                let request = BrokerHeartbeatRequest {
                    broker_id: id,
                    broker_epoch: self.last_epoch[&id],
                    current_metadata_offset: self.harness.end.0 - 1,
                    ..report
                };
                let _: Decision = self.harness.send(request, 2);
            }
            self.harness.log.clear();
            self.harness.advance(HEARTBEAT_INTERVAL);
            let at = f64::from(step) / 2.0;
            lines.extend(
                self.harness
                    .log
                    .iter()
                    .map(|line| format!("{at:.1}s: {line}")),
            );
        }
        self.decision_text(&lines, &Decision::default())
    }
}
