//! Records which ACLs each API checks. Users that have exactly one permission, or all but one, send requests to an
//! Apache Kafka node with an authorizer. The responses are stored in `dev/interop/rights.txt`, which a test in `broker`
//! compares with Milena. `UPDATE=1` regenerates the file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use milena_connection::call;
use milena_protocol::{Request, SaslAuthenticateRequest, SaslHandshakeRequest, Str};

use super::java;
use super::node_dir::{NodeDir, Quorum};
use super::server::{End, Vendor};

#[path = "../../../../crates/server/broker/tests/it/permission_table/mod.rs"]
mod permission_table;

use permission_table::{Listener, Node};

const FILE: &str = "dev/interop/rights.txt";
const PASSWORD: &str = "pw";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub fn run() -> Result<(), String> {
    java::check_prerequisites()?;
    let node_dir = NodeDir::new(Quorum::StaticVoters)?;
    let [clients] = milena_testkit::free_ports();
    node_dir.add_properties(&secured(&node_dir, clients))?;
    let server = node_dir.format_and_start(Vendor::Kafka)?;
    let mut node = Logins {
        addresses: [format!("127.0.0.1:{clients}"), node_dir.controller()],
        connections: BTreeMap::new(),
    };
    let table = permission_table::build(&mut node);
    server.end(End::Clean)?;
    check_or_update(&table)
}

/// Stores the responses, or reports where they differ from the stored ones.
fn check_or_update(table: &str) -> Result<(), String> {
    let text = format!(
        "What Apache Kafka {} tells clients by their rights. Written by `UPDATE=1 cargo xtask interop rights`.\n{table}",
        java::KAFKA
    );
    let path = java::root().join(FILE);
    let stored = fs::read_to_string(&path).unwrap_or_default();
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(&path, text).map_err(|e| format!("{FILE}: {e}"));
    }
    let differing = text
        .lines()
        .zip(stored.lines())
        .find(|(actual, stored)| actual != stored);
    match differing {
        _ if text == stored => Ok(()),
        Some((actual, stored)) => Err(format!(
            "{FILE} has {stored:?}, Apache Kafka says {actual:?}"
        )),
        None => Err(format!(
            "{FILE} has not as many lines as Apache Kafka's answers"
        )),
    }
}

/// Returns properties with authentication on both listener types, an authorizer, and all test users.
fn secured(node_dir: &NodeDir, clients: u16) -> String {
    const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let mut users = format!("{MODULE} username=\"root\" password=\"{PASSWORD}\"");
    for name in permission_table::user_names() {
        let _ = write!(users, " user_{name}=\"{PASSWORD}\"");
    }
    let (port, controller) = (node_dir.port, node_dir.controller());
    format!(
        "listeners=PLAINTEXT://127.0.0.1:{port},CLIENTS://127.0.0.1:{clients},CONTROLLER://{controller}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.clients.plain.sasl.jaas.config={users};\n\
         listener.name.controller.plain.sasl.jaas.config={users};\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:root;User:ANONYMOUS\ndelegation.token.secret.key=sesame\n\
         offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         share.coordinator.state.topic.num.partitions=1\nshare.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\ngroup.consumer.assignment.interval.ms=0\n\
         group.consumer.assignor.offload.enable=false\n"
    )
}

/// A connection for each user and kind of listener.
struct Logins {
    addresses: [String; 2],
    connections: BTreeMap<(String, Listener), Connection>,
}

impl Node for Logins {
    fn request_as<R: Request>(
        &mut self,
        user: &str,
        on: Listener,
        version: i16,
        request: &R,
    ) -> R::Response {
        let address = &self.addresses[on as usize];
        let entry = self.connections.entry((user.to_owned(), on));
        let connection = entry.or_insert_with(|| Connection::log_in(address, user));
        connection.call(version, request)
    }

    fn wait(&mut self) {
        std::thread::sleep(Duration::from_millis(100));
    }
}

struct Connection {
    stream: TcpStream,
}

impl Connection {
    fn log_in(address: &str, user: &str) -> Connection {
        let address: SocketAddr = address.parse().expect("an address of our own");
        let stream = TcpStream::connect_timeout(&address, RESPONSE_TIMEOUT).expect("it listens");
        let limited = stream.set_read_timeout(Some(RESPONSE_TIMEOUT));
        limited.and(stream.set_nodelay(true)).expect("options");
        let mut connection = Connection { stream };
        let mechanism = Str::from_static("PLAIN");
        let handshake = connection.call(1, &SaslHandshakeRequest { mechanism });
        assert_eq!(handshake.error_code, 0, "{user}: {handshake:?}");
        let auth_bytes = Bytes::from(format!("\0{user}\0{PASSWORD}"));
        let login = connection.call(2, &SaslAuthenticateRequest { auth_bytes });
        assert_eq!(login.error_code, 0, "{user}: {login:?}");
        connection
    }

    fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let bytes = call::encode(request, version, 1, Some("rights".into()));
        let bytes = bytes.expect("a request that can be sent");
        self.stream.write_all(&bytes).expect("it can be sent");
        let mut length = [0; 4];
        let read = self.stream.read_exact(&mut length);
        read.unwrap_or_else(|e| panic!("{:?} v{version} is not answered: {e}", R::API_KEY));
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).expect("a whole answer");
        call::decode::<R>(frame.into(), version).expect("an answer of this kind")
    }
}
