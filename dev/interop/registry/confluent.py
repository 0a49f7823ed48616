"""Confluent's Python client: three formats, references and evolution. Arguments: bootstrap server and registry URL."""

import importlib
import json
import sys
import tempfile
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from grpc_tools import protoc

BOOTSTRAP, URL = sys.argv[1:]


def client() -> Any:
    """Returns a client with an empty cache."""
    return SchemaRegistryClient({"url": URL})


def through_kafka(topic: str, value: object, serializer: Any, deserializer: Any) -> Any:
    context = SerializationContext(topic, MessageField.VALUE)
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    producer.produce(topic, serializer(value, context), partition=0)
    assert producer.flush(30) == 0
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": topic, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    message = consumer.poll(30)
    assert message is not None and message.error() is None
    consumer.close()
    return deserializer(message.value(), context)


def evolves(subject: str, compatible: Schema, incompatible: Schema) -> None:
    client().register_schema(subject, compatible)
    assert not client().test_compatibility(subject, incompatible)
    try:
        client().register_schema(subject, incompatible)
    except SchemaRegistryError as error:
        assert error.http_status_code == 409, error
    assert client().get_versions(subject) == [1, 2]


def avro() -> None:
    item = {"type": "record", "name": "Item", "fields": [{"name": "name", "type": "string"}]}
    client().register_schema("item-avro", Schema(json.dumps(item), "AVRO"))

    def order(*more: object) -> Schema:
        text = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "item", "type": "Item"}, *more]})
        return Schema(text, "AVRO", [SchemaReference("Item", "item-avro", 1)])

    value = {"item": {"name": "apple"}}
    assert through_kafka("avro", value, AvroSerializer(client(), order()), AvroDeserializer(client())) == value
    evolves("avro-value", order({"name": "n", "type": "int", "default": 1}), order({"name": "m", "type": "int"}))


def json_schema() -> None:
    client().register_schema("item-json", Schema('{"type": "string"}', "JSON"))

    def order(**more: object) -> Schema:
        properties = {"item": {"$ref": "item.json"}, **more}
        schema = {"title": "Order", "type": "object", "properties": properties, "additionalProperties": False}
        return Schema(json.dumps(schema), "JSON", [SchemaReference("item.json", "item-json", 1)])

    value = {"item": "apple"}
    reader = JSONDeserializer(None, schema_registry_client=client())
    assert through_kafka("json", value, JSONSerializer(order(), client()), reader) == value
    evolves("json-value", order(n={"type": "integer"}), order(n={"type": "string"}))


def protobuf(folder: Path) -> None:
    def order(more: str) -> str:
        return f'syntax = "proto3"; import "item.proto"; message Order {{ Item item = 1; {more} }}'

    (folder / "item.proto").write_text('syntax = "proto3"; message Item { string name = 1; }')
    (folder / "order.proto").write_text(order(""))
    assert protoc.main(["protoc", f"-I{folder}", f"--python_out={folder}", "item.proto", "order.proto"]) == 0
    sys.path.insert(0, str(folder))
    kind = importlib.import_module("order_pb2").Order
    value = kind(item={"name": "apple"})
    writer, reader = ProtobufSerializer(kind, client()), ProtobufDeserializer(kind, None, client())
    assert through_kafka("proto", value, writer, reader) == value
    references = [SchemaReference("item.proto", "item.proto", 1)]
    compatible, incompatible = (Schema(order(f"{it} n = 2;"), "PROTOBUF", references) for it in ("int32", "string"))
    evolves("proto-value", compatible, incompatible)


avro()
json_schema()
with tempfile.TemporaryDirectory() as temporary:
    protobuf(Path(temporary))
print("  confluent-kafka: three formats with references and evolution")
