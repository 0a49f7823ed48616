//! SASL authentication. SaslHandshake selects the mechanism, and SaslAuthenticate carries its messages until the
//! exchange is complete. If the session has a lifetime, the client re-authenticates on the same connection (KIP-368).

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{ErrorCode, Instant};
use milena_protocol::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

/// The fraction of the session lifetime after which the link re-authenticates. Kafka's clients use 85 to 95 percent.
const REAUTH_AFTER_PERCENT: u32 = 85;

/// The client's side of a SASL mechanism.
pub trait Login: Send {
    /// The mechanism's name, for example `SCRAM-SHA-512`.
    fn mechanism(&self) -> &str;

    /// Processes the server's message and returns the next step. `None` starts an authentication or re-authentication.
    /// An error closes the connection, and its message is shown to the user.
    fn step(&mut self, challenge: Option<&[u8]>, now: Instant) -> Result<LoginStep, String>;
}

/// A mechanism's next step after a server message.
#[derive(Debug)]
pub enum LoginStep {
    /// Sends this message.
    Send(Bytes),
    /// External work is needed first, such as a request to a ticket server.
    Wait(BlockingLoginWork),
    /// Authentication succeeded, and the server's identity is verified.
    Done,
}

/// A slow step of authentication. It must run on a thread that may block; see [`Action::RunLoginStep`](crate::Action::RunLoginStep).
pub struct BlockingLoginWork(Box<dyn FnOnce() -> Result<LoginStep, String> + Send>);

impl BlockingLoginWork {
    pub fn new(
        work: impl FnOnce() -> Result<LoginStep, String> + Send + 'static,
    ) -> BlockingLoginWork {
        BlockingLoginWork(Box::new(work))
    }

    /// The result to pass to [`Link::resume_login`](crate::Link::resume_login).
    pub fn run(self) -> Result<LoginStep, String> {
        self.0()
    }
}

impl fmt::Debug for BlockingLoginWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginWork")
    }
}

/// A [`Login`] and its progress.
pub(crate) struct SaslSession {
    login: Box<dyn Login>,
    /// Whether an exchange is in progress. No other request may be sent until it completes.
    pub in_progress: bool,
    /// When to re-authenticate.
    reauth_at: Instant,
    /// The deadline for external work, if the exchange is waiting for any.
    work_deadline: Option<Instant>,
}

/// The next step after a server message.
pub(crate) enum SaslStep {
    Send(SaslAuthenticateRequest),
    Wait(BlockingLoginWork),
    Authenticated,
}

impl SaslSession {
    pub fn new(login: Box<dyn Login>) -> SaslSession {
        SaslSession {
            login,
            in_progress: false,
            reauth_at: Instant::NEVER,
            work_deadline: None,
        }
    }

    /// Resets the state after the connection has closed.
    pub fn reset(&mut self) {
        self.in_progress = false;
        self.reauth_at = Instant::NEVER;
        self.work_deadline = None;
    }

    /// When the next exchange must start, or when the current one times out.
    pub fn deadline(&self) -> Instant {
        if self.in_progress {
            self.work_deadline.unwrap_or(Instant::NEVER)
        } else {
            self.reauth_at
        }
    }

    /// The exchange is waiting for external work.
    pub fn set_work_deadline(&mut self, deadline: Instant) {
        self.work_deadline = Some(deadline);
    }

    pub fn is_waiting_for_work(&self) -> bool {
        self.work_deadline.is_some()
    }

    pub fn begin_handshake(&mut self) -> SaslHandshakeRequest {
        self.in_progress = true;
        self.reauth_at = Instant::NEVER;
        SaslHandshakeRequest {
            mechanism: self.login.mechanism().to_owned().into(),
        }
    }

    /// Returns the first message, if the server supports the mechanism.
    pub fn on_handshake(
        &mut self,
        response: &SaslHandshakeResponse,
        now: Instant,
    ) -> Result<SaslStep, String> {
        if response.error_code != ErrorCode::None.code() {
            let mechanism = self.login.mechanism();
            let enabled = response.mechanisms.join(", ");
            return Err(format!(
                "it does not support the SASL mechanism {mechanism}; enabled mechanisms: {enabled}"
            ));
        }
        self.step(None, now)
    }

    pub fn on_authenticate(
        &mut self,
        response: &SaslAuthenticateResponse,
        now: Instant,
    ) -> Result<SaslStep, String> {
        if response.error_code != ErrorCode::None.code() {
            let reason = response.error_message.as_deref();
            return Err(format!(
                "it refused the login: {}",
                reason.unwrap_or("no reason given")
            ));
        }
        if let Ok(lifetime_ms @ 1..) = u64::try_from(response.session_lifetime_ms) {
            let lifetime = Duration::from_millis(lifetime_ms);
            self.reauth_at = now + lifetime / 100 * REAUTH_AFTER_PERCENT;
        }
        self.step(Some(&response.auth_bytes), now)
    }

    fn step(&mut self, challenge: Option<&[u8]>, now: Instant) -> Result<SaslStep, String> {
        let step = self.login.step(challenge, now)?;
        Ok(self.apply_login_step(step))
    }

    pub fn apply_login_step(&mut self, step: LoginStep) -> SaslStep {
        self.work_deadline = None;
        match step {
            LoginStep::Send(auth_bytes) => SaslStep::Send(SaslAuthenticateRequest { auth_bytes }),
            LoginStep::Wait(work) => SaslStep::Wait(work),
            LoginStep::Done => {
                self.in_progress = false;
                SaslStep::Authenticated
            }
        }
    }
}
