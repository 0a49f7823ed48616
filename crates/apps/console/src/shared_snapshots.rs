//! Bounds the memory of the dashboard, whose snapshot of the cluster grows with the number of topics.
//!
//! Viewers share a snapshot that is being taken if the brokers would return the same to each. ACLs can name a host, so
//! that requires the same address as well as the same credentials. A finished snapshot is not cached.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use milena_admin::Snapshot;
use milena_client::{Client, Error};
use tokio::sync::{OnceCell, Semaphore};

use crate::session::Session;

/// How many snapshots are taken at a time. Further viewers wait.
const CONCURRENT_MAX: usize = 2;

type Viewer = (Option<String>, IpAddr);
type Outcome = OnceCell<Result<Arc<Snapshot>, Error>>;

pub struct SharedSnapshots {
    running: Mutex<Vec<(Viewer, Weak<Outcome>)>>,
    permits: Semaphore,
}

impl Default for SharedSnapshots {
    fn default() -> SharedSnapshots {
        SharedSnapshots {
            running: Mutex::default(),
            permits: Semaphore::new(CONCURRENT_MAX),
        }
    }
}

impl SharedSnapshots {
    /// Like [`Snapshot::take`]. `client` has the session's login.
    pub async fn take(
        &self,
        session: &Session,
        client: &mut Client,
        timeout: Duration,
    ) -> Result<Arc<Snapshot>, Error> {
        let outcome = self.join((session.authorization.clone(), session.browser_ip));
        let take = async || {
            let _permit = self.permits.acquire().await;
            Snapshot::take(client, timeout).await.map(Arc::new)
        };
        outcome.get_or_init(take).await.clone()
    }

    fn join(&self, viewer: Viewer) -> Arc<Outcome> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|(_, outcome)| outcome.upgrade().is_some_and(|it| !it.initialized()));
        let same = running.iter().find(|(other, _)| *other == viewer);
        if let Some(outcome) = same.and_then(|(_, outcome)| outcome.upgrade()) {
            return outcome;
        }
        let outcome = Arc::default();
        running.push((viewer, Arc::downgrade(&outcome)));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_viewer_shares_an_unfinished_snapshot() {
        let snapshots = SharedSnapshots::default();
        let join =
            |user: &str, host| snapshots.join((Some(user.into()), IpAddr::from([10, 0, 0, host])));
        let first = join("alice", 1);
        assert!(Arc::ptr_eq(&first, &join("alice", 1)));
        assert!(!Arc::ptr_eq(&first, &join("bob", 1)));
        assert!(!Arc::ptr_eq(&first, &join("alice", 2)));

        first.set(Err(Error::NotKnown(String::new()))).unwrap();
        assert!(!Arc::ptr_eq(&first, &join("alice", 1)));
    }
}
