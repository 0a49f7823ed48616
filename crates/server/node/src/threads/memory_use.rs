//! Warns when the resident memory nears the budget, and samples the refusals of the pools.
//!
//! Groups, transactional ids, producer ids and schemas stay in memory, and an application that keeps creating them
//! eventually gets the node killed. Refusing new ones would let that application lock out all others, so the node only
//! reports their counts. The watchdog samples the memory. A short-lived thread counts and logs, because counting the
//! producer ids locks every log, and the watchdog must never wait for a disk.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::monitoring::metrics::{broker_pools, producer_id_count, report_refusals};
use milena_metrics::{Family, Label, Sink};
use tracing::warn;

use crate::context::NodeContext;
use crate::os::{platform, thread};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct MemoryUse {
    next_sample_at: Instant,
    next_log_at: Instant,
    reporter: Option<JoinHandle<()>>,
}

impl MemoryUse {
    pub(super) fn check(&mut self, node: &Arc<NodeContext>, now: Instant) {
        if now < self.next_sample_at {
            return;
        }
        self.next_sample_at = now + SAMPLE_INTERVAL;
        report_refusals(&node.broker, &node.memory.responses, now);
        let Some(resident_bytes) = platform::resident_bytes() else {
            return;
        };
        let view = &node.broker.view;
        view.counts.memory.resident_bytes.set(resident_bytes as i64);

        let is_due =
            now >= self.next_log_at && self.reporter.as_ref().is_none_or(JoinHandle::is_finished);
        if is_due && view.memory_budget().is_nearly_used(resident_bytes) {
            self.next_log_at = now + LOG_INTERVAL;
            let node = node.clone();
            self.reporter = thread::try_spawn("memory", move || report(&node, resident_bytes)).ok();
        }
    }
}

fn report(node: &NodeContext, resident_bytes: u64) {
    let view = &node.broker.view;
    let counts = &view.counts.memory;
    let mut schemas = SchemaCount(0);
    node.app_metrics.export(&mut schemas);
    counts.schemas.set(schemas.0);
    counts
        .producer_ids
        .set(producer_id_count(&node.broker) as i64);

    let (holder, holder_bytes) = largest_holder(node);
    warn!(
        groups = counts.groups.get(),
        offsets = counts.offsets.get(),
        transactional_ids = counts.transactional_ids.get(),
        producer_ids = counts.producer_ids.get(),
        schemas = counts.schemas.get(),
        "the node uses {} MiB of its memory budget of {} MiB, and the largest known holder is {holder} with about {} \
         MiB: give it more memory, or stop the application that causes this (docs/operations/memory.md)",
        resident_bytes >> 20,
        view.memory_budget().0 >> 20,
        holder_bytes >> 20
    );
}

/// The pool or the kind of entry that takes the most memory. Pools count their bytes. Entries are only counted, so
/// their memory is estimated from a typical size, which is good enough to rank them.
fn largest_holder(node: &NodeContext) -> (&'static str, u64) {
    let broker = &node.broker;
    let counts = &broker.view.counts.memory;
    let image = broker.view.image();
    let partitions: usize = image.topics.iter().map(|it| it.partitions.len()).sum();
    let entries = [
        ("groups", counts.groups.get(), 2000),
        ("offsets", counts.offsets.get(), 200),
        ("transactional_ids", counts.transactional_ids.get(), 500),
        ("producer_ids", counts.producer_ids.get(), 250),
        ("schemas", counts.schemas.get(), 2000),
        ("partitions", partitions as i64, 500),
        ("replicas", broker.partitions.all_open().len() as i64, 4000),
        (
            "connections",
            broker.view.counts.connections.list().len() as i64,
            2000,
        ),
    ];
    let entries =
        entries.map(|(name, count, typical_bytes)| (name, count.max(0) as u64 * typical_bytes));

    let pools = node.memory.usage().chain(broker_pools(broker));
    let holders = pools
        .map(|pool| (pool.name, pool.used_bytes))
        .chain(entries);
    holders.max_by_key(|(_, bytes)| *bytes).unwrap_or_default()
}

/// Reads the number of schemas from the metrics of the registry, on which this crate does not depend.
struct SchemaCount(i64);

impl Sink for SchemaCount {
    fn family(&mut self, family: &Family<'_>) -> bool {
        family.name == "milena_schema_registry_versions"
    }

    fn series(&mut self, _: &[(&str, Label<'_>)], value: f64) {
        self.0 = value as i64;
    }
}
