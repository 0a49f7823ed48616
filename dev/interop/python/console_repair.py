"""Goes from a stuck group to a repaired one in Chromium. librdkafka writes the records and compares their copies."""

import json
import struct
import subprocess
from collections.abc import Callable

from confluent_kafka import Consumer, Producer, TopicPartition
from console import Chromium
from console_cluster import TIMEOUT_S, Cluster, wait

Screenshot = Callable[[Chromium, str], None]

FAILED = b'{"invoice":17,"status":"FAILED"}'
CAUSE = "Caused by: shop.billing.LimitExceededException: 17"
FRAME = "\tat shop.billing.listener.adapter.RecordListenerAdapter.invokeHandler(RecordListenerAdapter.java:120)\n"
SPRING_HEADERS = [
    ("kafka_dlt-exception-fqcn", b"shop.billing.ListenerFailedException"),
    ("kafka_dlt-original-topic", b"invoices"),
    ("kafka_dlt-original-partition", struct.pack(">i", 1)),
    ("kafka_dlt-original-offset", struct.pack(">q", 1)),
    ("kafka_dlt-exception-stacktrace", f"shop.billing.ListenerFailedException\n{FRAME * 120}{CAUSE}".encode()),
]
ODD_HEADERS = [("try", b"\xff\x00"), ("none", None), ("try", b""), (" é,:", b"a\r\n")]
# The last one fits the topic's limit only if it is compressed.
ODD_RECORDS = [(b"\x00\xfe", bytes(range(256))), (b"gone", None), (None, b""), (b"", b"large " * 400_000)]
TRACE_WIDTH = "return document.querySelector('.trace').offsetWidth / document.querySelector('main').offsetWidth"


def fill(cluster: Cluster) -> None:
    cluster.create({"invoices": [[1], [2]], "invoices-dlt": [[1]], "odd": [[2]], "copies": [[1]], "dlq.all": [[1]]})
    settings = {"compression.type": "zstd", "message.max.bytes": 10_000_000, "enable.idempotence": True}
    producer = Producer({**cluster.client, **settings})
    for partition in (0, 1):
        for number in range(3):
            is_poison = partition == number == 1
            key = "customer-1" if is_poison else f"customer-1{number}"
            producer.produce("invoices", FAILED if is_poison else b'{"status":"PAID"}', key, partition)
    producer.produce("invoices-dlt", FAILED, "customer-1", headers=SPRING_HEADERS)
    for key, value in ODD_RECORDS:
        producer.produce("odd", value, key, headers=ODD_HEADERS)
    assert producer.flush(TIMEOUT_S) == 0
    cluster.commit("accounting", "invoices", (2, 1))


def read(cluster: Cluster, start: TopicPartition, count: int) -> list[tuple]:
    consumer = Consumer({**cluster.client, "group.id": "comparison", "enable.auto.commit": False})
    consumer.assign([start])
    records = [(it.key(), it.value(), it.headers()) for it in consumer.consume(count, TIMEOUT_S)]
    consumer.close()
    assert len(records) == count, f"{start} has {len(records)} records"
    return records


def click(browser: Chromium, selector: str) -> None:
    browser.ask("POST", f"/element/{browser.element(selector)}/click")


def skip(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    settings = {"group.id": "accounting", "enable.auto.commit": False, "group.protocol": "consumer"}
    member = Consumer({**cluster.client, **settings})
    member.subscribe(["invoices"])
    wait("the member receives a record", lambda: member.poll(0) is not None)
    browser.open("/groups/accounting")
    click(browser, "a[href$='/next-record/invoices/1']")
    browser.sees('"status": "FAILED"')
    screenshot(browser, "repair-next-record")
    browser.check()
    browser.click("Skip this record")
    browser.sees("the group has 1 member. Stop them first.")
    browser.log()  # The browser logs the status of the rejected form.
    member.close()
    browser.click("Skip this record")
    browser.sees("The record at offset 1 in partition 1 of invoices was skipped.")
    browser.sees("invoices\t0\t2\t3\t1\t")
    browser.sees("invoices\t1\t2\t3\t1\t")


def dead_letter(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    browser.open("/topics/invoices-dlt/records")
    click(browser, ".records td")
    browser.sees(CAUSE)
    screenshot(browser, "repair-list")
    assert browser.run(TRACE_WIDTH) > 0.9, "the trace does not use the page's width"
    browser.click("Open or send again")
    browser.element(".single")
    browser.sees(CAUSE)
    screenshot(browser, "repair-dead-letter")
    browser.click("Send again")
    browser.sees("A copy was written to invoices, at offset 3 of partition 1.")
    assert read(cluster, TopicPartition("invoices", 1, 3), 1) == [(b"customer-1", FAILED, SPRING_HEADERS)]
    browser.click("invoices, partition 1, offset 1")
    browser.element("form[action='/topics/invoices/records/1/1']")
    browser.sees('"invoice": 17')


def search(browser: Chromium) -> None:
    for field, text in (("contains", '"status": "FAILED"'), ("key", "customer-1")):
        browser.open("/topics/invoices/records")
        browser.type(field, text)
        click(browser, "[name=exact-key]")
        browser.click("Show")
        browser.sees("2 records found in 7 scanned")


def exact_copies(cluster: Cluster, browser: Chromium) -> None:
    encoded = read(cluster, TopicPartition("products", 0, 0), 1)
    sources = [("odd", offset) for offset in range(len(ODD_RECORDS))] + [("products", 0)]
    for number, (topic, offset) in enumerate(sources):
        browser.open(f"/topics/{topic}/records/0/{offset}")
        browser.type("target", "copies")
        browser.click("Send again")
        if topic == "odd" and ODD_RECORDS[offset][1] is None:
            browser.click("Send anyway")
        browser.sees(f"A copy was written to copies, at offset {number} of partition 0.")
    browser.sees('"price": "19.99"')
    expected = [(key, value, ODD_HEADERS) for key, value in ODD_RECORDS] + encoded
    assert read(cluster, TopicPartition("copies", 0, 0), len(expected)) == expected, "a copy differs"


def rejected_by_share_group(cluster: Cluster, browser: Chromium) -> None:
    cluster.tool("kafka-configs", "--alter --topic dlq.all --add-config errors.deadletterqueue.group.enable=true")
    configs = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.all"
    cluster.tool("kafka-configs", f"--alter --group strict --add-config {configs}")
    cluster.tool("kafka-console-share-consumer", "--topic invoices-dlt --group strict --max-messages 1 --reject")
    read(cluster, TopicPartition("dlq.all", 0, 0), 1)
    browser.open("/topics/dlq.all/records/0/0")
    browser.sees("This dead letter has no value")
    browser.click("invoices-dlt, partition 0, offset 0")
    browser.sees(CAUSE)


def doctor_levels(cluster: Cluster, group: str) -> list[str]:
    command = [cluster.binary, "doctor", "--bootstrap-server", cluster.bootstrap, "--json"]
    report = json.loads(subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=False).stdout)
    assert all(check["about"] != "unread records" for check in report["unseen"]), report
    return [finding["level"] for finding in report["findings"] if f"Group {group} " in finding["says"]]


def deleted_unread(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    cluster.commit("overtaken", "invoices", (0, 1))
    for future in cluster.admin.delete_records([TopicPartition("invoices", 0, 2)]).values():
        future.result()
    assert doctor_levels(cluster, "overtaken") == ["advice"]
    browser.open("/groups/overtaken")
    browser.sees("Up to 2 records were deleted before the group read them.")
    screenshot(browser, "repair-deleted")
    browser.click("continue at the oldest record")
    browser.sees("invoices\t0\t0\t2\t2")
    browser.sees("invoices\t1\t1\t1\t0")
    cluster.shell(browser.run("return document.querySelector('.line code').textContent"))
    assert doctor_levels(cluster, "overtaken") == []


def replayed(cluster: Cluster) -> None:
    cluster.tool("replay", "--topic invoices-dlt --origin invoices --execute")
    assert read(cluster, TopicPartition("invoices", 1, 4), 1) == [(b"customer-1", FAILED, SPRING_HEADERS)]
    assert "1 dead letter without a value cannot be sent" in cluster.tool("replay", "--topic dlq.all")


def repair(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    """The topic `products` must begin with a record that has a schema."""
    fill(cluster)
    skip(cluster, browser, screenshot)
    dead_letter(cluster, browser, screenshot)
    search(browser)
    exact_copies(cluster, browser)
    rejected_by_share_group(cluster, browser)
    deleted_unread(cluster, browser, screenshot)
    replayed(cluster)
