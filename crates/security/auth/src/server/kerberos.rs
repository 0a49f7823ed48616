//! The server's side of GSSAPI (RFC 4752): the ticket is verified, and then both sides agree to use no security layer.

use std::sync::Arc;

use bytes::Bytes;

use super::exchange::{Authenticated, Exchange, ExchangeContext, Failure, Step};
use crate::Principal;
use crate::kerberos::{
    Context, Identity, Kerberos, KerberosError, LAYERS, Replays, ShortNames, has_no_layer,
};

/// The state that all Kerberos logins of a listener share.
pub struct Tickets {
    pub kerberos: Arc<dyn Kerberos>,
    pub identity: Identity,
    pub names: ShortNames,
    pub replays: Replays,
}

pub struct KerberosExchange {
    tickets: Arc<Tickets>,
    state: State,
}

enum State {
    Started,
    /// The server's proof has been sent to the client.
    Tickets(Box<dyn Context>),
    Offered(Box<dyn Context>),
}

impl KerberosExchange {
    pub fn new(tickets: Arc<Tickets>) -> KerberosExchange {
        KerberosExchange {
            tickets,
            state: State::Started,
        }
    }

    /// Verifies the client's ticket. With mutual authentication, the client receives the server's proof and responds
    /// with an empty message.
    fn accept_ticket(
        &mut self,
        token: &[u8],
        exchange: &ExchangeContext<'_>,
    ) -> Result<Step, Failure> {
        let Tickets {
            kerberos,
            identity,
            replays,
            ..
        } = &*self.tickets;
        let mut context = kerberos.accept(identity).map_err(failure)?;
        let response = context.step(token).map_err(failure)?;
        if !context.is_established() {
            return Err(Failure::generic(
                "the client's first message did not establish the security context",
            ));
        }
        if !replays.is_new(token, exchange.now.mono) {
            return Err(Failure::generic("the client's first message is a replay"));
        }
        if response.is_empty() {
            return self.offer(context);
        }
        self.state = State::Tickets(context);
        Ok(Step::Send(response))
    }

    fn offer(&mut self, mut context: Box<dyn Context>) -> Result<Step, Failure> {
        let offer = context.wrap(&LAYERS).map_err(failure)?;
        self.state = State::Offered(context);
        Ok(Step::Send(offer))
    }

    /// Processes the client's choice of a security layer. As in Kafka, the authorization id after it is ignored.
    fn complete(&self, mut context: Box<dyn Context>, message: &[u8]) -> Result<Step, Failure> {
        let choice = context.unwrap(message).map_err(failure)?;
        if !has_no_layer(&choice) {
            return Err(failure(KerberosError::SecurityLayer));
        }
        let principal = context.peer().map_err(failure)?;
        let name = self.tickets.names.map(&principal).map_err(failure)?;
        let identity = Authenticated {
            principal: Principal::user(&name),
            expires_at: None,
        };
        Ok(Step::Done(Bytes::new(), identity))
    }
}

impl Exchange for KerberosExchange {
    fn step(&mut self, message: &[u8], exchange: &ExchangeContext<'_>) -> Result<Step, Failure> {
        match std::mem::replace(&mut self.state, State::Started) {
            State::Started => self.accept_ticket(message, exchange),
            State::Tickets(context) => self.offer(context),
            State::Offered(context) => self.complete(context, message),
        }
    }
}

fn failure(error: impl std::error::Error) -> Failure {
    Failure::generic(error.to_string())
}
