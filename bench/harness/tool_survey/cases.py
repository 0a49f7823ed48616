"""The commands and pages, and the files that they read. `bench/load/survey/inventory.go` creates what they name."""

import fnmatch
import json
from collections.abc import Sequence
from dataclasses import dataclass

from .. import BenchError


@dataclass(frozen=True)
class Case:
    """`line` is a command without its bootstrap server, or the path of a page.

    Many tools exit with 0 after an error, so the output must also match the regular expression `shows`. In both,
    `{last}` is the number of the last item. In `line`, `{each:--group=group}` repeats that word for every number, and
    `{all:topic}` is a list of all these names with commas.
    """

    name: str
    line: str
    # The exit status of Milena's own commands is reliable, so they need none.
    shows: str = ""

    @property
    def is_page(self) -> bool:
        return self.line.startswith("/")

    @property
    def has_peer(self) -> bool:
        """Whether Apache Kafka has the same command."""
        return self.line.startswith("kafka-")

    def words(self, size: int) -> list[str]:
        words = []
        for word in self.line.replace("{last}", str(size - 1)).split():
            kind, _, prefix = word.removesuffix("}").partition(":")
            if kind == "{each":
                words += numbered(prefix, size)
            elif kind == "{all":
                words.append(",".join(numbered(prefix, size)))
            else:
                words.append(word)
        return words

    def expected(self, size: int) -> str:
        return self.shows.replace("{last}", str(size - 1))


def numbered(prefix: str, size: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(size)]


def input_files(size: int) -> dict[str, str]:
    def partitions(**fields: object) -> str:
        entries = [{"topic": topic, "partition": 0, **fields} for topic in numbered("topic", size)]
        return json.dumps({"version": 1, "partitions": entries})

    return {
        "topics.json": json.dumps({"version": 1, "topics": [{"topic": topic} for topic in numbered("topic", size)]}),
        "replicas.json": partitions(replicas=[1]),
        "offsets.json": partitions(offset=1),
    }


TOPIC, GROUP, QUEUE, APPLICATION = "topic-{last}", "group-{last}", "queue-{last}", "application-{last}"
GROUPS, QUEUES, STREAMS = "kafka-consumer-groups", "kafka-share-groups", "kafka-streams-groups"
REASSIGN, PLAN = "kafka-reassign-partitions", "--reassignment-json-file replicas.json"
RESET = "--reset-offsets --to-earliest"
RESET_APPLICATION = "kafka-streams-application-reset"
NOTHING = r"\A\s*\Z"

READING = (
    Case("topics-list", "kafka-topics --list", TOPIC),
    Case("topics-describe", "kafka-topics --describe", TOPIC),
    Case("topics-describe-one", "kafka-topics --describe --topic topic-0", "topic-0"),
    Case("topics-overrides", "kafka-topics --describe --topics-with-overrides", TOPIC),
    Case("topics-at-min-isr", "kafka-topics --describe --at-min-isr-partitions", TOPIC),
    Case("configs-topics", "kafka-configs --describe --entity-type topics", TOPIC),
    Case("configs-brokers", "kafka-configs --describe --entity-type brokers --all", "log.dirs"),
    Case("configs-groups", "kafka-configs --describe --entity-type groups", GROUP),
    Case("configs-users", "kafka-configs --describe --entity-type users", "user-{last}"),
    Case("configs-clients", "kafka-configs --describe --entity-type clients", "client-{last}"),
    Case("get-offsets", "kafka-get-offsets", TOPIC + ":0:2"),
    Case("get-offsets-by-time", "kafka-get-offsets --time 1", TOPIC + ":0:0"),
    Case("log-dirs", "kafka-log-dirs --describe", TOPIC),
    Case("all-groups-list", "kafka-groups --list", GROUP),
    Case("groups-list", f"{GROUPS} --list --state", GROUP),
    Case("groups-describe", f"{GROUPS} --describe --all-groups", GROUP),
    Case("groups-describe-wide", f"{GROUPS} --describe --group wide-group", TOPIC),
    Case("groups-state", f"{GROUPS} --describe --all-groups --state", GROUP),
    Case("groups-members", f"{GROUPS} --describe --all-groups --members", GROUP),
    Case("groups-reset-preview", f"{GROUPS} {RESET} --all-groups --all-topics --dry-run", GROUP),
    Case("queues-list", f"{QUEUES} --list --state", QUEUE),
    Case("queues-describe", f"{QUEUES} --describe --all-groups", QUEUE),
    Case("queues-describe-wide", f"{QUEUES} --describe --group wide-queue", TOPIC),
    Case("queues-state", f"{QUEUES} --describe --all-groups --state", QUEUE),
    Case("streams-list", f"{STREAMS} --list --state", APPLICATION),
    Case("streams-describe", f"{STREAMS} --describe --all-groups", APPLICATION),
    Case("streams-state", f"{STREAMS} --describe --all-groups --state", APPLICATION),
    Case("streams-reset-preview", f"{STREAMS} {RESET} --all-groups --all-input-topics --dry-run", APPLICATION),
    Case("acls-list", "kafka-acls --list", "user-{last}"),
    Case("acls-list-named", "kafka-acls --list --resource-pattern-type prefixed {each:--topic=topic}", "user-{last}"),
    Case("transactions-list", "kafka-transactions list", "transaction-{last}"),
    Case("transactions-describe", "kafka-transactions describe --transactional-id transaction-0", "transaction-0"),
    Case("transactions-hanging", "kafka-transactions find-hanging --broker-id 1", "ProducerId"),
    Case("reassign-generate", f"{REASSIGN} --generate --topics-to-move-json-file topics.json --broker-list 1,2", TOPIC),
    Case("reassign-list", f"{REASSIGN} --list", "No partition reassignments"),
    Case("cluster-id", "kafka-cluster cluster-id", "Cluster ID"),
    Case("api-versions", "kafka-broker-api-versions", "Produce"),
    Case("features", "kafka-features describe", "metadata.version"),
    Case("quorum", "kafka-metadata-quorum describe --status", "LeaderId"),
    Case("client-metrics", "kafka-client-metrics --describe", NOTHING),
    Case("consume-all", "kafka-console-consumer --include topic-.* --from-beginning --max-messages {last}", "order"),
    Case("doctor", "doctor", r"checked 2 brokers"),
    Case("doctor-safe-to-stop", "doctor --safe-to-stop 2", "[Nn]ode 2|[Bb]roker 2"),
    Case("clients", "clients --internal"),
    Case("certs", "certs"),
    Case("balance-plan", "balance"),
    Case("balance-status", "balance --status"),
    Case("decommission-plan", "decommission --broker 1"),
    Case("demote-status", "demote --status"),
    Case("replay-preview", "replay --topic topic-0 --default-origin topic-1"),
    Case("mirror-preview", "mirror --dry-run --acls", TOPIC),
)
PAGES = (
    Case("page-dashboard", "/", "Controllers"),
    Case("page-brokers", "/brokers", "/brokers/1"),
    Case("page-broker", "/brokers/1", "log.dirs"),
    Case("page-clients", "/clients", "<table"),
    Case("page-topics", "/topics", "topic-0"),
    Case("page-topic", "/topics/topic-0", "group-0"),
    Case("page-topic-configuration", "/topics/topic-0/configuration", "retention.ms"),
    Case("page-topic-deletion", "/topics/topic-0/deletion", "topic-0"),
    Case("page-topic-emptying", "/topics/topic-0/emptying", "topic-0"),
    Case("page-new-topic", "/new-topic", "<form"),
    Case("page-records", "/topics/topic-0/records", "customer-"),
    Case("page-records-file", "/topics/topic-0/records.jsonl", "customer-"),
    Case("page-record", "/topics/topic-0/records/0/1", "customer-"),
    Case("page-new-record", "/topics/topic-0/new-record", "<form"),
    Case("page-groups", "/groups", "group-0|application-0"),
    Case("page-group", "/groups/group-0", "topic-0"),
    Case("page-group-wide", "/groups/wide-group", "topic-0"),
    Case("page-group-reset-wide", "/groups/wide-group/offsets?to=earliest", "topic-0"),
    Case("page-group-next-record", "/groups/group-0/next-record/topic-0/0", "customer-"),
    Case("page-queues", "/queues", "queue-0"),
    Case("page-queue", "/queues/queue-0", "topic-0"),
    Case("page-queue-wide", "/queues/wide-queue", "topic-0"),
    Case("page-users", "/users", "user-0"),
    Case("page-acls", "/rights", "user-0"),
    Case("page-quotas", "/quotas", "client-0"),
    Case("page-reassignments", "/work", "No reassignment"),
    Case("page-balance", "/balance", "<form"),
    Case("page-balance-plan", "/balance?broker=", "--execute"),
)
# Each of these leaves intact what the later ones need.
CHANGING = (
    Case("topics-create", "kafka-topics --create --topic new --replica-assignment 1", "Created topic"),
    Case("configs-alter", "kafka-configs --alter --topic topic-0 --add-config segment.ms=86400000", "Completed"),
    Case("leader-election", "kafka-leader-election --election-type preferred --all-topic-partitions", NOTHING),
    Case("reassign-execute", f"{REASSIGN} --execute {PLAN} --throttle 1000000", "Successfully started"),
    Case("reassign-verify", f"{REASSIGN} --verify {PLAN}", TOPIC + "-0 is completed"),
    Case("reassign-cancel", f"{REASSIGN} --cancel {PLAN}", "None of the specified"),
    Case("groups-reset", f"{GROUPS} {RESET} --all-groups --all-topics --execute", GROUP),
    Case("groups-reset-wide", f"{GROUPS} {RESET} --group wide-group --all-topics --execute", TOPIC),
    Case("queues-reset-wide", f"{QUEUES} {RESET} --group wide-queue --all-topics --execute", TOPIC),
    Case("streams-reset", f"{STREAMS} {RESET} --all-groups --all-input-topics --execute", APPLICATION),
    Case("application-reset", f"{RESET_APPLICATION} --application-id other --input-topics {{all:topic}}", "Done"),
    Case("groups-delete-offsets", f"{GROUPS} --delete-offsets --group wide-group {{each:--topic=topic}}", TOPIC),
    Case("queues-delete-offsets", f"{QUEUES} --delete-offsets --group wide-queue {{each:--topic=topic}}", TOPIC),
    Case("groups-delete", f"{GROUPS} --delete {{each:--group=group}}", "was successful"),
    Case("queues-delete", f"{QUEUES} --delete {{each:--group=queue}}", "was successful"),
    Case("streams-delete", f"{STREAMS} --delete {{each:--group=application}}", "was successful"),
    Case("acls-add", "kafka-acls --add --allow-principal User:new --operation Read {each:--topic=topic}", TOPIC),
    Case("acls-remove", "kafka-acls --remove --force --resource-pattern-type prefixed {each:--topic=topic}", NOTHING),
    Case("delete-records", "kafka-delete-records --offset-json-file offsets.json", TOPIC + r"-0\s+low_watermark: 1"),
    Case("topics-alter", "kafka-topics --alter --topic topic-.* --partitions 2", NOTHING),
    Case("topics-delete", "kafka-topics --delete --topic topic-.*", f"Deleted topic {TOPIC}|{NOTHING}"),
)
ALL = (*READING, *PAGES, *CHANGING)
# These took the most round trips in Milena 0.8.0, apart from their close variants.
DEFAULT = (
    "configs-groups",
    "groups-describe",
    "queues-describe",
    "streams-describe",
    "transactions-hanging",
    "page-queue-wide",
    "groups-reset",
    "streams-reset",
    "groups-delete",
    "acls-add",
)


def select(patterns: Sequence[str]) -> list[Case]:
    """The cases keep the order in which they can run."""
    names: set[str] = set()
    for pattern in patterns or DEFAULT:
        if not (matches := fnmatch.filter((case.name for case in ALL), pattern)):
            raise BenchError(f"no case matches {pattern}; --list shows the cases")
        names.update(matches)
    return [case for case in ALL if case.name in names]
