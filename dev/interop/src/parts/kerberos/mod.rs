//! Tests GSSAPI authentication. Kafka's and Milena's tools must get the same results from both servers, and one node of
//! each forms a cluster that authenticates with tickets.

pub mod realm;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::java;
use super::logins;
use super::node_dir::NodeDir;
use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Server, Vendor, command, milena, with_options};
use super::tls::run_program;
use crate::parts::form::Form;
use realm::{Realm, by_keytab};

const NODE: &str = "kafka/localhost";
const ALICE: &str = "alice";
/// Maps Alice to a different Kafka principal. The last rule is for the nodes.
const RULES: &str = "RULE:[1:$1](al.*)s/^(.)(.*)$/$2-$1/U,DEFAULT";
const ALICE_PRINCIPAL: &str = "User:LICE-A";
const GSSAPI: &str =
    "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\nsasl.kerberos.service.name=";

// Sees: sasl.kerberos.service.name
pub fn run() -> Result<(), String> {
    let realm = Realm::start(&[NODE, ALICE])?;
    results_on(Vendor::Milena, &realm, Form::Short)?;
    mixed_cluster(&realm)
}

pub fn run_long() -> Result<(), String> {
    let realm = Realm::start(&[NODE, ALICE])?;
    let expected = results_on(Vendor::Kafka, &realm, Form::Long)?;
    let actual = results_on(Vendor::Milena, &realm, Form::Long)?;
    logins::compare("clients", &actual, &expected)?;
    mixed_cluster(&realm)
}

/// The options with which either implementation finds the realm.
fn options(realm: &Realm) -> String {
    format!("-Djava.security.krb5.conf={}", realm.krb5_conf().display())
}

/// Returns the login results of all clients against a node of this implementation.
fn results_on(vendor: Vendor, realm: &Realm, form: Form) -> Result<String, String> {
    let node_dir = NodeDir::standalone()?;
    let [port] = milena_testkit::free_ports();
    node_dir.add_properties(&format!(
        "listeners=PLAINTEXT://{},SASL://localhost:{port},CONTROLLER://{}\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT\n\
         sasl.kerberos.service.name=kafka\nsasl.kerberos.principal.to.local.rules={RULES}\n\
         listener.name.sasl.gssapi.sasl.jaas.config={}\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS\n",
        node_dir.bootstrap(),
        node_dir.controller(),
        by_keytab(&realm.keytab(NODE), NODE),
    ))?;
    node_dir.format(vendor)?;
    let node = with_options(command(vendor, &node_dir.properties())?, &options(realm));
    let server = Server::spawn(vendor, node, node_dir.port, &node_dir.log())?;
    let result = login_results(&node_dir, port, realm, form);
    let result =
        result.map_err(|reason| format!("{reason}\n-- {vendor:?} said:\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    Ok(result)
}

fn login_results(
    node_dir: &NodeDir,
    port: u16,
    realm: &Realm,
    form: Form,
) -> Result<String, String> {
    let plain = node_dir.bootstrap();
    let tool = |name: &str, args: &[&str]| {
        let args = [&["--bootstrap-server", &plain], args].concat();
        super::quorum::cluster::tool(name, &args).map(drop)
    };
    for topic in ["hers", "others"] {
        tool("kafka-topics", &["--create", "--topic", topic])?;
    }
    let acl = [
        "--add",
        "--allow-principal",
        ALICE_PRINCIPAL,
        "--operation",
        "DESCRIBE",
    ];
    tool("kafka-acls", &[&acl[..], &["--topic", "hers"]].concat())?;

    let line = by_keytab(&realm.keytab(ALICE), ALICE);
    let kinit_login = |seconds| {
        let cache = realm.tickets(ALICE, seconds)?;
        Ok::<_, String>(format!(
            "com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true ticketCache=\"{}\";",
            cache.display()
        ))
    };
    let (lasting, short) = (kinit_login(600)?, kinit_login(1)?);
    // Wait for the shortest possible ticket lifetime to pass.
    std::thread::sleep(Duration::from_secs(2));
    let mut all = String::new();
    for (description, service, line, is_valid) in [
        ("a keytab", "kafka", &line, true),
        ("tickets of kinit", "kafka", &lasting, true),
        ("tickets that have expired", "kafka", &short, false),
        ("an unknown service", "other", &line, false),
    ] {
        let file = node_dir.root.path().join("client.properties");
        fs::write(
            &file,
            format!("{GSSAPI}{service}\nsasl.jaas.config={line}\n"),
        )
        .map_err(|error| error.to_string())?;
        for vendor in [Vendor::Kafka, Vendor::Milena] {
            // Without a valid ticket, Kafka's tool can retry for a minute.
            if form == Form::Short && vendor == Vendor::Kafka && !is_valid {
                continue;
            }
            let attempt = format!("{vendor:?}'s tool, {description}");
            let listed = list(vendor, port, &file, realm)?;
            logins::expect(&attempt, listed == "hers", is_valid)?;
            all += &format!("{attempt}: {listed}\n");
        }
    }
    Ok(all)
}

/// Returns the topics that are visible with this login, or the error.
fn list(vendor: Vendor, port: u16, client: &Path, realm: &Realm) -> Result<String, String> {
    let mut tool = match vendor {
        Vendor::Kafka => java::tool("kafka-topics", java::KAFKA)?,
        Vendor::Milena => {
            let mut tool = Command::new(milena()?);
            tool.arg("kafka-topics");
            tool
        }
    };
    let address = format!("localhost:{port}");
    tool.args(["--list", "--bootstrap-server", &address, "--command-config"]);
    tool.arg(client);
    let output = with_options(tool, &options(realm)).output();
    let output = output.map_err(|error| error.to_string())?;
    let stdout = String::from_utf8_lossy(&output.stdout).replace(&address, "ADDRESS");
    Ok(match (output.status.success(), vendor) {
        (true, _) => stdout.trim().to_owned(),
        // Java's stack trace contains line numbers, so it is not compared.
        (false, Vendor::Kafka) => "not let in".to_owned(),
        (false, Vendor::Milena) => stdout.lines().next().unwrap_or_default().to_owned(),
    })
}

/// Uses two voters, so that both are required, and a topic that each replicates from the other.
fn mixed_cluster(realm: &Realm) -> Result<(), String> {
    let nodes = [
        (1, Vendor::Milena, Roles::Both),
        (2, Vendor::Kafka, Roles::Both),
    ];
    let line = by_keytab(&realm.keytab(NODE), NODE);
    let extra = format!(
        "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT\n\
         sasl.kerberos.service.name=kafka\nconnections.max.reauth.ms=5000\n\
         listener.name.plaintext.gssapi.sasl.jaas.config={line}\nlistener.name.controller.gssapi.sasl.jaas.config={line}\n"
    );
    let cluster = Cluster::new(true, &nodes).with(extra);
    let mut cluster = cluster.with_options(&options(realm));
    for (id, ..) in nodes {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    let dir = milena_testkit::temp_dir();
    let client = dir.path().join("client.properties");
    let line = by_keytab(&realm.keytab(ALICE), ALICE);
    fs::write(&client, format!("{GSSAPI}kafka\nsasl.jaas.config={line}\n"))
        .map_err(|error| error.to_string())?;
    let run_tool = |name: &str, args: &[&str], input: &str| {
        let mut tool = Command::new(milena()?);
        tool.args([name, "--bootstrap-server", &cluster.broker(1)]);
        tool.arg("--command-config").arg(&client).args(args);
        run_program(with_options(tool, &options(realm)), input)
    };
    logins::check_replication(&cluster, run_tool)?;
    println!(
        "  a Milena and an Apache Kafka node log in to one another by tickets, and copy both ways"
    );
    for (id, ..) in nodes {
        cluster.end(id, End::Killed)?;
    }
    Ok(())
}
