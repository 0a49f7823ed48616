#!/usr/bin/env python3
"""Dead letters: a job that cannot be processed goes to a separate topic, from which it is read and requeued.

    dead_letters.py                 sends three jobs, of which one can't be done at first
"""

from confluent_kafka import AcknowledgeType, Producer

from queue_setup import create_topic, options, send, set_up_group, worker

TOPIC, GROUP = "orders", "order-workers"
LETTERS, READERS = "dlq.orders", "order-repair"


def do_all(consumer, count, can_do):
    """Processes the given number of jobs. A job that fails is rejected and is not redelivered to the group."""
    while count > 0:
        for job in consumer.poll(0.2):
            if job.error():
                continue
            good = can_do(job.value())
            consumer.acknowledge(job, AcknowledgeType.ACCEPT if good else AcknowledgeType.REJECT)
            consumer.commit_sync()
            count -= 1
            print(f"{job.value().decode()}: {'done' if good else 'rejected'}", flush=True)


def put_back(servers, count):
    """Reads dead letters, and sends each to the topic where it came from."""
    producer = Producer({"bootstrap.servers": servers, "acks": "all", "linger.ms": 0})
    with worker(servers, READERS, LETTERS) as consumer:
        while count > 0:
            for letter in consumer.poll(0.2):
                if letter.error():
                    continue
                headers = dict(letter.headers() or [])
                topic = headers["__dlq.errors.topic"].decode()
                print(f"{letter.value().decode()}: back to {topic}, after {headers}", flush=True)
                producer.produce(topic, letter.value(), letter.key())
                if producer.flush(10) == 0:  # only then it is safe to forget the letter
                    consumer.acknowledge(letter, AcknowledgeType.ACCEPT)
                    count -= 1
                else:
                    consumer.acknowledge(letter, AcknowledgeType.RELEASE)
                consumer.commit_sync()


def main():
    servers = options(__doc__).bootstrap_server
    create_topic(servers, TOPIC)
    create_topic(servers, LETTERS, errors_deadletterqueue_group_enable="true")
    set_up_group(
        servers, GROUP, errors_deadletterqueue_topic_name=LETTERS, errors_deadletterqueue_copy_record_enable="true"
    )
    set_up_group(servers, READERS)
    send(servers, TOPIC, ["2 pears", "? apples", "5 plums"])
    with worker(servers, GROUP, TOPIC) as consumer:
        do_all(consumer, 3, lambda job: not job.startswith(b"?"))
    put_back(servers, 1)
    with worker(servers, GROUP, TOPIC) as consumer:  # the missing quantity is now known
        do_all(consumer, 1, lambda _: True)


if __name__ == "__main__":
    main()
