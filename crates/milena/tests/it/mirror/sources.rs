//! Clusters that differ from one healthy node: they lack APIs, have a frozen broker, or replace their certificates.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;

use milena_connection::call;
use milena_protocol::{
    ApiKey, ApiVersionsRequest, ListGroupsRequest, Message, Request, ResponseHeader, Writer,
};

use super::failover::wait_for_commit;
use super::*;
use crate::replication::cluster::Cluster;
use crate::tls::Authority;

fn start_mirror(from: &str, to: &str, properties: &Path) -> Process {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args([
        "mirror",
        "--replication-factor",
        "1",
        "--from",
        from,
        "--to",
        to,
        "--sync-interval-ms",
        "200",
    ]);
    Process::start(command.arg("--from-config").arg(properties))
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}

fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes()[..], frame].concat())
}

fn edit_response<R: Request>(frame: Bytes, version: i16, edit: fn(&mut R::Response)) -> Bytes {
    let header = ResponseHeader {
        correlation_id: call::correlation_id(&frame).expect("a header"),
    };
    let mut response = call::decode::<R>(frame, version).expect("a response");
    edit(&mut response);
    let mut writer = Writer::new();
    let header_version = R::API_KEY.response_header_version(version);
    header.encode(&mut writer, header_version).expect("it fits");
    response.encode(&mut writer, version).expect("it fits");
    writer.into_bytes().expect("it fits")
}

/// Relays one connection to a node, which then appears to lack DescribeConfigs and to list no stopped groups.
fn relay(mut client: TcpStream, node: &str) -> io::Result<()> {
    let mut node = TcpStream::connect(node)?;
    loop {
        let request = read_frame(&mut client)?;
        write_frame(&mut node, &request)?;
        let response = read_frame(&mut node)?;
        let (api, header, _) = call::parse_request(request)
            .ok()
            .flatten()
            .expect("a request");
        let version = header.request_api_version;
        let response = match api {
            ApiKey::DescribeConfigs => return Ok(()),
            ApiKey::ApiVersions => edit_response::<ApiVersionsRequest>(response, version, |it| {
                it.api_keys
                    .retain(|key| key.api_key != ApiKey::DescribeConfigs.code());
            }),
            ApiKey::ListGroups => edit_response::<ListGroupsRequest>(response, version, |it| {
                it.groups.retain(|group| &group.group_state[..] != "Empty");
            }),
            _ => response,
        };
        write_frame(&mut client, &response)?;
    }
}

#[test]
fn a_source_may_lack_describe_configs_and_list_no_stopped_groups() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let relayed = listener.local_addr().expect("an address").to_string();
    let [port] = free_ports();
    let direct = format!("127.0.0.1:{port}");
    let mut pair = Pair::start(|dir, index| match index {
        0 => dir
            .with(
                "listeners",
                &format!("PLAINTEXT://{direct},CONTROLLER://127.0.0.1:0"),
            )
            .with("advertised.listeners", &format!("PLAINTEXT://{relayed}")),
        _ => dir.with("log.retention.ms", "60000"),
    });
    let mut source = Wire::connect(&direct);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let direct = direct.clone();
            thread::spawn(move || relay(client, &direct));
        }
    });
    pair.source.address = relayed;
    source.create_topic("t", 1, &[("retention.ms", "3600000")]);
    write(&mut source, "t", "a b c");
    commit(&mut source, "g", 1);

    let mut target = Wire::connect(&pair.target.address);
    let mut mirror = pair.mirror("--groups g");
    mirror.wait_for("so the target gets unlimited retention", TIMEOUT);
    wait_for_commit(&mut target, "g", 1);
    pair.wait_for_status(0, "t 0 mirroring 3 3 0");
    mirror.kill();
    // A group that has offsets in the target need not be named again.
    commit(&mut source, "g", 2);
    pair.run("--promote --groups .*", 0);
    wait_for_commit(&mut target, "g", 2);
    assert_contains(
        &run(&pair.target, "kafka-configs", "--describe --topic t"),
        " retention.ms=-1 sensitive",
    );
}

/// The cluster is the target of one mirror and the source of another.
#[test]
fn a_frozen_broker_of_either_cluster_does_not_stop_the_offsets() {
    let (pair, cluster) = (Pair::start(|dir, _| dir), Cluster::start());
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    cluster.client().create_topic("t", &[&[1, 2]], 1);
    write(&mut source, "t", "a b c");
    commit(&mut source, "g", 1);
    // A client that waits for the frozen broker's responses never recovers within this test.
    let properties = pair.dirs[0].path().join("client.properties");
    let timeouts = "request.timeout.ms=600000\ndefault.api.timeout.ms=2000\n";
    std::fs::write(&properties, timeouts).expect("it is written");
    let middle = &cluster.node(1).address;
    let mut inbound = Command::new(env!("CARGO_BIN_EXE_milena"));
    inbound.args(["mirror", "--from", &pair.source.address, "--to", middle]);
    inbound.args(["--sync-interval-ms", "200", "--to-config"]);
    let _inbound = Process::start(inbound.arg(&properties));
    let _outbound = start_mirror(middle, &pair.target.address, &properties);
    wait_for_commit(&mut target, "g", 1);

    // A client sends the requests for any broker to the connected one with the highest id.
    cluster.node(3).pause();
    write(&mut source, "t", "d");
    commit(&mut source, "g", 4);
    wait_for_commit(&mut target, "g", 4);
}

#[test]
fn a_bootstrap_address_that_never_responds_leaves_time_for_the_others() {
    let dir = NodeDir::new();
    let node = dir.start();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let frozen = listener.local_addr().expect("an address");
    let properties = dir.path().join("client.properties");
    std::fs::write(&properties, "default.api.timeout.ms=3000\n").expect("it is written");
    // Each command shuffles the addresses.
    let commands = [(); 6].map(|()| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command.args(["mirror", "--promote", "--force", "--to"]);
        command.arg(format!("{frozen},{}", node.address));
        Process::start(command.arg("--to-config").arg(&properties))
    });
    for command in &commands {
        command.wait_for("no selected topic of the target is a mirror", TIMEOUT);
    }
}

#[test]
fn new_connections_use_renewed_certificates() {
    let [plain, secure] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let files = milena_testkit::temp_dir();
    let file = |name: &str| files.path().join(name).display().to_string();
    // The node and the mirror get another authority. The mirror has it in its properties, and its key in a file.
    let issue = || {
        let authority = Authority::new();
        std::fs::write(file("ca.pem"), &authority.pem).expect("it is written");
        authority.sign(file("node.pem").as_ref(), "node");
        let properties = format!(
            "security.protocol=SSL\nssl.keystore.location={}\nssl.truststore.certificates={}\n",
            authority.sign(file("mirror.pem").as_ref(), "mirror"),
            authority.pem.replace('\n', "\\n")
        );
        std::fs::write(file("client.properties"), properties).expect("it is written");
    };
    issue();
    let listeners = format!("PLAINTEXT://{plain},SSL://{secure},CONTROLLER://127.0.0.1:0");
    let pair = Pair::start(|dir, index| match index {
        0 => dir
            .with("listeners", &listeners)
            .with(
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            )
            .with("ssl.client.auth", "required")
            .with("ssl.truststore.location", &file("ca.pem"))
            .with("ssl.keystore.location", &file("node.pem")),
        _ => dir,
    });
    let (mut source, mut target) = (Wire::connect(&plain), Wire::connect(&pair.target.address));
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a");
    commit(&mut source, "g", 1);
    let _mirror = start_mirror(
        &secure,
        &pair.target.address,
        file("client.properties").as_ref(),
    );
    wait_for_commit(&mut target, "g", 1);

    pair.source.stop();
    issue();
    let _restarted = pair.dirs[0].start();
    let mut source = Wire::connect(&plain);
    source.wait_for_leaders("t", 1);
    write(&mut source, "t", "b");
    commit(&mut source, "g", 2);
    wait_for_commit(&mut target, "g", 2);
}
