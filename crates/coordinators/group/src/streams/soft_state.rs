//! The soft state of streams groups. It is lost when the coordinator moves, and rebuilt from heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BytePool, HeldBytes, Instant};
use milena_protocol::Str;

use crate::config::{GroupConfig, StreamsGroupSettings};
use crate::record::Task;
use crate::streams::configure::ConfiguredTopology;
use crate::topics::{MetadataCache, Topics};

/// The state that the streams groups of one partition share.
pub(crate) struct StreamsGroups {
    pub(crate) config: Arc<GroupConfig>,
    pub(crate) topics: Arc<dyn Topics + Send + Sync>,
    pub(crate) metadata: MetadataCache,
    soft_states: BTreeMap<Str, SoftState>,
}

#[derive(Debug, Default)]
pub(crate) struct SoftState {
    /// The topology with its topics as of the last refresh.
    pub(crate) configured_topology: Option<Arc<ConfiguredTopology>>,
    /// Each member's task offsets and task end offsets.
    pub(crate) offsets: BTreeMap<Str, ReportedOffsets>,
    pub(crate) end_offsets: BTreeMap<Str, ReportedOffsets>,
    /// Incremented when members must receive new endpoint information.
    pub(crate) endpoints_epoch: i32,
    /// The member that requested an application shutdown.
    pub(crate) shutdown_requested_by: Option<Str>,
    pub(crate) description_backoff: Option<DescriptionRequestBackoff>,
}

/// The offsets of one member. No record limits them, so they count against a pool.
#[derive(Debug)]
pub(crate) struct ReportedOffsets {
    pub(crate) by_task: BTreeMap<Task, i64>,
    _held: HeldBytes,
}

impl ReportedOffsets {
    /// Returns `None` if they do not fit. The assignor then knows only the member's current tasks.
    pub(crate) fn new(
        by_task: BTreeMap<Task, i64>,
        pool: &BytePool,
        group: &str,
    ) -> Option<ReportedOffsets> {
        // The nodes of a map can be half empty.
        let held = pool.try_hold(2 * by_task.len() * size_of::<(Task, i64)>())?;
        Some(ReportedOffsets {
            by_task,
            _held: held.held_by(group),
        })
    }
}

/// When members were last asked to describe a topology.
#[derive(Debug)]
pub(crate) struct DescriptionRequestBackoff {
    pub(crate) topology_epoch: i32,
    pub(crate) attempts: u32,
    pub(crate) retry_at: Instant,
}

impl StreamsGroups {
    pub(crate) fn new(
        config: Arc<GroupConfig>,
        topics: Arc<dyn Topics + Send + Sync>,
    ) -> StreamsGroups {
        StreamsGroups {
            config,
            topics,
            metadata: MetadataCache::default(),
            soft_states: BTreeMap::new(),
        }
    }

    pub(crate) fn topics_changed(&mut self, names: &[Str], is_affected: impl Fn(&Str) -> bool) {
        self.metadata.invalidate(names);
        self.metadata.retain(|id| !is_affected(id));
    }

    pub(crate) fn remove_cached(&mut self, group_id: &Str) {
        self.metadata.remove(group_id);
        self.soft_states.remove(group_id);
    }

    /// Drops the entries of groups that do not exist. An entry is added before its group is written, and some groups
    /// never are.
    pub(crate) fn retain_cached(&mut self, exists: impl Fn(&Str) -> bool) {
        self.metadata.retain(&exists);
        self.soft_states.retain(|id, _| exists(id));
    }

    pub(crate) fn soft_state_mut(&mut self, group_id: &Str) -> &mut SoftState {
        self.soft_states.entry(group_id.clone()).or_default()
    }

    pub(crate) fn soft_state(&self, group_id: &str) -> Option<&SoftState> {
        self.soft_states.get(group_id)
    }

    pub(crate) fn settings_of(&self, group_id: &str) -> StreamsGroupSettings {
        let overrides = self.topics.streams_settings(group_id);
        overrides.unwrap_or_else(|| self.config.streams.defaults.clone())
    }
}
