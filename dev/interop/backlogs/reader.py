"""Prints a topic's records with kafka-python until it is killed. `readers.rs` describes its arguments."""

import os
import sys

from kafka import KafkaConsumer

bootstrap, topic, group = sys.argv[1:]
settings = {"bootstrap_servers": bootstrap, "group_id": group, "auto_offset_reset": "earliest"}
if "READER_CA" in os.environ:
    settings.update(security_protocol="SSL", ssl_cafile=os.environ["READER_CA"])
if "READER_RACK" in os.environ:
    settings["client_rack"] = os.environ["READER_RACK"]
if "READER_CLIENT_ID" in os.environ:
    settings["client_id"] = os.environ["READER_CLIENT_ID"]
if "READER_COMMITTED" in os.environ:
    settings["isolation_level"] = "read_committed"

for record in KafkaConsumer(topic, **settings):
    sys.stdout.buffer.write(b"%d %d %s\n" % (record.partition, record.offset, record.value))
    sys.stdout.buffer.flush()
