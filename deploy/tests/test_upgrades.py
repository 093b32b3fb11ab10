"""What `helm upgrade` refuses, and what the controllers then do. No pod runs: the tests report their status."""

import time
import urllib.error
from contextlib import suppress
from itertools import count

import pytest
import yaml

from control_plane import CORE
from release import APPS, Release
from support import CHART, CommandError

NUMBERS = count()


class Reported(Release):
    """Its pods are ready, except those of the nodes in `down` and those with the image tag "bad"."""

    def __init__(self, api, values="insecure=true", chart=CHART):
        super().__init__(api, f"weir{next(NUMBERS)}", self.report)
        self.down = set()
        # No volume has this class, so no pod is scheduled, and a deleted one is gone at once.
        self.set(f"image.repository=weir,storage.className=none,minReadySeconds=0,{values}", chart)
        self.until(self.is_rolled_out)

    def report(self):
        for node, pod in self.pods().items():
            is_bad = pod["spec"]["containers"][0]["image"].endswith(":bad")
            # It may be gone already.
            with suppress(urllib.error.HTTPError):
                self.api.report(pod, ready=not is_bad and node not in self.down)

    def take_down(self, *nodes):
        self.down = set(nodes)
        self.until(lambda: self.counts("readyReplicas") == [3 - len(nodes)])

    def orphan(self):
        """`kubectl delete statefulset --cascade=orphan`."""
        self.api.call("DELETE", f"{APPS}/statefulsets/{self.name}", {"propagationPolicy": "Orphan"})
        self.until(
            lambda: not self.api.call("GET", f"{APPS}/statefulsets?fieldSelector=metadata.name={self.name}")["items"]
        )

    def refuses(self, values, message):
        before = self.uids()
        with pytest.raises(CommandError, match=message):
            self.set(values)
        assert self.uids() == before


def test_a_release_of_an_earlier_chart_upgrades_and_rolls_back(api, released_chart):
    release = Reported(api, "tls.secretName=old,storage.size=10240Mi,config.listen.admin=[::]:7402", released_chart)
    before = release.uids()
    release.take_down(1)
    release.refuses("image.tag=v2", f"pod {release.name}-1 is not ready")
    release.take_down()
    assert "WARNING" not in release.set("image.tag=v2")
    release.until(release.is_rolled_out)
    assert set(release.uids().values()).isdisjoint(before.values())
    api.helm("rollback", release.name)
    release.until(release.is_rolled_out)


def test_a_pod_that_needs_the_upgrade_gets_it_first(api):
    upgrade_the_pod_that_is_down_first(api, CHART)


def test_a_pod_of_an_earlier_chart_that_needs_the_upgrade_gets_it_first(api, released_chart):
    upgrade_the_pod_that_is_down_first(api, released_chart)


def upgrade_the_pod_that_is_down_first(api, chart):
    release = Reported(api, chart=chart)
    before = release.uids()
    release.take_down(2)
    release.refuses("image.tag=v2", "OnDelete")
    if yaml.safe_load((chart / "Chart.yaml").read_text())["version"] == "0.1.0":
        release.refuses("image.tag=v2,updateStrategy=OnDelete", "--cascade=orphan")
        release.orphan()
    release.set("image.tag=v2,updateStrategy=OnDelete")
    release.refuses("updateStrategy=RollingUpdate", "-2 is not ready")
    release.delete(2)
    release.down = set()
    release.until(lambda: release.counts("updatedReplicas", "readyReplicas") == [1, 3])
    assert [release.uids()[node] for node in (1, 3)] == [before[1], before[3]]
    release.set("updateStrategy=RollingUpdate")
    release.until(release.is_rolled_out)


def test_a_bad_image_stops_at_one_pod_and_is_corrected(api):
    release = Reported(api)
    release.set("image.tag=bad")
    release.until(lambda: release.counts("updatedReplicas", "readyReplicas") == [1, 2])
    release.until(lambda: release.budget()["currentHealthy"] == 2)
    with pytest.raises(urllib.error.HTTPError, match="429"):
        release.evict(1)
    release.set("image.tag=good")
    release.until(release.is_rolled_out)

    release.take_down(1, 2, 3)
    notes = release.set("image.tag=better,clusterDomain=k8s.example")
    assert "kubectl delete pods" in notes
    assert "delete the volume claims" in notes
    assert release.evict(1), "pods that serve nothing block no drain"


def test_a_restarted_pod_serves_for_min_ready_seconds_before_the_next_is_deleted(api):
    release = Reported(api)
    before = release.uids()
    release.down = {3}
    release.set("image.tag=v2,minReadySeconds=4")
    release.until(lambda: release.counts("updatedReplicas") == [1])
    probe = release.pods()[3]["spec"]["containers"][0]["readinessProbe"]
    # What a kubelet would add, from the probe's first success to its report.
    began = time.monotonic() - (probe["successThreshold"] - 1) * probe["periodSeconds"]
    release.down = set()
    release.until(lambda: release.uids().get(2) != before[2])
    # Kubernetes notes times in whole seconds.
    assert time.monotonic() - began > 4 - 1


def test_what_cannot_take_effect_is_refused_or_named(api):
    api.create(f"{CORE}/secrets", "one-certificate", stringData={"tls.crt": "-", "tls.key": "-"})
    api.create(f"{CORE}/secrets", "too-few", stringData={"node-1.crt": "-", "node-1.key": "-"})
    release = Reported(api, "insecure=true,zones.ofNodes={a,b,c}")
    release.refuses("shards=8", "shards: cannot be changed")
    release.refuses("storage.className=fast", "storage.className: .*--cascade=orphan")
    release.refuses("nodes=4,removed={4}", "member add 4")
    release.refuses("insecure=false,tls.secretName=too-few", "off, allow, prefer and require")
    release.refuses("tls.secretName=one-certificate,config.tls.mode=allow", "tls.issuerRef")
    notes = release.set("replicasPerShard=5,zones.ofNodes={a,c,c}")
    assert "placement set --replicas 5" in notes
    assert f"kubectl delete pod {release.name}-2" in notes
    assert "node 2 cannot start" in release.set("tls.secretName=too-few,config.tls.mode=allow")


def test_the_storage_changes_without_a_restart(api):
    release = Reported(api)
    before = release.uids()
    release.refuses("storage.size=20Gi", "storage.size: is 10Gi now")
    release.orphan()
    release.set("storage.size=20Gi")
    release.until(release.is_rolled_out)
    assert release.uids() == before
