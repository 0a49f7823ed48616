"""Reads and writes a cluster as its clients do, with librdkafka."""

import json
import re
import time
import urllib.request
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ConfigResource,
    OffsetSpec,
    ResourcePatternType,
    ResourceType,
)
from model import Log, Position, Record, State, Topic
from nodes import TIMEOUT_S, Cluster, Failure

GROUPS = ("g1", "g2")
SHARE_GROUP = "queue"
READ_TIMEOUT_S = TIMEOUT_S / 4


class Unavailable(Exception):
    """A read has failed, and may succeed later."""


def settings(cluster: Cluster) -> dict[str, Any]:
    return {"bootstrap.servers": cluster.bootstrap, "allow.auto.create.topics": False, "log_level": 0, "reconnect.backoff.max.ms": 500, "enable.sparse.connections": False, "error_cb": lambda _: None}


def results(futures: Mapping[Any, Future[Any]]) -> dict[Any, Any]:
    return {key: future.result() for key, future in futures.items()}


def rest(cluster: Cluster, path: str, body: object = None, method: str | None = None) -> Any:
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(cluster.registry + path, data, {"content-type": "application/json"}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT_S) as response:
        return json.load(response)


def observe(cluster: Cluster) -> State:
    """Everything that clients can see, except for logs without a running replica and tiered logs without their bucket."""
    try:
        admin = AdminClient({**settings(cluster), "socket.timeout.ms": int(READ_TIMEOUT_S * 1000)})
        state = State(describe_topics(admin))
        running = {node.id for node in cluster.running()}
        for name, _, log in state.logs():
            log.is_readable = bool(running & set(log.replicas)) and (cluster.bucket.is_up or not state.topics[name].is_tiered)
        read_logs(cluster, admin, {(name, index): log for name, index, log in state.logs() if log.is_readable})
        for group in GROUPS:
            with closing(Consumer({**settings(cluster), "group.id": group})) as consumer:
                partitions = [TopicPartition(name, index) for name, index, _ in state.logs()]
                listed = consumer.committed(partitions, READ_TIMEOUT_S) if partitions else []
            state.offsets |= {(group, it.topic, it.partition): it.offset for it in listed if it.offset >= 0}
        every = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
        state.acls = {acl.principal for acl in admin.describe_acls(every).result()}
        state.schemas = {it["id"]: it["subject"] for it in rest(cluster, "/schemas")}
        state.shares = {position: start for position, start in share_offsets(cluster).items() if state.log(*position[1:])}
        return state
    except (KafkaException, OSError) as error:
        raise Unavailable(f"the cluster cannot be read: {error}") from None


def share_offsets(cluster: Cluster) -> dict[Position, int]:
    succeeded, text = cluster.shell.attempt("kafka-share-groups", *cluster.connect, "--describe", "--group", SHARE_GROUP)
    if not succeeded and "not found" not in text:
        raise Unavailable(f"the share group cannot be described: {text}")
    rows = re.findall(rf"^{SHARE_GROUP} +(\S+) +(\d+) +(\d+)", text, re.MULTILINE)
    return {(SHARE_GROUP, name, int(index)): int(start) for name, index, start in rows}


def accept_records(cluster: Cluster, name: str, ends: Mapping[int, int]) -> dict[int, int]:
    """Runs a share consumer until it has passed these offsets. Returns the offset after each partition's last record."""
    if not any(ends.values()):
        # librdkafka does not leave a group if it is closed while it joins, so the member would stay until its session expires.
        return {}
    deadline, accepted = time.monotonic() + TIMEOUT_S, {}
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": SHARE_GROUP, "log_level": 0}) as consumer:
        consumer.subscribe([name])
        while any(accepted.get(index, 0) < end for index, end in ends.items()):
            if time.monotonic() > deadline:
                raise Failure(f"the share group has reached {accepted} instead of {ends} in {name}")
            for record in consumer.poll(0.5):
                if not record.error():
                    accepted[record.partition()] = max(accepted.get(record.partition(), 0), record.offset() + 1)
        if errors := [error for error in consumer.commit_sync(TIMEOUT_S).values() if error]:
            raise Failure(f"the share group cannot accept its records: {errors[0]}")
    return accepted


def describe_topics(admin: AdminClient) -> dict[str, Topic]:
    names = [name for name in admin.list_topics(timeout=READ_TIMEOUT_S).topics if not name.startswith("_")]
    if not names:
        return {}
    configs = {resource.name: entries for resource, entries in results(admin.describe_configs([ConfigResource("topic", it) for it in names])).items()}
    topics = {}
    for name, described in results(admin.describe_topics(TopicCollection(names))).items():
        own = {key: it.value for key, it in configs[name].items() if it.source == 1 and "throttled" not in key and not key.startswith("mirror.")}
        logs = [Log(replicas=[node.id for node in it.replicas]) for it in sorted(described.partitions, key=lambda it: it.id)]
        topics[name] = Topic(str(described.topic_id).translate(str.maketrans("+/", "-_")), own, logs)
        if (stored := configs[name].get("mirror.configs")) and stored.value:
            topics[name].configs_in_source = json.loads(stored.value).get("source")
    return topics


def read_logs(cluster: Cluster, admin: AdminClient, logs: dict[tuple[str, int], Log]) -> None:
    if not logs:
        return
    for spec, attribute in ((OffsetSpec.earliest(), "start"), (OffsetSpec.latest(), "end")):
        for key, found in results(admin.list_offsets({TopicPartition(*key): spec for key in logs}, request_timeout=READ_TIMEOUT_S)).items():
            setattr(logs[key.topic, key.partition], attribute, found.offset)
    consumer = Consumer({**settings(cluster), "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True,
                         "isolation.level": "read_committed", "auto.offset.reset": "error", "check.crcs": True,
                         "fetch.wait.max.ms": 30, "fetch.error.backoff.ms": 100})
    try:
        unread = {key for key, log in logs.items() if log.start < log.end}
        consumer.assign([TopicPartition(*key, logs[key].start) for key in unread])
        deadline = time.monotonic() + READ_TIMEOUT_S
        while unread:
            if time.monotonic() > deadline:
                raise Unavailable(f"a consumer does not reach the end of {[(key, logs[key].start, max(logs[key].records, default=None), logs[key].end) for key in unread]}")
            message: Any = consumer.poll(0.5)
            if message is not None:
                key, error = (message.topic(), message.partition()), message.error()
                if error is None:
                    value = message.value()
                    logs[key].records[message.offset()] = Record(message.key().decode(), value and value.decode())
                elif error.code() != KafkaError._PARTITION_EOF:
                    raise Unavailable(f"a consumer of {key} fails: {error}")
                elif message.offset() >= logs[key].end:
                    unread.discard(key)
    finally:
        consumer.close()


class Writer:
    """An idempotent producer. With an id, it has begun a transaction."""

    def __init__(self, cluster: Cluster, compression: str, transactional_id: str | None) -> None:
        self.cluster = cluster
        self.errors: list[str] = []
        self.acknowledged: list[tuple[str, int, int, Record]] = []
        transactional = {"transactional.id": transactional_id, "transaction.timeout.ms": 600000} if transactional_id else {}
        self.producer = Producer({**settings(cluster), "enable.idempotence": True, "compression.type": compression,
                                  "batch.num.messages": 7, "message.timeout.ms": int(3 * TIMEOUT_S * 1000), **transactional})
        self.producer.list_topics(timeout=TIMEOUT_S)
        if transactional_id:
            self.producer.init_transactions(TIMEOUT_S)
            self.producer.begin_transaction()

    def send(self, records: Sequence[tuple[str, int, Record]]) -> None:
        for name, index, record in records:
            def on_delivery(error: KafkaError | None, message: Any, record: Record = record) -> None:
                if error:
                    self.errors.append(f"{message.topic()}-{message.partition()}: {error}")
                else:
                    self.acknowledged.append((message.topic(), message.partition(), message.offset(), record))
            self.producer.produce(name, record.value, record.key, index, on_delivery=on_delivery)

    def flush(self) -> None:
        if self.producer.flush(3 * TIMEOUT_S + 5) or self.errors:
            raise Failure(f"a producer cannot write: {self.errors[:1]}")

    def send_offset(self, group: str, name: str, index: int, offset: int) -> None:
        consumer = Consumer({**settings(self.cluster), "group.id": group})
        self.producer.send_offsets_to_transaction([TopicPartition(name, index, offset)], consumer.consumer_group_metadata(), TIMEOUT_S)
        consumer.close()

    def finish(self, commits: bool) -> None:
        (self.producer.commit_transaction if commits else self.producer.abort_transaction)(TIMEOUT_S)


def commit(cluster: Cluster, group: str, name: str, index: int, offset: int) -> None:
    try:
        with closing(Consumer({**settings(cluster), "group.id": group})) as consumer:
            [partition] = consumer.commit(offsets=[TopicPartition(name, index, offset)], asynchronous=False)
    except KafkaException as error:
        raise Unavailable(f"{group} cannot commit: {error}") from None
    if partition.error:
        raise Unavailable(f"{group} cannot commit: {partition.error}")
