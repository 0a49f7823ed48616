"""The pods of one namespace on the real kubelets of ../kubelet/cluster, and the faults that the scenarios cause."""

import contextlib
import os
import ssl
import subprocess
import threading
import uuid
from collections.abc import Callable
from pathlib import Path

from control_plane import ApiServer, Namespace, Object, run, until

ADMISSION = "/apis/admissionregistration.k8s.io/v1"


def connect(cluster: Path) -> ApiServer:
    tls = ssl.create_default_context(cafile=cluster / "ca.crt")
    tls.load_cert_chain(cluster / "admin.crt", cluster / "admin.key")
    return ApiServer("https://10.90.0.1:6443", tls, {}, cluster / "kubeconfig")


class Log:
    """The output of all containers of a pod. It is a directory of hard links, so it outlasts the pod."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def read_text(self) -> str:
        lines = [line for file in sorted(self.directory.glob("*")) for line in file.read_text().splitlines()]
        # The runtime puts the time, the stream and a flag before each line.
        return "\n".join(line.split(" ", 3)[-1] for line in lines)


class Pod:
    """One incarnation of a pod. Its properties show the current state."""

    def __init__(self, kubelets: Kubelets, manifest: Object) -> None:
        self.kubelets, self.namespace, self.manifest, self.spec = kubelets, kubelets.namespace, manifest, manifest["spec"]
        self.name, self.uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        self.log = Log(kubelets.home / "logs" / f"{self.namespace.name}_{self.name}_{self.uid}")

    def current(self) -> Object | None:
        manifest = self.namespace.find(f"pods/{self.name}")
        return manifest if manifest and manifest["metadata"]["uid"] == self.uid else None

    @property
    def is_stopping(self) -> bool:
        manifest = self.current()
        return not manifest or "deletionTimestamp" in manifest["metadata"]

    @property
    def is_ready(self) -> bool:
        manifest = self.current()
        return bool(manifest and is_ready(manifest))

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        kubectl = [Path(os.environ["CLUSTER_TOOLS"]) / "bin/kubectl", f"--kubeconfig={self.namespace.plane.kubeconfig}"]
        command = [*kubectl, f"--namespace={self.namespace.name}", "exec", self.name, "--container=milena", "--", *words]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    def update_volumes(self) -> None:
        """A kubelet updates the files of Secrets and ConfigMaps about once a minute, and whenever the pod changes."""
        self.namespace.send("PATCH", f"pods/{self.name}", {"metadata": {"annotations": {"updated": uuid.uuid4().hex}}})

    def freeze(self) -> None:
        """Keeps the node from handling SIGTERM, so that its deletion is a crash."""
        container = self.manifest["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        socket = self.kubelets.cluster / self.spec["nodeName"] / "containerd.sock"
        run("ctr", "--address", socket, "--namespace", "k8s.io", "task", "kill", "--signal", "SIGSTOP", container)


def is_ready(manifest: Object) -> bool:
    conditions = {it["type"]: it["status"] for it in manifest["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in manifest["metadata"]


class Kubelets:
    def __init__(self, cluster: Path, namespace: Namespace, home: Path) -> None:
        self.cluster, self.namespace, self.home = cluster, namespace, home
        self.held: tuple[str, ...] = ()
        # The logs of all pods, in the order of their start.
        self.logs: dict[str, Log] = {}
        self.closed = threading.Event()
        self.repeat(self.link_logs, 0.2)

    def repeat(self, step: Callable[[], None], seconds: float) -> None:
        def loop() -> None:
            while not self.closed.wait(seconds):
                step()

        threading.Thread(target=loop, daemon=True).start()

    def link_logs(self) -> None:
        # A kubelet can remove a directory at any time.
        with contextlib.suppress(FileNotFoundError):
            for file in self.cluster.glob(f"machine-*/log/pods/{self.namespace.name}_*/*/*.log"):
                link = self.home / "logs" / file.parents[1].name / f"{file.parent.name}-{file.name}"
                if not link.exists():
                    link.parent.mkdir(parents=True, exist_ok=True)
                    os.link(file, link)
                    self.logs.setdefault(link.parent.name, Log(link.parent))

    def print_logs(self) -> None:
        for name, log in list(self.logs.items())[-8:]:
            print(f"-- {name}", *log.read_text().splitlines()[-12:], sep="\n", flush=True)

    @property
    def hooks(self) -> list[Log]:
        return [log for name, log in list(self.logs.items()) if "-upgrade-" in name]

    @property
    def pods(self) -> dict[str, Pod]:
        """The pods of the nodes that have a machine, by name."""
        pods = [Pod(self, it) for it in self.namespace.items("pods?labelSelector=milena/cluster")]
        return {pod.name: pod for pod in pods if "nodeName" in pod.spec}

    @property
    def errors(self) -> list[str]:
        def restarts(pod: Pod) -> int:
            status = pod.manifest["status"]
            return sum(it["restartCount"] for it in status.get("initContainerStatuses", []) + status.get("containerStatuses", []))

        return [f"a container of {name} has been restarted" for name, pod in self.pods.items() if restarts(pod)]

    def hold(self, *names: str) -> None:
        """From now on, exactly these pods stay pending, as if no machine had room for them."""
        plane, name, marker = self.namespace.plane, self.namespace.name, uuid.uuid4().hex
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods/binding"]}
        expression = f"request.namespace != '{name}' || !(request.name in {[*names, marker]})"
        spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression, "message": "held"}]}
        if plane.find(f"{ADMISSION}/validatingadmissionpolicies/{name}"):
            plane.send("PATCH", f"{ADMISSION}/validatingadmissionpolicies/{name}", {"spec": spec})
        else:
            plane.send("POST", f"{ADMISSION}/validatingadmissionpolicies", {"metadata": {"name": name}, "spec": spec})
            binding = {"policyName": name, "validationActions": ["Deny"]}
            plane.send("POST", f"{ADMISSION}/validatingadmissionpolicybindings", {"metadata": {"name": name}, "spec": binding})

        def applies() -> bool:
            try:
                self.namespace.send("POST", f"pods/{marker}/binding", {"metadata": {"name": marker}, "target": {"name": "none"}})
            except (LookupError, RuntimeError) as error:
                return "held" in str(error)
            return False

        until("the admission policy applies", applies, 60)
        self.held = names

    def delete(self, *names: str, kill: bool = False, with_volume: bool = False) -> None:
        """Deletes pods, and waits until they are gone. Their StatefulSet creates the next ones."""
        pods = [self.pods[name] for name in names]
        for pod in pods if kill else []:
            pod.freeze()
        for pod in pods:
            if with_volume:
                self.namespace.send("DELETE", f"persistentvolumeclaims/data-{pod.name}")
            self.namespace.send("DELETE", f"pods/{pod.name}", {"gracePeriodSeconds": 1} if kill else None)
        until("the pods are gone", lambda: not any(pod.current() for pod in pods))

    def delete_volume(self, pod: str) -> None:
        claim = f"persistentvolumeclaims/data-{pod}"
        self.namespace.send("DELETE", claim)
        until("the claim is gone", lambda: not self.namespace.find(claim))

    def provide_claim(self, name: str, directory: Path) -> None:
        """Creates a claim for a directory of the host, which pods on all machines can use."""
        run("chown", "-R", "1000:1000", directory)
        volume, size = f"{self.namespace.name}-{name}", {"storage": "20Gi"}
        common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
        spec = common | {"capacity": size, "hostPath": {"path": str(directory)}}
        self.namespace.plane.send("POST", "/api/v1/persistentvolumes", {"metadata": {"name": volume}, "spec": spec})
        spec = common | {"volumeName": volume, "resources": {"requests": size}}
        self.namespace.send("POST", "persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec})

    def provide_load_balancers(self) -> str:
        """Gives each load balancer the host name of its own Service. Returns the domain of these names."""
        domain = f"{self.namespace.name}.svc.cluster.local"

        def assign() -> None:
            for service in self.namespace.items("services"):
                name = service["metadata"]["name"]
                if service["spec"]["type"] == "LoadBalancer" and not service["status"]["loadBalancer"]:
                    status = {"loadBalancer": {"ingress": [{"hostname": f"{name}.{domain}"}]}}
                    with contextlib.suppress(LookupError):
                        self.namespace.send("PATCH", f"services/{name}/status", {"status": status})

        self.repeat(assign, 3)
        return domain

    def is_settled(self) -> bool:
        return self.namespace.is_rolled_out([is_ready(pod.manifest) for pod in self.pods.values()])

    def settle(self) -> None:
        """Waits until all pods are up to date and ready."""
        until("all pods are ready", self.is_settled, interval=2)
        assert not self.errors, "\n".join(self.errors)

    def close(self) -> None:
        self.closed.set()
        self.namespace.plane.send("DELETE", f"/api/v1/namespaces/{self.namespace.name}")
