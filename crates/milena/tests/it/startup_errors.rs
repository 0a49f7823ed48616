//! Tests startups that must fail. Each error names the key or the file, and nothing is changed.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use milena_base::Uuid;

use crate::node::NodeDir;
use crate::wire::Wire;

fn assert_contains(output: &str, fragments: &[&str]) {
    for word in fragments {
        assert!(output.contains(word), "{word:?} is not in: {output}");
    }
}

#[test]
fn a_port_in_use_is_named() {
    let occupied = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = occupied.local_addr().expect("an address").port();
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0");
    let node_dir = NodeDir::new().with("listeners", &listeners);
    assert_contains(
        &node_dir.start_expecting_failure(),
        &["PLAINTEXT", &format!("127.0.0.1:{port}")],
    );
    drop(occupied);
    // The failed start left nothing that blocks the next one.
    let listeners = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    node_dir.with("listeners", listeners).start().stop();
    println!("refusals: 1 port");
}

#[test]
fn foreign_directories_are_named_in_the_error() {
    let unformatted = NodeDir::unformatted();
    let data = unformatted.data().display().to_string();
    assert_contains(&unformatted.start_expecting_failure(), &[&data, "format"]);
    assert_eq!(
        fs::read_dir(unformatted.data()).unwrap().count(),
        1,
        "the lock alone"
    );

    let other_node = NodeDir::new().with("node.id", "2");
    assert_contains(
        &other_node.start_expecting_failure(),
        &["meta.properties", "node 1", "node.id is 2"],
    );

    let mut split = NodeDir::new();
    let second = split.path().join("second");
    fs::create_dir(&second).unwrap();
    let first = split.data().display().to_string();
    split
        .properties
        .set("log.dirs", second.display().to_string());
    split.format(&Uuid([8; 16]).to_string());
    split
        .properties
        .set("log.dirs", format!("{first},{}", second.display()));
    let ids = [Uuid([7; 16]).to_string(), Uuid([8; 16]).to_string()];
    let output = split.start_expecting_failure();
    assert_contains(&output, &["meta.properties", &ids[0], &ids[1]]);

    let broken = NodeDir::new();
    fs::write(
        broken.data().join("meta.properties"),
        b"version=1\nnode.id=one\n",
    )
    .unwrap();
    assert_contains(&broken.start_expecting_failure(), &["meta.properties"]);

    let file = NodeDir::new();
    let no_dir = file.path().join("file");
    fs::write(&no_dir, b"").unwrap();
    let file = file.with("log.dirs", &no_dir.display().to_string());
    assert_contains(
        &file.start_expecting_failure(),
        &[&no_dir.display().to_string()],
    );
    println!("refusals: 5 directories");
}

#[test]
fn a_second_process_on_the_same_directory_is_refused() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    assert_contains(
        &node_dir.start_expecting_failure(),
        &[&node_dir.data().display().to_string(), ".lock"],
    );
    assert!(
        Wire::connect(&node.address).is_served(),
        "the first goes on"
    );
    node.kill();
    // The lock is released when its process exits.
    node_dir.start().stop();
    println!("refusals: 1 lock");
}

#[test]
fn invalid_values_and_unsupported_keys_are_named() {
    let cases = [
        ("num.partitions", "none"),
        ("num.partitions", "0"),
        ("log.segment.bytes", "3"),
        ("compression.type", "brotli"),
        ("log.cleanup.policy", "keep"),
        ("unclean.leader.election.enable", "maybe"),
        ("process.roles", "brokers"),
        ("node.id", "-5"),
        ("listeners", "PLAINTEXT//127.0.0.1"),
        ("authorizer.class.name", "com.example.Authorizer"),
        (
            "listener.name.plaintext.principal.builder.class",
            "com.example.Names",
        ),
        (
            "listener.name.plaintext.plain.sasl.login.class",
            "com.example.Login",
        ),
        // A known but unsupported key with a non-default value.
        ("client.quota.callback.class", "com.example.Quotas"),
    ];
    for (key, value) in cases {
        let output = NodeDir::new().with(key, value).start_expecting_failure();
        assert_contains(&output, &[key]);
    }
    // An unknown key causes only a warning.
    let node_dir = NodeDir::new().with("no.such.key", "1");
    node_dir.start().stop();
    assert_contains(&node_dir.log(), &["no.such.key"]);
    println!("refusals: {} values", cases.len());
}

/// An unset script variable yields an empty argument, which differs from no argument.
#[test]
fn an_empty_name_of_a_properties_file_starts_no_new_cluster() {
    let work_dir = tempfile::tempdir().expect("a temporary directory");
    let started = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["kafka-server-start", ""])
        .current_dir(&work_dir)
        .output()
        .expect("it runs");
    assert_eq!(started.status.code(), Some(1));
    let output = String::from_utf8_lossy(&started.stderr);
    assert_contains(&output, &["the name of the properties file is empty"]);
    assert_eq!(fs::read_dir(&work_dir).expect("it is there").count(), 0);
}
