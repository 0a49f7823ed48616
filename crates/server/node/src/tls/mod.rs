//! Encrypts and decrypts a TLS connection after its handshake.

pub mod certificates;
pub mod error;
pub mod handshake;
pub mod java_options;
mod tls_settings;

use std::io::{self, BufRead, IoSlice, Write};
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;
use tokio_rustls::rustls::Connection;

/// The bounds of one socket read. The lower one fits the largest TLS record, and the upper one stays in the CPU's cache
/// until it is decrypted.
const READ_BYTES_MIN: usize = 17 * 1024;
const READ_BYTES_MAX: usize = 112 * 1024;
/// One call decrypts about this much at most, so that one connection does not hold a worker for long.
const DECRYPT_BYTES_MAX: usize = 1024 * 1024;
/// A read yields after this many rounds, because a peer can keep sending records without plaintext.
const DECRYPT_ROUNDS_MAX: usize = 64;
/// One call encrypts at most this much.
pub const ENCRYPT_BYTES_MAX: usize = 128 * 1024;

pub struct TlsSession {
    session: Connection,
    /// Bytes from the socket that the session has not read yet. It holds no memory while the connection is idle.
    received: BytesMut,
}

impl TlsSession {
    pub fn new(mut session: Connection) -> TlsSession {
        session.set_buffer_limit(Some(ENCRYPT_BYTES_MAX));
        TlsSession {
            session,
            received: BytesMut::new(),
        }
    }

    /// Reads and decrypts into the spare capacity of `buffer`, which must not be zero. Returns zero if the peer has
    /// closed the connection.
    ///
    /// `buffer` never grows, because that would copy the whole frame that it holds. Bytes that do not fit are returned by
    /// the next call, so the caller must not wait for the socket before that call.
    pub fn poll_read(
        &mut self,
        socket: &mut ReadHalf<'_>,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        let before = buffer.len();
        assert!(before < buffer.capacity(), "there is no room to read into");
        for _ in 0..DECRYPT_ROUNDS_MAX {
            let is_open = self.read_plaintext(buffer)?;
            let count = buffer.len() - before;
            let spare_capacity = buffer.capacity() - buffer.len();
            if !is_open || spare_capacity == 0 || count >= DECRYPT_BYTES_MAX {
                return Poll::Ready(Ok(count));
            }
            if self.received.is_empty()
                && self
                    .poll_receive(socket, context, spare_capacity)?
                    .is_pending()
            {
                self.received = BytesMut::new();
                return if count > 0 {
                    Poll::Ready(Ok(count))
                } else {
                    Poll::Pending
                };
            }
            self.decrypt()?;
        }
        self.read_plaintext(buffer)?;
        if buffer.len() > before {
            return Poll::Ready(Ok(buffer.len() - before));
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Reads about `capacity` bytes from the socket. Nothing is received only if the socket has closed.
    fn poll_receive(
        &mut self,
        socket: &mut ReadHalf<'_>,
        context: &mut Context<'_>,
        capacity: usize,
    ) -> Poll<io::Result<usize>> {
        ready!(socket.as_ref().poll_read_ready(context))?;
        let capacity = capacity.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        if !self.received.try_reclaim(capacity) {
            self.received = BytesMut::with_capacity(capacity);
        }
        let mut limited = (&mut self.received).limit(capacity);
        pin!(socket.read_buf(&mut limited)).poll(context)
    }

    /// Whether a read may return something although the socket is empty.
    pub fn has_input(&self) -> bool {
        !self.received.is_empty() || !self.session.wants_read()
    }

    /// Frees most of the read buffer, because the connection is not read for a while.
    pub fn shrink_read_buffer(&mut self) {
        if self.received.len() <= READ_BYTES_MIN {
            self.received = BytesMut::from(&self.received[..]);
        }
    }

    /// Passes some of the received bytes to the session. If there are none, the session sees the end of the stream.
    fn decrypt(&mut self) -> io::Result<()> {
        let count = self.session.read_tls(&mut &self.received[..])?;
        self.received.advance(count);
        let processed = self.session.process_new_packets();
        processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(())
    }

    /// Appends the decrypted bytes that fit. Returns false if the peer has closed the connection. A missing close_notify
    /// is tolerated, because Kafka frames are length-prefixed, so truncation is detected anyway.
    fn read_plaintext(&mut self, buffer: &mut BytesMut) -> io::Result<bool> {
        while buffer.len() < buffer.capacity() {
            let mut reader = self.session.reader();
            let count = match reader.fill_buf() {
                Ok([]) => return Ok(false),
                Ok(plaintext) => {
                    let count = plaintext.len().min(buffer.capacity() - buffer.len());
                    buffer.extend_from_slice(&plaintext[..count]);
                    count
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
                Err(error) => return Err(error),
            };
            reader.consume(count);
        }
        Ok(true)
    }

    /// Encrypts a prefix of these bytes and returns its length, which is zero while the send buffer is full.
    pub fn encrypt(&mut self, bytes: &[IoSlice<'_>]) -> io::Result<usize> {
        self.session.writer().write_vectored(bytes)
    }

    /// Sends the encrypted bytes. Returns false if the socket would block.
    pub fn flush(&mut self, socket: &TcpStream) -> io::Result<bool> {
        while self.session.wants_write() {
            match self.session.write_tls(&mut NonBlockingWriter(socket)) {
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
struct NonBlockingWriter<'a>(&'a TcpStream);

impl Write for NonBlockingWriter<'_> {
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
