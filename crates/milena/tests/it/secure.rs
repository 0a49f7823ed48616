//! Tests `milena secure`, and the errors for clients whose security settings do not match the server's.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use milena_base::Uuid;
use milena_config::Properties;

use crate::node::{Home, Node, PATIENCE};
use crate::tools::tool;

/// A node of the files that the command has made, on ports of the system's choice.
pub fn secured() -> Home {
    let mut home = Home::unformatted();
    let folder = home.path().join("secure").display().to_string();
    let made = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["secure", "--nodes", "localhost", "--directory", &folder])
        .output()
        .expect("it runs");
    assert!(made.status.success(), "{made:?}");
    let file = home.path().join("secure/node-1/server.properties");
    let file = fs::read(file).expect("it was written");
    let data = home.data().display().to_string();
    home.properties = Properties::parse(&file).expect("it is a properties file");
    let anywhere = "CLIENTS://localhost:0,CONTROLLER://localhost:0,BROKERS://localhost:0";
    let home = home
        .with("listeners", anywhere)
        .with("advertised.listeners", anywhere)
        .with("log.dirs", &data);
    home.format(&Uuid([7; 16]).to_string());
    home
}

fn produce(node: &Node, file: &str) -> (bool, String) {
    let mut producer = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["kafka-console-producer", "--topic", "t"])
        .args(["--bootstrap-server", &node.address])
        .args(["--command-config", file])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut stdin = producer.stdin.take().expect("it is piped");
    stdin.write_all(b"one\ntwo\n").expect("it reads");
    drop(stdin);
    let ended = producer.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&ended.stderr).into_owned();
    (ended.status.success(), said)
}

#[test]
fn one_command_makes_a_cluster_that_lets_in_only_its_users() {
    let home = secured();
    let node = home.start();
    let file = home.path().join("secure/admin.properties");
    let admin = file.display().to_string();
    let by = |file: &str, name: &str, args: &[&str]| {
        tool(&node, name, &[&["--command-config", file], args].concat())
    };
    let (status, _, said) = by(&admin, "kafka-topics", &["--create", "--topic", "t"]);
    assert_eq!(status, 0, "{said}");
    let (sent, said) = produce(&node, &admin);
    assert!(sent, "{said}");
    let read = ["--topic", "t", "--from-beginning", "--max-messages", "2"];
    let (status, records, said) = by(&admin, "kafka-console-consumer", &read);
    assert_eq!((status, &records[..]), (0, "one\ntwo\n"), "{said}");

    let (status, _, said) = tool(&node, "kafka-topics", &["--list"]);
    assert_eq!(status, 1, "anonymous clients are rejected");
    assert!(said.contains("uses TLS"), "{said}");
    let text = fs::read_to_string(&file).expect("it is there");
    let refuses = |text: &str, why: &str| {
        let file = home.path().join("refused.properties");
        fs::write(&file, text).expect("written");
        let file = file.display().to_string();
        let (status, _, said) = by(&file, "kafka-topics", &["--list"]);
        assert!(status == 1 && said.contains(why), "{said}");
    };
    let (before, _) = text.split_once("password=\"").expect("it has a password");
    let (_, after) = text.split_once("\";").expect("it ends");
    let wrong = format!("{before}password=\"x\";{after}");
    refuses(&wrong, "Invalid username or password");
    let lines = text.lines().filter(|line| !line.starts_with("ssl."));
    let without_ca = lines.collect::<Vec<_>>().join("\n");
    refuses(&without_ca, "signed by a CA that is not trusted");

    let alter = [
        "--alter",
        "--entity-type",
        "users",
        "--entity-name",
        "alice",
    ];
    let password = ["--add-config", "SCRAM-SHA-512=[password=secret]"];
    let (status, _, said) = by(&admin, "kafka-configs", &[&alter[..], &password].concat());
    assert_eq!(status, 0, "{said}");
    let alice = home.path().join("alice.properties");
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
    let jaas = format!("{module} required username=\"alice\" password=\"secret\";");
    let text = format!("{text}\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={jaas}\n");
    fs::write(&alice, text).expect("written");
    let alice = alice.display().to_string();
    home.within(PATIENCE, "a new user is let in", || {
        by(&alice, "kafka-topics", &["--list"]).0 == 0
    });
    let (sent, said) = produce(&node, &alice);
    assert!(!sent && said.contains("Not authorized"), "{said}");

    check_certificates(&home.path().join("server.properties"));
    node.stop();
}

/// `milena certs` shows those of every listener.
fn check_certificates(server: &Path) {
    let certs = Command::new(env!("CARGO_BIN_EXE_milena"))
        .arg("certs")
        .arg(server)
        .output()
        .expect("it runs");
    let shown = String::from_utf8_lossy(&certs.stdout);
    assert!(certs.status.success(), "{certs:?}");
    assert!(shown.contains("1 BROKERS trusts"), "{shown}");
    for listener in ["1 BROKERS:", "1 CLIENTS:", "1 CONTROLLER:"] {
        let line = shown.lines().find(|line| line.starts_with(listener));
        assert!(
            line.is_some_and(|line| line.contains("CN=kafka-node")),
            "{shown}"
        );
    }
}

#[test]
fn a_client_that_expects_tls_or_a_login_where_there_is_none_is_told() {
    let home = Home::new();
    let node = home.start();
    let file = home.path().join("client.properties");
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let login = format!(
        "sasl.mechanism=PLAIN\nsasl.jaas.config={module} required username=\"a\" password=\"b\";"
    );
    for (protocol, expected) in [
        ("SSL", "does not use TLS"),
        ("SASL_SSL", "does not use TLS"),
        ("SASL_PLAINTEXT", "Authentication with the bootstrap server"),
    ] {
        fs::write(&file, format!("security.protocol={protocol}\n{login}")).expect("written");
        let path = file.display().to_string();
        let list = ["--list", "--command-config", &path];
        let (status, _, said) = tool(&node, "kafka-topics", &list);
        assert_eq!(status, 1);
        assert!(said.contains(expected), "{protocol}: {said}");
    }
}
