"""Compares a scene under a `broker.demotion.mode` that acts with the same scene under `off`."""

import signal
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from harness import BenchError

from .nodes import NODES, SERVERS, Nodes, tool
from .scenes import Scene

# Each replication factor with each minimum ISR. Every node leads one partition of each topic.
TOPICS = {f"{minimum}-of-{replicas}": (replicas, minimum) for replicas in (1, 2, 3) for minimum in range(1, replicas + 1)}
WARM_UP_S, SETTLE_S, WRITE_INTERVAL_S, PAUSE_S = 8, 8, 0.2, 5
EXTRA_OUTAGE_MAX_S = 5
# No broker can notice a fault sooner. The runs' records are also matched with this tolerance.
NOTICED_WITHIN_S = 1

# A topic, a partition and a value of `acks`.
Stream = tuple[str, int, int]
STREAMS: list[Stream] = [(topic, index, acks) for topic in TOPICS for index in range(len(NODES)) for acks in (-1, 1)]


@dataclass(frozen=True)
class Write:
    value: bytes
    sent_at: float
    acknowledged_at: float


@dataclass
class Run:
    """The times count from the start of the fault."""

    longest_outage_s: dict[Stream, float] = field(default_factory=dict)
    # When each lost record was sent.
    lost: dict[Stream, list[float]] = field(default_factory=dict)
    demotions: list[str] = field(default_factory=list)
    healthy_demoted: bool = False


def pause(count: int, nodes: Nodes, victim: int, seconds: int) -> None:
    """Pauses the victim, and with a count of two also the node after it, for less than a session."""
    paused = [nodes.cluster.nodes[node] for node in _rotation(victim)[:count]]
    for process in paused:
        process.send_signal(signal.SIGSTOP)
    time.sleep(PAUSE_S)
    for process in paused:
        process.send_signal(signal.SIGCONT)
    time.sleep(max(0, seconds - PAUSE_S))


PAUSES: dict[str, Scene] = {"paused": partial(pause, 1), "two-paused": partial(pause, 2)}


def _rotation(first: int) -> list[int]:
    at = NODES.index(first)
    return [*NODES[at:], *NODES[:at]]


def _create_topics(victim: int) -> None:
    """The victim leads partition 0 in every run."""
    for topic, (replicas, minimum) in TOPICS.items():
        assignment = ",".join(":".join(map(str, _rotation(leader)[:replicas])) for leader in _rotation(victim))
        tool("kafka-topics", "--create", "--topic", topic, "--replica-assignment", assignment, "--config", f"min.insync.replicas={minimum}")


def _write(stop: threading.Event, writes: dict[Stream, list[Write]]) -> None:
    def on_delivery(stream: Stream, sent_at: float, error: KafkaError | None, message: Message) -> None:
        if error is None:
            writes[stream].append(Write(message.value(), sent_at, time.monotonic()))

    # A partition that waits must not delay the others, so each stream has a producer of its own.
    settings = {"bootstrap.servers": SERVERS, "log_level": 0, "topic.metadata.refresh.interval.ms": 2000}
    producers = {stream: Producer({**settings, "acks": stream[2]}) for stream in STREAMS}
    number = 0
    while not stop.wait(WRITE_INTERVAL_S):
        for stream, producer in producers.items():
            number += 1
            producer.produce(stream[0], str(number), partition=stream[1], on_delivery=partial(on_delivery, stream, time.monotonic()))
            producer.poll(0)


def _stored_values() -> set[bytes]:
    consumer = Consumer({"bootstrap.servers": SERVERS, "group.id": "g", "enable.auto.commit": False, "log_level": 0})
    consumer.assign([TopicPartition(topic, index, 0) for topic in TOPICS for index in range(len(NODES))])
    values: set[bytes] = set()
    while messages := consumer.consume(100_000, 5):
        values.update(message.value() for message in messages if not message.error())
    consumer.close()
    return values


def run(name: str, scene: Scene, seconds: int, at_controller: bool, properties: Sequence[str], keeps_logs: bool) -> Run:
    with Nodes(None, name.endswith("-shared"), properties, keeps_logs) as nodes:
        active = nodes.cluster.active_controller().id
        victim = active if at_controller else _rotation(active)[1]
        _create_topics(victim)
        stop = threading.Event()
        writes: dict[Stream, list[Write]] = defaultdict(list)
        writer = threading.Thread(target=_write, args=(stop, writes), daemon=True)
        writer.start()
        try:
            time.sleep(WARM_UP_S)
            if len(writes) < len(STREAMS):
                raise BenchError("the healthy cluster accepts no writes")
            begun = time.monotonic()
            scene(nodes, victim, seconds)
            time.sleep(SETTLE_S)
        finally:
            ended = time.monotonic()
            stop.set()
            writer.join()
        stored = _stored_values()
        result = Run(demotions=nodes.demotions())
        sick = _rotation(victim)[: {"healthy": 0, "two-paused": 2}.get(name, 1)]
        result.healthy_demoted = any(int(line.split(":")[0]) not in sick for line in result.demotions)
        for stream, acknowledged in writes.items():
            times = [begun, *(it.acknowledged_at for it in acknowledged if it.acknowledged_at > begun), ended]
            result.longest_outage_s[stream] = max(times[at + 1] - times[at] for at in range(len(times) - 1))
            result.lost[stream] = [it.sent_at - begun for it in acknowledged if it.value not in stored]
        return result


def harms(act: Run, off: Run, excuses_onset: bool) -> list[str]:
    """Describes each way in which acting was worse than doing nothing."""
    found = ["a healthy broker was demoted"] if act.healthy_demoted else []
    for stream in STREAMS:
        name = "{}-{} with acks={}".format(*stream)
        outage, baseline = act.longest_outage_s[stream], off.longest_outage_s[stream]
        if outage > baseline + EXTRA_OUTAGE_MAX_S:
            found.append(f"{name} had no writes for {outage:.0f} s instead of {baseline:.0f} s")
        excused = [0.0, *off.lost[stream]] if excuses_onset else off.lost[stream]
        if lost := [at for at in act.lost[stream] if all(abs(at - other) > NOTICED_WITHIN_S for other in excused)]:
            found.append(f"{name} lost {len(lost)} more records")
    return found
