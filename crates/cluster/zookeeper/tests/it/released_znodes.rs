//! The exact bytes of the znodes that earlier releases wrote, and what their readers accepted.

use milena_base::{BrokerId, Uuid};
use milena_zookeeper::nodes::{self, Cluster, Replicas, Running};

const CLUSTER_OF_0_2: &str = r#"{"cluster":"c","founder":"264ArAIOSASfhPoEOzGEVA","founderid":1,"state":"left","version":1}"#;
const CLUSTER_OF_0_3: &str = concat!(
    r#"{"cluster":"c","founder":"264ArAIOSASfhPoEOzGEVA","founderid":1,"#,
    r#""onlynode":{"advertised":"a:1","host":"h","id":2,"port":9093},"state":"left","version":1}"#
);

fn text(data: Vec<u8>) -> String {
    String::from_utf8(data).unwrap()
}

#[test]
fn the_cluster_needs_neither_a_version_nor_a_valid_only_node() {
    let rewritten =
        |stored: &str| Cluster::read(stored.as_bytes()).map(|cluster| text(cluster.write()));
    for state in ["founding", "running", "left", "formatted"] {
        for stored in [CLUSTER_OF_0_2, CLUSTER_OF_0_3] {
            let stored = stored.replace("left", state);
            assert_eq!(rewritten(&stored), Some(stored));
        }
    }

    for stored in [
        CLUSTER_OF_0_2.replace("version", "other"),
        CLUSTER_OF_0_3.replace("host", "other"),
        CLUSTER_OF_0_3.replace("9093", "70000"),
    ] {
        assert_eq!(rewritten(&stored).unwrap(), CLUSTER_OF_0_2, "{stored}");
    }
    for required in ["cluster", "founderid", "state", "left"] {
        assert_eq!(
            rewritten(&CLUSTER_OF_0_2.replace(required, "other")),
            None,
            "{required}"
        );
    }
}

#[test]
fn running_nodes_and_ids_are_read_with_any_version() {
    let running = r#"{"host":"h","identity":"264ArAIOSASfhPoEOzGEVA","port":9093,"version":1}"#;
    let used_ids = r#"{"ids":[1,1001],"version":1}"#;
    let cluster_id = r#"{"id":"c","version":"1"}"#;
    for version in ["version", "other", r#"version":[],"other"#] {
        let stored = |released: &str| released.replace("version", version).into_bytes();
        assert_eq!(
            text(Running::read(&stored(running)).unwrap().write()),
            running
        );

        let ids = nodes::read_used_ids(&stored(used_ids)).unwrap();
        assert_eq!(text(nodes::used_ids(&ids)), used_ids);

        let id = nodes::read_cluster_id(&stored(cluster_id)).unwrap();
        assert_eq!(text(nodes::cluster_id(&id)), cluster_id);
    }
}

#[test]
fn kafkas_znodes_keep_their_bytes() {
    assert_eq!(
        text(nodes::controller(BrokerId(2), 5)),
        r#"{"brokerid":2,"milena":true,"timestamp":"5","version":1}"#
    );
    assert_eq!(
        text(nodes::broker(&[], None, 5)),
        concat!(
            r#"{"endpoints":[],"host":null,"jmx_port":-1,"listener_security_protocol_map":{},"port":-1,"#,
            r#""timestamp":"5","version":4}"#
        )
    );
    assert_eq!(
        text(nodes::partition(BrokerId(2), 3, &[BrokerId(2)], 4)),
        r#"{"controller_epoch":4,"isr":[2],"leader":2,"leader_epoch":3,"version":1}"#
    );
    assert_eq!(
        text(nodes::config([("a", "1")].into_iter())),
        r#"{"config":{"a":"1"},"version":1}"#
    );

    let replicas = Replicas::from([("0".into(), vec![2, 1])]);
    let none = Replicas::new();
    assert_eq!(
        text(nodes::topic(Uuid::ZERO, &replicas, &none, &none)),
        concat!(
            r#"{"adding_replicas":{},"partitions":{"0":[2,1]},"removing_replicas":{},"#,
            r#""topic_id":"AAAAAAAAAAAAAAAAAAAAAA","version":3}"#
        )
    );
}

#[test]
fn one_malformed_field_of_a_broker_or_controller_does_not_hide_the_others() {
    let broker = br#"{"host":"h","port":-1,"endpoints":["A://a:1",7,"B://b:2"],
        "listener_security_protocol_map":{"A":"SSL","B":7}}"#;
    let expected = [("SSL", "a:1"), ("B", "b:2")];
    let expected = expected.map(|(protocol, address)| (protocol.to_owned(), address.to_owned()));
    assert_eq!(nodes::endpoints(broker), expected);
    assert_eq!(nodes::address(broker).unwrap(), "a:1");
    assert_eq!(nodes::address(br#"{"host":"h","port":1}"#).unwrap(), "h:1");

    let kinds = |data: &[u8]| {
        (
            nodes::is_own_controller(data),
            nodes::is_kraft_controller(data),
        )
    };
    assert_eq!(
        kinds(br#"{"milena":true,"kraftControllerEpoch":"x"}"#),
        (true, false)
    );
    assert_eq!(
        kinds(br#"{"milena":1,"kraftControllerEpoch":0}"#),
        (false, true)
    );
    assert_eq!(kinds(br#"{"kraftControllerEpoch":-1}"#), (false, false));
}
