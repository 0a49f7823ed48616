//! Tests OAuth authentication. An issuer on loopback signs valid and invalid tokens, which Kafka's and Milena's tools
//! present to both servers. One node of each also forms a cluster that authenticates with tokens.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use super::java;
use super::logins;
use super::node_dir::NodeDir;
use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Server, Vendor, command, milena, with_options};
use super::tool_host::ToolHost;

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";
/// One client with a valid token, and clients with invalid ones.
const CLIENTS: [&str; 10] = [
    "alice",
    "other-issuer",
    "other-audience",
    "no-audience",
    "expired",
    "unsigned",
    "hs256",
    "unknown-key",
    "stranger",
    "nobody",
];

pub fn run() -> Result<(), String> {
    let issuer = Issuer::start()?;
    let mut tools = ToolHost::start_with(java::KAFKA, &issuer.options())?;
    let mut clients = Clients {
        issuer: &issuer,
        tools: &mut tools,
    };
    let expected = clients.results_on(Vendor::Kafka)?;
    let actual = clients.results_on(Vendor::Milena)?;
    logins::compare("clients", &actual, &expected)?;
    mixed_cluster(&mut clients)
}

/// Runs `dev/interop/python/issuer.py` until it is dropped.
struct Issuer {
    child: Child,
    /// The addresses without and with TLS.
    plain: String,
    secure: String,
    root: tempfile::TempDir,
}

impl Issuer {
    fn start() -> Result<Issuer, String> {
        let root = milena_testkit::temp_dir();
        let script = java::root().join("dev/interop/python/issuer.py");
        let mut python = Command::new("python3");
        python.arg(script);
        python.arg(root.path()).stdout(Stdio::piped());
        let mut child = python.spawn().map_err(|e| format!("{python:?}: {e}"))?;
        let mut line = String::new();
        let stdout = child.stdout.take().ok_or("no pipe from python")?;
        let read = BufReader::new(stdout).read_line(&mut line);
        read.map_err(|e| e.to_string())?;
        let addresses = line.trim().split_once(' ');
        let (plain, secure) = addresses.ok_or("the issuer does not start")?;
        Ok(Issuer {
            child,
            plain: plain.to_owned(),
            secure: secure.to_owned(),
            root,
        })
    }

    fn file(&self, name: &str) -> String {
        self.root.path().join(name).display().to_string()
    }

    /// The URLs that `KAFKA_OPTS` must allow.
    fn options(&self) -> String {
        let Issuer { plain, secure, .. } = self;
        let files = ["client.key", "token"].map(|name| self.file(name));
        format!(
            "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={secure}/keys,{plain}/keys,{plain}/moved,{plain}/token,file://{token} \
             -Dorg.apache.kafka.sasl.oauthbearer.allowed.files={key}",
            token = files[1],
            key = files[0],
        )
    }

    /// Returns a listener's token validation properties, with these login module options.
    fn validator_properties(&self, listener: &str, options: &str) -> String {
        let key = format!("listener.name.{listener}.oauthbearer.sasl");
        format!(
            "{key}.jaas.config={PACKAGE}.OAuthBearerLoginModule required {options};\n\
             {key}.server.callback.handler.class={PACKAGE}.OAuthBearerValidatorCallbackHandler\n"
        )
    }

    /// Returns the properties for all listeners, including the issuer's address.
    fn issuer_properties(address: &str) -> String {
        format!(
            "sasl.oauthbearer.jwks.endpoint.url={address}/keys\nsasl.oauthbearer.expected.issuer=https://issuer.test\n\
             sasl.oauthbearer.expected.audience=kafka,more\n"
        )
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

struct Clients<'a> {
    issuer: &'a Issuer,
    tools: &'a mut ToolHost,
}

impl Clients<'_> {
    /// Returns the login results of all clients against a node of this implementation.
    fn results_on(&mut self, vendor: Vendor) -> Result<String, String> {
        let node_dir = NodeDir::standalone()?;
        let [port, moved] = milena_testkit::free_ports();
        let mut listeners = format!(
            "PLAINTEXT://{},CONTROLLER://{},SASL://127.0.0.1:{port}",
            node_dir.bootstrap(),
            node_dir.controller()
        );
        let mut text = Issuer::issuer_properties(&self.issuer.plain);
        text += &self.issuer.validator_properties("sasl", "");
        if vendor == Vendor::Milena {
            // Apache Kafka follows redirects to any address.
            listeners += &format!(",MOVED://127.0.0.1:{moved}");
            text += &self.issuer.validator_properties("moved", "");
            let plain = &self.issuer.plain;
            text +=
                &format!("listener.name.moved.sasl.oauthbearer.jwks.endpoint.url={plain}/moved\n");
        }
        text += &format!(
            "listeners={listeners}\nsasl.enabled.mechanisms=OAUTHBEARER\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT,MOVED:SASL_PLAINTEXT\n"
        );
        node_dir.add_properties(&text)?;
        node_dir.format(vendor)?;
        let start = with_options(
            command(vendor, &node_dir.properties())?,
            &self.issuer.options(),
        );
        let server = Server::spawn(vendor, start, node_dir.port, &node_dir.log())?;
        let result = self.login_results(&format!("127.0.0.1:{port}"));
        let result = result
            .map_err(|reason| format!("{reason}\n-- {vendor:?} said:\n{}", server.log_tail()))?;
        if vendor == Vendor::Milena {
            let alice = self.file(&self.secret_properties("alice"))?;
            let refused = !self
                .run_milena_tool(&format!("127.0.0.1:{moved}"), &alice)?
                .0;
            if !refused || !server.log_tail().contains("which is not allowed") {
                return Err(format!(
                    "keys came from an address that is not allowed:\n{}",
                    server.log_tail()
                ));
            }
        }
        server.end(End::Clean)?;
        Ok(result)
    }

    fn login_results(&mut self, address: &str) -> Result<String, String> {
        let mut all = String::new();
        let sources = CLIENTS.map(|name| (name, self.secret_properties(name)));
        for (name, lines) in sources.into_iter().chain(self.other_token_sources()?) {
            let file = self.file(&lines)?;
            let java_result = match self.run_java_tool(address, &file)? {
                None => "let in".to_owned(),
                Some(reason) => reason,
            };
            let milena_result = match self.run_milena_tool(address, &file)? {
                (true, _) => "let in",
                (false, _) => "refused",
            };
            let is_valid = !CLIENTS[1..].contains(&name);
            for (tool, result) in [("Java", &*java_result), ("Milena", milena_result)] {
                logins::expect(
                    &format!("{tool}'s tool, {name}"),
                    result == "let in",
                    is_valid,
                )?;
            }
            all += &format!("{name}: Java {java_result}, Milena's tools {milena_result}\n");
        }
        Ok(all)
    }

    fn secret_properties(&self, name: &str) -> String {
        let plain = &self.issuer.plain;
        let secret = match name {
            "nobody" => "wrong".to_owned(),
            _ => format!("{name}-secret"),
        };
        format!(
            "sasl.oauthbearer.token.endpoint.url={plain}/token\n\
             sasl.oauthbearer.client.credentials.client.id={name}\n\
             sasl.oauthbearer.client.credentials.client.secret={secret}\n"
        )
    }

    /// The other token sources that Kafka's clients support.
    fn other_token_sources(&self) -> Result<Vec<(&'static str, String)>, String> {
        let (plain, key) = (&self.issuer.plain, self.issuer.file("client.key"));
        let address = format!("sasl.oauthbearer.token.endpoint.url={plain}/token\n");
        let assertion = format!(
            "sasl.oauthbearer.assertion.private.key.file={key}\nsasl.oauthbearer.assertion.claim.iss=carol\n\
             sasl.oauthbearer.assertion.claim.sub=carol\nsasl.oauthbearer.assertion.claim.aud=tokens\n"
        );
        let options = format!(
            "{address}sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required clientId=bob clientSecret=\"bob-secret\" scope=kafka;\n"
        );
        let class =
            format!("sasl.oauthbearer.jwt.retriever.class={PACKAGE}.JwtBearerJwtRetriever\n");
        let request = [
            "-sS",
            "--fail",
            "-u",
            "dora:dora-secret",
            "-d",
            "grant_type=client_credentials",
        ];
        let response = Command::new("curl")
            .args(request)
            .arg(format!("{plain}/token"))
            .output();
        let response = response.map_err(|e| format!("curl: {e}"))?;
        let response = String::from_utf8_lossy(&response.stdout).into_owned();
        let token = response
            .split('"')
            .nth(3)
            .ok_or("the issuer gives no token")?;
        let file = self.issuer.file("token");
        fs::write(&file, token).map_err(|e| e.to_string())?;
        Ok(vec![
            ("options of JAAS", options),
            (
                "an assertion beside the request",
                format!("{address}{assertion}"),
            ),
            (
                "an assertion for a token",
                format!("{address}{assertion}{class}"),
            ),
            (
                "a token's file",
                format!("sasl.oauthbearer.token.endpoint.url=file://{file}\n"),
            ),
        ])
    }

    /// Writes a tool's login properties to a file.
    fn file(&self, lines: &str) -> Result<String, String> {
        let path = self.issuer.file("client.properties");
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.login.retry.backoff.max.ms=1000\n\
             sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required;\n\
             sasl.login.callback.handler.class={PACKAGE}.OAuthBearerLoginCallbackHandler\n{lines}"
        );
        fs::write(&path, text).map_err(|e| e.to_string())?;
        Ok(path)
    }

    /// Runs a Java tool and returns its error if authentication fails.
    fn run_java_tool(&mut self, address: &str, client: &str) -> Result<Option<String>, String> {
        let args = [
            "--bootstrap-server",
            address,
            "--command-config",
            client,
            "--list",
        ];
        let output = self.tools.run("kafka-topics", &args, "")?;
        if output.status == 0 {
            return Ok(None);
        }
        let lines = output.out.lines().chain(output.err.lines());
        let errors = lines.filter(|line| line.contains("SaslAuthenticationException"));
        let reason = errors
            .filter_map(|line| line.rsplit("Exception: ").next())
            .next_back();
        Ok(Some(reason.unwrap_or("no token").to_owned()))
    }

    /// Runs a Milena tool and returns whether it authenticated, and its output.
    fn run_milena_tool(&self, address: &str, client: &str) -> Result<(bool, String), String> {
        let tool = Command::new(milena()?);
        let mut tool = with_options(tool, &self.issuer.options());
        tool.args(["kafka-topics", "--bootstrap-server", address]);
        tool.args(["--command-config", client, "--list"]);
        let output = tool.output().map_err(|e| format!("{tool:?}: {e}"))?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Ok((output.status.success(), stderr))
    }
}

/// Uses two voters, so that both are required, and a topic that each replicates from the other.
fn mixed_cluster(clients: &mut Clients<'_>) -> Result<(), String> {
    let nodes = [
        (1, Vendor::Milena, Roles::Both),
        (2, Vendor::Kafka, Roles::Both),
    ];
    let issuer = clients.issuer;
    // The keys are fetched over TLS from an issuer with a private certificate.
    let trust = issuer.file("tls.pem");
    let options = format!(
        "clientId=node clientSecret=\"node-secret\" ssl.truststore.type=PEM ssl.truststore.location=\"{trust}\""
    );
    let mut extra = format!(
        "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=OAUTHBEARER\nsasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
         sasl.mechanism.controller.protocol=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={}/token\n{}",
        issuer.plain,
        Issuer::issuer_properties(&issuer.secure)
    );
    for listener in ["plaintext", "controller"] {
        extra += &issuer.validator_properties(listener, &options);
        extra += &format!(
            "listener.name.{listener}.oauthbearer.sasl.login.callback.handler.class={PACKAGE}.OAuthBearerLoginCallbackHandler\n"
        );
    }
    let cluster = Cluster::new(true, &nodes).with(extra);
    let mut cluster = cluster.with_options(&issuer.options());
    for (id, ..) in nodes {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    let client = clients.file(&clients.secret_properties("alice"))?;
    let addresses = format!("{},{}", cluster.broker(1), cluster.broker(2));
    let run_tool = |name: &str, args: &[&str], input: &str| {
        let server = [
            "--bootstrap-server",
            &addresses,
            "--command-config",
            &client,
        ];
        let args = [&server[..], args].concat();
        clients
            .tools
            .ok(name, &args, input)
            .map(|output| output.out)
    };
    logins::check_replication(&cluster, run_tool)?;
    println!(
        "  a Milena and an Apache Kafka node log in to one another by tokens, and copy both ways"
    );
    for (id, ..) in nodes {
        cluster.end(id, End::Killed)?;
    }
    Ok(())
}
