//! A message is its length, its number of batches and the partition of each, padded to the size of Kafka's message.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

/// A batch of one record with a key of 13 bytes and a value of 200.
pub const BATCH_BYTES: usize = 283;
const HEADER_BYTES: usize = 8;
const READ_BYTES: usize = 64 * 1024;

/// The size of a message without partitions, and the further bytes for each partition.
pub struct Size(usize, usize);

pub const PRODUCE_REQUEST: Size = Size(52, 7 + BATCH_BYTES);
pub const PRODUCE_RESPONSE: Size = Size(33, 33);
/// In a fetch session, a request lists only the partitions that the previous response has advanced.
pub const FETCH_REQUEST: Size = Size(85, 33);
pub const FETCH_RESPONSE: Size = Size(39, 38 + BATCH_BYTES);

/// The client of a connection, which sends this as its first byte.
#[derive(Clone, Copy, PartialEq)]
pub enum Role {
    Producer,
    Follower,
    Consumer,
}

pub struct Connection {
    pub stream: TcpStream,
    buffer: Vec<u8>,
    filled: usize,
}

impl Connection {
    pub fn new(stream: TcpStream) -> io::Result<Connection> {
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream,
            buffer: vec![0; READ_BYTES],
            filled: 0,
        })
    }

    pub fn connect(port: u16, role: Role) -> io::Result<Connection> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.write_all(&[role as u8])?;
        Connection::new(stream)
    }

    pub fn accepted(mut stream: TcpStream) -> io::Result<(Connection, Role)> {
        let mut first = [0];
        stream.read_exact(&mut first)?;
        let role = [Role::Producer, Role::Follower, Role::Consumer][usize::from(first[0])];
        Ok((Connection::new(stream)?, role))
    }

    pub fn send(&self, size: &Size, partitions: &[u8]) -> io::Result<()> {
        let length = size.0 + size.1 * partitions.len();
        let mut message = Vec::with_capacity(length);
        message.extend((length as u32).to_le_bytes());
        message.extend((partitions.len() as u32).to_le_bytes());
        message.extend(partitions);
        message.resize(length, 0);
        (&self.stream).write_all(&message)
    }

    /// Reads once, and returns the partitions of each complete message.
    pub fn receive(&mut self) -> io::Result<Vec<Vec<u8>>> {
        if self.filled == self.buffer.len() {
            self.buffer.resize(2 * self.filled, 0);
        }
        match self.stream.read(&mut self.buffer[self.filled..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => self.filled += bytes,
        }
        let (mut messages, mut rest) = (Vec::new(), &self.buffer[..self.filled]);
        while let Some(&[a, b, c, d, e, f, g, h]) = rest.first_chunk::<HEADER_BYTES>()
            && let Some(message) = rest.split_off(..u32::from_le_bytes([a, b, c, d]) as usize)
        {
            let batches = u32::from_le_bytes([e, f, g, h]) as usize;
            messages.push(message[HEADER_BYTES..][..batches].to_vec());
        }
        let parsed = self.filled - rest.len();
        self.buffer.copy_within(parsed..self.filled, 0);
        self.filled -= parsed;
        Ok(messages)
    }
}
