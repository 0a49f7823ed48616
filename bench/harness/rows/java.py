"""Apache Kafka's own performance tools as the clients, with their default settings and records of 200 bytes.

They start a new JVM in each round, so they often limit the throughput.
"""

import re

from launcher import KAFKA_RELEASE

from .. import BenchError, tools
from ..row import CPU_PER_MILLION, RECORD_RATE, Figures, Row, Session
from .throughput import JSON_RECORD_BYTES

SECTION = "Java clients"
PRODUCED, CONSUMED = 600_000, 2_000_000
METRICS = (CPU_PER_MILLION, RECORD_RATE)


def run_tool(session: Session, name: str, *arguments: object) -> str:
    bootstrap = ["--bootstrap-server", session.cluster.bootstrap()]
    return tools.run([tools.APACHE_KAFKA, KAFKA_RELEASE, "tool", name, *bootstrap, *arguments])


def produce(session: Session) -> Figures:
    topic, count = session.topic(6), session.scaled(PRODUCED)
    tools.touch_memory(count * JSON_RECORD_BYTES)

    def work() -> Figures:
        load = ["--num-records", count, "--record-size", 200, "--throughput", -1]
        output = run_tool(session, "kafka-producer-perf-test", "--topic", topic, *load)
        totals = re.findall(r"(\d+) records sent, ([\d.]+) records/sec", output)
        if not totals or int(totals[-1][0]) != count:
            raise BenchError(f"not all of {count} records were sent: {output[-200:]}")
        return {"records": count, "rps": float(totals[-1][1])}

    return session.measure(work)


def fill(session: Session) -> None:
    session.prepared = session.topic()
    session.generate("replay", topic=session.prepared, count=session.scaled(CONSUMED))


def consume(session: Session) -> Figures:
    count = session.scaled(CONSUMED)

    def work() -> Figures:
        load = ["--num-records", count, "--group", session.name(), "--timeout", 60_000]
        output = run_tool(session, "kafka-consumer-perf-test", "--topic", session.prepared, *load)
        names, values = (line.split(", ") for line in output.splitlines()[-2:])
        totals = dict(zip(names, values, strict=False))
        if int(totals.get("data.consumed.in.nMsg", 0)) < count:
            raise BenchError(f"not all of {count} records arrived: {output[-200:]}")
        return {"records": int(totals["data.consumed.in.nMsg"]), "rps": float(totals["fetch.nMsg.sec"])}

    return session.measure(work)


ROWS = [
    Row("java-producer", SECTION, "kafka-producer-perf-test", METRICS, produce, seconds=75),
    Row("java-consumer", SECTION, "kafka-consumer-perf-test", METRICS, consume, prepare=fill, seconds=60),
]
