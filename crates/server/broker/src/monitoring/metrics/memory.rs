//! The memory budget, the limit and use of each pool of buffers, and the entries of coordinators, which no pool limits.

use milena_base::{BytePool, Instant};
use milena_group::LatestRefusal;
use milena_metrics::{Family, Kind, Label, Sink};
use milena_protocol::describe_log_dirs_response::RefusingPool;

use crate::broker::Broker;
use crate::counters::machine::{PoolUsage, SystemStats};
use crate::counters::refusals::HolderKind;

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
    let mut pools = Vec::from_iter(named.map(|(name, _, pool)| usage_of(name, pool)));
    pools.push(fetch_session_usage(broker));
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

/// The limits that apply to each group separately, by their names among those of the pools.
fn group_limits(broker: &Broker) -> [(&'static str, Option<LatestRefusal>); 2] {
    let groups = &broker.view.pools.groups;
    [
        ("regex_subscriptions", groups.regex_refusals.latest()),
        ("streams_tasks", groups.task_refusals.latest()),
    ]
}

fn usage_of(name: &'static str, pool: &BytePool) -> PoolUsage {
    PoolUsage {
        name,
        limit_bytes: pool.limit_bytes(),
        used_bytes: pool.used_bytes(),
        waiting: None,
        refusals: Some(pool.refusals()),
    }
}

fn fetch_session_usage(broker: &Broker) -> PoolUsage {
    let sessions = broker.waiting.sessions.stats();
    PoolUsage {
        name: "fetch_sessions",
        limit_bytes: broker.view.memory_budget().fetch_session_bytes(),
        used_bytes: sessions.bytes,
        waiting: None,
        refusals: Some(sessions.refused_for_memory),
    }
}

/// Samples the refusals of the broker's pools and of the node's pool for unread `responses`, for the doctor, and warns
/// about new ones. The node's other pools queue their clients.
pub fn report_refusals(broker: &Broker, responses: &BytePool, now: Instant) {
    let pools = &broker.view.pools;
    let refusing_pools = &broker.view.counts.refusing_pools;
    let mut reports = Vec::new();

    let responses = ("responses", HolderKind::ClientId, responses);
    for (name, kind, pool) in pools.named().into_iter().chain([responses]) {
        let usage = usage_of(name, pool);
        reports.extend(refusing_pools.observe(&usage, kind, || pool.largest_holder(), now));
    }

    let usage = fetch_session_usage(broker);
    let owner = || broker.waiting.sessions.largest_owner();
    reports.extend(refusing_pools.observe(&usage, HolderKind::Principal, owner, now));

    // The group that such a limit has last refused stands for the pool.
    for (name, latest) in group_limits(broker) {
        let Some(latest) = latest else { continue };
        let usage = PoolUsage {
            name,
            limit_bytes: pools.groups.assignment_bytes_max as u64,
            used_bytes: latest.bytes,
            waiting: None,
            refusals: Some(latest.total),
        };
        let group = || Some((latest.group, latest.bytes));
        reports.extend(refusing_pools.observe(&usage, HolderKind::Group, group, now));
    }

    reports.iter().for_each(warn_about);
}

fn warn_about(report: &RefusingPool) {
    let holder = report.largest_holder.as_deref();
    tracing::warn!(
        pool = report.name.as_str(),
        refusals = report.refusals,
        used_bytes = report.used_bytes,
        limit_bytes = report.limit_bytes,
        holder_kind = holder.map(|_| report.holder_kind.as_str()),
        largest_holder = holder,
        largest_holder_bytes = holder.map(|_| report.largest_holder_bytes),
        "a memory pool is nearly full, and has refused clients: give the node more memory, or stop the application \
         that fills the pool (docs/reference/memory.md)"
    );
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
    if sink.family(&REFUSALS) {
        let of_groups = group_limits(broker).map(|(name, it)| (name, it.map_or(0, |it| it.total)));
        let counts = pools.iter().filter_map(|it| Some((it.name, it.refusals?)));
        for (name, count) in counts.chain(of_groups) {
            sink.series(&[("pool", Label::Text(name))], count as f64);
        }
    }

    let counts = &broker.view.counts.memory;
    sink.single(&GROUPS, counts.groups.get() as f64);
    sink.single(&TRANSACTIONAL_IDS, counts.transactional_ids.get() as f64);
}
