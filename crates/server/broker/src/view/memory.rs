//! Divides the node's memory budget among its buffers. A key that the operator has set overrides its share.
//!
//! The buffers for traffic add up to three quarters. The shares for sessions, waiting requests and expanded batches are
//! far above ordinary use, so they overlap with the rest, which is for connections, metadata and the allocator.

use milena_base::{BytePool, ErrorCode, HeldBytes};
use milena_config::{BrokerKey, NodeConfig, keys};
use milena_group::GroupMemory;
use milena_protocol::REQUEST_DECODED_BYTES_MAX;

use crate::counters::refusals::HolderKind;

/// No share is smaller, so that a request or batch of the default size always fits with room to spare.
const SHARE_BYTES_MIN: u64 = 8 << 20;

/// Caches and statistics are limited by their number of entries, so they omit or shorten longer names from clients.
pub(crate) const CACHED_NAME_BYTES_MAX: usize = 512;

/// A parked response may always keep this much, which is enough for the errors of several hundred partitions.
const UNCOUNTED_SURPLUS_BYTES_MAX: usize = 64 * 1024;

/// The bytes of memory that the node should stay within.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget(pub u64);

impl MemoryBudget {
    /// With this budget, every key has its default.
    pub const UNLIMITED: MemoryBudget = MemoryBudget(u64::MAX);

    /// Whether this much resident memory deserves a warning. The buffers for traffic stay below four fifths.
    pub fn is_nearly_used(self, resident_bytes: u64) -> bool {
        resident_bytes > self.0 / 5 * 4
    }

    fn eighth(self) -> u64 {
        (self.0 / 8).max(SHARE_BYTES_MIN)
    }

    fn thirty_second(self) -> u64 {
        (self.0 / 32).max(SHARE_BYTES_MIN)
    }

    /// The memory for all fetch sessions. With a budget of 8 GiB, it holds two million partitions.
    pub fn fetch_session_bytes(self) -> u64 {
        self.eighth()
    }

    /// The size to which a batch may grow when it is rewritten or copied into dead letters. Each thread can build one.
    pub fn rewritten_batch_bytes(self) -> usize {
        self.thirty_second() as usize
    }

    /// The size of a compressed block that has to be decompressed at once. Large ones take turns.
    pub fn decompressed_block_bytes(self) -> usize {
        self.eighth() as usize
    }

    /// The number of clients whose usage is tracked for each kind of quota. Each takes up to about 1 KiB.
    pub(crate) fn quota_clients(self) -> usize {
        self.thirty_second() as usize / 1024
    }

    fn group_memory(self) -> GroupMemory {
        let write_bytes_max = GroupMemory::default().write_bytes_max;
        GroupMemory {
            classic_members: BytePool::new(self.eighth()),
            members: BytePool::new(4 * self.eighth()),
            task_offsets: BytePool::new(self.thirty_second()),
            assignment_bytes_max: self.eighth() as usize,
            regex_refusals: Default::default(),
            task_refusals: Default::default(),
            write_bytes_max: write_bytes_max.min(self.thirty_second() as usize),
        }
    }

    /// The memory for clients' large requests, or `None` if the operator has disabled the limit.
    pub fn request_bytes(self, config: &NodeConfig) -> Option<u64> {
        let key = keys::QUEUED_MAX_REQUEST_BYTES;
        if !config.is_set(key) {
            return Some(self.eighth());
        }
        u64::try_from(config.get(key)).ok().filter(|it| *it > 0)
    }

    /// The memory that one request may decode to. Executing a request and building its response can take about 20 times
    /// as much. The minimum suffices for 140,000 partitions in Produce or Fetch.
    pub fn decoded_request_bytes(self) -> usize {
        REQUEST_DECODED_BYTES_MAX.min(self.thirty_second() as usize)
    }

    /// The memory for responses that their clients have not read yet.
    pub fn response_bytes(self) -> u64 {
        self.eighth()
    }

    /// The memory for the cleaner's key maps.
    pub fn dedupe_bytes(self, config: &NodeConfig) -> u64 {
        self.limit_default(config, keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE)
    }

    /// The memory for records and indexes from remote storage.
    pub fn remote_cache_bytes(self, config: &NodeConfig) -> u64 {
        self.limit_default(config, keys::REMOTE_STORAGE_CACHE_BYTES)
    }

    fn limit_default(self, config: &NodeConfig, key: BrokerKey<i64>) -> u64 {
        let bytes = config.get(key).max(0) as u64;
        if config.is_set(key) {
            bytes
        } else {
            bytes.min(self.eighth())
        }
    }
}

/// The surplus ([`BrokerPools::hold_surplus`]) of one topic of a response, in which each partition appears once.
pub(crate) fn topic_surplus_bytes<P>(
    name: &str,
    partitions: &[P],
    has_failed: fn(&P) -> bool,
) -> usize {
    /// The memory of a topic's entry and its allocations, besides the name.
    const TOPIC_BYTES: usize = 128;

    let failed_count = partitions.iter().filter(|it| has_failed(it)).count();
    let is_surplus = failed_count == partitions.len();
    usize::from(is_surplus) * (TOPIC_BYTES + name.len()) + failed_count * size_of::<P>()
}

/// The pools for what clients make the broker hold after it has executed their requests.
pub(crate) struct BrokerPools {
    pub share_sessions: BytePool,
    /// The fetches that wait with their own list of partitions: share fetches, and others that have no session.
    /// It also counts the surplus of other parked responses ([`BrokerPools::hold_surplus`]).
    pub parked_fetches: BytePool,
    /// The produces that wait for a transaction coordinator. They keep their request buffers, and the coordinator may
    /// itself be waiting for its followers, so they could otherwise stop all other producers.
    pub unverified_batches: BytePool,
    /// The dead letters on their way to other brokers.
    pub dead_letters: BytePool,
    /// The series that clients push (KIP-714).
    pub client_metrics: BytePool,
    pub groups: GroupMemory,
}

impl BrokerPools {
    pub fn new(budget: MemoryBudget, config: &NodeConfig) -> BrokerPools {
        let request_bytes = budget.request_bytes(config).unwrap_or(u64::MAX);
        BrokerPools {
            share_sessions: BytePool::new(budget.thirty_second()),
            parked_fetches: BytePool::new(2 * budget.thirty_second()),
            unverified_batches: BytePool::new(request_bytes / 4),
            dead_letters: BytePool::new(budget.thirty_second()),
            client_metrics: BytePool::new(2 * budget.thirty_second()),
            groups: budget.group_memory(),
        }
    }

    /// Counts the *surplus* of a response that is about to be parked: the results that the number of this broker's
    /// partitions does not limit, such as errors for unknown ones. An ordinary response has little or none.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` if the pool has no room. The request must then end as if it had timed out.
    pub fn hold_surplus(
        &self,
        bytes: usize,
        client_id: &str,
    ) -> Result<Option<HeldBytes>, ErrorCode> {
        if bytes <= UNCOUNTED_SURPLUS_BYTES_MAX {
            return Ok(None);
        }
        let held_bytes = self.parked_fetches.try_hold(bytes);
        let held_bytes = held_bytes.ok_or(ErrorCode::RequestTimedOut)?;
        Ok(Some(held_bytes.held_by_if_scarce(client_id)))
    }

    /// Each pool with its name in the metrics, and the kind of its holders.
    pub fn named(&self) -> Vec<(&'static str, HolderKind, &BytePool)> {
        use HolderKind::{ClientId, Group, TransactionalId};
        vec![
            ("share_sessions", Group, &self.share_sessions),
            ("parked_fetches", ClientId, &self.parked_fetches),
            (
                "unverified_batches",
                TransactionalId,
                &self.unverified_batches,
            ),
            ("dead_letters", Group, &self.dead_letters),
            ("client_metrics", ClientId, &self.client_metrics),
            ("classic_members", Group, &self.groups.classic_members),
            ("group_members", Group, &self.groups.members),
            ("task_offsets", Group, &self.groups.task_offsets),
        ]
    }
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    /// The MiB for requests, the cleaner and the remote cache.
    fn shares(budget_mib: u64, extra: &str) -> [Option<u64>; 3] {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@n1:9093\n{extra}"
        );
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let config = &NodeConfig::from_properties(&properties).unwrap().0;
        let budget = MemoryBudget(budget_mib << 20);
        let bytes = [
            budget.request_bytes(config),
            Some(budget.dedupe_bytes(config)),
            Some(budget.remote_cache_bytes(config)),
        ];
        bytes.map(|bytes| Some(bytes? >> 20))
    }

    #[test]
    fn limits_follow_the_budget() {
        assert_eq!(shares(16, ""), [8, 8, 8].map(Some));
        assert_eq!(shares(512, ""), [64, 64, 64].map(Some));
        assert_eq!(shares(8192, ""), [1024, 128, 64].map(Some));
    }

    #[test]
    fn a_key_that_is_set_overrides_its_share() {
        let keys = "queued.max.request.bytes=-1\n\
                    log.cleaner.dedupe.buffer.size=134217728\nremote.storage.cache.bytes=67108864";
        assert_eq!(shares(128, keys), [None, Some(128), Some(64)]);
        let requests = shares(128, "queued.max.request.bytes=209715200")[0];
        assert_eq!(requests, Some(200));
    }
}
