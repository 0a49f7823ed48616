//! The client's side of GSSAPI (RFC 4752). Getting the service ticket may block; the later steps do not.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use milena_base::Instant;
use milena_connection::{BlockingLoginWork, Login, LoginStep};

use crate::kerberos::{Context, Identity, Kerberos, KerberosError, LAYERS, has_no_layer};

/// The client's identity and the service that it logs in to.
pub struct Ticket {
    pub kerberos: Arc<dyn Kerberos>,
    pub identity: Identity,
    /// `sasl.kerberos.service.name`.
    pub service: String,
}

pub struct KerberosLogin {
    ticket: Arc<Ticket>,
    host: String,
    /// Created on a thread that may block.
    context: Arc<Mutex<Option<Box<dyn Context>>>>,
    /// Whether the choice of a security layer, which is the last message, has been sent.
    has_chosen: bool,
}

impl KerberosLogin {
    pub fn new(ticket: Arc<Ticket>, host: &str) -> KerberosLogin {
        KerberosLogin {
            ticket,
            host: host.to_owned(),
            context: Arc::default(),
            has_chosen: false,
        }
    }

    fn begin(&mut self) -> LoginStep {
        self.has_chosen = false;
        let ticket = self.ticket.clone();
        let host = self.host.clone();
        let slot = self.context.clone();
        LoginStep::Wait(BlockingLoginWork::new(move || {
            let Ticket {
                kerberos,
                identity,
                service,
            } = &*ticket;
            let mut context = kerberos
                .connect(identity, service, &host)
                .map_err(|error| error.to_string())?;
            let token = context.step(&[]).map_err(|error| error.to_string())?;
            *slot.lock().expect("no panic while held") = Some(context);
            Ok(LoginStep::Send(token))
        }))
    }

    fn respond(&mut self, challenge: &[u8]) -> Result<Bytes, KerberosError> {
        let mut context = self.context.lock().expect("no panic while held");
        let context = context.as_mut().ok_or(KerberosError::UnexpectedMessage)?;
        if !context.is_established() {
            return context.step(challenge);
        }
        if !has_no_layer(&context.unwrap(challenge)?) {
            return Err(KerberosError::SecurityLayer);
        }
        self.has_chosen = true;
        context.wrap(&LAYERS)
    }
}

impl Login for KerberosLogin {
    fn mechanism(&self) -> &str {
        crate::GSSAPI
    }

    fn step(&mut self, challenge: Option<&[u8]>, _: Instant) -> Result<LoginStep, String> {
        match challenge {
            None => Ok(self.begin()),
            Some(_) if self.has_chosen => Ok(LoginStep::Done),
            Some(challenge) => self
                .respond(challenge)
                .map(LoginStep::Send)
                .map_err(|error| error.to_string()),
        }
    }
}
