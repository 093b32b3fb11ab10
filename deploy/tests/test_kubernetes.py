"""The life of a release, as deploy/kubernetes.md tells it."""

import json
import urllib.error
from contextlib import closing

import pytest

from control_plane import CORE, NAMESPACE, control_plane
from kubelet import Kubelet, environment
from support import CHART, DEPLOY, WEIR, CommandError, run, until


class Release:
    def __init__(self, api, kubelet):
        self.api, self.kubelet = api, kubelet

    def set(self, values):
        self.api.helm("upgrade", "--install", "--reuse-values", "weir", CHART, "--set", values)

    def until(self, attempt):
        return until(lambda: self.kubelet.sync() or attempt())

    def is_rolled_out(self):
        found = self.api.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/weir")
        counts = {found["status"].get(count) for count in ("replicas", "updatedReplicas", "readyReplicas")}
        seen = found["status"].get("observedGeneration") == found["metadata"]["generation"]
        return seen and counts == {found["spec"]["replicas"]}

    def ctl(self, *arguments, **options):
        container = self.api.pods()["weir-1"]["metadata"]["uid"]
        return run("docker", "exec", "--interactive", container, "weir", "ctl", *arguments, **options)

    def members(self):
        return {it["node"]: it for it in json.loads(self.ctl("member", "list", "--output=json"))["members"]}

    def evict(self, name):
        self.api.create(f"{CORE}/pods/{name}/eviction", name, apiVersion="policy/v1", kind="Eviction")
        return True


def test_the_life_of_a_release(tmp_path, weir_image):
    with control_plane(tmp_path) as api, closing(Kubelet(api, tmp_path)) as kubelet:
        release = Release(api, kubelet)
        install(release, weir_image, tmp_path / "certs")
        release.ctl("apply", "-f", "/dev/stdin", input=(DEPLOY / "config/policy.toml").read_text())
        for step in (upgrade_and_roll_back, grow_and_shrink, lose_a_founders_volume):
            step(release)
            assert "openai/gpt-5" in release.ctl("targets"), step


def install(release, image, certs):
    run(WEIR, "certs", "--dir", certs, "--node", "1,2,3,4")
    files = {file.name: file.read_text() for file in certs.iterdir() if file.name != "ca.key"}
    release.api.create(f"{CORE}/secrets", "weir-tls", stringData=files)
    repository, tag = image.split(":")
    release.set(f"image.repository={repository},image.tag={tag},tls.secretName=weir-tls,shards=4,minReadySeconds=0")
    release.until(release.is_rolled_out)
    release.until(lambda: {member["zone"] for member in release.members().values()} == {"a", "b", "c"})

    def endpoints():
        slices = release.api.call("GET", f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")["items"]
        return sorted((len(it["ports"] or []), len(it["endpoints"] or [])) for it in slices)

    release.until(lambda: endpoints() == [(1, 3), (3, 3)])


def upgrade_and_roll_back(release):
    def filters():
        release.until(release.is_rolled_out)
        return {environment(pod).get("WEIR__LOG__FILTER") for pod in release.api.pods().values()}

    with pytest.raises(CommandError, match="shards: cannot be changed"):
        release.set("shards=8")
    release.set("config.log.filter=warn")
    assert filters() == {"warn"}
    release.api.helm("rollback", "weir")
    assert filters() == {None}
    stops = [(name, "leads no shard" in hook, code) for name, hook, code in release.kubelet.stopped]
    assert stops == [(f"weir-{node}", True, 0) for node in (3, 2, 1, 3, 2, 1)]


def grow_and_shrink(release):
    before = set(release.kubelet.addresses)
    release.set("nodes=4")
    release.until(release.is_rolled_out)
    release.until(lambda: release.members()[4]["replicas"] > 0)
    with pytest.raises(CommandError, match="member remove 4"):
        release.set("nodes=3")
    release.ctl("member", "remove", "4")
    release.set("nodes=3,removed={4}")
    release.until(release.is_rolled_out)
    assert set(release.kubelet.addresses) == before, "scaling restarts no pod"


def lose_a_founders_volume(release):
    release.set("rejoin={2}")
    release.api.call("DELETE", f"{CORE}/persistentvolumeclaims/data-weir-2")
    release.until(lambda: release.evict("weir-2"))
    with pytest.raises(urllib.error.HTTPError, match="429"):
        release.evict("weir-3")
    release.until(lambda: len(release.kubelet.volumes) == 5)
    release.until(lambda: release.ctl("member", "replace", "2"))
    release.until(lambda: release.is_rolled_out() and release.members()[2]["replicas"] == 4)
