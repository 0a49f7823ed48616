"""Stands in for the kubelet, cluster DNS and volumes where real kubelets cannot run, as in CI.

Kubernetes' own controllers create and delete the pods, and its scheduler places them.
"""

import contextlib
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from control_plane import Namespace, Object, until
from pods import Machine, Pod


class Kubelet:
    def __init__(self, machine: Machine, namespace: Namespace) -> None:
        self.machine, self.namespace = machine, namespace
        # All pods by their uid, and the last status that was reported for each.
        self.running: dict[str, Pod] = {}
        self.reported: dict[str, tuple[str, bool]] = {}
        self.errors: list[str] = []
        self.is_closed = False
        self.lock = threading.RLock()
        spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "100Gi"}, "hostPath": {"path": "/unused"}}
        namespace.plane.send("POST", "/api/v1/persistentvolumes", {"metadata": {"name": namespace.name}, "spec": spec})
        self.spawn(self.control)

    @property
    def pods(self) -> dict[str, Pod]:
        """The pods of the nodes by name."""
        return {pod.name: pod for pod in list(self.running.values()) if pod.spec["restartPolicy"] != "Never"}

    def spawn(self, target: Callable[..., None], *arguments: object) -> None:
        def guarded() -> None:
            try:
                target(*arguments)
            except Exception:  # noqa: BLE001 - the main thread reports it
                self.errors.append(traceback.format_exc())

        threading.Thread(target=guarded, daemon=True).start()

    def claim(self, name: str) -> Path:
        return self.machine.home / f"{self.namespace.name}-{name}"

    def terminate(self, pod: Pod) -> None:
        pod.stop()
        with self.lock:
            self.remove(pod.metadata)

    def remove(self, metadata: Object) -> None:
        self.running.pop(metadata["uid"], None)
        # The pod may have been deleted or replaced already.
        with contextlib.suppress(LookupError, RuntimeError):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            self.namespace.send("DELETE", f"pods/{metadata['name']}", options)

    def control(self) -> None:
        while not self.is_closed:
            with self.lock:
                if not self.is_closed:
                    self.reconcile()
            time.sleep(1)

    def reconcile(self) -> None:
        listed = {it["metadata"]["uid"]: it for it in self.namespace.items("pods") if "nodeName" in it["spec"]}
        wanted = {uid for uid, it in listed.items() if "deletionTimestamp" not in it["metadata"]}
        for uid, pod in list(self.running.items()):
            if uid not in wanted and not pod.is_stopping:
                pod.is_stopping, pod.is_ready = True, False
                self.spawn(self.terminate, pod)
        for uid in listed.keys() - self.running.keys():
            if uid not in wanted:
                self.remove(listed[uid]["metadata"])
            else:
                self.start(listed[uid])
        self.publish()
        for uid in listed.keys() & self.running.keys():
            self.report(uid, self.running[uid])

    def start(self, manifest: Object) -> None:
        try:
            pod = Pod(self, manifest["metadata"]["name"], manifest, self.errors)
        except LookupError:
            # A pod is pending until the sources of its volumes exist.
            return
        self.running[pod.metadata["uid"]] = pod
        self.spawn(pod.serve)

    def report(self, uid: str, pod: Pod) -> None:
        phase, is_ready = state = (pod.phase, pod.is_ready)
        if self.reported.get(uid) != state:
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]}
            with contextlib.suppress(LookupError):
                self.namespace.send("PATCH", f"pods/{pod.name}/status", {"status": status})
            self.reported[uid] = state

    def publish(self) -> None:
        """Resolves the name of each Service to the pods that it selects."""
        lines = []
        for service in self.namespace.items("services"):
            name, spec = service["metadata"]["name"], service["spec"]
            host = f"{name}.{self.namespace.name}.svc.cluster.local"
            for pod in self.running.values():
                if spec["selector"].items() <= pod.metadata["labels"].items() and (pod.is_ready or spec.get("publishNotReadyAddresses")):
                    lines.append(f"{pod.address} {pod.name}.{host}" if spec["clusterIP"] == "None" else f"{pod.address} {host}")
        self.machine.set_hosts(lines)

    def is_settled(self) -> bool:
        return self.namespace.is_rolled_out([pod.is_ready for pod in self.pods.values()])

    def settle(self) -> None:
        """Waits until all pods are up to date and ready."""
        until("all pods are ready", lambda: self.errors or self.is_settled())
        assert not self.errors, "\n".join(self.errors)
        with self.lock:
            self.publish()

    def close(self) -> None:
        with self.lock:
            self.is_closed = True
            for pod in list(self.running.values()):
                pod.stop(kill=True)
