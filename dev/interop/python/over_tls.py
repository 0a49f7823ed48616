"""Writes a record by kafka-python over TLS, and prints it as it is read: over_tls.py BOOTSTRAP TOPIC FOLDER_OF_CERTIFICATES"""

import sys

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

bootstrap, topic, folder = sys.argv[1:]
keys = {
    "bootstrap_servers": bootstrap,
    "security_protocol": "SSL",
    "ssl_cafile": f"{folder}/ca.pem",
    "ssl_certfile": f"{folder}/client.crt",
    "ssl_keyfile": f"{folder}/client.key",
}
producer = KafkaProducer(**keys)
written = producer.send(topic, b"by python", partition=0).get(timeout=30)
producer.close()
consumer = KafkaConsumer(consumer_timeout_ms=30_000, **keys)
partition = TopicPartition(topic, 0)
consumer.assign([partition])
consumer.seek(partition, written.offset)
print(next(consumer).value.decode())
consumer.close()
