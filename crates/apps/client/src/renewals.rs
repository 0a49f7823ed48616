//! Fetches and renews a client's OAuth tokens and Kerberos tickets in the background.

use std::sync::Arc;

use milena_auth::Logins;
use milena_auth::oauth::{Refresher, TokenSource, TokenStatus};
use milena_base::{Instant, Now, Timestamp};
use tokio::time::sleep;

use crate::{Error, now_millis};

/// Renews the credentials of one client.
#[derive(Clone)]
pub(crate) struct Renewals {
    refresher: Arc<dyn Refresher>,
    /// Set if authentication has to wait for the first token.
    source: Option<Arc<TokenSource>>,
    started: std::time::Instant,
}

fn now(started: std::time::Instant) -> Now {
    Now {
        mono: Instant::ZERO + started.elapsed(),
        wall: Timestamp(now_millis()),
    }
}

impl Renewals {
    /// Returns `None` if authentication needs neither tokens nor tickets.
    pub fn from_logins(logins: &Logins) -> Option<Renewals> {
        Some(Renewals {
            refresher: logins.refresher()?,
            source: logins.token_source().cloned(),
            started: std::time::Instant::now(),
        })
    }

    fn poll(&self) {
        let started = self.started;
        milena_http_client::refresh::poll(&self.refresher, move || now(started));
    }

    /// Waits for a valid token.
    pub async fn ready(&self) -> Result<(), Error> {
        let Some(source) = &self.source else {
            return Ok(());
        };
        loop {
            self.poll();
            match source.status(now(self.started)) {
                TokenStatus::Ready => return Ok(()),
                TokenStatus::Pending(backoff) => sleep(backoff).await,
                TokenStatus::Failed(error) => return Err(Error::Config(error.to_string())),
            }
        }
    }

    /// Renews credentials for as long as it is polled, for reauthentication and for new connections.
    pub async fn run(self) {
        loop {
            sleep(milena_http_client::refresh::POLL_INTERVAL).await;
            self.poll();
        }
    }
}
