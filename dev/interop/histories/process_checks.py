"""Checks that everything recovered, and that no node or client failed in a way that the faults do not explain."""

import re
import signal
from pathlib import Path

from history import ALLOWED, Anomalies, Event, History
from launcher import scan

# A JVM exits with 143 after SIGTERM. A node that has not installed its handler yet is ended by the signal.
CLEAN_STATUSES = (0, 143, -signal.SIGTERM)
JAVA_ERRORS = (
    "OutOfOrderSequence|UnknownProducerId|UnknownServer|CorruptRecord|InvalidRecordException|LogTruncation|"
    "OffsetOutOfRange|InvalidTxnState|InvalidPidMapping|InvalidRequest|Unexpected error|Unhandled error|SchemaException"
)
LIBRDKAFKA_ERRORS = (
    "OUT_OF_ORDER_SEQUENCE_NUMBER|UNKNOWN_PRODUCER_ID|INVALID_MSG|INVALID_RECORD|INVALID_TXN_STATE|INVALID_REQUEST|"
    "INVALID_PRODUCER_ID_MAPPING|_BAD_MSG|_LOG_TRUNCATION|_AUTO_OFFSET_RESET|_INCONSISTENT|_FATAL|_UNDERFLOW"
)
UNEXPECTED_ERRORS = re.compile(f"{JAVA_ERRORS}|{LIBRDKAFKA_ERRORS}")
TRUNCATION_ERRORS = ("OutOfOrderSequence", "OUT_OF_ORDER_SEQUENCE_NUMBER", "LogTruncation", "OffsetOutOfRange")
PARTITION = re.compile(r"\b[a-z]+-\d+\b")
# The time within which a producer reports the results of all records of one batch.
BATCH_CALLBACKS_S = 0.01


def liveness(history: History) -> Anomalies:
    for event in history.of("stuck"):
        yield "stuck", f"{event['who']}: {event['stack']}"
    for event in history.of("admin-hang"):
        yield "admin-hang", f"{event['who']}: {event['state']}"
    for event in history.of("recovered"):
        if (seconds := event["time"] - event["began"]) > history.options.recovery_s:
            yield "slow-recovery", f"{event['who']}: {seconds:.0f} s"
    for event in history.of("harness"):
        yield "harness", event["error"]
    if not history.of("fault"):
        yield "harness", "no fault was injected"
    if not history.of("complete"):
        yield "no-final-read", str([event for event in history.of("error") if event["who"] == "final"])


def crash_lines(folder: Path) -> list[str]:
    logs = sorted(folder.glob("[0-9].log"))
    lines = ((log.name, line) for log in logs for line in log.read_text(errors="replace").splitlines())
    return [f"{name}: {line}" for name, line in lines if "panic" in line or "invariant" in line]


def nodes(history: History) -> Anomalies:
    for event in history.of("exit"):
        is_expected = event["signal"] == "SIGKILL" or event["signal"] and event["status"] in CLEAN_STATUSES
        if not is_expected and not event["may_fail"]:
            yield "unexpected-exit", str(event)
    for line in crash_lines(history.folder):
        yield "panic-or-invariant", line
    for line in scan.findings(sorted(history.folder.glob("[0-9].log"))):
        yield "false-alarm", line


def _has_timed_out(history: History, event: Event) -> bool:
    options = history.options
    if event["op"] == "txn" and "clock" in options.faults:
        return True
    timeout_ms = options.transaction_timeout_ms if event["op"] == "txn" else 4 * options.request_timeout_ms
    return bool(event["time"] - event.get("began", event["time"]) > 0.9 * timeout_ms / 1000)


def _oldest_of_batch(event: Event, sends: list[Event]) -> Event:
    """A batch expires with its oldest record, and fails its later records too."""
    if event["op"] != "send":
        return event
    simultaneous = (send for send in sends if abs(send["time"] - event["time"]) < BATCH_CALLBACKS_S)
    batch = (send for send in simultaneous if all(send.get(key) == event[key] for key in ("who", "partition", "error")))
    return min(batch, key=lambda send: send["began"])


def client_errors(history: History) -> Anomalies:
    # A transaction reports the errors of its sends. Acknowledgements report a lost connection as UNKNOWN_SERVER_ERROR.
    sends = [send for send in history.sends.values() if not send["txn"]]
    for event in [*sends, *history.of("txn", "commit", "error")]:
        match = UNEXPECTED_ERRORS.search(event.get("error") or "")
        if not match or event.get("plan") == "zombie":
            continue
        if "Unexpected error code 15 " in event["error"] and history.options.kafka:
            yield f"share-coordinator-error-of-kafka{ALLOWED}", str(event)
        elif _has_timed_out(history, _oldest_of_batch(event, sends)):
            yield f"client-error {match[0]} after a timeout{ALLOWED}", str(event)
        elif match[0] in TRUNCATION_ERRORS:
            partitions = PARTITION.findall(event.get("partition", event["error"]))
            yield history.loss(f"client-error {match[0]}", *partitions), str(event)
        else:
            yield f"client-error {match[0]}", str(event)


CHECKS = (liveness, nodes, client_errors)
