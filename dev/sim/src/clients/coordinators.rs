//! A client's cache of its group and transaction coordinators.

use milena_broker::peers::RawResponse;
use milena_protocol::{FindCoordinatorRequest, Str};

use super::{Cx, METADATA_TAG};

/// `key_type` of FindCoordinator.
pub const GROUP: i8 = 0;
pub const TRANSACTION: i8 = 1;

/// The tags of FindCoordinator requests. The actors' own tags are smaller.
const TAGS: u64 = METADATA_TAG - 10;
const VERSION: i16 = 4;

/// The last known group and transaction coordinators.
#[derive(Default)]
pub struct Coordinators {
    known: [Option<usize>; 2],
    in_flight: [bool; 2],
}

impl Coordinators {
    /// Returns the coordinator, or starts a lookup if it is unknown.
    pub fn find(
        &mut self,
        key_type: i8,
        key: &Str,
        brokers: &[usize],
        cx: &mut Cx<'_>,
    ) -> Option<usize> {
        let index = key_type as usize;
        if self.known[index].is_none() && !self.in_flight[index] {
            self.in_flight[index] = true;
            let request = FindCoordinatorRequest {
                key_type,
                coordinator_keys: vec![key.clone()],
                ..FindCoordinatorRequest::default()
            };
            let node = cx.random_node(brokers);
            cx.send(node, request, VERSION, TAGS + index as u64);
        }
        self.known[index]
    }

    /// Whether a response with this tag is for [`Coordinators::update`].
    pub fn owns_tag(tag: u64) -> bool {
        (TAGS..TAGS + 2).contains(&tag)
    }

    /// Returns whether a coordinator was found.
    pub fn update(&mut self, tag: u64, response: Option<RawResponse>) -> bool {
        let index = (tag - TAGS) as usize;
        self.in_flight[index] = false;
        let decoded =
            response.and_then(|response| response.decode::<FindCoordinatorRequest>().ok());
        let found = decoded.and_then(|decoded| decoded.coordinators.into_iter().next());
        let found = found.filter(|found| found.error_code == 0 && found.node_id > 0);
        self.known[index] = found.map(|found| found.node_id as usize - 1);
        self.known[index].is_some()
    }

    pub fn invalidate(&mut self) {
        self.known = [None; 2];
    }
}
