//! Tests the life cycle of delegation tokens with Kafka's and Milena's tools, on both servers. One user creates a token
//! on behalf of another, and a third renews and expires it. The token's holder authenticates as its owner.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use super::java;
use super::logins;
use super::node_dir::NodeDir;
use super::server::{End, Vendor, milena};
use super::tool_host::{ToolHost, ToolOutput};

const MODULES: &str = "org.apache.kafka.common.security";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Selects Kafka's or Milena's tools.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Tools {
    Java,
    Ours,
}

pub fn run() -> Result<(), String> {
    let mut java = ToolHost::start(java::KAFKA)?;
    let expected = results_on(Vendor::Kafka, &mut java)?;
    let actual = results_on(Vendor::Milena, &mut java)?;
    logins::compare("tools", &actual, &expected)
}

fn results_on(vendor: Vendor, java: &mut ToolHost) -> Result<String, String> {
    let node_dir = NodeDir::standalone()?;
    let [port] = milena_testkit::free_ports();
    let (plain, controller) = (node_dir.bootstrap(), node_dir.controller());
    node_dir.add_properties(&format!(
        "listeners=PLAINTEXT://{plain},SASL://127.0.0.1:{port},CONTROLLER://{controller}\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\ndelegation.token.secret.key=sesame\n\
         listener.name.sasl.plain.sasl.jaas.config={MODULES}.plain.PlainLoginModule required \
         user_alice=pw user_bob=pw user_dora=pw;\n\
         listener.name.sasl.scram-sha-512.sasl.jaas.config={MODULES}.scram.ScramLoginModule required;\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:ANONYMOUS;User:alice\n"
    ))?;
    let server = node_dir.format_and_start(vendor)?;
    let create = ["--bootstrap-server", &plain, "--create", "--topic"];
    for topic in ["carols", "others"] {
        java.ok("kafka-topics", &[&create[..], &[topic]].concat(), "")?;
    }
    let add = [
        "--bootstrap-server",
        &plain,
        "--add",
        "--allow-principal",
        "User:carol",
    ];
    let add = [&add[..], &["--operation", "Describe", "--topic", "carols"]].concat();
    java.ok("kafka-acls", &add, "")?;
    let mut lifecycle = Lifecycle {
        address: format!("127.0.0.1:{port}"),
        node_dir: &node_dir,
        java,
        transcript: String::new(),
    };
    for tools in [Tools::Java, Tools::Ours] {
        lifecycle
            .exercise(tools)
            .map_err(|reason| format!("{reason}\n-- {vendor:?} said:\n{}", server.log_tail()))?;
    }
    let transcript = lifecycle.transcript;
    server.end(End::Clean)?;
    Ok(transcript)
}

struct Lifecycle<'a> {
    address: String,
    node_dir: &'a NodeDir,
    java: &'a mut ToolHost,
    transcript: String,
}

impl Lifecycle<'_> {
    fn exercise(&mut self, tools: Tools) -> Result<(), String> {
        let owner = ["--owner-principal", "User:carol"];
        let create = [
            "--create",
            "--max-life-time-period",
            "-1",
            "--renewer-principal",
            "User:bob",
        ];
        let create = [&create[..], &owner].concat();
        let created = self.run_ok(tools, "alice", &create)?;
        let row = created.out.lines().last().unwrap_or_default();
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [id, hmac, token_owner, requester, renewer, ..] = columns[..] else {
            return Err(format!("{tools:?} shows no token: {created:?}"));
        };
        self.transcript += &format!(
            "{tools:?}: a token of {token_owner}, asked for by {requester}, renewed by {renewer}\n"
        );
        let token = format!(
            "{MODULES}.scram.ScramLoginModule required username=\"{id}\" password=\"{hmac}\" tokenauth=true;"
        );
        let token = self.file("token", "SCRAM-SHA-512", &token)?;
        self.until_listed(tools, &token, Some("carols"))?;
        self.transcript += &format!("{tools:?}: its holder sees the owner's topics\n");
        let own_token_args = ["--create", "--max-life-time-period", "-1"];
        self.record(tools, "and makes a token", &token, &own_token_args, false)?;
        self.record(tools, "and shows tokens", &token, &["--describe"], false)?;
        let renew = ["--renew", "--renew-time-period", "-1", "--hmac", hmac];
        let expire = ["--expire", "--expiry-time-period", "-1", "--hmac", hmac];
        let [bob, dora] = ["bob", "dora"].map(|user| self.user(user));
        let (bob, dora) = (bob?, dora?);
        self.record(tools, "dora asks for one of carol's", &dora, &create, false)?;
        self.record(tools, "dora renews it", &dora, &renew, false)?;
        self.record(tools, "bob renews it", &bob, &renew, true)?;
        let visible = self.run(
            tools,
            "kafka-delegation-tokens",
            &bob,
            &[&["--describe"], &owner[..]].concat(),
        )?;
        let visible = visible.out.matches(id).count();
        if visible == 0 {
            return Err(format!("{tools:?}: the renewer does not see the token"));
        }
        self.transcript += &format!("{tools:?}: bob sees {visible}\n");
        self.record(tools, "dora ends it", &dora, &expire, false)?;
        self.record(tools, "bob ends it", &bob, &expire, true)?;
        self.until_listed(tools, &token, None)?;
        self.transcript += &format!("{tools:?}: it no longer authenticates\n");
        Ok(())
    }

    /// Writes a tool's login properties to a file.
    fn file(&self, name: &str, mechanism: &str, line: &str) -> Result<String, String> {
        let path = self.node_dir.root.path().join(format!("{name}.properties"));
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config={line}\n"
        );
        fs::write(&path, text).map_err(|e| e.to_string())?;
        Ok(path.display().to_string())
    }

    fn user(&self, name: &str) -> Result<String, String> {
        let line =
            format!("{MODULES}.plain.PlainLoginModule required username={name} password=pw;");
        self.file(name, "PLAIN", &line)
    }

    fn run(
        &mut self,
        tools: Tools,
        tool: &str,
        client: &str,
        args: &[&str],
    ) -> Result<ToolOutput, String> {
        let server = [
            "--bootstrap-server",
            &self.address,
            "--command-config",
            client,
        ];
        let args = [&server[..], args].concat();
        if tools == Tools::Java {
            return self.java.run(tool, &args, "");
        }
        let output = Command::new(milena()?).arg(tool).args(args).output();
        let output = output.map_err(|e| format!("{tool}: {e}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(ToolOutput {
            status: output.status.code().unwrap_or(-1),
            out: text(&output.stdout),
            err: text(&output.stderr),
        })
    }

    /// Runs a command that must succeed.
    fn run_ok(&mut self, tools: Tools, user: &str, args: &[&str]) -> Result<ToolOutput, String> {
        let client = self.user(user)?;
        let output = self.run(tools, "kafka-delegation-tokens", &client, args)?;
        match output.status {
            0 => Ok(output),
            _ => Err(format!("{tools:?} {args:?}: {output:?}")),
        }
    }

    /// Records whether a command succeeds. Only the Java tools' errors are recorded, because Milena's are worded
    /// differently.
    fn record(
        &mut self,
        tools: Tools,
        description: &str,
        client: &str,
        args: &[&str],
        is_permitted: bool,
    ) -> Result<(), String> {
        let output = self.run(tools, "kafka-delegation-tokens", client, args)?;
        logins::expect(
            &format!("{tools:?}: {description}"),
            output.status == 0,
            is_permitted,
        )?;
        let lines = output.out.lines().chain(output.err.lines());
        let reason = lines
            .filter_map(|line| Some(line.split_once("errors.")?.1))
            .next_back();
        let outcome = match (output.status, tools) {
            (0, _) => "done",
            (_, Tools::Ours) => "refused",
            (_, Tools::Java) => reason.unwrap_or("refused"),
        };
        self.transcript += &format!("{tools:?}: {description}: {outcome}\n");
        Ok(())
    }

    /// Waits until a login sees these topics or, with `None`, until the login fails.
    fn until_listed(
        &mut self,
        tools: Tools,
        client: &str,
        topics: Option<&str>,
    ) -> Result<(), String> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let output = self.run(tools, "kafka-topics", client, &["--list"])?;
            let listed = (output.status == 0).then_some(output.out.trim());
            if listed == topics {
                return Ok(());
            }
            if Instant::now() > end {
                return Err(format!(
                    "{tools:?} lists {listed:?} in place of {topics:?}: {}",
                    output.err
                ));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}
