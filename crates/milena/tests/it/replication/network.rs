//! Runs nodes on loopback, or in separate network namespaces, which requires root. Packets between namespaces can be
//! dropped in one or both directions.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::node::NodeDir;

const BROKER_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

pub enum Network {
    Loopback,
    Namespaces(Namespaces),
}

/// Three namespaces on one bridge, with node N at 10.x.y.N. They are removed on drop.
pub struct Namespaces {
    name: String,
    prefix: String,
}

/// Runs a command and returns whether it succeeded.
fn done(words: &str) -> bool {
    let mut words = words.split_whitespace();
    let mut command = Command::new(words.next().expect("a program"));
    command.args(words).stdin(Stdio::null());
    let command = command.stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

impl Namespaces {
    /// Returns `None` if the user may not create namespaces.
    pub fn make() -> Option<Namespaces> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let pid = std::process::id();
        let at = CREATED.fetch_add(1, Ordering::Relaxed);
        let spaces = Namespaces {
            name: format!("mi{}x{at}", pid % 1_000_000),
            prefix: format!("10.{}.{}", 64 + pid % 128, (pid / 128 + at) % 256),
        };
        let (name, prefix) = (&spaces.name, &spaces.prefix);
        let bridged = done(&format!("ip link add {name} type bridge"))
            && done(&format!("ip addr add {prefix}.254/24 dev {name}"))
            && done(&format!("ip link set {name} up"));
        let all = bridged && (1..=3).all(|id| spaces.add(id));
        all.then_some(spaces)
    }

    fn add(&self, id: i32) -> bool {
        let (name, prefix, space) = (&self.name, &self.prefix, self.space(id));
        [
            format!("ip netns add {space}"),
            format!("ip link add {space} type veth peer name eth0 netns {space}"),
            format!("ip link set {space} master {name} up"),
            format!("ip -n {space} addr add {prefix}.{id}/24 dev eth0"),
            format!("ip -n {space} link set eth0 up"),
            format!("ip -n {space} link set lo up"),
        ]
        .iter()
        .all(|words| done(words))
    }

    fn space(&self, id: i32) -> String {
        format!("{}n{id}", self.name)
    }

    /// Runs the node in its namespace, with the listeners from its properties file.
    pub fn within(&self, mut node_dir: NodeDir, id: usize) -> NodeDir {
        node_dir.namespace = Some(self.space(id as i32));
        node_dir
    }

    /// Returns a node's address. The id 254 is the host.
    pub fn address(&self, id: usize) -> String {
        format!("{}.{id}", self.prefix)
    }

    pub fn voters(&self) -> String {
        let voter = |id: i32| format!("{id}@{}.{id}:{CONTROLLER_PORT}", self.prefix);
        [1, 2, 3].map(voter).join(",")
    }

    /// The node listens in its namespace, at fixed ports.
    pub fn place(&self, node_dir: NodeDir, id: usize) -> NodeDir {
        let host = format!("{}.{id}", self.prefix);
        let listeners =
            format!("PLAINTEXT://{host}:{BROKER_PORT},CONTROLLER://{host}:{CONTROLLER_PORT}");
        let mut node_dir = node_dir.with("listeners", &listeners);
        node_dir.namespace = Some(self.space(id as i32));
        node_dir
    }

    /// Drops all packets from one node to the other.
    pub fn cut(&self, from: i32, to: i32) {
        let (space, prefix) = (self.space(from), &self.prefix);
        assert!(done(&format!(
            "ip -n {space} route add blackhole {prefix}.{to}/32"
        )));
    }

    pub fn repair(&self, from: i32, to: i32) {
        let (space, prefix) = (self.space(from), &self.prefix);
        assert!(done(&format!(
            "ip -n {space} route del blackhole {prefix}.{to}/32"
        )));
    }

    /// Closes all of the node's connections, so that its peers notice.
    pub fn end_connections(&self, id: i32) -> bool {
        let space = self.space(id);
        done(&format!("ip netns exec {space} ss -K state established"))
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for id in 1..=3 {
            done(&format!("ip netns del {}", self.space(id)));
        }
        done(&format!("ip link del {}", self.name));
    }
}
