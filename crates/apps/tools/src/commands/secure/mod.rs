//! `milena secure`: generates all files for a cluster with TLS, SASL authentication and ACLs.

mod certificates;
mod existing;
mod files;
#[cfg(test)]
mod tests;
mod writing;

use std::fmt::Write as _;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use milena_base::address::is_loopback;
use milena_base::{Prng, Uuid};
use milena_cli::connect;
use milena_cli::options::{HELP, Options, Spec, value};
use milena_cli::output::{self, Stop, out};
use milena_client::Address;

use crate::shared::hints::command;
use certificates::Authority;
use files::{Admin, NewFile, Node, client, server};

const PORT: u16 = 9092;
/// The first port of the listeners that are added to an existing cluster.
const SECURED_PORT: u16 = 9192;
/// Each node uses this many successive ports.
const PORTS: u16 = 3;

pub const SPEC: Spec = Spec {
    about: "Generates the files for a new secure cluster: a certificate authority (CA), a certificate and a \
     server.properties for each node, an admin user with a password, and the admin's client properties. All traffic \
     is encrypted. Clients authenticate with a username and password, nodes with their certificates. The admin is \
     a super user; other users need ACLs (kafka-acls). Existing files are never overwritten.",
    flags: &[
        HELP,
        value(
            "nodes",
            "host[:port],…",
            "The host name by which clients and other nodes reach each node. If omitted, the tool prompts for it. A \
             node uses three consecutive ports, for clients, controllers and brokers. The first is the given port, \
             or 9092, or the next free one if a host is repeated.",
        ),
        value(
            "names",
            "name,…",
            "Additional host names and addresses for the certificates, for example that of a load balancer. \
             localhost is always included.",
        ),
        value(
            "directory",
            "folder",
            "The output directory. Each node's subdirectory must be copied to the same path on that node's machine.",
        )
        .with_default("kafka-secure"),
        value(
            "existing",
            "file,…",
            "Secure a running plaintext cluster instead. Give the server.properties of all its nodes. The command writes each node's file for each \
             rolling restart, and prints the steps.",
        ),
        value(
            "port",
            "port",
            "With --existing, the first of the three ports for each node's new listeners (9192 by default).",
        )
        .available_if(&["existing"]),
        value("admin", "name", "The admin's name.").with_default("admin"),
        value(
            "certificate",
            "new file",
            "Issue one additional certificate for the hosts in --names, signed by the CA in the directory. Use this \
             for a new node or to replace an expiring certificate.",
        )
        .available_if(&["names"]),
    ],
};

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    output::finish(&SPEC, run(args))
}

struct Invocation<'a> {
    directory: PathBuf,
    names: Vec<String>,
    action: Action<'a>,
}

enum Action<'a> {
    IssueCertificate(&'a Path),
    SecureExisting {
        paths: &'a str,
        port: u16,
        admin: Admin,
    },
    CreateCluster {
        hosts: Option<&'a str>,
        admin: Admin,
    },
}

impl<'a> Invocation<'a> {
    fn parse(options: &'a Options) -> Result<Invocation<'a>, Stop> {
        if let Some(word) = options.operands().first() {
            let text = format!("{word} is not an option: specify the hosts with --nodes");
            return Err(Stop::Message(text));
        }
        let directory = options.value("directory")?.unwrap_or_default();
        let directory = std::path::absolute(directory)
            .map_err(|error| format!("--directory {directory}: {error}"))?;
        let names = parse_hosts(options.value("names")?.unwrap_or_default())?;
        Ok(Invocation {
            directory,
            names,
            action: Action::parse(options)?,
        })
    }
}

impl<'a> Action<'a> {
    fn parse(options: &'a Options) -> Result<Action<'a>, Stop> {
        if let Some(file) = options.value("certificate")? {
            return Ok(Action::IssueCertificate(Path::new(file)));
        }
        let admin = Admin {
            name: check_user(options.value("admin")?.unwrap_or_default())?,
            password: generate_password()?,
        };
        if let Some(paths) = options.value("existing")? {
            options.exclude("existing", &["nodes"])?;
            let port = options.number("port")?.unwrap_or(SECURED_PORT);
            return Ok(Action::SecureExisting { paths, port, admin });
        }
        let hosts = options.value("nodes")?;
        Ok(Action::CreateCluster { hosts, admin })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    output::help_to_stdout(&options)?;
    let Invocation {
        directory,
        names,
        action,
    } = Invocation::parse(&options)?;
    let mut random = connect::seed();
    let cluster = Uuid::random(&mut random).to_string();
    match action {
        Action::IssueCertificate(file) => {
            issue_certificate(&directory, file, &names)?;
        }
        Action::SecureExisting { paths, port, admin } => {
            let members = existing::read(paths, port)?;
            writing::write(&existing::new_files(
                &directory, &members, &names, &admin, &cluster,
            )?)?;
            out(existing::instructions(&directory, &members, &admin));
        }
        Action::CreateCluster { hosts, admin } => {
            let nodes = parse_nodes(&node_hosts(hosts)?)?;
            writing::write(&new_files(&directory, &nodes, &names, &admin, &cluster)?)?;
            out(instructions(
                &directory,
                &nodes,
                &admin,
                &cluster,
                &mut random,
            ));
        }
    }
    Ok(0)
}

/// The hosts from `--nodes`, or from a prompt on the terminal.
fn node_hosts(given: Option<&str>) -> Result<String, Stop> {
    if let Some(nodes) = given {
        return Ok(nodes.into());
    }
    if !std::io::stdin().is_terminal() {
        let text = "--nodes is missing: the host name of each node, as clients reach it";
        return Err(Stop::Message(text.into()));
    }
    out("Host name of each node, as clients reach it, separated by commas [localhost]: ");
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    match read.map_err(|error| error.to_string())? {
        0 => Err(Stop::Message("\nNothing was written.".into())),
        _ if line.trim().is_empty() => Ok("localhost".into()),
        _ => Ok(line),
    }
}

/// Parses and numbers the nodes. A host without a port gets the first ports that no earlier node on that host uses.
fn parse_nodes(text: &str) -> Result<Vec<Node>, String> {
    let mut nodes: Vec<Node> = Vec::new();
    let items = text.split(',').map(str::trim);
    for item in items.filter(|item| !item.is_empty()) {
        let clients = match Address::parse(item) {
            Some(address) => address,
            None => {
                let same_host = nodes.iter().filter(|node| node.clients.host == item);
                let last = same_host.map(|node| node.clients.port).max();
                let port = last.map_or(Some(PORT), |last| last.checked_add(PORTS));
                Address::new(item, port.ok_or("the port number is too high")?)
            }
        };
        check_host(&clients.host)?;
        if clients.port == 0 || clients.port > u16::MAX - PORTS {
            return Err(format!("{item}: a port from 1 to 65532 is needed"));
        }
        let overlaps = |other: &&Node| {
            other.clients.host == clients.host && other.clients.port.abs_diff(clients.port) < PORTS
        };
        if let Some(other) = nodes.iter().find(overlaps) {
            return Err(format!(
                "{clients} and {} overlap: each node uses {PORTS} consecutive ports",
                other.clients
            ));
        }
        let id = nodes.len() + 1;
        nodes.push(Node { id, clients });
    }
    let local = nodes.iter().filter(|node| is_loopback(&node.clients.host));
    let local = local.count();
    match nodes.is_empty() {
        true => Err("--nodes is empty: the host name of at least one node is needed".into()),
        false if local > 0 && local < nodes.len() => Err(
            "localhost refers to a different machine on each node: use host names that the other nodes can reach"
                .into(),
        ),
        false => Ok(nodes),
    }
}

fn parse_hosts(text: &str) -> Result<Vec<String>, String> {
    let items = text.split(',').map(str::trim);
    let items = items.filter(|item| !item.is_empty());
    items
        .map(|item| check_host(item).map(str::to_owned))
        .collect()
}

/// Checks that a host name or address is valid in a certificate.
fn check_host(text: &str) -> Result<&str, String> {
    let is_address = text.parse::<std::net::IpAddr>().is_ok();
    let is_label = |label: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        (1..=63).contains(&label.len()) && (label.chars().all(is_allowed) || label == "*")
    };
    if is_address || text.len() <= 253 && text.split('.').all(is_label) {
        Ok(text)
    } else {
        Err(format!("{text:?} is neither a host name nor an address"))
    }
}

/// Checks a username, which becomes part of a JAAS option name and of `super.users`.
fn check_user(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if !text.is_empty() && text.chars().all(is_allowed) {
        Ok(text.into())
    } else {
        Err(format!(
            "--admin {text:?}: letters, digits, dots, hyphens and underscores are allowed"
        ))
    }
}

/// A password with 130 random bits, made of letters and digits that are hard to confuse.
fn generate_password() -> Result<String, String> {
    const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let mut bytes = [0; 26];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot generate random bytes: {error}"))?;
    let letter = |byte: u8| char::from(LETTERS[usize::from(byte % 32)]);
    Ok(bytes.map(letter).iter().collect())
}

/// Paths in the output directory. The CA's key is outside the nodes' directories.
const CA_KEY: &str = "ca/ca.key";
const CA: &str = "ca/ca.pem";

fn new_files(
    directory: &Path,
    nodes: &[Node],
    names: &[String],
    admin: &Admin,
    cluster: &str,
) -> Result<Vec<NewFile>, String> {
    let (authority, certificate, key) = Authority::new(cluster)?;
    let mut files = vec![
        NewFile::secret(directory.join(CA_KEY), key),
        NewFile::public(directory.join(CA), certificate.clone()),
        NewFile::secret(
            client_file(directory, admin),
            client(nodes, admin, &certificate),
        ),
    ];
    for node in nodes {
        let folder = directory.join(node.folder());
        let node_hosts = with_localhost([&node.clients.host].into_iter().chain(names));
        let properties = server(node, nodes, admin, &folder);
        files.extend([
            NewFile::secret(folder.join("node.pem"), authority.sign(&node_hosts)?),
            NewFile::public(folder.join("ca.pem"), certificate.clone()),
            files::quorum_client(&folder, &properties),
            NewFile::secret(folder.join("server.properties"), properties),
        ]);
    }
    Ok(files)
}

fn client_file(directory: &Path, admin: &Admin) -> PathBuf {
    directory.join(format!("{}.properties", admin.name))
}

/// Adds localhost, which local users connect to.
fn with_localhost<'a>(hosts: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    for host in hosts.into_iter().cloned().chain(local) {
        if !all.contains(&host) {
            all.push(host);
        }
    }
    all
}

/// Issues a certificate for a new node, or to replace an expiring one.
fn issue_certificate(directory: &Path, file: &Path, names: &[String]) -> Result<(), String> {
    let read = |name: &str| {
        let path = directory.join(name);
        std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
    };
    let authority = Authority::read(&read(CA)?, &read(CA_KEY)?)?;
    let file = std::path::absolute(file).map_err(|error| error.to_string())?;
    let pem = authority.sign(&with_localhost(names))?;
    writing::write(&[NewFile::secret(file.clone(), pem)])?;
    out(format_args!(
        "{} contains a key and a certificate that is valid {}. Set ssl.keystore.location to it, \
         or move it to that location, and restart the node.\n",
        file.display(),
        authority.describe_validity()
    ));
    Ok(())
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    let path = path.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@,".contains(c);
    if path.chars().all(plain) {
        path
    } else {
        format!("'{}'", path.replace('\'', r"'\''"))
    }
}

/// Describes the new files and the next commands.
fn instructions(
    directory: &Path,
    nodes: &[Node],
    admin: &Admin,
    cluster: &str,
    random: &mut Prng,
) -> String {
    let path = directory.display();
    let client = quoted(&client_file(directory, admin));
    let Admin { name, password } = admin;
    let mut text = format!(
        "Written to {path}:\n  ca/                 the CA. Anyone with ca.key can join the cluster: move it to a \
         safe place, no node needs it\n  {name}.properties{:pad$}the admin's client file\n",
        "",
        pad = 9usize.saturating_sub(name.len()).max(1),
    );
    for node in nodes {
        let folder = node.folder();
        let host = &node.clients;
        let _ = writeln!(text, "  {:<20}the node {host}", folder + "/");
    }
    let _ = write!(
        text,
        "\nThe admin's name and password, shown this once:\n  {name}\n  {password}\n\n"
    );
    if nodes.iter().any(|node| !is_loopback(&node.clients.host)) {
        text += "Copy each node's directory to the same path on its machine. Then run there:\n";
    } else {
        text += "Next:\n";
    }
    let controllers = match nodes {
        [_] => "--standalone".to_owned(),
        _ => {
            let voter = |node: &Node| {
                let directory = Uuid::random(random);
                format!("{}@{}:{directory}", node.id, node.controllers())
            };
            let voters: Vec<String> = nodes.iter().map(voter).collect();
            format!("--initial-controllers {}", voters.join(","))
        }
    };
    let storage = command("kafka-storage");
    let start = command("kafka-server-start");
    for node in nodes {
        let file = quoted(&directory.join(node.folder()).join("server.properties"));
        let _ = write!(
            text,
            "  {storage} format -t {cluster} {controllers} -c {file}\n  {start} {file}\n"
        );
    }
    let _ = write!(
        text,
        "\nAnd from any machine that has the client file:\n  \
         {} --bootstrap-server {} --command-config {client} --create --topic test\n\n\
         Metrics are off. For alerts and all of the doctor's checks, set metrics.listener and metrics.password\n\
         in each server.properties. Its comments show how.\n",
        command("kafka-topics"),
        nodes[0].clients,
    );
    text
}
