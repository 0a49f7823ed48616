//! The authentication state of a connection.

use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use milena_base::{Instant, Now};
use milena_connection::ExpectedFrame;
use milena_metadata::Security;
use milena_protocol::ApiKey;

use crate::server::{Authenticated, Exchange, ExchangeContext, Failure, ServerLogins, Step};
use crate::{Activity, ForwardedClient, GSSAPI, Principal};

/// The minimum time between two re-authentications.
const REAUTH_INTERVAL_MIN: Duration = Duration::from_secs(1);

thread_local! {
    /// Every request clones its principal, so threads do not share this reference count.
    static ANONYMOUS: Arc<Principal> = Arc::new(Principal::ANONYMOUS);
}

/// The identity of a connection's peer. Each connection has one session, and its requests are authorized for the
/// session's principal.
#[derive(Debug)]
pub struct Session {
    /// `None` for the anonymous principal.
    principal: ArcSwapOption<Principal>,
    pub activity: Activity,
    /// The optional parts are boxed, because every idle connection has a session.
    software: OnceLock<Box<Software>>,
    /// Set if a console opened the connection on behalf of a user.
    forwarded: OnceLock<Box<ForwardedClient>>,
    /// `None` on a listener without SASL.
    login: Option<Box<Login>>,
}

/// The client's software name and version from ApiVersions.
#[derive(Debug)]
struct Software {
    name: String,
    version: String,
}

/// The software name and version are each truncated to this length.
const SOFTWARE_BYTES_MAX: usize = 128;
/// Kafka's value for clients that have not sent their software name.
const UNKNOWN_SOFTWARE: &str = "unknown";

/// The login of a connection on a listener with SASL.
struct Login {
    logins: Arc<ServerLogins>,
    /// When the session expires, in nanoseconds as an [`Instant`]: immediately before the first login, and never if
    /// there is no limit. Every request reads it without taking the lock.
    expires_at: AtomicU64,
    state: Mutex<State>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("logins", &self.logins)
            .finish_non_exhaustive()
    }
}

struct State {
    /// The address that is logged if the login fails.
    peer: IpAddr,
    stage: Stage,
    /// The mechanism of the last login.
    mechanism: String,
    /// Whether SASL messages are sent as bare frames, without a request header (SaslHandshake v0).
    raw: bool,
    /// The time of the last re-authentication.
    reauthenticated_at: Option<Instant>,
    /// Whether the current login has failed, although the exchange continues until the client acknowledges that.
    is_rejected: bool,
}

/// How a login ended, for the audit log.
#[derive(Debug)]
pub struct LoginResult<'a> {
    pub mechanism: &'a str,
    pub is_reauthentication: bool,
    /// The principal, or the reason for the failure.
    pub principal: Result<&'a Principal, &'a str>,
}

enum Stage {
    /// SaslHandshake is expected.
    AwaitingHandshake,
    InProgress {
        exchange: Box<dyn Exchange>,
        /// Whether this is a re-authentication.
        is_reauth: bool,
    },
    /// A SASL message is being processed, which may block.
    Processing,
    Authenticated,
    /// The login has failed, and the connection will be closed.
    Refused,
}

/// The result of a SaslHandshake request.
#[derive(Debug, PartialEq, Eq)]
pub enum Handshake {
    /// The mechanism's messages follow.
    Begun,
    /// A handshake is not valid on this listener, or at this point. The connection stays open.
    Illegal,
    /// The mechanism is not enabled. The connection is closed.
    Unsupported,
}

/// The response to a SASL message.
#[derive(Debug, PartialEq, Eq)]
pub enum AuthResult {
    /// The server's message and, once the client is authenticated, the session's lifetime in milliseconds if it is
    /// limited.
    Next(Bytes, i64),
    /// This error is returned, and the connection is closed.
    Refused(String),
    /// No SASL message was expected. The connection stays open.
    Illegal,
}

impl Session {
    /// A session on a listener without SASL. The principal comes from the client's certificate, or is anonymous.
    pub fn without_login(principal: Principal) -> Session {
        let principal = (principal != Principal::ANONYMOUS).then(|| Arc::new(principal));
        Session {
            principal: ArcSwapOption::new(principal),
            activity: Activity::default(),
            software: OnceLock::new(),
            forwarded: OnceLock::new(),
            login: None,
        }
    }

    /// A session on a listener that requires a login.
    pub fn with_login(logins: Arc<ServerLogins>, peer: IpAddr) -> Session {
        Session {
            principal: ArcSwapOption::empty(),
            activity: Activity::default(),
            software: OnceLock::new(),
            forwarded: OnceLock::new(),
            login: Some(Box::new(Login {
                logins,
                expires_at: AtomicU64::new(0),
                state: Mutex::new(State {
                    peer,
                    stage: Stage::AwaitingHandshake,
                    mechanism: String::new(),
                    raw: false,
                    reauthenticated_at: None,
                    is_rejected: false,
                }),
            })),
        }
    }

    pub fn principal(&self) -> Arc<Principal> {
        let principal = self.principal.load_full();
        principal.unwrap_or_else(|| ANONYMOUS.with(Arc::clone))
    }

    /// Whether the listener requires a login, and none has succeeded yet.
    pub fn awaits_first_login(&self) -> bool {
        self.has_login() && self.principal.load().is_none()
    }

    /// Attributes the connection to the client of a verified claim. Returns false, and changes nothing, if the
    /// connection already has a claim, its login has begun, or its principal is another user.
    pub fn forward(&self, client: ForwardedClient) -> bool {
        let Some(login) = &self.login else {
            return self.principal().name() == client.user
                && self.forwarded.set(client.into()).is_ok();
        };
        let mut state = login.state();
        let address = client.address;
        let is_set = matches!(state.stage, Stage::AwaitingHandshake)
            && self.forwarded.set(client.into()).is_ok();
        if is_set {
            state.peer = address;
        }
        is_set
    }

    /// The address of the browser, if a console opened the connection.
    pub fn forwarded_address(&self) -> Option<IpAddr> {
        self.forwarded.get().map(|client| client.address)
    }

    /// Records the client's software. Only the first call has an effect.
    pub fn set_software(&self, name: &str, version: &str) {
        let truncate = |text: &str| text[..text.floor_char_boundary(SOFTWARE_BYTES_MAX)].to_owned();
        self.software.get_or_init(|| {
            Box::new(Software {
                name: truncate(name),
                version: truncate(version),
            })
        });
    }

    /// The name and the version of the client's software.
    pub fn software(&self) -> (&str, &str) {
        let known = self.software.get();
        known.map_or((UNKNOWN_SOFTWARE, UNKNOWN_SOFTWARE), |software| {
            (&software.name, &software.version)
        })
    }

    /// Whether a request is accepted now: only authentication requests before the login, and none after the session has
    /// expired. `now` is called only if the session can expire.
    pub fn accepts(&self, api: ApiKey, now: impl FnOnce() -> Instant) -> bool {
        let login = self.login.as_ref();
        login.is_none_or(|login| login.never_expires() || login.accepts(api, now()))
    }

    /// The kind of frame that the connection may receive next.
    pub fn expects(&self) -> ExpectedFrame {
        let Some(login) = self.login.as_ref().filter(|login| !login.never_expires()) else {
            return ExpectedFrame::Request;
        };
        let bytes_max = login.logins.message_bytes_max;
        let state = login.state();
        match &state.stage {
            Stage::Authenticated => ExpectedFrame::Request,
            Stage::InProgress { .. } | Stage::Processing if state.raw => {
                ExpectedFrame::RawSaslToken { bytes_max }
            }
            _ => ExpectedFrame::Login { bytes_max },
        }
    }

    /// Whether the login has failed. The failure has already been passed to the log.
    pub fn has_failed(&self) -> bool {
        let login = self.login.as_ref();
        login.is_some_and(|login| matches!(login.state().stage, Stage::Refused))
    }

    /// The delay before a failed login is answered.
    pub fn delay(&self) -> Duration {
        self.login
            .as_ref()
            .map_or(Duration::ZERO, |login| login.logins.delay)
    }

    /// Whether processing the next SASL message may block. Kerberos reads keys from files.
    pub fn may_block(&self) -> bool {
        let login = self.login.as_ref().filter(|login| !login.never_expires());
        login.is_some_and(|login| {
            let state = login.state();
            matches!(state.stage, Stage::InProgress { .. }) && state.mechanism == GSSAPI
        })
    }

    /// Whether this listener uses SASL.
    pub fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// The mechanisms that are enabled on this listener.
    pub fn mechanisms(&self) -> impl Iterator<Item = &str> {
        self.login
            .iter()
            .flat_map(|login| login.logins.mechanisms())
    }

    /// Whether SASL messages are sent as bare frames, without a response header.
    pub fn is_raw(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.state().raw)
    }

    /// Handles SaslHandshake, in which the client chooses a mechanism.
    pub fn handshake(&self, mechanism: &str, version: i16, now: Instant) -> Handshake {
        match &self.login {
            Some(login) => login.handshake(mechanism, version, now),
            None => Handshake::Illegal,
        }
    }

    /// Handles a message of the chosen mechanism.
    pub fn authenticate(&self, message: &[u8], security: &Security, now: Now) -> AuthResult {
        self.authenticate_and_report(message, security, now, &|_| {})
    }

    /// Like [`Session::authenticate`], and calls `report` once for each login, when its result is known.
    pub fn authenticate_and_report(
        &self,
        message: &[u8],
        security: &Security,
        now: Now,
        report: &dyn Fn(LoginResult<'_>),
    ) -> AuthResult {
        let Some(login) = &self.login else {
            return AuthResult::Illegal;
        };
        let mut state = login.state();
        let stage = std::mem::replace(&mut state.stage, Stage::Refused);
        let Stage::InProgress {
            mut exchange,
            is_reauth,
        } = stage
        else {
            state.stage = stage;
            return AuthResult::Illegal;
        };
        state.stage = Stage::Processing;
        drop(state);
        let context = ExchangeContext {
            logins: &login.logins,
            security,
            now,
        };
        let step = exchange.step(message, &context);
        let mut state = login.state();
        let stage = std::mem::replace(&mut state.stage, Stage::Refused);
        if !matches!(stage, Stage::Processing) {
            return AuthResult::Illegal; // another request has ended the login
        }
        if let Ok(Step::Rejecting(_, reason)) = &step {
            let logins = &login.logins;
            let mechanism = &state.mechanism;
            logins
                .failures
                .log(state.peer, &logins.listener, mechanism, reason, now.mono);
            state.report(Err(reason), report);
        }
        let result = match step {
            Ok(Step::Send(response) | Step::Rejecting(response, _)) => {
                state.stage = Stage::InProgress {
                    exchange,
                    is_reauth,
                };
                return AuthResult::Next(response, 0);
            }
            Ok(Step::Done(response, identity)) => {
                let checked = self.check_principal(&identity.principal, is_reauth);
                checked.map(|()| (response, identity))
            }
            Err(failure) => Err(failure),
        };
        match result {
            Ok((response, identity)) => {
                let lifetime_ms = login.start_session(&mut state, &identity, now);
                state.report(Ok(&identity.principal), report);
                self.principal.store(Some(Arc::new(identity.principal)));
                AuthResult::Next(response, lifetime_ms)
            }
            Err(failure) => {
                state.report(Err(&failure.reason), report);
                AuthResult::Refused(login.reject(&state, is_reauth, failure, now.mono))
            }
        }
    }

    /// A forwarded address applies only to the user it was signed for, and re-authentication cannot change the user.
    fn check_principal(&self, principal: &Principal, is_reauth: bool) -> Result<(), Failure> {
        let forwarded = self.forwarded.get();
        if forwarded.is_some_and(|client| client.user != principal.name()) {
            return Err(Failure::generic(format!(
                "the forwarded address was not signed for {principal}"
            )));
        }
        let before = self.principal();
        // The groups may change.
        let is_same =
            before.as_str() == principal.as_str() && before.by_token == principal.by_token;
        if !is_reauth || is_same {
            return Ok(());
        }
        Err(Failure::with_message(format!(
            "Cannot change principals during re-authentication from {}.{}: {}.{}",
            before.kind(),
            before.name(),
            principal.kind(),
            principal.name()
        )))
    }
}

impl Login {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while held")
    }

    fn expires_at(&self) -> Instant {
        Instant(self.expires_at.load(Ordering::Acquire))
    }

    fn never_expires(&self) -> bool {
        self.expires_at() == Instant::NEVER
    }

    fn accepts(&self, api: ApiKey, now: Instant) -> bool {
        let mut state = self.state();
        let reason = match &state.stage {
            Stage::AwaitingHandshake
                if matches!(api, ApiKey::ApiVersions | ApiKey::SaslHandshake) =>
            {
                return true;
            }
            Stage::AwaitingHandshake => format!("{api} came before the login"),
            Stage::InProgress { .. } if api == ApiKey::SaslAuthenticate => return true,
            Stage::InProgress { .. } | Stage::Processing => {
                format!("{api} came in the middle of the login")
            }
            Stage::Authenticated if now < self.expires_at() => return true,
            Stage::Authenticated
                if api == ApiKey::SaslHandshake && state.may_reauthenticate(now) =>
            {
                return true;
            }
            Stage::Authenticated => {
                // An expired session is not a failed login.
                state.stage = Stage::Refused;
                return false;
            }
            Stage::Refused => return false,
        };
        state.stage = Stage::Refused;
        let logins = &self.logins;
        logins
            .failures
            .log(state.peer, &logins.listener, &state.mechanism, &reason, now);
        false
    }

    fn handshake(&self, mechanism: &str, version: i16, now: Instant) -> Handshake {
        let mut state = self.state();
        let is_reauth = match state.stage {
            Stage::AwaitingHandshake => false,
            Stage::Authenticated if !self.never_expires() && state.may_reauthenticate(now) => true,
            _ => return Handshake::Illegal,
        };
        let Some(exchange) = self.logins.begin(mechanism) else {
            state.stage = Stage::Refused;
            let logins = &self.logins;
            let reason = "the mechanism is not in sasl.enabled.mechanisms";
            logins
                .failures
                .log(state.peer, &logins.listener, mechanism, reason, now);
            return Handshake::Unsupported;
        };
        let exchange = if is_reauth && state.mechanism != mechanism {
            Box::new(OtherMechanism {
                requested: mechanism.to_owned(),
                previous: state.mechanism.clone(),
            })
        } else {
            exchange
        };
        state.raw = version == 0;
        state.mechanism = mechanism.to_owned();
        state.reauthenticated_at = is_reauth.then_some(now);
        state.stage = Stage::InProgress {
            exchange,
            is_reauth,
        };
        Handshake::Begun
    }

    /// Starts or extends the session. Returns its lifetime in milliseconds, or 0 if it is unlimited.
    fn start_session(&self, state: &mut State, identity: &Authenticated, now: Now) -> i64 {
        let credential_lifetime = identity
            .expires_at
            .map(|until| until.0.saturating_sub(now.wall.0).max(0) as u64);
        let credential_lifetime = credential_lifetime.map(Duration::from_millis);
        let limits = [
            credential_lifetime,
            self.logins.session_max(&state.mechanism),
        ];
        let lifetime = limits.into_iter().flatten().min();
        let expires_at = lifetime.map_or(Instant::NEVER, |lifetime| now.mono + lifetime);
        state.stage = Stage::Authenticated;
        self.expires_at.store(expires_at.0, Ordering::Release);
        lifetime.map_or(0, |lifetime| {
            lifetime.as_millis().min(i64::MAX as u128) as i64
        })
    }

    /// Logs the reason, and returns the message for the client.
    fn reject(&self, state: &State, is_reauth: bool, failure: Failure, now: Instant) -> String {
        let logins = &self.logins;
        let mechanism = &state.mechanism;
        logins.failures.log(
            state.peer,
            &logins.listener,
            mechanism,
            &failure.reason,
            now,
        );
        let phase = if is_reauth {
            "re-authentication"
        } else {
            "authentication"
        };
        failure.client_message.unwrap_or_else(|| {
            format!("Authentication failed during {phase} due to invalid credentials with SASL mechanism {mechanism}")
        })
    }
}

impl State {
    fn report(&mut self, principal: Result<&Principal, &str>, report: &dyn Fn(LoginResult<'_>)) {
        if !std::mem::replace(&mut self.is_rejected, principal.is_err()) {
            report(LoginResult {
                mechanism: &self.mechanism,
                is_reauthentication: self.reauthenticated_at.is_some(),
                principal,
            });
        }
    }

    fn may_reauthenticate(&self, now: Instant) -> bool {
        self.reauthenticated_at
            .is_none_or(|last| now.since(last) >= REAUTH_INTERVAL_MIN)
    }
}

/// A re-authentication with a different mechanism. It fails at the client's next message.
struct OtherMechanism {
    requested: String,
    previous: String,
}

impl Exchange for OtherMechanism {
    fn step(&mut self, _: &[u8], _: &ExchangeContext<'_>) -> Result<Step, Failure> {
        let OtherMechanism {
            requested,
            previous,
        } = self;
        Err(Failure::with_message(format!(
            "SASL mechanism '{requested}' requested by client is not supported for re-authentication of mechanism '{previous}'"
        )))
    }
}
