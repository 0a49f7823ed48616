//! The TLS handshake with a client. It runs in the connection's task, so a slow client delays no other.

use std::io;
use std::time::Duration;

use milena_auth::Principal;
use milena_tls::ServerTls;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, Error, HandshakeKind, InvalidMessage, ServerConnection,
};

use crate::os::socket::close_gracefully;
use crate::tls::TlsSession;

/// The timeout for the TLS handshake and SASL authentication together.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection after its handshake.
pub struct AcceptedConnection {
    pub stream: TcpStream,
    pub tls: Option<Box<TlsSession>>,
    /// The name in the client's certificate, if it sent one.
    pub certificate_name: Option<Principal>,
}

/// Why a client is not served.
pub enum HandshakeError {
    /// It closed the connection before it sent a byte, as a port scan does.
    Closed,
    Failed(String),
}

/// Performs the handshake. A rejected client has been notified when this returns. If `has_sasl` is set, the principal
/// comes from SASL instead of the certificate.
pub async fn accept(
    stream: TcpStream,
    tls: &ServerTls,
    has_sasl: bool,
) -> Result<AcceptedConnection, HandshakeError> {
    let result = timeout(LOGIN_TIMEOUT, handshake(stream, tls, has_sasl)).await;
    let (stream, error) = match result {
        Ok(Ok(accepted)) => return Ok(accepted),
        Ok(Err((stream, error))) => (stream, error),
        Err(_) => {
            let reason = format!(
                "the peer did not finish the TLS handshake within {} s",
                LOGIN_TIMEOUT.as_secs()
            );
            return Err(HandshakeError::Failed(reason));
        }
    };
    if let Some(stream) = stream {
        close_gracefully(stream).await;
    }
    Err(error)
}

type HandshakeFailure = (Option<TcpStream>, HandshakeError);

async fn handshake(
    stream: TcpStream,
    tls: &ServerTls,
    has_sasl: bool,
) -> Result<AcceptedConnection, HandshakeFailure> {
    // A client that sends nothing costs no memory for a handshake.
    match stream.peek(&mut [0]).await {
        Ok(1..) => {}
        _ => return Err((None, HandshakeError::Closed)),
    }
    let to_handshake_error =
        |error: &io::Error| HandshakeError::Failed(describe_handshake_error(error));
    let mut acceptor = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let started = match (&mut acceptor).await {
        Ok(started) => started,
        Err(error) => return Err((acceptor.take_io(), to_handshake_error(&error))),
    };
    let config = tls.config_for(started.client_hello().named_groups());
    let result = started.into_stream(config).into_fallible().await;
    let (stream, session) = result
        .map_err(|(error, stream)| (Some(stream), to_handshake_error(&error)))?
        .into_inner();
    let name = certificate_name(&session, tls, has_sasl);
    let mut tls = Box::new(TlsSession::new(session.into()));
    match name {
        Ok(name) => Ok(AcceptedConnection {
            stream,
            tls: Some(tls),
            certificate_name: name.map(|name| Principal::user(&name)),
        }),
        Err(reason) => {
            tls.close(&stream);
            Err((Some(stream), HandshakeError::Failed(reason)))
        }
    }
}

fn certificate_name(
    session: &ServerConnection,
    tls: &ServerTls,
    has_sasl: bool,
) -> Result<Option<String>, String> {
    let chain = session.peer_certificates().unwrap_or_default();
    // Each resumed session issues a new ticket, so without this check a certificate would never expire.
    if session.handshake_kind() == Some(HandshakeKind::Resumed) && !chain.is_empty() {
        let checked = tls.check_client(chain, UnixTime::now());
        checked.map_err(|error| describe_handshake_error(&io::Error::other(error)))?;
    }
    if has_sasl {
        Ok(None)
    } else {
        Ok(tls.principal(chain)?)
    }
}

/// Describes a handshake failure for the log.
pub fn describe_handshake_error(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    let Some(inner) = inner else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                "the peer closed the connection during the TLS handshake".into()
            }
            _ => error.to_string(),
        };
    };
    match inner {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not speak TLS: its security.protocol must match this listener's".into()
        }
        Error::NoCertificatesPresented => {
            "it sent no certificate, and this listener requires one".into()
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "the peer's certificate is not signed by a CA in this node's trust store".into()
        }
        Error::InvalidCertificate(CertificateError::Other(cause)) => {
            format!("the peer's certificate is rejected: {cause}")
        }
        Error::InvalidCertificate(CertificateError::NotValidForName)
        | Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "the peer's certificate does not match the host name that this node connects to".into()
        }
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::CertificateUnknown
            | AlertDescription::BadCertificate,
        ) => "the peer does not trust the certificate of this node".into(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the peer requires a certificate, and this node has none".into()
        }
        Error::PeerIncompatible(reason) => {
            format!("the peer and this node have no TLS version or algorithm in common: {reason:?}")
        }
        other => other.to_string(),
    }
}
