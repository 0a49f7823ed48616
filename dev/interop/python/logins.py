"""Logs in by librdkafka and says what it is told: logins.py BOOTSTRAP MECHANISM USER PASSWORD…"""

import sys

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

bootstrap, logins = sys.argv[1], sys.argv[2:]
for mechanism, user, password in zip(*[iter(logins)] * 3):
    errors = []
    client = AdminClient({
        "bootstrap.servers": bootstrap,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.username": user,
        "sasl.password": password,
        "error_cb": lambda error: errors.append(error.str()),
        "log_level": 0,
    })
    try:
        brokers = client.list_topics(timeout=5).brokers
        print(mechanism, user, "sees", len(brokers), "broker")
    except KafkaException:
        client.poll(1)
        # What comes before it names the port.
        told = {error.split(": ", 1)[-1].split(" (after ")[0] for error in errors if "SASL" in error}
        print(mechanism, user, "is told", sorted(told))
