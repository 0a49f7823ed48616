"""What users of aiokafka do with groups and transactions; a line for each fact: aio.py BOOTSTRAP"""
import asyncio
import logging
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

BOOTSTRAP = sys.argv[1]
IN_TIME_S = 40


def consumer(group, **more):
    return AIOKafkaConsumer(
        bootstrap_servers=BOOTSTRAP, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False,
        metadata_max_age_ms=500, session_timeout_ms=6000, heartbeat_interval_ms=500, **more)


async def create(topics, partitions=4):
    admin = AIOKafkaAdminClient(bootstrap_servers=BOOTSTRAP)
    await admin.start()
    await admin.create_topics([NewTopic(topic, partitions, 1) for topic in topics])
    await admin.close()


async def until(what, holds):
    for _ in range(IN_TIME_S * 20):
        if holds():
            return
        await asyncio.sleep(0.05)
    raise SystemExit(f"not in time: {what}")


async def error_of(work):
    try:
        await work
        return "none"
    except Exception as error:
        return type(error).__name__


async def membership():
    await create(["aio-shared"])
    members = [consumer("aio-shared") for _ in range(2)]
    for member in members:
        member.subscribe(["aio-shared"])
        await member.start()
    await until("2 and 2", lambda: [len(member.assignment()) for member in members] == [2, 2])
    await members.pop().stop()
    await until("4", lambda: len(members[0].assignment()) == 4)
    await members[0].stop()
    print("two members share 4 partitions, who stays gets all")


async def patterns():
    await create(["aio-east-1", "aio-west-1"])
    member = consumer("aio-patterns")
    member.subscribe(pattern="^aio-(east|north)-[0-9]$")
    await member.start()
    await until("4 of a pattern", lambda: len(member.assignment()) == 4)
    await create(["aio-north-1", "aio-south-1"])
    await until("8 of a pattern", lambda: len(member.assignment()) == 8)
    print("a pattern matches", *sorted({partition.topic for partition in member.assignment()}))
    await member.stop()


async def static_members():
    await create(["aio-static"])
    first, second = (consumer("aio-static", group_instance_id="one") for _ in range(2))
    first.subscribe(["aio-static"])
    await first.start()
    await until("a static member", lambda: len(first.assignment()) == 4)
    second.subscribe(["aio-static"])
    await second.start()
    await until("its successor", lambda: len(second.assignment()) == 4)
    late = first.commit({TopicPartition("aio-static", 0): 1})
    print("of two with one instance id the first commits:", await error_of(late))
    await second.stop()
    await error_of(first.stop())


async def transactional(name):
    producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id=name)
    await producer.start()
    return producer


async def transactions():
    await create(["aio-transactions"], 1)
    producer = await transactional("aio-writer")
    place = TopicPartition("aio-transactions", 0)
    for value, end in (("a", producer.commit_transaction), ("b", producer.abort_transaction), ("c", producer.commit_transaction)):
        await producer.begin_transaction()
        await producer.send_and_wait("aio-transactions", value.encode(), partition=0)
        await producer.send_offsets_to_transaction({place: ord(value)}, "aio-copiers")
        await end()
    await producer.stop()
    for isolation, count in (("read_committed", 2), ("read_uncommitted", 3)):
        reader = consumer("aio-copiers", isolation_level=isolation)
        await reader.start()
        reader.assign([place])
        committed = await reader.committed(place)
        reader.seek(place, 0)
        values = [(await asyncio.wait_for(reader.getone(), IN_TIME_S)).value.decode() for _ in range(count)]
        print(f"{isolation}:", *values, "and the offset", committed)
        await reader.stop()


async def fencing():
    zombie = await transactional("aio-twice")
    await zombie.begin_transaction()
    await zombie.send_and_wait("aio-transactions", b"zombie", partition=0)
    successor = await transactional("aio-twice")
    print("a producer whose id was taken sends:", await error_of(zombie.send_and_wait("aio-transactions", b"late", partition=0)))
    print("and commits:", await error_of(zombie.commit_transaction()))
    await successor.stop()
    await error_of(zombie.stop())


async def main():
    for part in (membership, patterns, static_members, transactions, fencing):
        await part()


logging.disable(logging.CRITICAL)
asyncio.run(main())
