//! The current signing keys of an issuer. They are fetched in the background; a login uses the cached keys and never
//! waits for new ones.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use milena_base::{Instant, Now, exponential_backoff};
use tracing::{info, warn};

use super::jwt::Jwt;
use super::key_set::{KeySet, SignatureError};
use super::location::read_file;
use super::{HttpRequest, HttpResponse, Location, OAuthError, Read, Refresher, Transport};
use crate::SaslConfigError;

/// Tokens with unknown key ids trigger at most one fetch in this time, so that clients cannot flood the issuer.
const UNKNOWN_KEY_INTERVAL: Duration = Duration::from_mins(1);
/// How often a key file is checked for changes.
const FILE_INTERVAL: Duration = Duration::from_secs(1);

/// When the keys are fetched.
pub struct RefreshSchedule {
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`.
    pub refresh: Duration,
    /// `sasl.oauthbearer.jwks.endpoint.retry.backoff.ms`. It doubles with each failure, up to `backoff_max`.
    pub backoff: Duration,
    pub backoff_max: Duration,
}

/// The cached keys of one listener's issuer.
pub struct IssuerKeys {
    listener: String,
    location: Location,
    transport: Transport,
    allowed_redirects: Arc<[String]>,
    schedule: RefreshSchedule,
    /// `None` until the first fetch succeeds. Until then, all tokens are rejected.
    keys: ArcSwapOption<KeySet>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_in_flight: bool,
    due: Instant,
    /// A token named an unknown key, so the keys are fetched early.
    is_key_missing: bool,
    /// When an unknown key may trigger the next early fetch.
    next_early_fetch: Instant,
    failures: u32,
    /// The last contents of the key file.
    file: Vec<u8>,
}

impl IssuerKeys {
    pub fn new(
        listener: &str,
        location: Location,
        transport: Transport,
        allowed_redirects: &[String],
        schedule: RefreshSchedule,
    ) -> IssuerKeys {
        IssuerKeys {
            listener: listener.to_owned(),
            location,
            transport,
            allowed_redirects: allowed_redirects.into(),
            schedule,
            keys: ArcSwapOption::empty(),
            state: Mutex::default(),
        }
    }

    /// Verifies the signature of a token.
    pub fn verify(&self, token: &Jwt<'_>, now: Instant) -> Result<(), SignatureError> {
        let keys = self.keys.load();
        let result = keys.as_ref().ok_or(SignatureError::NoKeys)?.check(token);
        if result == Err(SignatureError::UnknownKey) {
            let mut state = self.state();
            if now >= state.next_early_fetch {
                state.is_key_missing = true;
                state.next_early_fetch = now + UNKNOWN_KEY_INTERVAL;
            }
        }
        result
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the keys with those of `document`, and returns whether that succeeded.
    fn update(&self, document: Result<Vec<u8>, OAuthError>) -> bool {
        let keys = document.and_then(|document| KeySet::parse(&document));
        let mut state = self.state();
        let listener = &self.listener;
        match keys {
            Ok(keys) => {
                if state.failures > 0 {
                    info!(listener, "loaded the OAuth issuer's signing keys");
                }
                state.failures = 0;
                self.keys.store(Some(keys.into()));
                true
            }
            Err(error) => {
                if state.failures == 0 {
                    let effect = if self.keys.load().is_some() {
                        "the previous keys stay in use"
                    } else {
                        "all OAUTHBEARER logins fail"
                    };
                    let cause = format!("{}: {}", self.location, printable(&error));
                    warn!(
                        listener,
                        "cannot load the OAuth issuer's signing keys, so {effect}: {cause}"
                    );
                }
                state.failures = state.failures.saturating_add(1);
                false
            }
        }
    }
}

/// An error may quote a server's response, which must not be able to forge log lines.
pub(super) fn printable(error: &OAuthError) -> String {
    error.to_string().replace(char::is_control, " ")
}

impl Refresher for IssuerKeys {
    fn check(&self, read: Read<'_>) -> Result<(), SaslConfigError> {
        let checked = match &self.location {
            Location::Server(_) => self.location.check(&self.transport, read),
            // Without a key in the file, no client could ever log in.
            Location::File(path) => {
                read_file(path, read).and_then(|file| KeySet::parse(&file).map(drop))
            }
        };
        checked.map_err(|cause| self.location.unusable(cause).at_listener(&self.listener))
    }

    fn begin(&self, now: Now, read: Read<'_>) -> Option<HttpRequest> {
        let mut state = self.state();
        if state.is_in_flight || !(state.is_key_missing || now.mono >= state.due) {
            return None;
        }
        state.is_key_missing = false;
        let path = match &self.location {
            Location::Server(url) => {
                state.is_in_flight = true;
                return Some(HttpRequest {
                    allowed_redirects: self.allowed_redirects.clone(),
                    ..HttpRequest::new(url, &self.transport)
                });
            }
            Location::File(path) => path,
        };
        state.due = now.mono + FILE_INTERVAL;
        let file = read_file(path, read);
        if file.as_ref().is_ok_and(|file| *file == state.file) {
            return None;
        }
        state.file = file.clone().unwrap_or_default();
        drop(state);
        self.update(file);
        None
    }

    fn end(&self, response: Result<HttpResponse, OAuthError>, now: Now) {
        let document = response.and_then(|response| match response.status {
            200 => Ok(response.body),
            status => Err(OAuthError::Status {
                status,
                detail: String::new(),
            }),
        });
        let is_updated = self.update(document);
        let mut state = self.state();
        state.is_in_flight = false;
        // A failed early fetch is not retried before the regular one is due.
        if is_updated {
            state.due = now.mono + self.schedule.refresh;
        } else if now.mono >= state.due {
            let doublings = state.failures.saturating_sub(1).min(16);
            state.due = now.mono
                + exponential_backoff(self.schedule.backoff, doublings, self.schedule.backoff_max);
        }
    }
}
