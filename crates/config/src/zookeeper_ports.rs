//! Chooses the controller port of a node whose properties file has no controller listener.

use std::collections::BTreeSet;

use crate::properties::Properties;
use crate::zookeeper::ZooKeeperStart;

/// The maximum number of ports to try.
const TRIES_MAX: usize = 100;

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
            self.neighbours.insert(ports);
        }
    }

    /// The candidate ports for the controller, best first: usually 9093, after the broker's 9092. Brokers on one
    /// machine get different ports, regardless of their start order. Empty if the broker uses an ephemeral port.
    pub fn controller_ports(&self) -> Vec<u16> {
        if let Some(port) = self.controller_port {
            return vec![port];
        }
        let own = self.ports();
        let mut brokers = self.neighbours.clone();
        brokers.insert(own.clone());
        let mut taken: BTreeSet<u16> = brokers.iter().flatten().copied().collect();
        for ports in &brokers {
            let last = ports.iter().copied().max().unwrap_or(0);
            let behind = (last..=u16::MAX).skip(1);
            let mut free = behind.filter(|port| last > 0 && !taken.contains(port));
            if *ports == own {
                return free.take(TRIES_MAX).collect();
            }
            let next = free.next();
            taken.extend(next);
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

    fn port(own: &str, others: &[&str]) -> Option<u16> {
        let read = ZooKeeperStart::read(&properties(own)).unwrap();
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
        assert_eq!(port(files[0], &[]), Some(9093));
        assert_eq!(
            files.map(|own| port(own, &files)),
            [Some(9095), Some(9096), Some(9097)]
        );
        // Others' files, and a copy of the own one.
        let strangers = [
            "zookeeper.connect=other broker.id=2 port=9093",
            "zookeeper.connect=z group.id=g port=9093",
            "log.dirs=/a process.roles=broker",
            files[0],
        ];
        assert_eq!(port(files[0], &strangers), Some(9093));
        let named = format!("{} zookeeper.controller.port=9193", files[0]);
        assert_eq!(port(&named, &files), Some(9193));
        assert_eq!(port("zookeeper.connect=z port=0", &[]), None);
    }
}
