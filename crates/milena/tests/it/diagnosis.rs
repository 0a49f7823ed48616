//! Tests the request log and the log of rejected batches.

use std::assert_matches;

use milena_records::Codec;

use crate::node::NodeDir;
use crate::transactional::now_ms;
use crate::wire::{Wire, batch};

const BROKER_LOGGER: i8 = 8;
const TOPIC: i8 = 2;

#[test]
fn requests_and_rejections_are_logged_without_records_or_secrets() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[("max.message.bytes", "100")]);
    let logger = "kafka.request.logger";
    assert_eq!(
        wire.alter_config(BROKER_LOGGER, "1", logger, Some("DEBUG"))
            .0,
        0
    );
    for _ in 0..3 {
        let records = batch(&[&b"private".repeat(100)], now_ms(), Codec::NONE);
        assert_ne!(wire.produce("t", records, 1).error_code, 0);
    }
    wire.alter_config(TOPIC, "t", "retention.ms", Some("918273645"));
    assert_eq!(wire.alter_config(BROKER_LOGGER, "1", logger, None).0, 0);
    assert!(wire.is_served());
    node.stop();

    let log = node_dir.log();
    let lines = |text| log.lines().filter(move |line| line.contains(text));
    assert_eq!(lines("api=Produce").count(), 3, "{log}");
    for part in [
        "User:ANONYMOUS",
        "MESSAGE_TOO_LARGE",
        "total_ms=",
        r#""name":"t""#,
    ] {
        assert!(
            lines("api=Produce").all(|line| line.contains(part)),
            "{log}"
        );
    }
    assert_eq!(lines(r#""name":"retention.ms""#).count(), 1, "{log}");
    assert!(
        !lines("completed request").any(|it| it.contains("private") || it.contains("918273645"))
    );
    assert_eq!(
        lines("api=CreateTopics")
            .chain(lines("api=ApiVersions"))
            .count(),
        0
    );
    let rejections: Vec<&str> = lines("rejected a batch").collect();
    assert_matches!(
        rejections[..],
        [line] if line.contains("partition=t-0 error=MESSAGE_TOO_LARGE"),
        "{log}"
    );
}
