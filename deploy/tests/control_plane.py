"""A real Kubernetes control plane on loopback: etcd, API server, controllers and scheduler."""

import json
import secrets
import ssl
import urllib.request
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime

from servers import free_port
from support import fetch, run, server, until

NAMESPACE = "gate"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
ZONE = "topology.kubernetes.io/zone"
# Not the one for nodes, which would miss their heartbeats.
CONTROLLERS = (
    "statefulset,garbagecollector,disruption,endpointslice,serviceaccount,persistentvolume-binder,pvc-protection"
)


class Api:
    def __init__(self, directory, port):
        self.url, self.token = f"https://127.0.0.1:{port}", secrets.token_hex()
        self.authority, self.config = directory / "apiserver.crt", directory / "kubeconfig"
        config = {
            "clusters": [{"name": "c", "cluster": {"server": self.url, "certificate-authority": str(self.authority)}}],
            "users": [{"name": "u", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "c", "user": "u", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        self.config.write_text(json.dumps(config))

    def call(self, method, path, body=None):
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers, method=method)
        return json.loads(fetch(request, ssl.create_default_context(cafile=self.authority)))

    def create(self, path, name, labels=None, **fields):
        return self.call("POST", path, {"metadata": {"name": name, "labels": labels}, **fields})

    def pods(self, release):
        pods = self.call("GET", f"{CORE}/pods?labelSelector=app.kubernetes.io/instance={release}")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def report(self, pod, ready, **status):
        """Writes a pod's status as its kubelet would, if that changes anything."""
        known = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
        if known.get("Ready") == str(ready) and status.items() <= pod["status"].items():
            return
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": f"{datetime.now(UTC):%FT%TZ}"}
        patch = {"metadata": {"uid": pod["metadata"]["uid"]}}
        patch["status"] = {"phase": "Running", "conditions": [condition], **status}
        self.call("PATCH", f"{CORE}/pods/{pod['metadata']['name']}/status", patch)

    def helm(self, *arguments):
        return run("helm", "--kubeconfig", self.config, "--namespace", NAMESPACE, *arguments)

    def add_machine(self, name, zone):
        """A machine, and volumes that any pod can claim."""
        room = {"cpu": "8", "memory": "16Gi", "pods": "10"}
        self.create("/api/v1/nodes", name, {ZONE: zone, "kubernetes.io/hostname": name}, status={"capacity": room})
        volume = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
        for number in range(3):
            self.create("/api/v1/persistentvolumes", f"{name}-{number}", spec=volume)


@contextmanager
def control_plane(directory):
    """Six machines in three zones, and a namespace that admits only restricted pods."""
    port = free_port()
    etcd, etcd_peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    api = Api(directory, port)
    (directory / "tokens").write_text(f"{api.token},admin,1,system:masters\n")
    run("openssl", "genrsa", "-out", directory / "accounts.key", 2048)
    with ExitStack() as servers:

        def start(command):
            # They have nothing to save, and would wait for each other.
            servers.callback(servers.enter_context(server(directory, *command.split())).kill)

        start(f"etcd --listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={etcd_peer}")
        start(f"""kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1
            --secure-port={port} --cert-dir=. --token-auth-file=tokens --authorization-mode=RBAC
            --service-account-issuer={api.url} --service-account-key-file=accounts.key
            --service-account-signing-key-file=accounts.key --service-cluster-ip-range=10.0.0.0/24
            --endpoint-reconciler-type=none --disable-admission-plugins=TaintNodesByCondition
            --feature-gates=PodTopologyLabelsAdmission=true""")
        until(lambda: api.call("GET", "/api/v1/namespaces/default"))
        common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
        start(f"kube-controller-manager {common} --controllers={CONTROLLERS} --pvclaimbinder-sync-period=2s")
        # It can miss that a pod's claim is bound, and would then try again only after five minutes.
        start(f"kube-scheduler {common} --pod-max-in-unschedulable-pods-duration=1s")
        api.create("/api/v1/namespaces", NAMESPACE, {"pod-security.kubernetes.io/enforce": "restricted"})
        for number, zone in enumerate("aabbcc"):
            api.add_machine(f"machine-{number}", zone)
        until(lambda: api.call("GET", f"{CORE}/serviceaccounts/default"))
        yield api
