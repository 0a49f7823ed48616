"""What clients were told, and the manual's promises as comparisons with what a cluster shows.

Each `check_*` function yields one sentence for each broken promise.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

Position = tuple[str, str, int]
"""A group, a topic and a partition."""


@dataclass(frozen=True)
class Record:
    key: str
    value: str | None
    is_transactional: bool = field(default=False, compare=False)


@dataclass
class Log:
    records: dict[int, Record] = field(default_factory=dict)
    """The committed records by offset. The model also keeps those below `start`."""
    start: int = 0
    end: int = 0
    expirable: int = 0
    """Retention may delete the records below this offset at any time."""
    uploaded: int = 0
    """The records below this offset were seen to be in the bucket."""
    replicas: list[int] = field(default_factory=list)
    is_readable: bool = True

    def kept(self) -> dict[int, Record]:
        """The records that nothing may delete, except for compaction."""
        first = max(self.start, self.expirable)
        return {offset: record for offset, record in self.records.items() if offset >= first}

    def has_record_in(self, first: int, end: int) -> bool:
        return any(first <= offset < end for offset in self.records)


@dataclass
class Topic:
    id: str
    configs: dict[str, str]
    logs: list[Log]
    was_compacted: bool = False
    configs_in_source: dict[str, str] | None = None
    """What a mirror has stored for a failback."""

    @property
    def is_tiered(self) -> bool:
        return self.configs.get("remote.storage.enable") == "true"

    @property
    def is_compacted(self) -> bool:
        return "compact" in self.configs.get("cleanup.policy", "")

    @property
    def allows_deletion(self) -> bool:
        return "delete" in self.configs.get("cleanup.policy", "delete")

    @property
    def is_expiring(self) -> bool:
        return self.allows_deletion and self.configs.get("retention.ms", "-1") != "-1"


@dataclass
class State:
    topics: dict[str, Topic] = field(default_factory=dict)
    offsets: dict[Position, int] = field(default_factory=dict)
    acls: set[str] = field(default_factory=set)
    schemas: dict[int, str] = field(default_factory=dict)
    shares: dict[Position, int] = field(default_factory=dict)
    """The start offsets of share groups. They can precede records that were accepted."""
    accepted: dict[Position, int] = field(default_factory=dict)
    """How far they have accepted all records, if that is known."""

    def logs(self) -> Iterator[tuple[str, int, Log]]:
        for name, topic in sorted(self.topics.items()):
            for index, log in enumerate(topic.logs):
                yield name, index, log

    def log(self, name: str, index: int, topic_id: str | None = None) -> Log | None:
        topic = self.topics.get(name)
        is_found = topic and index < len(topic.logs) and topic_id in (None, topic.id)
        return topic.logs[index] if topic and is_found else None


def ranges(offsets: Sequence[int]) -> str:
    return f"{len(offsets)} from offset {min(offsets)} to {max(offsets)}"


def check_records(name: str, known: Log, seen: Log, required: dict[int, Record], compacts: bool) -> Iterator[str]:
    """`seen` has only records of `known`, and all of `required` that compaction may not remove."""
    if foreign := [offset for offset, record in seen.records.items() if known.records.get(offset) != record]:
        yield f"{name} has records that were aborted, or never acknowledged at that offset: {ranges(foreign)}"
    latest = {record.key: offset for offset, record in sorted(known.records.items())}
    first_seen = {record.key: offset for offset, record in sorted(seen.records.items(), reverse=True)}

    def is_removable(offset: int, record: Record) -> bool:
        is_last_trace = record.value is None and first_seen.get(record.key, offset) >= offset
        return compacts and (latest[record.key] > offset or is_last_trace)

    absent = [(offset, record) for offset, record in required.items() if offset not in seen.records]
    if missing := [offset for offset, record in absent if not is_removable(offset, record)]:
        yield f"{name} lacks records: {ranges(missing)}. Its log is {seen.start}..{seen.end}"


def check_equal(what: str, expected: object, seen: object) -> Iterator[str]:
    if expected != seen:
        yield f"{what}: expected {expected}, found {seen}"


def check_live(model: State, seen: State) -> Iterator[str]:
    """A cluster that has lost nothing shows exactly what it has acknowledged."""
    for what, describe in (("ids", lambda it: it.id), ("configs", lambda it: it.configs), ("partitions", lambda it: len(it.logs))):
        expected, found = ({name: describe(topic) for name, topic in state.topics.items()} for state in (model, seen))
        yield from check_equal(f"the topics' {what}", expected, found)
    for name, index, log in model.logs():
        shown = seen.log(name, index)
        if shown is None or not shown.is_readable:
            continue
        if shown.start < log.start:
            yield f"{name}-{index} starts at {shown.start}, although it was deleted below {log.start}"
        if shown.end < log.end:
            yield f"{name}-{index} ends at {shown.end}, although it had reached {log.end}"
        yield from check_records(f"{name}-{index}", log, shown, log.kept(), model.topics[name].was_compacted)
    yield from check_equal("the groups' offsets", model.offsets, seen.offsets)
    yield from check_equal("the share groups' partitions", set(model.shares), set(seen.shares))
    for position, start in model.shares.items():
        # A share group passes markers, deleted records and accepted ones without a consumer.
        found, log = seen.shares.get(position, start), model.log(*position[1:]) or Log()
        if found < start or Log(log.kept()).has_record_in(max(start, model.accepted.get(position, 0)), found):
            yield f"{position} starts at {found}, although it was at {start}"
    yield from check_equal("the ACLs", model.acls, seen.acls)
    yield from check_equal("the schemas", model.schemas, seen.schemas)


def check_between(what: str, states: Sequence[set[Any]], seen: set[Any]) -> Iterator[str]:
    if missing := set.intersection(*states) - seen:
        yield f"the restore lacks the {what} {missing}"
    if revived := seen - set.union(*states):
        yield f"the restore has the {what} {revived}, which did not exist at its time"


def check_restored(states: Sequence[State], later: Sequence[State], seen: State) -> Iterator[str]:
    """The table of backup.md. `states` reach from the last complete backup to the loss, or to the time of `--as-of`.

    `later` are the states after that time, whose records a tiered topic may have.
    """
    for what, select in (("topics", lambda it: {(name, topic.id) for name, topic in it.topics.items()}),
                         ("ACLs", lambda it: set(it.acls)), ("schemas", lambda it: set(it.schemas.items()))):
        yield from check_between(what, [select(state) for state in states], select(seen))
    for name, topic in seen.topics.items():
        versions = [state.topics[name] for state in states if state.log(name, 0, topic.id)]
        if versions and topic.configs not in [it.configs for it in versions]:
            yield f"{name} has the configs {topic.configs}, which it did not have at the time"
        if versions and len(topic.logs) < len(versions[0].logs):
            yield f"{name} has lost partitions"
        for index, shown in enumerate(topic.logs if versions else []):
            logs = [log for state in [*later, *states] if (log := state.log(name, index, topic.id))]
            known = Log({offset: record for log in logs for offset, record in log.records.items()})
            backed_up = states[0].log(name, index, topic.id) or Log()
            last = versions[-1].logs[index] if index < len(versions[-1].logs) else Log()
            if states[-1].log(name, 0, topic.id) is None:
                last = Log(start=last.end)  # Its deletion may have begun.
            yield from check_restored_log(f"{name}-{index}", versions, known, backed_up, last, shown)
            if not later and shown.end < backed_up.end:
                yield f"{name}-{index} continues at offset {shown.end}, although the last backup saw it at {backed_up.end}"
    yield from check_restored_offsets(states, seen)
    yield from check_restored_offsets([replace(it, offsets=it.shares) for it in states], replace(seen, offsets=seen.shares))


def check_restored_log(name: str, versions: Sequence[Topic], known: Log, backed_up: Log, last: Log, seen: Log) -> Iterator[str]:
    is_tiered, is_backed_up = all(it.is_tiered for it in versions), not any(it.is_tiered for it in versions)
    certain_end = backed_up.end if is_backed_up else last.uploaded if is_tiered else 0
    # Beyond the certain end, the records can be cut anywhere. Markers then take the place of the lost ones.
    records_end = max(seen.records, default=-1) + 1
    required = {offset: record for offset, record in last.kept().items()
                if offset < certain_end or seen.start <= offset < records_end and not record.is_transactional}
    if certain_end < last.end and versions[-1].was_compacted:
        # A newer record replaces an older one only if it is restored too.
        known = Log({offset: it for offset, it in known.records.items() if offset < max(records_end, certain_end)})
    yield from check_records(name, known, seen, required, versions[-1].was_compacted)
    if revived := [offset for offset in seen.records if offset < backed_up.start]:
        yield f"{name} has records that were deleted before the backup: {ranges(revived)}"
    if is_backed_up and seen.end < backed_up.end:
        yield f"{name} continues at offset {seen.end}, although the last backup saw it at {backed_up.end}"


def check_restored_offsets(states: Sequence[State], seen: State) -> Iterator[str]:
    for position in sorted({*seen.offsets, *states[0].offsets}):
        _, name, index = position
        log, offset = seen.log(name, index), seen.offsets.get(position)
        if log is None:
            if offset is not None:
                yield f"{position} has an offset for a partition that is not restored"
            continue
        committed = [it.offsets.get(position) if it.log(name, index, seen.topics[name].id) else None for it in states]
        known = [it for it in committed if it is not None]
        accepted = [state.accepted.get(position, 0) for state, it in zip(states, committed) if it is not None]
        if offset is None:
            if None not in committed:
                yield f"{position} has lost its offset {known[0]}"
        elif not known:
            yield f"{position} has the offset {offset}, which it had not committed"
        elif offset > log.end or log.has_record_in(max(known + accepted), offset):
            yield f"{position} would skip records: it committed {max(known)}, is at {offset}, and the log ends at {log.end}"
        elif log.has_record_in(offset, min(known)):
            yield f"{position} is back at {offset}, although the backup had {min(known)}"


def check_copied(model: State, seen: State, is_complete: bool) -> Iterator[str]:
    """A mirror's target has a prefix of each log, or all of it. No group would skip a record there."""
    for name, index, log in model.logs():
        shown = seen.log(name, index)
        if shown is None:
            if is_complete:
                yield f"the target lacks {name}-{index}"
            continue
        # A standby keeps what the source has deleted or lost.
        current = Log({it: record for it, record in shown.records.items() if it >= log.start}, shown.start, shown.end)
        required = {offset: record for offset, record in log.kept().items() if is_complete or offset < shown.end}
        yield from check_records(f"the target's {name}-{index}", log, current, required, model.topics[name].was_compacted)
    for position, committed in model.offsets.items():
        log, offset = model.log(*position[1:]) or Log(), seen.offsets.get(position)
        if offset is not None and offset > (seen.log(*position[1:]) or Log()).end:
            yield f"{position} is at {offset}, beyond the end of the target's log"
        elif offset is not None and Log(log.kept()).has_record_in(committed, offset):
            yield f"{position} would skip records in the target: it committed {committed}, and is at {offset}"
        elif is_complete and (offset is None or Log(log.kept()).has_record_in(offset, committed)):
            yield f"{position} is at {offset} in the target, although it committed {committed}"


def check_promoted(model: State, seen: State) -> Iterator[str]:
    """After a planned promotion, every end offset and every group's offset is the source's."""
    yield from check_copied(model, seen, is_complete=True)
    for name, index, log in model.logs():
        if shown := seen.log(name, index):
            yield from check_equal(f"the end of the promoted {name}-{index}", log.end, shown.end)
    for position, committed in model.offsets.items():
        yield from check_equal(f"the promoted offset of {position}", committed, seen.offsets.get(position))
