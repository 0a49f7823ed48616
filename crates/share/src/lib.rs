//! `share` is what a share group knows of a partition: how far its records were delivered, how often, and what became of them.
//! Nobody but a partition's leader and the share coordinator changes that.
//!
//! `store` is the share coordinator: it keeps the state of share partitions in `__share_group_state`, for the leaders of
//! partitions, wherever they are. Start at [`ShareCoordinator`].
//!
//! Source: KIP-932, KIP-1191; Kafka's `ShareCoordinatorShard`.
#![forbid(unsafe_code)]

mod batches;
mod partition;
mod store;

use std::fmt;
use std::str::FromStr;

use milena_base::Uuid;
use milena_protocol::Str;

pub use batches::{Batches, DeliveryState, StateBatch};
pub use partition::{
    Acknowledgement, Acquired, Backlog, DeadLetter, Deliveries, DeliveryRules, LogBatch, Pile,
    StateWrite, Taker, Taking, acknowledge_type,
};
pub use store::{
    Cluster, Prune, ShareConfig, ShareCoordinator, ShareRecord, ShareShard, ShareShared,
    ShareState, StateRequest, States, TopicGone, state_bytes_max,
};

/// A partition as one share group sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharePartition {
    pub group: Str,
    pub topic_id: Uuid,
    pub partition: i32,
}

impl SharePartition {
    /// `group` is copied out of the request that it may be a slice of.
    pub fn new(group: &Str, topic_id: Uuid, partition: i32) -> SharePartition {
        SharePartition {
            group: group.detached(),
            topic_id,
            partition,
        }
    }
}

/// The key by which its coordinator is found.
impl fmt::Display for SharePartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

/// A text that is no `GROUP:TOPIC_ID:PARTITION`.
#[derive(Debug, PartialEq, Eq)]
pub struct NoSharePartition;

impl FromStr for SharePartition {
    type Err = NoSharePartition;

    /// The group's own name may have colons.
    fn from_str(key: &str) -> Result<SharePartition, NoSharePartition> {
        let mut parts = key.rsplitn(3, ':');
        let partition = parts.next().and_then(|text| text.parse().ok());
        let topic_id = parts.next().and_then(|text| text.parse().ok());
        let group = parts.next().filter(|text| !text.is_empty());
        match (group, topic_id, partition) {
            (Some(group), Some(topic_id), Some(partition)) => Ok(SharePartition {
                group: Str::copy(group),
                topic_id,
                partition,
            }),
            _ => Err(NoSharePartition),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_may_have_colons_in_its_name() {
        for key in [
            "g:AAAAAAAAAAAAAAAAAAAAAQ:0",
            "a:b::AAAAAAAAAAAAAAAAAAAAAQ:7",
        ] {
            let parsed: SharePartition = key.parse().expect("it is a key");
            assert_eq!(parsed.to_string(), key);
        }
        for wrong in [
            "",
            "g",
            "g:0",
            ":AAAAAAAAAAAAAAAAAAAAAQ:0",
            "g:AAAAAAAAAAAAAAAAAAAAAQ:x",
        ] {
            assert_eq!(wrong.parse::<SharePartition>(), Err(NoSharePartition));
        }
    }
}
