//! The follower's side of a fetch session (KIP-227). The leader remembers the partitions of the session, so a request
//! names only those that changed.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ErrorCode, TopicIdPartition};

use super::{FetchPosition, NextFetch, PartitionFetch};

/// The session epoch of a request that closes its session.
const EPOCH_FINAL: i32 = -1;

#[derive(Debug, Default)]
pub(super) struct Session {
    /// 0 means that there is no fetch session.
    id: i32,
    /// The session epoch of the next request; 0 requests a new session.
    epoch: i32,
    /// All partitions to fetch, with their positions.
    fetches: BTreeMap<TopicIdPartition, PartitionFetch>,
    /// Partitions whose position or high watermark has not been sent to the leader yet.
    changed: BTreeSet<TopicIdPartition>,
    /// Partitions to remove from the leader's session.
    forgotten: BTreeSet<TopicIdPartition>,
    /// Whether the next request creates a new session.
    needs_new_session: bool,
}

impl Session {
    pub fn has_partitions(&self) -> bool {
        !self.fetches.is_empty()
    }

    pub fn partitions(&self) -> Vec<TopicIdPartition> {
        self.fetches.keys().copied().collect()
    }

    /// The request that closes the session, if there is one.
    pub fn close(self) -> Option<NextFetch> {
        (self.id != 0).then(|| NextFetch {
            session_id: self.id,
            session_epoch: EPOCH_FINAL,
            partitions: Vec::new(),
            forgotten: Vec::new(),
        })
    }

    pub fn set(&mut self, id: TopicIdPartition, fetch: PartitionFetch) {
        if self.fetches.insert(id, fetch) != Some(fetch) {
            self.changed.insert(id);
        }
        self.forgotten.remove(&id);
    }

    pub fn remove(&mut self, id: TopicIdPartition) {
        self.changed.remove(&id);
        if self.fetches.remove(&id).is_some() {
            self.forgotten.insert(id);
        }
    }

    /// Makes the next request create a new session. This is needed if a response was ignored, because the leader does
    /// not repeat it.
    pub fn request_new_session(&mut self) {
        self.needs_new_session = true;
    }

    /// The position of a partition's last fetch.
    pub fn position(&self, id: TopicIdPartition) -> Option<FetchPosition> {
        self.fetches.get(&id).map(|fetch| fetch.position)
    }

    /// The next request; `None` if there is no partition to fetch.
    pub fn next_fetch(&mut self) -> Option<NextFetch> {
        if self.fetches.is_empty() {
            return None;
        }

        if std::mem::take(&mut self.needs_new_session) {
            self.epoch = 0;
        }
        let full = self.epoch == 0;
        let changed = std::mem::take(&mut self.changed);
        let forgotten = std::mem::take(&mut self.forgotten);
        let partitions: Vec<_> = if full {
            self.fetches
                .iter()
                .map(|(id, fetch)| (*id, *fetch))
                .collect()
        } else {
            changed.iter().map(|id| (*id, self.fetches[id])).collect()
        };

        Some(NextFetch {
            session_id: self.id,
            session_epoch: self.epoch,
            partitions,
            forgotten: if full {
                Vec::new()
            } else {
                forgotten.into_iter().collect()
            },
        })
    }

    /// Handles a response. A leader whose session cache is full returns session id 0.
    pub fn on_response(&mut self, session_id: i32) {
        match (session_id, self.epoch) {
            (0, _) => {
                self.id = 0;
                self.epoch = 0;
            }
            (id, 0) => {
                self.id = id;
                self.epoch = 1;
            }
            (_, i32::MAX) => self.epoch = 1,
            (_, _) => self.epoch += 1,
        }
    }

    /// Handles a session error. The next request closes the session and creates a new one.
    pub fn on_error(&mut self, code: ErrorCode) {
        self.epoch = 0;
        if code == ErrorCode::FetchSessionIdNotFound {
            self.id = 0;
        }
    }

    /// Handles a lost response. The leader may or may not have received the last request.
    pub fn on_lost(&mut self) {
        self.epoch = 0;
    }
}
