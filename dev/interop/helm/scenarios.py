"""Tests the Helm chart on real kubelets: scenarios.py MILENA [SCENARIO...]

It must run in the network of a cluster from ../kubelet, as `cargo xtask interop kubernetes` starts it.
"""

import base64
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import textwrap
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import upgrades
from control_plane import Namespace, certificate, isolate_environment, run, until
from machines import Kubelets, connect
from release import CHART, CLIENT_KEYS, QUICK, Release


def replace_volume(release: Release, pod: str, node: int) -> None:
    cluster, voters = release.quorum()
    release.kubelet.delete(pod, kill=True, with_volume=True)
    release.kubelet.settle()
    new_cluster, new_voters = release.quorum()
    assert (new_cluster, new_voters.keys()) == (cluster, voters.keys())
    assert [voter for voter in voters if voters[voter] != new_voters[voter]] == [node]
    assert f"Joining cluster {cluster}" in release.kubelet.pods[pod].log.read_text()


def scale(release: Release, brokers: int) -> None:
    release.apply(replicas=brokers)
    everyone = set(range(brokers))
    until(f"the brokers are {everyone}", lambda: release.brokers().keys() == everyone)
    until("all brokers have replicas", lambda: release.hosts() == everyone)


def combined(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", config=QUICK)
    assert release.quorum()[1].keys() == {0, 1, 2}
    assert [row[2] for _, row in sorted(release.brokers().items())] == [f"zone-{release.machine_index(f'milena-{n}')}" for n in range(3)]
    release.start_load(partitions=10)
    release.passed("install")

    replace_volume(release, "milena-0", 0)
    release.passed("pod 0 with an empty volume, before any upgrade")

    quorum, pods = release.quorum(), list(kubelet.pods.values())
    release.apply(config=QUICK | {"num.partitions": 7})
    assert release.quorum() == quorum and all(pod.is_stopping for pod in pods)
    assert not release.warnings("UnsafeRestart")
    release.passed("rolling upgrade")

    kubelet.delete("milena-1", kill=True)
    kubelet.settle()
    assert release.quorum() == quorum
    release.passed("a killed pod at a new address")


def scaling(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", config=QUICK)
    release.start_load(partitions=10)
    pods = list(kubelet.pods.values())
    scale(release, 5)
    release.passed("3 to 5 brokers")
    release.refuses("has replication factor 3", replicas=2)
    scale(release, 3)
    release.passed("5 to 3 brokers, after 2 were refused")
    scale(release, 4)
    assert "already formatted" in kubelet.pods["milena-3"].log.read_text()
    release.passed("3 to 4 brokers, with a retained volume")
    release.helm("rollback", "milena")
    release.values["replicas"] = 3
    kubelet.settle()
    until("broker 3 is unregistered", lambda: release.brokers().keys() == {0, 1, 2})
    assert release.hosts() == {0, 1, 2} and not any(pod.is_stopping for pod in pods)
    release.passed("rollback to 3 brokers")


def lost(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", config=QUICK)
    release.start_load(partitions=10)
    cluster, _ = release.quorum()
    release.passed("install")
    release.namespace.send("DELETE", "configmaps/milena-cluster")
    replace_volume(release, "milena-0", 0)
    release.passed("pod 0 with an empty volume, after the cluster's ConfigMap was deleted")

    # No other node can report the cluster's id here.
    kubelet.hold("milena-0", "milena-1", "milena-2")
    kubelet.delete("milena-0", with_volume=True)
    kubelet.delete("milena-1", "milena-2")
    kubelet.hold("milena-1", "milena-2")
    until("pod 0 joins", lambda: "milena-0" in kubelet.pods and f"Joining cluster {cluster}" in kubelet.pods["milena-0"].log.read_text())
    time.sleep(5)
    assert not kubelet.pods["milena-0"].is_ready
    kubelet.hold()
    kubelet.settle()
    assert release.quorum()[0] == cluster
    release.passed("pod 0 with an empty volume, alone")


def separate(release: Release) -> None:
    namespace, pki = release.namespace, release.home / "certificate"
    services = release.kubelet.provide_load_balancers()
    certificate(pki, "milena", [f"DNS:*.{release.domain}", f"DNS:*.{services}"])
    namespace.set_secret("milena-tls", {name: (pki / name).read_text() for name in ["ca.crt", "tls.crt", "tls.key"]})

    def log_in(user: str, password: str) -> None:
        module = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{password}";'
        keys = f"security.protocol=SASL_SSL\nssl.truststore.location={pki}/ca.crt\nsasl.mechanism=SCRAM-SHA-512\n"
        release.client_file.write_text(f"{CLIENT_KEYS}{keys}sasl.jaas.config={module}\n")

    def is_refused(user: str, password: str, reason: str) -> bool:
        log_in(user, password)
        try:
            release.tool("kafka-topics", "--create", "--topic", "forbidden")
        except RuntimeError as error:
            return reason in str(error).lower()
        return False

    namespace.set_secret("users", {"password": "a,b=[c]\n", "app": "first"})
    users = [{"name": "admin", "secretName": "users", "superUser": True}, {"name": "app", "secretName": "users", "key": "app"}]
    enabled = {"enabled": True}
    security = {"tls": enabled, "auth": {"acls": True, "users": users}, "external": {"type": "LoadBalancer"}}
    controllers = {"separate": True, "nodeSelector": {"kubernetes.io/hostname": "machine-2"}}
    release.values = {"nodeSelector": {"kubernetes.io/hostname": "machine-1"}}
    release.apply("install", config=QUICK, controllers=controllers, console=enabled, schemaRegistry=enabled, **security)
    assert {("controller" in pod, release.machine_index(pod)) for pod in release.kubelet.pods} == {(False, 1), (True, 2)}
    release.bootstrap = f"milena-external.{services}:9095"
    assert is_refused("app", "first", "authorization") and is_refused("app", "second", "authentication")
    log_in("admin", "a,b=[c]")
    assert release.quorum()[1].keys() == {1000, 1001, 1002}
    assert release.brokers()[1][0] == f"milena-1-external.{services}"
    login = {"Authorization": "Basic " + base64.b64encode(b"admin:a,b=[c]").decode()}
    release.check_web_services(login, ssl.create_default_context(cafile=pki / "ca.crt"))
    release.start_load(partitions=8)
    release.passed("install with separate controllers, TLS, users and load balancers")

    namespace.set_secret("users", {"password": "a,b=[c]", "app": "second"})
    release.apply(config=QUICK | {"num.partitions": 7})
    assert is_refused("app", "second", "authorization") and is_refused("app", "first", "authentication")
    log_in("admin", "a,b=[c]")
    release.passed("rolling upgrade with a new password")

    replace_volume(release, "milena-controller-0", 1000)
    release.passed("controller 0 with an empty volume")
    release.refuses("cannot change", controllers={"separate": False})
    scale(release, 4)
    scale(release, 3)
    release.passed("3 to 4 to 3 brokers")
    for count in [1, 3]:
        release.apply(controllers=controllers | {"replicas": count})
        assert release.quorum()[1].keys() == set(range(1000, 1000 + count))
        release.passed(f"controllers.replicas={count}")
    flags = ["--bootstrap-server", f"milena-0.{release.domain}:9094", "--command-config", "/etc/milena/shared/client.properties"]
    done = release.kubelet.pods["milena-0"].execute("milena", "kafka-topics", *flags, "--list")
    assert "load" in done.stdout, done


def growing(release: Release) -> None:
    release.apply("install", replicas=1, config=QUICK)
    cluster, _ = release.quorum()
    release.start_load(partitions=6)
    # This also creates the offsets topic with one replica, so that the cluster can shrink again.
    release.passed("install")
    for brokers in [3, 1, 3]:
        scale(release, brokers)
        assert release.quorum()[1].keys() == set(range(brokers))
        assert release.min_isr() == min(brokers, 2)
        release.passed(f"replicas={brokers}, all of them voters")

    release.uninstall()
    release.fails("broker 1 was not drained", "install", replicas=1)
    release.fails("node 1 is a voter", "install", controllers={"replicas": 1})
    release.apply("install", config=QUICK | {"min.insync.replicas": 3})
    assert (release.quorum()[0], release.min_isr()) == (cluster, 3)
    release.passed("uninstall and install")

    release.tool("kafka-configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", "min.insync.replicas=1")
    release.uninstall()
    release.apply("install", config=QUICK)
    assert release.min_isr() == 1 and release.warnings("ConfigOverridden")
    release.passed("the operator's min.insync.replicas is kept")

    release.uninstall(volumes=3)
    release.fails("kubectl delete configmap", "install")
    release.namespace.send("DELETE", "configmaps/milena-cluster")
    release.apply("install")
    assert release.quorum()[0] != cluster


def restored(release: Release) -> None:
    """Restores with the properties of docs/kubernetes.md."""
    kubelet, milena = release.kubelet, release.milena
    volumes = [{"name": "bucket", "persistentVolumeClaim": {"claimName": "bucket"}}]
    mounts = [{"name": "bucket", "mountPath": "/bucket"}]
    bucket = release.home / "bucket"
    bucket.mkdir()
    kubelet.provide_claim("bucket", bucket)
    storage = {"url": "file:///bucket", "backupIntervalMs": 1000}
    config = QUICK | {"remote.storage.upload.max.age.ms": 1000, "remote.log.manager.task.interval.ms": 500, "remote.log.metadata.topic.num.partitions": 3}
    release.apply("install", config=config, tieredStorage=storage, extraVolumes=volumes, extraVolumeMounts=mounts)
    cluster, _ = release.quorum()
    release.start_load(3, "--config", "remote.storage.enable=true")
    release.passed("install with tiered storage")
    release.stop_load()

    (block,) = re.findall(r"```properties\n(.*?)```", (CHART.parents[1] / "docs/kubernetes.md").read_text(), re.DOTALL)
    volume, file = release.home / f"{release.namespace.name}-restored", release.home / "restore.properties"
    block = textwrap.dedent(block).replace("NAMESPACE", release.namespace.name).replace("/var/lib/milena", str(volume))
    file.write_text(block.replace("s3://bucket/prefix", f"file://{bucket}"))
    ends = sum(int(line.rpartition(":")[2]) for line in release.tool("kafka-get-offsets", "--topic", "load").splitlines())

    def is_uploaded() -> bool:
        plan = subprocess.run([milena, "restore", "-c", file, "--dry-run"], capture_output=True, text=True, timeout=60, check=False)
        return re.search(rf"^load +3 +remote segments +{ends} ", plan.stdout, re.MULTILINE) is not None

    until("all records are in the bucket", is_uploaded, 90)
    release.uninstall(volumes=3)
    release.namespace.send("DELETE", "configmaps/milena-cluster")
    run(milena, "restore", "-c", file, "--brokers", "0,1,2")
    kubelet.provide_claim("data-milena-0", volume)
    release.apply("install")
    new_cluster, voters = release.quorum()
    assert (new_cluster, voters.keys()) == (cluster, {0, 1, 2})
    release.produce()
    release.passed("install with a restored volume")


def rotation(release: Release) -> None:
    """Changes the CA twice: in one step, and then with a trust bundle as docs/kubernetes.md describes."""
    kubelet, namespace, home = release.kubelet, release.namespace, release.home
    for ca in "abc":
        certificate(home / ca, "milena", [f"DNS:*.{release.domain}", f"DNS:{release.service}"])
    (home / "all.crt").write_text("".join((home / ca / "ca.crt").read_text() for ca in "abc"))
    release.client_file.write_text(f"{CLIENT_KEYS}security.protocol=SSL\nssl.truststore.location={home}/all.crt\n")

    def is_served(port: int, server_ca: str, client_ca: str, broker: int) -> bool:
        tls = ssl.create_default_context(cafile=home / server_ca / "ca.crt")
        tls.load_cert_chain(home / client_ca / "tls.crt", home / client_ca / "tls.key")
        # With this version, the handshake itself fails if the client's certificate is rejected.
        tls.maximum_version = ssl.TLSVersion.TLSv1_2
        host = f"milena-{broker}.{release.domain}"
        try:
            with socket.create_connection((host, port), 30) as plain, tls.wrap_socket(plain, server_hostname=host):
                return True
        except (ssl.SSLError, ConnectionResetError):
            return False

    def change(own: str, trusted: str, has_bundle: bool) -> None:
        namespace.set_secret("milena-tls", {name: (home / own / name).read_text() for name in ["ca.crt", "tls.crt", "tls.key"]})
        if has_bundle:
            namespace.send("PATCH", "configmaps/bundle", {"data": {"cas.pem": "".join((home / ca / "ca.crt").read_text() for ca in trusted)}})
        for pod in list(kubelet.pods.values()):
            pod.update_volumes()
        checks = [(port, ca, broker) for port in [9093, 9094] for ca in "abc" for broker in range(len(kubelet.pods))]
        until(f"only {trusted} is trusted", lambda: all(is_served(port, own, ca, broker) == (ca in trusted) for port, ca, broker in checks), 90)

    def restart(step: str) -> None:
        kubelet.delete("milena-2")
        kubelet.settle()
        release.passed(step)

    change("a", "a", has_bundle=False)
    release.apply("install", config=QUICK, tls={"enabled": True}, schemaRegistry={"enabled": True}, console={"enabled": True})
    release.start_load(partitions=8)
    change("b", "b", has_bundle=False)
    restart("a new CA in one step")
    until("the registry has its new certificate", lambda: all(is_served(8081, "b", "b", broker) for broker in range(3)), 90)
    release.check_web_services({}, ssl.create_default_context(cafile=home / "b/ca.crt"))

    namespace.send("POST", "configmaps", {"metadata": {"name": "bundle"}, "data": {"cas.pem": (home / "b/ca.crt").read_text()}})
    release.apply(tls={"enabled": True, "trustBundle": {"configMapName": "bundle", "key": "cas.pem"}})
    for own, trusted in [("b", "bc"), ("c", "bc"), ("c", "c")]:
        change(own, trusted, has_bundle=True)
        restart(f"a certificate of CA {own}, and a bundle with {' and '.join(trusted)}")
    scale(release, 4)
    release.passed("the balancer of a controller that has not restarted")


def declared(release: Release) -> None:
    """Topics and ACLs, on a node without persistence and with an existing account."""
    namespace, pki = release.namespace, release.home / "declared"
    certificate(pki, "milena", [f"DNS:*.{release.domain}"])
    namespace.set_secret("milena-tls", {name: (pki / name).read_text() for name in ["ca.crt", "tls.crt", "tls.key"]})
    namespace.set_secret("app", {"password": "app"})
    namespace.send("POST", "serviceaccounts", {"metadata": {"name": "existing"}})
    release.bootstrap = f"milena-0.{release.domain}:9094"
    (pki / "both.pem").write_text((pki / "tls.key").read_text() + (pki / "tls.crt").read_text())
    release.client_file.write_text(f"security.protocol=SSL\nssl.truststore.location={pki}/ca.crt\nssl.keystore.location={pki}/both.pem\n")

    def acl(*operations: str) -> list[dict[str, object]]:
        return [{"principal": "User:app", "resourceType": "topic", "name": "a", "operations": operations}]

    def operations() -> set[str]:
        return set(re.findall(r"operation=(\w+)", release.tool("kafka-acls", "--list")))

    def describe(topic: str) -> str:
        return release.tool("kafka-topics", "--describe", "--topic", topic)

    release.values = {"replicas": 1, "storage": {"persistent": False}, "serviceAccount": {"create": False, "name": "existing"}}
    security = {"tls": {"enabled": True}, "auth": {"acls": True, "users": [{"name": "app", "secretName": "app"}]}}
    topics = [{"name": "a", "partitions": 2, "config": {"retention.ms": 86400000}}, {"name": "b"}]
    release.apply("install", config=QUICK, topics=topics, acls=acl("Read", "Write"), **security)
    assert not namespace.items("persistentvolumeclaims") and not namespace.find("serviceaccounts/milena")
    assert "PartitionCount: 2" in describe("a") and "retention.ms=86400000" in describe("a")
    assert operations() == {"READ", "WRITE"}

    release.tool("kafka-acls", "--add", "--allow-principal", "User:app", "--operation", "Describe", "--topic", "a")
    release.apply(topics=[{"name": "a", "partitions": 3, "config": {"retention.ms": 5}}], acls=acl("Read", "Describe"))
    assert "PartitionCount: 3" in describe("a") and "retention.ms=5" in describe("a") and "PartitionCount: 1" in describe("b")
    assert operations() == {"READ", "DESCRIBE"}
    release.fails("post-upgrade", topics=[{"name": "bad", "config": {"retention.ms": "x"}}, {"name": "a", "partitions": 1}, {"name": "c"}], acls=[])
    assert "topic bad" in release.hook_log() and "keeps its 3 partitions" in release.warnings("TopicDiffers")[0]
    assert "PartitionCount: 1" in describe("c") and operations() == {"DESCRIBE"}

    cluster, _ = release.quorum()
    release.apply(config=QUICK | {"num.partitions": 7})
    assert release.quorum()[0] != cluster and release.tool("kafka-topics", "--list").split() == ["a"]


def ephemeral(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", config=QUICK, storage={"persistent": False})
    cluster, _ = release.quorum()
    release.start_load(partitions=3)
    release.apply(config=QUICK | {"num.partitions": 7})
    assert release.quorum()[0] == cluster
    release.passed("rolling upgrade without persistent volumes")
    release.stop_load()
    kubelet.delete(*kubelet.pods, kill=True)
    kubelet.settle()
    new_cluster, voters = release.quorum()
    assert new_cluster != cluster and voters.keys() == {0, 1, 2}


ALL = [combined, scaling, lost, separate, growing, restored, rotation, declared, ephemeral, *upgrades.SCENARIOS]
SCENARIOS = {it.__name__: it for it in ALL}


def passes(scenario: Callable[[Release], None], milena: Path) -> bool:
    print(f"{scenario.__name__}:", flush=True)
    cluster = Path(os.environ["CLUSTER_DIR"])
    # The machines see this directory too.
    home = Path(tempfile.mkdtemp(prefix=f"{scenario.__name__}-", dir=cluster))
    isolate_environment(home)
    kubelets = Kubelets(cluster, Namespace(connect(cluster), f"{scenario.__name__}-{os.getpid()}"), home)
    release = Release(Path(os.environ["CLUSTER_TOOLS"]) / "bin/helm", milena, home, kubelets)
    try:
        scenario(release)
    except Exception:  # noqa: BLE001 - the other scenarios still run
        kubelets.print_logs()
        traceback.print_exc()
        return False
    finally:
        release.close()
    return True


def main() -> None:
    names = sys.argv[2:] or list(SCENARIOS)
    if len(sys.argv) < 2 or "CLUSTER_DIR" not in os.environ or not SCENARIOS.keys() >= set(names):
        sys.exit(f"{__doc__}\nThe scenarios are {', '.join(SCENARIOS)}.")
    failed = [name for name in names if not passes(SCENARIOS[name], Path(sys.argv[1]).resolve())]
    if failed:
        sys.exit(f"these scenarios failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
