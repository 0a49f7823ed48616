//! The pools of memory that connections share. A large request reserves its size before it is read, and the reservation
//! ends when the last slice of its buffer is dropped. Small requests fit in a connection's read-ahead buffer and never
//! wait.
//!
//! If others wait, a slow sender is paused: it keeps only the memory for what has arrived, and queues again for the rest.
//! Paused requests hold at most half of a pool, and a request takes at most a quarter, so the first in the queue can
//! always complete. Larger requests have a pool of their own, in which none is paused, because one may need all of it. As
//! in Kafka, clients' requests thus take at most `queued.max.request.bytes` and `socket.request.max.bytes` together.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use milena_base::BytePool;
use milena_broker::monitoring::PoolUsage;
use milena_broker::settings::MemoryBudget;
use milena_config::{NodeConfig, keys};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::send_queues::LongSendQueues;

/// The memory for the large requests of other brokers. A quarter of it fits a Fetch request for 200,000 partitions.
const INTER_BROKER_BYTES: u64 = 32 << 20;
/// The memory for the large requests of clients that have not logged in. It fits 128 Kerberos tokens of 64 KiB.
const LOGIN_BYTES: u32 = 8 << 20;

/// A sum to which several owners contribute.
#[derive(Clone, Default)]
pub struct Total(Arc<AtomicU64>);

impl Total {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn add(&self, amount: u64) -> Contribution {
        self.0.fetch_add(amount, Ordering::Relaxed);
        let total = self.clone();
        Contribution { total, amount }
    }
}

/// A part of a [`Total`], which is subtracted when it is dropped.
pub struct Contribution {
    total: Total,
    amount: u64,
}

impl Drop for Contribution {
    fn drop(&mut self) {
        self.total.0.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

/// Memory that requests reserve in the order of their arrival.
pub struct RequestPool {
    name: &'static str,
    limit_bytes: u64,
    free: Arc<Semaphore>,
    /// The memory that paused requests may still keep.
    pausable: Arc<Semaphore>,
    used_bytes: Total,
    waiting: WaitingRequests,
}

/// When each request in a pool's queue began to wait, in the order of arrival.
#[derive(Default)]
struct WaitingRequests(Mutex<BTreeMap<u64, Instant>>);

/// An entry of [`WaitingRequests`], which is removed when this is dropped.
struct WaitingRequest<'a> {
    requests: &'a WaitingRequests,
    key: u64,
}

impl WaitingRequests {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.0.lock().expect("no panic while held")
    }

    fn add(&self) -> WaitingRequest<'_> {
        let mut entries = self.entries();
        let key = entries.last_key_value().map_or(0, |(last, _)| last + 1);
        entries.insert(key, Instant::now());
        WaitingRequest {
            requests: self,
            key,
        }
    }

    fn count(&self) -> u64 {
        self.entries().len() as u64
    }

    fn longest_wait(&self) -> Option<Duration> {
        self.entries().values().next().map(Instant::elapsed)
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        self.requests.entries().remove(&self.key);
    }
}

/// A place in the queue of a pool.
pub type PendingReservation = Pin<Box<dyn Future<Output = Reservation> + Send>>;

impl RequestPool {
    fn new(name: &'static str, limit_bytes: u64, may_pause: bool) -> Arc<RequestPool> {
        let permits = limit_bytes.min(Semaphore::MAX_PERMITS as u64) as usize;
        Arc::new(RequestPool {
            name,
            limit_bytes,
            free: Arc::new(Semaphore::new(permits)),
            pausable: Arc::new(Semaphore::new(if may_pause { permits / 2 } else { 0 })),
            used_bytes: Total::default(),
            waiting: WaitingRequests::default(),
        })
    }

    fn admits(&self, bytes: u32) -> bool {
        u64::from(bytes) <= self.limit_bytes / 4
    }

    /// Fails if too little is free, or if other requests wait.
    pub fn try_reserve(self: &Arc<Self>, bytes: u32) -> Option<Reservation> {
        let permit = self.free.clone().try_acquire_many_owned(bytes);
        Some(self.reservation(permit.ok()?, bytes))
    }

    pub fn reserve(self: &Arc<Self>, bytes: u32) -> PendingReservation {
        let pool = self.clone();
        Box::pin(async move {
            let _waiting = pool.waiting.add();
            let permit = pool.free.clone().acquire_many_owned(bytes);
            pool.reservation(permit.await.expect("the semaphore is never closed"), bytes)
        })
    }

    fn reservation(self: &Arc<Self>, permit: OwnedSemaphorePermit, bytes: u32) -> Reservation {
        Reservation {
            permit,
            used: self.used_bytes.add(bytes.into()),
            pool: self.clone(),
            pause: None,
        }
    }

    fn usage(&self) -> PoolUsage {
        PoolUsage {
            name: self.name,
            limit_bytes: self.limit_bytes,
            used_bytes: self.used_bytes.get(),
            waiting: Some(self.waiting.count()),
            refusals: None,
        }
    }
}

/// The memory of one request.
pub struct Reservation {
    permit: OwnedSemaphorePermit,
    used: Contribution,
    pool: Arc<RequestPool>,
    /// While it is paused: its part of `pausable`, and the bytes that it has returned.
    pause: Option<(OwnedSemaphorePermit, u32)>,
}

impl Reservation {
    /// Whether other requests wait for memory of the same pool.
    pub fn is_contended(&self) -> bool {
        self.pool.waiting.count() > 0
    }

    /// Returns the memory of the bytes that have not arrived. Fails if paused requests hold too much already.
    pub fn pause(&mut self, missing_bytes: usize) -> bool {
        let kept = self.permit.num_permits().saturating_sub(missing_bytes) as u32;
        let Ok(paused) = self
            .pool
            .pausable
            .clone()
            .try_acquire_many_owned(kept.max(1))
        else {
            return false;
        };
        drop(self.permit.split(missing_bytes));
        self.used = self.pool.used_bytes.add(kept.into());
        self.pause = Some((paused, missing_bytes as u32));
        true
    }

    /// Queues for the memory that [`Reservation::pause`] has returned.
    pub fn resume(mut self) -> PendingReservation {
        Box::pin(async move {
            if let Some((_paused, missing_bytes)) = self.pause.take() {
                let rest = self.pool.reserve(missing_bytes).await;
                self.permit.merge(rest.permit);
                self.used = self.pool.used_bytes.add(self.permit.num_permits() as u64);
            }
            self
        })
    }

    /// Returns the same bytes, which keep the reservation until their last slice is dropped.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes {
            bytes,
            _reservation: self,
        })
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// All pools of a node's connections.
pub struct MemoryPools {
    /// `None` if the operator has disabled the limit.
    requests: Option<Arc<RequestPool>>,
    oversized_requests: Arc<RequestPool>,
    inter_broker_requests: Arc<RequestPool>,
    /// Strangers can fill this pool, so no other request uses it, and no key disables it.
    logins: Arc<RequestPool>,
    /// The bytes of responses that wait for room in their sockets. File slices take no memory and are not counted.
    /// Its refusals are the connections that were closed because their responses did not fit.
    pub responses: BytePool,
    /// The number of responses that wait for a socket or a disk.
    pub queued_responses: Total,
    pub long_send_queues: LongSendQueues,
}

impl MemoryPools {
    pub fn new(config: &NodeConfig, budget: MemoryBudget) -> MemoryPools {
        let request_bytes_max = config.get(keys::SOCKET_REQUEST_MAX_BYTES).max(1) as u32;
        let requests = budget.request_bytes(config);
        MemoryPools {
            requests: requests.map(|bytes| RequestPool::new("requests", bytes, true)),
            oversized_requests: RequestPool::new(
                "oversized_requests",
                request_bytes_max.into(),
                false,
            ),
            inter_broker_requests: RequestPool::new(
                "inter_broker_requests",
                INTER_BROKER_BYTES,
                true,
            ),
            logins: RequestPool::new("logins", LOGIN_BYTES.into(), false),
            responses: BytePool::new(budget.response_bytes()),
            queued_responses: Total::default(),
            long_send_queues: LongSendQueues::new(config, budget),
        }
    }

    /// The pool for a large request, or `None` if requests are not limited.
    pub fn pool_for(&self, bytes: u32, is_from_broker: bool) -> Option<&Arc<RequestPool>> {
        let requests = self.requests.as_ref()?;
        Some(
            if is_from_broker && self.inter_broker_requests.admits(bytes) {
                &self.inter_broker_requests
            } else if requests.admits(bytes) {
                requests
            } else {
                &self.oversized_requests
            },
        )
    }

    /// If `sasl.server.max.receive.size` allows a request that is larger than the pool, it takes all of it.
    pub fn reserve_for_login(&self, bytes: u32) -> PendingReservation {
        self.logins.reserve(bytes.min(LOGIN_BYTES))
    }

    /// Each connection may get one response beyond the pool's limit, but only until that is exceeded twice.
    pub fn are_responses_exhausted(&self) -> bool {
        self.responses.used_bytes() / 2 > self.responses.limit_bytes()
    }

    pub fn are_responses_over_limit(&self) -> bool {
        self.responses.used_bytes() > self.responses.limit_bytes()
    }

    /// The total and free bytes for clients' requests, or `None` without a limit.
    pub fn request_memory(&self) -> Option<(usize, usize)> {
        let usage = self.requests.as_ref()?.usage();
        let free = usage.limit_bytes.saturating_sub(usage.used_bytes);
        Some((usage.limit_bytes as usize, free as usize))
    }

    fn request_pools(&self) -> impl Iterator<Item = &Arc<RequestPool>> {
        let requests = self.requests.iter();
        requests.flat_map(|it| [it, &self.oversized_requests, &self.inter_broker_requests])
    }

    /// The longest wait for memory that has not ended, and its pool.
    pub fn longest_wait(&self) -> Option<(Duration, PoolUsage)> {
        let pools = self.request_pools();
        let waits = pools.filter_map(|pool| Some((pool.waiting.longest_wait()?, pool.usage())));
        waits.max_by_key(|(wait, _)| *wait)
    }

    pub fn usage(&self) -> impl Iterator<Item = PoolUsage> {
        let requests = self.request_pools().chain([&self.logins]);
        let responses = PoolUsage {
            name: "responses",
            limit_bytes: self.responses.limit_bytes(),
            used_bytes: self.responses.used_bytes(),
            waiting: None,
            refusals: Some(self.responses.refusals()),
        };
        requests.map(|pool| pool.usage()).chain([responses])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_ends_with_the_last_slice_of_its_buffer() {
        let pool = RequestPool::new("requests", 100, true);
        let body = pool
            .try_reserve(100)
            .unwrap()
            .attach_to(vec![7; 100].into());
        let name = body.slice(..3);
        drop(body);
        assert!(pool.try_reserve(1).is_none());
        assert_eq!(pool.usage().used_bytes, 100);
        drop(name);
        assert_eq!(pool.usage().used_bytes, 0);
        assert!(pool.try_reserve(100).is_some());
    }
}
