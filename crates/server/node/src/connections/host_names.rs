//! Resolves the host names in the configuration. A name server may be slow or unresponsive, so lookups run on a
//! separate thread and the last result is used until a new one arrives.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::panic::catch_unwind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::os::thread;

/// After this time, the next connection triggers a new lookup.
const CACHE_TTL: Duration = Duration::from_mins(1);

type ResolveFn = fn(&str) -> Vec<IpAddr>;

#[derive(Default)]
struct Cache {
    addresses: HashMap<String, Vec<IpAddr>>,
    /// When the names were last looked up.
    resolved_at: Option<Instant>,
    is_resolving: bool,
}

/// The most recently resolved addresses of each host name.
#[derive(Clone)]
pub struct HostNames {
    resolve: ResolveFn,
    cache: Arc<Mutex<Cache>>,
}

impl Default for HostNames {
    fn default() -> HostNames {
        HostNames::with_resolver(|host| {
            let found = (host, 0).to_socket_addrs();
            found.map_or(Vec::new(), |found| {
                found.map(|address| address.ip()).collect()
            })
        })
    }
}

impl HostNames {
    fn with_resolver(resolve: ResolveFn) -> HostNames {
        HostNames {
            resolve,
            cache: Arc::default(),
        }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().expect("no panic while held")
    }

    /// Whether a host has this address, by the last lookup.
    pub fn resolves_to(&self, host: &str, address: IpAddr) -> bool {
        let cache = self.cache();
        let found = cache.addresses.get(host);
        found.is_some_and(|found| found.contains(&address))
    }

    /// Resolves names in the background, unless a lookup is recent or in progress.
    pub fn resolve_in_background(&self, hosts: Vec<String>) {
        let mut cache = self.cache();
        let is_new = |host: &String| !cache.addresses.contains_key(host);
        let is_stale = cache.resolved_at.is_none_or(|at| at.elapsed() > CACHE_TTL);
        if cache.is_resolving || hosts.is_empty() || !is_stale && !hosts.iter().any(is_new) {
            return;
        }
        cache.is_resolving = true;
        drop(cache);
        let names = self.clone();
        let resolve = self.resolve;
        let resolve_all = move || {
            for host in hosts {
                // A panic is logged, and counts as a failed lookup.
                let found = catch_unwind(|| resolve(&host)).unwrap_or_default();
                let mut cache = names.cache();
                let cached = cache.addresses.entry(host).or_default();
                if !found.is_empty() {
                    *cached = found;
                }
            }
            let mut cache = names.cache();
            cache.is_resolving = false;
            cache.resolved_at = Some(Instant::now());
        };
        // If the thread cannot be started, the next connection retries.
        if thread::try_spawn("names", resolve_all).is_err() {
            self.cache().is_resolving = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn a_name_is_known_once_it_was_looked_up() {
        let names = HostNames::default();
        names.resolve_in_background(vec!["localhost".into()]);
        while !names.resolves_to("localhost", LOCALHOST) {
            std::thread::yield_now();
        }
        assert!(!names.resolves_to("localhost", [127, 0, 0, 2].into()));
        assert!(!names.resolves_to("elsewhere", LOCALHOST));
    }

    #[test]
    fn an_unresponsive_name_server_blocks_no_connection() {
        let names = HostNames::with_resolver(|_| {
            loop {
                std::thread::park();
            }
        });
        names.resolve_in_background(vec!["silent".into()]);
        names.resolve_in_background(vec!["silent".into()]);
        assert!(!names.resolves_to("silent", LOCALHOST));
    }
}
