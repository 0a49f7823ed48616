//! A forwarded address belongs to one connection and one user.

use std::net::IpAddr;

use milena_auth::{ForwardedClient, Principal, Session};

use crate::host::Host;

const ALICE: &str = "PlainLoginModule required username=alice password=\"alice pw\";";

fn client(user: &str, host: u8) -> ForwardedClient {
    ForwardedClient {
        address: IpAddr::from([192, 0, 2, host]),
        user: user.into(),
    }
}

#[test]
fn only_the_signed_user_logs_in() {
    for (user, logs_in) in [("alice", true), ("bob", false)] {
        let mut host = Host::new();
        assert!(host.session.forward(client(user, 1)));
        assert_eq!(host.log_in("PLAIN", ALICE).is_ok(), logs_in, "{user}");
    }
    let anonymous = Session::without_login(Principal::ANONYMOUS);
    assert!(!anonymous.forward(client("alice", 1)));
    assert!(anonymous.forward(client("ANONYMOUS", 1)));
}

#[test]
fn the_address_is_set_once_and_before_the_login() {
    let mut host = Host::new();
    assert!(host.session.forward(client("alice", 1)));
    assert!(!host.session.forward(client("alice", 2)));
    let first = client("alice", 1).address;
    assert_eq!(host.session.forwarded_address(), Some(first));

    host.connect();
    host.log_in("PLAIN", ALICE).unwrap();
    assert!(!host.session.forward(client("alice", 1)));
    assert_eq!(host.session.forwarded_address(), None);
}
