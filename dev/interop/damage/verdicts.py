"""Applies one fault to each of a node's topics, and checks that the node reports and repairs exactly those."""

import re
import shutil
import tempfile
from collections.abc import Mapping
from pathlib import Path

from faults import Fault, Verdict, middle_batch
from launcher import Node, scan
from results import expect, expect_none, require
from testbed import Testbed, await_pass, folder_of


def content_of(path: Path) -> bytes | None:
    """Returns None if the file is missing or unreadable."""
    try:
        return path.read_bytes()
    except OSError:
        return None


class DamagedFile:
    def __init__(self, fault: Fault, folder: Path) -> None:
        self.verdict = fault.verdict
        self.path = fault.file_in(folder)
        # A finding has to include this offset.
        self.offset = middle_batch(self.path).base_offset if self.path.suffix == ".log" else -1
        self.original = content_of(self.path)
        fault.change(self.path)
        self.content = content_of(self.path)


class Damage:
    """Creating it damages the files. `faults` has the topics' names as keys."""

    def __init__(self, testbed: Testbed, faults: Mapping[str, Fault], node: Node | None = None) -> None:
        self.testbed = testbed
        self.node = node or testbed.victim
        self.files = {topic: DamagedFile(fault, folder_of(self.node, topic)) for topic, fault in faults.items()}
        self.to_repair = [topic for topic, file in self.files.items() if file.verdict is Verdict.REPAIRED]

    def findings(self) -> list[dict[str, str]]:
        """The labels of each finding in the metrics."""
        self.testbed.require_alive()
        return [dict(re.findall(r'(\w+)="([^"]*)"', labels)) for labels in self.node.metric("milena_log_damaged_file")]

    def await_findings(self) -> None:
        def unexpected() -> list[str]:
            return sorted({finding["topic"] for finding in self.findings()} ^ set(self.to_repair))

        def not_rebuilt() -> list[str]:
            files = ((topic, file) for topic, file in self.files.items() if file.verdict is Verdict.REBUILT)
            return [topic for topic, file in files if content_of(file.path) == file.content]

        expect_none("not rebuilt", not_rebuilt)
        expect_none("not found, or reported against their verdict", unexpected)

    def check_reports(self) -> None:
        """The metric, the log, the doctor and the console must name the same broker, file and offsets."""
        self.await_findings()
        await_pass(self.node)
        findings = self.findings()
        broker_page = self.node.page("console.listener", f"/brokers/{self.node.id}")
        reports = {
            "log": self.node.log.read_text(),
            "doctor": self.testbed.doctor(),
            # A finding links the names of its partitions.
            "dashboard": re.sub(r"</?a\b[^>]*>", "", self.node.page("console.listener", "/")),
        }

        for topic in self.to_repair:
            finding = self._finding_of(topic, findings)
            place = f"{re.escape(finding['file'])}.*{finding['first_offset']} to {finding['last_offset']}"
            require(re.search(place, broker_page), f"the broker's page lacks {finding}")
            for name, text in reports.items():
                require(re.search(f"{topic}-0 on broker {self.node.id} .*{place}", text), f"the {name} lacks {finding}")

    def _finding_of(self, topic: str, findings: list[dict[str, str]]) -> dict[str, str]:
        offset = self.files[topic].offset
        of_topic = [finding for finding in findings if finding["topic"] == topic]
        covering = [found for found in of_topic if int(found["first_offset"]) <= offset <= int(found["last_offset"])]
        require(covering, f"no finding of {topic} includes the damaged offset {offset}: {of_topic}")
        return covering[0]

    def require_untouched(self) -> None:
        for topic in self.to_repair:
            file = self.files[topic]
            require(content_of(file.path) == file.content, f"{file.path} was changed")

    def repair_in_place(self) -> None:
        """Runs the command that the doctor prints. Each file must get its old bytes, while its replica stays in sync."""
        self.require_untouched()
        shrinks = self._isr_shrinks()
        commands = re.findall(r"`[^`]*kafka-configs[^`]*(--alter [^`]*repair[^`]*)`", self.testbed.doctor())
        require(commands, "the doctor prints no command that enables the repair")
        self.testbed.tool("kafka-configs", *commands[0].split())
        self.testbed.records.write(self.to_repair, 3)
        self.await_restored()

        advice = f"Broker {self.node.id} has repaired {len(self.to_repair)} damaged segment"
        expect("the doctor reports the repairs", lambda: advice in self.testbed.doctor())
        for topic in self.to_repair:
            file = self.files[topic]
            kept = [path.read_bytes() for path in file.path.parent.glob("*.damaged-*")]
            require(kept == [file.content or b""], f"the damaged file of {topic} is not kept")
        require(self._isr_shrinks() == shrinks, "a replica has left an ISR")
        self.testbed.verify_replicas(self.to_repair, (3, 2, 1))

    def await_restored(self) -> None:
        def not_restored() -> list[str]:
            files = ((topic, self.files[topic]) for topic in self.to_repair)
            return [topic for topic, file in files if content_of(file.path) != file.original]

        expect_none("not restored", not_restored)
        expect("all findings have ended", lambda: not self.findings())

    def _isr_shrinks(self) -> float:
        """The damaged node leads the topics."""
        return sum(self.node.metric("kafka_server_replicamanager_isrshrinks_total").values())

    def replace_by_hand(self) -> None:
        """Follows the manual, with writes meanwhile, and then reads every replica."""
        topics = [topic for topic in self.files if topic in self.testbed.records.committed]
        self.require_untouched()
        with self.testbed.victim_stopped():
            for topic in self.to_repair:
                shutil.move(self.files[topic].path.parent, tempfile.mkdtemp(dir=self.testbed.folder))
            self.testbed.records.write(topics, 3)
        self.testbed.await_in_sync(self.files)
        self.testbed.verify_replicas(topics, (3, 2, 1))

        require(not self.findings(), f"a new copy is damaged: {self.findings()}")
        false_alarms = scan.findings(node.log for node in self.testbed.running() if node is not self.node)
        require(not false_alarms, f"a false alarm: {false_alarms[:1]}")
        for verdict in Verdict:
            if names := [topic for topic, file in self.files.items() if file.verdict is verdict]:
                print(f"    {verdict.value}: {' '.join(names)}", flush=True)
