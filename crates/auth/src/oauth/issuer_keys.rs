//! The keys of an issuer as they are now. They are asked for beside the logins and never within one: a login takes those that
//! are here.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use milena_base::{Instant, Now};
use tracing::{info, warn};

use super::exchange::TlsOptions;
use super::jwt::Jwt;
use super::key_set::{KeySet, Unsigned};
use super::url::check;
use super::{Answer, Errand, Exchange, Place, Read};

/// Somebody who makes up names of keys makes nobody ask more often.
const UNKNOWN_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// How long a changed file may go unseen.
const FILE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// When the issuer is asked.
pub struct Looks {
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`.
    pub refresh: Duration,
    /// `sasl.oauthbearer.jwks.endpoint.retry.backoff.ms`, doubled with each failure up to the next.
    pub backoff: Duration,
    pub backoff_max: Duration,
}

/// See the module's words.
pub struct IssuerKeys {
    listener: String,
    place: Place,
    tls: TlsOptions,
    /// Where the issuer may send us.
    allowed: std::sync::Arc<[String]>,
    looks: Looks,
    /// `None` until the first answer: nobody is let in.
    now: ArcSwapOption<KeySet>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_under_way: bool,
    due: Instant,
    /// A token named a key that is not here, and the issuer has to be asked for it.
    is_wanted: bool,
    /// When a token may do that again.
    wanted_again: Instant,
    failures: u32,
    /// What the file had.
    file: Vec<u8>,
}

impl IssuerKeys {
    pub fn new(
        listener: &str,
        place: Place,
        tls: TlsOptions,
        allowed: &[String],
        looks: Looks,
    ) -> IssuerKeys {
        IssuerKeys {
            listener: listener.to_owned(),
            place,
            tls,
            allowed: allowed.into(),
            looks,
            now: ArcSwapOption::empty(),
            state: Mutex::default(),
        }
    }

    pub fn check(&self, token: &Jwt<'_>, now: Instant) -> Result<(), String> {
        let keys = self.now.load();
        let keys = keys.as_ref().ok_or("its issuer's keys are not here yet")?;
        keys.check(token).map_err(|why| match why {
            Unsigned::Algorithm => {
                "it is not signed by a public-key algorithm that is known here".into()
            }
            Unsigned::Signature => "its signature is wrong".into(),
            Unsigned::UnknownKey => {
                self.want(now);
                "its issuer has no such key".to_owned()
            }
        })
    }

    fn want(&self, now: Instant) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if now >= state.wanted_again {
            state.is_wanted = true;
            state.wanted_again = now + UNKNOWN_AGAIN_AFTER;
        }
    }

    fn take(&self, document: Result<Vec<u8>, String>) -> bool {
        let keys = document.and_then(|document| KeySet::parse(&document));
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let listener = &self.listener;
        match keys {
            Ok(keys) => {
                if state.failures > 0 {
                    info!(listener, "the keys of OAuth's issuer are here");
                }
                state.failures = 0;
                self.now.store(Some(keys.into()));
                true
            }
            Err(why) => {
                let why = format!("{}: {}", self.place, why.escape_debug());
                match self.now.load().is_some() {
                    _ if state.failures > 0 => {}
                    true => warn!(
                        listener,
                        "the earlier keys of OAuth's issuer stay, since new ones can't be had: {why}"
                    ),
                    false => warn!(
                        listener,
                        "nobody can log in by OAUTHBEARER, since its issuer's keys can't be had: {why}"
                    ),
                }
                state.failures = state.failures.saturating_add(1);
                false
            }
        }
    }
}

impl Errand for IssuerKeys {
    fn check(&self, read: Read<'_>) -> Result<(), String> {
        let checked = match &self.place {
            Place::Web(_) => check(&self.place, &self.tls, read),
            // Without a key in the file nobody could ever log in.
            Place::File(path) => read(path)
                .map_err(|error| error.to_string())
                .and_then(|file| KeySet::parse(&file).map(drop))
                .map_err(|why| format!("{}: {why}", path.display())),
        };
        checked.map_err(|why| format!("listener {}: {why}", self.listener))
    }

    fn begin(&self, now: Now, read: Read<'_>) -> Option<Exchange> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.is_under_way || !(state.is_wanted || now.mono >= state.due) {
            return None;
        }
        state.is_wanted = false;
        let path = match &self.place {
            Place::Web(url) => {
                state.is_under_way = true;
                return Some(Exchange::get(url, &self.tls, &self.allowed));
            }
            Place::File(path) => path,
        };
        state.due = now.mono + FILE_AGAIN_AFTER;
        let file = read(path).map_err(|error| error.to_string());
        if file.as_ref().is_ok_and(|file| *file == state.file) {
            return None;
        }
        state.file = file.clone().unwrap_or_default();
        drop(state);
        self.take(file);
        None
    }

    fn end(&self, answer: Result<Answer, String>, now: Now) {
        let document = answer.and_then(|answer| match answer.status {
            200 => Ok(answer.body),
            status => Err(format!("it answered with status {status}")),
        });
        let is_new = self.take(document);
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_under_way = false;
        // What an unknown key has failed to bring is not asked for again before its time.
        if is_new {
            state.due = now.mono + self.looks.refresh;
        } else if now.mono >= state.due {
            let doublings = state.failures.saturating_sub(1).min(16);
            let pause = self.looks.backoff.saturating_mul(1 << doublings);
            state.due = now.mono + pause.min(self.looks.backoff_max);
        }
    }
}
