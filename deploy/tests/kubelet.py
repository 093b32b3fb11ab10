"""A stand-in for the kubelet, which would take over the machine: it runs scheduled pods as Docker containers.

It follows a pod's image, arguments, environment, user, volumes, DNS name, probes and preStop hook.
"""

import os
import re
import subprocess

from control_plane import CORE, NAMESPACE
from support import address_of, fetch, run
from volumes import files_of, publish


def expand(text, variables):
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables[found[1]] if found[1] else "$", text)


def environment(pod):
    variables = {}
    for entry in pod["spec"]["containers"][0]["env"]:
        if "valueFrom" in entry:
            label = re.fullmatch(r"metadata\.labels\['(.+)'\]", entry["valueFrom"]["fieldRef"]["fieldPath"])[1]
            variables[entry["name"]] = pod["metadata"]["labels"].get(label, "")
        else:
            variables[entry["name"]] = expand(entry["value"], variables)
    return variables


class Kubelet:
    def __init__(self, api, directory, release, domain="cluster.local", ipv6=False):
        self.api, self.directory, self.release, self.domain = api, directory, release, domain
        self.network = f"weir-test-pods-{os.getpid()}"
        # Containers are named by the uids of their pods.
        self.addresses = {}
        self.volumes = set()
        # The preStop hooks that run.
        self.hooks = {}
        # Name, the hook's output and exit code of each pod that was stopped while it ran.
        self.stopped = []
        # The names of pods whose machines are off.
        self.down = set()
        flags = ["--ipv6", f"--subnet=fd00:7400:{os.getpid() % 0x10000:x}::/64"] if ipv6 else []
        # Before Docker 28, containers keep an IPv4 address too. The probes still use IPv6.
        if ipv6 and "--ipv4" in run("docker", "network", "create", "--help"):
            flags.append("--ipv4=false")
        run("docker", "network", "create", "--internal", *flags, self.network)

    def close(self):
        for uid in list(self.addresses):
            self._remove(uid)
        for volume in self.volumes:
            run("docker", "volume", "rm", volume)
        run("docker", "network", "rm", self.network)

    def sync(self):
        """Brings containers in line with pods, and the pods' status with their probes."""
        for name, pod in self.api.pods(self.release).items():
            uid = pod["metadata"]["uid"]
            if name in self.down:
                if uid in self.addresses:
                    self._remove(uid)
                self.api.report(pod, ready=False)
            elif "deletionTimestamp" in pod["metadata"]:
                if uid not in self.addresses or self._stop(uid, pod):
                    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                    self.api.call("DELETE", f"{CORE}/pods/{name}", options)
            elif uid in self.addresses:
                if not self._probe(self.addresses[uid], pod) and not address_of(uid):
                    # It has exited. The next round starts it again.
                    self._remove(uid)
            elif "nodeName" in pod["spec"]:
                self._start(uid, pod)

    def update_files(self):
        """Brings changed Secrets and ConfigMaps into the running pods."""
        for pod in self.api.pods(self.release).values():
            for volume in pod["spec"]["volumes"]:
                self._volume(pod["metadata"]["uid"], volume)

    def _start(self, uid, pod):
        spec, variables = pod["spec"], environment(pod)
        (container,) = spec["containers"]
        sources = {volume["name"]: self._volume(uid, volume) for volume in spec["volumes"]}
        flags = [
            f"--name={uid}",
            f"--network={self.network}",
            # The name of a pod that is gone fails at once, and is not looked up elsewhere.
            "--dns=127.0.0.1",
            f"--network-alias={spec['hostname']}.{spec['subdomain']}.{NAMESPACE}.svc.{self.domain}",
            "--user={runAsUser}:{runAsGroup}".format(**spec["securityContext"]),
            f"--read-only={container['securityContext']['readOnlyRootFilesystem']}",
            *(f"--cap-drop={name}" for name in container["securityContext"]["capabilities"]["drop"]),
            *(f"--env={name}={value}" for name, value in variables.items()),
            *(f"--volume={sources[mount['name']]}:{mount['mountPath']}" for mount in container["volumeMounts"]),
        ]
        arguments = [expand(word, variables) for word in container["args"]]
        run("docker", "run", "--detach", "--pull=never", *flags, container["image"], *arguments)
        self.addresses[uid] = address_of(uid)

    def _volume(self, uid, volume):
        if claim := volume.get("persistentVolumeClaim"):
            name = self.api.call("GET", f"{CORE}/persistentvolumeclaims/{claim['claimName']}")["metadata"]["uid"]
            self.volumes.add(name)
            return name
        directory = self.directory / uid / volume["name"]
        publish(directory, files_of(self.api, volume))
        return directory

    def fetch(self, uid, path, port=7402, timeout=30):
        address = self.addresses[uid]
        host = f"[{address}]" if ":" in address else address
        return fetch(f"http://{host}:{port}{path}", timeout=timeout)

    def _probe(self, address, pod):
        (container,) = pod["spec"]["containers"]
        if not address:
            return False
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        try:
            for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
                probe, timeout = container[kind]["httpGet"], container[kind]["timeoutSeconds"]
                self.fetch(pod["metadata"]["uid"], probe["path"], ports[probe["port"]], timeout)
            ready = True
        except OSError:
            ready = False
        # The control plane's Services are IPv4, and would pass over a pod without such an address.
        self.api.report(pod, ready, podIP="192.0.2.1" if ":" in address else address)
        return ready

    def _stop(self, uid, pod):
        """Takes the next step of a pod's termination. True once its container is gone."""
        if uid not in self.hooks and address_of(uid):
            command = ["docker", "exec", uid, *pod["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]]
            with open(self.directory / f"{uid}.hook", "w") as log:
                self.hooks[uid] = subprocess.Popen(command, stdout=log, stderr=log)
        if uid in self.hooks:
            if self.hooks[uid].poll() is None:
                return False
            run("docker", "stop", "-t", 30, uid)
            self.stopped.append((pod["metadata"]["name"], self.hook_output(uid), int(run("docker", "wait", uid))))
        self._remove(uid)
        return True

    def hook_output(self, uid):
        return (self.directory / f"{uid}.hook").read_text()

    def _remove(self, uid):
        # pytest shows this if the test fails.
        print(run("sh", "-c", 'docker logs --tail=15 "$0" 2>&1', uid))
        run("docker", "rm", "--force", uid)
        del self.addresses[uid]
        if hook := self.hooks.pop(uid, None):
            hook.wait()
