//! A member of a streams group, which is one thread of an application. It is immutable: a change replaces the member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_coordinator::RequestContext;
use milena_protocol::streams_group_member_metadata_value::{Endpoint, KeyValue};
use milena_protocol::{Str, StreamsGroupHeartbeatRequest, StreamsGroupMemberMetadataValue};

use crate::memory::{CountedMember, name_bytes};
use crate::rebalances::Participant;
use crate::record::{CurrentTasks, MemberTasks};
use crate::streams::{JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH};

/// A member's reconciliation state (Kafka's `MemberState`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    Stable,
    /// It must revoke tasks first.
    UnrevokedTasks,
    /// It is waiting for tasks that other members still own.
    UnreleasedTasks,
    /// Written by an unknown release.
    Unknown,
}

impl MemberState {
    fn from_code(code: i8) -> MemberState {
        match code {
            1 => MemberState::Stable,
            2 => MemberState::UnrevokedTasks,
            3 => MemberState::UnreleasedTasks,
            _ => MemberState::Unknown,
        }
    }

    fn code(self) -> i8 {
        match self {
            MemberState::Stable => 1,
            MemberState::UnrevokedTasks => 2,
            MemberState::UnreleasedTasks => 3,
            MemberState::Unknown => 127,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct StreamsMember {
    pub id: Str,
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    pub instance_id: Option<Str>,
    pub rack_id: Option<Str>,
    pub rebalance_timeout_ms: i32,
    pub client_id: Str,
    pub client_host: Str,
    pub topology_epoch: i32,
    /// The members of one process share a state directory, so no two of them may have the same task.
    pub process_id: Str,
    /// The application's endpoint for interactive queries.
    pub user_endpoint: Option<Endpoint>,
    pub client_tags: Arc<BTreeMap<Str, Str>>,
    pub assigned: Arc<MemberTasks>,
    pub pending_revocation: Arc<MemberTasks>,
}

impl StreamsMember {
    pub(crate) fn new(id: Str) -> StreamsMember {
        StreamsMember {
            id,
            epoch: JOIN_EPOCH,
            previous_epoch: JOIN_EPOCH,
            state: MemberState::Stable,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: -1,
            client_id: Str::EMPTY,
            client_host: Str::EMPTY,
            topology_epoch: -1,
            process_id: Str::EMPTY,
            user_endpoint: None,
            client_tags: Arc::default(),
            assigned: Arc::default(),
            pending_revocation: Arc::default(),
        }
    }

    pub fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Updates the member from a request. Omitted fields keep their values.
    pub(crate) fn updated_from_request(
        &self,
        request_context: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
    ) -> StreamsMember {
        let new_or_previous = |new: &Option<Str>, old: &Option<Str>| match new {
            Some(new) => Some(new.detached()),
            None => old.clone(),
        };
        let tags = request.client_tags.as_ref().map(|tags| {
            let tags = tags.iter().map(|t| (t.key.detached(), t.value.detached()));
            Arc::new(tags.collect())
        });
        let endpoint = request.user_endpoint.as_ref().map(|endpoint| Endpoint {
            host: endpoint.host.detached(),
            port: endpoint.port,
        });
        let process_id = request.process_id.as_ref().map(Str::detached);
        let topology_epoch = request.topology.as_ref().map(|topology| topology.epoch);
        StreamsMember {
            instance_id: new_or_previous(&request.instance_id, &self.instance_id),
            rack_id: match request.member_epoch {
                JOIN_EPOCH => request.rack_id.as_ref().map(Str::detached),
                _ => new_or_previous(&request.rack_id, &self.rack_id),
            },
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                -1 => self.rebalance_timeout_ms,
                timeout => timeout,
            },
            topology_epoch: topology_epoch.unwrap_or(self.topology_epoch),
            process_id: process_id.unwrap_or_else(|| self.process_id.clone()),
            user_endpoint: match request.member_epoch {
                JOIN_EPOCH => endpoint,
                _ => endpoint.or_else(|| self.user_endpoint.clone()),
            },
            client_tags: tags.unwrap_or_else(|| self.client_tags.clone()),
            client_id: request_context.client_id.detached(),
            client_host: request_context.host(),
            ..self.clone()
        }
    }

    /// Whether a change of the member can affect the assignment. A static member's new id cannot.
    pub(crate) fn has_same_assignment_inputs(&self, other: &StreamsMember) -> bool {
        self.topology_epoch == other.topology_epoch
            && self.rack_id == other.rack_id
            && self.client_tags == other.client_tags
            && self.process_id == other.process_id
    }

    /// A static member that leaves temporarily keeps its tasks, and its replacement may commit for them.
    pub(crate) fn after_static_leave(&self) -> StreamsMember {
        let mut assigned = MemberTasks::clone(&self.assigned);
        assigned.active.values_mut().for_each(|epoch| *epoch = 0);
        StreamsMember {
            epoch: LEAVE_STATIC_EPOCH,
            pending_revocation: Arc::default(),
            assigned: Arc::new(assigned),
            ..self.clone()
        }
    }

    // Records.

    pub(crate) fn to_metadata_record(&self) -> StreamsGroupMemberMetadataValue {
        let tags = self.client_tags.iter().map(|(key, value)| KeyValue {
            key: key.clone(),
            value: value.clone(),
        });
        StreamsGroupMemberMetadataValue {
            instance_id: self.instance_id.clone(),
            rack_id: self.rack_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            topology_epoch: self.topology_epoch,
            process_id: self.process_id.clone(),
            user_endpoint: self.user_endpoint.clone(),
            client_tags: tags.collect(),
        }
    }

    pub(crate) fn with_metadata_record(
        self,
        value: StreamsGroupMemberMetadataValue,
    ) -> StreamsMember {
        let tags = value.client_tags.into_iter().map(|t| (t.key, t.value));
        StreamsMember {
            instance_id: value.instance_id,
            rack_id: value.rack_id,
            client_id: value.client_id,
            client_host: value.client_host,
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            topology_epoch: value.topology_epoch,
            process_id: value.process_id,
            user_endpoint: value.user_endpoint,
            client_tags: Arc::new(tags.collect()),
            ..self
        }
    }

    pub(crate) fn to_assignment_record(&self) -> CurrentTasks {
        CurrentTasks {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: self.state.code(),
            assigned: self.assigned.clone(),
            pending_revocation: self.pending_revocation.clone(),
        }
    }

    pub(crate) fn with_assignment_record(self, current: CurrentTasks) -> StreamsMember {
        StreamsMember {
            epoch: current.epoch,
            previous_epoch: current.previous_epoch,
            state: MemberState::from_code(current.state),
            assigned: current.assigned,
            pending_revocation: current.pending_revocation,
            ..self
        }
    }

    /// The member with its assignment cleared.
    pub(crate) fn without_assignment(self) -> StreamsMember {
        StreamsMember {
            epoch: LEAVE_EPOCH,
            previous_epoch: LEAVE_EPOCH,
            assigned: Arc::default(),
            pending_revocation: Arc::default(),
            ..self
        }
    }

    pub(crate) fn participant(&self) -> Participant<'_> {
        Participant {
            id: &self.id,
            client_id: &self.client_id,
            client_host: &self.client_host,
            rebalance_timeout_ms: Some(self.rebalance_timeout_ms),
            ..Participant::default()
        }
    }
}

impl CountedMember for StreamsMember {
    fn text_bytes(&self) -> usize {
        name_bytes([&self.id, &self.client_id, &self.process_id])
            + name_bytes(self.instance_id.iter().chain(&self.rack_id))
            + name_bytes(self.user_endpoint.iter().map(|it| &it.host))
            + name_bytes(self.client_tags.keys().chain(self.client_tags.values()))
    }

    fn topics(&self) -> Option<&Arc<BTreeSet<Str>>> {
        None
    }
}
