"""Checks of the chart that need no cluster."""

import json
import re
import subprocess
from pathlib import Path

from control_plane import run
from release import CHART

DIGEST = "sha256:" + "0" * 64
EVERYTHING = {
    "controllers": {"separate": True, "tolerations": [{"key": "controllers"}]},
    "config": {
        "log.retention.bytes": 5_000_000_000,
        "log.cleaner.min.cleanable.ratio": 0.25,
        "min.insync.replicas": 1,
        "balancer.mode": False,
        "log.flush.interval.ms": "9223372036854775807",
    },
    "global": {"imageRegistry": "mirror.test", "imagePullSecrets": [{"name": "mirror"}]},
    "image": {"repository": "registry.test:5000/team/milena", "digest": DIGEST},
    "rack": {"followerFetching": True},
    "commonLabels": {"team": "data"},
    "service": {"annotations": {"a": "client"}, "headlessAnnotations": {"a": "headless"}},
    "networkPolicy": {"enabled": True, "clients": [{"podSelector": {}}]},
    "hooks": {"resources": {"limits": {"cpu": "2"}}},
    "extraContainers": [{"name": "sidecar", "image": "sidecar"}],
    "extraInitContainers": [{"name": "first", "image": "first"}],
    "tls": {"enabled": True, "issuerRef": {"name": "ca", "kind": "ClusterIssuer"}, "trustBundle": {"secretName": "cas"}},
    "auth": {"acls": True, "users": [{"name": "admin", "secretName": "admin", "superUser": True}]},
    "external": {"type": "NodePort", "domain": "kafka.test", "firstNodePort": 30100},
    "console": {"enabled": True},
    "schemaRegistry": {"enabled": True},
    "tieredStorage": {
        "url": "s3://bucket/prefix",
        "options": {"endpoint": "http://store.test:9000", "region": "north", "secret_access_key": "${env:KEY}"},
        "credentialsSecretName": "store",
        "backupIntervalMs": 3_600_000,
    },
    "mirror": {"from": "old.test:9096", "fromSecretName": "old", "standby": True, "throttleBytesPerSecond": 50_000_000},
    "serviceAccount": {"annotations": {"role": "store"}},
    "metrics": {"passwordSecretName": "metrics", "serviceMonitor": {"enabled": True}},
}
RENDERED = [
    "log.retention.bytes=5000000000",
    "log.cleaner.min.cleanable.ratio=0.25",
    "min.insync.replicas=1",
    "balancer.mode=off",
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "log.flush.interval.ms=9223372036854775807",
    f'image: "mirror.test/team/milena@{DIGEST}"',
    '- name: "mirror"',
    'annotations: {"a":"client"}',
    'annotations: {"a":"headless"}',
    'from: [{"podSelector":{}}]',
    'resources: {"limits":{"cpu":"2"}}',
    '- {"image":"sidecar","name":"sidecar"}',
    '- {"image":"first","name":"first"}',
    "ssl.truststore.certificates=${dir:/etc/milena/trust:ca.crt}",
    "super.users=User:CN=milena;User:admin",
    "remote.storage.url=s3://bucket/prefix",
    "remote.storage.option.endpoint=http://store.test:9000",
    "remote.storage.option.region=north",
    "remote.storage.backup.interval.ms=3600000",
    '- secretRef: {name: "store"}',
    'annotations: {"role":"store"}',
    "nodePort: 30103",
    '- "*.kafka.test"',
    "kind: Certificate",
    "kind: ServiceMonitor",
    "kind: PodDisruptionBudget",
]
USER = "tls.enabled=true,auth.users[0].name=a,auth.users[0].secretName=a"
# Each mistake, with a word that its error must contain.
MISTAKES = {
    "replica=3": "replica",
    "replicas=0": "replicas",
    "replicas=three": "replicas",
    "controllers.replicas=2": "controllers",
    "storage.size=20GB": "size",
    "external.type=Ingress": "type",
    r"config.node\.id=1": "node.id",
    r"config.controller\.quorum\.voters=1@a:9093": "controller.quorum.voters",
    "config.log.retention.ms=1": "config",
    r"config.broker\.rack=a": "rack.label",
    "rack.followerFetching=true,rack.label=": "rack.label",
    r"rack.followerFetching=true,config.replica\.selector\.class=a": "replica.selector.class",
    "auth.users[0].name=a": "secretName",
    "auth.users[0].name=a,auth.users[0].secretName=a": "tls.enabled",
    r"config.listener\.security\.protocol\.map=CLIENT:PLAINTEXT": "listener.security.protocol.map",
    r"config.ssl\.key\.password=a": "ConfigMap",
    "tieredStorage.url=s3://b,tieredStorage.options.secret_access_key=a": "ConfigMap",
    "tieredStorage.url=file:///var/lib/milena/bucket": "extraVolumeMounts",
    "tls.enabled=true,tls.principal=CN=a": "auth.acls",
    f"{USER},console.enabled=true,console.tokenSecretName=a": "tokenSecretName",
    rf"{USER},auth.acls=true,config.super\.users=User:a": "superUser",
    "auth.acls=true": "auth.users",
    "tls.secretName=a": "tls.enabled",
    "tieredStorage.url=bucket": "url",
    "tieredStorage.backupIntervalMs=1": "tieredStorage.url",
    r"config.balancer\.mode=true": "on-join",
    "mirror.topics=a": "mirror.from",
    "mirror.from=old.test": "from",
    "image.digest=latest": "digest",
    "tls.trustBundle.secretName=a": "tls.enabled",
    "serviceAccount.create=false": "serviceAccount.name",
    "controllers.priorityClassName=a": "controllers.separate",
    "storage.persistent=false,replicas=2": "three controllers",
    "commonLabels.milena/cluster=a": "milena/cluster",
    "topics[0].name=a,topics[1].name=a": "twice",
    "topics[0].name=a,topics[0].replicationFactor=4": "number of brokers",
    "acls[0].principal=User:a,acls[0].resourceType=topic,acls[0].name=a,acls[0].operations[0]=Read": "auth.acls",
    f"fullnameOverride={'a' * 42}": "41 characters",
}


def check_mirror(template: list[str], everything: Path) -> None:
    def render(*flags: str) -> str:
        return run(*template, "--values", everything, "--show-only=templates/mirror.yaml", *flags)

    def arguments(rendered: str) -> str:
        (found,) = re.findall(r"args: (.*)", rendered)
        return " ".join(json.loads(found))

    assert "mirror" not in run(*template)
    as_node = render("--set=replicas=1", "--namespace=a")
    assert arguments(as_node) == (
        "--from old.test:9096 --to milena-0.milena-headless.a.svc.cluster.local:9094"
        " --to-config /etc/milena/to/client.properties --from-config /etc/milena/from/client.properties"
        " --standby --throttle 50000000 --hide-names --metrics :9404"
    )
    kinds = re.findall(r"^kind: (.*)", as_node, re.MULTILINE)
    assert sorted(kinds) == ["Deployment", "NetworkPolicy", "Service", "ServiceMonitor"], kinds
    assert re.findall(r'secretName: "(.*?)"', as_node) == ["old", "milena-tls", "cas"]
    assert "milena/cluster" not in as_node, "the mirror's pod would count as a node"
    as_user = render("--set=mirror.toSecretName=user,mirror.topics=a.*,mirror.groups=b,mirror.extraArgs={--acls}")
    assert re.findall(r'secretName: "(.*?)"', as_user) == ["old", "user"], "the pod must not have the nodes' key"
    assert arguments(as_user).count(":9092") == 3
    assert "--topics a.* --groups b --standby --throttle 50000000 --hide-names --acls" in arguments(as_user)


def check(helm: Path, home: Path) -> None:
    everything = home / "everything.json"
    everything.write_text(json.dumps(EVERYTHING))
    template = [str(helm), "template", "milena", str(CHART), "--kube-version=1.30.0"]
    for flags in [[], ["--values", str(everything)]]:
        run(helm, "lint", "--strict", CHART, "--kube-version=1.30.0", *flags)
    rendered = run(*template, "--values", everything)
    lines = {line.strip() for line in rendered.splitlines()}
    assert lines.issuperset(RENDERED), set(RENDERED) - lines
    assert run(*template, "--values", everything, "--no-hooks").count("remote.storage.url=") == 2, "a controller without the URL refuses tiered topics"
    assert "min.insync.replicas=2" not in lines
    assert rendered.count('tolerations: [{"key":"controllers"}]') == 1
    assert all(re.search('"team": ?"data"', resource) for resource in rendered.split("\n---\n"))
    assert run(*template, "--values", everything) == rendered, "GitOps needs the same output each time"
    assert "replica.selector.class" not in run(*template)
    check_mirror(template, everything)
    for replicas, voters in [(1, "0"), (2, "0"), (4, "0,1,2"), (9, "0,1,2")]:
        assert f'milena/voters: "{voters}"' in run(*template, "--set", f"replicas={replicas}")
    inexact = ('--set-json=config={"log.retention.ms": 9223372036854775807}', "quotes")
    for mistake, word in [inexact, *((f"--set={mistake}", word) for mistake, word in MISTAKES.items())]:
        done = subprocess.run([*template, mistake], capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode != 0 and word in done.stderr, f"{mistake}: {done.stderr}"
    (version,) = re.findall(r'^version = "(.*)"', (CHART.parents[1] / "Cargo.toml").read_text(), re.MULTILINE)
    assert f'image: "milena:{version}"' in run(*template), "appVersion differs from the version in Cargo.toml"
    print(f"  the chart passes lint, and rejects {len(MISTAKES)} mistakes", flush=True)
