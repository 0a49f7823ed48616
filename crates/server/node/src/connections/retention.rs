//! Which connections keep their queues and their read buffer while nothing is in flight.
//!
//! A producer or consumer is idle after every response, and would allocate them again for each request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

/// Each usually keeps a few KiB.
const CONNECTIONS_MAX: usize = 256;
/// Every client begins with a quick series of requests: versions, login and metadata.
const INITIAL_REQUESTS: u64 = 16;
/// A connection is busy if a request follows the previous one within this time.
const REQUEST_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// A connection that is still busy after this time competes for a slot again.
const RETENTION_TIME: Duration = Duration::from_secs(30);

/// The free slots of a node.
pub struct RetentionSlots(Arc<Semaphore>);

impl Default for RetentionSlots {
    fn default() -> RetentionSlots {
        RetentionSlots(Arc::new(Semaphore::new(CONNECTIONS_MAX)))
    }
}

/// A connection's slot, if it has one.
#[derive(Default)]
pub struct Retention(Option<Slot>);

struct Slot {
    _permit: OwnedSemaphorePermit,
    expiration: Pin<Box<Sleep>>,
}

impl Retention {
    pub fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// Takes a free slot if the connection is busy. `interval` is the time since its previous request.
    pub fn on_request(&mut self, slots: &RetentionSlots, sequence: u64, interval: Duration) {
        let is_busy = sequence >= INITIAL_REQUESTS && interval <= REQUEST_INTERVAL_MAX;
        // If no slot is free, requests must not write to a reference count that all threads share.
        if self.is_active() || !is_busy || slots.0.available_permits() == 0 {
            return;
        }
        self.0 = slots.0.clone().try_acquire_owned().ok().map(|permit| Slot {
            _permit: permit,
            expiration: Box::pin(sleep(RETENTION_TIME)),
        });
    }

    /// Frees the slot if it has expired. Otherwise, the task is woken when it does.
    pub fn release_if_expired(&mut self, context: &mut Context<'_>) {
        self.0
            .take_if(|slot| slot.expiration.as_mut().poll(context).is_ready());
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    fn after_request(slots: &RetentionSlots, sequence: u64, interval_ms: u64) -> Retention {
        let mut retention = Retention::default();
        retention.on_request(slots, sequence, Duration::from_millis(interval_ms));
        retention
    }

    #[tokio::test]
    async fn new_and_quiet_connections_get_no_slot() {
        let slots = RetentionSlots::default();
        assert!(!after_request(&slots, 5, 1).is_active());
        assert!(!after_request(&slots, 100, 3000).is_active());
        assert!(after_request(&slots, 100, 1).is_active());
    }

    #[tokio::test]
    async fn slots_are_limited_and_expire() {
        let slots = RetentionSlots::default();
        let busy = || after_request(&slots, 100, 1);
        let mut holders: Vec<_> = (0..CONNECTIONS_MAX).map(|_| busy()).collect();
        assert!(!busy().is_active());
        let first = &mut holders[0];
        first.0.as_mut().unwrap().expiration = Box::pin(sleep(Duration::from_millis(5)));
        let released = poll_fn(|context| {
            first.release_if_expired(context);
            if first.is_active() {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        });
        // `timeout` would poll once more at its deadline, and so hide a lost wake-up.
        tokio::select! {
            biased;
            () = sleep(RETENTION_TIME) => panic!("the task was not woken"),
            () = released => {}
        }
        assert!(busy().is_active());
    }
}
