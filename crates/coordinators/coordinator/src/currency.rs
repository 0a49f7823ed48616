//! Tracks whether a read of a shard includes every write that was acknowledged before its request.
//!
//! Two things can hide such a write. A new leader may have it above its high watermark, which lags behind that of its
//! predecessor. And a replaced leader may not know of its successor. Only the commit of a batch that was appended after
//! the request rules that out, because the followers would no longer fetch it.

use milena_base::{Instant, Offset};

pub(crate) struct Currency {
    partition: i32,
    /// The end of the loaded records, while some of them are above the high watermark.
    uncommitted_load: Option<Offset>,
    /// When to log that this has lasted long.
    warn_at: Option<Instant>,
    /// The reply id of the latest request. These ids grow.
    last_request: u64,
    /// The requests up to this one had arrived before the latest appended batch began.
    last_followed_request: u64,
}

impl Currency {
    pub fn new(partition: i32) -> Currency {
        Currency {
            partition,
            uncommitted_load: None,
            warn_at: None,
            last_request: 0,
            last_followed_request: 0,
        }
    }

    pub fn on_uncommitted_load(&mut self, end: Offset, warn_at: Instant) {
        self.uncommitted_load = Some(end);
        self.warn_at = Some(warn_at);
    }

    pub fn on_high_watermark(&mut self, offset: Offset) {
        if self
            .uncommitted_load
            .take_if(|end| *end <= offset)
            .is_some()
        {
            self.warn_at = None;
        }
    }

    pub fn is_load_committed(&self) -> bool {
        self.uncommitted_load.is_none()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.warn_at
    }

    pub fn tick(&mut self, now: Instant) {
        if self.warn_at.take_if(|at| *at <= now).is_some() {
            tracing::warn!(
                shard = self.partition,
                "a new coordinator's last records are not committed, so it cannot return their state until enough \
                 replicas of its partition are in sync"
            );
        }
    }

    pub fn on_request(&mut self, reply_id: u64) {
        self.last_request = reply_id;
    }

    pub fn last_request(&self) -> u64 {
        self.last_request
    }

    /// `last_request` is [`Currency::last_request`] as of the beginning of that write.
    pub fn on_appended(&mut self, last_request: u64) {
        self.last_followed_request = last_request;
    }

    pub fn has_appended_since(&self, reply_id: u64) -> bool {
        reply_id <= self.last_followed_request
    }
}
