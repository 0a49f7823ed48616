"""Tests the Helm chart: scenarios.py MILENA PROGRAMS SCENARIO...

PROGRAMS is the directory of helm, etcd and kube-apiserver. The test must be the first process of new network, mount and
PID namespaces, as `cargo xtask interop helm kubernetes` starts it.
"""

import base64
import json
import os
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import values
from control_plane import ControlPlane, Namespace, certificate, run, until
from pods import Machine
from release import CLIENT_KEYS, Release

QUICK = {"balancer.settle.ms": 2000, "offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0}


def http(url: str, headers: dict[str, str], body: object = None, tls: ssl.SSLContext | None = None) -> str:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json", **headers})
    with urllib.request.urlopen(request, timeout=60, context=tls) as response:
        return str(response.read().decode())


def check_web_services(release: Release, headers: dict[str, str], tls: ssl.SSLContext | None = None) -> None:
    scheme = "https" if tls else "http"
    # All brokers but one forward the request to the registry's writer.
    for broker in release.brokers():
        url = f"{scheme}://milena-{broker}.{release.domain}:8081/subjects/s{broker}/versions"
        assert json.loads(http(url, headers, {"schema": '"string"'}, tls))["id"] == 1
    assert "s0" in json.loads(http(f"{scheme}://{release.service}:8081/subjects", headers, tls=tls))
    page = http(f"{scheme}://{release.service}:9080/login", {}, tls=tls)
    assert "Milena" in page, page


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


def single(release: Release) -> None:
    enabled = {"enabled": True}
    release.apply("install", replicas=1, config=QUICK, console=enabled, schemaRegistry=enabled, external={"type": "NodePort"})
    quorum = release.quorum()
    port = release.namespace.send("GET", "services/milena-0-external")["spec"]["ports"][0]["nodePort"]
    assert f"EXTERNAL://10.77.255.1:{port}" in release.tool("kafka-configs", "--describe", "--all", "--broker", "0")
    check_web_services(release, {})
    release.start_load(partitions=1)
    release.passed("install")
    release.apply(config=QUICK | {"num.partitions": 7})
    assert "num.partitions=7" in release.tool("kafka-configs", "--describe", "--all", "--broker", "0")
    assert release.quorum() == quorum
    release.passed("upgrade")


def combined(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", config=QUICK)
    assert release.quorum()[1].keys() == {0, 1, 2}
    assert [row[2] for _, row in sorted(release.brokers().items())] == ["zone-0", "zone-1", "zone-2"]
    release.start_load(partitions=10)
    release.passed("install")

    replace_volume(release, "milena-0", 0)
    release.passed("pod 0 with an empty volume, before any upgrade")

    quorum, pods = release.quorum(), list(kubelet.pods.values())
    release.apply(config=QUICK | {"num.partitions": 7})
    assert release.quorum() == quorum and all(pod.is_stopping for pod in pods)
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
    with kubelet.lock:
        kubelet.held = {"milena-1", "milena-2"}
        kubelet.delete("milena-0", with_volume=True)
        kubelet.delete("milena-1")
        kubelet.delete("milena-2")
    until("pod 0 joins", lambda: "milena-0" in kubelet.pods and f"Joining cluster {cluster}" in kubelet.pods["milena-0"].log.read_text())
    time.sleep(5)
    assert not kubelet.pods["milena-0"].is_ready
    kubelet.held = set()
    kubelet.settle()
    assert release.quorum()[0] == cluster
    release.passed("pod 0 with an empty volume, alone")


def separate(release: Release) -> None:
    namespace, pki = release.namespace, release.machine.home / "certificate"
    certificate(pki, "milena", [f"DNS:*.{release.domain}", f"DNS:{release.service}", "DNS:*.balancer.test"])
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
    release.apply("install", config=QUICK, controllers={"separate": True}, console=enabled, schemaRegistry=enabled, **security)
    release.bootstrap = "milena-external.balancer.test:9095"
    assert is_refused("app", "first", "authorization") and is_refused("app", "second", "authentication")
    log_in("admin", "a,b=[c]")
    assert release.quorum()[1].keys() == {1000, 1001, 1002}
    assert release.brokers()[1][0] == "milena-1-external.balancer.test"
    login = {"Authorization": "Basic " + base64.b64encode(b"admin:a,b=[c]").decode()}
    check_web_services(release, login, ssl.create_default_context(cafile=pki / "ca.crt"))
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
        release.apply(controllers={"separate": True, "replicas": count})
        assert release.quorum()[1].keys() == set(range(1000, 1000 + count))
        release.passed(f"controllers.replicas={count}")
    flags = ["--bootstrap-server", f"milena-0.{release.domain}:9094", "--command-config", "/etc/milena/shared/client.properties"]
    done = release.kubelet.pods["milena-0"].execute("milena", "kafka-topics", *flags, "--list")
    assert "load" in done.stdout, done


def growing(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", replicas=1, config=QUICK)
    cluster, _ = release.quorum()
    release.start_load(partitions=6)
    # This also creates the offsets topic with one replica, so that the cluster can shrink again.
    release.passed("install")
    for brokers in [3, 1, 3]:
        scale(release, brokers)
        assert release.quorum()[1].keys() == set(range(brokers))
        release.passed(f"replicas={brokers}, all of them voters")

    def uninstall() -> None:
        release.helm("uninstall", "milena")
        until("all pods have stopped", lambda: not kubelet.pods)

    uninstall()
    release.apply("install")
    assert release.quorum()[0] == cluster
    release.passed("uninstall and install")

    uninstall()
    with kubelet.lock:
        for ordinal in range(3):
            kubelet.delete_volume(f"milena-{ordinal}")
    try:
        release.apply("install")
    except RuntimeError as error:
        assert "kubectl delete configmap" in str(error), error
    else:
        raise AssertionError("the chart was installed without the volumes of its cluster")
    release.namespace.send("DELETE", "configmaps/milena-cluster")
    release.apply("install")
    assert release.quorum()[0] != cluster


SCENARIOS = {it.__name__: it for it in [single, combined, scaling, lost, separate, growing]}


def print_logs(home: Path, scenario: str) -> None:
    for log in sorted(home.glob(f"pods/{scenario}-*/log"), key=lambda log: log.stat().st_mtime)[-8:]:
        print(f"-- {log.parent.name}", *log.read_text().splitlines()[-12:], sep="\n", flush=True)


def main() -> None:
    if os.getpid() != 1:
        sys.exit(__doc__)
    milena, programs = Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()
    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith(("HELM_", "KUBE"))]:
        del os.environ[name]
    with tempfile.TemporaryDirectory(prefix="milena-helm-") as directory:
        home = Path(directory)
        # The files disappear with the mount namespace, however the test ends.
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", home)
        os.environ["HOME"] = directory
        try:
            plane, machine = ControlPlane(programs, home), Machine(milena, home)
            for name in sys.argv[3:]:
                print(f"{name}:", flush=True)
                if name == "values":
                    values.check(programs / "helm", home)
                    continue
                release = Release(programs / "helm", machine, Namespace(plane, name))
                try:
                    SCENARIOS[name](release)
                except BaseException:
                    print_logs(home, name)
                    print(*release.kubelet.errors)
                    raise
                finally:
                    release.close()
        finally:
            subprocess.run(["umount", "--lazy", home], check=False)


if __name__ == "__main__":
    main()
