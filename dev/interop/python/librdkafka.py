"""Tests typical uses of librdkafka, each on a new node of MILENA_BIN: codecs, groups, transactions, logins and metrics."""

import queue
import sys
import tempfile
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from launcher import Cluster, replication_settings, wait_until

TIMEOUT_S = 60
SETTINGS = {
    **replication_settings(1),
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 2,
    "group.initial.rebalance.delay.ms": 100,
}
USERS = (
    "org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=node-pw "
    "user_node=node-pw user_alice=alice-pw;"
)
LOGINS = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
    "inter.broker.listener.name": "PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config": USERS,
    "listener.name.controller.plain.sasl.jaas.config": USERS,
}


class CollectorHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()
        self.server.received.put((self.requestline, self.headers, body))

    def log_message(self, *_):
        pass


def send(producer, topic, number):
    producer.produce(topic, key=f"key {number}", value=f"value {number}", headers={"number": str(number)})


class Librdkafka(unittest.TestCase):
    def start_node(self, **fields):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.cluster = self.enterContext(Cluster(folder, SETTINGS))
        self.node = self.cluster.add(1, **fields)
        self.cluster.format_all()
        self.node.launch()
        self.await_log("Milena serves on")
        self.addCleanup(self.node.require_alive)

    def start_collector(self):
        collector = self.enterContext(HTTPServer(("127.0.0.1", 0), CollectorHandler))
        collector.received = queue.Queue()
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        self.addCleanup(collector.shutdown)
        return collector

    def await_log(self, text):
        def is_logged():
            self.node.require_alive()
            return text in self.node.log.read_text()

        wait_until(f"the log has {text!r}", is_logged, TIMEOUT_S)

    def create_topic(self, name):
        self.cluster.tool("kafka-topics", "--create", "--topic", name, "--partitions", 1)

    def producer(self, settings):
        return Producer({"bootstrap.servers": self.node.address, **settings})

    def consumer(self, group, topics):
        consumer = Consumer(
            {
                "bootstrap.servers": self.node.address,
                "group.id": group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "isolation.level": "read_committed",
            }
        )
        self.addCleanup(consumer.close)
        consumer.subscribe(topics)
        return consumer

    def read(self, consumer, count):
        """Returns the topic and number of the next records, and checks their keys, values and headers."""
        found = []
        for _ in range(count):
            record = consumer.poll(TIMEOUT_S)
            self.assertIsNotNone(record, f"{len(found)} of {count} records arrived")
            self.assertIsNone(record.error())
            [(name, number)] = record.headers()
            self.assertEqual((name, record.key(), record.value()), ("number", b"key " + number, b"value " + number))
            found.append((record.topic(), int(number)))
        return found

    def test_every_codec_goes_through_an_idempotent_producer_and_a_group(self):
        count = 500
        codecs = ["none", "gzip", "snappy", "lz4", "zstd"]
        self.start_node()
        for codec in codecs:
            self.create_topic(codec)
            producer = self.producer({"enable.idempotence": True, "compression.codec": codec, "linger.ms": 5})
            for number in range(count):
                send(producer, codec, number)
            self.assertEqual(producer.flush(TIMEOUT_S), 0)
        first = self.consumer("readers", codecs)
        found = self.read(first, count)
        first.commit(asynchronous=False)
        first.close()
        found += self.read(self.consumer("readers", codecs), (len(codecs) - 1) * count)
        for codec in codecs:
            self.assertEqual([number for topic, number in found if topic == codec], list(range(count)), codec)

    def test_transactions_are_atomic_and_a_zombie_is_fenced(self):
        self.start_node()
        self.create_topic("ledger")
        writer = self.producer({"transactional.id": "writer"})
        writer.init_transactions(TIMEOUT_S)
        for transaction in range(6):
            writer.begin_transaction()
            for number in range(10):
                send(writer, "ledger", transaction * 10 + number)
            # An abort would otherwise discard the records in the client.
            self.assertEqual(writer.flush(TIMEOUT_S), 0)
            end = writer.abort_transaction if transaction % 2 else writer.commit_transaction
            end(TIMEOUT_S)
        writer.begin_transaction()
        send(writer, "ledger", 60)
        self.assertEqual(writer.flush(TIMEOUT_S), 0)
        newer = self.producer({"transactional.id": "writer"})
        newer.init_transactions(TIMEOUT_S)
        with self.assertRaises(KafkaException) as failure:
            writer.commit_transaction(TIMEOUT_S)
        self.assertEqual(failure.exception.args[0].code(), KafkaError._FENCED)
        newer.begin_transaction()
        send(newer, "ledger", 70)
        newer.commit_transaction(TIMEOUT_S)
        found = [number for _, number in self.read(self.consumer("auditors", ["ledger"]), 31)]
        self.assertEqual(found, [*range(10), *range(20, 30), *range(40, 50), 70])

    def test_a_client_logs_in_and_a_wrong_password_is_logged(self):
        self.start_node(settings=LOGINS)
        login = {"security.protocol": "sasl_plaintext", "sasl.mechanism": "PLAIN", "sasl.username": "alice"}
        metadata = self.producer({**login, "sasl.password": "alice-pw"}).list_topics(timeout=TIMEOUT_S)
        self.assertEqual(len(metadata.brokers), 1)
        refused = self.producer({**login, "sasl.password": "alice-PW", "log_level": 0})
        self.await_log('login refused: wrong password for "alice"')
        with self.assertRaises(KafkaException):
            refused.list_topics(timeout=3)

    def test_metrics_of_clients_and_of_the_node_reach_a_collector(self):
        collector = self.start_collector()
        variables = {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.server_port}",
            "OTEL_EXPORTER_OTLP_HEADERS": "api-key=not%20for%20all",
            "OTEL_METRIC_EXPORT_INTERVAL": "200",
            "OTEL_RESOURCE_ATTRIBUTES": "deployment.environment=test",
        }
        self.start_node(variables=variables)
        self.cluster.tool("kafka-client-metrics", "--alter", "--name", "all", "--metrics", "*", "--interval", 200)
        producer = self.producer({"client.id": "billing"})
        consumer = self.consumer("readers", ["orders"])
        missing = expected = [
            b"kafka_client_producer_connection_creation_total",
            b"kafka_client_consumer_connection_creation_total",
            b"kafka_server_client_metrics_instance_count",
            b"billing",
            b"deployment.environment",
        ]
        deadline = time.monotonic() + TIMEOUT_S
        while missing and time.monotonic() < deadline:
            producer.produce("orders", "paid")
            consumer.poll(0.01)
            line, headers, body = collector.received.get(timeout=TIMEOUT_S)
            self.assertEqual((line, headers["api-key"]), ("POST /v1/metrics HTTP/1.1", "not for all"))
            missing = [text for text in expected if text not in body]
        self.assertEqual(missing, [])
        self.assertEqual(producer.flush(TIMEOUT_S), 0)
        self.assertNotIn("not for all", self.node.log.read_text())


if __name__ == "__main__":
    unittest.main()
