#!/usr/bin/env python3
"""Writes an order with one Avro schema, and reads it with a newer one. Start the broker as `milena --schema-registry`."""

import argparse
import json
import sys
import uuid

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

TOPIC = "avro-orders"
ITEM = {"name": "item", "type": "string"}
# A new field needs a default, so that the new schema can read old records.
QUANTITY = {"name": "quantity", "type": "int", "default": 1}
OLD_SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [ITEM]})
NEW_SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [ITEM, QUANTITY]})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bootstrap-server", default="localhost:9092")
    parser.add_argument("--schema-registry", default="http://localhost:8081")
    options = parser.parse_args()
    registry = SchemaRegistryClient({"url": options.schema_registry})
    context = SerializationContext(TOPIC, MessageField.VALUE)

    # The serializer registers its schema under the subject avro-orders-value, and puts the id into each record.
    serialize = AvroSerializer(registry, OLD_SCHEMA)
    producer = Producer({"bootstrap.servers": options.bootstrap_server})
    producer.produce(TOPIC, serialize({"item": "apples"}, context))
    if producer.flush(30) > 0:
        sys.exit("The order was not written.")

    # The deserializer looks up the writer's schema by that id, and converts the record to its own schema.
    deserialize = AvroDeserializer(registry, NEW_SCHEMA)
    consumer = Consumer(
        {"bootstrap.servers": options.bootstrap_server, "group.id": str(uuid.uuid4()), "auto.offset.reset": "earliest"}
    )
    consumer.subscribe([TOPIC])
    message = consumer.poll(30)
    if message is None or message.error():
        sys.exit("The order was not read.")
    print(deserialize(message.value(), context))
    consumer.close()


if __name__ == "__main__":
    main()
