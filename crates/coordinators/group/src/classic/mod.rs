//! Classic groups: the members agree on a leader, and the leader assigns (KIP-62, 134, 345, 394, 429, 800, 814).
//!
//! Members, their timers and the requests that wait are soft state: they are changed while deciding, and a
//! `GroupMetadataValue` is written when a generation is settled, empties, or a static member changes its id.
//! Source: Kafka's `ClassicGroup` and the classic half of `GroupMetadataManager`.
//!
//! One generation: a member joins or leaves ([`join`], [`leave`]) → the group prepares a rebalance and waits for all
//! members ([`rebalance`]) → a generation begins, each parked JoinGroup is answered → the leader's SyncGroup brings
//! the assignment, which is written and handed out ([`sync`]) → the group is stable.

mod group;
mod join;
mod leave;
mod member;
mod rebalance;
mod recent;
mod static_member;
mod sync;

pub use group::{ClassicGroup, ClassicState};
pub(crate) use member::{Member, Protocol};
pub use static_member::StaticReplaced;

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::ErrorCode;
use milena_protocol::Str;

use crate::config::GroupConfig;
use crate::record::GroupRecord;
use crate::turn::Turn;

pub(crate) type Write = milena_coordinator::Write<GroupRecord, After>;

/// The follow-up action for a group after a write is committed or has failed.
#[derive(Debug)]
pub enum After {
    /// A leader's assignment.
    Assigned {
        generation: i32,
        assignment: BTreeMap<Str, Bytes>,
    },
    /// The last member left.
    Emptied,
    /// A static member has a new id.
    StaticReplaced(Box<StaticReplaced>),
}

impl ClassicGroup {
    pub(crate) fn after(
        &mut self,
        after: After,
        result: Result<(), ErrorCode>,
        config: &GroupConfig,
        turn: &mut Turn<'_>,
    ) -> Option<Write> {
        match after {
            After::Assigned {
                generation,
                assignment,
            } => return self.assigned(generation, &assignment, result, config, turn),
            After::StaticReplaced(change) => self.static_replaced(*change, result, turn),
            After::Emptied => {
                if let Err(error) = result {
                    tracing::warn!(group = %self.id, %error, "failed to write the empty generation; the group may be reloaded with its old members, whose \
                     sessions will then expire");
                }
            }
        }
        None
    }
}
