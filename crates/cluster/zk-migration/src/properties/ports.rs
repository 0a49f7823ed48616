//! Chooses the controller port of a node whose properties file has no controller listener.

use std::collections::BTreeSet;

use milena_config::Properties;

use super::ZooKeeperStart;

/// The maximum number of ports to try.
const TRIES_MAX: usize = 100;

/// The distance between a broker's port and its controller's. Brokers that are added to a machine later usually count
/// up in steps of 1, 1,000 or 10,000, so the distance is none of these.
const PORT_DISTANCE: u16 = 10_100;

/// Linux assigns ports from here on to outgoing connections.
const EPHEMERAL_PORT_MIN: u16 = 32_768;

/// The preferred controller port for a broker that listens on `port`.
fn preferred_port(port: u16) -> u16 {
    if port < EPHEMERAL_PORT_MIN - PORT_DISTANCE {
        port + PORT_DISTANCE
    } else {
        port - PORT_DISTANCE
    }
}

impl ZooKeeperStart {
    /// Records the ports of another broker on this machine, whose properties file is in the same directory. Other files
    /// are ignored.
    pub fn share_machine_with(&mut self, file: &Properties) {
        let Ok(Some((other, _))) = ZooKeeperStart::read(file) else {
            return;
        };
        let mut ports = other.ports();
        ports.extend(other.controller_port);
        let is_same = ports.iter().any(|port| self.ports().contains(port));
        if other.connect == self.connect && file.get("broker.id").is_some() && !is_same {
            self.sibling_ports.insert(ports);
        }
    }

    /// The ports that the controller of a new node may use, in order of preference: 19192 for a broker on 9092. The
    /// brokers of one machine get different ports, in whatever order they start. Empty if the broker's port is 0.
    pub fn controller_ports(&self) -> Vec<u16> {
        if let Some(port) = self.controller_port {
            return vec![port];
        }
        let own_ports = self.ports();
        let mut brokers = self.sibling_ports.clone();
        brokers.insert(own_ports.clone());
        let mut used: BTreeSet<u16> = brokers.iter().flatten().copied().collect();
        for ports in &brokers {
            let last = ports.iter().copied().max().unwrap_or(0);
            let candidates = preferred_port(last)..=u16::MAX;
            let mut free = candidates.filter(|port| last > 0 && !used.contains(port));
            if *ports == own_ports {
                return free.take(TRIES_MAX).collect();
            }
            let next = free.next();
            used.extend(next);
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(text: &str) -> Properties {
        Properties::parse(text.replace(' ', "\n").as_bytes()).unwrap()
    }

    fn port(file: &str, others: &[&str]) -> Option<u16> {
        let read = ZooKeeperStart::read(&properties(file)).unwrap();
        let (mut start, _) = read.expect("it names a ZooKeeper");
        for other in others {
            start.share_machine_with(&properties(other));
        }
        start.controller_ports().first().copied()
    }

    #[test]
    fn brokers_on_one_machine_choose_different_ports() {
        let files = [9092, 9093, 9094].map(|port| {
            format!("zookeeper.connect=z broker.id={port} listeners=PLAINTEXT://:{port}")
        });
        let files = files.each_ref().map(String::as_str);
        let expected = [Some(19192), Some(19193), Some(19194)];
        // Kafka 2's quickstart writes each file only after the earlier brokers have started.
        assert_eq!(files.map(|file| port(file, &[])), expected);
        assert_eq!(files.map(|file| port(file, &files)), expected);
        let conflicting = "zookeeper.connect=z broker.id=4 port=19192";
        assert_eq!(port(files[0], &[conflicting]), Some(19193));
        assert_eq!(port("zookeeper.connect=z port=29092", &[]), Some(18992));
        assert_eq!(port("zookeeper.connect=z port=65535", &[]), Some(55435));
        // Unrelated files, and a copy of this broker's own file.
        let unrelated = [
            "zookeeper.connect=other broker.id=2 port=19192",
            "zookeeper.connect=z group.id=g port=19192",
            "log.dirs=/a process.roles=broker",
            files[0],
        ];
        assert_eq!(port(files[0], &unrelated), Some(19192));
        let explicit = format!("{} zookeeper.controller.port=9193", files[0]);
        assert_eq!(port(&explicit, &files), Some(9193));
        assert_eq!(port("zookeeper.connect=z port=0", &[]), None);
    }
}
