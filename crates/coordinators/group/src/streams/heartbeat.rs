//! StreamsGroupHeartbeat: a member joins, reports its tasks, and receives its assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{ErrorCode, reached};
use milena_coordinator::{RequestContext, Response};
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::streams_group_heartbeat_request::{TaskIds, TaskOffset};
use milena_protocol::streams_group_heartbeat_response::{Status, TaskIds as AssignedTasks};
use milena_protocol::streams_group_metadata_value::LastAssignmentConfig;
use milena_protocol::{
    Failable, EncodeError, Message, Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    Writer,
};

use crate::config::StreamsGroupSettings;
use crate::kind::{
    Refusal, check_group_size, instance_in_use, refuse, unknown_member, wrong_epoch, wrong_instance,
};
use crate::record::{StreamsRecord, TargetTasks, Task, to_lists};
use crate::streams::configure::{ConfiguredTopology, configure};
use crate::streams::group::StreamsGroup;
use crate::streams::member::{MemberState, StreamsMember};
use crate::streams::reconcile::{Reconciler, ReportedTasks};
use crate::streams::soft::StreamsGroups;
use crate::streams::status::StatusCode;
use crate::streams::target::TargetAssignmentBuilder;
use crate::streams::topology::{Topology, from_request};
use crate::streams::{GroupChange, JOIN_EPOCH, LEAVE_STATIC_EPOCH, Write};
use crate::context::{Timer, ShardContext, after_ms, may_assign};

/// A heartbeat response, with the internal topics to create on behalf of the client.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeatResult {
    pub response: StreamsGroupHeartbeatResponse,
    pub missing: Vec<CreatableTopic>,
}

impl Failable for StreamsHeartbeatResult {
    fn failed(self, error: ErrorCode) -> StreamsHeartbeatResult {
        StreamsHeartbeatResult::refusal(error, None)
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
    pub(crate) fn refusal(error: ErrorCode, message: Option<String>) -> StreamsHeartbeatResult {
        StreamsHeartbeatResult {
            response: StreamsGroupHeartbeatResponse {
                error_code: error.code(),
                error_message: message.map(Str::from),
                ..Default::default()
            },
            missing: Vec::new(),
        }
    }
}

/// A heartbeat that is being handled.
struct HeartbeatState<'a> {
    request: &'a StreamsGroupHeartbeatRequest,
    version: i16,
    settings: StreamsGroupSettings,
    change: GroupChange,
    /// The static member that this one replaces.
    replaced: Option<Str>,
    old: StreamsMember,
    new: StreamsMember,
    status: Vec<Status>,
}

impl StreamsGroups {
    /// Applies a member's heartbeat and builds the response.
    pub(crate) fn heartbeat(
        &mut self,
        mut change: GroupChange,
        context: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, StreamsHeartbeatResult), Refusal> {
        let joins = request.member_epoch == JOIN_EPOCH;
        let instance_id = request.instance_id.as_deref();
        self.check_group_size(&change.group, &request.member_id, instance_id)?;
        let (old, replaced) = match instance_id {
            None => (
                dynamic_member(&change.group, &request.member_id, joins)?,
                None,
            ),
            Some(instance_id) => {
                static_member(&mut change, &request.member_id, instance_id, joins)?
            }
        };
        check_epoch(&old, request)?;
        let mut beat = HeartbeatState {
            request,
            version: context.api_version,
            settings: self.settings_of(&request.group_id),
            new: old.updated_from(context, request),
            change,
            replaced,
            old,
            status: Vec::new(),
        };
        let mut due = beat.note_member();
        let topology = beat.note_topology()?;
        due |= self.look_at_topics(&beat, &topology, context)?;
        let configured = self.configured(&beat);
        beat.check_tasks(&configured)?;
        self.note_offsets(&beat, &configured)?;
        let epoch = self.update_epoch(&mut beat, &topology, &configured, due, context);
        let (target_epoch, target) = self.update_target(&mut beat, &configured, epoch, context);
        beat.reconcile(target_epoch, &target, context)?;
        let timer = Timer::Session(beat.change.group.id.clone(), beat.new.id.clone());
        context.schedule(timer, after_ms(context.now, beat.settings.session_timeout_ms));
        let response = self.build_response(&mut beat, &topology, &configured, context);
        Ok((Write::new(beat.change.records), response))
    }

    fn check_group_size(
        &self,
        group: &StreamsGroup,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), Refusal> {
        let returns = instance_id.is_some_and(|id| group.static_members.contains_key(id));
        let is_known = returns || group.members.contains_key(member_id);
        let max = self.config.streams.members_max;
        check_group_size("streams", group.members.len(), max, is_known)
    }

    /// Refreshes the topology's topic metadata if it may be stale. Returns whether it changed.
    fn look_at_topics(
        &mut self,
        beat: &HeartbeatState<'_>,
        topology: &Topology,
        context: &ShardContext<'_>,
    ) -> Result<bool, Refusal> {
        let group = &beat.change.group;
        let topics = self.topics.clone();
        let recorded = group.metadata.metadata_hash;
        let known = self
            .known(&group.id)
            .and_then(|soft| soft.configured.clone());
        let known = known.filter(|of| of.epoch == topology.epoch() && group.topology.is_some());
        if let Some(known) = &known
            && !self.seen.is_stale(&group.id, group.epoch(), context.now)
        {
            return Ok(known.hash != recorded);
        }
        let hash = self.seen.metadata_hash(&*topics, topology.topics.iter());
        if known.is_none_or(|known| known.hash != hash) {
            let configured = configure(topology, hash, &*topics)?;
            self.soft(&group.id).configured = Some(Arc::new(configured));
        }
        self.seen.mark_fresh(&group.id, group.epoch(), context.now);
        Ok(hash != recorded)
    }

    fn configured(&mut self, beat: &HeartbeatState<'_>) -> Arc<ConfiguredTopology> {
        let configured = self.soft(&beat.change.group.id).configured.clone();
        configured.expect("it was looked at just now")
    }

    /// Stores the task offsets that a member reports, ignoring unknown tasks.
    fn note_offsets(&mut self, beat: &HeartbeatState<'_>, configured: &ConfiguredTopology) -> Result<(), Refusal> {
        let soft = self.soft(&beat.change.group.id);
        let (reported, reported_end_offsets) = (&beat.request.task_offsets, &beat.request.task_end_offsets);
        for (reported, known) in [
            (reported, &mut soft.offsets),
            (reported_end_offsets, &mut soft.end_offsets),
        ] {
            if let Some(reported) = reported {
                known.insert(beat.new.id.clone(), offsets(reported, configured)?);
            }
        }
        Ok(())
    }

    /// Bumps the group epoch on changes.
    fn update_epoch(
        &mut self,
        beat: &mut HeartbeatState<'_>,
        topology: &Topology,
        configured: &ConfiguredTopology,
        due: bool,
        context: &mut ShardContext<'_>,
    ) -> i32 {
        let group = beat.change.group.clone();
        let validated = match configured.status {
            None => topology.epoch(),
            Some(_) => -1,
        };
        let configs = Some(assignment_configs(&beat.settings));
        let before = &group.metadata;
        let due = due
            || validated != before.validated_topology_epoch
            || configs != before.last_assignment_configs;
        if due {
            let mut metadata = before.clone();
            metadata.epoch += 1;
            metadata.metadata_hash = configured.hash;
            metadata.validated_topology_epoch = validated;
            metadata.last_assignment_configs = configs;
            let epoch = metadata.epoch;
            let record = StreamsRecord::Metadata(Some(metadata));
            beat.change.records.push(group.record(record));
            self.seen.mark_fresh(&group.id, epoch, context.now);
            tracing::debug!(group = %group.id, epoch, "bumped the streams group epoch");
        }
        let delay = beat.settings.initial_rebalance_delay_ms;
        let timer = Timer::Join(group.id.clone());
        if group.is_empty() && delay > 0 && context.deadline(&timer).is_none() {
            context.schedule(timer, after_ms(context.now, delay));
        }
        group.epoch() + i32::from(due)
    }

    /// Computes a new target if one is due. Returns the current target's epoch and the member's part of it.
    fn update_target(
        &mut self,
        beat: &mut HeartbeatState<'_>,
        configured: &ConfiguredTopology,
        epoch: i32,
        context: &ShardContext<'_>,
    ) -> (i32, Arc<TargetTasks>) {
        let group = beat.change.group.clone();
        if context.deadline(&Timer::Join(group.id.clone())).is_some() {
            let reason = "Assignment delayed due to the configured initial rebalance delay.";
            beat.status.push(StatusCode::AssignmentDelayed.with(reason));
            return (group.assignment_epoch, Arc::default());
        }
        let known = || {
            let id = beat.replaced.as_ref().unwrap_or(&beat.new.id);
            let target = group.targets.get(id).cloned().unwrap_or_default();
            (group.assignment_epoch, target)
        };
        if group.assignment_epoch >= epoch {
            return known();
        }
        let interval = beat.settings.assignment_interval_ms;
        if !may_assign(group.assignment_timestamp, interval, context.now) {
            let known = known();
            let reason = "Assignment delayed due to the configured assignment interval.";
            beat.status.push(StatusCode::AssignmentDelayed.with(reason));
            return known;
        }
        let targeting = TargetAssignmentBuilder {
            group: &group,
            configured,
            epoch,
            standbys: beat.settings.standbys(),
            offsets: &self.soft(&group.id).offsets,
            now: context.now,
        };
        let changed = Some((&beat.new, beat.replaced.as_ref()));
        let target = targeting.assign(changed, &mut beat.change.records);
        (epoch, target)
    }

    /// Handles the end of a new group's initial rebalance delay.
    pub(crate) fn initial_delay_over(
        &mut self,
        group: &Arc<StreamsGroup>,
        context: &ShardContext<'_>,
    ) -> Option<Write> {
        let configured = self.known(&group.id)?.configured.clone()?;
        if group.is_empty() || group.epoch() <= group.assignment_epoch {
            return None;
        }
        reached("a streams group has waited for its first members");
        let targeting = TargetAssignmentBuilder {
            group,
            configured: &configured,
            epoch: group.epoch(),
            standbys: self.settings_of(&group.id).standbys(),
            offsets: &self.soft(&group.id).offsets,
            now: context.now,
        };
        let mut records = Vec::new();
        targeting.assign(None, &mut records);
        Some(Write::new(records))
    }

    /// The response includes tasks if they changed or if the member is joining.
    fn build_response(
        &mut self,
        beat: &mut HeartbeatState<'_>,
        topology: &Topology,
        configured: &ConfiguredTopology,
        context: &ShardContext<'_>,
    ) -> StreamsHeartbeatResult {
        let (old, new) = (&beat.old, &beat.new);
        let joins = beat.request.member_epoch == JOIN_EPOCH;
        let tasks_changed = old.assigned != new.assigned;
        let has = Some(&new.assigned).filter(|_| joins || tasks_changed);
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: new.id.clone(),
            member_epoch: new.epoch,
            heartbeat_interval_ms: beat.settings.heartbeat_interval_ms,
            task_offset_interval_ms: beat.settings.task_offset_interval_ms,
            acceptable_recovery_lag: beat.settings.acceptable_recovery_lag,
            active_tasks: has.map(|has| given(has.active.keys())),
            standby_tasks: has.map(|has| given(&has.standby)),
            warmup_tasks: has.map(|has| given(&has.warmup)),
            ..Default::default()
        };
        let endpoint_changed = old.user_endpoint != new.user_endpoint;
        let soft = self.soft(&beat.change.group.id);
        if endpoint_changed || tasks_changed && new.user_endpoint.is_some() {
            soft.endpoints_epoch += 1;
        }
        response.endpoint_information_epoch = soft.endpoints_epoch;
        if soft.endpoints_epoch != beat.request.endpoint_information_epoch {
            let replaced = beat.replaced.as_ref();
            let endpoints = self.endpoints(&beat.change.group, new, replaced, configured);
            response.partitions_by_user_endpoint = Some(endpoints);
        }
        response.topology_description_required = beat.version > 0
            && new.topology_epoch >= topology.epoch()
            && self.wants_description(&beat.change.group.id, topology, context.now);
        self.add_status(beat, configured);
        response.status = Some(std::mem::take(&mut beat.status));
        StreamsHeartbeatResult {
            response,
            missing: configured.missing.clone(),
        }
    }

    fn add_status(&mut self, beat: &mut HeartbeatState<'_>, configured: &ConfiguredTopology) {
        beat.status.extend(configured.status.clone());
        let soft = self.soft(&beat.change.group.id);
        if beat.request.shutdown_application && soft.stopped_by.is_none() {
            soft.stopped_by = Some(beat.new.id.clone());
        }
        if let Some(member) = &soft.stopped_by {
            let reason = format!(
                "Streams group member {member} encountered a fatal error and requested a shutdown for the entire application."
            );
            beat.status.push(StatusCode::ShutdownApplication.with(reason));
        }
        let tags = beat.settings.rack_tags.iter();
        let missing = tags.filter(|tag| !beat.new.client_tags.contains_key(*tag));
        let missing: Vec<&str> = missing.map(Str::as_str).collect();
        // Version 0 clients fail on an unknown status.
        if beat.version > 0 && !missing.is_empty() {
            let reason = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via 'client.tag.<tagKey>'.",
                missing.join(", ")
            );
            beat.status.push(StatusCode::MissingClientTags.with(reason));
        }
    }
}

impl HeartbeatState<'_> {
    /// Records the member's changes. Returns whether they can affect the assignment.
    fn note_member(&mut self) -> bool {
        if self.old == self.new {
            return false;
        }
        let value = Some(Box::new(self.new.to_metadata()));
        let record = StreamsRecord::Member(self.new.id.clone(), value);
        self.change.records.push(self.change.group.record(record));
        self.request.instance_id.is_none() || !self.old.works_as(&self.new)
    }

    /// The first member provides the topology. An older one is ignored, and a newer one is rejected.
    fn note_topology(&mut self) -> Result<Arc<Topology>, Refusal> {
        let group = &self.change.group;
        let brought = match &self.request.topology {
            None => None,
            Some(topology) => Some(from_request(topology)?),
        };
        let topology = match (&group.topology, brought) {
            (Some(known), None) => known.clone(),
            (Some(known), Some(brought)) if known.epoch() > brought.epoch => known.clone(),
            (Some(known), Some(brought)) if known.is_same(&brought) => known.clone(),
            (Some(_), Some(_)) => {
                let reason = "Topology updates are not supported yet.";
                return refuse(ErrorCode::InvalidRequest, reason);
            }
            (None, Some(brought)) => {
                let record = StreamsRecord::Topology(Some(brought.clone()));
                self.change.records.push(group.record(record));
                Arc::new(Topology::new(brought))
            }
            (None, None) => {
                let reason = "The group has no topology; a member that joins brings it.";
                return refuse(ErrorCode::FencedMemberEpoch, reason);
            }
        };
        if self.new.topology_epoch < topology.epoch() {
            let reason = format!(
                "The member's topology epoch {} is behind the group's topology epoch {}.",
                self.new.topology_epoch,
                topology.epoch()
            );
            self.status.push(StatusCode::StaleTopology.with(reason));
        }
        Ok(topology)
    }

    /// A member cannot own tasks that do not exist.
    fn check_tasks(&self, configured: &ConfiguredTopology) -> Result<(), Refusal> {
        let Some(reported) = ReportedTasks::of(self.request).filter(|_| configured.status.is_none())
        else {
            return Ok(());
        };
        for lists in [reported.active, reported.standby, reported.warmup] {
            check_lists(lists, configured)?;
        }
        Ok(())
    }

    fn reconcile(
        &mut self,
        target_epoch: i32,
        target: &TargetTasks,
        context: &mut ShardContext<'_>,
    ) -> Result<(), Refusal> {
        if self.new.is_reconciled_to(target_epoch) {
            return Ok(());
        }
        let group = self.change.group.clone();
        let reconciling = Reconciler {
            group: &group,
            target_epoch,
            target,
            reported: ReportedTasks::of(self.request),
        };
        let next = reconciling.step(&self.new)?;
        if next == self.new {
            return Ok(());
        }
        let record = StreamsRecord::Current(next.id.clone(), Some(next.to_current()));
        self.change.records.push(group.record(record));
        let timer = Timer::Rebalance(group.id.clone(), next.id.clone());
        if next.state == MemberState::UnrevokedTasks {
            context.schedule(timer, after_ms(context.now, next.rebalance_timeout_ms));
        } else {
            context.cancel(&timer);
        }
        self.new = next;
        Ok(())
    }
}

fn given<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Vec<AssignedTasks> {
    to_lists(tasks, |subtopology_id, partitions| AssignedTasks {
        subtopology_id,
        partitions,
    })
}

fn check_lists(lists: &[TaskIds], configured: &ConfiguredTopology) -> Result<(), Refusal> {
    for list in lists {
        let id = &list.subtopology_id;
        let Some(subtopology) = configured.subtopologies.get(id) else {
            let reason = format!("Subtopology {id} does not exist in the topology.");
            return refuse(ErrorCode::InvalidRequest, reason);
        };
        let tasks = 0..subtopology.tasks;
        if let Some(wrong) = list.partitions.iter().find(|p| !tasks.contains(*p)) {
            let reason = format!(
                "Task {wrong} for subtopology {id} is invalid. Number of tasks for this subtopology: {}",
                subtopology.tasks
            );
            return refuse(ErrorCode::InvalidRequest, reason);
        }
    }
    Ok(())
}

fn offsets(reported: &[TaskOffset], configured: &ConfiguredTopology) -> Result<BTreeMap<Task, i64>, Refusal> {
    let mut offsets = BTreeMap::new();
    let exists = |reported: &&TaskOffset| {
        let subtopology = configured.subtopologies.get(&reported.subtopology_id);
        let subtopology = subtopology.filter(|_| configured.status.is_none());
        subtopology.is_some_and(|of| (0..of.tasks).contains(&reported.partition))
    };
    for reported in reported.iter().filter(exists) {
        let task = (reported.subtopology_id.detached(), reported.partition);
        if offsets.insert(task, reported.offset).is_some() {
            let reason = format!(
                "Task offsets contain a duplicate entry for subtopology {} and partition {}.",
                reported.subtopology_id, reported.partition
            );
            return refuse(ErrorCode::InvalidRequest, reason);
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

pub(crate) fn dynamic_member(
    group: &StreamsGroup,
    member_id: &Str,
    joins: bool,
) -> Result<StreamsMember, Refusal> {
    match group.members.get(member_id) {
        Some(member) => Ok(StreamsMember::clone(member)),
        None if joins => Ok(StreamsMember::new(member_id.detached())),
        None => unknown_member(member_id, &group.id),
    }
}

/// A rejoining static member replaces the one that left with its instance id, whose member id is also returned. If that
/// member has not left, the join fails.
fn static_member(
    change: &mut GroupChange,
    member_id: &Str,
    instance_id: &str,
    joins: bool,
) -> Result<(StreamsMember, Option<Str>), Refusal> {
    let group = change.group.clone();
    if !joins {
        return Ok((known_static_member(&group, member_id, instance_id)?, None));
    }
    let Some(existing) = group.static_member(instance_id) else {
        return Ok((dynamic_member(&group, member_id, true)?, None));
    };
    if existing.epoch != LEAVE_STATIC_EPOCH {
        return instance_in_use(instance_id, &existing.id);
    }
    let new = StreamsMember {
        id: member_id.detached(),
        epoch: JOIN_EPOCH,
        previous_epoch: JOIN_EPOCH,
        ..StreamsMember::clone(existing)
    };
    change.replace(existing, &new);
    let replaced = Some(existing.id.clone()).filter(|id| id != member_id);
    Ok((new, replaced))
}

pub(crate) fn known_static_member(
    group: &StreamsGroup,
    member_id: &Str,
    instance_id: &str,
) -> Result<StreamsMember, Refusal> {
    match group.static_member(instance_id) {
        Some(existing) if existing.id == *member_id => Ok(StreamsMember::clone(existing)),
        other => wrong_instance(instance_id, other.map(|other| &other.id)),
    }
}

/// A member may be one epoch behind if it missed the last response and owns nothing beyond its assignment.
fn check_epoch(
    member: &StreamsMember,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), Refusal> {
    let epoch = request.member_epoch;
    if epoch == JOIN_EPOCH || epoch == member.epoch {
        return Ok(());
    }
    let is_within = |reported: ReportedTasks<'_>| reported.is_within(&member.assigned);
    let late = epoch == member.previous_epoch && ReportedTasks::of(request).is_some_and(is_within);
    if epoch < member.epoch && late {
        reached("a member of a streams group did not hear of its new epoch");
        return Ok(());
    }
    wrong_epoch(epoch, member.epoch, "tasks")
}
