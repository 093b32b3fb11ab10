"""A stand-in for the kubelet, which would take over the machine: it runs scheduled pods as Docker containers.

It follows a pod's image, arguments, environment, user, volumes, DNS name, probes and preStop hook.
"""

import base64
import os
import re

from control_plane import CORE, NAMESPACE
from support import address_of, fetch, run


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
    def __init__(self, api, directory):
        self.api, self.directory = api, directory
        self.network = f"weir-test-pods-{os.getpid()}"
        # Containers are named by the uids of their pods.
        self.addresses = {}
        self.volumes = set()
        # Name, the hook's output and exit code of each pod that was stopped while it ran.
        self.stopped = []
        run("docker", "network", "create", "--internal", self.network)

    def close(self):
        for uid in list(self.addresses):
            self._remove(uid)
        for volume in self.volumes:
            run("docker", "volume", "rm", volume)
        run("docker", "network", "rm", self.network)

    def sync(self):
        """Brings containers in line with pods, and the pods' status with their probes."""
        for name, pod in self.api.pods().items():
            uid = pod["metadata"]["uid"]
            if "deletionTimestamp" in pod["metadata"]:
                if uid in self.addresses:
                    self._stop(uid, pod)
                self.api.call("DELETE", f"{CORE}/pods/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
            elif uid in self.addresses:
                if not self._probe(self.addresses[uid], pod) and not address_of(uid):
                    # It has exited. The next round starts it again.
                    self._remove(uid)
            elif "nodeName" in pod["spec"]:
                self._start(uid, pod)

    def _start(self, uid, pod):
        spec, variables = pod["spec"], environment(pod)
        (container,) = spec["containers"]
        sources = {volume["name"]: self._volume(uid, volume) for volume in spec["volumes"]}
        flags = [
            f"--name={uid}",
            f"--network={self.network}",
            # The name of a pod that is gone fails at once, and is not looked up elsewhere.
            "--dns=127.0.0.1",
            f"--network-alias={spec['hostname']}.{spec['subdomain']}.{NAMESPACE}.svc.cluster.local",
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
        if secret := volume.get("secret"):
            encoded = self.api.call("GET", f"{CORE}/secrets/{secret['secretName']}")["data"]
            files = {name: base64.b64decode(text).decode() for name, text in encoded.items()}
        else:
            files = self.api.call("GET", f"{CORE}/configmaps/{volume['configMap']['name']}")["data"]
        directory = self.directory / uid / volume["name"]
        directory.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (directory / name).write_text(text)
        return directory

    def _probe(self, address, pod):
        name, (container,) = pod["metadata"]["name"], pod["spec"]["containers"]
        if not address:
            return False
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        try:
            for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
                probe = container[kind]["httpGet"]
                fetch(
                    f"http://{address}:{ports[probe['port']]}{probe['path']}", timeout=container[kind]["timeoutSeconds"]
                )
            ready = "True"
        except OSError:
            ready = "False"
        status = {"phase": "Running", "podIP": address, "conditions": [{"type": "Ready", "status": ready}]}
        self.api.call("PATCH", f"{CORE}/pods/{name}/status", {"status": status})
        return ready == "True"

    def _stop(self, uid, pod):
        if address_of(uid):
            hook = run("docker", "exec", uid, *pod["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"])
            run("docker", "stop", "-t", pod["spec"]["terminationGracePeriodSeconds"], uid)
            self.stopped.append((pod["metadata"]["name"], hook, int(run("docker", "wait", uid))))
        self._remove(uid)

    def _remove(self, uid):
        # pytest shows this if the test fails.
        print(run("sh", "-c", 'docker logs --tail=15 "$0" 2>&1', uid))
        run("docker", "rm", "--force", uid)
        del self.addresses[uid]
