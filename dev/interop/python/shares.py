"""librdkafka's share consumers at work while brokers come and go: each record is accepted until that was answered without an error, and may not come
again after that.

    shares.py BOOTSTRAP TOPIC RECORDS       prints: produced: COUNT, and then storm: MISSING UNCONFIRMED [REPEATED…]

It produces until it has read a line, and at least RECORDS records. It consumes until standard input is closed.
"""

import sys
import threading
import time

from confluent_kafka import AcknowledgeType, KafkaException, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

PATIENCE_S = 240


def set_up(servers, topic):
    admin = AdminClient({"bootstrap.servers": servers, "log_level": 3})
    admin.create_topics([NewTopic(topic, 2, 3)])[topic].result()
    entries = [
        ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
        for key, value in {"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "10"}.items()
    ]
    group = ConfigResource(ResourceType.GROUP, topic, incremental_configs=entries)
    admin.incremental_alter_configs([group])[group].result()


def produce(servers, topic, records):
    producer = Producer({"bootstrap.servers": servers, "acks": "all", "message.timeout.ms": 200_000, "log_level": 3})
    reader = threading.Thread(target=sys.stdin.readline, daemon=True)
    reader.start()
    number = 0
    while number < records or reader.is_alive():
        producer.produce(topic, f"v{number}")
        if number % 100 == 0:
            producer.poll(0)
            time.sleep(0.5)
        number += 1
    producer.flush(PATIENCE_S)
    return number


def work(servers, topic, accepted, handled, again, stopped):
    settings = {"bootstrap.servers": servers, "group.id": topic, "share.acknowledgement.mode": "explicit", "log_level": 3}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        while not stopped.is_set():
            polled = {}
            try:
                for record in consumer.poll(0.5):
                    if record.error():
                        continue
                    value = record.value().decode()
                    if value in accepted:
                        again.append(value)
                    polled.setdefault((record.topic(), record.partition()), set()).add(value)
                    consumer.acknowledge(record, AcknowledgeType.ACCEPT)
                    # A commit that fails may still have taken effect, so its records need not come again.
                    handled.add(value)
                told = consumer.commit_sync()
            except KafkaException:
                continue
            for partition, error in (told or {}).items():
                if error is None:
                    accepted.update(polled.get((partition.topic, partition.partition), ()))


def main():
    servers, topic, records = sys.argv[1], sys.argv[2], int(sys.argv[3])
    set_up(servers, topic)
    accepted, handled, again = set(), set(), []
    stopped = threading.Event()
    workers = [threading.Thread(target=work, args=(servers, topic, accepted, handled, again, stopped), daemon=True) for _ in range(3)]
    for worker in workers:
        worker.start()
    produced = produce(servers, topic, records)
    print(f"produced: {produced}", flush=True)
    sys.stdin.read()
    stopped.set()
    for worker in workers:
        worker.join()
    print(f"storm: {produced - len(handled)} {len(handled - accepted)} {again}", flush=True)


if __name__ == "__main__":
    main()
