//! Milena's field `Memory` of DescribeLogDirs, from which the doctor explains what fills a broker's memory.

use milena_config::{NodeConfig, keys};
use milena_metrics::FamilyFilter;
use milena_protocol::describe_log_dirs_response::MemoryUse;

use crate::view::View;

/// Returns the default, which is not sent, if the doctor has no use for the field.
pub(super) fn describe(view: &View) -> MemoryUse {
    let counts = &view.counts.memory;
    let budget = view.memory_budget();
    let resident_bytes = counts.resident_bytes.get();
    let is_near_budget = budget.is_nearly_used(resident_bytes as u64);
    let exports_groups = exports_groups(view.layers().current());
    if !is_near_budget && !exports_groups {
        return MemoryUse::default();
    }

    MemoryUse {
        budget_bytes: i64::try_from(budget.0).unwrap_or(i64::MAX),
        resident_bytes,
        is_near_budget,
        groups: counts.groups.get(),
        offsets: counts.offsets.get(),
        transactional_ids: counts.transactional_ids.get(),
        producer_ids: counts.producer_ids.get(),
        schemas: counts.schemas.get(),
        exports_groups,
    }
}

/// Whether `/metrics` has series for each committed offset.
fn exports_groups(config: &NodeConfig) -> bool {
    let filter = FamilyFilter {
        only: Vec::new(),
        except: config.get(keys::METRICS_EXCLUDE).to_vec(),
    };
    let listener = config.get(keys::METRICS_LISTENER);
    listener.is_some_and(|address| !address.trim().is_empty())
        && filter.includes("kafka_consumergroup_lag")
}
