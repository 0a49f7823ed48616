"""Requests to Kubernetes, and a real control plane with RBAC."""

import base64
import json
import os
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

# The address of the bridge to which the pods are attached.
GATEWAY = "10.77.0.1"
PORT = 6443
TOKEN = "test-administrator"
CONTROLLERS = ["statefulset", "job", "garbage-collector", "serviceaccount", "resourcequota", "persistentvolume-binder"]
Object = dict[str, Any]


def run(*command: str | Path, timeout: float = 120) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, condition: Callable[[], object], seconds: float = 600, interval: float = 0.3) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(interval)


def isolate_environment(home: Path) -> None:
    """Keeps the user's proxies, clusters and Helm settings out of the test."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith(("HELM_", "KUBE"))]:
        del os.environ[name]
    os.environ["HOME"] = str(home)


def certificate(directory: Path, common_name: str, names: list[str]) -> None:
    """Writes ca.crt, tls.crt and tls.key, as cert-manager does."""
    directory.mkdir(parents=True)
    request = ["openssl", "req", "-x509", "-nodes", "-days", "90", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    ca, ca_key = directory / "ca.crt", directory / "ca.key"
    run(*request, "-subj", "/CN=test CA", "-addext", "keyUsage=keyCertSign", "-keyout", ca_key, "-out", ca)
    extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={','.join(names)}"]
    files = ["-keyout", str(directory / "tls.key"), "-out", str(directory / "tls.crt")]
    run(*request, "-subj", f"/CN={common_name}", "-CA", ca, "-CAkey", ca_key, *extensions, *files)


class ApiServer:
    """An administrator's access to a cluster. `credentials` are HTTP headers."""

    def __init__(self, url: str, tls: ssl.SSLContext, credentials: dict[str, str], kubeconfig: Path) -> None:
        self.url, self.tls, self.credentials, self.kubeconfig = url, tls, credentials, kubeconfig

    def send(self, method: str, path: str, body: Object | None = None) -> Object:
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = self.credentials | {"Content-Type": media_type}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, context=self.tls, timeout=60) as response:
                return dict(json.load(response))
        except urllib.error.HTTPError as error:
            kind = LookupError if error.code == 404 else RuntimeError
            raise kind(f"{method} {path}: {error.read().decode()}") from None

    def find(self, path: str) -> Object | None:
        try:
            return self.send("GET", path)
        except LookupError:
            return None


class ControlPlane(ApiServer):
    """A control plane without kubelets, in the network namespace of the test."""

    def __init__(self, programs: Path, home: Path) -> None:
        self.programs, self.home = programs, home
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/16", "dev", "pods")
        run("ip", "link", "set", "pods", "up")
        pki = home / "pki"
        certificate(pki, "kubernetes", [f"IP:{GATEWAY}"])
        self.ca = (pki / "ca.crt").read_text()
        tls = ssl.create_default_context(cadata=self.ca)
        super().__init__(f"https://{GATEWAY}:{PORT}", tls, {"Authorization": f"Bearer {TOKEN}"}, home / "kubeconfig")
        (home / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
        etcd = [f"--data-dir={home}/etcd"]
        server = [
            "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={GATEWAY}",
            f"--advertise-address={GATEWAY}",
            f"--secure-port={PORT}",
            f"--tls-cert-file={pki}/tls.crt",
            f"--tls-private-key-file={pki}/tls.key",
            f"--token-auth-file={home}/tokens",
            "--authorization-mode=RBAC",
            "--service-account-issuer=test",
            f"--service-account-key-file={pki}/tls.crt",
            f"--service-account-signing-key-file={pki}/tls.key",
            "--service-cluster-ip-range=10.78.0.0/24",
            "--disable-admission-plugins=StorageObjectInUseProtection",
        ]
        self.start("etcd", *etcd)
        self.start("kube-apiserver", *server)
        cluster = {"server": self.url, "certificate-authority": f"{pki}/ca.crt"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps(config))
        self.kubeconfig.chmod(0o600)
        until("the API server is ready", self.is_ready)
        for index in range(3):
            self.register_node(index)

    def start(self, program: str, *flags: str) -> None:
        with open(self.home / f"{program}.log", "w") as log:
            subprocess.Popen([str(self.programs / program), *flags], stdout=log, stderr=log)

    def start_controllers(self) -> None:
        flags = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.start("kube-controller-manager", *flags, "--controllers=" + ",".join(f"{it}-controller" for it in CONTROLLERS))
        self.start("kube-scheduler", *flags)

    def register_node(self, index: int) -> None:
        name = f"machine-{index}"
        metadata = {"name": name, "labels": {"topology.kubernetes.io/zone": f"zone-{index}", "kubernetes.io/hostname": name}}
        addresses = [{"type": "InternalIP", "address": f"10.77.255.{index + 1}"}]
        status = {"addresses": addresses, "capacity": {"cpu": "64", "memory": "256Gi", "pods": "110"}}
        self.send("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
        # The API server taints a new node as not ready.
        self.send("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})

    def is_ready(self) -> bool:
        try:
            return bool(self.find("/api/v1/namespaces/default") and self.find("/api/v1/namespaces/default/services/kubernetes"))
        except (OSError, RuntimeError):
            return False


class Namespace:
    """A namespace that enforces the restricted Pod Security Standard."""

    def __init__(self, plane: ApiServer, name: str) -> None:
        self.plane, self.name = plane, name
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        plane.send("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        # In a complete cluster, a controller publishes the CA.
        if isinstance(plane, ControlPlane):
            self.send("POST", "configmaps", {"metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": plane.ca}})

    def path(self, resource: str) -> str:
        groups = {"statefulsets": "apis/apps", "jobs": "apis/batch", "networkpolicies": "apis/networking.k8s.io"}
        group = groups.get(resource.split("/")[0], "api")
        return f"/{group}/v1/namespaces/{self.name}/{resource}"

    def send(self, method: str, resource: str, body: Object | None = None) -> Object:
        return self.plane.send(method, self.path(resource), body)

    def find(self, resource: str) -> Object | None:
        return self.plane.find(self.path(resource))

    def items(self, resource: str) -> list[Object]:
        return list(self.send("GET", resource)["items"])

    def is_rolled_out(self, readiness: list[bool]) -> bool:
        """Whether all pods of the StatefulSets are up to date and ready. `readiness` has an entry for each pod."""
        sets = self.items("statefulsets")
        for it in sets:
            counts = {it["status"].get(key) for key in ["replicas", "readyReplicas", "updatedReplicas"]}
            if it["status"].get("observedGeneration") != it["metadata"]["generation"] or counts != {it["spec"]["replicas"]}:
                return False
        # The status lags behind a pod that has just been deleted.
        return len(readiness) == sum(it["spec"]["replicas"] for it in sets) and all(readiness)

    def secret(self, name: str) -> dict[str, str]:
        data = self.send("GET", f"secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def set_secret(self, name: str, data: dict[str, str]) -> None:
        if self.find(f"secrets/{name}"):
            self.send("DELETE", f"secrets/{name}")
        self.send("POST", "secrets", {"metadata": {"name": name}, "stringData": data})
