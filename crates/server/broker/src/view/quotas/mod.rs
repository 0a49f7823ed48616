//! Client quotas: usage tracking and throttle times (KIP-13, KIP-124, KIP-219, KIP-599).

mod limits;

use std::net::IpAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_base::Instant;
use milena_connection::IncomingRequest;
use milena_protocol::{ApiKey, DescribeClusterRequest, FetchRequest, Message};
use milena_quota::{Allowance, Bucket, ExpiringMap, Rate, Windows};

use super::settings::Settings;
use crate::events::caller::{Caller, Operation, Resource};
use crate::events::controller_call::ControllerCall;
use crate::events::peers::PeerRequest;
pub use limits::ClientQuota;
pub(crate) use limits::QuotaKind;
use limits::{QuotaLimits, QuotaScope};

/// The maximum number of clients tracked per kind of quota. Beyond it, the least recently used are evicted early.
const CLIENTS_MAX: usize = 50_000;
/// How long an unused bucket is kept, like Kafka's sensors.
const BUCKET_EXPIRY: Duration = Duration::from_hours(1);

/// Inter-node and authentication APIs, which are exempt from the request time quota.
const TIME_QUOTA_EXEMPT_APIS: &[ApiKey] = &[
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::WriteTxnMarkers,
    ApiKey::Vote,
    ApiKey::BeginQuorumEpoch,
    ApiKey::EndQuorumEpoch,
    ApiKey::AlterPartition,
    ApiKey::Envelope,
    ApiKey::FetchSnapshot,
    ApiKey::BrokerRegistration,
    ApiKey::BrokerHeartbeat,
    ApiKey::AllocateProducerIds,
    ApiKey::ControllerRegistration,
    ApiKey::AssignReplicasToDirs,
    ApiKey::UpdateRaftVoter,
];

type PerClient<V> = Mutex<ExpiringMap<QuotaScope, V>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while held")
}

/// Rounds to whole milliseconds, as in responses.
fn round_to_millis(wait: Duration) -> i32 {
    let rounded = wait.saturating_add(Duration::from_micros(500)).as_millis();
    i32::try_from(rounded).unwrap_or(i32::MAX)
}

/// The quota state of a node. Shared by all threads.
pub struct Quotas {
    /// A bit for each [`QuotaKind`] that has any quota. Without quotas, a request costs only this one load.
    active_kinds: AtomicU8,
    limits: ArcSwap<QuotaLimits>,
    windows: Windows,
    mutation_windows: Windows,
    produce_rates: PerClient<Rate>,
    fetch_rates: PerClient<Rate>,
    request_time_rates: PerClient<Rate>,
    mutation_buckets: PerClient<Bucket>,
}

impl Quotas {
    pub(super) fn new(settings: &Settings) -> Quotas {
        let windows = settings.client_quota_windows;
        let clients_max = CLIENTS_MAX.min(settings.memory_budget.quota_clients());
        let rates = || Mutex::new(ExpiringMap::new(windows.total(), clients_max));
        Quotas {
            active_kinds: AtomicU8::new(0),
            limits: ArcSwap::default(),
            windows,
            mutation_windows: settings.mutation_windows,
            produce_rates: rates(),
            fetch_rates: rates(),
            request_time_rates: rates(),
            mutation_buckets: Mutex::new(ExpiringMap::new(BUCKET_EXPIRY, clients_max)),
        }
    }

    /// Applies the quotas from the metadata. Recorded usage is kept.
    pub(super) fn set(&self, quotas: &milena_metadata::Quotas) {
        let limits = QuotaLimits::new(quotas);
        let kinds = limits.active_kinds();
        self.limits.store(limits.into());
        self.active_kinds.store(kinds, Ordering::Release);
    }

    /// The quota of this kind that applies to a client, if any.
    pub(crate) fn find(&self, kind: QuotaKind, caller: &Caller) -> Option<ClientQuota> {
        if self.active_kinds.load(Ordering::Relaxed) & kind.bit() == 0 {
            return None;
        }
        let client_id = caller.client_id.as_deref().unwrap_or_default();
        let limits = self.limits.load();
        limits.find(kind, caller.principal.name(), client_id)
    }

    /// The throttle time of this request in milliseconds. Also records the bytes of a produce request.
    pub(crate) fn throttle_time_ms(&self, caller: &Caller, incoming: &IncomingRequest) -> i32 {
        if self.active_kinds.load(Ordering::Relaxed) == 0 {
            return 0;
        }
        let windows = self.windows;
        let now = caller.now.mono;
        let is_produce = incoming.api == ApiKey::Produce;
        let produced = is_produce.then(|| self.find(QuotaKind::ProduceBytes, caller));
        let byte_throttle = produced.flatten().map(|limit| {
            let mut clients = lock(&self.produce_rates);
            let rate = clients.get(&limit.scope, now);
            rate.record(incoming.body.len() as f64, windows, now);
            rate.throttle_time(limit.quota, windows, now)
        });
        let time_throttle = self.time_quota(caller, incoming).map(|limit| {
            let mut clients = lock(&self.request_time_rates);
            let wait = clients
                .get(&limit.scope, now)
                .throttle_time(limit.quota, windows, now);
            wait.min(windows.size)
        });
        round_to_millis(byte_throttle.max(time_throttle).unwrap_or_default())
    }

    /// The request time quota, if the I/O layer must time this request. See [`Quotas::record_time`].
    pub fn time_quota(&self, caller: &Caller, incoming: &IncomingRequest) -> Option<ClientQuota> {
        let limit = self.find(QuotaKind::RequestTime, caller)?;
        (!is_inter_node(caller, incoming)).then_some(limit)
    }

    /// Records the duration of a timed request.
    pub fn record_time(&self, limit: &ClientQuota, time: Duration, now: Instant) {
        let percent = time.as_secs_f64() * 100.0;
        let mut clients = lock(&self.request_time_rates);
        clients
            .get(&limit.scope, now)
            .record(percent, self.windows, now);
    }

    /// The maximum size of one fetch response. A larger one could never fit the quota.
    pub(crate) fn fetch_bytes_max(&self, limit: &ClientQuota) -> usize {
        (limit.quota * self.windows.shortest().as_secs_f64()) as usize
    }

    /// Records a consumer's fetched bytes and returns the throttle time in milliseconds. Returns it as `Err` if the
    /// response must be empty.
    pub(crate) fn record_fetch(
        &self,
        limit: &ClientQuota,
        bytes: usize,
        now: Instant,
    ) -> Result<i32, i32> {
        let mut clients = lock(&self.fetch_rates);
        let rate = clients.get(&limit.scope, now);
        let result = rate.take(bytes as f64, limit.quota, self.windows, now);
        let wait = result.map(|()| rate.throttle_time(limit.quota, self.windows, now));
        wait.map(round_to_millis)
            .map_err(|wait| round_to_millis(wait).max(1))
    }

    /// The number of partitions that a controller request may create or delete, if its client has a mutation quota.
    pub(crate) fn mutation_allowance(
        &self,
        call: &ControllerCall,
        now: Instant,
    ) -> Option<Allowance> {
        let caller = &call.client.as_ref()?.caller;
        // The first version that supports THROTTLING_QUOTA_EXCEEDED.
        let strict_version_min = match call.request.api() {
            ApiKey::CreateTopics => 6,
            ApiKey::DeleteTopics => 5,
            ApiKey::CreatePartitions => 3,
            _ => return None,
        };
        let limit = self.find(QuotaKind::Mutations, caller)?;
        let bucket = *lock(&self.mutation_buckets).get(&limit.scope, now);
        let is_strict = caller.version() >= strict_version_min;
        let windows = self.mutation_windows;
        Some(Allowance::new(bucket, limit.quota, windows, is_strict, now))
    }

    /// Records the allowance that remains after a request was processed.
    pub(crate) fn record_mutations(
        &self,
        call: &mut ControllerCall,
        remaining: Allowance,
        now: Instant,
    ) {
        let client = call.client.as_ref();
        let limit = client.and_then(|client| self.find(QuotaKind::Mutations, &client.caller));
        if let Some(limit) = limit {
            *lock(&self.mutation_buckets).get(&limit.scope, now) = remaining.into_bucket();
        }
        call.throttle(round_to_millis(remaining.throttle_time()));
    }

    /// The current average usage of clients with a quota, in bytes per second or percent of a thread.
    pub(crate) fn usage(&self, now: Instant) -> Vec<(QuotaKind, QuotaScope, f64)> {
        let kinds = [
            (QuotaKind::ProduceBytes, &self.produce_rates),
            (QuotaKind::FetchBytes, &self.fetch_rates),
            (QuotaKind::RequestTime, &self.request_time_rates),
        ];
        let mut all = Vec::new();
        for (kind, clients) in kinds {
            for (scope, rate) in lock(clients).iter_mut() {
                all.push((kind, scope.clone(), rate.average(self.windows, now)));
            }
        }
        all
    }

    /// Expires inactive clients.
    pub(crate) fn expire(&self, now: Instant) {
        for rates in [
            &self.produce_rates,
            &self.fetch_rates,
            &self.request_time_rates,
        ] {
            lock(rates).evict(now);
        }
        lock(&self.mutation_buckets).evict(now);
    }

    /// `connection_creation_rate` of an address, if there is any.
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        self.limits.load().address_rate(address)
    }
}

fn is_inter_node(caller: &Caller, incoming: &IncomingRequest) -> bool {
    let is_fetch = incoming.api == ApiKey::Fetch;
    // A throttled probe would look like a sick broker.
    let is_probe = incoming.api == ApiKey::DescribeCluster && is_health_probe(incoming);
    (TIME_QUOTA_EXEMPT_APIS.contains(&incoming.api)
        || is_fetch && is_follower_fetch(incoming)
        || is_probe)
        && caller.may(Operation::ClusterAction, Resource::Cluster)
}

fn is_health_probe(incoming: &IncomingRequest) -> bool {
    let request = DescribeClusterRequest::from_bytes(incoming.body.clone(), incoming.version);
    request.is_ok_and(|request| request.probing_broker_id >= 0)
}

fn is_follower_fetch(incoming: &IncomingRequest) -> bool {
    let request = FetchRequest::from_bytes(incoming.body.clone(), incoming.version);
    request.is_ok_and(|fetch| fetch.replica_id.max(fetch.replica_state.replica_id) >= 0)
}
