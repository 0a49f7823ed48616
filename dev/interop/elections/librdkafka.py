"""The librdkafka producer. load.py describes its input and output."""

import sys
import threading

from confluent_kafka import KafkaError, Message, Producer

SETTINGS = {
    "enable.idempotence": True,
    "linger.ms": 0,
    "batch.num.messages": 1,
    "retry.backoff.ms": 2,
    "retry.backoff.max.ms": 10,
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 100,
}


def report(error: KafkaError | None, message: Message) -> None:
    if error:
        sys.exit(f"{message.value()!r} failed: {error}")
    print(message.value().decode(), flush=True)


def send_lines(producer: Producer, topic: str) -> None:
    for line in sys.stdin:
        producer.produce(topic, line.rstrip("\n"), partition=int(line.split()[0]), on_delivery=report)


def main() -> None:
    bootstrap, topic = sys.argv[1:]
    producer = Producer({"bootstrap.servers": bootstrap, **SETTINGS})
    sender = threading.Thread(target=send_lines, args=(producer, topic), daemon=True)
    sender.start()
    while sender.is_alive():
        producer.poll(1)


main()
