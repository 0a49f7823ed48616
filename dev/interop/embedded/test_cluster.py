"""Uses the installed wheel as its users do. The part `embedded --long` runs this under pytest-xdist."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import milena
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

TIMEOUT = 60


def produce(kafka, value):
    errors = []
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "enable.idempotence": True})
    producer.produce("events", value, partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT)
    assert errors == [None]


def consume(kafka, count):
    settings = {"group.id": "test", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, **settings})
    consumer.subscribe(["events"])
    values = [message.value().decode() for message in consumer.consume(count, TIMEOUT)]
    consumer.close()
    return values


def metadata(kafka):
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap_servers})
    return admin.list_topics(timeout=TIMEOUT)


def http(url, body=None):
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
        return response.read().decode()


def wait_until(holds):
    deadline = time.monotonic() + TIMEOUT
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def is_running(pid):
    return Path(f"/proc/{pid}/exe").exists()


@pytest.mark.parametrize("number", range(100))
def test_each_test_has_its_own_broker(milena_cluster, number):
    produce(milena_cluster, str(number))
    assert consume(milena_cluster, 1) == [str(number)]


@pytest.mark.parametrize("nodes", [1, 3])
def test_the_registry_and_the_other_listeners_serve_at_once(nodes):
    with milena.start(nodes=nodes) as kafka:
        subject = f"{kafka.schema_registry_url}/subjects/events-value/versions"
        assert json.loads(http(subject, {"schema": '"string"'}))["id"] == 1
        assert "<html" in http(kafka.console_url)
        assert all("kafka_server" in http(node.metrics_url) for node in kafka.nodes)
        kafka.restart(1)
        assert json.loads(http(subject)) == [1]
    assert not kafka.directory.exists()
    assert not any(is_running(node.pid) for node in kafka.nodes)
    kafka.stop()
    with pytest.raises(milena.MilenaError, match="is stopped"):
        kafka.kill()


@pytest.mark.milena(nodes=3)
def test_nothing_listens_beyond_loopback(milena_cluster):
    lines = subprocess.check_output(["ss", "-Hltnp"], text=True).splitlines()
    own = [line.split()[3] for line in lines if any(f"pid={node.pid}," in line for node in milena_cluster.nodes)]
    assert len(own) == 3 * 3 + 2
    assert all(address.startswith("127.0.0.1:") for address in own)


@pytest.mark.milena(overrides={"num.partitions": 3, "auto.create.topics.enable": True})
def test_overrides_apply(milena_cluster):
    produce(milena_cluster, "a")
    assert len(metadata(milena_cluster).topics["events"].partitions) == 3


@pytest.mark.parametrize(("topics", "partitions"), [(["orders"], 1), ("orders", 1), ({"orders": 4}, 4)])
def test_topics_exist_at_the_start_on_a_fixed_port(topics, partitions):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    with milena.start(topics=topics, port=port) as kafka:
        assert kafka.bootstrap_servers == f"localhost:{port}"
        assert len(metadata(kafka).topics["orders"].partitions) == partitions


def test_a_killed_broker_returns_with_its_port_and_its_records(milena_cluster):
    produce(milena_cluster, "a")
    host, port = milena_cluster.bootstrap_servers.split(":")
    milena_cluster.kill()
    assert milena_cluster.nodes[0].pid is None
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, port))
    milena_cluster.restart()
    assert milena_cluster.bootstrap_servers == f"{host}:{port}"
    assert consume(milena_cluster, 1) == ["a"]


@pytest.mark.milena(nodes=3)
def test_a_cluster_survives_the_loss_of_a_leader_and_of_all_nodes(milena_cluster):
    produce(milena_cluster, "a")
    leader = metadata(milena_cluster).topics["events"].partitions[0].leader
    milena_cluster.kill(leader)
    produce(milena_cluster, "b")
    milena_cluster.restart(leader)
    milena_cluster.restart(1, 2, 3)
    assert consume(milena_cluster, 2) == ["a", "b"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"overrides": {"num.partitions": "many"}}, "num.partitions"),
        ({"overrides": {"log.dirs": "data"}}, "log.dirs"),
        ({"overrides": {"listener.security.protocol.map": "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT"}}, "(?i)ssl"),
        ({"overrides": {"schema.registry.listener": "no-port"}}, "no-port"),
        ({"overrides": {"broker.rack": None}}, "broker.rack has no value"),
        ({"nodes": 10}, "--nodes must be from 1 to 9"),
    ],
)
def test_a_bad_argument_fails_with_the_reason(arguments, message):
    with pytest.raises(milena.MilenaError, match=message) as error:
        milena.start(**arguments)
    assert "timed out" not in str(error.value)


def test_a_misspelled_key_is_a_warning():
    with pytest.warns(milena.MilenaWarning, match="num.partition"):
        milena.start(overrides={"num.partition": 3}).stop()


def test_a_node_without_a_quorum_times_out():
    with milena.start(nodes=3, timeout=15) as kafka:
        with pytest.raises(milena.MilenaError, match="there is no node 4"):
            kafka.kill(4)
        kafka.kill(1, 2, 3)
        with pytest.raises(milena.MilenaError, match="timed out after 15 s: node 2 was stopped before it was ready"):
            kafka.restart(2)
        assert not kafka.directory.exists()


def test_the_cluster_ends_when_the_parents_process_group_is_killed():
    program = """
import milena, sys
kafka = milena.start(nodes=3)
kafka.restart(2)
print(kafka.directory, *(node.pid for node in kafka.nodes), flush=True)
sys.stdin.read()
"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program], text=True, start_new_session=True, **pipes) as parent:
        directory, *pids = parent.stdout.readline().split()
        assert Path(directory).exists()
        assert [is_running(pid) for pid in pids] == [True] * 3
        os.killpg(parent.pid, signal.SIGKILL)
        wait_until(lambda: not Path(directory).exists())
    assert not any(map(is_running, pids))


def test_a_forked_child_neither_controls_the_cluster_nor_keeps_it_alive():
    program = """
import milena, os, sys
kafka = milena.start()
if os.fork() == 0:
    try:
        kafka.kill()
    except milena.MilenaError:
        print(kafka.directory, kafka.nodes[0].pid, flush=True)
    else:
        print("killed", 0, flush=True)
sys.stdin.read()
"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program], text=True, **pipes) as parent:
        directory, pid = parent.stdout.readline().split()
        assert is_running(pid)
        parent.kill()
        wait_until(lambda: not Path(directory).exists())
        assert not is_running(pid)


def test_the_package_is_typed_and_its_tools_are_on_the_path(milena_cluster):
    assert Path(milena.__file__).with_name("py.typed").exists()
    produce(milena_cluster, "a")
    for tool in (["kafka-topics"], ["kafka-topics.sh"], ["milena", "kafka-topics"]):
        command = [*tool, "--bootstrap-server", milena_cluster.bootstrap_servers, "--list"]
        assert "events" in subprocess.check_output(command, text=True).split()


def test_a_group_catches_up_despite_markers_and_aborted_records(milena_cluster):
    milena_cluster.create_topic("events", 2)
    servers = {"bootstrap.servers": milena_cluster.bootstrap_servers}
    producer = Producer({**servers, "transactional.id": "test"})
    producer.init_transactions(TIMEOUT)
    for end in (producer.commit_transaction, producer.flush):
        producer.begin_transaction()
        producer.produce("events", "a", partition=0)
        end(TIMEOUT)
    consumer = Consumer({**servers, "group.id": "test"})
    for offset, reason in enumerate(["a record at offset 0", "an open transaction"]):
        consumer.commit(offsets=[TopicPartition("events", 0, offset)], asynchronous=False)
        with pytest.raises(milena.MilenaError, match=f"events-0 has {reason}"):
            milena_cluster.wait_until_caught_up("test", timeout=5)
    consumer.close()
    producer.abort_transaction(TIMEOUT)
    milena_cluster.wait_until_caught_up("test", topics="events")


@pytest.mark.milena(nodes=3)
def test_the_helpers_work_while_a_node_is_paused_or_stopped(milena_cluster):
    produce(milena_cluster, "a")
    assert consume(milena_cluster, 1) == ["a"]
    coordinator = metadata(milena_cluster).topics["__consumer_offsets"].partitions[0].leader
    milena_cluster.pause(coordinator)
    milena_cluster.create_topic("while-paused", 3)
    milena_cluster.wait_until_caught_up("test")
    milena_cluster.resume(coordinator)
    milena_cluster.create_topic("after-resuming", configs={"cleanup.policy": "compact"})
    milena_cluster.stop_node(1)
    milena_cluster.create_topic("while-stopped", replication_factor=2)
    assert sorted(metadata(milena_cluster).topics["while-stopped"].partitions[0].replicas) == [2, 3]
    milena_cluster.stop_node(2)
    milena_cluster.stop_node(3)
    milena_cluster.restart(1, 2, 3)
    milena_cluster.wait_until_caught_up("test")


def test_a_run_shares_a_cluster_and_its_failures_show_the_log(tmp_path):
    (tmp_path / "test_inner.py").write_text("""
import milena, pytest, signal

@pytest.fixture(scope="session")
def milena_session_options():
    return {"overrides": {"broker.id": 7}}

def test_fails_in_a_block():
    with milena.start(overrides={"node.id": 8}):
        assert False

def test_is_interrupted(milena_session_cluster):
    milena_session_cluster.create_topic("shared")
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail("timeout"))
    signal.alarm(1)
    milena_session_cluster.wait_until_assigned("absent", timeout=float("inf"))

def test_has_the_same_cluster(milena_session_cluster):
    with pytest.raises(milena.MilenaError, match="already exists"):
        milena_session_cluster.create_topic("shared")
""")
    output = subprocess.run(["pytest", "-rP"], cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert "2 failed, 1 passed" in output
    assert [output.count(f"Milena's node {node} ends with") for node in (7, 8)] == [1, 1]


@pytest.mark.milena(nodes=3, topics=["events"])
def test_a_group_has_not_caught_up_with_an_unreplicated_record(milena_cluster):
    produce(milena_cluster, "a")
    assert consume(milena_cluster, 1) == ["a"]
    leaders = {metadata(milena_cluster).topics[name].partitions[0].leader for name in ("events", "__consumer_offsets")}
    follower = min({1, 2, 3} - leaders)
    servers = ",".join(node.address for node in milena_cluster.nodes if node.id != follower)
    producer = Producer({"bootstrap.servers": servers, "acks": 1})
    producer.list_topics("events", TIMEOUT)
    milena_cluster.pause(follower)
    producer.produce("events", "b")
    assert producer.flush(TIMEOUT) == 0
    with pytest.raises(milena.MilenaError, match="has not caught up"):
        milena_cluster.wait_until_caught_up("test", timeout=5)


def test_a_paused_node_ends_when_its_supervisor_is_killed(tmp_path):
    # The kernel continues a stopped orphan, unless a process of its session adopts it, as a container's shell does.
    reaper = """
import ctypes, json, os, select, signal, subprocess
PR_SET_CHILD_SUBREAPER, PIDFD_OPEN = 36, 434
assert ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
supervisor = subprocess.Popen(["milena", "--port=0", "--json"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
pid = json.loads(supervisor.stdout.readline())["nodes"][0]["pid"]
print("pause 1", file=supervisor.stdin, flush=True)
assert "done" in supervisor.stdout.readline()
supervisor.kill()
exited, _, _ = select.select([ctypes.CDLL(None).syscall(PIDFD_OPEN, pid, 0)], [], [], 60)
os.kill(pid, signal.SIGKILL)
assert exited
"""
    subprocess.run([sys.executable, "-c", reaper], cwd=tmp_path, check=True)
