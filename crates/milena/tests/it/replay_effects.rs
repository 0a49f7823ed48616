//! `milena replay` and the console say what the copies of dead letters will do.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use milena_base::{Prng, Uuid};
use milena_client::originals::{Originals, Outcome};
use milena_client::producer::{Partitioner, Record};
use milena_client::{Client, ClientConfig};
use milena_node_dirs::format::InitialControllers;
use milena_testkit::free_ports;

use crate::cluster::{node_dir, static_voters};
use crate::console::request;
use crate::node::NodeDir;
use crate::replay::{EXECUTE, allow_only, check, produce, start, start_in};
use crate::tools::tool;
use crate::transactional::{Producer, TV2, committed, eventually, last_stable, now_ms};

const HOUR_MS: i64 = 3_600_000;
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");

/// A dead letter of Kafka Connect, whose value is the original's offset.
fn letter(origin: &str, partition: i32, offset: i64) -> Record {
    let headers = [
        ("topic", origin.to_owned()),
        ("partition", partition.to_string()),
        ("offset", offset.to_string()),
        ("exception.class.name", "Timeout".into()),
        ("exception.message", format!("row\n{offset}")),
    ];
    let headers = headers.map(|(name, value)| {
        (
            format!("__connect.errors.{name}").into(),
            Some(value.into()),
        )
    });
    Record {
        topic: "dead".into(),
        key: Some("key".into()),
        value: Some(offset.to_string().into()),
        headers: headers.into(),
        ..Record::default()
    }
}

fn with_console() -> (NodeDir, impl Fn(&str) -> String) {
    let [port] = free_ports();
    let node_dir = NodeDir::new().with("console.listener", &format!("127.0.0.1:{port}"));
    (node_dir, move |path: &str| {
        request(port, &format!("GET /topics/{path}"), "", "")
    })
}

#[test]
fn an_aborted_original_is_never_sent_and_an_unchecked_one_only_by_a_flag() {
    let (node_dir, page) = with_console();
    let (node, mut wire) = start_in(node_dir);
    let mut shop = Producer::start(&node, "shop", TV2, 900_000);
    for (end, commits) in [(2, true), (4, false), (6, true)] {
        shop.send_ok("orders", "original");
        assert_eq!(shop.end(commits), 0);
        eventually("the marker", || {
            (last_stable(&mut wire, "orders") == end).then_some(())
        });
    }
    produce(
        &node,
        [4, 2, 0, 2, 99].map(|offset| letter("orders", 0, offset)),
    );
    let is_marked = |offset| {
        page(&format!("dead/records/0/{offset}")).contains("The original record was aborted")
    };
    assert_eq!([0, 1].map(is_marked), [false, true]);
    assert_eq!(
        ["dead/records", "orders/records"].map(|path| page(path).contains("milena replay")),
        [true, false]
    );

    check(
        &node,
        "--origin orders --execute --skip-unusable",
        1,
        "For 1 dead letter, the original is deleted",
    );
    check(
        &node,
        EXECUTE,
        1,
        "was aborted cannot be sent: partition 0, offsets 1, 3 ",
    );
    check(&node, &format!("{EXECUTE} --skip-unusable"), 0, "Sent 3 ");
    assert_eq!(committed(&mut wire, "orders")[2..], ["4", "0", "99"]);

    allow_only(&node, "orders", &["Write"]);
    let unreadable = format!("{EXECUTE} --to payments --skip-unusable");
    check(
        &node,
        &unreadable,
        1,
        "For 3 dead letters, the original cannot be read",
    );
    check(
        &node,
        &format!("{unreadable} --send-unchecked"),
        0,
        "Sent 4 ",
    );
    assert_eq!(wire.log_end("payments"), 4);
}

#[test]
fn an_original_behind_an_open_transaction_waits_for_its_end() {
    let (node, mut wire) = start();
    let [mut other, mut shop] =
        ["other", "shop"].map(|id| Producer::start(&node, id, TV2, 900_000));
    other.send_ok("orders", "open");
    shop.send_ok("orders", "aborted");
    assert_eq!(shop.end(false), 0);
    produce(&node, [letter("orders", 0, 1)]);
    check(&node, EXECUTE, 1, "follows an open transaction in orders");

    assert_eq!(other.end(true), 0);
    eventually("the markers", || {
        (last_stable(&mut wire, "orders") == 4).then_some(())
    });
    check(&node, EXECUTE, 1, "whose original was aborted");
}

#[test]
fn a_record_with_two_dead_letters_is_sent_once() {
    let (node, mut wire) = start();
    produce(&node, [0, 1, 0].map(|offset| letter("orders", 0, offset)));
    check(
        &node,
        EXECUTE,
        1,
        "as an earlier one cannot be sent: partition 0, offsets 2 ",
    );
    assert_eq!(wire.log_end("orders"), 0);
    check(&node, &format!("{EXECUTE} --skip-unusable"), 0, "Sent 2 ");
    assert_eq!(committed(&mut wire, "orders"), ["0", "1"]);
}

#[test]
fn the_records_of_a_recreated_origin_are_not_taken_for_originals() {
    let (node, mut wire) = start();
    let old_letter = |origin, offset| Record {
        timestamp: Some(now_ms() - HOUR_MS),
        ..letter(origin, 0, offset)
    };
    produce(
        &node,
        [
            old_letter("orders", 0),
            old_letter("orders", 2),
            old_letter("payments", 0),
        ],
    );
    let mut shop = Producer::start(&node, "shop", TV2, 900_000);
    for (end, commits) in [(2, true), (4, false)] {
        shop.send_ok("orders", "other");
        assert_eq!(shop.end(commits), 0);
        eventually("the marker", || {
            (last_stable(&mut wire, "orders") == end).then_some(())
        });
    }
    check(
        &node,
        "--origin orders --execute",
        1,
        "created again or is not the origin. For 2 dead letters",
    );
    check(&node, EXECUTE, 0, "Sent 2 ");

    // A later timestamp alone is no evidence.
    let original = Record {
        topic: "payments".into(),
        value: Some("0".into()),
        ..Record::default()
    };
    produce(&node, [original]);
    check(&node, "--origin payments --execute", 0, "Sent 1 ");
}

#[test]
fn dead_letters_whose_position_may_have_expired_need_a_flag() {
    let (node, mut wire) = start_in(NodeDir::new().with("offsets.retention.minutes", "60"));
    let aged = |minutes: i64| Record {
        timestamp: Some(now_ms() - minutes * 60_000),
        ..letter("orders", 0, minutes)
    };
    produce(&node, [aged(90), aged(30)]);
    check(&node, EXECUTE, 1, "may already have sent 1 dead letter.");
    assert_eq!(wire.log_end("orders"), 0);
    check(&node, &format!("{EXECUTE} --send-old"), 0, "Sent 2 ");
    produce(&node, [aged(90)]);
    check(&node, EXECUTE, 0, "Sent 1 ");
}

#[test]
fn a_compacted_target_and_its_skipped_deletions_are_named() {
    let (node_dir, page) = with_console();
    let (node, mut wire) = start_in(node_dir);
    wire.create_topic("users", 1, &[COMPACT]);
    let tombstone = Record {
        value: None,
        ..letter("users", 0, 1)
    };
    produce(&node, [letter("users", 0, 0), tombstone.clone()]);
    assert!(page("dead/records/0/0").contains("users is compacted"));
    assert!(!check(&node, "--to orders", 0, "To send 1 ").contains("is compacted"));
    check(&node, "", 0, "users is compacted");
    check(
        &node,
        "--origin users --execute",
        1,
        "deletion of these keys: 'key'. --send-tombstones",
    );
    let with_tombstones = "--origin users --execute --send-tombstones --send-without-original";
    check(&node, with_tombstones, 1, "add --overwrite-keys");
    assert_eq!(wire.log_end("users"), 0);
    let with_tombstones = &format!("{with_tombstones} --overwrite-keys");
    check(&node, with_tombstones, 0, "Sent 2 ");

    let mut from_spring = tombstone;
    for (name, _) in &mut from_spring.headers {
        *name = name
            .replace("__connect.errors.", "kafka_dlt-original-")
            .into();
    }
    produce(&node, [from_spring]);
    check(&node, with_tombstones, 1, "without a value cannot be sent");
}

#[test]
fn a_rejection_is_foreseen_or_its_repetitions_are_counted() {
    let (node, mut wire) = start();
    wire.create_topic("small", 2, &[COMPACT, ("max.message.bytes", "1000")]);
    let sized = |partition, bytes| Record {
        value: Some(vec![0; bytes].into()),
        ..letter("small", partition, 0)
    };
    let keyless = Record {
        key: None,
        ..sized(1, 1)
    };
    produce(&node, [sized(1, 900), sized(0, 700), keyless]);
    let execute =
        "--origin small --execute --overwrite-keys --send-without-original --send-unchecked";
    check(
        &node,
        execute,
        1,
        "size limit cannot be sent: partition 0, offsets 0 ",
    );
    check(
        &node,
        execute,
        1,
        "requires cannot be sent: partition 0, offsets 2 ",
    );
    assert_eq!(wire.log_end("small"), 0);

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "compression.type=zstd").unwrap();
    check(
        &node,
        &format!("--command-config {}", file.path().display()),
        0,
        "small 2 0 1",
    );

    allow_only(&node, "small", &["Write"]);
    check(&node, "", 0, "requires DESCRIBE_CONFIGS");
    check(&node, execute, 1, "the next run repeats 3 dead letters");
}

#[test]
fn a_flag_names_the_origin_of_dead_letters_without_headers() {
    let (node, mut wire) = start();
    produce(
        &node,
        [Record {
            headers: Vec::new(),
            ..letter("", 0, 1)
        }],
    );
    assert!(!check(&node, "", 0, "context.headers.enable=true").contains("may not be"));
    produce(&node, [letter("orders", 0, 2)]);
    check(
        &node,
        "",
        0,
        "may not be a dead-letter topic, because only 1 of 2",
    );
    check(
        &node,
        "--default-origin payments --origin payments --execute --send-without-original",
        0,
        "Sent 1 ",
    );
    assert_eq!(committed(&mut wire, "payments"), ["1"]);
}

#[test]
fn the_key_can_choose_the_partition() {
    let (node, mut wire) = start();
    produce(
        &node,
        [0, 1].map(|partition| letter("orders", partition, 0)),
    );
    check(
        &node,
        "",
        0,
        "for 1 dead letter, Java's producer now writes the key to another partition",
    );
    check(
        &node,
        &format!("{EXECUTE} --partition-by-key"),
        0,
        "Sent 2 ",
    );
    assert_eq!(
        wire.list_offset("orders", Partitioner::for_key(b"key", 2), -1)
            .2,
        2
    );
}

#[test]
fn old_dead_letters_are_summarized_and_can_keep_their_timestamps() {
    let (node, mut wire) = start();
    wire.create_topic("brief", 1, &[("retention.ms", "14400000")]);
    wire.create_topic(
        "strict",
        1,
        &[("message.timestamp.before.max.ms", "14400000")],
    );
    let times = [5, 3].map(|hours| now_ms() - hours * HOUR_MS);
    produce(
        &node,
        times.map(|time| Record {
            timestamp: Some(time),
            key: Some(time.to_string().into()),
            ..letter("orders", 0, 8)
        }),
    );
    check(
        &node,
        "",
        0,
        r"Age: 3 h to 5 h Error of 2: Timeout, for example: row\n8 ",
    );
    check(&node, "", 0, "add --keep-timestamps");
    check(
        &node,
        "--keep-timestamps --to brief",
        0,
        "for 1 dead letter, the timestamp is beyond retention.ms",
    );
    check(
        &node,
        "--keep-timestamps --to strict",
        0,
        "1 dead letter with a timestamp that the target rejects",
    );
    check(&node, &format!("{EXECUTE} --keep-timestamps"), 0, "Sent 2 ");
    assert_eq!(wire.list_offset("orders", 0, 0).1, times[0]);
}

/// Delays the requests, so that those which a client sends without waiting count as one round trip.
fn forward(mut client: TcpStream, port: u16, round_trips: &AtomicUsize) -> io::Result<()> {
    let mut node = TcpStream::connect(("127.0.0.1", port))?;
    let mut from_node = node.try_clone()?;
    let mut to_client = client.try_clone()?;
    thread::spawn(move || io::copy(&mut from_node, &mut to_client));

    let mut buffer = vec![0; 4 << 20];
    while client.peek(&mut [0])? > 0 {
        thread::sleep(Duration::from_millis(10));
        let length = client.read(&mut buffer)?;
        round_trips.fetch_add(1, Ordering::Relaxed);
        node.write_all(&buffer[..length])?;
    }
    node.shutdown(Shutdown::Both)
}

/// A node that advertises a proxy, and the number of round trips through that.
fn behind_proxy() -> (NodeDir, Arc<AtomicUsize>) {
    let [port] = free_ports();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0");
    let advertised = format!("PLAINTEXT://{}", proxy.local_addr().unwrap());
    let round_trips = Arc::new(AtomicUsize::new(0));
    let counter = round_trips.clone();
    thread::spawn(move || {
        for client in proxy.incoming().map_while(Result::ok) {
            let counter = counter.clone();
            thread::spawn(move || forward(client, port, &counter));
        }
    });
    let node_dir = NodeDir::new()
        .with("listeners", &listeners)
        .with("advertised.listeners", &advertised);
    (node_dir, round_trips)
}

#[test]
fn scattered_originals_do_not_cost_a_round_trip_each() {
    let (node_dir, round_trips) = behind_proxy();
    let (node, mut wire) = start_in(node_dir);
    wire.create_topic("wide", 20, &[]);
    let original = |index| Record {
        topic: "wide".into(),
        partition: Some(index % 20),
        value: Some(vec![0; 9000].into()),
        ..Record::default()
    };
    produce(&node, (0..1200).map(original));
    produce(
        &node,
        (0..200).map(|index| letter("wide", index % 20, i64::from(index / 20 * 6))),
    );
    // The first preview also waits for the creation of the offsets topic.
    check(&node, "", 0, "To send 200 ");

    round_trips.store(0, Ordering::Relaxed);
    assert!(!check(&node, "", 0, "To send 200 ").contains("Refused"));
    let round_trips = round_trips.load(Ordering::Relaxed);
    assert!(round_trips < 100, "{round_trips}");
}

#[test]
fn an_original_is_checked_at_the_successor_of_a_frozen_leader() {
    let ports = free_ports::<1>();
    let node_dirs = [(1, "broker,controller"), (2, "broker")].map(|(id, roles)| {
        let node_dir =
            node_dir(id, roles, &ports).with("controller.quorum.voters", &static_voters(&ports));
        node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        node_dir
    });
    let [follower, leader] = node_dirs.each_ref().map(NodeDir::start);
    let create = [
        "--create",
        "--topic",
        "orders",
        "--replica-assignment",
        "2:1",
    ];
    assert_eq!(tool(&follower, "kafka-topics", &create).0, 0);
    let original = Record {
        topic: "orders".into(),
        ..Record::default()
    };
    produce(&follower, [original]);

    let properties = [("bootstrap.servers".into(), follower.address.clone())].into();
    let outcome = milena_client::run(async {
        let client = &mut Client::new(ClientConfig::new(&properties).unwrap(), Prng::new(1));
        let mut originals = Originals::new(client, "orders".into()).await;
        leader.pause();
        originals.outcome(client, 0, 0).await
    });
    leader.resume();
    assert_eq!(outcome, Outcome::Committed);
}
