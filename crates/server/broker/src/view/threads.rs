//! The number of threads for each kind of work that can use several cores. A value that is set wins. Otherwise the
//! number follows the cores, and a machine with fewer than eight has one thread for each mailbox.
//!
//! Mailbox threads are started once, from the properties file. A dynamic value changes the number of fetchers or
//! concurrent cleanings that those threads share.

use milena_config::NodeConfig;
use milena_config::{BrokerKey, keys};
use tracing::{info, warn};

const FETCHERS_KEY: BrokerKey<i32> = keys::NUM_REPLICA_FETCHERS;
const CLEANER_THREADS_KEY: BrokerKey<i32> = keys::LOG_CLEANER_THREADS;
const GROUP_THREADS_KEY: BrokerKey<i32> = keys::GROUP_COORDINATOR_THREADS;
const TRANSACTION_THREADS_KEY: BrokerKey<i32> = keys::TRANSACTION_COORDINATOR_THREADS;
const SHARE_THREADS_KEY: BrokerKey<i32> = keys::SHARE_COORDINATOR_THREADS;
const NETWORK_THREADS_KEY: BrokerKey<i32> = keys::NUM_NETWORK_THREADS;
const IO_THREADS_KEY: BrokerKey<i32> = keys::NUM_IO_THREADS;

/// The maximum number of threads of one mailbox.
const SHARDS_MAX: usize = 64;
/// Even on a single core, one long request must not block all connections.
const NETWORK_THREADS_MIN: usize = 2;
const NETWORK_THREADS_MAX: usize = 1024;
/// Unless `log.cleaner.threads` is set, each cleaning gets at least this much of the dedupe buffer. With less, a large
/// log needs more passes.
const DEDUPE_BYTES_MIN: i64 = 32 << 20;

/// The numbers of threads that a node starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threads {
    cores: usize,
    /// For the followers, and as many again for replicas that are catching up.
    pub followers: usize,
    pub cleaners: usize,
    pub groups: usize,
    pub transactions: usize,
    pub share_states: usize,
    pub network: usize,
}

fn configured_count(config: &NodeConfig, key: BrokerKey<i32>) -> Option<usize> {
    config.is_set(key).then(|| config.get(key).max(1) as usize)
}

fn fetchers(config: &NodeConfig, cores: usize) -> usize {
    configured_count(config, FETCHERS_KEY).unwrap_or((cores / 4).clamp(1, 8))
}

fn concurrent_cleanings(config: &NodeConfig, cores: usize) -> usize {
    let buffers = config.get(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE) / DEDUPE_BYTES_MIN;
    configured_count(config, CLEANER_THREADS_KEY)
        .unwrap_or((cores / 8).clamp(1, buffers.clamp(1, 4) as usize))
}

/// The transaction coordinator takes a fifth of the CPU time of a small transaction, and a broker's few partitions of
/// its topic do not divide evenly. It therefore has twice as many shards as the group coordinator.
fn state_coordinator_threads(config: &NodeConfig, key: BrokerKey<i32>, cores: usize) -> usize {
    let by_cores = if cores < 8 { 1 } else { (cores / 2).min(16) };
    configured_count(config, key).unwrap_or(by_cores)
}

/// The network threads do the work of both of Apache Kafka's pools. If either key is set, this is their sum.
fn configured_network_threads(config: &NodeConfig) -> Option<usize> {
    let size = |key: BrokerKey<i32>| config.get(key).max(1) as usize;
    (config.is_set(NETWORK_THREADS_KEY) || config.is_set(IO_THREADS_KEY))
        .then(|| size(NETWORK_THREADS_KEY) + size(IO_THREADS_KEY))
}

fn network_threads(config: &NodeConfig, cores: usize) -> usize {
    configured_network_threads(config).unwrap_or(cores.max(NETWORK_THREADS_MIN))
}

/// Limits the number of threads that a key requests, and logs if that changes it.
fn cap_threads(key: &str, requested: usize, max: usize) -> usize {
    if requested > max {
        warn!("{key}={requested}: only {max} threads are started");
    }
    requested.min(max)
}

impl Threads {
    pub(crate) fn new(config: &NodeConfig, cores: usize) -> Threads {
        let shards = |key: BrokerKey<i32>, requested| {
            if config.is_broker() {
                cap_threads(key.name(), requested, SHARDS_MAX)
            } else {
                1
            }
        };
        let groups = configured_count(config, GROUP_THREADS_KEY).unwrap_or((cores / 4).clamp(1, 8));
        let coordinator_shards = |key| shards(key, state_coordinator_threads(config, key, cores));
        let network_keys = format!("{NETWORK_THREADS_KEY}+{IO_THREADS_KEY}");
        let threads = Threads {
            cores,
            followers: shards(FETCHERS_KEY, fetchers(config, cores)),
            cleaners: shards(CLEANER_THREADS_KEY, concurrent_cleanings(config, cores)),
            groups: shards(GROUP_THREADS_KEY, groups),
            transactions: coordinator_shards(TRANSACTION_THREADS_KEY),
            share_states: coordinator_shards(SHARE_THREADS_KEY),
            network: cap_threads(
                &network_keys,
                network_threads(config, cores),
                NETWORK_THREADS_MAX,
            ),
        };
        if config.is_broker() {
            threads.warn_about_network_threads(config);
            if config.get(CLEANER_THREADS_KEY) == 0 {
                warn!(
                    "{CLEANER_THREADS_KEY}=0 disables compaction, so compacted topics grow without limit"
                );
            }
        }
        threads
    }

    /// The number of fetchers for each leader. Each thread has at least one.
    pub(crate) fn fetchers(&self, config: &NodeConfig) -> usize {
        fetchers(config, self.cores).clamp(self.followers, usize::from(u16::MAX))
    }

    /// The number of logs that are cleaned concurrently.
    pub(crate) fn concurrent_cleanings(&self, config: &NodeConfig) -> usize {
        concurrent_cleanings(config, self.cores)
    }

    /// The number of threads that may execute requests at the same time. It can grow to twice the initial number.
    pub fn request_threads(&self, config: &NodeConfig) -> usize {
        network_threads(config, self.cores).min(2 * self.network)
    }

    /// Apache Kafka's sample configuration sets both keys, and their sum of 11 is too small for a large machine.
    fn warn_about_network_threads(&self, config: &NodeConfig) {
        let threads = self.request_threads(config);
        let cores = self.cores;
        if configured_network_threads(config).is_some() && threads < cores {
            warn!(
                "{NETWORK_THREADS_KEY}={} and {IO_THREADS_KEY}={} limit requests to {threads} of {cores} cores: remove both keys to use all \
                 cores",
                config.get(NETWORK_THREADS_KEY),
                config.get(IO_THREADS_KEY)
            );
        }
        for key in listener_keys(config) {
            warn!("{key} has no effect: all listeners share the network threads");
        }
    }

    /// Logs the effect of dynamic changes, which do not start or stop mailbox threads.
    pub(crate) fn log_changes(&self, before: &NodeConfig, after: &NodeConfig) {
        let is_changed = |key| configured_count(before, key) != configured_count(after, key);
        for (key, count, description, threads) in [
            (
                FETCHERS_KEY,
                self.fetchers(after),
                "fetchers for each leader",
                self.followers,
            ),
            (
                CLEANER_THREADS_KEY,
                self.concurrent_cleanings(after),
                "concurrent cleanings",
                self.cleaners,
            ),
        ] {
            if is_changed(key) {
                info!(
                    "{key} changed: {count} {description} on {threads} threads. To change the number of threads, set the key \
                     in the properties file and restart"
                );
            }
        }
        let network_changed =
            configured_network_threads(before) != configured_network_threads(after);
        if network_changed {
            let count = self.request_threads(after);
            let max = 2 * self.network;
            info!(
                "{NETWORK_THREADS_KEY} or {IO_THREADS_KEY} changed: {count} threads process requests (at most {max} without a restart)"
            );
        }
        if network_changed || !listener_keys(before).eq(listener_keys(after)) {
            self.warn_about_network_threads(after);
        }
    }
}

/// The keys that set the network threads of one listener.
fn listener_keys(config: &NodeConfig) -> impl Iterator<Item = &String> {
    let keys = config.originals().keys();
    keys.filter(|key| {
        key.starts_with("listener.name.") && key.ends_with(NETWORK_THREADS_KEY.name())
    })
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    fn config(extra: &str) -> NodeConfig {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@n1:9093\n{extra}"
        );
        let properties = Properties::parse(text.as_bytes()).unwrap();
        NodeConfig::from_properties(&properties).unwrap().0
    }

    fn counts(extra: &str, cores: usize) -> [usize; 4] {
        let threads = Threads::new(&config(extra), cores);
        [
            threads.followers,
            threads.cleaners,
            threads.groups,
            threads.network,
        ]
    }

    #[test]
    fn threads_follow_the_cores() {
        assert_eq!(counts("", 1), [1, 1, 1, 2]);
        assert_eq!(counts("", 7), [1, 1, 1, 7]);
        assert_eq!(counts("", 16), [4, 2, 4, 16]);
        assert_eq!(counts("", 128), [8, 4, 8, 128]);
        let small_buffer = "log.cleaner.dedupe.buffer.size=2000000";
        assert_eq!(counts(small_buffer, 128), [8, 1, 8, 128]);
    }

    #[test]
    fn the_transaction_and_share_coordinators_follow_the_cores() {
        for (cores, expected) in [(7, 1), (8, 4), (32, 16), (128, 16)] {
            let threads = Threads::new(&config(""), cores);
            assert_eq!([threads.transactions, threads.share_states], [expected; 2]);
        }
    }

    #[test]
    fn a_value_that_is_set_wins_even_if_it_is_the_default() {
        let keys = "num.replica.fetchers=1\nlog.cleaner.threads=1\ngroup.coordinator.threads=4\nnum.network.threads=3";
        assert_eq!(counts(keys, 2), [1, 1, 4, 11]);
        assert_eq!(counts(keys, 64), [1, 1, 4, 11]);
        assert_eq!(counts("num.replica.fetchers=1000", 2), [64, 1, 1, 2]);
    }

    #[test]
    fn the_network_threads_replace_both_pools_of_apache_kafka() {
        let network = |keys| Threads::new(&config(keys), 32).network;
        assert_eq!(network("num.network.threads=3\nnum.io.threads=8"), 11);
        assert_eq!(network("num.network.threads=1\nnum.io.threads=1"), 2);
        assert_eq!(network("num.network.threads=6"), 14);
        assert_eq!(network("num.io.threads=40"), 43);
        assert_eq!(network("num.io.threads=2147483647"), NETWORK_THREADS_MAX);
        let threads = Threads::new(&config(""), 32);
        assert_eq!(threads.request_threads(&config("num.io.threads=16")), 19);
    }

    #[test]
    fn dynamic_values_are_shared_by_the_threads_that_run() {
        let threads = Threads::new(&config(""), 16);
        let lower = config("num.replica.fetchers=2\nlog.cleaner.threads=1\nnum.network.threads=6");
        let higher =
            config("num.replica.fetchers=6\nlog.cleaner.threads=4\nnum.network.threads=99");
        let counts_for = |c| {
            (
                threads.fetchers(c),
                threads.concurrent_cleanings(c),
                threads.request_threads(c),
            )
        };
        assert_eq!(counts_for(&lower), (4, 1, 14));
        assert_eq!(counts_for(&higher), (6, 4, 32));
    }
}
