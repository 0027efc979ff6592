"""A stand-in for the kubelets of three nodes.

A pod is a process with a network namespace, the pod's user, and the read-only files of the real
image. Its /etc/hosts follows the endpoints of the services, in place of DNS and kube-proxy.
"""

import base64
import itertools
import os
import re
import shlex
import subprocess
import threading
import time
import urllib.request
from pathlib import Path
from typing import Any

from control_plane import HOST, call, run, start

NAMESPACE = "namespaces/default"
# No other image can be pulled.
IMAGE = "quorate:latest"
RESTART_SECONDS = 3
# No volume is used twice, so these must last for the claims of all stories together.
VOLUMES = 64


def read_secret(name: str) -> dict[str, bytes]:
    secret = call("GET", f"{NAMESPACE}/secrets/{name}") or {"data": {}}
    return {key: base64.b64decode(value) for key, value in secret["data"].items()}


class Pod:
    def __init__(self, pod: Any, number: int) -> None:
        self.name: str = pod["metadata"]["name"]
        self.uid: str = pod["metadata"]["uid"]
        self.spec = pod["spec"]
        (self.container,) = self.spec["containers"]
        self.address = f"10.244.1.{number}"
        self.network = f"pod{number}"
        self.root = Path(f"pods/{number}/root")
        self.process: subprocess.Popen[bytes] | None = None
        self.is_started = self.is_ready = self.is_deleted = False
        self.failed_probes = 0
        self.root.parent.mkdir(parents=True)
        run(f"cp --archive --link image {self.root}")
        run(f"ip netns add {self.network}")
        peer = f"peer name eth0 netns {self.network}"
        run(f"ip link add name {self.network} master pods up type veth {peer}")
        run(f"ip -n {self.network} address add {self.address}/16 dev eth0")
        run(f"ip -n {self.network} link set eth0 up")
        run(f"ip -n {self.network} link set lo up")

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def log(self) -> str:
        path = Path(f"logs/{self.network}-{self.name}.log")
        return path.read_text() if path.exists() else ""

    def environment(self) -> dict[str, str]:
        variables = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "6443"}
        for source in self.container.get("envFrom", []):
            secret = read_secret(source["secretRef"]["name"])
            variables |= {key: value.decode() for key, value in secret.items()}
        for variable in self.container.get("env", []):
            match variable.get("valueFrom"):
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    value = self.name
                case {"configMapKeyRef": {"name": name, "key": key}}:
                    value = call("GET", f"{NAMESPACE}/configmaps/{name}")["data"][key]
                case _:
                    value = variable["value"]
            variables[variable["name"]] = value
        return variables

    def prepare_volume(self, name: str) -> Path:
        folder = self.root.parent / name
        files = {}
        match next(volume for volume in self.spec["volumes"] if volume["name"] == name):
            case {"persistentVolumeClaim": {"claimName": claim}}:
                claim = call("GET", f"{NAMESPACE}/persistentvolumeclaims/{claim}")
                folder = Path("volumes", claim["spec"]["volumeName"])
            case {"secret": {"secretName": secret}}:
                files = read_secret(secret)
            case {"projected": _}:
                account = f"{NAMESPACE}/serviceaccounts/{self.spec['serviceAccountName']}"
                files = {
                    "token": call("POST", f"{account}/token", {})["status"]["token"].encode(),
                    "ca.crt": Path("certificates/apiserver.crt").read_bytes(),
                    "namespace": b"default",
                }
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
        folder.chmod(0o2770)
        for file, content in files.items():
            (folder / file).write_bytes(content)
            (folder / file).chmod(0o440)
        return folder

    def start(self) -> None:
        mounts = {Path("/proc"): "/proc", Path("/dev"): "/dev"}
        for mount in self.container["volumeMounts"]:
            mounts[self.prepare_volume(mount["name"])] = mount["mountPath"]
        script = [f"mount --bind -o ro {self.root} {self.root}"]
        for source, target in mounts.items():
            Path(f"{self.root}{target}").mkdir(parents=True, exist_ok=True)
            script.append(f"mount --bind {source} {self.root}{target}")
        variables = self.environment()
        user = "--userspec={runAsUser}:{fsGroup}".format_map(self.spec["securityContext"])
        words = ["exec", "env", *map("=".join, variables.items())]
        words += ["chroot", user, str(self.root), "/usr/bin/quorate"]
        for argument in self.container["args"]:
            words.append(re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], argument))
        command = shlex.quote(" && ".join([*script, shlex.join(words)]))
        self.process = start(
            f"{self.network}-{self.name}", f"ip netns exec {self.network} sh -c {command}"
        )

    def passes(self, probe: str) -> bool:
        if probe not in self.container:
            return True
        target = self.container[probe]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        url = f"http://{self.address}:{ports[target['port']]}{target['path']}"
        try:
            urllib.request.urlopen(url, timeout=self.container[probe]["timeoutSeconds"]).close()
        except OSError:
            return False
        return True

    def probe(self) -> None:
        self.is_started = self.is_running() and (self.is_started or self.passes("startupProbe"))
        if not self.is_started:
            self.is_ready = False
        elif self.passes("readinessProbe"):
            self.is_ready, self.failed_probes = True, 0
        else:
            self.failed_probes += 1
            if self.failed_probes >= self.container["readinessProbe"]["failureThreshold"]:
                self.is_ready = False

    def phase(self) -> str:
        if self.process is None:
            return "Failed" if self.is_deleted else "Pending"
        if self.is_running() or self.spec["restartPolicy"] == "Always" and not self.is_deleted:
            return "Running"
        return "Succeeded" if self.process.returncode == 0 else "Failed"

    def status(self) -> dict[str, object]:
        name = self.container["name"]
        return {
            "phase": self.phase(),
            "podIP": self.address,
            "conditions": [{"type": "Ready", "status": str(self.is_ready)}],
            "containerStatuses": [{"name": name, "started": self.is_started}],
        }


class Kubelet:
    def __init__(self) -> None:
        # Every pod so far, by UID.
        self.pods: dict[str, Pod] = {}
        # The names of pods whose node is dead: nothing runs there, and their status stays as it is.
        self.dead: set[str] = set()
        # For each running member that was stopped: its name, and how many others were serving.
        self.stops: list[tuple[str, int]] = []
        # `ip netns` keeps its names there.
        run("mount -t tmpfs run /run")
        Path("image/etc/nsswitch.conf").write_text("hosts: files\n")
        Path("image/etc/host.conf").write_text("multi on\n")
        for name in "abc":
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": name}
            status = {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "100"}}
            call("POST", "nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
        for number in range(VOLUMES):
            spec = {
                "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "8Gi"},
                "hostPath": {"path": os.path.abspath(f"volumes/v{number}")},
            }
            call("POST", "persistentvolumes", {"metadata": {"name": f"v{number}"}, "spec": spec})
        threading.Thread(target=self.follow_api_server, daemon=True).start()

    def present(self, pattern: str = r".*") -> list[Pod]:
        pods = list(self.pods.values())
        return [pod for pod in pods if not pod.is_deleted and re.fullmatch(pattern, pod.name)]

    def members(self) -> list[Pod]:
        return self.present(r".*-\d")

    def kill_node_of(self, name: str) -> None:
        self.dead.add(name)
        (pod,) = self.present(name)
        assert pod.process
        pod.process.kill()
        pod.process.wait()

    def follow_api_server(self) -> None:
        numbers = itertools.count(1)
        while True:
            new = []
            for found in call("GET", f"{NAMESPACE}/pods?fieldSelector=spec.nodeName!=")["items"]:
                uid = found["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods[uid] = Pod(found, next(numbers))
                    new.append(self.pods[uid])
                self.pods[uid].is_deleted = "deletionTimestamp" in found["metadata"]
            self.write_hosts()
            for pod in new:
                threading.Thread(target=self.run_pod, args=[pod], daemon=True).start()
            time.sleep(0.3)

    def write_hosts(self) -> None:
        lines = ["127.0.0.1 localhost\n"]
        for endpoints in call("GET", f"{NAMESPACE}/endpoints")["items"]:
            service = f"{endpoints['metadata']['name']}.default.svc"
            for subset in endpoints.get("subsets", []):
                for address in subset.get("addresses", []):
                    name = f"{address['hostname']}.{service}" if "hostname" in address else service
                    whole = f"{name}.cluster.local"
                    lines.append(f"{address['ip']} {whole} {whole}. {name}\n")
        for pod in self.present():
            (pod.root / "etc/hosts.new").write_text("".join(lines))
            (pod.root / "etc/hosts.new").rename(pod.root / "etc/hosts")

    def run_pod(self, pod: Pod) -> None:
        path = f"{NAMESPACE}/pods/{pod.name}"
        reported: dict[str, object] = {}
        next_start = 0.0
        while reported.get("phase") not in ("Succeeded", "Failed"):
            time.sleep(0.3)
            if pod.name in self.dead:
                continue
            may_start = pod.process is None or pod.spec["restartPolicy"] == "Always"
            if pod.is_deleted:
                self.stop(pod)
            elif pod.is_running() or pod.is_started:
                next_start = time.monotonic() + RESTART_SECONDS
            elif may_start and pod.container["image"] == IMAGE and time.monotonic() > next_start:
                next_start = time.monotonic() + RESTART_SECONDS
                pod.start()
            pod.probe()
            if pod.status() != reported:
                reported = pod.status()
                call("PATCH", f"{path}/status", {"status": reported})
        if pod.is_deleted:
            call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": pod.uid}})
        pod.is_deleted = True
        run(f"ip netns delete {pod.network}")

    def stop(self, pod: Pod) -> None:
        if not pod.process or not pod.is_running():
            return
        if pod.is_started and pod.spec["restartPolicy"] == "Always":
            serving = [other for other in self.members() if other.is_ready and other.is_running()]
            self.stops.append((pod.name, len(serving)))
        pod.process.terminate()
        pod.process.wait(pod.spec["terminationGracePeriodSeconds"])
