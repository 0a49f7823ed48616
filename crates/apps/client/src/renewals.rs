//! Tokens and tickets by which a client logs in. They are fetched and renewed beside its connections.

use std::sync::Arc;

use milena_auth::Logins;
use milena_auth::oauth::{Refresher, TokenSource, TokenStatus};
use milena_base::{Instant, Now, Timestamp};
use tokio::time::sleep;

use crate::{Error, now_millis};

/// See the module's words.
#[derive(Clone)]
pub(crate) struct Renewals {
    refresher: Arc<dyn Refresher>,
    /// Where logins have to wait for a first token.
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
    /// `None` where a login needs neither.
    pub fn of(logins: &Logins) -> Option<Renewals> {
        Some(Renewals {
            refresher: logins.refresher()?,
            source: logins.token_source().cloned(),
            started: std::time::Instant::now(),
        })
    }

    fn look(&self) {
        let started = self.started;
        milena_http_client::refresh::poll(&self.refresher, move || now(started));
    }

    /// Waits for a token that counts.
    pub async fn ready(&self) -> Result<(), Error> {
        let Some(source) = &self.source else {
            return Ok(());
        };
        loop {
            self.look();
            match source.status(now(self.started)) {
                TokenStatus::Ready => return Ok(()),
                TokenStatus::Pending(pause) => sleep(pause).await,
                TokenStatus::Failed(error) => return Err(Error::Config(error.to_string())),
            }
        }
    }

    /// Renews for as long as it is polled: a connection that lives long logs in again, and others follow.
    pub async fn keep(self) {
        loop {
            sleep(milena_http_client::refresh::POLL_INTERVAL).await;
            self.look();
        }
    }
}
