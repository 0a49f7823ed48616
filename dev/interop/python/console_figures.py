"""Compares the figures of each console page in Chromium with a cluster whose contents are known.

Usage: console_figures.py MILENA SCREENSHOT_DIRECTORY [NUMBER_OF_ADDITIONAL_TOPICS]
"""

import base64
import json
import os
import sys
import time
import urllib.request

from confluent_kafka import Consumer, Producer
from console import Chromium, reloads_until
from console_changes import changes
from console_clients import clients
from console_cluster import TIMEOUT_S, Cluster, wait
from console_limited_user import limited_user
from console_repair import repair

ORDERS = (40, 30, 20)
HOUR_MS = 3_600_000
# The part of a screen of 1366 x 768 that a browser's own bars leave.
WIDTH, HEIGHT = 1366, 650
PHONE_WIDTH = 390
OVERRIDES = (
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "console.login.listener=PLAINTEXT",
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
    "share.coordinator.state.topic.num.partitions=3",
    "log.retention.hours=5",
)
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
ROWS = "return [...document.querySelectorAll('tbody tr')].map(row => [...row.cells].map(it => it.innerText.trim()))"
BOTTOMS = "return [...document.querySelectorAll('tbody tr')].map(row => row.getBoundingClientRect().bottom)"
TILES = "return [...document.querySelectorAll('.tiles div')].map(tile => [...tile.children].map(it => it.innerText))"
OVERFLOW = """const parts = [...document.querySelectorAll(arguments[0])];
    const overflows = parts.map(it => it.scrollWidth - Math.min(it.clientWidth, arguments[1]));
    return [Math.max(...overflows), document.documentElement.scrollHeight]"""


def product(*fields):
    return json.dumps({"type": "record", "name": "Product", "fields": [{"name": "price", "type": PRICE}, *fields]})


def size(count):
    unit = 0
    while count >= 1000:
        count, unit = count / 1024, unit + 1
    return f"{count:.{1 if unit and count < 10 else 0}f} {['B', 'KiB', 'MiB'][unit]}"


def expect(what, actual, expected):
    if actual != expected:
        raise SystemExit(f"{what} is {actual!r}, not {expected!r}")


class Page:
    """The tables and tiles of a page, read at one moment."""

    def __init__(self, browser, path, name):
        browser.open(path)
        self.path, self.rows, self.tiles = path, browser.run(ROWS), dict(browser.run(TILES))
        self.text = browser.text()
        screenshot(browser, name)

    def has_row(self, *cells):
        """None matches any cell."""
        if not any(len(row) >= len(cells) and all(b in (None, a) for a, b in zip(row, cells)) for row in self.rows):
            raise SystemExit(f"{self.path} has no row {cells}, only {self.rows}")

    def has_tiles(self, tiles):
        expect(f"the summary of {self.path}", {name: self.tiles.get(name) for name in tiles}, tiles)

    def has_text(self, text):
        if text not in self.text:
            raise SystemExit(f"{self.path} lacks {text!r}:\n{self.text}")


def screenshot(browser, name):
    """Also checks that the page needs no horizontal scrolling, and on a phone none of its tables either."""
    for width, suffix, parts in ((PHONE_WIDTH, "-phone", "html, .scrolls"), (WIDTH, "", "html")):
        browser.look(width=width, height=HEIGHT)
        overflow, height = browser.run(OVERFLOW, parts, width)
        clip = {"x": 0, "y": 0, "width": width, "height": min(height, 1600), "scale": 1}
        command = {"cmd": "Page.captureScreenshot", "params": {"clip": clip, "captureBeyondViewport": True}}
        image = browser.ask("POST", "/goog/cdp/execute", command)["data"]
        (browser.pictures / f"figures-{name}{suffix}.png").write_bytes(base64.b64decode(image))
        expect(f"the overflow of {name}{suffix}", overflow, 0)


def write_records(cluster):
    everywhere = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
    single = {"payments": [[2, 3, 1]], "products": [[1, 2, 3]], "jobs": [[3, 1, 2]], "archive": [[1]]}
    cluster.create({"orders": everywhere, **single})
    producer = Producer({**cluster.client, "enable.idempotence": True, "batch.size": 100_000})
    written = int(time.time() * 1000) - 2 * HOUR_MS
    for partition, count in enumerate(ORDERS):
        for number in range(count):
            items = [{"sku": f"tea-{index}", "quantity": index} for index in range(1, 5)]
            value = json.dumps({"order": number, "city": "Zürich 東京", "items": items})
            headers = {"source": "shop"} if number % 5 == 0 else None
            key = f"customer-{number}"
            producer.produce("orders", value, key, partition, headers=headers, timestamp=written + number)
    for _ in range(60):
        producer.produce("archive", os.urandom(100_000))
    expect("the number of unsent records", producer.flush(TIMEOUT_S), 0)

    # Offsets 0 to 2 are committed, 3 is a marker, 4 and 5 are aborted, and 6 is a marker.
    producer = Producer({**cluster.client, "transactional.id": "payments"})
    producer.init_transactions(TIMEOUT_S)
    for count, end in ((3, producer.commit_transaction), (2, producer.abort_transaction)):
        producer.begin_transaction()
        for number in range(count):
            producer.produce("payments", json.dumps({"payment": number}))
        producer.flush(TIMEOUT_S)
        end(TIMEOUT_S)


def fill(cluster):
    write_records(cluster)
    cluster.commit("billing", "orders", (35, 30, 18))
    cluster.commit("restored", "orders", (40, 30, 500))
    cluster.commit("ledger", "payments", (3,))
    cluster.tool("kafka-configs", "--alter --group workers --add-config share.auto.offset.reset=earliest")
    cluster.tool("kafka-console-producer", "--topic jobs", "first\n")
    cluster.tool("kafka-console-share-consumer", "--topic jobs --group workers --max-messages 1")
    cluster.tool("kafka-console-producer", "--topic jobs", "job\n" * 7)
    cluster.tool("kafka-configs", "--alter --broker 2 --add-config log.cleaner.threads=2")
    cluster.tool("kafka-configs", "--alter --topic orders --add-config retention.ms=86400000")
    cluster.tool("kafka-configs", "--alter --user alice --add-config SCRAM-SHA-512=[password=secret]")
    cluster.tool("kafka-configs", "--alter --user alice --add-config producer_byte_rate=1048576")
    cluster.tool("kafka-acls", "--add --allow-principal User:alice --operation Read --topic orders")


def topics(cluster, browser):
    page = Page(browser, "/topics?sort=size", "topics")
    expect("the order by size", [row[0] for row in page.rows[:2]], ["archive", "orders"])
    page.has_row("archive", "1", "1", size(cluster.stored(1, "archive-0")), "60", None, "in sync")
    page.has_row("orders", "3", "3", size(cluster.stored(1, "orders-*")), "90", None, "in sync")

    page = Page(browser, "/topics/orders", "topic")
    page.has_tiles({"Partitions": "3", "Size": size(cluster.stored(1, "orders-*")), "Records (at most)": "90"})
    page.has_row("1", "2", "2 3 1", size(cluster.stored(2, "orders-1")), "0", "30")
    page.has_row("billing", "Classic", "Empty", "3", "7", "2 hours")
    expect("the readers of orders", [row[0] for row in page.rows[:-3]], ["billing", "restored"])
    Page(browser, "/topics/jobs", "topic-queue").has_row("workers", "Share", None, "1", "7")
    page = Page(browser, "/topics/orders/configuration", "configuration")
    page.has_row("retention.ms", "86400000 1 day", "this topic")
    page.has_row("retention.bytes", "-1 unlimited", "default")


def records(cluster, browser):
    page = Page(browser, "/topics/orders/records", "records")
    expect("the number of records", len(page.rows), 50)
    expect("the newest record", [page.rows[0][index] for index in (0, 1, 3)], ["0", "39", "customer-39"])
    page.has_text('"city": "Zürich 東京"')
    page.has_text(f"--schema-registry {cluster.registry}")
    bottoms = browser.run(BOTTOMS)
    expect("the number of records on a screen, up to 15", min(sum(bottom <= HEIGHT for bottom in bottoms), 15), 15)
    with urllib.request.urlopen(browser.run("return document.querySelector('a[download]').href")) as file:
        downloaded = [[str(record["partition"]), str(record["offset"])] for record in map(json.loads, file)]
    expect("the download", (len(downloaded), downloaded[:50]), (90, [row[:2] for row in page.rows]))
    browser.ask("POST", f"/element/{browser.element('tbody tr:nth-child(5) td')}/click")
    browser.sees('"order": 35,\n')
    browser.sees('"sku": "tea-1",\n')
    browser.ask("POST", f"/element/{browser.element('details[open].record .array > summary')}/click")
    expect("whether the array is folded", '"sku": "tea-1",\n' in browser.text(), False)
    browser.run("document.querySelector('details[open].record .array').open = true")
    browser.run("document.querySelector('details[open].record .array details').open = false")
    screenshot(browser, "record")

    page = Page(browser, "/topics/payments/records", "aborted")
    marks = [(row[1], row[4].startswith("aborted")) for row in page.rows]
    expect("the aborted records", marks, [("5", True), ("4", True), ("2", False), ("1", False), ("0", False)])

    browser.open("/topics/archive/records?from=offset&at=58")
    browser.run("document.querySelector('.record').open = true")
    screenshot(browser, "hex")
    measure = """const range = document.createRange(); range.selectNodeContents(document.querySelector('pre.hex'));
                 return [...range.getClientRects()].map(it => Math.round(it.width)).filter(it => it > 0)"""
    widths = browser.run(measure)
    expect("the lines and widths of a hex dump", (len(widths), len(set(widths))), (64, 1))


def metric(cluster, series):
    for node in range(3):
        with urllib.request.urlopen(f"http://localhost:{cluster.port + 312 + node}/metrics") as response:
            for line in response.read().decode().splitlines():
                if line.startswith(series):
                    return float(line.rsplit(" ", 1)[1])
    return None


def groups(cluster, browser):
    page = Page(browser, "/groups", "groups")
    page.has_row("billing", "Classic", "Empty", "1", "7", "2 hours")
    page.has_row("ledger", "Classic", "Empty", "1", "0", "–")
    page.has_row("restored", "Classic", "Empty", "1", "offset beyond the end")
    page = Page(browser, "/groups/billing", "group")
    page.has_row("orders", "0", "35", "40", "5", "2 hours")
    page.has_text("Lag: 7 records (2 hours).")
    Page(browser, "/groups/ledger", "group-transactional").has_row("payments", "0", "3", "7", "0", "–")
    page = Page(browser, "/groups/restored", "group-beyond")
    page.has_row("orders", "2", "500", "20", "offset beyond the end")
    page.has_text("so it can skip records")
    Page(browser, "/groups/billing/offsets?to=shift&at=-10", "reset").has_row("orders", "2", "18", "8", "−10")
    Page(browser, "/queues", "queues").has_row("workers", None, "7", "0", "0", "0")
    expect("the ready records", Page(browser, "/queues/workers", "queue").rows[0][2].split()[0], "7")
    values = (("lag_sum", "billing", 7), ("group_lag_seconds", "ledger", 0), ("offsets_beyond_end", "restored", 1))
    for name, group, value in values:
        series = f'kafka_consumergroup_{name}{{consumergroup="{group}"'
        wait(f"{series}}} is {value}", lambda series=series, value=value: metric(cluster, series) == value)


def brokers(cluster, browser):
    described = cluster.admin.list_topics(timeout=TIMEOUT_S).topics
    partitions = [partition for topic in described.values() for partition in topic.partitions.values()]
    leaders = str(sum(partition.leader == 2 for partition in partitions))
    replicas = str(sum(2 in partition.replicas for partition in partitions))
    for path, name in (("/brokers", "brokers"), ("/", "dashboard")):
        page = Page(browser, path, name)
        page.has_row("2", f"localhost:{cluster.port + 1}", "online", leaders, replicas)
    counts = [len(topic.partitions) for name, topic in described.items() if not name.startswith("__")]
    internal = [len(topic.partitions) for name, topic in described.items() if name.startswith("__")]
    page.has_tiles({"Brokers online": "3 of 3", "Topics": f"{len(counts)} + {len(internal)} internal",
                    "Partitions": f"{sum(counts)} + {sum(internal)} internal"})
    # The internal topics are too small to change the rounded figure much.
    stored = sum(cluster.stored(node) for node in (1, 2, 3))
    expect("whether the stored size is right", page.tiles["Stored"] in (size(stored), size(stored + 100_000)), True)
    page.has_text("Group restored has an offset beyond the end of 1 partition")
    page.has_text("billing 7")

    page = Page(browser, "/brokers/2", "broker")
    page.has_tiles({"State": "online", "Leaders": leaders, "Replicas": replicas})
    page.has_row(str(cluster.log_dir(2)), replicas)
    page.has_row("log.cleaner.threads", "2", "dynamic broker config", "1 (default)")
    page.has_row("log.retention.hours", "5", "server.properties")
    page.has_row("orders", "0", "follower", "1 2 3", size(cluster.stored(2, "orders-0")), str(cluster.log_dir(2)))
    page.has_row("orders", "1", "leader")


def schemas(cluster, browser):
    browser.open("/schemas")
    browser.click("Register a schema")
    browser.type("subject", "products-value")
    browser.type("schema", product())
    screenshot(browser, "new-schema")
    browser.click("Register")
    browser.sees("The schema was registered with id 1.")
    browser.click("New version")
    browser.type("schema", product({"name": "name", "type": "string"}))
    browser.click("Test compatibility")
    browser.sees("The schema is not compatible.")
    browser.sees("It was compared with version 1.")
    screenshot(browser, "incompatible")
    browser.type("schema", product({"name": "name", "type": "string", "default": ""}))
    browser.click("Register")
    browser.sees("The schema was registered with id 2.")
    browser.choose("level", "FULL")
    browser.click("Set level")
    browser.sees("The compatibility level was set to FULL.")
    Page(browser, "/schemas", "schemas").has_row("products-value", "AVRO", "2", "2", "FULL")
    Page(browser, "/schemas/products-value?against=1", "schema").has_tiles({"Version": "2", "Compatibility": "FULL"})

    # The form and its command write the same record, and the command of the records page reads both.
    browser.open("/topics/products/new-record")
    browser.type("key", "tea")
    browser.type("value", '{"price":"19.99","name":"Grüner Tee"}')
    screenshot(browser, "produce")
    # The command is a comment until the server has responded to the last change.
    current = "const text = document.querySelector('.line code').textContent; return !text.startsWith('#') && text"
    cluster.shell(browser.until(lambda: browser.run(current)))
    browser.click("Send")
    browser.sees("The record was written at offset 1 of partition 0.")
    values = [row[4] for row in browser.run(ROWS)]
    decoded = '{"price":"19.99","name":"Grüner Tee"}'
    expect("the decoded records", values, [f"schema id 2 {decoded}\nCopy"] * 2)
    command = browser.run("return document.querySelector('.line code').textContent")
    lines = cluster.shell(command.removeprefix("milena ")).splitlines()
    expect("the command's records", [line.split("\t")[2:4] for line in lines], [["tea", decoded]] * 2)


def security(_, browser):
    Page(browser, "/users", "users").has_row("alice", "SCRAM-SHA-512")
    Page(browser, "/rights", "acls").has_row("User:alice", "Allow", None, None, "*")
    Page(browser, "/quotas", "quotas").has_row("alice", None, None, "1,048,576 1.0 MiB/s")


def uncommitted(cluster, browser):
    """One group has an offset in one partition, and one has a member but no offsets."""
    cluster.commit("partial", "orders", (35,))
    settings = {"group.id": "fresh", "enable.auto.commit": False, "group.protocol": "consumer"}
    consumer = Consumer({**cluster.client, **settings})
    consumer.subscribe(["orders"])
    wait("the member has its partitions", lambda: consumer.poll(0) or len(consumer.assignment()) == 3)
    reloads_until(browser, "/groups", "up to 90 3 partitions without a commit")
    page = Page(browser, "/groups", "groups-uncommitted")
    page.has_row("partial", None, None, "1", "up to 55 2 partitions without a commit")
    Page(browser, "/groups/fresh", "group-fresh").has_row("orders", "1", "none", "30", "up to 30")
    consumer.close()
    series = 'kafka_consumergroup_uncommitted_partitions_lag{consumergroup="partial"'
    wait(f"{series}}} is 50", lambda: metric(cluster, series) == 50)


def refresh(cluster, browser):
    """A refresh keeps the keyboard focus. A selection pauses it, and the page says so."""
    Page(browser, "/groups/partial", "group-uncommitted").has_text("Lag: up to 55 records")
    links = "document.querySelectorAll('#now tbody th a')"
    browser.run(f"{links}[1].focus()")
    cluster.commit("partial", "orders", (35, 30, 20))
    browser.sees("Lag: 5 records")
    expect("the link with the focus", browser.run(f"return [...{links}].indexOf(document.activeElement)"), 1)
    browser.run("document.getSelection().selectAllChildren(document.querySelector('#now tbody'))")
    browser.sees("Updates are paused")
    browser.run("document.getSelection().removeAllRanges()")
    browser.until(lambda: "Updates are paused" not in browser.text())


def emptying(_, browser):
    """The partitions have three different leaders."""
    Page(browser, "/topics/orders/emptying", "emptying").has_text("Up to 90 records in 3 partitions")
    browser.type("confirm", "orders")
    browser.click("Empty topic")
    browser.sees("The topic orders was emptied.")
    Page(browser, "/topics/orders/records", "emptied").has_text("This topic is empty.")


def moves(cluster, browser):
    described = cluster.admin.list_topics(timeout=TIMEOUT_S).topics
    replicas = sum(1 in partition.replicas for topic in described.values() for partition in topic.partitions.values())
    page = Page(browser, "/balance?broker=", "balance")
    expect("the replicas of broker 1", page.rows[0][1].split()[0], str(replicas))
    plan = cluster.root / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "archive", "partition": 0, "replicas": [2]}]}))
    cluster.tool("kafka-reassign-partitions", f"--execute --reassignment-json-file {plan} --throttle 20000")
    wait("the copy has started", lambda: cluster.stored(2, "archive-0") > 0)
    before = cluster.stored(2, "archive-0")
    page = Page(browser, "/work", "reassignments")
    total = size(cluster.stored(1, "archive-0"))
    possible = {f"{size(copied)} of {total}" for copied in range(before, cluster.stored(2, "archive-0") + 1000, 1000)}
    expect(f"whether {page.rows[0]} is among {possible}", page.rows[0][2] in possible, True)
    page.has_row("archive-0", "broker 2")
    page.has_row("archive", "0", "2", "1")
    browser.click("Cancel")
    browser.sees("The copy on broker 2 will be deleted.")


def many_topics(cluster, browser, count):
    for first in range(0, count, 500):
        numbers = range(first, min(first + 500, count))
        cluster.create({f"team-{number % 40}.service.events-{number:05}": [[number % 3 + 1]] for number in numbers})
    last = f"team-{(count - 1) % 40}.service.events-{count - 1:05}"
    wait("the last topic is listed", lambda: last in cluster.admin.list_topics(timeout=TIMEOUT_S).topics)
    paths = {"topics": "/topics?find=team", "dashboard": "/", "broker": "/brokers/1", "topic": f"/topics/{last}"}
    for name, path in {**paths, "balance": "/balance?broker=", "reassignments": "/work"}.items():
        started = time.monotonic()
        page = Page(browser, path, f"many-{name}")
        print(f"  {path} with {count:,} topics took {1000 * (time.monotonic() - started):.0f} ms")
        expect(f"the error of {path}", browser.run("return document.querySelector('main > .trouble')?.innerText"), None)
        if name == "topics":
            page.has_text(f"1–100 of {count:,}")


def outage(cluster: Cluster, browser: Chromium) -> None:
    """A partition without a leader is not left out silently."""
    cluster.create({"fragile": [[1], [3]]})
    cluster.tool("kafka-share-groups", "--reset-offsets --group sorters --topic fragile --to-earliest --execute")
    cluster.kill(3)
    for path, text in (
        ("/queues/sorters", "The backlog is unknown in 1 partition without a leader."),
        ("/topics/fragile/records", "1 partition without a leader could not be searched."),
        ("/topics/fragile/records.jsonl?partition=1", "their partitions have no leader"),
        ("/groups/replay/offsets?topic=fragile&to=earliest", "leaves out 1 partition without a leader (fragile-1)"),
    ):
        reloads_until(browser, path, text)
    browser.run("document.querySelector('form.destroys button').click()")
    browser.sees("were reset. Warning: The reset leaves out 1 partition")


def with_retry(step, cluster, browser):
    """A page omits the figures that a broker does not return in time, which happens on an overloaded machine."""
    try:
        step(cluster, browser)
    except SystemExit as failure:
        print(f"  repeating {step.__name__}: {str(failure)[:200]}")
        step(cluster, browser)


def main():
    binary, screenshots, *additional_topics = sys.argv[1:]
    with Cluster(binary, OVERRIDES) as cluster:
        fill(cluster)
        browser = Chromium(cluster.console, screenshots)
        try:
            browser.look(width=WIDTH, height=HEIGHT)
            for step in (topics, records, groups, brokers):
                with_retry(step, cluster, browser)
            for step in (schemas, security, uncommitted, refresh):
                step(cluster, browser)
            repair(cluster, browser, screenshot)
            changes(cluster, browser, screenshot)
            for step in (emptying, moves):
                step(cluster, browser)
            clients(cluster, browser, screenshot)
            browser.check()
            for count in additional_topics:
                many_topics(cluster, browser, int(count))
            outage(cluster, browser)
        finally:
            browser.end()
    limited_user(binary, screenshots, screenshot)


if __name__ == "__main__":
    main()
