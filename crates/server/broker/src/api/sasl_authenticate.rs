//! SaslAuthenticate: carries the messages of the mechanism selected by SaslHandshake. v1: session lifetime (KIP-368).
//! v2: flexible.

use bytes::Bytes;
use milena_auth::{AuthResult, LoginResult};
use milena_base::ErrorCode;
use milena_connection::Frame;
use milena_protocol::{Message, SaslAuthenticateRequest, SaslAuthenticateResponse};

use super::{Broker, Caller, Outbox, Reply};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: SaslAuthenticateRequest,
    out: &mut Outbox,
) -> Reply {
    let Some(session) = &caller.session else {
        return reject_illegal_state(caller);
    };
    let is_raw = session.is_raw();
    let image = broker.view.image();
    let bootstrap_users = broker.security.logins.bootstrap_users(caller.listener);
    let security = bootstrap_users.unwrap_or(&image.security);
    let report = |login: LoginResult<'_>| audit_login(broker, caller, login);
    match session.authenticate_and_report(&request.auth_bytes, security, caller.now, &report) {
        AuthResult::Illegal => reject_illegal_state(caller),
        AuthResult::Next(message, _) if is_raw => Reply::Now(Frame::raw_sasl_token(&message)),
        AuthResult::Next(auth_bytes, session_lifetime_ms) => {
            caller.respond(&SaslAuthenticateResponse {
                auth_bytes,
                session_lifetime_ms,
                ..SaslAuthenticateResponse::default()
            })
        }
        // Raw SASL frames cannot carry an error, so the connection is just closed.
        AuthResult::Refused(reason) if is_raw => {
            let reason = format!("authentication failed: {reason}");
            delay_reply(broker, caller, Reply::Close(reason), out)
        }
        AuthResult::Refused(reason) => {
            let body = SaslAuthenticateResponse {
                error_code: ErrorCode::SaslAuthenticationFailed.code(),
                error_message: Some(reason.into()),
                auth_bytes: Bytes::new(),
                ..SaslAuthenticateResponse::default()
            };
            reject_after_delay(broker, caller, &body, out)
        }
    }
}

pub(super) fn audit_login(broker: &Broker, caller: &Caller, login: LoginResult<'_>) {
    let client = (caller.host, caller.client_id.as_deref());
    let listener = broker.view.listener_name(caller.listener);
    broker
        .security
        .audit_login(listener, client, login, caller.now);
}

fn reject_illegal_state(caller: &Caller) -> Reply {
    let reason = if caller
        .session
        .as_ref()
        .is_some_and(|session| session.has_login())
    {
        "SaslAuthenticate request received after successful authentication"
    } else {
        "This listener does not use SASL: do not send SaslAuthenticate"
    };
    caller.respond(&SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some(reason.into()),
        ..SaslAuthenticateResponse::default()
    })
}

/// Responds after `connection.failed.authentication.delay.ms` and closes the connection. The delay slows down password
/// guessing.
pub(super) fn reject_after_delay<M: Message>(
    broker: &Broker,
    caller: &Caller,
    body: &M,
    out: &mut Outbox,
) -> Reply {
    let mut reply = caller.respond(body);
    if let Reply::Now(frame) = &mut reply {
        frame.closes_connection = true;
    }
    delay_reply(broker, caller, reply, out)
}

fn delay_reply(broker: &Broker, caller: &Caller, reply: Reply, out: &mut Outbox) -> Reply {
    let delay = caller.session.as_ref().map(|session| session.delay());
    let delay = delay.unwrap_or_default();
    if delay.is_zero() {
        return reply;
    }
    let until = caller.now.mono + delay;
    broker.waiting.delay_reply(caller.to, reply, until, out);
    Reply::Parked
}
