//! The server side of a connection to the simulated ZooKeeper.

use super::ZooKeeper;
use crate::code::Code;
use crate::jute::{Malformed, Reader, Writer, next_frame};
use crate::message::{CLOSE, PING, Request, Response};

const FRAME_BYTES_MAX: usize = 1 << 20;
const PASSWORD: &[u8] = &[7; 16];
/// The fields of a watch event: the data changed, and the session is connected.
const DATA_CHANGED: i32 = 3;
const CONNECTED: i32 = 3;

/// A connection's incomplete input, and its session once known.
#[derive(Debug, Default)]
pub struct Connection {
    input: Vec<u8>,
    session: Option<i64>,
}

impl Connection {
    /// Handles received bytes and returns the responses.
    ///
    /// # Errors
    ///
    /// After an error, the connection must be closed.
    pub fn received(
        &mut self,
        zookeeper: &mut ZooKeeper,
        bytes: &[u8],
    ) -> Result<Vec<u8>, Malformed> {
        self.input.extend_from_slice(bytes);
        let mut output = Vec::new();
        while let Some(frame) = next_frame(&mut self.input, FRAME_BYTES_MAX)? {
            let mut reader = Reader(&frame);
            match self.session {
                None => output.extend(self.handshake(zookeeper, &mut reader)?),
                Some(session) => output.extend(respond(zookeeper, session, &mut reader)?),
            }
        }
        Ok(output)
    }

    /// The pending watch events.
    pub fn events(&self, zookeeper: &mut ZooKeeper) -> Vec<u8> {
        let changes = self.session.map(|session| zookeeper.take_changes(session));
        let events = changes.unwrap_or_default().into_iter().map(|path| {
            let mut event = Writer::new();
            event.int(-1).long(-1).int(0);
            event.int(DATA_CHANGED).int(CONNECTED).string(&path);
            event.frame()
        });
        events.flatten().collect()
    }

    fn handshake(
        &mut self,
        zookeeper: &mut ZooKeeper,
        reader: &mut Reader<'_>,
    ) -> Result<Vec<u8>, Malformed> {
        reader.int()?;
        if reader.long()? > zookeeper.zxid {
            return Err(Malformed(
                "the client has seen a later zxid than this server",
            ));
        }
        let timeout = reader.int()?;
        let requested_session = reader.long()?;
        let mut response = Writer::new();
        let session = match requested_session {
            0 => zookeeper.begin_session(),
            id if zookeeper.is_alive(id) => id,
            _ => {
                response.int(0).int(0).long(0).buffer(Some(&[0; 16]));
                return Ok(response.frame());
            }
        };
        self.session = Some(session);
        response.int(0).int(timeout).long(session);
        response.buffer(Some(PASSWORD));
        Ok(response.frame())
    }
}

fn respond(
    zookeeper: &mut ZooKeeper,
    session: i64,
    reader: &mut Reader<'_>,
) -> Result<Vec<u8>, Malformed> {
    let xid = reader.int()?;
    let operation = reader.int()?;
    let mut response = Writer::new();
    response.int(xid).long(zookeeper.zxid);
    match operation {
        PING => {
            response.int(0);
            return Ok(response.frame());
        }
        CLOSE => {
            zookeeper.end_session(session);
            response.int(0);
            return Ok(response.frame());
        }
        _ => {}
    }
    let request = Request::read(operation, reader)?;
    if !zookeeper.is_alive(session) {
        response.int(Code::SessionExpired.number());
        return Ok(response.frame());
    }
    match (zookeeper.execute(session, &request), &request) {
        (Ok(result), _) => {
            response.int(0);
            Response::write(&result, &mut response);
        }
        (Err((failed_index, code)), Request::Multi(requests)) => {
            response.int(0);
            Response::write_failed(requests.len(), failed_index, code, &mut response);
        }
        (Err((_, code)), _) => {
            response.int(code.number());
        }
    }
    Ok(response.frame())
}
