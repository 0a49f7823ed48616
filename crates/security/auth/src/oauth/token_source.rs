//! This process's own OAuth token: where it comes from, and when it is refreshed so that logins always find a valid one.

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_base::{Instant, Now, Timestamp, exponential_backoff};
use milena_config::SystemProperties;
use tracing::{info, warn};

use super::issuer_keys::printable;
use super::jwt::{self, Jwt};
use super::location::read_text;
use super::settings::{Keys, millis, number, text};
use super::token_request::{TokenRequest, extract_token};
use super::{HttpRequest, HttpResponse, Location, NoToken, OAuthError, Read, Refresher, Transport};
use crate::jaas::{self, parse_line};
use crate::{SaslConfigError, Secret};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLASS: &str = "sasl.oauthbearer.jwt.retriever.class";
const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";
/// The backoff after an error that is not retriable.
const PERMANENT_ERROR_BACKOFF: Duration = Duration::from_secs(10);

/// Holds the current token and decides when to get the next one.
pub struct TokenSource {
    location: Location,
    transport: Transport,
    retriever: Retriever,
    schedule: Schedule,
    state: Mutex<State>,
}

enum Retriever {
    File(PathBuf),
    Server(Box<TokenRequest>),
}

/// `sasl.login.refresh.*` and `sasl.login.retry.*`.
struct Schedule {
    factor: f64,
    seconds_min: i64,
    buffer_seconds: i64,
    backoff: Duration,
    backoff_max: Duration,
}

#[derive(Default)]
struct State {
    token: Option<(Secret, Timestamp)>,
    is_in_flight: bool,
    due: Instant,
    failure: Option<Failure>,
}

/// A series of failed attempts.
struct Failure {
    last: OAuthError,
    since: Instant,
    count: u32,
}

/// What a caller that waits for a token should do.
#[derive(Debug, PartialEq)]
pub enum TokenStatus {
    Ready,
    /// Check again after this time.
    Pending(Duration),
    /// Give up: the error is not retriable, or has lasted too long.
    Failed(NoToken),
}

impl TokenSource {
    /// Reads the keys of a client, or those of a listener for the node's own login.
    pub fn new(
        keys: Keys<'_>,
        system: &SystemProperties,
        random: [u8; 32],
    ) -> Result<TokenSource, SaslConfigError> {
        let line = text(keys, jaas::KEY).unwrap_or_default();
        let entries = parse_line(&line).map_err(|cause| SaslConfigError::jaas(jaas::KEY, cause))?;
        let entry = &entries[0];
        let url = text(keys, URL)
            .ok_or_else(|| SaslConfigError::missing(URL, "it is the source of OAuth tokens"))?;
        let location = Location::parse(URL, &url, &system.oauth_urls)?;
        let class = text(keys, CLASS).unwrap_or_else(|| format!("{PACKAGE}DefaultJwtRetriever"));
        let server = |url, is_jwt_bearer| {
            let request =
                TokenRequest::from_config(url, is_jwt_bearer, keys, entry, system, random);
            request.map(|request| Retriever::Server(Box::new(request)))
        };
        let retriever = match (class.strip_prefix(PACKAGE).unwrap_or_default(), &location) {
            ("DefaultJwtRetriever" | "FileJwtRetriever", Location::File(path)) => {
                Retriever::File(path.clone())
            }
            ("DefaultJwtRetriever" | "ClientCredentialsJwtRetriever", Location::Server(url)) => {
                server(url, false)?
            }
            ("JwtBearerJwtRetriever", Location::Server(url)) => server(url, true)?,
            _ => {
                return Err(SaslConfigError::invalid(
                    CLASS,
                    &class,
                    format!("cannot get a token from {URL}={url}"),
                ));
            }
        };
        Ok(TokenSource {
            location,
            transport: Transport::new(entry, system),
            retriever,
            schedule: Schedule::from_config(keys, f64::from(random[0]) / 255.0)?,
            state: Mutex::default(),
        })
    }

    /// Returns the current token, if it is valid at `now`.
    pub fn token(&self, now: Timestamp) -> Result<String, NoToken> {
        let state = self.state();
        match &state.token {
            Some((token, expiry)) if *expiry > now => Ok(token.reveal().to_owned()),
            _ => Err(self.no_token(&state)),
        }
    }

    pub fn status(&self, now: Now) -> TokenStatus {
        let state = self.state();
        if matches!(&state.token, Some((_, expiry)) if *expiry > now.wall) {
            return TokenStatus::Ready;
        }
        let is_final = |failure: &Failure| {
            !failure.last.is_retriable()
                || now.mono.since(failure.since) >= self.schedule.backoff_max
        };
        if state.failure.as_ref().is_some_and(is_final) {
            TokenStatus::Failed(self.no_token(&state))
        } else {
            TokenStatus::Pending(state.due.since(now.mono).max(Duration::from_millis(10)))
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn no_token(&self, state: &State) -> NoToken {
        match &state.failure {
            Some(failure) => NoToken::Failed {
                location: self.location.to_string(),
                cause: failure.last.clone(),
            },
            None => NoToken::Pending,
        }
    }

    /// Stores a new token, or records the failure, and schedules the next attempt.
    fn update(&self, token: Result<String, OAuthError>, now: Now) {
        let token = token
            .and_then(|token| Lifetime::from_token(&token, now).map(|lifetime| (token, lifetime)));
        let mut state = self.state();
        state.is_in_flight = false;
        match token {
            Ok((token, lifetime)) => {
                if state.failure.take().is_some() {
                    info!("received a new OAuth token");
                }
                state.due = now.mono + self.schedule.next(now.wall.0, &lifetime);
                state.token = Some((token.into(), Timestamp(lifetime.until_ms)));
            }
            Err(error) => {
                if state.failure.is_none() {
                    warn!(
                        "cannot get an OAuth token: {}: {}",
                        self.location,
                        printable(&error)
                    );
                }
                self.schedule.back_off(&mut state, error, now.mono);
            }
        }
    }
}

/// The time during which a token is valid.
struct Lifetime {
    since_ms: i64,
    until_ms: i64,
}

impl Lifetime {
    fn from_token(token: &str, now: Now) -> Result<Lifetime, OAuthError> {
        let claims = Jwt::parse(token).and_then(|token| token.claims(&["exp", "iat"]));
        let claims = claims.unwrap_or_default();
        let time = |name| jwt::seconds(&claims, name).map(|seconds| seconds.saturating_mul(1000));
        let until_ms = time("exp").ok_or(OAuthError::NoExpiry)?;
        if until_ms <= now.wall.0 {
            return Err(OAuthError::Expired);
        }
        Ok(Lifetime {
            since_ms: time("iat").unwrap_or(now.wall.0),
            until_ms,
        })
    }
}

impl Schedule {
    /// `random`, between 0 and 1, scales the jitter that keeps clients from refreshing all at once.
    fn from_config(keys: Keys<'_>, random: f64) -> Result<Schedule, SaslConfigError> {
        let factor: f64 = number(keys, "sasl.login.refresh.window.factor", 0.8)?;
        let jitter: f64 = number(keys, "sasl.login.refresh.window.jitter", 0.05)?;
        let seconds =
            |key, default| number(keys, key, default).map(|seconds: u16| i64::from(seconds));
        Ok(Schedule {
            factor: (factor + jitter * random).clamp(0.1, 1.0),
            seconds_min: seconds("sasl.login.refresh.min.period.seconds", 60)?,
            buffer_seconds: seconds("sasl.login.refresh.buffer.seconds", 300)?,
            backoff: millis(keys, "sasl.login.retry.backoff.ms", 100)?,
            backoff_max: millis(keys, "sasl.login.retry.backoff.max.ms", 10_000)?,
        })
    }

    /// The time until the next refresh. As in Kafka, it is a fraction of the token's lifetime, but not before the
    /// minimum period and not within the buffer before expiry.
    fn next(&self, now_ms: i64, lifetime: &Lifetime) -> Duration {
        let part = |span_ms: i64| (span_ms as f64 * self.factor) as i64;
        let first_ms = now_ms.saturating_add(self.seconds_min * 1000);
        let last_ms = lifetime.until_ms.saturating_sub(self.buffer_seconds * 1000);
        let at_ms = if first_ms > last_ms {
            now_ms.saturating_add(part(lifetime.until_ms.saturating_sub(now_ms)))
        } else {
            let span_ms = lifetime.until_ms.saturating_sub(lifetime.since_ms);
            let at_ms = lifetime.since_ms.saturating_add(part(span_ms));
            at_ms.clamp(first_ms, last_ms)
        };
        Duration::from_millis(at_ms.saturating_sub(now_ms).max(0) as u64)
    }

    fn back_off(&self, state: &mut State, last: OAuthError, now: Instant) {
        let (since, count) = match &state.failure {
            Some(failure) => (failure.since, failure.count.saturating_add(1)),
            None => (now, 1),
        };
        let delay = if last.is_retriable() {
            exponential_backoff(self.backoff, (count - 1).min(16), self.backoff_max)
        } else {
            PERMANENT_ERROR_BACKOFF
        };
        state.due = now + delay;
        state.failure = Some(Failure { last, since, count });
    }
}

impl Refresher for TokenSource {
    fn check(&self, read: Read<'_>) -> Result<(), SaslConfigError> {
        let checked = self.location.check(&self.transport, read);
        checked.map_err(|cause| self.location.unusable(cause))
    }

    fn begin(&self, now: Now, read: Read<'_>) -> Option<HttpRequest> {
        let mut state = self.state();
        if state.is_in_flight || now.mono < state.due {
            return None;
        }
        state.is_in_flight = true;
        drop(state);
        let token = match &self.retriever {
            Retriever::Server(request) => match request.build(&self.transport, now, read) {
                Ok(request) => return Some(request),
                Err(error) => Err(error),
            },
            Retriever::File(path) => read_text(path, read).map(|text| text.trim().to_owned()),
        };
        self.update(token, now);
        None
    }

    fn end(&self, response: Result<HttpResponse, OAuthError>, now: Now) {
        self.update(response.and_then(|response| extract_token(&response)), now);
    }
}
