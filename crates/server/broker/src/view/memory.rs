//! Divides the node's memory budget among its buffers. A key that the operator has set overrides its share.
//!
//! The shares add up to three quarters. The rest is for connections, metadata and the allocator's free blocks.

use milena_config::{BrokerKey, NodeConfig, keys};
use milena_protocol::REQUEST_DECODED_BYTES_MAX;

/// No share is smaller, so that a request or batch of the default size always fits with room to spare.
const SHARE_BYTES_MIN: u64 = 8 << 20;

/// The bytes of memory that the node should stay within.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget(pub u64);

impl MemoryBudget {
    /// With this budget, every key has its default.
    pub const UNLIMITED: MemoryBudget = MemoryBudget(u64::MAX);

    /// Whether this much resident memory deserves a warning. The pools alone stay below four fifths.
    pub fn is_nearly_used(self, resident_bytes: u64) -> bool {
        resident_bytes > self.0 / 5 * 4
    }

    fn eighth(self) -> u64 {
        (self.0 / 8).max(SHARE_BYTES_MIN)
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
        (self.0 / 32).clamp(SHARE_BYTES_MIN, REQUEST_DECODED_BYTES_MAX as u64) as usize
    }

    /// The memory for responses that their clients have not read yet.
    pub fn response_bytes(self) -> u64 {
        self.eighth()
    }

    /// The kernel's memory for the receive buffers of producers, or `None` if the operator has chosen their size.
    pub fn receive_buffer_bytes(self, config: &NodeConfig) -> Option<u64> {
        let is_automatic = config.has_default(keys::SOCKET_RECEIVE_BUFFER_BYTES);
        is_automatic.then(|| 2 * self.eighth())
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

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    /// The MiB for requests, receive buffers, the cleaner and the remote cache.
    fn shares(budget_mib: u64, extra: &str) -> [Option<u64>; 4] {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@n1:9093\n{extra}"
        );
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let config = &NodeConfig::from_properties(&properties).unwrap().0;
        let budget = MemoryBudget(budget_mib << 20);
        let bytes = [
            budget.request_bytes(config),
            budget.receive_buffer_bytes(config),
            Some(budget.dedupe_bytes(config)),
            Some(budget.remote_cache_bytes(config)),
        ];
        bytes.map(|bytes| Some(bytes? >> 20))
    }

    #[test]
    fn limits_follow_the_budget() {
        assert_eq!(shares(16, ""), [8, 16, 8, 8].map(Some));
        assert_eq!(shares(512, ""), [64, 128, 64, 64].map(Some));
        assert_eq!(shares(8192, ""), [1024, 2048, 128, 64].map(Some));
    }

    #[test]
    fn a_key_that_is_set_overrides_its_share() {
        let keys = "queued.max.request.bytes=-1\nsocket.receive.buffer.bytes=-1\n\
                    log.cleaner.dedupe.buffer.size=134217728\nremote.storage.cache.bytes=67108864";
        assert_eq!(shares(128, keys), [None, None, Some(128), Some(64)]);
        let requests = shares(128, "queued.max.request.bytes=209715200")[0];
        assert_eq!(requests, Some(200));
    }
}
