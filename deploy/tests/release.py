"""A Helm release on the control plane."""

from control_plane import CORE, NAMESPACE
from support import CHART, until

APPS = f"/apis/apps/v1/namespaces/{NAMESPACE}"


class Release:
    """Its name holds "weir", so the chart uses it as it is. `sync` does one round of the kubelet's work."""

    def __init__(self, api, name, sync):
        self.api, self.name, self.sync = api, name, sync

    def set(self, values, chart=CHART):
        return self.api.helm("upgrade", "--install", "--reuse-values", self.name, chart, "--set", values)

    def until(self, attempt):
        return until(lambda: self.sync() or attempt())

    def pods(self):
        """By node."""
        return {int(name.rsplit("-", 1)[1]): pod for name, pod in self.api.pods(self.name).items()}

    def uids(self):
        """Of the pods that are not being deleted, by node."""
        pods = self.pods().items()
        return {node: pod["metadata"]["uid"] for node, pod in pods if "deletionTimestamp" not in pod["metadata"]}

    def counts(self, *names):
        """Counts from the StatefulSet's status, once its controller has seen the last change."""
        found = self.api.call("GET", f"{APPS}/statefulsets/{self.name}")
        seen = found["status"].get("observedGeneration") == found["metadata"]["generation"]
        return [(found["status"] | {"wanted": found["spec"]["replicas"]}).get(name, 0) for name in names if seen]

    def is_rolled_out(self):
        return len(set(self.counts("wanted", "replicas", "updatedReplicas", "readyReplicas"))) == 1

    def endpoints(self, suffix=""):
        """The nodes to which a Service leads."""
        path = f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"
        slices = self.api.call("GET", f"{path}?labelSelector=kubernetes.io/service-name={self.name}{suffix}")["items"]
        ready = [it for one in slices for it in one["endpoints"] or [] if it["conditions"]["ready"]]
        return {int(it["targetRef"]["name"].rsplit("-", 1)[1]) for it in ready}

    def budget(self):
        return self.api.call("GET", f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/{self.name}")[
            "status"
        ]

    def delete(self, node):
        self.api.call("DELETE", f"{CORE}/pods/{self.name}-{node}")

    def evict(self, node):
        name = f"{self.name}-{node}"
        self.api.create(f"{CORE}/pods/{name}/eviction", name, apiVersion="policy/v1", kind="Eviction")
        return True
