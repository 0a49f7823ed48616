//! Resolves the host names in the configuration. A name server may be slow or unresponsive, so lookups run on a
//! separate thread and the last result is used until a new one arrives.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::os::thread;

/// After this time, the next connection triggers a new lookup.
const CACHE_TTL: Duration = Duration::from_secs(60);

type Resolve = fn(&str) -> Vec<IpAddr>;

#[derive(Default)]
struct Cache {
    addresses: HashMap<String, Vec<IpAddr>>,
    /// When the names were last looked up.
    looked_up: Option<Instant>,
    is_looking: bool,
}

/// The most recently resolved addresses of each host name.
#[derive(Clone)]
pub struct HostNames {
    resolve: Resolve,
    known: Arc<Mutex<Cache>>,
}

impl Default for HostNames {
    fn default() -> HostNames {
        HostNames::by(|host| {
            let found = (host, 0).to_socket_addrs();
            found.map_or(Vec::new(), |found| found.map(|one| one.ip()).collect())
        })
    }
}

impl HostNames {
    fn by(resolve: Resolve) -> HostNames {
        HostNames {
            resolve,
            known: Arc::default(),
        }
    }

    fn known(&self) -> MutexGuard<'_, Cache> {
        self.known.lock().expect("no panic while held")
    }

    /// Whether a host has this address, by the last lookup.
    pub fn has(&self, host: &str, address: IpAddr) -> bool {
        let known = self.known();
        let found = known.addresses.get(host);
        found.is_some_and(|found| found.contains(&address))
    }

    /// Resolves names in the background, unless a lookup is recent or in progress.
    pub fn look_up(&self, hosts: Vec<String>) {
        let mut known = self.known();
        let is_new = |host: &String| !known.addresses.contains_key(host);
        let is_old = known.looked_up.is_none_or(|at| at.elapsed() > CACHE_TTL);
        if known.is_looking || hosts.is_empty() || !is_old && !hosts.iter().any(is_new) {
            return;
        }
        known.is_looking = true;
        drop(known);
        let names = self.clone();
        let look = move || {
            for host in hosts {
                let found = (names.resolve)(&host);
                let mut known = names.known();
                let kept = known.addresses.entry(host).or_default();
                if !found.is_empty() {
                    *kept = found;
                }
            }
            let mut known = names.known();
            known.is_looking = false;
            known.looked_up = Some(Instant::now());
        };
        // If the thread cannot be started, the next connection retries.
        self.known().is_looking = thread::try_spawn("names", look).is_ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn a_name_is_known_once_it_was_looked_up() {
        let names = HostNames::default();
        names.look_up(vec!["localhost".into()]);
        while !names.has("localhost", LOCALHOST) {
            std::thread::yield_now();
        }
        assert!(!names.has("localhost", [127, 0, 0, 2].into()));
        assert!(!names.has("elsewhere", LOCALHOST));
    }

    #[test]
    fn an_unresponsive_name_server_blocks_no_connection() {
        let names = HostNames::by(|_| {
            loop {
                std::thread::park();
            }
        });
        names.look_up(vec!["silent".into()]);
        names.look_up(vec!["silent".into()]);
        assert!(!names.has("silent", LOCALHOST));
    }
}
