"""Takes docs/console.png: the dashboard of three nodes after two minutes of load.

Usage: MILENA_BIN=target/release/milena python3 -B dev/interop/python/console_screenshot.py [SECONDS]
It needs Chromium, its driver and the package confluent-kafka.
"""

import json
import math
import os
import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer
from console import Chromium
from console_cluster import TIMEOUT_S, Cluster

DOCS = Path(__file__).resolve().parents[3] / "docs"
TOPICS = ("orders", "payments", "shipments")
# The records that each group can read per step. One of them falls behind at the peaks.
GROUPS = {"billing": 1000, "shipping": 1000, "analytics": 45}
STEP_S = 0.05


def run_load(cluster, seconds):
    producer = Producer({**cluster.client, "linger.ms": 5})
    settings = {**cluster.client, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
    consumers = {group: Consumer({**settings, "group.id": group}) for group in GROUPS}
    for consumer, topic in zip(consumers.values(), TOPICS):
        consumer.subscribe([topic])
    value = json.dumps({"items": [{"sku": f"tea-{index}", "quantity": index} for index in range(8)]})
    started = time.monotonic()
    while (elapsed := time.monotonic() - started) < seconds:
        for number in range(round(130 + 60 * math.sin(elapsed / 12))):
            producer.produce(TOPICS[number % len(TOPICS)], value, f"customer-{number}")
        for group, consumer in consumers.items():
            consumer.consume(GROUPS[group], timeout=0)
        producer.poll(0)
        time.sleep(STEP_S)
    producer.flush(TIMEOUT_S)
    for consumer in consumers.values():
        consumer.close()


def main():
    seconds = int(sys.argv[1]) if len(sys.argv) > 1 else 120
    with Cluster(os.environ["MILENA_BIN"], preferred_ports=[9092]) as cluster:
        cluster.create({topic: [[1, 2, 3], [2, 3, 1], [3, 1, 2]] for topic in TOPICS})
        browser = Chromium(cluster.console, DOCS)
        try:
            browser.look(width=1366, height=800)
            # The first request makes all brokers sample their load.
            browser.open("/")
            browser.ask("POST", "/url", {"url": "about:blank"})
            run_load(cluster, seconds)
            browser.open("/")
            browser.run("document.documentElement.style.overflow = 'hidden'")
            # Without the version, the picture stays valid for later releases.
            browser.run("document.querySelector('.brand .soft').remove()")
            browser.picture("console")
        finally:
            browser.end()
    print(f"wrote {DOCS / 'console.png'}")


if __name__ == "__main__":
    main()
