//! A stand-in for `zookeeper-server-start`, with which Testcontainers starts a ZooKeeper in the broker's container.
//!
//! The image has no ZooKeeper. The stand-in only holds the port open, and leaves a marker that makes the node in the
//! same container start as a cluster of its own.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use milena_config::DYNAMIC_ADDRESS;
use milena_tools::settings;

use crate::variables::{Keys, get};
use crate::{defaults, warn};

/// The stand-in is started in the background, so it may appear after the entry point has begun.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn marker(port: u16) -> PathBuf {
    std::env::temp_dir().join(format!("milena-zookeeper-{port}"))
}

/// Accepts and closes connections at the `clientPort` of ZooKeeper's properties file. Returns only on an error.
pub fn stand_in(file: &Path) -> Result<ExitCode, String> {
    let port = settings::read(file)?
        .get("clientPort")
        .and_then(|port| port.trim().parse().ok());
    let port: u16 = port.ok_or_else(|| format!("{} has no valid clientPort", file.display()))?;
    warn(
        "this image has no ZooKeeper: a broker in this container runs without one, and other containers cannot use it",
    );
    let marker = marker(port);
    fs::write(&marker, "").map_err(|error| format!("{}: {error}", marker.display()))?;
    let failed = |error| format!("port {port}: {error}");
    let listener = TcpListener::bind(("0.0.0.0", port)).map_err(failed)?;
    loop {
        listener.accept().map_err(failed)?;
    }
}

/// Removes the ZooKeeper keys if they refer to the stand-in.
pub fn remove_if_embedded(keys: &mut Keys, warnings: &mut Vec<String>) {
    let port = get(keys, "zookeeper.connect").and_then(loopback_port);
    if get(keys, "process.roles").is_none() && port.is_some_and(is_stand_in) {
        let removed = keys.extract_if(.., |key, _| key.starts_with("zookeeper."));
        let removed: Vec<String> = removed.map(|(key, _)| key).collect();
        warnings.push(format!(
            "the node starts as a cluster of its own and ignores {}",
            removed.join(", ")
        ));
        // A broker with a ZooKeeper allows this, and Rust's module sets the published port this way.
        defaults::set(keys, DYNAMIC_ADDRESS, "true");
    }
}

fn loopback_port(connect: &str) -> Option<u16> {
    let address = connect.trim().split('/').next()?;
    let (host, port) = address.split_once(':').unwrap_or((address, "2181"));
    port.parse()
        .ok()
        .filter(|_| matches!(host, "localhost" | "127.0.0.1"))
}

/// Waits until the stand-in or a real ZooKeeper has the port.
fn is_stand_in(port: u16) -> bool {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        // The stand-in writes its marker before it listens, so the marker must be checked second.
        let is_listening = TcpStream::connect(("127.0.0.1", port)).is_ok();
        let has_marker = marker(port).exists();
        if has_marker || is_listening || Instant::now() > deadline {
            return has_marker;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn a_real_zookeeper_is_kept() {
        assert_eq!(loopback_port("localhost/kafka"), Some(2181));
        assert_eq!(loopback_port("localhost:2181,other:2181"), None);
        assert_eq!(loopback_port("zookeeper:2181"), None);
        let real = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut keys = pairs(&format!("zookeeper.connect={}", real.local_addr().unwrap()));
        remove_if_embedded(&mut keys, &mut Vec::new());
        assert!(keys.contains_key("zookeeper.connect"));
    }
}
