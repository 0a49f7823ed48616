//! One thread that leads a third of the partitions and follows the others.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::time::{ClockId, clock_gettime};

use crate::clients::{GROUPS, PRODUCERS};
use crate::wire::{self, Connection, Role};
use crate::{NODES, PARTITIONS, parse};

const INPUT: u64 = u64::MAX;

struct Peer {
    connection: Connection,
    /// `None` for a leader that this node fetches from.
    role: Option<Role>,
    /// The number of batches that were sent to it.
    sent: usize,
    /// The number of batches that it had when it last fetched.
    confirmed: usize,
    has_pending_fetch: bool,
}

struct Node {
    peers: Vec<Peer>,
    logs: Vec<File>,
    /// The partition of each batch that this node has appended as the leader.
    batches: Vec<u8>,
    /// The peer and the range in `batches` of each produce request that waits for the followers.
    produces: VecDeque<(usize, Range<usize>)>,
}

pub fn run(scratch: &Path) -> io::Result<()> {
    let mut node = Node {
        peers: connect()?,
        logs: create_logs(scratch)?,
        batches: Vec::new(),
        produces: VecDeque::new(),
    };
    let poller = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(
        &poller,
        io::stdin(),
        EventData::new_u64(INPUT),
        EventFlags::IN,
    )?;
    for (index, peer) in node.peers.iter().enumerate() {
        let data = EventData::new_u64(index as u64);
        epoll::add(&poller, &peer.connection.stream, data, EventFlags::IN)?;
    }
    let (begun, mut events) = (cpu(), [MaybeUninit::<Event>::uninit(); 16]);
    loop {
        for event in epoll::wait(&poller, &mut events, None)?.0 {
            let index = event.data.u64();
            if index == INPUT {
                println!("{}", (cpu() - begun).as_secs_f64());
                return Ok(());
            }
            match node.handle(index as usize) {
                // Another node has exited, which it does only after the last record.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    epoll::delete(&poller, &node.peers[index as usize].connection.stream)?;
                }
                handled => handled?,
            }
        }
        node.respond()?;
    }
}

fn cpu() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Connects to the other nodes, and accepts the connections of all clients and followers.
fn connect() -> io::Result<Vec<Peer>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let own = listener.local_addr()?.port();
    println!("{own}");
    let (mut ports, mut connections) = (String::new(), Vec::new());
    io::stdin().read_line(&mut ports)?;
    for port in ports.split_whitespace().map(parse::<u16>) {
        let port = port?;
        if port != own {
            let leader = Connection::connect(port, Role::Follower)?;
            leader.send(&wire::FETCH_REQUEST, &[])?;
            connections.push((leader, None));
        }
    }
    for stream in listener.incoming().take(PRODUCERS + GROUPS + NODES - 1) {
        let (connection, role) = Connection::accepted(stream?)?;
        connections.push((connection, Some(role)));
    }
    let peer = |(connection, role)| Peer {
        connection,
        role,
        sent: 0,
        confirmed: 0,
        has_pending_fetch: false,
    };
    Ok(connections.into_iter().map(peer).collect())
}

fn create_logs(directory: &Path) -> io::Result<Vec<File>> {
    let create = |partition| {
        let path = directory.join(format!("{}-{partition}", std::process::id()));
        File::create_new(&path).and_then(|file| fs::remove_file(&path).map(|()| file))
    };
    (0..PARTITIONS).map(create).collect()
}

impl Node {
    fn handle(&mut self, index: usize) -> io::Result<()> {
        let peer = &mut self.peers[index];
        for partitions in peer.connection.receive()? {
            match peer.role {
                Some(Role::Producer) => {
                    append(&self.logs, &partitions)?;
                    let first = self.batches.len();
                    self.batches.extend(partitions);
                    self.produces.push_back((index, first..self.batches.len()));
                }
                Some(Role::Follower | Role::Consumer) => {
                    (peer.confirmed, peer.has_pending_fetch) = (peer.sent, true);
                }
                None => {
                    append(&self.logs, &partitions)?;
                    peer.connection.send(&wire::FETCH_REQUEST, &partitions)?;
                }
            }
        }
        Ok(())
    }

    /// Completes the requests that need not wait any longer.
    fn respond(&mut self) -> io::Result<()> {
        let followers = self
            .peers
            .iter()
            .filter(|peer| peer.role == Some(Role::Follower));
        let high_watermark = followers.map(|peer| peer.confirmed).min().unwrap_or(0);
        while let Some((index, range)) = self
            .produces
            .pop_front_if(|(_, range)| range.end <= high_watermark)
        {
            let producer = &self.peers[index].connection;
            producer.send(&wire::PRODUCE_RESPONSE, &self.batches[range])?;
        }
        for peer in self.peers.iter_mut().filter(|peer| peer.has_pending_fetch) {
            let is_follower = peer.role == Some(Role::Follower);
            let end = if is_follower {
                self.batches.len()
            } else {
                high_watermark
            };
            if peer.sent < end {
                peer.connection
                    .send(&wire::FETCH_RESPONSE, &self.batches[peer.sent..end])?;
                (peer.sent, peer.has_pending_fetch) = (end, false);
            }
        }
        Ok(())
    }
}

fn append(logs: &[File], partitions: &[u8]) -> io::Result<()> {
    for &partition in partitions {
        (&logs[usize::from(partition)]).write_all(&[7; wire::BATCH_BYTES])?;
    }
    Ok(())
}
