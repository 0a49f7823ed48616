//! Renews the tickets from `kinit` before they expire, for as long as the KDC allows it. Tickets from a keytab need no
//! renewal.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_base::{Instant, Now};
use tracing::warn;

use super::{Identity, Kerberos, KerberosError};
use crate::SaslConfigError;
use crate::oauth::settings::{Keys, millis, number};
use crate::oauth::{HttpRequest, HttpResponse, OAuthError, Read, Refresher, Work};

/// If the tickets last this much longer than expected, another process has run `kinit` in the meantime.
const REPLACED_MARGIN: Duration = Duration::from_mins(1);

/// Renews the tickets in one ticket cache.
pub struct TicketRenewer {
    kerberos: Arc<dyn Kerberos>,
    identity: Identity,
    /// `sasl.kerberos.ticket.renew.window.factor`: the fraction of their lifetime after which tickets are renewed.
    factor: f64,
    /// `sasl.kerberos.min.time.before.relogin`.
    backoff: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_in_flight: bool,
    due: Instant,
    /// The last known expiry time of the tickets.
    expires_at: Instant,
    has_failed: bool,
}

impl TicketRenewer {
    /// Returns `None` if new tickets can be obtained with a keytab.
    pub fn from_config(
        keys: Keys<'_>,
        identity: &Identity,
        kerberos: &Arc<dyn Kerberos>,
    ) -> Result<Option<TicketRenewer>, SaslConfigError> {
        if identity.ticket_cache.is_none() || identity.keytab.is_some() {
            return Ok(None);
        }
        let factor: f64 = number(keys, "sasl.kerberos.ticket.renew.window.factor", 0.8)?;
        Ok(Some(TicketRenewer {
            kerberos: kerberos.clone(),
            identity: identity.clone(),
            factor: factor.clamp(0.1, 0.95),
            backoff: millis(keys, "sasl.kerberos.min.time.before.relogin", 60_000)?,
            state: Mutex::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the remaining lifetime of the tickets, and renews them if that is due.
    fn renew_if_due(&self, now: Instant) {
        let remaining = self.state().expires_at.since(now);
        let mut lifetime = self.kerberos.tickets(&self.identity, false);
        let has_tickets = remaining > Duration::ZERO;
        if has_tickets
            && lifetime
                .as_ref()
                .is_ok_and(|lifetime| *lifetime < remaining + REPLACED_MARGIN)
        {
            let renewed = self.kerberos.tickets(&self.identity, true);
            lifetime = renewed.and_then(|lifetime| {
                if lifetime > remaining {
                    Ok(lifetime)
                } else {
                    Err(KerberosError::NotRenewable)
                }
            });
        }
        let mut state = self.state();
        state.is_in_flight = false;
        match lifetime {
            Ok(lifetime) => {
                state.expires_at = now + lifetime;
                state.due = now + lifetime.mul_f64(self.factor).max(Duration::from_secs(1));
                state.has_failed = false;
            }
            Err(error) => {
                // If there never were any tickets, the login reports the error.
                if !state.has_failed && has_tickets {
                    let seconds = remaining.as_secs();
                    let error = error.to_string().replace(char::is_control, " ");
                    warn!(
                        "cannot renew the cached Kerberos tickets, which expire in {seconds} s: {error}"
                    );
                }
                state.has_failed = true;
                state.due = now + self.backoff.max(Duration::from_secs(1));
            }
        }
    }
}

impl Refresher for TicketRenewer {
    fn check(&self, _: Read<'_>) -> Result<(), SaslConfigError> {
        Ok(())
    }

    fn work(self: Arc<Self>, now: Now) -> Option<Work> {
        let mut state = self.state();
        if state.is_in_flight || now.mono < state.due {
            return None;
        }
        state.is_in_flight = true;
        drop(state);
        Some(Box::new(move || self.renew_if_due(now.mono)))
    }

    fn begin(&self, _: Now, _: Read<'_>) -> Option<HttpRequest> {
        None
    }

    fn end(&self, _: Result<HttpResponse, OAuthError>, _: Now) {}
}
