"""Tests the chart's values, and one node under a real control plane with a stand-in kubelet: single.py MILENA PROGRAMS

PROGRAMS is the directory of Helm, etcd and the Kubernetes servers. The test must be the first process of new network,
mount and PID namespaces, as `cargo xtask interop helm` starts it.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import values
from control_plane import ControlPlane, Namespace, isolate_environment, run, until
from kubelet import Kubelet
from pods import Machine
from release import QUICK, Release


def single(release: Release) -> None:
    enabled = {"enabled": True}
    namespace = release.namespace
    namespace.send("POST", "resourcequotas", {"metadata": {"name": "limits"}, "spec": {"hard": {"limits.memory": "64Gi", "limits.cpu": "64"}}})
    until("the quota applies", lambda: namespace.send("GET", "resourcequotas/limits")["status"].get("used"))
    release.values = {"resources": {"limits": {"memory": "1Gi", "cpu": "1"}}, "networkPolicy": enabled}
    release.apply("install", replicas=1, config=QUICK, console=enabled, schemaRegistry=enabled, external={"type": "NodePort"})
    quorum = release.quorum()
    port = release.namespace.send("GET", "services/milena-0-external")["spec"]["ports"][0]["nodePort"]
    assert f"EXTERNAL://10.77.255.{release.machine_index('milena-0') + 1}:{port}" in release.tool("kafka-configs", "--describe", "--all", "--broker", "0")
    release.check_web_services({})
    release.start_load(partitions=1)
    release.passed("install")
    release.apply(config=QUICK | {"num.partitions": 7}, topics=[{"name": "declared"}])
    assert "PartitionCount: 7" in release.tool("kafka-topics", "--describe", "--topic", "declared")
    assert "the only node" in release.warnings("UnsafeRestart")[0]
    assert release.quorum() == quorum
    release.passed("upgrade")


def run_single(milena: Path, programs: Path, home: Path) -> None:
    plane, machine = ControlPlane(programs, home), Machine(milena, home)
    plane.start_controllers()
    print("values:", flush=True)
    values.check(programs / "helm", home)
    print("single:", flush=True)
    namespace = Namespace(plane, "single")
    release = Release(programs / "helm", milena, home, Kubelet(machine, namespace))
    try:
        single(release)
    except BaseException:
        for log in sorted(home.glob("pods/*/log"), key=lambda log: log.stat().st_mtime):
            print(f"-- {log.parent.name}", *log.read_text().splitlines()[-12:], sep="\n", flush=True)
        print(*release.kubelet.errors)
        raise
    finally:
        release.close()


def main() -> None:
    if os.getpid() != 1:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory(prefix="milena-helm-") as directory:
        home = Path(directory)
        # The files disappear with the mount namespace, however the test ends.
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", home)
        isolate_environment(home)
        try:
            run_single(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), home)
        finally:
            subprocess.run(["umount", "--lazy", home], check=False)


if __name__ == "__main__":
    main()
