//! StreamsGroupHeartbeat: a member joins, reports its tasks, and receives its assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, Standing, reached};
use milena_coordinator::{RequestContext, Response};
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::streams_group_heartbeat_request::{TaskIds, TaskOffset};
use milena_protocol::streams_group_heartbeat_response::{Status, TaskIds as AssignedTasks};
use milena_protocol::streams_group_metadata_value::LastAssignmentConfig;
use milena_protocol::{
    EncodeError, Failable, Message, Str, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, Writer,
};

use crate::config::StreamsGroupSettings;
use crate::context::{
    ShardContext, Timer, is_assignment_due, record_rebalance, schedule_after, schedule_session,
};
use crate::kind::{
    check_group_size, check_instance_id, fenced_epoch_error, instance_in_use_error,
    instance_mismatch_error, reject, unknown_member_error,
};
use crate::memory::{ASSIGNED_BYTES, CountedGroup};
use crate::rebalances::{Cause, Participant};
use crate::record::{StreamsRecord, TargetTasks, Task, group_by_subtopology};
use crate::streams::configure::{ConfiguredTopology, configure};
use crate::streams::group::StreamsGroup;
use crate::streams::member::{MemberState, StreamsMember};
use crate::streams::reconcile::{Reconciler, ReportedTasks};
use crate::streams::soft_state::{ReportedOffsets, StreamsGroups};
use crate::streams::status::StatusCode;
use crate::streams::target::TargetAssignmentBuilder;
use crate::streams::topology::{Topology, from_request};
use crate::streams::{JOIN_EPOCH, LEAVE_STATIC_EPOCH, PendingGroupChange, Write};

/// A heartbeat response, with the internal topics to create on behalf of the client.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeatResult {
    pub response: StreamsGroupHeartbeatResponse,
    pub missing_topics: Vec<CreatableTopic>,
}

impl Failable for StreamsHeartbeatResult {
    fn failed(self, error: ErrorCode) -> StreamsHeartbeatResult {
        StreamsHeartbeatResult::error(error, None)
    }
}

impl Response for StreamsHeartbeatResult {
    fn encode(&self, w: &mut Writer, version: i16) -> Result<(), EncodeError> {
        Message::encode(&self.response, w, version)
    }

    fn set_throttle_time_ms(&mut self, ms: i32) {
        Message::set_throttle_time_ms(&mut self.response, ms);
    }
}

impl StreamsHeartbeatResult {
    pub(crate) fn error(error: ErrorCode, message: Option<String>) -> StreamsHeartbeatResult {
        StreamsHeartbeatResult {
            response: StreamsGroupHeartbeatResponse {
                error_code: error.code(),
                error_message: message.map(Str::from),
                ..Default::default()
            },
            missing_topics: Vec::new(),
        }
    }
}

/// A heartbeat that is being handled.
struct HeartbeatState<'a> {
    request: &'a StreamsGroupHeartbeatRequest,
    version: i16,
    settings: StreamsGroupSettings,
    change: PendingGroupChange,
    /// The static member that this one replaces.
    replaced_id: Option<Str>,
    old_member: StreamsMember,
    new_member: StreamsMember,
    status: Vec<Status>,
}

impl StreamsGroups {
    /// Applies a member's heartbeat and builds the response.
    pub(crate) fn heartbeat(
        &mut self,
        mut change: PendingGroupChange,
        request_context: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, StreamsHeartbeatResult), ApiError> {
        let is_joining = request.member_epoch == JOIN_EPOCH;
        let instance_id = request.instance_id.as_deref();
        self.check_group_size(&change.group, &request.member_id, instance_id)?;
        let (old_member, replaced_id) = match instance_id {
            None => (
                resolve_dynamic_member(&change.group, &request.member_id, is_joining)?,
                None,
            ),
            Some(instance_id) => {
                resolve_static_member(&mut change, request, instance_id, is_joining)?
            }
        };
        check_epoch(&old_member, request)?;
        let mut state = HeartbeatState {
            request,
            version: request_context.api_version,
            settings: self.settings_of(&request.group_id),
            new_member: old_member.updated_from_request(request_context, request),
            change,
            replaced_id,
            old_member,
            status: Vec::new(),
        };
        let mut needs_epoch_bump = state.record_member_change();
        let topology = state.record_topology()?;
        self.check_memory(&state, &topology)?;
        needs_epoch_bump |= self.refresh_topics(&state, &topology, context)?;
        let configured = self.configured_topology(&state);
        state.check_tasks(&configured)?;
        self.store_task_offsets(&state, &configured)?;
        let epoch = self.update_epoch(
            &mut state,
            &topology,
            &configured,
            needs_epoch_bump,
            context,
        )?;
        let (target_epoch, target) = self.update_target(&mut state, &configured, epoch, context);
        state.reconcile(target_epoch, &target, context)?;
        schedule_session(
            &state.change.group.id,
            &state.new_member.id,
            state.settings.session_timeout_ms,
            context,
        );
        let response = self.build_response(&mut state, &topology, &configured, context);
        Ok((Write::new(state.change.records), response))
    }

    fn check_group_size(
        &self,
        group: &StreamsGroup,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ApiError> {
        let is_returning = instance_id.is_some_and(|id| group.static_members.contains_key(id));
        let is_member = is_returning || group.members.contains_key(member_id);
        let max = self.config.streams.members_max;
        check_group_size("streams", group.members.len(), max, is_member)
    }

    fn check_memory(
        &self,
        state: &HeartbeatState<'_>,
        topology: &Topology,
    ) -> Result<(), ApiError> {
        let group = &state.change.group;
        let memory = &self.config.memory;
        if group.topology.is_none() {
            memory.check_growth(topology.memory_bytes, Standing::Newcomer)?;
        }
        let stored_id = state.replaced_id.as_ref().unwrap_or(&state.new_member.id);
        memory.check_member(
            &**group,
            &group.members,
            group.members.get(stored_id),
            &state.new_member,
        )
    }

    /// Only a group without tasks gets an error if the pool has no room, so that a running application continues.
    fn check_assignment(
        &self,
        group: &StreamsGroup,
        configured: &ConfiguredTopology,
        standby_count: usize,
    ) -> Result<(), ApiError> {
        let memory = &self.config.memory;
        let tasks = configured.check_task_count(&group.id, standby_count, memory)?;
        if group.targets.values().all(|target| target.count() == 0) {
            let growth = tasks * ASSIGNED_BYTES;
            memory.check_growth(growth, Standing::established_if(group.is_returning(growth)))?;
        }
        Ok(())
    }

    /// Whether there is memory for the next target.
    fn fits_target(&self, state: &HeartbeatState<'_>, configured: &ConfiguredTopology) -> bool {
        let group = &state.change.group;
        let new = &state.new_member;
        let stored_id = state.replaced_id.as_ref().unwrap_or(&new.id);

        // A process has at most one copy of a task.
        let others = group.members().filter(|it| it.id != *stored_id);
        let others = others
            .map(|it| &it.process_id)
            .filter(|id| **id != new.process_id);
        let standby_count = state
            .settings
            .standby_count()
            .min(BTreeSet::from_iter(others).len());
        let tasks = configured.target_tasks(standby_count);

        let counted = group.counted_tasks();
        let memory = &self.config.memory;
        memory.fits_target(&**group, counted, tasks)
    }

    /// Refreshes the topology's topic metadata if it may be stale. Returns whether it changed.
    fn refresh_topics(
        &mut self,
        state: &HeartbeatState<'_>,
        topology: &Topology,
        context: &ShardContext<'_>,
    ) -> Result<bool, ApiError> {
        let group = &state.change.group;
        let topics = self.topics.clone();
        let recorded_hash = group.metadata.metadata_hash;
        let cached = self
            .soft_state(&group.id)
            .and_then(|soft_state| soft_state.configured_topology.clone());
        let cached = cached.filter(|it| it.epoch == topology.epoch() && group.topology.is_some());
        if let Some(cached) = &cached
            && !self
                .metadata
                .is_stale(&group.id, group.epoch(), context.now)
        {
            return Ok(cached.metadata_hash != recorded_hash);
        }
        let hash = self
            .metadata
            .metadata_hash(&*topics, topology.topics.iter());
        if cached.is_none_or(|cached| cached.metadata_hash != hash) {
            let configured = configure(topology, hash, &*topics)?;
            self.soft_state_mut(&group.id).configured_topology = Some(Arc::new(configured));
        }
        self.metadata
            .mark_refreshed(&group.id, group.epoch(), context.now);
        Ok(hash != recorded_hash)
    }

    fn configured_topology(&mut self, state: &HeartbeatState<'_>) -> Arc<ConfiguredTopology> {
        let configured = self
            .soft_state_mut(&state.change.group.id)
            .configured_topology
            .clone();
        configured.expect("it was looked at just now")
    }

    /// Stores the task offsets that a member reports, ignoring unknown tasks.
    fn store_task_offsets(
        &mut self,
        state: &HeartbeatState<'_>,
        configured: &ConfiguredTopology,
    ) -> Result<(), ApiError> {
        let config = self.config.clone();
        let soft_state = self.soft_state_mut(&state.change.group.id);
        let reported = &state.request.task_offsets;
        let reported_end_offsets = &state.request.task_end_offsets;
        for (reported, stored) in [
            (reported, &mut soft_state.offsets),
            (reported_end_offsets, &mut soft_state.end_offsets),
        ] {
            if let Some(reported) = reported {
                let by_task = parse_offsets(reported, configured)?;
                stored.remove(&state.new_member.id);
                let pool = &config.memory.task_offsets;
                if let Some(offsets) = ReportedOffsets::new(by_task, pool, &state.request.group_id)
                {
                    stored.insert(state.new_member.id.clone(), offsets);
                }
            }
        }
        Ok(())
    }

    /// Bumps the group epoch on changes. Fails if the group needs a new assignment, and has too many tasks for one.
    fn update_epoch(
        &mut self,
        state: &mut HeartbeatState<'_>,
        topology: &Topology,
        configured: &ConfiguredTopology,
        needs_epoch_bump: bool,
        context: &mut ShardContext<'_>,
    ) -> Result<i32, ApiError> {
        let group = state.change.group.clone();
        let validated_epoch = match configured.status {
            None => topology.epoch(),
            Some(_) => -1,
        };
        let configs = Some(assignment_configs(&state.settings));
        let before = &group.metadata;
        let needs_epoch_bump = needs_epoch_bump
            || validated_epoch != before.validated_topology_epoch
            || configs != before.last_assignment_configs;
        if needs_epoch_bump || group.assignment_epoch < group.epoch() {
            self.check_assignment(&group, configured, state.settings.standby_count())?;
        }
        if needs_epoch_bump {
            let mut metadata = before.clone();
            metadata.epoch += 1;
            metadata.metadata_hash = configured.metadata_hash;
            metadata.validated_topology_epoch = validated_epoch;
            metadata.last_assignment_configs = configs;
            let epoch = metadata.epoch;
            let record = StreamsRecord::Metadata(Some(metadata));
            state.change.records.push(group.record(record));
            self.metadata.mark_refreshed(&group.id, epoch, context.now);
            let (member, cause) = state.rebalance_cause(configured);
            record_rebalance(&group.id, epoch, member, cause, context);
        }
        let delay = state.settings.initial_rebalance_delay_ms;
        let timer = Timer::Join(group.id.clone());
        if group.is_empty() && delay > 0 && context.deadline(&timer).is_none() {
            schedule_after(timer, delay, context);
        }
        Ok(group.epoch() + i32::from(needs_epoch_bump))
    }

    /// Computes a new target if one is due. Returns the current target's epoch and the member's part of it.
    fn update_target(
        &mut self,
        state: &mut HeartbeatState<'_>,
        configured: &ConfiguredTopology,
        epoch: i32,
        context: &ShardContext<'_>,
    ) -> (i32, Arc<TargetTasks>) {
        let group = state.change.group.clone();
        if context.deadline(&Timer::Join(group.id.clone())).is_some() {
            let reason = "Assignment delayed due to the configured initial rebalance delay.";
            state
                .status
                .push(StatusCode::AssignmentDelayed.with_detail(reason));
            return (group.assignment_epoch, Arc::default());
        }
        let current = || {
            let id = state.replaced_id.as_ref().unwrap_or(&state.new_member.id);
            let target = group.targets.get(id).cloned().unwrap_or_default();
            (group.assignment_epoch, target)
        };
        if group.assignment_epoch >= epoch {
            return current();
        }
        let interval = state.settings.assignment_interval_ms;
        let is_due = is_assignment_due(group.assignment_timestamp, interval, context.now);
        if !is_due && !group.is_empty() {
            // ASSIGNMENT_DELAYED is not sent here, because it makes a member pause its running tasks (KAFKA-21389).
            return current();
        }
        if !self.fits_target(state, configured) {
            return current();
        }
        let builder = TargetAssignmentBuilder {
            group: &group,
            configured,
            epoch,
            standby_count: state.settings.standby_count(),
            offsets: &self.soft_state_mut(&group.id).offsets,
            now: context.now,
        };
        let changed = Some((&state.new_member, state.replaced_id.as_ref()));
        let target = builder.assign(changed, &mut state.change.records);
        (epoch, target)
    }

    /// Handles the end of a new group's initial rebalance delay.
    pub(crate) fn on_initial_delay_elapsed(
        &mut self,
        group: &Arc<StreamsGroup>,
        context: &ShardContext<'_>,
    ) -> Option<Write> {
        let configured = self.soft_state(&group.id)?.configured_topology.clone()?;
        if group.is_empty() || group.epoch() <= group.assignment_epoch {
            return None;
        }
        let standby_count = self.settings_of(&group.id).standby_count();
        // The members receive the error with their next heartbeat.
        self.check_assignment(group, &configured, standby_count)
            .ok()?;
        reached("a streams group has waited for its first members");
        let builder = TargetAssignmentBuilder {
            group,
            configured: &configured,
            epoch: group.epoch(),
            standby_count,
            offsets: &self.soft_state_mut(&group.id).offsets,
            now: context.now,
        };
        let mut records = Vec::new();
        builder.assign(None, &mut records);
        Some(Write::new(records))
    }

    /// The response includes tasks if they changed, or if the member is joining or may have missed them.
    fn build_response(
        &mut self,
        state: &mut HeartbeatState<'_>,
        topology: &Topology,
        configured: &ConfiguredTopology,
        context: &ShardContext<'_>,
    ) -> StreamsHeartbeatResult {
        let old = &state.old_member;
        let new = &state.new_member;
        let is_joining = state.request.member_epoch == JOIN_EPOCH;
        let tasks_changed = old.assigned != new.assigned;
        // After a lost response, the member reports its tasks again. Its epoch need not have changed (KAFKA-21255).
        let reported = ReportedTasks::from_request(state.request);
        let is_outdated = reported.is_some_and(|tasks| !tasks.is_same_as(&new.assigned));
        let assigned = (is_joining || tasks_changed || is_outdated).then_some(&new.assigned);
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: new.id.clone(),
            member_epoch: new.epoch,
            heartbeat_interval_ms: state.settings.heartbeat_interval_ms,
            task_offset_interval_ms: state.settings.task_offset_interval_ms,
            acceptable_recovery_lag: state.settings.acceptable_recovery_lag,
            active_tasks: assigned.map(|assigned| to_task_ids(assigned.active.keys())),
            standby_tasks: assigned.map(|assigned| to_task_ids(&assigned.standby)),
            warmup_tasks: assigned.map(|assigned| to_task_ids(&assigned.warmup)),
            ..Default::default()
        };
        let endpoint_changed = old.user_endpoint != new.user_endpoint;
        let soft_state = self.soft_state_mut(&state.change.group.id);
        if endpoint_changed || tasks_changed && new.user_endpoint.is_some() {
            soft_state.endpoints_epoch += 1;
        }
        response.endpoint_information_epoch = soft_state.endpoints_epoch;
        if soft_state.endpoints_epoch != state.request.endpoint_information_epoch {
            let replaced = state.replaced_id.as_ref();
            let endpoints = self.endpoints(&state.change.group, new, replaced, configured);
            response.partitions_by_user_endpoint = Some(endpoints);
        }
        response.topology_description_required = state.version > 0
            && new.topology_epoch >= topology.epoch()
            && self.should_request_description(&state.change.group.id, topology, context.now);
        self.add_status(state, configured);
        response.status = Some(std::mem::take(&mut state.status));
        StreamsHeartbeatResult {
            response,
            missing_topics: configured.missing_topics.clone(),
        }
    }

    fn add_status(&mut self, state: &mut HeartbeatState<'_>, configured: &ConfiguredTopology) {
        state.status.extend(configured.status.clone());
        let soft_state = self.soft_state_mut(&state.change.group.id);
        if state.request.shutdown_application && soft_state.shutdown_requested_by.is_none() {
            soft_state.shutdown_requested_by = Some(state.new_member.id.clone());
        }
        if let Some(member) = &soft_state.shutdown_requested_by {
            let reason = format!(
                "Streams group member {member} encountered a fatal error and requested a shutdown for the entire application."
            );
            state
                .status
                .push(StatusCode::ShutdownApplication.with_detail(reason));
        }
        let tags = state.settings.rack_tags.iter();
        let missing = tags.filter(|tag| !state.new_member.client_tags.contains_key(*tag));
        let missing: Vec<&str> = missing.map(Str::as_str).collect();
        // Version 0 clients fail on an unknown status.
        if state.version > 0 && !missing.is_empty() {
            let reason = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via 'client.tag.<tagKey>'.",
                missing.join(", ")
            );
            state
                .status
                .push(StatusCode::MissingClientTags.with_detail(reason));
        }
    }
}

impl HeartbeatState<'_> {
    /// Records the member's changes. Returns whether they can affect the assignment.
    fn record_member_change(&mut self) -> bool {
        if self.old_member == self.new_member {
            return false;
        }
        let value = Some(Box::new(self.new_member.to_metadata_record()));
        let record = StreamsRecord::Member(self.new_member.id.clone(), value);
        self.change.records.push(self.change.group.record(record));
        self.request.instance_id.is_none()
            || !self.old_member.has_same_assignment_inputs(&self.new_member)
    }

    /// Why this heartbeat has bumped the group epoch.
    fn rebalance_cause(&self, configured: &ConfiguredTopology) -> (Participant<'_>, Cause) {
        let group = &self.change.group;
        if !group.members.contains_key(&self.new_member.id) {
            (self.new_member.participant(), Cause::Joined)
        } else if self.old_member != self.new_member {
            (self.new_member.participant(), Cause::MemberChanged)
        } else if configured.metadata_hash != group.metadata.metadata_hash {
            (Participant::default(), Cause::TopicsChanged)
        } else {
            (Participant::default(), Cause::ConfigChanged)
        }
    }

    /// The first member provides the topology. An older one is ignored, and a newer one is rejected.
    fn record_topology(&mut self) -> Result<Arc<Topology>, ApiError> {
        let group = &self.change.group;
        let provided = match &self.request.topology {
            None => None,
            Some(topology) => Some(from_request(topology)?),
        };
        let topology = match (&group.topology, provided) {
            (Some(existing), None) => existing.clone(),
            (Some(existing), Some(provided)) if existing.epoch() > provided.epoch => {
                existing.clone()
            }
            (Some(existing), Some(provided)) if existing.is_equivalent_to(&provided) => {
                existing.clone()
            }
            (Some(existing), Some(provided)) if existing.epoch() == provided.epoch => {
                let reason = "The topology differs from the one that the group has in this epoch.";
                return reject(ErrorCode::StreamsInvalidTopologyEpoch, reason);
            }
            (Some(_), Some(_)) => {
                let reason = "Topology updates are not supported yet.";
                return reject(ErrorCode::InvalidRequest, reason);
            }
            (None, Some(provided)) => {
                let record = StreamsRecord::Topology(Some(provided.clone()));
                self.change.records.push(group.record(record));
                Arc::new(Topology::new(provided))
            }
            (None, None) => {
                let reason = "The group has no topology; a member that joins brings it.";
                return reject(ErrorCode::FencedMemberEpoch, reason);
            }
        };
        if self.new_member.topology_epoch < topology.epoch() {
            let reason = format!(
                "The member's topology epoch {} is behind the group's topology epoch {}.",
                self.new_member.topology_epoch,
                topology.epoch()
            );
            self.status
                .push(StatusCode::StaleTopology.with_detail(reason));
        }
        Ok(topology)
    }

    /// A member cannot own tasks that do not exist.
    fn check_tasks(&self, configured: &ConfiguredTopology) -> Result<(), ApiError> {
        let Some(reported) =
            ReportedTasks::from_request(self.request).filter(|_| configured.status.is_none())
        else {
            return Ok(());
        };
        for lists in [reported.active, reported.standby, reported.warmup] {
            check_task_ids(lists, configured)?;
        }
        Ok(())
    }

    fn reconcile(
        &mut self,
        target_epoch: i32,
        target: &TargetTasks,
        context: &mut ShardContext<'_>,
    ) -> Result<(), ApiError> {
        if self.new_member.is_reconciled_to(target_epoch) {
            return Ok(());
        }
        let group = self.change.group.clone();
        let reconciler = Reconciler {
            group: &group,
            target_epoch,
            target,
            reported_tasks: ReportedTasks::from_request(self.request),
        };
        let next = reconciler.step(&self.new_member)?;
        if next == self.new_member {
            return Ok(());
        }
        let record =
            StreamsRecord::CurrentAssignment(next.id.clone(), Some(next.to_assignment_record()));
        self.change.records.push(group.record(record));
        let timer = Timer::Rebalance(group.id.clone(), next.id.clone());
        if next.state == MemberState::UnrevokedTasks {
            schedule_after(timer, next.rebalance_timeout_ms, context);
        } else {
            context.cancel(&timer);
        }
        self.new_member = next;
        Ok(())
    }
}

fn to_task_ids<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Vec<AssignedTasks> {
    group_by_subtopology(tasks, |subtopology_id, partitions| AssignedTasks {
        subtopology_id,
        partitions,
    })
}

fn check_task_ids(lists: &[TaskIds], configured: &ConfiguredTopology) -> Result<(), ApiError> {
    for list in lists {
        let id = &list.subtopology_id;
        let Some(subtopology) = configured.subtopologies.get(id) else {
            let reason = format!("Subtopology {id} does not exist in the topology.");
            return reject(ErrorCode::InvalidRequest, reason);
        };
        let tasks = 0..subtopology.tasks;
        if let Some(invalid) = list.partitions.iter().find(|p| !tasks.contains(*p)) {
            let reason = format!(
                "Task {invalid} for subtopology {id} is invalid. Number of tasks for this subtopology: {}",
                subtopology.tasks
            );
            return reject(ErrorCode::InvalidRequest, reason);
        }
    }
    Ok(())
}

fn parse_offsets(
    reported: &[TaskOffset],
    configured: &ConfiguredTopology,
) -> Result<BTreeMap<Task, i64>, ApiError> {
    let mut offsets = BTreeMap::new();
    for reported in reported {
        let subtopology = configured
            .subtopologies
            .get_key_value(&reported.subtopology_id);
        let subtopology = subtopology.filter(|_| configured.status.is_none());
        let subtopology = subtopology.filter(|(_, it)| (0..it.tasks).contains(&reported.partition));
        let Some((id, _)) = subtopology else {
            continue;
        };
        let task = (id.clone(), reported.partition);
        if offsets.insert(task, reported.offset).is_some() {
            let reason = format!(
                "Task offsets contain a duplicate entry for subtopology {} and partition {}.",
                reported.subtopology_id, reported.partition
            );
            return reject(ErrorCode::InvalidRequest, reason);
        }
    }
    Ok(offsets)
}

/// The assignor's configuration. A change triggers a new assignment.
fn assignment_configs(settings: &StreamsGroupSettings) -> Vec<LastAssignmentConfig> {
    let config = |key: &'static str, value: String| LastAssignmentConfig {
        key: key.into(),
        value: value.into(),
    };
    let standbys = settings.standby_replicas.to_string();
    let mut configs = vec![config("num.standby.replicas", standbys)];
    if !settings.rack_tags.is_empty() {
        let tags: Vec<&str> = settings.rack_tags.iter().map(Str::as_str).collect();
        configs.push(config("rack.aware.assignment.tags", tags.join(",")));
    }
    configs
}

pub(crate) fn resolve_dynamic_member(
    group: &StreamsGroup,
    member_id: &Str,
    is_joining: bool,
) -> Result<StreamsMember, ApiError> {
    match group.members.get(member_id) {
        Some(member) => Ok(StreamsMember::clone(member)),
        None if is_joining => Ok(StreamsMember::new(member_id.detached())),
        None => unknown_member_error(member_id, &group.id),
    }
}

/// A rejoining static member replaces the one that left with its instance id, whose member id is also returned. If that
/// member has not left, the join fails, unless the member itself joins again, as after a lost response.
fn resolve_static_member(
    change: &mut PendingGroupChange,
    request: &StreamsGroupHeartbeatRequest,
    instance_id: &str,
    is_joining: bool,
) -> Result<(StreamsMember, Option<Str>), ApiError> {
    let member_id = &request.member_id;
    let group = change.group.clone();
    if !is_joining {
        return Ok((
            validate_static_member(&group, member_id, instance_id)?,
            None,
        ));
    }
    if let Some(member) = group.members.get(member_id) {
        check_instance_id(member_id, member.instance_id.as_deref(), instance_id)?;
    }
    let Some(existing) = group.static_member(instance_id) else {
        return Ok((resolve_dynamic_member(&group, member_id, true)?, None));
    };
    if existing.epoch != LEAVE_STATIC_EPOCH {
        if existing.id == *member_id {
            return Ok((StreamsMember::clone(existing), None));
        }
        return instance_in_use_error(instance_id, &existing.id);
    }
    let mut new = StreamsMember {
        id: member_id.detached(),
        epoch: JOIN_EPOCH,
        previous_epoch: JOIN_EPOCH,
        ..StreamsMember::clone(existing)
    };
    // In another process, it has to wait for the tasks that other members of that process have (KAFKA-21306).
    let process = request.process_id.as_ref();
    if let Some(process) = process.filter(|it| **it != existing.process_id) {
        new.assigned = Arc::new(group.without_tasks_of(process, &existing.assigned));
        let revoked = group.without_tasks_of(process, &existing.pending_revocation);
        new.pending_revocation = Arc::new(revoked);
    }
    change.replace_static_member(existing, &new);
    let replaced = Some(existing.id.clone()).filter(|id| id != member_id);
    Ok((new, replaced))
}

pub(crate) fn validate_static_member(
    group: &StreamsGroup,
    member_id: &Str,
    instance_id: &str,
) -> Result<StreamsMember, ApiError> {
    match group.static_member(instance_id) {
        Some(existing) if existing.id == *member_id => Ok(StreamsMember::clone(existing)),
        other => instance_mismatch_error(instance_id, other.map(|other| &other.id)),
    }
}

/// A member may be one epoch behind if it missed the last response and owns nothing beyond its assignment.
fn check_epoch(
    member: &StreamsMember,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), ApiError> {
    let epoch = request.member_epoch;
    if epoch == JOIN_EPOCH || epoch == member.epoch {
        return Ok(());
    }
    let is_subset = |reported: ReportedTasks<'_>| reported.is_subset_of(&member.assigned);
    let missed_response = epoch == member.previous_epoch
        && ReportedTasks::from_request(request).is_some_and(is_subset);
    if epoch < member.epoch && missed_response {
        reached("a member of a streams group did not hear of its new epoch");
        return Ok(());
    }
    fenced_epoch_error(epoch, member.epoch, "tasks")
}
