//! The memory budget, the limit and use of each pool of buffers, and the entries of coordinators, which no pool limits.

use milena_base::Instant;
use milena_metrics::{Family, Kind, Label, Sink};

use crate::broker::Broker;
use crate::counters::machine::{PoolUsage, SystemStats};

static BUDGET: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "milena_memory_budget_bytes",
    "The memory from which the limits of the pools are derived.",
);
static LIMIT: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "milena_memory_pool_limit_bytes",
    "The limit of a pool of buffers.",
);
static USED: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "milena_memory_pool_used_bytes",
    "The bytes of a pool that are in use or reserved.",
);
static WAITING: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "milena_memory_pool_waiting_connections",
    "The connections that wait for memory of a pool.",
);
static REFUSALS: Family<'static> = Family::without_bean(
    Kind::Counter,
    "milena_memory_pool_refusals_total",
    "How often a pool has had no room for a client.",
);
static GROUPS: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "milena_memory_groups",
    "The groups that this node coordinates.",
);
static TRANSACTIONAL_IDS: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "milena_memory_transactional_ids",
    "The transactional ids that this node coordinates.",
);

/// The pools other than those of the connections, which `node` owns.
pub fn broker_pools(broker: &Broker) -> Vec<PoolUsage> {
    let budget = broker.view.memory_budget();
    let layers = broker.view.layers();
    let named = broker.view.pools.named().into_iter();
    let mut pools = Vec::from_iter(named.map(|(name, pool)| PoolUsage {
        name,
        limit_bytes: pool.limit_bytes(),
        used_bytes: pool.used_bytes(),
        waiting: None,
        refusals: Some(pool.refusals()),
    }));
    let sessions = broker.waiting.sessions.stats();
    pools.push(PoolUsage {
        name: "fetch_sessions",
        limit_bytes: budget.fetch_session_bytes(),
        used_bytes: sessions.bytes,
        waiting: None,
        refusals: Some(sessions.refused_for_memory),
    });
    pools.push(PoolUsage {
        name: "cleaner",
        limit_bytes: budget.dedupe_bytes(layers.current()),
        used_bytes: broker.view.counts.cleaner.dedupe_bytes.get().max(0) as u64,
        waiting: None,
        refusals: None,
    });
    pools.extend(broker.remote.storage.as_ref().map(|storage| PoolUsage {
        name: "remote_cache",
        limit_bytes: budget.remote_cache_bytes(layers.current()),
        used_bytes: storage.cache_usage().bytes as u64,
        waiting: None,
        refusals: None,
    }));
    pools
}

/// Samples the refusals of the broker's pools and of `node_pools`, for the doctor, and warns about new ones.
pub fn report_refusals(broker: &Broker, node_pools: impl Iterator<Item = PoolUsage>, now: Instant) {
    let view = &broker.view;
    for usage in node_pools.chain(broker_pools(broker)) {
        let largest_group = || {
            let mut pools = view.pools.named().into_iter();
            let (_, pool) = pools.find(|(name, _)| *name == usage.name)?;
            pool.largest_holder()
        };
        let refusing_pools = &view.counts.refusing_pools;
        if let Some(report) = refusing_pools.observe(&usage, largest_group, now) {
            tracing::warn!(
                pool = usage.name,
                refusals = report.refusals,
                used_bytes = usage.used_bytes,
                limit_bytes = usage.limit_bytes,
                largest_group = report.largest_group.as_deref(),
                largest_group_bytes = report
                    .largest_group
                    .as_ref()
                    .map(|_| report.largest_group_bytes),
                "a memory pool is nearly full, and has refused clients: give the node more memory, or stop the \
                 application that fills the pool (docs/reference/memory.md)"
            );
        }
    }
}

pub(super) fn collect(broker: &Broker, stats: &SystemStats, sink: &mut dyn Sink) {
    let mut pools = stats.memory_pools.clone();
    pools.extend(broker_pools(broker));
    sink.single(&BUDGET, broker.view.memory_budget().0 as f64);
    let mut emit = |family, value: fn(&PoolUsage) -> Option<u64>| {
        if sink.family(family) {
            for (name, value) in pools.iter().filter_map(|it| Some((it.name, value(it)?))) {
                sink.series(&[("pool", Label::Text(name))], value as f64);
            }
        }
    };
    emit(&LIMIT, |pool| Some(pool.limit_bytes));
    emit(&USED, |pool| Some(pool.used_bytes));
    emit(&WAITING, |pool| pool.waiting);
    emit(&REFUSALS, |pool| pool.refusals);

    let counts = &broker.view.counts.memory;
    sink.single(&GROUPS, counts.groups.get() as f64);
    sink.single(&TRANSACTIONAL_IDS, counts.transactional_ids.get() as f64);
}
