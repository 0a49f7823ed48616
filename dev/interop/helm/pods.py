"""Runs the containers of a pod, as a kubelet's container runtime does.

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
import urllib.request
from pathlib import Path
from typing import Protocol

from control_plane import GATEWAY, PORT, Namespace, Object, run, until

ADDRESSES = itertools.count(2)
HOSTS_BYTES = 16384


class Machine:
    """The root file system and the host names that all pods share."""

    def __init__(self, milena: Path, home: Path) -> None:
        self.milena, self.home, self.root, self.hosts = milena, home, home / "root", home / "hosts"
        for library in re.findall(r"/\S+", run("ldd", milena)):
            self.touch(library)
            shutil.copy(library, f"{self.root}{library}")
        # The loader needs this for libraries outside the default directories, such as those of another compiler.
        shutil.copy("/etc/ld.so.cache", self.touch("/etc/ld.so.cache"))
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


class Host(Protocol):
    namespace: Namespace
    machine: Machine

    def claim(self, name: str) -> Path:
        """The directory of a PersistentVolumeClaim."""


class Pod:
    """`errors` receives the failures of its containers. `node` is its machine, unless the scheduler has chosen one."""

    def __init__(self, host: Host, name: str, manifest: Object, errors: list[str], node: int = 0) -> None:
        self.namespace, self.machine, self.name, self.errors = host.namespace, host.machine, name, errors
        self.metadata, self.spec = manifest["metadata"], {"nodeName": f"machine-{node}"} | manifest["spec"]
        self.phase = "Running"
        number = next(ADDRESSES)
        self.address = f"10.77.{number // 250}.{number % 250 + 1}"
        self.home = self.machine.home / "pods" / f"{self.namespace.name}-{name}-{number}"
        self.home.mkdir(parents=True)
        self.log = self.home / "log"
        self.log.touch()
        self.is_ready = self.is_stopping = False
        self.process: subprocess.Popen[bytes] | None = None
        self.lock = threading.Lock()
        self.volumes = {volume["name"]: self.create_volume(volume, host) for volume in self.spec["volumes"]}
        self.sandbox = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        network = f"/proc/{self.sandbox.pid}/ns/net"
        until("the network namespace exists", lambda: os.readlink(network) != os.readlink("/proc/self/ns/net"))
        self.enter = ["nsenter", f"--net={network}"]
        run("ip", "link", "add", f"pod{number}", "up", "master", "pods", "type", "veth", "peer", "eth0", "netns", str(self.sandbox.pid))
        run(*self.enter, "sh", "-ec", f"ip link set lo up; ip address add {self.address}/16 dev eth0; ip link set eth0 up")

    def create_volume(self, volume: Object, host: Host) -> Path:
        directory = self.home / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            directory = host.claim(claim["claimName"])
        directory.mkdir(exist_ok=True)
        os.chown(directory, 0, self.spec["securityContext"]["fsGroup"])
        directory.chmod(0o2775)
        self.project(volume, directory)
        return directory

    def project(self, volume: Object, directory: Path) -> None:
        for source in volume.get("projected", {}).get("sources", [volume]):
            for name, text in self.files(source).items():
                (directory / name).write_text(text)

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
        if "resourceFieldRef" in source:
            # The chart reads only requests.memory, which is the same for a node's container and its init container.
            quantity = str(self.spec["containers"][0].get("resources", {}).get("requests", {}).get("memory", 0))
            shift = {"Ki": 10, "Mi": 20, "Gi": 30}.get(quantity[-2:])
            return str(int(quantity[:-2]) << shift) if shift else quantity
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
        """Runs the pod until it ends or is stopped. A container that would be restarted stays down, and is an error."""
        try:
            if self.spec["restartPolicy"] == "Never":
                self.phase = "Succeeded" if self.start(self.spec["containers"][0]).wait() == 0 else "Failed"
            else:
                self.run_server()
        except Exception as error:  # noqa: BLE001 - the main thread reports it
            self.errors.append(repr(error))
        self.is_ready = False

    def run_server(self) -> None:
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
