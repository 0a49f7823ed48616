"""Plants every kind of anomaly in a valid history, and expects exactly that kind."""

import struct
import tempfile
import unittest
from pathlib import Path

import report
from history import AFTER_UNCLEAN_ELECTION, ALLOWED, History
from options import Options
from replica_checks import BATCH_HEADER


def batch(offset, key, value, epoch=0, checksum=0):
    record = bytes([0, 0, 0, 2 * len(key)]) + key + bytes([2 * len(value)]) + value + b"\0"
    header = BATCH_HEADER.pack(offset, 50 + len(record), epoch, 2, checksum, 0, 0, 0, 0, -1, -1, -1, 1)
    return header + struct.pack("B", 2 * len(record)) + record


class ChecksTest(unittest.TestCase):
    """The valid history has the values 1 to 3 in plain-0, and the committed transaction 100 with 4 and 5 in txn-0."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.options = Options()
        self.events = []
        self.final = {"plain-0": {0: 1, 1: 2, 2: 3}, "txn-0": {0: 4, 1: 5}}
        self.add("cluster", "fault", name="kill")
        self.add("cluster", "replicas", of={"plain-0": [1, 2], "compact-0": [1, 2], "txn-0": [1, 2]})
        for node in (1, 2):
            self.store(node, "txn-0", batch(0, b"k", b"a"))
        for offset, value in self.final["plain-0"].items():
            self.send(value, "plain-0", offset)
        self.transaction(100, "ok", {0: 4, 1: 5})

    def add(self, who, op, **fields):
        self.events.append({"time": len(self.events) + 1, "who": who, "op": op, **fields})

    def invoke(self, value, partition, txn=0, key=None, tombstone=False):
        self.add("send-0", "send", type="invoke", value=value, partition=partition, key=key, txn=txn, tombstone=tombstone)

    def send(self, value, partition, offset, **fields):
        self.invoke(value, partition, **fields)
        self.add("send-0", "send", type="ok", value=value, offset=offset)

    def transaction(self, txn, outcome, values, plan="commit"):
        for offset, value in values.items():
            self.send(value, "txn-0", offset, txn=txn)
        if plan != "abort":
            self.add("txn-0", "txn", type="invoke", txn=txn)
        self.add("txn-0", "txn", type=outcome, txn=txn, plan=plan, began=len(self.events), error=None)

    def poll(self, who, partition, values):
        self.add(who, "poll", records=[[partition, offset, value] for offset, value in values.items()])

    def commit(self, offset, outcome="ok"):
        self.add("g-0", "commit", type=outcome, group="g", offsets={"plain-0": offset}, began=len(self.events))

    def deliver(self, choice, count, who="share-0"):
        record = {"value": 9, "offset": 0, "count": count, "choice": choice}
        self.add(who, "deliver", partition="queue-0", **record)
        self.add(who, "acknowledge", type="ok", began=len(self.events), error="", **record)

    def enqueue(self):
        self.send(9, "queue-0", 0)
        self.final["queue-0"] = {0: 9}

    def store(self, node, partition, *batches):
        directory = self.folder / "disks" / f"disk{node}a" / partition
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "0.log").write_bytes(b"".join(batches))

    def expect(self, *kinds, is_complete=True):
        before = list(self.events)
        for partition, values in self.final.items():
            self.poll("final", partition, values)
        if is_complete:
            self.add("final", "complete")
        self.assertEqual(set(report.find_anomalies(History(self.options, self.events, self.folder))), set(kinds))
        self.events = before

    def test_a_valid_history_passes(self):
        self.expect()

    def test_two_values_at_one_offset(self):
        self.invoke(6, "plain-0")
        self.poll("a-0", "plain-0", {2: 6})
        self.expect("inconsistent-offset", "read-then-lost")

    def test_a_lost_write(self):
        del self.final["plain-0"][2]
        self.expect("lost-write")

    def elect_unclean(self, topic, index, is_active=True):
        self.options.kafka = [1]
        decision = f"Setting new leader for topicId a-Q, partition {index} to 2 using an unclean election. Previous\n"
        change = f"UNCLEAN partition change for {topic}-{index} with topic ID a-Q: isr: [] -> [2]\n"
        (self.folder / "1.log").write_text(decision + change if is_active else change)

    def test_only_kafkas_unclean_election_in_its_partition_excuses_a_loss(self):
        del self.final["plain-0"][2]
        for election in [("plain", 1, True), ("txn", 0, True), ("plain", 0, False)]:
            self.elect_unclean(*election)
            self.expect("lost-write")
        self.elect_unclean("plain", 0)
        self.expect(f"lost-write{AFTER_UNCLEAN_ELECTION}")
        self.options.kafka = [2]
        self.expect("lost-write")

    def test_an_unclean_election_excuses_a_torn_transaction_but_no_duplicate(self):
        self.elect_unclean("txn", 0)
        self.final["txn-0"] = {0: 4, 2: 4}
        self.expect(f"lost-write{AFTER_UNCLEAN_ELECTION}", f"torn-transaction{AFTER_UNCLEAN_ELECTION}", "duplicate")

    def test_an_unclean_election_excuses_only_the_offsets_of_its_groups(self):
        self.commit(2)
        self.add("g-0", "committed", group="g", offsets={"plain-0": 1}, began=len(self.events) + 1)
        self.elect_unclean("__consumer_offsets", 0)
        self.expect("offset-went-back")
        self.elect_unclean("__consumer_offsets", 1)
        self.expect(f"offset-went-back{AFTER_UNCLEAN_ELECTION}")

    def test_an_unclean_election_excuses_only_errors_that_name_its_partition(self):
        self.elect_unclean("plain", 0)
        self.add("a-0", "error", error="LogTruncationException: divergent offsets {plain-0=3}")
        self.expect(f"client-error LogTruncation{AFTER_UNCLEAN_ELECTION}")
        self.events[-1]["error"] = "LogTruncationException"
        self.expect("client-error LogTruncation")

    def test_a_duplicate(self):
        self.final["plain-0"][3] = 3
        self.expect("duplicate")

    def test_only_an_expired_batch_excuses_a_duplicate(self):
        self.invoke(6, "plain-0")
        self.invoke(7, "plain-0")
        self.add("send-0", "send", type="info", value=6, error="TimeoutException: Expiring 1 record")
        failure = self.events[-1]
        self.add("send-0", "send", type="ok", value=7, offset=4)
        self.final["plain-0"] |= {3: 7, 4: 7}
        self.expect(f"duplicate-after-timeout{ALLOWED}")
        failure["error"] = "NotEnoughReplicasException"
        self.expect("duplicate")

    def test_reordered_sends(self):
        self.send(6, "plain-0", 4)
        self.send(7, "plain-0", 3)
        self.final["plain-0"] |= {3: 7, 4: 6}
        self.expect("nonmonotonic-send")

    def test_a_visible_aborted_transaction(self):
        self.transaction(101, "fail", {3: 6}, plan="abort")
        self.expect()
        self.final["txn-0"][3] = 6
        self.expect("aborted-read")

    def test_a_read_before_the_commit(self):
        self.send(6, "txn-0", 3, txn=101)
        self.poll("a-0", "txn-0", {3: 6})
        self.transaction(101, "ok", {})
        self.final["txn-0"][3] = 6
        self.expect("read-before-commit")

    def test_a_torn_transaction(self):
        self.transaction(101, "info", {3: 6, 4: 7})
        self.expect()
        self.final["txn-0"][3] = 6
        self.expect("torn-transaction")

    def test_the_commit_of_a_zombie(self):
        self.transaction(101, "ok", {}, plan="zombie")
        self.expect("zombie-commit")

    def test_the_write_of_a_zombie(self):
        self.send(6, "txn-0", 3, txn=101)
        self.add("txn-0", "fenced", txn=101, last_value=6)
        self.invoke(7, "txn-0", txn=101)
        self.expect()
        self.add("send-0", "send", type="ok", value=7, offset=5)
        self.expect("zombie-write")

    def test_missing_and_repeated_copies(self):
        self.add("final", "committed", group="copy", offsets={"plain-0": 1}, began=0)
        self.expect("not-exactly-once")
        self.send(6, "copies-0", 0, key="1")
        self.final["copies-0"] = {0: 6}
        self.expect()
        self.send(7, "copies-0", 1, key="1")
        self.final["copies-0"][1] = 7
        self.expect("not-exactly-once")

    def test_a_reader_that_skips(self):
        self.poll("a-0", "plain-0", {0: 1, 2: 3})
        self.expect("poll-skip")

    def test_a_reader_that_goes_back(self):
        self.poll("a-0", "plain-0", {0: 1, 1: 2})
        self.poll("a-0", "plain-0", {1: 2})
        self.expect("nonmonotonic-poll")

    def test_a_reader_continues_exactly_where_it_seeks(self):
        self.poll("a-0", "plain-0", {0: 1, 1: 2})
        self.add("a-0", "seek", partition="plain-0", offset=1)
        seek = self.events[-1]
        self.poll("a-0", "plain-0", {1: 2})
        self.expect()
        seek["offset"] = 0
        self.expect("poll-skip")

    def test_a_group_that_misses_a_value(self):
        self.add("a-0", "reader", group="a", topic="plain")
        self.poll("a-0", "plain-0", {0: 1, 1: 2})
        self.expect("unseen")
        self.poll("a-1", "plain-0", {2: 3})
        self.expect()

    def test_compaction_that_loses_the_newest_record(self):
        self.send(6, "compact-0", 0, key="k")
        self.send(7, "compact-0", 1, key="k")
        self.final["compact-0"] = {0: 6}
        self.expect("compaction-lost-newest")
        self.final["compact-0"] = {}
        self.expect("compaction-lost-newest")
        self.send(8, "compact-0", 2, key="k", tombstone=True)
        self.expect()

    def test_a_committed_offset_that_goes_back(self):
        self.commit(1)
        first = self.events[-1]
        self.commit(2)
        self.add("g-0", "committed", group="g", offsets={"plain-0": 1}, began=len(self.events) + 1)
        self.expect("offset-went-back")
        first["type"] = "info"
        self.expect(f"late-commit{ALLOWED}")

    def test_a_member_that_starts_below_the_committed_offset(self):
        self.commit(2)
        self.add("g-1", "assigned", partitions=["plain-0"])
        self.poll("g-1", "plain-0", {0: 1})
        self.expect("offset-went-back")

    def test_deliveries(self):
        self.enqueue()
        self.expect("never-delivered")
        self.deliver("release", 1)
        self.expect("released-but-never-returned")
        self.deliver("accept", 2)
        self.expect()
        self.deliver("accept", 3, who="share-1")
        self.expect("delivered-after-accept")

    def test_replicas_that_differ(self):
        self.store(1, "plain-0", batch(0, b"k", b"a"), batch(1, b"k", b"b"))
        for second, kinds in [
            (batch(1, b"k", b"b"), []),
            (b"", ["replicas-differ"]),
            (batch(1, b"k", b"c"), ["replicas-differ"]),
            (batch(1, b"k", b"b", epoch=1), ["replicas-differ"]),
            (batch(1, b"k", b"b", checksum=1), ["replicas-differ"]),
        ]:
            self.store(2, "plain-0", batch(0, b"k", b"a"), second)
            self.expect(*kinds)

    def test_only_a_tiered_replica_may_lack_a_prefix(self):
        self.store(1, "plain-0", batch(0, b"k", b"a"), batch(1, b"k", b"b"))
        self.store(2, "plain-0", batch(1, b"k", b"b"))
        self.expect("replicas-differ")
        self.options.tiered = True
        self.expect()

    def test_compacted_replicas_that_differ(self):
        self.store(1, "compact-0", batch(0, b"k", b"a"), batch(1, b"k", b"b"))
        self.store(2, "compact-0", batch(1, b"k", b"b"))
        self.expect()
        self.store(2, "compact-0", batch(0, b"k", b"a"))
        self.expect("compacted-replicas-differ")

    def test_disks_without_records(self):
        for node in (1, 2):
            self.store(node, "txn-0")
        self.expect("harness")

    def test_liveness(self):
        self.expect("no-final-read", is_complete=False)
        self.add("a-0", "stuck", stack="")
        self.add("a-0", "admin-hang", state="")
        self.add("b-0", "recovered", began=-31)
        self.expect("stuck", "admin-hang", "slow-recovery")

    def test_a_run_without_faults(self):
        del self.events[0]
        self.expect("harness")

    def test_failed_nodes(self):
        self.add("cluster", "exit", signal="SIGKILL", status=-9, may_fail=False)
        self.add("cluster", "exit", signal="SIGTERM", status=0, may_fail=False)
        self.expect()
        self.add("cluster", "exit", signal=None, status=0, may_fail=False)
        (self.folder / "1.log").write_text("thread 'a' panicked at log.rs:1\n")
        self.expect("unexpected-exit", "panic-or-invariant")

    def test_false_alarm(self):
        (self.folder / "1.log").write_text("WARN Found damage in 0.log. See docs/operations/damaged-files.md.\n")
        self.expect("false-alarm")

    def test_client_errors(self):
        self.add("share-0", "error", error="KafkaException: Unexpected error code 15 while fetching")
        self.add("rd_send-0", "error", error="OUT_OF_ORDER_SEQUENCE_NUMBER: Broker received an out of order sequence")
        self.expect("client-error Unexpected error", "client-error OUT_OF_ORDER_SEQUENCE_NUMBER")

    def fail_send(self, value, partition, began, time):
        self.invoke(value, partition)
        self.events[-1]["time"] = began
        self.add("send-0", "send", type="info", value=value, error="OutOfOrderSequenceException", time=time)

    def test_only_the_records_of_an_expired_batch_may_fail(self):
        allowed = f"client-error OutOfOrderSequence after a timeout{ALLOWED}"
        self.fail_send(6, "plain-0", began=100, time=1000)
        self.fail_send(7, "plain-0", began=999, time=1000.001)
        self.expect(allowed)
        for partition, time in (("plain-1", 1000.001), ("plain-0", 1000.1)):
            self.fail_send(8, partition, began=999, time=time)
            self.expect(allowed, "client-error OutOfOrderSequence")
            del self.events[-2:]
