//! Encrypts and decrypts a TLS connection after its handshake.

pub mod certificates;
pub mod handshake;
mod tls_settings;

use std::io::{self, BufRead, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;
use tokio_rustls::rustls::Connection;

/// The socket read size, which fits the largest TLS record.
const READ_BYTES: usize = 17 * 1024;
/// One read returns about this many decrypted bytes at most.
const READ_AT_ONCE: usize = 64 * 1024;

/// The state of one connection.
pub struct Tls {
    session: Connection,
}

impl Tls {
    pub fn new(session: Connection) -> Tls {
        Tls { session }
    }

    /// Reads and decrypts. Returns zero if the peer has closed the connection.
    pub fn poll_read(
        &mut self,
        socket: &mut ReadHalf<'_>,
        context: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        let before = into.len();
        loop {
            let goes_on = self.take_plain(into)?;
            let count = into.len() - before;
            if !goes_on || count >= READ_AT_ONCE {
                return Poll::Ready(Ok(count));
            }
            let mut bytes = [0; READ_BYTES];
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *socket).poll_read(context, &mut buffer) {
                Poll::Ready(read) => read?,
                Poll::Pending if count > 0 => return Poll::Ready(Ok(count)),
                Poll::Pending => return Poll::Pending,
            }
            self.decrypt(buffer.filled(), into)?;
        }
    }

    /// Decrypts bytes from the socket. Empty input means that the socket has closed.
    fn decrypt(&mut self, mut bytes: &[u8], into: &mut BytesMut) -> io::Result<()> {
        loop {
            let taken = self.session.read_tls(&mut bytes)?;
            let processed = self.session.process_new_packets();
            processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            // Everything after the peer's close_notify is ignored.
            if bytes.is_empty() || taken == 0 {
                return Ok(());
            }
            self.take_plain(into)?;
        }
    }

    /// Appends the decrypted bytes. Returns false if the peer has closed the connection. A missing close_notify is
    /// tolerated, because Kafka frames are length-prefixed, so truncation is detected anyway.
    fn take_plain(&mut self, into: &mut BytesMut) -> io::Result<bool> {
        loop {
            let mut reader = self.session.reader();
            let count = match reader.fill_buf() {
                Ok([]) => return Ok(false),
                Ok(plain) => {
                    into.extend_from_slice(plain);
                    plain.len()
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(true),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
                Err(error) => return Err(error),
            };
            reader.consume(count);
        }
    }

    /// Encrypts a prefix of these bytes and returns its length, which is zero while the send buffer is full.
    pub fn encrypt(&mut self, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
        self.session.writer().write_vectored(bytes)
    }

    /// Sends the encrypted bytes. Returns false if the socket would block.
    pub fn flush(&mut self, socket: &TcpStream) -> io::Result<bool> {
        while self.session.wants_write() {
            match self.session.write_tls(&mut Socket(socket)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Sends close_notify on a best-effort basis.
    pub fn close(&mut self, socket: &TcpStream) {
        self.session.send_close_notify();
        // The peer may already be gone.
        let _ = self.flush(socket);
    }
}

/// A non-blocking writer.
struct Socket<'a>(&'a TcpStream);

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
