//! One member of a classic group.

use bytes::Bytes;
use milena_base::Prng;
use milena_coordinator::ReplyHandle;
use milena_protocol::describe_groups_response::DescribedGroupMember;
use milena_protocol::group_metadata_value::MemberMetadata;
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::{JoinGroupResponse, Str, SyncGroupResponse};

use crate::classic::memory::MemberMemory;

/// A protocol that a member supports. Members list them in order of preference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Protocol {
    pub(crate) name: Str,
    pub(crate) metadata: Bytes,
}

/// Copies the request's data, so that the request can be dropped.
pub(crate) fn copy_protocols(protocols: &[JoinGroupRequestProtocol]) -> Vec<Protocol> {
    let copy = |protocol: &JoinGroupRequestProtocol| Protocol {
        name: protocol.name.detached(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    };
    protocols.iter().map(copy).collect()
}

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: Str,
    pub(crate) instance_id: Option<Str>,
    pub(crate) client_id: Str,
    pub(crate) client_host: Str,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
    /// The JoinGroup that waits for the next generation.
    pub(crate) awaiting_join: Option<ReplyHandle<JoinGroupResponse>>,
    /// The SyncGroup that waits for the assignment.
    pub(crate) awaiting_sync: Option<ReplyHandle<SyncGroupResponse>>,
    /// Has no generation yet, so it cannot send heartbeats.
    pub(crate) is_new: bool,
    /// `None` until a loaded or converted member rejoins.
    pub(crate) memory: Option<MemberMemory>,
}

impl Member {
    pub(crate) fn metadata(&self, protocol: &Str) -> Option<&Bytes> {
        let found = self.protocols.iter().find(|p| p.name == *protocol);
        found.map(|protocol| &protocol.metadata)
    }

    pub(crate) fn supports(&self, protocol: &Str) -> bool {
        self.metadata(protocol).is_some()
    }

    /// The member's preferred candidate.
    pub(crate) fn preferred_protocol(&self, is_candidate: impl Fn(&Str) -> bool) -> Option<&Str> {
        let mut names = self.protocols.iter().map(|protocol| &protocol.name);
        names.find(|name| is_candidate(name))
    }

    /// Whether the protocols, their metadata and their order are unchanged.
    pub(crate) fn has_same_protocols(&self, protocols: &[JoinGroupRequestProtocol]) -> bool {
        let is_same = |(current, other): (&Protocol, &JoinGroupRequestProtocol)| {
            current.name == other.name && current.metadata == other.metadata
        };
        self.protocols.len() == protocols.len() && self.protocols.iter().zip(protocols).all(is_same)
    }

    /// Whether the member is exempt from heartbeats: it has its id and is waiting for a response.
    pub(crate) fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    /// Restores a member from its record, which contains only the group's selected protocol.
    pub(crate) fn from_record(member: MemberMetadata, protocol: Option<&Str>) -> Member {
        let protocol = Protocol {
            name: protocol.cloned().unwrap_or_default(),
            metadata: member.subscription,
        };
        Member {
            id: member.member_id,
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            client_host: member.client_host,
            rebalance_timeout_ms: match member.rebalance_timeout {
                -1 => member.session_timeout,
                timeout => timeout,
            },
            session_timeout_ms: member.session_timeout,
            protocols: vec![protocol],
            assignment: member.assignment,
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
            memory: None,
        }
    }

    pub(crate) fn to_record(&self, protocol: &Str, assignment: Bytes) -> MemberMetadata {
        MemberMetadata {
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout: self.rebalance_timeout_ms,
            session_timeout: self.session_timeout_ms,
            subscription: self.metadata(protocol).cloned().unwrap_or_default(),
            assignment,
        }
    }

    /// `protocol` is `None` during a rebalance, in which the member may have revoked its assignment.
    pub(crate) fn describe(&self, protocol: Option<&Str>) -> DescribedGroupMember {
        let metadata = protocol.and_then(|protocol| self.metadata(protocol));
        DescribedGroupMember {
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            member_metadata: metadata.cloned().unwrap_or_default(),
            member_assignment: protocol.map_or(Bytes::new(), |_| self.assignment.clone()),
        }
    }
}

/// The maximum length of the client id prefix, so that the member id fits in a protocol string.
const MEMBER_ID_PREFIX_BYTES_MAX: usize = 32_767 - 37;

/// Generates a member id from the client id or instance id and a random UUID.
pub(crate) fn generate_member_id(prefix: &str, prng: &mut Prng) -> Str {
    let prefix = &prefix[..prefix.floor_char_boundary(MEMBER_ID_PREFIX_BYTES_MAX)];
    let mut uuid = [0; 16];
    prng.fill(&mut uuid);
    uuid[6] = (uuid[6] & 0x0f) | 0x40;
    uuid[8] = (uuid[8] & 0x3f) | 0x80;
    Str::from(format!("{prefix}-{}", milena_base::Uuid(uuid).hyphenated()))
}
