//! The server side of connections: accepting, serving and closing them.

use std::net::{IpAddr, Ipv4Addr};

use bytes::{Bytes, BytesMut};
use milena_base::Instant;
use milena_broker::{ClientConnection, ConnectionId, ListenerKind, QuorumEvent, Reply, ReplyTo};
use milena_connection::{Connection, Frame, Incoming, Limits, Next, Part};
use milena_protocol::ApiKey;

use crate::net::{ConnId, Host, Initiator, Packet};
use crate::plan::{MILLI, SECOND, Time};
use crate::world::{Event, World};

/// The SYN retransmission interval and the connect timeout.
const SYN_RETRY: Time = SECOND;
/// How often a listener that is not accepting yet is polled.
const BACKLOG_RETRY: Time = 5 * MILLI;
/// The port of the controllers' listener; the brokers' is another.
pub const CONTROLLER_PORT: u16 = 9093;
pub const BROKER_PORT: u16 = 9092;

impl World {
    /// Connects to a node's listener as soon as the network allows.
    pub fn connect(&mut self, opener: Initiator, server: usize, listener: usize) -> ConnId {
        let from = self.host_of(opener);
        let conn = self.net.add(opener, from, server, listener);
        let at = self.now + self.net.delay(from, server);
        self.at(at, Event::Syn { conn });
        conn
    }

    fn host_of(&self, opener: Initiator) -> Host {
        match opener {
            Initiator::Link { node, .. } => node,
            Initiator::Client { index, .. } => self.nodes.len() + index,
        }
    }

    pub fn syn(&mut self, id: ConnId) {
        let now = self.now;
        let Some(conn) = self.net.get(id) else {
            return;
        };
        if !conn.open {
            return self.net.forget(id);
        }
        let (server, listener, opener) = (conn.server, conn.listener, conn.opener);
        let from = self.host_of(opener);
        if !self.net.meets(from, server) || self.nodes[server].is_dark() {
            return self.at(now + SYN_RETRY, Event::Syn { conn: id });
        }
        let life = self.nodes[server].life;
        let live = self.nodes[server].live.as_ref();
        let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let client = live.map(|live| ClientConnection {
            connection: ConnectionId(id),
            host,
            port: 0,
            arrived_at: host,
            listener,
            session: live.broker.view.begin_session(listener, host, None),
        });
        let accepts = live.is_some_and(|live| !live.left);
        if live.is_some_and(|live| !live.serves(listener)) {
            // The listener is bound but not accepting yet.
            return self.at(now + BACKLOG_RETRY, Event::Syn { conn: id });
        }
        let conn = self.net.get(id).expect("it was there");
        let parcel = if accepts {
            conn.end = Some(Connection::new(Limits::default()));
            conn.client = client;
            conn.server_life = life;
            Packet::Opened
        } else {
            Packet::Refused
        };
        let departure = self.net.send(id, false, parcel, now);
        self.depart(departure);
    }

    pub fn arrive_at_server(&mut self, id: ConnId, parcel: Packet) {
        let Some(conn) = self.net.get(id) else {
            return;
        };
        let Some(end) = &mut conn.end else {
            // Data sent to a closed end triggers a reset, unless the machine has no power.
            if let Packet::Frame(_) = parcel {
                let dark = self.nodes[conn.server].is_dark();
                if !dark {
                    let departure = self.net.send(id, false, Packet::Closed, self.now);
                    self.depart(departure);
                }
            }
            return self.net.forget_if_closed(id);
        };
        match parcel {
            Packet::Frame(bytes) => {
                end.read_buffer().extend_from_slice(&bytes);
                self.digest.bytes(&bytes);
                self.note_contact(id, &bytes);
                self.serve(id);
            }
            Packet::Closed | Packet::Opened | Packet::Refused => {
                conn.end = None;
                let (server, listener) = (conn.server, conn.listener);
                self.net.forget_if_closed(id);
                self.hung_up(server, id);
                if self.serves_controllers(server, listener) {
                    let ended = QuorumEvent::Disconnected(ConnectionId(id));
                    self.post(server, ended.into());
                }
            }
        }
    }

    /// Records the voter requests that keep a quorum leader in office.
    fn note_contact(&mut self, id: ConnId, frame: &[u8]) {
        let contacts = [ApiKey::Fetch, ApiKey::UpdateRaftVoter].map(|key| key.code().to_be_bytes());
        let follows = contacts.iter().any(|key| frame.get(4..6) == Some(key));
        let now = self.now;
        let Some(conn) = self.net.get(id).filter(|_| follows) else {
            return;
        };
        let (server, listener, opener) = (conn.server, conn.listener, conn.opener);
        let Initiator::Link { node, .. } = opener else {
            return;
        };
        if self.serves_controllers(server, listener) {
            self.quorum_checks.on_contact(server, node, now);
        }
    }

    fn serves_controllers(&self, server: usize, listener: usize) -> bool {
        let live = self.nodes[server].live.as_ref();
        live.is_some_and(|live| {
            live.broker.view.listener_kind(listener) == ListenerKind::Controller
        })
    }

    /// Unmutes a throttled client, unless it has been throttled again since.
    pub fn unmuted(&mut self, id: ConnId) {
        let now = Instant(self.now);
        let end = self.net.get(id).and_then(|conn| conn.end.as_mut());
        if end.is_some_and(|end| end.muted_for(now).is_zero()) {
            self.serve(id);
        }
    }

    /// Executes the complete requests that may run, then sends the finished responses.
    fn serve(&mut self, id: ConnId) {
        while let Some(conn) = self.net.get(id) {
            let server = conn.server;
            let live = &self.nodes[server].live;
            let (Some(live), Some(end), Some(client)) = (live, &mut conn.end, conn.client.clone())
            else {
                return;
            };
            let now = self.nodes[server].clock(self.now).mono;
            let serves = |api, version| {
                milena_broker::serves(&live.broker.view, client.listener, api, version)
                    && client.session.takes(api, || now)
            };
            end.expect(client.session.expects());
            let Some(incoming) = end.next_request(serves) else {
                break;
            };
            if !self.execute(&client, server, incoming) {
                return;
            }
        }
        self.transmit(id);
    }

    /// Returns false if this closed the connection or ended the node.
    fn execute(&mut self, client: &ClientConnection, server: usize, incoming: Incoming) -> bool {
        let sequence = incoming.sequence;
        let reply = self.on_node(server, |live, now, out| {
            let caller = live.broker.caller(client, &incoming, now);
            milena_broker::handle(&live.broker, &caller, incoming, out)
        });
        let Some(reply) = reply else {
            return false;
        };
        let conn = self.net.get(client.connection.0);
        let Some(end) = conn.and_then(|conn| conn.end.as_mut()) else {
            return false;
        };
        end.settle(sequence, reply);
        true
    }

    fn transmit(&mut self, id: ConnId) {
        while let Some(end) = self.net.get(id).and_then(|conn| conn.end.as_mut()) {
            let Some(frame) = end.poll_transmit() else {
                let reason = end.refused().map(ToString::to_string);
                return match end.next_step() {
                    Next::Wait if end.is_muted() => {
                        let pause = end.muted_for(Instant(self.now));
                        let over = self.now + pause.as_nanos() as Time;
                        self.at(over, Event::Unmuted { conn: id });
                    }
                    Next::Wait => {}
                    Next::Execute => self.serve(id),
                    Next::Close => self.close_server_end(id, &reason.unwrap_or_default()),
                };
            };
            match bytes_of(&frame) {
                Ok(bytes) => {
                    self.digest.bytes(&bytes);
                    let departure = self.net.send(id, false, Packet::Frame(bytes), self.now);
                    self.depart(departure);
                }
                Err(reason) => return self.close_server_end(id, &reason),
            }
        }
    }

    pub fn send_deferred_response(&mut self, to: ReplyTo, reply: Reply) {
        let id = to.connection.0;
        if let Some(end) = self.net.get(id).and_then(|conn| conn.end.as_mut()) {
            end.settle(to.sequence, reply);
            self.serve(id);
        }
    }

    fn hung_up(&mut self, server: usize, id: ConnId) {
        let Some(live) = &self.nodes[server].live else {
            return;
        };
        live.broker.hung_up(ConnectionId(id));
        if let Some(leave) = live.broker.shares.hung_up(ConnectionId(id)) {
            self.post(server, leave);
        }
    }

    fn close_server_end(&mut self, id: ConnId, reason: &str) {
        let Some(conn) = self.net.get(id) else {
            return;
        };
        conn.end = None;
        let server = conn.server;
        self.hung_up(server, id);
        self.note_node(server, format!("closes a connection: {reason}"));
        let departure = self.net.send(id, false, Packet::Closed, self.now);
        self.depart(departure);
    }

    pub fn arrive_at_opener(&mut self, id: ConnId, parcel: Packet) {
        let Some(conn) = self.net.get(id) else {
            return;
        };
        if !conn.open {
            return self.net.forget_if_closed(id);
        }
        let opener = conn.opener;
        self.deliver_to_initiator(opener, id, parcel);
    }
}

/// The bytes that the I/O layer would send. Fails if a slice was truncated or cannot be read.
fn bytes_of(frame: &Frame) -> Result<Bytes, String> {
    let mut bytes = BytesMut::with_capacity(frame.wire_length());
    for part in &frame.parts {
        match part {
            Part::Bytes(part) => bytes.extend_from_slice(part),
            Part::Slice(slice) if slice.still_valid() => {
                let read = slice.read().map_err(|error| error.to_string())?;
                bytes.extend_from_slice(&read);
            }
            Part::Slice(_) => return Err("a slice was truncated away".into()),
        }
    }
    Ok(bytes.freeze())
}
