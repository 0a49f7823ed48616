"""Copies TOPIC to TOPIC-copy exactly once with librdkafka, until nothing is left; says after each transaction how many
records it has copied: copier.py BOOTSTRAP TOPIC GROUP TRANSACTIONAL_ID"""
import sys

from confluent_kafka import Consumer, KafkaException, Producer

LIMIT_S = 60
# Records of one transaction.
BATCH = 250


def retried(work):
    """The node may be away."""
    for tries in range(20):
        try:
            return work()
        except KafkaException as error:
            if not error.args[0].retriable() or tries == 19:
                raise


def is_done(consumer):
    """By what is committed: a position is known only where this consumer has read something."""
    if not consumer.assignment():
        return False
    try:
        mine = consumer.committed(consumer.assignment(), 10)
        return all(p.offset >= consumer.get_watermark_offsets(p, 5)[1] for p in mine)
    except KafkaException:
        return False


def copy_records(records, producer, topic):
    for record in records:
        producer.produce(topic, record.value(), partition=record.partition())
        producer.poll(0)


def go_back(consumer):
    for place in retried(lambda: consumer.committed(consumer.assignment(), 10)):
        place.offset = max(place.offset, 0)
        consumer.seek(place)


def main(bootstrap, topic, group, name):
    # If all brokers are down, librdkafka 2.16 returns to the bootstrap servers and then retries a coordinator that it
    # has discarded, indefinitely. This happens with both Apache Kafka and Milena.
    reached = {"bootstrap.servers": bootstrap, "metadata.recovery.strategy": "none", "log_level": 2}
    consumer = Consumer({
        **reached, "group.id": group, "group.instance.id": name, "session.timeout.ms": 30000,
        "auto.offset.reset": "earliest", "enable.auto.commit": False, "isolation.level": "read_committed"})
    producer = Producer({**reached, "transactional.id": name, "transaction.timeout.ms": 60000, "linger.ms": 1})
    retried(lambda: producer.init_transactions(LIMIT_S))
    consumer.subscribe([topic])
    copied = 0
    while True:
        records = [record for record in consumer.consume(BATCH, 0.5) if record.error() is None]
        if not records:
            if is_done(consumer):
                break
            continue
        try:
            producer.begin_transaction()
            copy_records(records, producer, topic + "-copy")
            ends = consumer.position(consumer.assignment())
            retried(lambda: producer.send_offsets_to_transaction(ends, consumer.consumer_group_metadata(), LIMIT_S))
            retried(lambda: producer.commit_transaction(LIMIT_S))
            copied += len(records)
            print("copied", copied, flush=True)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
                retried(lambda: producer.abort_transaction(LIMIT_S))
            go_back(consumer)
    print("done", flush=True)


main(*sys.argv[1:])
