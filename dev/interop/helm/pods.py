"""Stands in for the kubelet, cluster DNS, and the controllers of StatefulSets, Jobs and load balancers.

Everything about a pod comes from the API server. It runs as its own user, in its own network namespace, on a read-only
root that contains only the binary and its libraries. Each new pod gets a new address.
"""

import itertools
import os
import re
import shlex
import shutil
import subprocess
import threading
import time
import traceback
import urllib.request
from collections.abc import Callable
from pathlib import Path

from control_plane import GATEWAY, PORT, Namespace, Object, run, until

ADDRESSES = itertools.count(2)
HOSTS_BYTES = 8192


class Machine:
    """The root file system and the host names that all pods share."""

    def __init__(self, milena: Path, home: Path) -> None:
        self.milena, self.home, self.root, self.hosts = milena, home, home / "root", home / "hosts"
        for library in re.findall(r"/\S+", run("ldd", milena)):
            self.touch(library)
            shutil.copy(library, f"{self.root}{library}")
        self.touch("/etc/host.conf").write_text("multi on\n")
        self.touch("/etc/nsswitch.conf").write_text("hosts: files\n")
        self.hosts.touch()
        self.set_hosts([])
        for source, path in [(milena, "/usr/bin/milena"), (self.hosts, "/etc/hosts")]:
            run("mount", "--bind", source, self.touch(path))
        # The test's own clients resolve names in the same way. These mounts are private to the test.
        for name in ["hosts", "host.conf", "nsswitch.conf"]:
            run("mount", "--bind", self.root / "etc" / name, f"/etc/{name}")

    def touch(self, path: str) -> Path:
        file = Path(f"{self.root}{path}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        return file

    def set_hosts(self, lines: list[str]) -> None:
        # The length is fixed, so that a reader never finds the file truncated.
        with open(self.hosts, "r+") as file:
            file.write("\n".join(["127.0.0.1 localhost", *lines, ""]).ljust(HOSTS_BYTES, "\n"))


class Pod:
    def __init__(self, kubelet: "Kubelet", name: str, template: Object, claims: list[str], ordinal: int) -> None:
        self.namespace, self.machine, self.name, self.template = kubelet.namespace, kubelet.machine, name, template
        number = next(ADDRESSES)
        self.address = f"10.77.{number // 250}.{number % 250 + 1}"
        self.home = self.machine.home / "pods" / f"{self.namespace.name}-{name}-{number}"
        self.home.mkdir(parents=True)
        self.log = self.home / "log"
        self.log.touch()
        self.is_ready = self.is_stopping = False
        self.process: subprocess.Popen[bytes] | None = None
        self.lock = threading.Lock()
        volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}"}} for claim in claims]
        spec = {**template["spec"], "volumes": template["spec"]["volumes"] + volumes, "nodeName": f"machine-{ordinal % 3}"}
        # The API server validates the pod, checks it against the security standard, and adds the account's volume.
        self.spec = self.namespace.send("POST", "pods?dryRun=All", {"metadata": {"name": name}, "spec": spec})["spec"]
        self.volumes = {volume["name"]: self.create_volume(volume, kubelet) for volume in self.spec["volumes"]}
        self.sandbox = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        network = f"/proc/{self.sandbox.pid}/ns/net"
        until("the network namespace exists", lambda: os.readlink(network) != os.readlink("/proc/self/ns/net"))
        self.enter = ["nsenter", f"--net={network}"]
        run("ip", "link", "add", f"pod{number}", "up", "master", "pods", "type", "veth", "peer", "eth0", "netns", str(self.sandbox.pid))
        run(*self.enter, "sh", "-ec", f"ip link set lo up; ip address add {self.address}/16 dev eth0; ip link set eth0 up")

    def create_volume(self, volume: Object, kubelet: "Kubelet") -> Path:
        directory = self.home / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            directory = kubelet.claim(claim["claimName"])
        directory.mkdir(exist_ok=True)
        os.chown(directory, 0, self.spec["securityContext"]["fsGroup"])
        directory.chmod(0o2775)
        for source in volume.get("projected", {}).get("sources", [volume]):
            for name, text in self.files(source).items():
                (directory / name).write_text(text)
        return directory

    def files(self, source: Object) -> dict[str, str]:
        try:
            if "configMap" in source:
                return dict(self.namespace.send("GET", f"configmaps/{source['configMap']['name']}")["data"])
            if "secret" in source:
                return self.namespace.secret(source["secret"]["secretName"])
        except LookupError:
            if not (source.get("configMap") or source["secret"]).get("optional"):
                raise
        if "serviceAccountToken" in source:
            issued = self.namespace.send("POST", f"serviceaccounts/{self.spec['serviceAccountName']}/token", {"spec": {}})
            return {source["serviceAccountToken"]["path"]: issued["status"]["token"]}
        return {item["path"]: self.value(item) for item in source.get("downwardAPI", {}).get("items", [])}

    def value(self, source: Object) -> str:
        if secret := source.get("secretKeyRef"):
            return self.namespace.secret(secret["name"])[secret["key"]]
        fields = {"metadata.name": self.name, "metadata.namespace": self.namespace.name, "spec.nodeName": self.spec["nodeName"]}
        return str(fields[source["fieldRef"]["fieldPath"]])

    def command(self, container: Object, words: list[str]) -> tuple[list[str], dict[str, str]]:
        environment = {"PATH": "/usr/bin:/usr/sbin:/bin:/sbin", "KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for variable in container["env"]:
            environment[variable["name"]] = self.value(variable["valueFrom"]) if "valueFrom" in variable else variable["value"]
        root = self.machine.root
        mounts = [(self.volumes[mount["name"]], mount["mountPath"], mount.get("readOnly")) for mount in container["volumeMounts"]]
        script = [f"mount --rbind {root} {root}"]
        for source, path, is_read_only in [*mounts, (Path("/proc"), "/proc", False), (Path("/dev"), "/dev", False)]:
            Path(f"{root}{path}").mkdir(parents=True, exist_ok=True)
            script.append(f"mount {'--bind -o ro' if is_read_only else '--rbind'} {source} {root}{path}")
        if container["securityContext"]["readOnlyRootFilesystem"]:
            script.append(f"mount -o remount,bind,ro {root}")
        user = self.spec["securityContext"]
        script.append(f"exec chroot --userspec={user['runAsUser']}:{user['runAsGroup']} --groups={user['fsGroup']} {root} {shlex.join(words)}")
        return [*self.enter, "unshare", "--mount", "sh", "-ec", "\n".join(script)], environment

    def start(self, container: Object) -> subprocess.Popen[bytes]:
        command, environment = self.command(container, container["command"])
        with self.lock, open(self.log, "a") as log:
            self.process = subprocess.Popen(["true"] if self.is_stopping else command, env=environment, stdout=log, stderr=log)
            return self.process

    def execute(self, *words: str, timeout: float = 120) -> subprocess.CompletedProcess[str]:
        """Like `kubectl exec`."""
        command, environment = self.command(self.spec["containers"][0], list(words))
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=timeout, check=False)

    def probe(self, probe: Object) -> bool:
        try:
            if "exec" in probe:
                done = self.execute(*probe["exec"]["command"], timeout=probe["timeoutSeconds"])
                with open(self.log, "a") as log:
                    log.write(done.stderr)
                return done.returncode == 0
            ports = {port["name"]: port["containerPort"] for port in self.spec["containers"][0]["ports"]}
            url = f"http://{self.address}:{ports[probe['httpGet']['port']]}{probe['httpGet']['path']}"
            with urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]):
                return True
        except (OSError, subprocess.TimeoutExpired):
            return False

    def serve(self) -> None:
        """Runs the containers until the pod is stopped. What would restart a container fails the test."""
        for container in self.spec["initContainers"]:
            assert self.start(container).wait() == 0 or self.is_stopping, f"the init container of {self.name} failed"
        container = self.spec["containers"][0]
        server, has_started, failures = self.start(container), False, 0
        while server.poll() is None:
            has_started = has_started or self.probe(container["startupProbe"])
            if has_started:
                self.is_ready = self.probe(container["readinessProbe"]) and not self.is_stopping
                failures = 0 if self.is_stopping or self.probe(container["livenessProbe"]) else failures + 1
                assert failures < container["livenessProbe"]["failureThreshold"], f"{self.name} is not live"
            time.sleep(2)
        assert self.is_stopping, f"{self.name} exited with status {server.returncode}"

    def stop(self, kill: bool = False) -> None:
        with self.lock:
            self.is_stopping, self.is_ready = True, False
        if self.process:
            self.process.send_signal(9 if kill else 15)
            self.process.wait(self.spec["terminationGracePeriodSeconds"])
        self.sandbox.kill()
        self.sandbox.wait()


class Kubelet:
    def __init__(self, machine: Machine, namespace: Namespace) -> None:
        self.machine, self.namespace = machine, namespace
        self.pods: dict[str, Pod] = {}
        self.hooks: dict[str, Pod] = {}
        # Pods that are not created, as if they could not be scheduled.
        self.held: set[str] = set()
        self.errors: list[str] = []
        self.rounds = 0
        self.is_settled = self.is_closed = False
        self.lock = threading.RLock()
        self.spawn(self.control)

    def spawn(self, target: Callable[..., None], *arguments: object) -> None:
        def guarded() -> None:
            try:
                target(*arguments)
            except Exception:  # noqa: BLE001 - the main thread reports it
                self.errors.append(traceback.format_exc())

        threading.Thread(target=guarded, daemon=True).start()

    def claim(self, name: str) -> Path:
        if not self.namespace.find(f"persistentvolumeclaims/{name}"):
            spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
            self.namespace.send("POST", "persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec})
        return self.machine.home / f"{self.namespace.name}-{name}"

    def delete_volume(self, pod: str) -> None:
        shutil.rmtree(self.claim(f"data-{pod}"))
        self.namespace.send("DELETE", f"persistentvolumeclaims/data-{pod}")

    def delete(self, name: str, kill: bool = False, with_volume: bool = False) -> None:
        with self.lock:
            self.pods.pop(name).stop(kill)
            if with_volume:
                self.delete_volume(name)

    def control(self) -> None:
        while not self.is_closed:
            with self.lock:
                self.reconcile()
                self.rounds += 1
            time.sleep(1)

    def reconcile(self) -> None:
        sets = self.namespace.items("statefulsets")
        wanted = {f"{it['metadata']['name']}-{n}": (it["spec"], n) for it in sets for n in range(it["spec"]["replicas"])}
        for name in sorted(self.pods.keys() - wanted.keys(), reverse=True):
            self.delete(name)
        for name in sorted(wanted.keys() - self.pods.keys() - self.held):
            spec, ordinal = wanted[name]
            assert spec["podManagementPolicy"] == "Parallel"
            claims = [claim["metadata"]["name"] for claim in spec["volumeClaimTemplates"]]
            self.pods[name] = Pod(self, name, spec["template"], claims, ordinal)
            self.spawn(self.pods[name].serve)
        self.publish()
        outdated = [name for name, pod in self.pods.items() if pod.template != wanted[name][0]["template"]]
        self.is_settled = not outdated and all(pod.is_ready for pod in self.pods.values())
        for spec in [it["spec"] for it in sets]:
            members = [name for name in wanted if wanted[name][0] is spec]
            if all(name in self.pods and self.pods[name].is_ready for name in members):
                for name in [name for name in members if name in outdated][-1:]:
                    self.delete(name)
        for job in self.namespace.items("jobs"):
            if job["metadata"]["uid"] not in self.hooks:
                pod = self.hooks[job["metadata"]["uid"]] = Pod(self, job["metadata"]["name"], job["spec"]["template"], [], 0)
                self.spawn(self.run_job, pod)

    def publish(self) -> None:
        """Resolves the name of each Service to the pods that it selects."""
        lines = []
        for service in self.namespace.items("services"):
            name, spec = service["metadata"]["name"], service["spec"]
            host = f"{name}.{self.namespace.name}.svc.cluster.local"
            if spec["type"] == "LoadBalancer":
                host = f"{name}.balancer.test"
                if not service["status"]["loadBalancer"]:
                    self.namespace.send("PATCH", f"services/{name}/status", {"status": {"loadBalancer": {"ingress": [{"hostname": host}]}}})
            for pod in self.pods.values():
                labels = {**pod.template["metadata"]["labels"], "statefulset.kubernetes.io/pod-name": pod.name}
                if spec["selector"].items() <= labels.items() and (pod.is_ready or spec.get("publishNotReadyAddresses")):
                    lines.append(f"{pod.address} {pod.name}.{host}" if spec["clusterIP"] == "None" else f"{pod.address} {host}")
        self.machine.set_hosts(lines)

    def run_job(self, pod: Pod) -> None:
        has_succeeded = pod.start(pod.spec["containers"][0]).wait() == 0
        pod.stop()
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        kinds = ["SuccessCriteriaMet", "Complete"] if has_succeeded else ["FailureTarget", "Failed"]
        status: Object = {"startTime": now, "conditions": [{"type": kind, "status": "True"} for kind in kinds]}
        status |= {"succeeded": 1, "completionTime": now} if has_succeeded else {"failed": 1}
        self.namespace.send("PATCH", f"jobs/{pod.name}/status", {"status": status})

    def settle(self) -> None:
        """Waits until all pods are up to date and ready."""
        seen = self.rounds
        until("all pods are ready", lambda: self.errors or self.rounds > seen + 1 and self.is_settled)
        assert not self.errors, "\n".join(self.errors)

    def close(self) -> None:
        with self.lock:
            self.is_closed = True
            for name in list(self.pods):
                self.delete(name, kill=True)
