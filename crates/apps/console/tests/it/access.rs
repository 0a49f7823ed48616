//! Access control: logins, the choice of listener, and client addresses.

use crate::browser::Browser;
use crate::node::Node;
use crate::{admin_and_alice, allow_alice, start_sasl_node_with};

const PROXY_HEADERS: &str = "Origin: https://ui.example.com\r\nSec-Fetch-Site: same-origin\r\n";
const NODE_LOGIN_FORM: &str = "user=node&password=node-pw";

fn can_log_in(node: &Node, form: &str) -> bool {
    Browser::new(&node.console_url())
        .post("/login", "", form)
        .status
        == 303
}

// Sees: console.token
#[test]
fn a_configured_token_is_required_on_loopback_and_never_shown() {
    let node = Node::start(&[("console.token", "from the vault")]);
    let url = node.console_url();
    assert!(!url.contains("vault"), "{url}");
    let browser = Browser::new(&url);
    assert_eq!(
        browser
            .request("GET", "/topics", "localhost", "", "")
            .status,
        303
    );
    assert_eq!(browser.get("/login?token=guessed").status, 403);
    assert_eq!(
        browser.post("/login", "", "token=from+the+vault").status,
        303
    );
    assert_eq!(
        browser
            .request("GET", "/topics", "localhost", "", "")
            .status,
        200
    );
    let public_console = node.try_start_console("0.0.0.0:0").expect("it starts");
    assert!(
        !public_console.url.contains("vault"),
        "{}",
        public_console.url
    );
}

// Sees: console.hosts
#[test]
fn a_proxy_may_pass_on_or_rewrite_the_host() {
    let node = start_sasl_node_with(&[("console.hosts", "ui.example.com")]);
    let browser = Browser::new(&node.console_url());
    let log_in = |host, headers| browser.request("POST", "/login", host, headers, NODE_LOGIN_FORM);
    for host in ["ui.example.com", "127.0.0.1:9080"] {
        let response = log_in(host, PROXY_HEADERS);
        assert_eq!(response.status, 303, "{host}");
        assert!(response.header("set-cookie").contains("; Secure"));
    }
    assert_eq!(log_in("other.example.com", PROXY_HEADERS).status, 421);
    let cross_origin_headers =
        "Origin: https://other.example.com\r\nX-Forwarded-Host: other.example.com\r\n";
    assert_eq!(log_in("ui.example.com", cross_origin_headers).status, 403);
}

#[test]
fn a_published_console_without_users_requires_a_token() {
    let node = Node::start(&[("console.hosts", "ui.example.com")]);
    assert!(node.console_url().contains("/login?token="));
}

#[test]
fn a_trusted_proxy_may_terminate_tls() {
    let node = start_sasl_node_with(&[("console.proxies", "192.0.2.0/24")]);
    assert!(node.try_start_console("0.0.0.0:0").is_ok());
}

// Sees: console.proxies
#[test]
fn host_acls_apply_to_the_address_of_each_request() {
    for (proxies, denied_status) in [("127.0.0.1", 403), ("192.0.2.200", 200)] {
        let node = start_sasl_node_with(&[("console.proxies", proxies)]);
        let admin = Browser::new(&node.console_url());
        admin.post("/login", "", NODE_LOGIN_FORM);
        admin.submit_with_token("/new-topic", &[("topic", "orders")]);
        // The denial comes first, so that it applies once the permission does.
        for (permission, host) in [("deny", "192.0.2.1"), ("allow", "*")] {
            let acl = [
                ("principal", "User:alice"),
                ("permission", permission),
                ("operation", "ALL"),
                ("kind", "TOPIC"),
                ("name", "orders"),
                ("pattern", "literal"),
                ("host", host),
            ];
            let added = admin.submit_with_token("/rights", &acl);
            added.assert_contains("The ACL was added.");
        }
        let alice = Browser::new(&node.console_url());
        alice.submit("/login", &[("user", "alice"), ("password", "a\"lice\\pw")]);
        let status_from = |address: &str| {
            let header = format!("X-Forwarded-For: {address}\r\n");
            let page = alice.request("GET", "/topics/orders/records", "localhost", &header, "");
            page.status
        };
        assert_eq!(status_from("192.0.2.2"), 200);
        assert_eq!(status_from("192.0.2.1"), denied_status);
        assert_eq!(status_from("192.0.2.2, 192.0.2.1"), denied_status);
    }
}

// Sees: console.login.listener
#[test]
fn users_log_in_at_the_client_listener_unless_another_is_chosen() {
    let keys = [
        (
            "listeners",
            "OUTSIDE://127.0.0.1:0,CLIENTS://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        ),
        (
            "listener.security.protocol.map",
            "OUTSIDE:SASL_PLAINTEXT,CLIENTS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        (
            "listener.name.outside.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required user_bob=pw;",
        ),
        ("console.login.listener", "clients"),
    ];
    let login_results = |keys: &[(&str, &str)]| {
        let node = start_sasl_node_with(keys);
        ["user=bob&password=pw", NODE_LOGIN_FORM].map(|form| can_log_in(&node, form))
    };
    assert_eq!(login_results(&keys[..3]), [true, false]);
    assert_eq!(login_results(&keys), [false, true]);
}

// Sees: console.cluster.name
#[test]
fn the_frame_names_the_cluster_and_only_the_pages_that_a_user_may_open() {
    let node = start_sasl_node_with(&[("console.cluster.name", "Shop EU")]);
    Browser::new(&node.console_url())
        .get("/login")
        .assert_contains(">Shop EU<");
    let (admin, alice) = admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "t")]);
    allow_alice(&admin, "READ", "t");
    for path in [
        "/",
        "/topics",
        "/topics/t",
        "/groups",
        "/queues",
        "/brokers",
    ] {
        let page = alice.get(path);
        page.assert_contains(">Shop EU<");
        for text in [
            "href=\"/users\"",
            "href=\"/quotas\"",
            "class=\"advice\"",
            "role=\"alert\"",
            "uthorized",
        ] {
            assert!(!page.text.contains(text), "{text} is in {}", page.text);
        }
    }
    alice
        .get("/topics/t")
        .assert_contains("data-denied=\"write alter delete describe-configs alter-configs\"");
    let page = admin.get("/topics/t").text;
    assert!(
        page.contains("href=\"/users\"") && !page.contains("data-denied"),
        "{page}"
    );
}
