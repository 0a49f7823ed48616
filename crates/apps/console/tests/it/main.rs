//! The console of a real node over HTTP: logins, ACLs, cross-site requests, and records that contain markup.

mod access;
mod answers;
mod browser;
mod changes;
mod dashboard;
mod dead_letters;
mod emptying;
mod forms;
mod live;
mod memory;
mod node;
mod paging;
mod schemas;
mod search;
mod stuck_groups;
mod tables;
mod values;

use std::collections::BTreeMap;
use std::time::Duration;

use browser::Browser;
use milena_base::Prng;
use milena_client::share::ShareConfig;
use milena_client::{Client, ClientConfig, ShareConsumer};
use node::Node;

const USERS_JAAS_CONFIG: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=node-pw \
                     user_node=node-pw user_alice=\"a\\\"lice\\\\pw\";";

/// A node that requires a login. Only the user `node` has permissions.
fn start_sasl_node() -> Node {
    start_sasl_node_with(&[])
}

fn start_sasl_node_with(extra: &[(&str, &str)]) -> Node {
    let keys = [
        (
            "listeners",
            "CLIENTS://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        ),
        (
            "listener.security.protocol.map",
            "CLIENTS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("inter.broker.listener.name", "CLIENTS"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256,PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        (
            "listener.name.clients.plain.sasl.jaas.config",
            USERS_JAAS_CONFIG,
        ),
        (
            "listener.name.clients.scram-sha-256.sasl.jaas.config",
            "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        ),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:node;User:ANONYMOUS"),
    ];
    Node::start(&[&keys[..], extra].concat())
}

/// Browsers that are logged in at a node from [`start_sasl_node`].
fn admin_and_alice(node: &Node) -> (Browser, Browser) {
    let (admin, alice) = (
        Browser::new(&node.console_url()),
        Browser::new(&node.console_url()),
    );
    admin.submit("/login", &[("user", "node"), ("password", "node-pw")]);
    alice.submit("/login", &[("user", "alice"), ("password", "a\"lice\\pw")]);
    (admin, alice)
}

fn allow_alice(admin: &Browser, operation: &str, topic: &str) {
    let acl = [
        ("principal", "User:alice"),
        ("permission", "allow"),
        ("operation", operation),
        ("kind", "TOPIC"),
        ("name", topic),
        ("pattern", "literal"),
        ("host", "*"),
    ];
    let added = admin.submit_with_token("/rights", &acl);
    added.assert_contains("The ACL was added.");
}

#[test]
fn a_local_browser_needs_no_login_at_a_cluster_without_users() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    let page = browser.get("/");
    assert_eq!(page.status, 200, "{}", page.text);
    page.assert_contains("<h2>Brokers</h2>");
    assert!(
        page.header("content-security-policy")
            .contains("default-src 'none'")
    );

    let created =
        browser.submit_with_token("/new-topic", &[("topic", "orders"), ("partitions", "3")]);
    created.assert_contains("The topic orders was created.");
    assert!(
        browser
            .get("/topics")
            .text
            .contains("href=\"/topics/orders\"")
    );
    let duplicate = browser.submit_with_token("/new-topic", &[("topic", "orders")]);
    assert_eq!(duplicate.status, 400);
    duplicate.assert_contains("already exists");

    let alter = [("key", "retention.ms"), ("value", "86400000")];
    let altered = browser.submit_and_confirm("/topics/orders/configuration", &alter);
    altered.assert_contains("retention.ms was set to 86400000 (1 day).");
    assert!(altered.text.contains("<b>this topic</b>"));
    let reset = browser.submit_with_token(
        "/topics/orders/configuration",
        &[("key", "retention.ms"), ("reset", "yes")],
    );
    assert!(!reset.text.contains("<b>this topic</b>"), "{}", reset.text);
    let expanded = browser.submit_and_confirm("/topics/orders/partitions", &[("partitions", "4")]);
    expanded.assert_contains("now has 4 partitions");

    let unconfirmed = browser.confirm(&browser.get("/topics/orders/deletion"), "order");
    unconfirmed.assert_contains("Nothing was deleted");
    let deleted = browser.delete("topics", "orders");
    deleted.assert_contains("The topic orders was deleted.");
    assert_eq!(browser.get("/topics/orders").status, 404);
    assert_eq!(browser.get("/nowhere").status, 404);
}

#[test]
fn records_are_text_and_never_markup() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "2")]);
    let markup = "<script>alert(1)</script>\"'&amp;";
    for number in 0..60 {
        let value = format!("{markup} {number}");
        let fields = [
            ("key", "k"),
            ("value", &value),
            ("header-name", "from"),
            ("header-value", "<b>test</b>"),
        ];
        let sent = browser.submit_with_token("/topics/t/new-record", &fields);
        assert!(
            sent.text.contains(&format!(
                "The record was written at offset {number} of partition"
            )),
            "{}",
            sent.text
        );
        assert!(!sent.text.contains("<script>alert") && !sent.text.contains("<b>test"));
    }
    let escaped = "&lt;script&gt;alert(1)&lt;/script&gt;&quot;'&amp;amp;";
    let newest = browser.get("/topics/t/records");
    let positions = |page: &str| -> Vec<Option<usize>> {
        [59, 10, 9]
            .map(|number| page.find(&format!("{escaped} {number}<")))
            .into()
    };
    let found = positions(&newest.text);
    assert!(
        found[0].is_some() && found[0] < found[1] && found[2].is_none(),
        "{}",
        newest.text
    );
    // The rest is on the next page.
    let next_page = browser::link_target(&newest.text, "Continue").expect("there are more");
    assert!(positions(&browser.get(&next_page).text)[2].is_some());

    let records_page = |query: &str| browser.get(&format!("/topics/t/records?{query}")).text;
    let oldest = records_page("from=oldest");
    assert!(
        oldest.contains(&format!("{escaped} 0<")) && !oldest.contains(&format!("{escaped} 59<"))
    );
    let searched = records_page("value=ALERT(1)%3C/script%3E%22%27%26amp;+42&header=from:+%3Cb");
    assert!(
        searched.contains("1 record found in 60 scanned")
            && searched.contains(&format!("{escaped} 42<")),
        "{searched}"
    );
    assert!(
        records_page("from=offset&at=58&value=nothing").contains("0 records found in 2 scanned")
    );
    assert!(records_page("from=time&at=1h&key=K").contains("50 records found in 50"));

    let file = browser.get("/topics/t/records.jsonl?value=+59");
    assert!(file.header("content-disposition").contains("t.jsonl"));
    assert!(
        file.text
            .contains(&format!("{:?}:{:?}", "value", format!("{markup} 59"))),
        "{}",
        file.text
    );
    assert_eq!(
        browser.get("/topics/t/records?from=time&at=soon").status,
        400
    );
}

#[test]
fn a_groups_offsets_are_reset_after_a_preview() {
    let node = Node::start(&[("offsets.topic.replication.factor", "1")]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "1")]);
    for _ in 0..5 {
        browser.submit_with_token("/topics/t/new-record", &[("value", "v")]);
    }
    let plan = browser.get("/groups/readers/offsets?topic=t&to=offset&at=2");
    plan.assert_contains("New offset");
    assert!(!browser.get("/groups").text.contains("readers"));

    let offset = [("topic", "t"), ("to", "offset"), ("at", "2")];
    let set = browser.submit_and_confirm("/groups/readers/offsets", &offset);
    let lag = "Lag: 3 records (";
    set.assert_contains(lag);
    let listed = browser.get("/groups?find=READ").text;
    assert!(listed.contains("href=\"/groups/readers\""), "{listed}");

    // The button applies the preview, also if it is pressed twice.
    let plan = browser.get("/groups/readers/offsets?to=shift&at=1");
    for _ in 0..2 {
        let set = browser.submit("/groups/readers/offsets", &plan.hidden_fields());
        set.assert_contains("Lag: 2 records (");
    }

    // A shift is clamped to the end offset.
    let shift =
        browser.submit_and_confirm("/groups/readers/offsets", &[("to", "shift"), ("at", "9")]);
    shift.assert_contains("Lag: 0 records.");
    let invalid = browser.get("/groups/readers/offsets?to=time&at=soon");
    assert_eq!(invalid.status, 400);
    let deleted = browser.delete("groups", "readers");
    deleted.assert_contains("The group readers was deleted.");
}

#[test]
fn a_queue_shows_its_locked_records() {
    let node = Node::start(&[
        ("offsets.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "jobs"), ("partitions", "1")]);
    milena_client::run(acquire_one_record(&node.address(), || {
        browser.submit_with_token("/topics/jobs/new-record", &[("value", "v")]);
    }));
    let queues = browser.get("/queues").text;
    assert!(queues.contains("href=\"/queues/workers\""), "{queues}");
    let queue = browser.get("/queues/workers");
    queue.assert_contains("oldest: ");
    assert_eq!(queue.row("worker")[2], "jobs 0");
    assert_eq!(browser.get("/queues/nobody").status, 404);
}

/// A worker acquires a record and disappears, so the record stays locked.
async fn acquire_one_record(address: &str, produce: impl Fn()) {
    let properties = [
        ("bootstrap.servers", address),
        ("group.id", "workers"),
        ("client.id", "worker"),
    ];
    let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let properties = BTreeMap::from(properties);
    let config = ShareConfig::new(&properties).expect("a good configuration");
    let client = ClientConfig::new(&properties).expect("a good configuration");
    let client = Client::new(client, Prng::new(1));
    let mut worker = ShareConsumer::new(client, config, vec!["jobs".into()]);
    for _ in 0..200 {
        // A new group starts at the end and skips earlier records.
        produce();
        let acquired = worker.poll(Duration::from_millis(200)).await;
        if !acquired.expect("it may").is_empty() {
            return;
        }
    }
    panic!("no record came");
}

#[test]
fn cross_site_requests_are_rejected() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    let token = browser.form_token();
    let body = format!("topic=evil&form-token={token}");
    let send = |headers: &str, body: &str| browser.post("/new-topic", headers, body).status;
    assert_eq!(send("", "topic=evil"), 403, "without the session's token");
    assert_eq!(send("", "topic=evil&form-token=guessed"), 403);
    assert_eq!(send("Origin: http://evil.example\r\n", &body), 403);
    assert_eq!(send("Origin: null\r\n", &body), 403);
    assert_eq!(send("Sec-Fetch-Site: same-site\r\n", &body), 403);
    assert_eq!(
        browser.request("GET", "/", "evil.example", "", "").status,
        421
    );
    assert!(!browser.get("/topics").text.contains("evil"));
    assert_eq!(send("Sec-Fetch-Site: same-origin\r\n", &body), 303);
}

#[test]
fn each_user_is_limited_by_their_acls() {
    let node = start_sasl_node();
    let browser = Browser::new(&node.console_url());
    let redirect = browser.post("/topics", "", "");
    assert_eq!(
        (redirect.status, redirect.header("location")),
        (303, "/login".into())
    );
    assert!(
        browser
            .get("/topics")
            .text
            .contains("Log in as a Kafka user.")
    );
    let log_in = |browser: &Browser, user: &str, password: &str| {
        let page = browser.submit(
            "/login?to=/topics",
            &[("user", user), ("password", password)],
        );
        (page.status, page.text)
    };
    let (status, text) = log_in(&browser, "alice", "wrong");
    assert!(
        status == 403 && text.contains("Invalid user name or password"),
        "{text}"
    );

    assert_eq!(log_in(&browser, "alice", "a\"lice\\pw").0, 200);
    let denied = browser.submit_with_token("/new-topic", &[("topic", "orders")]);
    assert_eq!(denied.status, 403, "{}", denied.text);
    browser
        .get("/")
        .assert_contains("need DESCRIBE on the cluster");

    let other = Browser::new(&node.console_url());
    assert_eq!(log_in(&other, "node", "node-pw").0, 200);
    let created = other.submit_with_token("/new-topic", &[("topic", "orders")]);
    created.assert_contains("The topic orders was created.");
    assert!(created.text.contains("--command-config client.properties"));
    assert!(
        !browser.get("/topics").text.contains("orders"),
        "alice may not see it"
    );
    assert_eq!(browser.get("/topics/orders/records").status, 403);

    let logged_out = other.submit_with_token("/logout", &[]);
    logged_out.assert_contains("Password");
    assert!(other.get("/topics").text.contains("Password"));
    assert!(
        !browser.get("/topics").text.contains("Password"),
        "others stay"
    );
}

#[test]
fn users_get_passwords_acls_and_quotas() {
    let node = start_sasl_node();
    let browser = Browser::new(&node.console_url());
    browser.submit("/login?to=/", &[("user", "node"), ("password", "node-pw")]);

    let password = [
        ("user", "bob"),
        ("password", " a b "),
        ("mechanism", "SCRAM-SHA-256"),
    ];
    let set = browser.submit_with_token("/users", &password);
    set.assert_contains("password of bob was set");
    assert!(!set.text.contains(" a b "));

    let check_path = "/rights?who=bob&operation=READ&kind=TOPIC&name=orders";
    let denied = browser.get(check_path).text;
    assert!(
        denied.contains("<b>Denied</b>: no ACL allows it"),
        "{denied}"
    );
    let acl = [
        ("principal", "User:bob"),
        ("permission", "allow"),
        ("operation", "READ"),
        ("kind", "TOPIC"),
        ("name", "ord"),
        ("pattern", "prefixed"),
        ("host", "*"),
    ];
    let added = browser.submit_with_token("/rights", &acl);
    added.assert_contains("The ACL was added.");
    let allowed = browser.get(check_path).text;
    assert!(
        allowed.contains("<b>Allowed</b>")
            && allowed.contains(
                "User:bob is allowed READ on each topic that begins with ord, from any host."
            ),
        "{allowed}"
    );
    let preview = browser.get(&browser::link_target(&allowed, "Remove").unwrap());
    browser.get(check_path).assert_contains("<b>Allowed</b>");
    browser.confirm(&preview, "");
    assert!(browser.get(check_path).text.contains("<b>Denied</b>"));

    let quota = [
        ("user", "bob"),
        ("key", "producer_byte_rate"),
        ("value", "1048576"),
    ];
    let limited = browser.submit_with_token("/quotas", &quota);
    limited.assert_contains("1,048,576");
    let unlimited =
        browser.submit_with_token("/quotas", &[("user", "bob"), ("key", "producer_byte_rate")]);
    assert!(!unlimited.text.contains("1,048,576"), "{}", unlimited.text);
    assert!(
        browser
            .get("/work")
            .text
            .contains("No reassignment is in progress.")
    );

    let unconfirmed = browser.confirm(&browser.get("/users/bob/deletion"), "");
    assert_eq!(unconfirmed.status, 400, "without a confirmation");
    let deleted = browser.delete("users", "bob");
    deleted.assert_contains("0 users with");
}

#[test]
fn ineffective_user_names_and_patterns_produce_a_warning() {
    let node = start_sasl_node();
    let browser = Browser::new(&node.console_url());
    browser.submit("/login?to=/", &[("user", "node"), ("password", "node-pw")]);
    let user = [
        ("user", "zoë"),
        ("password", "pw"),
        ("mechanism", "SCRAM-SHA-256"),
    ];
    let page = browser.submit_with_token("/users", &user).text;
    assert!(page.contains("SCRAM user names must be ASCII"), "{page}");
    let acl = [
        ("principal", "User:bob"),
        ("permission", "allow"),
        ("operation", "READ"),
        ("kind", "TOPIC"),
        ("name", "ord*"),
        ("pattern", "literal"),
        ("host", "*"),
    ];
    let page = browser.submit_with_token("/rights", &acl).text;
    assert!(page.contains("is not a wildcard"), "{page}");
}

#[test]
fn a_public_listener_requires_a_login() {
    let node = Node::start(&[("console.listener", "0.0.0.0:0")]);
    let url = node.console_url();
    let (address, query) = url.split_once("/login").expect("it has a token");
    let browser = Browser::new(address);
    assert!(
        browser
            .get("/topics")
            .text
            .contains("the token that the server printed")
    );
    assert_eq!(browser.get("/login?token=guessed").status, 403);
    assert!(
        browser
            .get(&format!("/login{query}"))
            .text
            .contains("<h2>Brokers</h2>")
    );
    assert_eq!(browser.get("/topics").status, 200);

    drop(node);
    let sasl_node = start_sasl_node();
    let error = sasl_node
        .try_start_console("0.0.0.0:0")
        .err()
        .expect("it is refused");
    assert!(error.contains("plain text"), "{error}");
}
