"""Upgrades and rollbacks that meet a stopped pod, a missing StatefulSet, or the chart of the previous release."""

import re
from concurrent.futures import ThreadPoolExecutor

from control_plane import run, until
from release import CHART, QUICK, TOPIC, Release

# The commit of the previous release.
PREVIOUS_CHART = "a7b0de03"


def strategy(release: Release) -> str:
    return str(release.namespace.send("GET", "statefulsets/milena")["spec"]["updateStrategy"]["type"])


def take_down(release: Release, pod: str) -> None:
    release.kubelet.hold(*release.kubelet.held, pod)
    release.kubelet.delete(pod)


def wait_for_hook(release: Release, line: str, earlier_hooks: int) -> None:
    until(f"a hook logs {line!r}", lambda: len(release.kubelet.hooks) > earlier_hooks and line in release.hook_log())


def time_out(release: Release, **changes: object) -> None:
    """Upgrades until Helm's timeout expires in the second hook. On a slow machine, it can expire in the first one."""
    for seconds in [20, 60, 180]:
        try:
            release.apply("upgrade", f"--timeout={seconds}s", **changes)
        except RuntimeError as error:
            if "post-upgrade" in str(error):
                return
        else:
            break
    raise AssertionError(f"the second hook did not wait with {changes}")


def guarded(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", config=QUICK)
    release.start_load(partitions=6)
    release.refuses("num.partitions=many", config=QUICK | {"num.partitions": "many"})

    take_down(release, "milena-0")
    others = list(kubelet.pods.values())
    time_out(release, config=QUICK | {"num.partitions": 2})
    wait_for_hook(release, "milena-0 is not ready", 0)
    release.passed("an upgrade waits for pod 0")
    assert not any(pod.is_stopping for pod in others)

    # The hook outlasts Helm's timeout. Pod 0 fails again when pod 2 has been stopped.
    kubelet.hold("milena-2")
    until("pod 2 has stopped", lambda: "milena-2" not in kubelet.pods)
    take_down(release, "milena-0")
    kubelet.hold("milena-0")
    until("pod 2 is ready", lambda: "milena-2" in kubelet.pods and kubelet.pods["milena-2"].is_ready)
    others, hooks = list(kubelet.pods.values()), len(kubelet.hooks)
    release.passed("the upgrade waits again in the middle")
    with ThreadPoolExecutor() as pool:
        rollback = pool.submit(release.helm, "rollback", "milena", "1", "--timeout=15m")
        wait_for_hook(release, "milena-0 is not ready", hooks)
        release.passed("so does its rollback")
        assert not any(pod.is_stopping for pod in others)
        updated = kubelet.pods["milena-2"]
        release.namespace.send("PATCH", "statefulsets/milena", {"metadata": {"annotations": {"milena/force-restart": "true"}}})
        rollback.result()
    assert updated.is_stopping and "forced" in release.warnings("UnsafeRestart")[0]
    assert "milena/force-restart" not in release.namespace.send("GET", "statefulsets/milena")["metadata"]["annotations"]
    kubelet.hold()
    kubelet.settle()
    release.passed("the forced rollback")

    others = [kubelet.pods["milena-0"], kubelet.pods["milena-1"]]
    time_out(release, config=QUICK | {"num.partitions": "${env:MISSING}"})
    until("pod 2 cannot start", lambda: (pod := kubelet.pods.get("milena-2")) and "no variable MISSING" in pod.log.read_text())
    release.apply()
    assert not any(pod.is_stopping for pod in others) and strategy(release) == "RollingUpdate"
    release.passed("an upgrade repairs the one pod that a faulty upgrade has reached")


def orphaned(release: Release) -> None:
    """Resizes the volumes as docs/kubernetes.md describes, and removes a broker in the same upgrade."""
    namespace = release.namespace
    release.apply("install", replicas=4, config=QUICK)
    release.start_load(8, "--replication-factor", "1")
    release.passed("install")
    release.uninstall()
    release.fails("broker 3 was not drained", "install", replicas=3)
    release.apply("install")

    kubelet = release.kubelet
    pods = [kubelet.pods["milena-1"], kubelet.pods["milena-2"]]
    take_down(release, "milena-0")
    until("pod 0 is pending", lambda: namespace.find("pods/milena-0"))
    namespace.send("DELETE", "statefulsets/milena", {"propagationPolicy": "Orphan"})
    until("the StatefulSet is deleted", lambda: not namespace.find("statefulsets/milena"))
    release.refuses("cannot change", clusterDomain="other.test")
    hooks = len(kubelet.hooks)
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.apply, replicas=3, storage={"size": "40Gi"})
        wait_for_hook(release, "milena-0 is not ready", hooks)
        kubelet.hold()
        upgrade.result()
    assert release.hosts() == release.brokers().keys() == {0, 1, 2} and not any(pod.is_stopping for pod in pods)
    release.passed("a scale-down without a StatefulSet")

    release.apply(config=QUICK | {"num.partitions": 2})
    assert len(release.warnings("UnsafeRestart")) == 3
    release.passed("an upgrade with topics that have one replica")
    release.uninstall()
    release.apply("install")
    release.passed("install beside the volume of a drained broker")


def returning(release: Release) -> None:
    kubelet = release.kubelet
    release.apply("install", replicas=5, config=QUICK | {"balancer.mode": False}, scaleDown={"throttleBytesPerSecond": 1000})
    release.tool("kafka-topics", "--create", "--topic", "slow", "--replica-assignment", "3")
    release.tool("kafka-producer-perf-test", "--topic", "slow", "--num-records", "4000", "--record-size", "10000", "--throughput", "-1")
    take_down(release, "milena-4")
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.apply, replicas=3)
        wait_for_hook(release, "Broker 3 is", 0)
        kubelet.hold()
        until("broker 4 has returned", lambda: "milena-4" in kubelet.pods and kubelet.pods["milena-4"].is_ready)
        release.tool("kafka-topics", "--create", "--topic", TOPIC, "--replica-assignment", "4")
        release.produce()
        until("broker 4 has records", release.acknowledged)
        # The move could not catch up with the producer at this throttle.
        release.stop_load()
        assert "Broker 3 is safe to stop" not in release.hook_log(), "broker 4 returned too late"
        release.tool("kafka-topics", "--delete", "--topic", "slow")
        upgrade.result()
    assert release.hosts() <= release.brokers().keys() == {0, 1, 2}
    release.produce()
    release.passed("a leaving broker returned and received a topic")


def previous(release: Release) -> None:
    home = release.home
    run("git", "-C", CHART.parents[1], "archive", "--output", home / "previous.tar", PREVIOUS_CHART, "helm")
    run("tar", "-xf", home / "previous.tar", "-C", home)
    release.chart = home / "helm/milena"
    # The machines have no image with that chart's appVersion.
    release.values = {"image": {"tag": "latest"}}
    release.apply("install", config=QUICK)
    quorum = release.quorum()
    release.start_load(partitions=6)
    release.passed("install with the previous chart")

    release.helm("upgrade", "milena", CHART, "--reuse-values", r"--set=config.min\.insync\.replicas=1", "--wait", "--timeout=15m")
    assert release.kubelet.is_settled() and re.findall(r"Restarting milena-(\d)", release.hook_log()) == ["2", "1", "0"]
    assert (release.quorum(), release.min_isr(), strategy(release)) == (quorum, 1, "RollingUpdate")
    release.passed("upgrade in place, with --reuse-values")

    release.helm("rollback", "milena", "--timeout=15m")
    release.kubelet.settle()
    assert release.quorum() == quorum
    release.passed("rollback to the previous chart")


SCENARIOS = [guarded, orphaned, returning, previous]
