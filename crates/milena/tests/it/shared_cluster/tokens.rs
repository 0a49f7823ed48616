//! OAuth tokens at the console and the schema registry.

use milena_testkit::Process;

use super::*;
use crate::schema_registry::http;

const GROUPS_CLAIM: &str = "sasl.oauthbearer.groups.claim.name";

fn combined_node(teams: u16, registry: u16) -> NodeDir {
    let listeners =
        format!("PLAINTEXT://127.0.0.1:0,TEAMS://127.0.0.1:{teams},CONTROLLER://127.0.0.1:0");
    with_registry(with_oauth(NodeDir::new(), teams), registry).with("listeners", &listeners)
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn basic(user: &str, password: &str) -> String {
    format!(
        "Authorization: Basic {}\r\n",
        BASE64_STANDARD.encode(format!("{user}:{password}"))
    )
}

fn status(registry: u16, header: &str) -> u16 {
    until("the registry listens", || {
        http(registry, "GET /subjects", header, "")
    })
    .0
}

/// Returns the cookie.
fn open_session(console: u16, token: &str) -> Option<String> {
    let response = request(
        console,
        "POST /login",
        "",
        &format!("user=bob&password={token}"),
    );
    let (_, rest) = response.split_once("set-cookie: ")?;
    rest.split(';').next().map(str::to_owned)
}

fn start_standalone(teams: u16, port: u16, mechanism: &str, module: &str) -> Process {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args([
        "schema-registry",
        "--override",
        "security.protocol=SASL_PLAINTEXT",
    ]);
    command.arg(format!("--bootstrap-server=127.0.0.1:{teams}"));
    command.arg(format!("--listener=127.0.0.1:{port}"));
    command.arg(format!("--override=sasl.mechanism={mechanism}"));
    command.arg(format!("--override=sasl.jaas.config={module}"));
    Process::start(&mut command)
}

#[test]
fn the_largest_list_of_groups_works_at_the_console_and_both_kinds_of_registry() {
    let [teams, console, embedded, standalone] = free_ports();
    let node_dir = with_acls(with_console(combined_node(teams, embedded), console))
        .with("super.users", "User:ANONYMOUS;User:registry");
    let node = node_dir.start();
    run(
        &node,
        "kafka-acls --add --allow-principal Group:pay --operation All --topic pay",
    );
    let module = "OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=registry;";
    let _standalone = start_standalone(teams, standalone, "OAUTHBEARER", module);
    let others = Vec::from_iter((1..500).map(|number| format!("{number:0256}")));
    let member = token(
        "bob",
        &Vec::from_iter(others.iter().map(String::as_str).chain(["pay"])),
    );
    for (port, field, id) in [(embedded, "a", 1), (standalone, "b", 2)] {
        assert_eq!(
            status(port, &bearer(&format!("{}AAAA", token("bob", &[])))),
            401
        );
        assert_eq!(status(port, &bearer("wrong")), 401);
        assert_eq!(status(port, &basic("bob", "wrong")), 401);
        assert_eq!(
            register(port, "pay-value", &bearer(&token("bob", &[])), field)["error_code"],
            40301
        );
        assert_eq!(
            register(port, "pay-value", &bearer(&member), field)["id"],
            id
        );
    }
    let cookie = open_session(console, &member).expect("a session");
    assert!(request(console, "GET /", &cookie, "").starts_with("HTTP/1.0 200"));
    node.stop();
    let mut events = read_events(node_dir.property("audit.log.path"));
    events.retain(|it| it["operation"] == "POST" && it["outcome"] == "success");
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| &it["principal"])),
        ["User:bob"; 2]
    );
    assert!(!node_dir.log().contains(&member));
}

#[test]
fn logins_end_with_their_token_and_a_missing_claim_is_logged_once() {
    let [teams, console, registry] = free_ports();
    let node_dir = with_console(combined_node(teams, registry), console)
        .with(GROUPS_CLAIM, "$.realm_access.roles");
    let _node = node_dir.start();
    // On a busy machine, a token can expire before it has been used everywhere.
    let (expiry, headers, cookie) = until("a short-lived token is accepted", || {
        let expiry = now_ms() / 1000 + 3;
        let token = token_until("bob", &["pay"], expiry);
        let headers = [bearer(&token), basic("bob", &token)];
        let is_accepted = headers.iter().all(|it| status(registry, it) == 200);
        is_accepted.then_some((expiry, headers, open_session(console, &token)?))
    });
    until("the token expires", || {
        (now_ms() > expiry * 1000).then_some(())
    });
    assert_eq!(headers.map(|it| status(registry, &it)), [401; 2]);
    let page = request(console, "GET /topics", &cookie, "");
    assert!(page.contains("location: /login?to=%2Ftopics"), "{page}");
    let warning = "no token has had the claim $.realm_access.roles";
    node_dir.wait_for_log(warning);
    assert_eq!(node_dir.log().matches(warning).count(), 1);
}

#[test]
fn an_unsigned_token_does_not_bypass_passwords() {
    let [teams, embedded, standalone] = free_ports();
    let node_dir = combined_node(teams, embedded)
        .with(GROUPS_CLAIM, "")
        .with("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER")
        .with(
            "listener.name.teams.plain.sasl.jaas.config",
            "PlainLoginModule required user_bob=secret;",
        );
    let _node = node_dir.start();
    let module = "PlainLoginModule required username=bob password=secret;";
    let _standalone = start_standalone(teams, standalone, "PLAIN", module);
    for port in [embedded, standalone] {
        assert_eq!(status(port, &basic("bob", "secret")), 200);
        assert_eq!(status(port, &bearer(&token("bob", &[]))), 401);
    }
}
