//! Tests nodes whose ZooKeeper requires authentication and protects their znodes from other clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::java;
use super::kerberos::realm::{Realm, by_keytab};
use super::server::{End, Server, Vendor, command};
use super::zookeeper::{NEW, OLD};
use crate::parts::retriable;

const TIMEOUT: Duration = Duration::from_mins(3);
const PAUSE: Duration = Duration::from_millis(50);
pub const BY_SASL: &str =
    "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n";
pub const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";
pub const PASSWORD: &str = "secret";

pub fn run() -> Result<(), String> {
    let password = Case {
        version: OLD,
        server_login: format!("{DIGEST} user_kafka=\"{PASSWORD}\";"),
        client_login: format!("{DIGEST} username=\"kafka\" password=\"{PASSWORD}\";"),
        options: String::new(),
    };
    password.run()?;
    println!(
        "  ZooKeeper {OLD}: a node logs in by a password, and another one without it is refused"
    );
    with_certificates()?;
    println!("  ZooKeeper {NEW}: a node shows its certificate");

    let names = ["zookeeper/localhost", "kafka/localhost"];
    let realm = Realm::start(&names)?;
    let [server_login, client_login] = names.map(|name| by_keytab(&realm.keytab(name), name));
    let ticket = Case {
        version: NEW,
        server_login,
        client_login,
        options: format!("-Djava.security.krb5.conf={}", realm.krb5_conf().display()),
    };
    ticket.run()?;
    println!("  ZooKeeper {NEW}: the same by a Kerberos ticket");
    Ok(())
}

/// A ZooKeeper and a node that authenticate to each other.
struct Case {
    version: &'static str,
    server_login: String,
    client_login: String,
    /// JVM-style options for both processes.
    options: String,
}

impl Case {
    fn run(&self) -> Result<(), String> {
        let temp_dir = milena_testkit::temp_dir();
        let dir = temp_dir.path();
        let options = |section: &str, line: &str| {
            let file = dir.join(section);
            write(&file, &format!("{section} {{\n{line}\n}};\n"))?;
            let login = format!("-Djava.security.auth.login.config={}", file.display());
            Ok::<_, String>(format!("{login} {}", self.options))
        };
        let server = options("Server", &self.server_login)?;
        let client = options("Client", &self.client_login)?;
        let (_zookeeper, [port]) = start(dir, self.version, BY_SASL, &server)?;
        let keys = format!("zookeeper.connect=localhost:{port}/kafka\n");
        let authenticated = node(
            dir,
            "known",
            &format!("{keys}zookeeper.set.acl=true\n"),
            &client,
        )?;
        wait_for_log(&authenticated, "Milena serves on ")?;
        let anonymous = node(dir, "stranger", &keys, "")?;
        wait_for_log(&anonymous, "the operation is not authorized")?;
        anonymous.end(End::Killed)?;
        authenticated.end(End::Clean)
    }
}

fn with_certificates() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let dir = temp_dir.path();
    let secure = Secure::new(dir)?;
    let _zookeeper = start::<1>(dir, NEW, &secure.server, "")?;
    let keys = format!("zookeeper.connect={}\n{}", secure.connect, secure.client);
    let authenticated = node(dir, "known", &keys, "")?;
    wait_for_log(&authenticated, "Milena serves on ")?;
    authenticated.end(End::Clean)
}

/// TLS settings for ZooKeeper and its clients. Both sides use and trust the same certificate.
pub struct Secure {
    pub server: String,
    pub connect: String,
    pub client: String,
    pub store: PathBuf,
    pub trusted: PathBuf,
}

impl Secure {
    pub fn new(dir: &Path) -> Result<Secure, String> {
        let (store, trusted) = certificate(dir)?;
        let (store_text, trusted_text) = (store.display(), trusted.display());
        let [port] = milena_testkit::free_ports();
        Ok(Secure {
            server: format!(
                "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n\
                 serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\nssl.keyStore.location={store_text}\n\
                 ssl.keyStore.password={PASSWORD}\nssl.trustStore.location={trusted_text}\n"
            ),
            connect: format!("localhost:{port}/kafka"),
            client: format!(
                "zookeeper.set.acl=true\nzookeeper.ssl.client.enable=true\n\
                 zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\nzookeeper.ssl.keystore.location={store_text}\n\
                 zookeeper.ssl.keystore.password={PASSWORD}\nzookeeper.ssl.truststore.location={trusted_text}\n"
            ),
            store,
            trusted,
        })
    }
}

/// Creates a key store and a separate copy of its certificate.
fn certificate(dir: &Path) -> Result<(PathBuf, PathBuf), String> {
    let (store, trusted) = (dir.join("store.p12"), dir.join("trusted.pem"));
    let store_args = [
        "-keystore",
        &store.display().to_string(),
        "-storepass",
        PASSWORD,
        "-alias",
        "a",
    ];
    let generate = [
        "-genkeypair",
        "-keyalg",
        "RSA",
        "-dname",
        "CN=a",
        "-ext",
        "san=dns:localhost",
    ];
    let export = [
        "-exportcert",
        "-rfc",
        "-file",
        &trusted.display().to_string(),
    ];
    for args in [&generate[..], &export] {
        let mut keytool = Command::new("keytool");
        keytool.args(args).args(store_args).stderr(Stdio::null());
        let status = keytool.stdout(Stdio::null()).status();
        if !status.is_ok_and(|status| status.success()) {
            return Err(format!("{keytool:?} fails"));
        }
    }
    Ok((store, trusted))
}

/// Starts a ZooKeeper with additional settings and returns it with its port.
pub fn start<const N: usize>(
    dir: &Path,
    version: &str,
    extra: &str,
    options: &str,
) -> Result<(Server, [u16; N]), String> {
    let ports = milena_testkit::free_ports();
    let data = dir.join("zookeeper");
    fs::create_dir_all(&data).map_err(|error| error.to_string())?;
    write(&data.join("more.cfg"), extra)?;
    let mut command = Command::new(java::root().join("dev/interop/zookeeper"));
    command
        .args([version, "run", &ports[0].to_string()])
        .arg(&data);
    command.env("JAVA_TOOL_OPTIONS", options);
    let server = Server::launch(Vendor::Kafka, command, &data.join("log"))?;
    let end = Instant::now() + TIMEOUT;
    while std::net::TcpStream::connect(("127.0.0.1", ports[0])).is_err() {
        if Instant::now() > end {
            return Err(retriable::timeout(format!(
                "ZooKeeper does not serve:\n{}",
                server.log_tail()
            )));
        }
        std::thread::sleep(PAUSE);
    }
    Ok((server, ports))
}

fn node(dir: &Path, name: &str, keys: &str, options: &str) -> Result<Server, String> {
    let [port] = milena_testkit::free_ports();
    let file = dir.join(format!("{name}.properties"));
    let data = dir.join(name);
    write(
        &file,
        &format!(
            "{keys}listeners=PLAINTEXT://127.0.0.1:{port}\nlog.dirs={}\noffsets.topic.replication.factor=1\n",
            data.display()
        ),
    )?;
    let mut command = command(Vendor::Milena, &file)?;
    command.env("KAFKA_OPTS", options);
    Server::launch(Vendor::Milena, command, &dir.join(format!("{name}.log")))
}

fn wait_for_log(server: &Server, text: &str) -> Result<(), String> {
    let end = Instant::now() + TIMEOUT;
    while !server.log_tail().contains(text) {
        if Instant::now() > end {
            return Err(format!("no node says {text:?}:\n{}", server.log_tail()));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}
