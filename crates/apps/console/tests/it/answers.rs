//! Pages that would otherwise confirm what has no effect, or give a wrong reason.

use std::time::Duration;

use milena_base::Prng;
use milena_client::{Client, ClientConfig};

use crate::browser::{Browser, link_target};
use crate::node::Node;
use crate::{admin_and_alice, allow_alice, start_sasl_node, start_sasl_node_with};

fn set_password(admin: &Browser, password: &str, mechanism: &str) {
    let fields = [("password", password), ("mechanism", mechanism)];
    admin
        .submit_with_token("/users/bob", &fields)
        .assert_contains("The password of bob was set");
}

#[test]
fn a_new_password_replaces_the_old_one_for_each_mechanism() {
    let node = start_sasl_node();
    let (admin, alice) = admin_and_alice(&node);
    let log_in = |password: &str| {
        let bob = Browser::new(&node.console_url());
        let status = bob
            .post("/login", "", &format!("user=bob&password={password}"))
            .status;
        (status == 303).then_some(bob)
    };
    set_password(&admin, "old", "SCRAM-SHA-256");
    let namesake = [
        ("user", "bob"),
        ("password", "other"),
        ("mechanism", "SCRAM-SHA-256"),
    ];
    assert_eq!(admin.submit_with_token("/users", &namesake).status, 409);
    let bob = log_in("old").unwrap();
    set_password(&admin, "new", "SCRAM-SHA-512");
    assert!(log_in("new").is_some() && log_in("old").is_none());
    for path in ["/", "/topics"] {
        bob.get(path)
            .assert_contains("Your password may have changed.");
    }
    alice
        .get("/groups/secret")
        .assert_contains("your ACLs on this group do not allow this");
}

#[test]
fn an_access_check_uses_the_settings_of_the_authorizer() {
    let node = start_sasl_node_with(&[("allow.everyone.if.no.acl.found", "true")]);
    let (admin, _) = admin_and_alice(&node);
    let check = |user: &str| {
        admin.get(&format!(
            "/rights?who={user}&operation=READ&kind=TOPIC&name=t"
        ))
    };
    check("bob").assert_contains("<b>Allowed</b>: the resource has no ACL");
    allow_alice(&admin, "READ", "t");
    check("bob").assert_contains("<b>Denied</b>");
    check("node").assert_contains("<b>Allowed</b>: User:node is in super.users");
    let removal = link_target(&check("bob").text, "Remove").unwrap();
    admin
        .get(&removal)
        .assert_contains("opens it to every user");
}

#[test]
fn changes_that_can_never_apply_are_refused() {
    let node = start_sasl_node();
    let (admin, _) = admin_and_alice(&node);
    let acl = [
        ("principal", "User:bob"),
        ("permission", "deny"),
        ("operation", "READ"),
        ("kind", "TOPIC"),
        ("name", "t"),
        ("pattern", "literal"),
        ("host", "*"),
    ];
    let quota = [
        ("user", "bob"),
        ("key", "producer_byte_rate"),
        ("value", "1 MiB/s"),
    ];
    let preset = [("preset", "consumer"), ("topic", "t")];
    for (path, valid, wrong, reason) in [
        (
            "/rights",
            &acl[..],
            ("host", "localhost"),
            "is not an IP address",
        ),
        (
            "/rights",
            &acl,
            ("principal", "user:bob"),
            "No client has the principal",
        ),
        (
            "/rights",
            &acl,
            ("name", "orders,salaries"),
            "No topic can be named",
        ),
        (
            "/quotas",
            &quota,
            ("user", "User:bob"),
            "Enter only the name",
        ),
        ("/quotas", &quota, ("value", ""), "Nothing was removed"),
        ("/rights", &acl, ("kind", "CLUSTER"), "only the operations"),
        ("/rights", &acl, ("principal", "User: bob"), "the space"),
        ("/rights", &acl, ("principal", "User:b*"), "no prefix"),
        ("/users/bob", &preset, ("group", "b*"), "not a wildcard"),
    ] {
        admin
            .submit_with_token(path, &[&[wrong], valid].concat())
            .assert_contains(reason);
    }
    admin.get("/rights").assert_contains("There are no ACLs.");
    admin
        .get("/quotas")
        .assert_contains("No client is throttled.");
}

#[test]
fn a_user_has_one_page_and_is_deleted_with_or_without_the_rest() {
    let node = start_sasl_node();
    let (admin, _) = admin_and_alice(&node);
    set_password(&admin, "pw", "SCRAM-SHA-256");
    allow_alice(&admin, "READ", "t");
    admin.submit_with_token(
        "/quotas",
        &[
            ("user", "bob"),
            ("key", "producer_byte_rate"),
            ("value", "1.0 MiB/s"),
        ],
    );
    admin.submit_with_token("/users/bob", &[("preset", "producer"), ("topic", "out")]);
    let page = admin.submit_with_token(
        "/users/bob",
        &[("preset", "consumer"), ("topic", "in"), ("group", "g")],
    );
    assert_eq!(page.row("bob")[3], "1,048,576 1.0 MiB/s");
    let granted = page.rows().into_iter().filter(|row| row[0] == "User:bob");
    let mut granted = Vec::from_iter(granted.map(|row| row[2..4].join(" ")));
    granted.sort();
    assert_eq!(
        granted.join(", "),
        "CREATE TOPIC out, DESCRIBE TOPIC in, DESCRIBE TOPIC out, READ GROUP g, READ TOPIC in, WRITE TOPIC out"
    );
    assert_eq!(
        admin.get("/names/principals?find=BO").text,
        r#"["User:bob"]"#
    );

    admin
        .confirm(&admin.get("/users/bob/deletion?keep=yes"), "bob")
        .assert_contains("0 users with");
    admin
        .delete("users", "bob")
        .assert_contains("with 6 ACLs and 1 quota.");
    admin.get("/rights").assert_contains("1 ACL.");
}

#[test]
fn keys_and_headers_are_produced_as_they_were_entered() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t")]);
    let header = [
        ("header-name", "meta"),
        ("header-value", r#"{"a":1,"b":2}"#),
    ];
    let empty_row = [("header-name", ""), ("header-value", "")];
    browser.submit_with_token(
        "/topics/t/new-record",
        &[&[("key", " k ")], &header[..], &empty_row].concat(),
    );
    let file = browser.get("/topics/t/records.jsonl");
    file.assert_contains(r#""headers":[["meta","{\"a\":1,\"b\":2}"]],"key":" k ""#);
}

#[test]
fn an_idle_client_with_a_large_total_follows_a_busy_one() {
    let node = Node::start(&[]);
    let client = |id: &str| {
        let properties = [
            ("bootstrap.servers".into(), node.address()),
            ("client.id".into(), id.into()),
        ];
        Client::new(ClientConfig::new(&properties.into()).unwrap(), Prng::new(1))
    };
    let url = node.console_url();
    let page = milena_client::run(async {
        let mut idle = client("idle");
        let names = Vec::from_iter((0..1000).map(|index| format!("{index:0200}").into()));
        idle.metadata("describeTopics", Some(&names)).await.unwrap();
        let mut busy = client("busy");
        busy.metadata("listTopics", None).await.unwrap();
        let viewer = std::thread::spawn(move || Browser::new(&url).get("/clients"));
        for _ in (0..1000).take_while(|_| !viewer.is_finished()) {
            busy.metadata("listTopics", None).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        viewer.join().unwrap()
    });
    let rows = page.rows();
    assert_eq!(
        [&rows[1][0], &rows[2][0], &rows[2][10]],
        ["busy", "idle", "0 B/s"]
    );
}
