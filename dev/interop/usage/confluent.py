"""What users of confluent-kafka do with groups and transactions; a line for each fact: confluent.py BOOTSTRAP"""
import sys
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

BOOTSTRAP = sys.argv[1]
IN_TIME_S = 40
CLASSIC = {"session.timeout.ms": 6000, "partition.assignment.strategy": "cooperative-sticky"}
PROTOCOLS = {"classic": CLASSIC, "consumer": {"group.protocol": "consumer"}}


def consumer(protocol, group, **more):
    more = {key.replace("_", "."): value for key, value in more.items()}
    return Consumer({
        "bootstrap.servers": BOOTSTRAP, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
        "topic.metadata.refresh.interval.ms": 500, "log_level": 0, **PROTOCOLS[protocol], **more})


def create(topics, partitions=4):
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    for made in admin.create_topics([NewTopic(topic, partitions, 1) for topic in topics]).values():
        made.result()


def until(members, holds):
    """Polls all members until it holds for the records that came meanwhile, which it gives."""
    records, deadline = [], time.monotonic() + IN_TIME_S
    while not holds(records):
        if time.monotonic() > deadline:
            raise SystemExit(f"not in time: {shares(members)} partitions, {len(records)} records")
        for member in members:
            record = member.poll(0.05)
            if record is not None and record.error() is None:
                records.append(record)
    return records


def read(member, count):
    return until([member], lambda records: len(records) >= count)


def share(members, *wanted):
    until(members, lambda _: shares(members) == list(wanted))


def shares(members):
    return sorted(len(member.assignment()) for member in members)


def produce(topic, values):
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    for value in values:
        producer.produce(topic, value, partition=0)
    producer.flush()


def error_of(work):
    """Name of the error, and what the client says may be done about it."""
    try:
        work()
        return "none"
    except KafkaException as raised:
        error = raised.args[0]
        return f"{error.name()} fatal={error.fatal()} abort={error.txn_requires_abort()}"


def membership(protocol):
    topic = f"{protocol}-shared"
    create([topic])
    members = [consumer(protocol, topic) for _ in range(2)]
    for member in members:
        member.subscribe([topic])
    share(members, 2, 2)
    members.pop().close()
    share(members, 4)
    members[0].close()
    print(f"{protocol}: two members share 4 partitions, who stays gets all")


def patterns(protocol):
    create([f"{protocol}-east-1", f"{protocol}-west-1"])
    member = consumer(protocol, f"{protocol}-patterns")
    member.subscribe([f"^{protocol}-(east|north)-[0-9]$"])
    share([member], 4)
    create([f"{protocol}-north-1", f"{protocol}-south-1"])
    share([member], 8)
    topics = sorted({partition.topic for partition in member.assignment()})
    member.close()
    print(f"{protocol}: a pattern matches", *topics)


def static_members(protocol):
    topic = f"{protocol}-static"
    create([topic])
    first = consumer(protocol, topic, group_instance_id="one")
    first.subscribe([topic])
    share([first], 4)
    second = consumer(protocol, topic, group_instance_id="one")
    second.subscribe([topic])
    errors, deadline = set(), time.monotonic() + IN_TIME_S
    while not errors and time.monotonic() < deadline:
        for name, member in (("first", first), ("second", second)):
            record = member.poll(0.1)
            if record is not None and record.error() is not None:
                errors.add(f"{name} {record.error().name()}")
    print(f"{protocol}: of two with one instance id:", *sorted(errors))
    first.close()
    second.close()


def offsets(protocol):
    topic = f"{protocol}-offsets"
    create([topic], 1)
    produce(topic, "abc")
    member = consumer(protocol, topic)
    member.subscribe([topic])
    member.commit(read(member, 2)[1], asynchronous=False)
    member.close()
    member = consumer(protocol, topic)
    member.subscribe([topic])
    next_one = read(member, 1)[0].value().decode()
    strange = consumer("classic", topic)
    alien = error_of(lambda: strange.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False))
    member.close()
    strange.close()
    print(f"{protocol}: goes on at {next_one}; a commit from outside of the group: {alien}")


def migration():
    """Members of either protocol come into the group of the other, which goes on."""
    create(["migration"])
    for old, new in (("classic", "consumer"), ("consumer", "classic")):
        members = [consumer(protocol, f"{old}-to-{new}") for protocol in (old, new)]
        for count, member in enumerate(members):
            member.subscribe(["migration"])
            share(members[:count + 1], *([2, 2] if count else [4]))
        members[0].close()
        share(members[1:], 4)
        members[1].close()
        print(f"from {old} to {new}: 4, 2 and 2, 4 partitions")


def transactional(name):
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": name, "log_level": 0})
    producer.init_transactions(IN_TIME_S)
    return producer


def transactions():
    create(["transactions"], 1)
    producer = transactional("writer")
    for value, end in (("a", producer.commit_transaction), ("b", producer.abort_transaction), ("c", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce("transactions", value, partition=0)
        producer.flush()
        end()
    for isolation, count in (("read_committed", 2), ("read_uncommitted", 3)):
        reader = consumer("classic", isolation, isolation_level=isolation)
        reader.assign([TopicPartition("transactions", 0, 0)])
        print(f"{isolation}:", *(record.value().decode() for record in read(reader, count)))
        reader.close()


def fencing():
    zombie = transactional("twice")
    zombie.begin_transaction()
    zombie.produce("transactions", "zombie", partition=0)
    zombie.flush()
    transactional("twice")

    def late():
        zombie.produce("transactions", "late", partition=0)
        zombie.commit_transaction()

    print("a producer whose id was taken:", error_of(late))


def main():
    for protocol in PROTOCOLS:
        for part in (membership, patterns, static_members, offsets):
            part(protocol)
    migration()
    transactions()
    fencing()


main()
