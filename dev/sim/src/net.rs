//! The simulated network, with TCP semantics. Data on one connection arrives in order or not at all, while different
//! connections can overtake each other. A blocked direction holds data until it heals or the connection closes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use milena_base::Prng;
use milena_broker::requests::ClientConnection;
use milena_connection::Connection;

use crate::plan::{MILLI, Shape, Time};

/// A lossy host loses one packet in this many.
const LOSS_PERIOD: u64 = 5;
/// The first retransmission timeout. It doubles with each further loss.
const RETRANSMISSION: Time = 200 * MILLI;
const RETRANSMISSIONS_MAX: u32 = 3;

/// A machine on the network: nodes first, then clients.
pub type Host = usize;
pub type ConnId = u64;

/// The node's link or the client that opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Initiator {
    /// A link from one incarnation of a node to another node.
    Link {
        node: usize,
        incarnation: u32,
        link: u64,
    },
    /// A client's link to one node.
    Client { index: usize, link: usize },
}

/// A message on a connection.
#[derive(Clone, Debug)]
pub enum Packet {
    /// The connection is established (sent to its opener).
    Opened,
    /// The connection was refused (sent to its opener).
    Refused,
    Frame(Bytes),
    /// The other end closed it.
    Closed,
}

#[derive(Debug, Default)]
struct Direction {
    /// The arrival time of the last parcel in transit.
    last_arrival: Time,
    held: VecDeque<Packet>,
    /// Whether data is held back on this connection.
    lingers: bool,
}

/// Both ends of one connection.
pub struct Conn {
    pub initiator: Initiator,
    from: Host,
    /// The destination node and its incarnation.
    pub server: usize,
    pub server_incarnation: u32,
    /// Index into the server's listeners.
    pub listener: usize,
    /// The server's end, while that is open.
    pub end: Option<Connection>,
    /// The client at the opener's end, as the server knows it.
    pub client: Option<ClientConnection>,
    /// The opener's end is open.
    pub open: bool,
    up: Direction,
    down: Direction,
}

impl Conn {
    /// Holds the data to the server until [`Net::release_lingering`].
    pub fn linger(&mut self) {
        self.up.lingers = true;
    }
}

/// The simulated network.
pub struct Net {
    pub prng: Prng,
    delay: Time,
    spikes: u64,
    conns: BTreeMap<ConnId, Conn>,
    next: ConnId,
    /// Directions in which nothing arrives.
    blocked: BTreeSet<(Host, Host)>,
    /// The hosts that reach no other, even after [`Net::unblock`].
    pub cut_off: BTreeSet<Host>,
    slow: BTreeMap<Host, u64>,
    /// The hosts that cannot reach one listener of a node.
    blocked_listeners: BTreeSet<(Host, Host, usize)>,
    /// The hosts that lose a part of the packets to them.
    lossy: BTreeSet<Host>,
    pub sent: u64,
}

/// A parcel that is scheduled to arrive.
pub struct Departure {
    pub at: Time,
    pub conn: ConnId,
    pub to_server: bool,
    pub packet: Packet,
}

impl Net {
    pub fn new(shape: &Shape, prng: Prng) -> Net {
        Net {
            prng,
            delay: shape.delay,
            spikes: shape.spikes,
            conns: BTreeMap::new(),
            next: 1,
            blocked: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            slow: BTreeMap::new(),
            blocked_listeners: BTreeSet::new(),
            lossy: BTreeSet::new(),
            sent: 0,
        }
    }

    pub fn get(&mut self, id: ConnId) -> Option<&mut Conn> {
        self.conns.get_mut(&id)
    }

    pub fn add(
        &mut self,
        initiator: Initiator,
        from: Host,
        server: usize,
        listener: usize,
    ) -> ConnId {
        let id = self.next;
        self.next += 1;
        self.conns.insert(
            id,
            Conn {
                initiator,
                from,
                server,
                server_incarnation: 0,
                listener,
                end: None,
                client: None,
                open: true,
                up: Direction::default(),
                down: Direction::default(),
            },
        );
        id
    }

    pub fn remove(&mut self, id: ConnId) {
        self.conns.remove(&id);
    }

    /// Removes a connection once both ends are closed.
    pub fn remove_if_closed(&mut self, id: ConnId) {
        if self
            .conns
            .get(&id)
            .is_some_and(|c| !c.open && c.end.is_none())
        {
            self.conns.remove(&id);
        }
    }

    pub fn delay(&mut self, from: Host, to: Host) -> Time {
        let base = self.delay / 2 + self.prng.below(self.delay.max(1));
        let spike = self.spikes > 0 && self.prng.chance(1, self.spikes);
        let factor = if spike { 1 + self.prng.below(100) } else { 1 };
        let slow = |host| self.slow.get(&host).copied().unwrap_or(1);
        let mut delay = (base * factor * slow(from).max(slow(to))).min(3_000 * MILLI);
        for losses in 0..RETRANSMISSIONS_MAX {
            if !self.lossy.contains(&to) || !self.prng.chance(1, LOSS_PERIOD) {
                break;
            }
            delay += RETRANSMISSION << losses;
        }
        delay
    }

    pub fn is_blocked(&self, from: Host, to: Host) -> bool {
        let is_cut_off = self.cut_off.contains(&from) || self.cut_off.contains(&to);
        is_cut_off && from != to || self.blocked.contains(&(from, to))
    }

    /// Whether a connection can be opened between the two.
    pub fn can_connect(&self, a: Host, b: Host) -> bool {
        !self.is_blocked(a, b) && !self.is_blocked(b, a)
    }

    pub fn block(&mut self, from: Host, to: Host) {
        if from != to {
            self.blocked.insert((from, to));
        }
    }

    pub fn block_listener(&mut self, from: Host, server: Host, listener: usize) {
        self.blocked_listeners.insert((from, server, listener));
    }

    pub fn lose_packets(&mut self, host: Host) {
        self.lossy.insert(host);
    }

    /// Ends a host's packet loss and blocked listeners. [`Net::unblock`] releases the held parcels.
    pub fn repair(&mut self, host: Host) {
        self.lossy.remove(&host);
        (self.blocked_listeners).retain(|(from, server, _)| *from != host && *server != host);
    }

    pub fn set_slow(&mut self, host: Host, factor: u64) {
        self.slow.insert(host, factor);
    }

    /// Sends to one end. Returns `None` if the parcel is held or that end is closed.
    pub fn send(
        &mut self,
        id: ConnId,
        to_server: bool,
        packet: Packet,
        now: Time,
    ) -> Option<Departure> {
        let conn = self.conns.get(&id)?;
        let (from, to) = if to_server {
            (conn.from, conn.server)
        } else {
            (conn.server, conn.from)
        };
        let listener = (conn.from, conn.server, conn.listener);
        let delay = self.delay(from, to);
        let blocked = self.is_blocked(from, to) || self.blocked_listeners.contains(&listener);
        let conn = self.conns.get_mut(&id)?;
        let direction = if to_server {
            &mut conn.up
        } else {
            &mut conn.down
        };
        self.sent += 1;
        if blocked || direction.lingers || !direction.held.is_empty() {
            direction.held.push_back(packet);
            return None;
        }
        let at = (now + delay).max(direction.last_arrival + 1);
        direction.last_arrival = at;
        Some(Departure {
            at,
            conn: id,
            to_server,
            packet,
        })
    }

    /// Unblocks these directions and releases the held parcels.
    pub fn unblock(&mut self, directions: &[(Host, Host)], now: Time) -> Vec<Departure> {
        for direction in directions {
            self.blocked.remove(direction);
        }
        let ids: Vec<ConnId> = self.conns.keys().copied().collect();
        let mut departures = Vec::new();
        for id in ids {
            for to_server in [true, false] {
                departures.extend(self.release(id, to_server, now));
            }
        }
        departures
    }

    /// Holds the data that clients send to a host on their current connections, and returns those connections.
    pub fn linger(&mut self, server: Host) -> Vec<ConnId> {
        let to_server = |conn: &Conn| {
            conn.server == server && conn.open && matches!(conn.initiator, Initiator::Client { .. })
        };
        let conns = self.conns.iter_mut().filter(|(_, conn)| to_server(conn));
        conns
            .map(|(id, conn)| {
                conn.linger();
                *id
            })
            .collect()
    }

    /// Releases the parcels held on these connections.
    pub fn release_lingering(&mut self, ids: &[ConnId], now: Time) -> Vec<Departure> {
        let mut departures = Vec::new();
        for id in ids {
            if let Some(conn) = self.conns.get_mut(id) {
                conn.up.lingers = false;
                departures.extend(self.release(*id, true, now));
            }
        }
        departures
    }

    fn release(&mut self, id: ConnId, to_server: bool, now: Time) -> Vec<Departure> {
        let conn = self.conns.get_mut(&id).expect("it was just listed");
        let direction = if to_server {
            &mut conn.up
        } else {
            &mut conn.down
        };
        let (from, to) = if to_server {
            (conn.from, conn.server)
        } else {
            (conn.server, conn.from)
        };
        if direction.held.is_empty() || direction.lingers || self.blocked.contains(&(from, to)) {
            return Vec::new();
        }
        let held = std::mem::take(&mut direction.held);
        let sent = held
            .into_iter()
            .filter_map(|packet| self.send(id, to_server, packet, now));
        sent.collect()
    }

    /// The connections to or from a host, oldest first.
    pub fn connections_of(&self, host: Host) -> Vec<ConnId> {
        let touching = self
            .conns
            .iter()
            .filter(|(_, c)| c.from == host || c.server == host);
        touching.map(|(id, _)| *id).collect()
    }
}
