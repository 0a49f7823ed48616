"""Finds librdkafka's producer and consumer in Chromium, on the page of clients and on a topic's page."""

from confluent_kafka import Consumer, Producer, TopicPartition
from console import Chromium
from console_cluster import TIMEOUT_S, Cluster
from console_repair import Screenshot

# It begins like the id of a broker, whose connections are hidden.
WRITER = "broker-<b>checkout"
READER = "bookkeeping"


def rows(browser: Chromium) -> dict[str, list[str]]:
    """The cells of the tables of clients, by client id."""
    script = """return [...document.querySelectorAll('[data-label="Client id"]')]
        .map(cell => [...cell.parentNode.cells].map(it => it.textContent.trim()))"""
    return {row[0]: row for row in browser.run(script)}


def clients(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    cluster.create({"receipts": [[1, 2], [2, 1]]})
    software = {"client.software.name": "legacy", "client.software.version": "0.9"}
    producer = Producer({**cluster.client, **software, "client.id": WRITER})
    for partition in (0, 1):
        producer.produce("receipts", bytes(768 * 1024), partition=partition)
    assert producer.flush(TIMEOUT_S) == 0
    consumer = Consumer({**cluster.client, "client.id": READER, "group.id": READER, "enable.auto.commit": False})
    consumer.assign([TopicPartition("receipts", 0, 0)])
    assert consumer.poll(TIMEOUT_S) is not None

    browser.open("/topics/receipts")
    assert list(rows(browser)) == [WRITER], rows(browser)
    screenshot(browser, "clients-producers")
    browser.click("All clients of this topic")
    browser.sees("2 clients")
    browser.click("Bytes in")
    browser.element("[aria-sort=descending]")
    found = rows(browser)
    assert list(found) == [WRITER, READER], found
    assert found[WRITER][3:5] + found[WRITER][6:9:2] == ["legacy/0.9", "2", "1.5 MiB", "receipts"], found
    assert found[READER][9] == "receipts", found
    browser.check()

    browser.open("/clients")
    screenshot(browser, "clients")
    assert [name for name in rows(browser) if name.startswith("broker-")] == [WRITER], rows(browser)
    browser.open("/clients?internal=on")
    assert "broker-1-fetcher-0" in rows(browser), rows(browser)
    consumer.close()
