use std::fmt::Write;
use std::net::Ipv4Addr;
use std::time::Duration;

use milena_base::Timestamp;
use milena_metrics::{Label, Text};
use milena_records::compress;

use super::*;
use crate::otlp::{Export, Resource};

const BYTES_MAX: usize = 1 << 20;

fn client(connection: u64) -> Client<'static> {
    Client {
        id: Some("billing"),
        software_name: "apache-kafka-java",
        software_version: "4.4.0",
        address: Ipv4Addr::LOCALHOST.into(),
        port: 40_000,
        connection,
    }
}

fn at(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

fn subscribe(metrics: &ClientMetrics, all: &[(&str, &str, &str, &str)]) -> Vec<String> {
    let all = all.iter().map(|(name, interval, metrics, matches)| {
        let values = [
            ("interval.ms", interval),
            ("metrics", metrics),
            ("match", matches),
        ];
        let values = values.into_iter().filter(|(_, value)| !value.is_empty());
        let values = values.map(|(key, value)| (key.to_owned(), (*value).to_owned()));
        (*name, values.collect())
    });
    metrics.subscribe(all)
}

/// A node that asks every client for everything once a second.
fn subscribed_to_all() -> ClientMetrics {
    let metrics = ClientMetrics::new(BYTES_MAX, Prng::new(1));
    assert!(subscribe(&metrics, &[("all", "1000", "*", "")]).is_empty());
    metrics
}

/// A push with one metric per number, with that number as its value.
fn payload(numbers: std::ops::Range<i32>) -> Vec<u8> {
    let resource = Resource::new([("group_id", "bill\"s"), ("client_id", "forged")]);
    let mut export = Export::new(&resource, Timestamp(0), Timestamp(1));
    for number in numbers {
        let name = format!("org.apache.kafka.consumer.metric.{number}");
        let family = Family {
            name: &name,
            kind: Kind::Gauge,
            help: "",
            bean: None,
        };
        export.family(&family);
        let labels = [
            ("__name__", Label::Text("kafka_server_up")),
            ("client_id", "x\ny".into()),
        ];
        export.series(&labels, number.into());
    }
    let (mut requests, _) = export.end();
    requests.pop().unwrap_or_default()
}

fn push<'a>(subscription: &ClientSubscription, metrics: &'a [u8]) -> Push<'a> {
    Push {
        instance: subscription.instance,
        subscription: subscription.subscription,
        is_last: false,
        compression: 0,
        metrics,
    }
}

fn page(metrics: &ClientMetrics, now: Instant) -> String {
    let mut page = Vec::new();
    let mut text = Text::new(&mut page);
    metrics.collect(now, &mut text);
    text.end().unwrap();
    String::from_utf8(page).unwrap()
}

fn value(page: &str, name: &str) -> Option<f64> {
    let line = page.lines().find(|line| {
        let rest = line.strip_prefix(name);
        rest.is_some_and(|rest| rest.starts_with([' ', '{']))
    })?;
    line.rsplit(' ').next()?.parse().ok()
}

/// Facts of Apache Kafka's `ClientMetricsManager`.
// Sees: client-metrics:interval.ms, client-metrics:metrics
#[test]
fn a_client_pushes_once_an_interval_and_nothing_after_its_last_push() {
    let metrics = subscribed_to_all();
    let client = client(1);
    let subscription = metrics.subscription(Uuid::ZERO, &client, at(0)).unwrap();
    assert_eq!(
        (subscription.interval_ms, &subscription.metrics[..]),
        (1000, &["*".to_owned()][..])
    );
    let id = subscription.instance;
    let early = Err(ErrorCode::ThrottlingQuotaExceeded);
    assert_eq!(metrics.subscription(id, &client, at(999)).map(drop), early);

    let send = |push: &Push<'_>, ms| metrics.push(push, &client, at(ms)).map(drop);
    let push = push(&subscription, &[]);
    assert_eq!(send(&push, 500), Ok(()), "the first one may come early");
    assert_eq!(send(&push, 1499), early);
    assert_eq!(send(&push, 1500), Ok(()));

    let unknown = Push {
        subscription: push.subscription ^ 1,
        ..push
    };
    assert_eq!(send(&unknown, 2500), Err(ErrorCode::UnknownSubscriptionId));
    assert_eq!(
        metrics.subscription(id, &client, at(2501)),
        Ok(subscription),
        "it may ask at once"
    );
    let unsupported = Push {
        compression: 5,
        ..push
    };
    assert_eq!(
        send(&unsupported, 3600),
        Err(ErrorCode::UnsupportedCompressionType)
    );
    let long = vec![0; BYTES_MAX + 1];
    let long = Push {
        metrics: &long,
        ..push
    };
    assert_eq!(send(&long, 4600), Err(ErrorCode::TelemetryTooLarge));
    let damaged = Push {
        metrics: b"metrics",
        ..push
    };
    assert_eq!(send(&damaged, 5600), Err(ErrorCode::InvalidRecord));
    let anonymous = Push {
        instance: Uuid::ZERO,
        ..push
    };
    assert_eq!(send(&anonymous, 6600), Err(ErrorCode::InvalidRequest));
    let reserved = metrics.subscription(Uuid::ONE, &client, at(6600));
    assert_eq!(reserved.err(), Some(ErrorCode::InvalidRequest));

    let last = Push {
        is_last: true,
        ..push
    };
    assert_eq!(send(&last, 5601), Ok(()), "the last one may come early");
    assert_eq!(send(&push, 8000), Err(ErrorCode::InvalidRequest));
    assert_eq!(send(&push, 9000), Err(ErrorCode::InvalidRequest));
    metrics.on_disconnect(1);
    assert_eq!(
        send(&push, 9001),
        Ok(()),
        "a connection later it is a new client"
    );
}

// Sees: client-metrics:match
#[test]
fn subscriptions_match_clients_and_changes_apply_immediately() {
    let metrics = ClientMetrics::new(BYTES_MAX, Prng::new(1));
    let subscribe_as = |id, ms| metrics.subscription(id, &client(1), at(ms)).unwrap();
    let before = subscribe_as(Uuid::ZERO, 0);
    assert_eq!((before.interval_ms, before.metrics.len()), (300_000, 0));
    let java = "client_software_name=apache.*,client_source_port=4[0-9]+";
    let unreadable = subscribe(
        &metrics,
        &[
            ("java", "5000", "a.,b.", java),
            ("part", "100", "c.", "client_id=bill"),
            ("local", "7000", "d.", "client_source_address=127\\..*"),
            ("ahead", "100", "e.", "client_id=(?=billing).*"),
        ],
    );
    assert_eq!(unreadable, ["ahead"]);
    let after = subscribe_as(before.instance, 1);
    assert_eq!(
        (after.interval_ms, after.metrics.join("")),
        (5000, "d.b.a.".into())
    );
    assert_ne!(after.subscription, before.subscription);
}

#[test]
fn a_rejected_last_push_can_be_repeated() {
    let metrics = subscribed_to_all();
    let client = client(1);
    let subscription = metrics.subscription(Uuid::ZERO, &client, at(0)).unwrap();
    let send = |compression| {
        let last = Push {
            is_last: true,
            compression,
            ..push(&subscription, &[])
        };
        metrics.push(&last, &client, at(1)).map(drop)
    };
    assert_eq!(send(9), Err(ErrorCode::UnsupportedCompressionType));
    assert_eq!(send(0), Ok(()));
    assert_eq!(send(0), Err(ErrorCode::InvalidRequest));
}

#[test]
fn a_pattern_can_contain_equals_signs() {
    let metrics = subscribed_to_all();
    let subscriptions = [
        ("inner", "100", "a.", "client_id=app=.*"),
        ("last", "100", "b.", "client_id=app=billing="),
        ("other", "100", "c.", "client_id=app=shipping="),
    ];
    assert_eq!(subscribe(&metrics, &subscriptions), [""; 0]);
    let client = Client {
        id: Some("app=billing="),
        ..client(1)
    };
    let mut subscription = metrics.subscription(Uuid::ZERO, &client, at(0)).unwrap();
    subscription.metrics.sort();
    assert_eq!(subscription.metrics, ["a.", "b."]);
}

#[test]
fn pushes_in_all_codecs_are_exposed_without_name_collisions() {
    let metrics = subscribed_to_all();
    let client = client(1);
    let subscription = metrics.subscription(Uuid::ZERO, &client, at(0)).unwrap();
    for codec in Compression::ALL {
        let number = i32::from(codec.id());
        let packed = compress(codec.into(), &payload(number..number + 1)).unwrap();
        let compression = codec.id() as i8;
        let push = Push {
            compression,
            ..push(&subscription, &packed)
        };
        let now = at(u64::from(compression as u8) * 1000 + 1);
        assert_eq!(
            metrics.push(&push, &client, now),
            Ok(PushResult::default()),
            "{codec}"
        );
    }
    let id = subscription.instance;
    let mut expected = format!(
        "kafka_client_info{{client_instance_id=\"{id}\",client_id=\"billing\",client_software_name=\"apache-kafka-java\",\
         client_software_version=\"4.4.0\",client_source_address=\"127.0.0.1\",exported_client_id=\"forged\",group_id=\"bill\\\"s\"}} 1\n"
    );
    for number in 0..5 {
        let labels = "exported_client_id=\"x\\ny\",name__=\"kafka_server_up\"";
        let name = format!("kafka_client_consumer_metric_{number}");
        writeln!(
            expected,
            "{name}{{client_instance_id=\"{id}\",client_id=\"billing\",{labels}}} {number}"
        )
        .unwrap();
    }
    let text = page(&metrics, at(5000));
    let text = text.lines().filter(|line| line.starts_with("kafka_client"));
    assert_eq!(
        text.map(|line| format!("{line}\n")).collect::<String>(),
        expected
    );
    // The client's series expire three intervals after its last push.
    assert!(value(&page(&metrics, at(7000)), "kafka_client_info").is_some());
    assert!(value(&page(&metrics, at(7001)), "kafka_client_info").is_none());
}

#[test]
fn a_client_has_500_series_and_a_node_50_000() {
    let metrics = subscribed_to_all();
    let payload = payload(0..600);
    let series = |page: &str| page.matches("kafka_client_consumer").count();
    for connection in 0..101 {
        let client = client(connection);
        let subscription = metrics.subscription(Uuid::ZERO, &client, at(0)).unwrap();
        let send = |ms| {
            metrics
                .push(&push(&subscription, &payload), &client, at(ms))
                .unwrap()
                .refused
        };
        assert_eq!(send(1), if connection < 100 { 100 } else { 600 });
        if connection < 100 {
            assert_eq!(send(1001), 0, "it is logged once");
        }
    }
    let text = page(&metrics, at(1002));
    // Each family has two lines of its own.
    assert_eq!(series(&text), 50_000 + 2 * 500);
    let refused = value(&text, "kafka_server_client_metrics_refused_series");
    assert_eq!(refused, Some(2.0 * 100.0 * 100.0 + 600.0));
    let text = page(&metrics, at(1001) + Duration::from_secs(3));
    assert_eq!(series(&text), 0);
}

#[test]
fn a_small_push_can_not_become_a_huge_one() {
    let metrics = subscribed_to_all();
    let client = client(1);
    let subscription = metrics.subscription(Uuid::ZERO, &client, at(0)).unwrap();
    let bomb = compress(
        Compression::Zstd.into(),
        &vec![0; DECOMPRESSED_BYTES_MAX + 1],
    )
    .unwrap();
    let bomb = Push {
        compression: 4,
        ..push(&subscription, &bomb)
    };
    assert_eq!(
        metrics.push(&bomb, &client, at(1)),
        Err(ErrorCode::TelemetryTooLarge)
    );
}

#[test]
fn a_full_pool_refuses_only_new_series() {
    let pool = BytePool::new(100_000);
    let metrics = subscribed_to_all().with_pool(pool.clone());
    let payload = payload(0..100);
    let subscriptions = [0, 1].map(|id| {
        metrics
            .subscription(Uuid::ZERO, &client(id), at(0))
            .unwrap()
    });
    let refused = |id: usize, ms| {
        let push = push(&subscriptions[id], &payload);
        metrics
            .push(&push, &client(id as u64), at(ms))
            .unwrap()
            .refused
    };
    assert_eq!(refused(0, 1), 0);
    assert!((1..100).contains(&refused(1, 1)));
    assert_eq!(refused(0, 1001), 0);
    assert_eq!(
        pool.largest_holder(),
        Some(("billing".into(), pool.used_bytes()))
    );
    page(&metrics, at(5000));
    assert_eq!(pool.used_bytes(), 0);
}
