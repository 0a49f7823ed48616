//! The producers and consumers. Their CPU time is not measured.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use crate::wire::{self, Connection, Role};
use crate::{NODES, PARTITIONS};

pub const PRODUCERS: usize = 4;
pub const GROUPS: usize = 2;
/// The default `linger.ms` of Java's producer.
const LINGER: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(20);

struct Produce {
    due: Duration,
    /// The index of its connection: `producer * NODES + node`.
    connection: usize,
    partitions: Vec<u8>,
}

/// Returns the open connections when every record is acknowledged and both groups have it.
pub fn run(ports: &[u16], rate: u32, seconds: u32) -> io::Result<Vec<Connection>> {
    let requests = schedule(rate, seconds);
    let producers = connect(ports, PRODUCERS, Role::Producer)?;
    let consumers = connect(ports, GROUPS, Role::Consumer)?;
    let count = |is_counted: &dyn Fn(usize) -> bool| -> usize {
        let counted = requests
            .iter()
            .filter(|request| is_counted(request.connection));
        counted.map(|request| request.partitions.len()).sum()
    };
    let mut readers = Vec::new();
    for (index, producer) in producers.iter().enumerate() {
        let connection = Connection::new(producer.stream.try_clone()?)?;
        let records = count(&|connection| connection == index);
        readers.push(thread::spawn(move || {
            read(connection, records, Role::Producer)
        }));
    }
    for (index, connection) in consumers.into_iter().enumerate() {
        let records = count(&|connection| connection % NODES == index % NODES);
        connection.send(&wire::FETCH_REQUEST, &[])?;
        readers.push(thread::spawn(move || {
            read(connection, records, Role::Consumer)
        }));
    }
    let begun = Instant::now();
    for request in &requests {
        thread::sleep(request.due.saturating_sub(begun.elapsed()));
        producers[request.connection].send(&wire::PRODUCE_REQUEST, &request.partitions)?;
    }
    let join = |reader: thread::JoinHandle<_>| reader.join().expect("a reader does not panic");
    readers.into_iter().map(join).collect()
}

fn connect(ports: &[u16], clients: usize, role: Role) -> io::Result<Vec<Connection>> {
    let ports = ports.iter().cycle().take(clients * NODES);
    ports.map(|&port| Connection::connect(port, role)).collect()
}

/// Reads responses until they have covered `records`. A consumer follows each with its next fetch.
fn read(mut connection: Connection, mut records: usize, role: Role) -> io::Result<Connection> {
    connection.stream.set_read_timeout(Some(TIMEOUT))?;
    while records > 0 {
        for partitions in connection.receive()? {
            records = records.strict_sub(partitions.len());
            if role == Role::Consumer {
                connection.send(&wire::FETCH_REQUEST, &partitions)?;
            }
        }
    }
    Ok(connection)
}

/// As in Java's producer, a request is sent when its first record has lingered, with all records for the same node.
fn schedule(rate: u32, seconds: u32) -> Vec<Produce> {
    let (mut requests, mut newest) = (Vec::<Produce>::new(), [None::<usize>; PRODUCERS * NODES]);
    let mut random = 1u64;
    for record in 0..rate * seconds {
        // Knuth's linear congruential generator stands for the hash of a key.
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let partition = (random >> 33) as usize % PARTITIONS;
        let connection = record as usize % PRODUCERS * NODES + partition % NODES;
        let now = Duration::from_secs(record.into()) / rate;
        let lingering = newest[connection].filter(|&index| now < requests[index].due);
        let index = lingering.unwrap_or_else(|| {
            requests.push(Produce {
                due: now + LINGER,
                connection,
                partitions: Vec::new(),
            });
            requests.len() - 1
        });
        requests[index].partitions.push(partition as u8);
        newest[connection] = Some(index);
    }
    requests
}
