"""The life of a release, as docs/operate/kubernetes.md tells it."""

import json
import re
import urllib.error
from contextlib import closing

import pytest

from control_plane import CORE
from kubelet import Kubelet, environment
from release import Release
from support import DEPLOY, WEIR, CommandError, run


class Cluster(Release):
    """A release whose pods run."""

    def __init__(self, kubelet):
        super().__init__(kubelet.api, kubelet.release, kubelet.sync)
        self.kubelet = kubelet

    def install(self, image, values):
        repository, tag = image.split(":")
        self.set(f"image.repository={repository},image.tag={tag},shards=4,minReadySeconds=0,{values}")
        self.until(self.is_rolled_out)

    def ctl(self, *arguments, node=1, **options):
        container = self.pods()[node]["metadata"]["uid"]
        return run("docker", "exec", "--interactive", container, "weir", "ctl", *arguments, **options)

    def members(self):
        return {it["node"]: it for it in json.loads(self.ctl("member", "list", "--output=json"))["members"]}


def test_the_life_of_a_release(tmp_path, api, weir_image):
    with closing(Kubelet(api, tmp_path, "weir")) as kubelet:
        release = Cluster(kubelet)
        install(release, weir_image, tmp_path / "certs")
        release.ctl("apply", "-f", "/dev/stdin", input=(DEPLOY / "config/policy.toml").read_text())
        for step in (upgrade, roll_back_with_a_pod_down, grow_and_shrink, lose_a_founders_volume):
            step(release)
            assert "openai/gpt-5" in release.until(lambda: release.ctl("targets")), step


def install(release, image, certs):
    run(WEIR, "certs", "--dir", certs, "--node", "1,2,3,4")
    files = {file.name: file.read_text() for file in certs.iterdir() if file.name != "ca.key"}
    release.api.create(f"{CORE}/secrets", "weir-tls", stringData=files)
    release.install(image, "tls.secretName=weir-tls")
    release.until(lambda: {member["zone"] for member in release.members().values()} == {"a", "b", "c"})
    release.until(lambda: release.endpoints() == release.endpoints("-nodes") == {1, 2, 3})


def filters(release):
    release.until(release.is_rolled_out)
    return {environment(pod).get("WEIR__LOG__FILTER") for pod in release.pods().values()}


def take_stops(release):
    """The pods stopped since the last call. Each has handed over its shards, and exited with 0."""
    stops, release.kubelet.stopped = release.kubelet.stopped, []
    assert [stop for stop in stops if "leads no shard" not in stop[1] or stop[2]] == []
    return [name for name, _, _ in stops]


def upgrade(release):
    """First with a setting that no node starts with, then corrected."""
    before = release.uids()
    release.set("config.log.filter=weir=loud")
    release.until(lambda: release.counts("updatedReplicas", "readyReplicas") == [1, 2])
    assert [release.uids()[node] for node in (1, 2)] == [before[1], before[2]]
    assert take_stops(release) == ["weir-3"]
    release.set("config.log.filter=warn")
    assert filters(release) == {"warn"}
    assert take_stops(release) == ["weir-2", "weir-1"]


def roll_back_with_a_pod_down(release):
    """A rollback skips the chart's checks, so the controller deletes pod 3. Its node must go on voting."""
    last = release.uids()[3]
    release.kubelet.down = {"weir-1"}
    release.until(lambda: release.endpoints() == {2, 3})
    release.api.helm("rollback", "weir", "1")
    release.until(lambda: "(down, drained or behind: node 1)" in release.kubelet.hook_output(last))
    release.until(lambda: release.endpoints() == {2} and 3 in release.endpoints("-nodes"))
    call = "admit openai/gpt-5 --tenant a --priority batch --cost requests=1"
    release.until(lambda: release.ctl(*call.split(), node=2))
    with pytest.raises(CommandError, match=r"exited with 1\n.*4 shards would have no majority"):
        release.ctl("ok-to-stop", "3", node=2)
    release.sync()
    assert take_stops(release) == []

    release.kubelet.down = set()
    assert filters(release) == {None}
    assert take_stops(release) == ["weir-3", "weir-2", "weir-1"]


def grow_and_shrink(release):
    before = release.uids()
    release.set("nodes=4")
    release.until(release.is_rolled_out)
    release.until(lambda: release.members()[4]["replicas"] > 0)
    with pytest.raises(CommandError, match="member remove 4"):
        release.set("nodes=3")
    release.ctl("member", "remove", "4")
    release.set("nodes=3,removed={4}")
    release.until(release.is_rolled_out)
    assert release.uids() == before, "scaling restarts no pod"


def lose_a_founders_volume(release):
    release.kubelet.down = {"weir-2"}
    release.until(lambda: release.budget()["currentHealthy"] == 2)
    release.set("rejoin={2}")
    release.api.call("DELETE", f"{CORE}/persistentvolumeclaims/data-weir-2")
    release.evict(2)
    with pytest.raises(urllib.error.HTTPError, match="429"):
        release.evict(3)
    release.kubelet.down = set()
    release.until(lambda: len(release.kubelet.volumes) == 5)
    release.until(lambda: release.ctl("member", "replace", "2"))
    release.until(lambda: release.is_rolled_out() and release.members()[2]["replicas"] == 4)


def test_a_release_unlike_the_defaults(tmp_path, api, weir_image):
    """The longest name, another domain, IPv6, cert-manager's secrets, and one replica of each shard."""
    name, domain = "weir-".ljust(52, "x"), "k8s.example"
    with closing(Kubelet(api, tmp_path, name, domain, ipv6=True)) as kubelet:
        release = Cluster(kubelet)
        authority = "req -x509 -newkey rsa:2048 -nodes -subj /CN=authority -keyout ca.key -out ca.crt"
        run("openssl", *authority.split(), cwd=tmp_path)
        for node in (1, 2, 3):
            api.create(
                f"{CORE}/secrets", f"issued-{node}", type="kubernetes.io/tls", stringData=issue(tmp_path, node, 1)
            )
        release.install(weir_image, f"clusterDomain={domain},ipv6=true,tls.secretPrefix=issued,replicasPerShard=1")
        uids = release.uids()

        def expiry():
            metrics = kubelet.fetch(uids[2], "/metrics")
            return float(re.search(r'weir_tls_expiry_timestamp_seconds\{file="cert"\} (\S+)', metrics)[1])

        first = expiry()
        api.call("PATCH", f"{CORE}/secrets/issued-2", {"stringData": issue(tmp_path, 2, 2)})
        kubelet.update_files()
        release.until(lambda: expiry() > first)

        release.ctl("placement", "--wait", node=2)
        kubelet.down = {f"{name}-3"}
        release.until(lambda: lacks_a_leader(kubelet, uids[1]) and lacks_a_leader(kubelet, uids[2]))
        release.until(lambda: release.counts("readyReplicas") == [2] and release.endpoints() == {1, 2})
        assert release.uids() == uids


def lacks_a_leader(kubelet, uid):
    try:
        return not kubelet.fetch(uid, "/readyz")
    except urllib.error.HTTPError as error:
        return b"no leader known" in error.read()


def issue(directory, node, days):
    """The data of a secret as cert-manager writes it by default: a new RSA key in PKCS #1, and no subject."""
    run("openssl", "genrsa", "-traditional", "-out", "tls.key", 2048, cwd=directory)
    command = f"""req -x509 -CA ca.crt -CAkey ca.key -key tls.key -subj / -days {days} -out tls.crt
        -addext subjectAltName=critical,DNS:node-{node}.weir -addext basicConstraints=critical,CA:FALSE
        -addext keyUsage=critical,digitalSignature,keyEncipherment"""
    run("openssl", *command.split(), cwd=directory)
    return {file: (directory / file).read_text() for file in ("tls.crt", "tls.key", "ca.crt")}
