//! A client that may describe a topic only while an ACL allows it. It requests the topic continuously, including while
//! the ACL changes.

use std::collections::BTreeMap;

use milena_base::ErrorCode;
use milena_broker::peers::RawResponse;
use milena_metadata::Image;
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_protocol::{MetadataRequest, Str};

use super::{Actor, Cx, METADATA_VERSION, RETRY_BACKOFF};
use crate::partition_checks::{Check, PartitionChecks, violation};
use crate::plan::Time;

/// The guest's permission according to each node's published metadata.
#[derive(Default)]
pub struct PublishedAcls {
    nodes: BTreeMap<usize, AclState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AclState {
    incarnation: u32,
    may_see: bool,
    /// The number of changes since the node started.
    changes: u64,
}

impl PublishedAcls {
    pub fn on_published(&mut self, node: usize, incarnation: u32, image: &Image) {
        let may_see = !image.security.acls.is_empty();
        let first = AclState {
            incarnation,
            may_see,
            changes: 0,
        };
        let state = self.nodes.entry(node).or_insert(first);
        if state.incarnation != incarnation {
            *state = first;
        } else if state.may_see != may_see {
            state.may_see = may_see;
            state.changes += 1;
        }
    }
}

/// The client.
pub struct Guest {
    brokers: Vec<usize>,
    topic: String,
    /// The target node, and its ACL state when the request was sent.
    in_flight: Option<(usize, Option<AclState>)>,
    wake: Time,
    checked: u64,
}

impl Guest {
    pub fn new(brokers: Vec<usize>, topic: String) -> Guest {
        Guest {
            brokers,
            topic,
            in_flight: None,
            wake: 0,
            checked: 0,
        }
    }
}

impl Actor for Guest {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.wake = cx.now + RETRY_BACKOFF;
        if self.in_flight.is_none() {
            let node = cx.random_node(&self.brokers);
            self.in_flight = Some((node, cx.acls.nodes.get(&node).copied()));
            let topic = MetadataRequestTopic {
                name: Some(Str::copy(&self.topic)),
                ..MetadataRequestTopic::default()
            };
            let request = MetadataRequest {
                topics: Some(vec![topic]),
                ..MetadataRequest::default()
            };
            cx.send(node, request, METADATA_VERSION, 0);
        }
        Ok(())
    }

    /// [51]: if the ACLs did not change during the request, they determine the response.
    fn on_response(&mut self, _: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        let Some((node, before)) = self.in_flight.take() else {
            return Ok(());
        };
        let decoded = response.and_then(|response| response.decode::<MetadataRequest>().ok());
        let decoded = decoded.and_then(|decoded| decoded.topics.into_iter().next());
        let (Some(topic), Some(state)) = (decoded, before) else {
            return Ok(());
        };
        if cx.acls.nodes.get(&node) != Some(&state) {
            return Ok(());
        }
        self.checked += 1;
        let is_refused = topic.error_code == ErrorCode::TopicAuthorizationFailed.code();
        if is_refused == state.may_see {
            violation(
                "rights-follow-the-metadata",
                format!(
                    "n{} answered {} and has {state:?}",
                    node + 1,
                    topic.error_code
                ),
            )
        } else {
            Ok(())
        }
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        (self.checked == 0).then(|| "no answer to the guest was checked".to_owned())
    }

    fn completed(&self) -> u64 {
        self.checked
    }
}
