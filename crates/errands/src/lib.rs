//! `errands` carries out what logins need from outside, for nodes and for tools: it asks OAuth's servers for keys and tokens, and lets
//! Kerberos renew tickets. What is asked, when, and what an answer means is `auth`'s decision. No login waits for it.
//!
//! [`reach`] opens their connections, and also those of nodes and tools.
#![forbid(unsafe_code)]

mod reach;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::oauth::{Answer, Errand, Exchange, Progress};
use milena_base::Now;
use milena_tls::ClientTls;
use rustls::{CertificateError, Error};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub use reach::reach;

/// How often it is to be looked whether there is something to do.
pub const PAUSE: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 8 * 1024;

/// Whether an errand can be carried out, as far as this machine shows that.
pub fn check(errand: &dyn Errand) -> Result<(), String> {
    errand.check(&read)
}

/// Does what is due for an errand, beside everything else: that goes on if nobody waits for it any more.
pub fn look(errand: &Arc<dyn Errand>, now: impl Fn() -> Now + Send + 'static) {
    if let Some(work) = errand.clone().work(now()) {
        tokio::task::spawn_blocking(work);
    }
    if let Some(exchange) = errand.begin(now(), &read) {
        let errand = errand.clone();
        tokio::spawn(async move {
            let answer = carry_out(exchange).await;
            errand.end(answer, now());
        });
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    std::fs::read(path)
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// One question and its answer.
pub async fn carry_out(exchange: Exchange) -> Result<Answer, String> {
    let patience = exchange.patience();
    let answer = timeout(patience, ask(exchange)).await;
    answer.unwrap_or_else(|_| {
        let seconds = patience.as_secs_f64();
        Err(format!("no whole answer within {seconds} s"))
    })
}

async fn ask(mut exchange: Exchange) -> Result<Answer, String> {
    let mut bytes = [0; READ_BYTES];
    let said = |error: io::Error| reason(&error);
    'addresses: loop {
        let mut stream = connect(&exchange).await?;
        stream.write_all(&exchange.request()).await.map_err(said)?;
        stream.flush().await.map_err(said)?;
        loop {
            let count = stream.read(&mut bytes).await.map_err(said)?;
            match exchange.receive(&bytes[..count])? {
                Progress::More => {}
                Progress::Moved => continue 'addresses,
                Progress::Done(answer) => return Ok(answer),
            }
        }
    }
}

async fn connect(exchange: &Exchange) -> Result<Box<dyn Stream>, String> {
    let said = |error: io::Error| reason(&error);
    let host = exchange.host();
    let socket = reach(host, exchange.port(), exchange.patience()).await;
    let socket = socket.map_err(said)?;
    let Some(tls) = exchange.tls(&read)? else {
        return Ok(Box::new(socket));
    };
    let name = ClientTls::server_name(host)?;
    let connector = TlsConnector::from(tls.config());
    let stream = connector.connect(name, socket).await.map_err(said)?;
    Ok(Box::new(stream))
}

fn reason(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner {
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "its certificate is signed by no authority that is trusted here: name one in the login module's option \
             ssl.truststore.location"
                .into()
        }
        Some(Error::InvalidMessage(_)) => "it does not speak TLS: its address begins with http".into(),
        Some(other) => other.to_string(),
        None => error.to_string(),
    }
}
