//! The doctor must not advise aborting a healthy transaction, however old the timestamps of its records are.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;

use milena_protocol::ApiKey;
use milena_testkit::free_ports;

use crate::cluster::until;
use crate::doctor::single_node;
use crate::node::Node;
use crate::tools::tool;
use crate::transactional::{Producer, TV2, batch_at, now_ms};
use crate::wire::Wire;

/// Leaves a transaction open whose record is an hour old.
fn begin_backlog(node: &Node) -> Producer {
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    wire.create_topic("other", 1, &[]);
    let mut producer = Producer::start(node, "job", TV2, 900_000);
    let records = batch_at(producer.id, producer.epoch, 0, "old", now_ms() - 3_600_000);
    assert_eq!(producer.produce("t", records).error_code, 0);
    producer
}

/// Runs the doctor, checks that it finds no hanging transaction, and returns its output.
fn diagnose(node: &Node) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    let command = command.args(["doctor", "--bootstrap-server", &node.address]);
    let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
    assert!(!output.contains("hanging"), "{output}");
    output
}

/// Forwards a connection. Before a ListTransactions request, it commits the producer's transaction.
fn forward(mut client: TcpStream, port: u16, job: &Mutex<Option<Producer>>) -> io::Result<()> {
    let mut broker = TcpStream::connect(("127.0.0.1", port))?;
    let mut responses = broker.try_clone()?;
    let mut receiver = client.try_clone()?;
    thread::spawn(move || io::copy(&mut responses, &mut receiver));
    let mut length = [0; 4];
    while client.read_exact(&mut length).is_ok() {
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        client.read_exact(&mut frame)?;
        if frame.starts_with(&ApiKey::ListTransactions.code().to_be_bytes())
            && let Some(mut producer) = job.lock().unwrap().take()
        {
            assert_eq!(producer.end(true), 0);
            // The next transaction begins only after the markers are written.
            producer.send_ok("other", "new");
        }
        broker.write_all(&[&length[..], &frame].concat())?;
    }
    broker.shutdown(Shutdown::Both)
}

#[test]
fn a_transaction_that_ends_between_two_requests_is_not_hanging() {
    let [port] = free_ports();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0");
    let advertised = format!("PLAINTEXT://{}", proxy.local_addr().unwrap());
    let job = Arc::new(Mutex::new(None));
    let shared = job.clone();
    thread::spawn(move || {
        for client in proxy.incoming().map_while(Result::ok) {
            let job = shared.clone();
            thread::spawn(move || forward(client, port, &job));
        }
    });
    let node_dir = single_node()
        .with("listeners", &listeners)
        .with("advertised.listeners", &advertised);
    let node = node_dir.start();
    let producer = begin_backlog(&node);
    *job.lock().unwrap() = Some(producer);
    until("the commit", || {
        diagnose(&node);
        job.lock().unwrap().is_none().then_some(())
    });
}

/// Adds an ACL that hides the transactional id from the doctor.
fn assert_not_checked_with(acl: &str) {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node_dir = single_node()
        .with("authorizer.class.name", authorizer)
        .with("allow.everyone.if.no.acl.found", "true");
    let node = node_dir.start();
    let _producer = begin_backlog(&node);
    let acl = format!("--add --operation Describe {acl}");
    let (status, _, errors) = tool(&node, "kafka-acls", &Vec::from_iter(acl.split(' ')));
    assert_eq!(status, 0, "{errors}");
    until("the missing permission is named", || {
        let reason = "a transaction is open in t-0, and the user needs DESCRIBE";
        diagnose(&node).contains(reason).then_some(())
    });
}

#[test]
fn a_transaction_that_the_user_may_not_describe_is_not_hanging() {
    for acl in [
        "--deny-principal User:* --transactional-id *",
        "--deny-principal User:* --transactional-id job",
        "--allow-principal User:other --transactional-id jo --resource-pattern-type prefixed",
    ] {
        assert_not_checked_with(acl);
    }
}
