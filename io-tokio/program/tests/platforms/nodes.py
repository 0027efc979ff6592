"""Starts three nodes with real kubelets, follows their pods, and lets a node fail."""

import os
import re
import shlex
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from control_plane import call, run, start
from waiting import wait_for

NAMES = "abc"
# No volume is used twice, so these must last for the claims of all stories together.
VOLUMES = 64


class Pod:
    """What the API server says about a pod."""

    def __init__(self, pod: Any) -> None:
        status = pod["status"]
        container = status.get("containerStatuses", [{}])[0]
        conditions = {it["type"]: it["status"] for it in status.get("conditions", [])}
        self.name: str = pod["metadata"]["name"]
        self.uid: str = pod["metadata"]["uid"]
        self.node: str = pod["spec"]["nodeName"]
        self.address: str = status.get("podIP", "")
        self.container: str = container.get("containerID", "").removeprefix("containerd://")
        self.is_started: bool = container.get("started", False)
        self.is_ready: bool = conditions.get("Ready") == "True"
        self.is_deleted = "deletionTimestamp" in pod["metadata"]

    def is_member(self) -> bool:
        return re.fullmatch(r".*-\d", self.name) is not None

    def log(self) -> str:
        # The kubelet removes the logs of earlier containers at any time.
        with suppress(FileNotFoundError):
            files = Path("logs", self.node, "pods").glob(f"*_{self.uid}/*/*.log")
            return "".join(file.read_text() for file in files)
        return ""


def create_volumes() -> None:
    """Every node can mount each of them, like a disk in a cloud."""
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for number in range(VOLUMES):
        folder = Path(f"volumes/v{number}").absolute()
        folder.mkdir(parents=True)
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "8Gi"},
            "local": {"path": os.fspath(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }
        call("POST", "persistentvolumes", {"metadata": {"name": folder.name}, "spec": spec})


class Nodes:
    def __init__(self) -> None:
        # The pods that have a node and are not being deleted, by UID.
        self.pods: dict[str, Pod] = {}
        # The nodes that have failed. The status of their pods stays as it is.
        self.dead: set[str] = set()
        # For each running member that was stopped: its name, and how many others were serving.
        self.stops: list[tuple[str, int]] = []
        script = shlex.quote(os.fspath(Path(__file__).with_name("node")))
        self.kubelets = {
            name: start(f"kubelet-{name}", f"{script} {name} {number}")
            for number, name in enumerate(NAMES, 1)
        }
        create_volumes()
        wait_for("three nodes", self.are_all_ready)
        threading.Thread(target=self.follow_api_server, daemon=True).start()

    def are_all_ready(self) -> bool:
        for name, kubelet in self.kubelets.items():
            assert kubelet.poll() is None, f"a kubelet has ended: read logs/kubelet-{name}.log"
        return run("kubectl get nodes").count(" Ready ") == len(NAMES)

    def present(self, pattern: str) -> list[Pod]:
        return [pod for pod in self.pods.values() if re.fullmatch(pattern, pod.name)]

    def members(self) -> list[Pod]:
        return [pod for pod in self.pods.values() if pod.is_member()]

    def serving(self) -> list[Pod]:
        return [pod for pod in self.members() if pod.is_ready and pod.node not in self.dead]

    def fail_node_of(self, name: str) -> None:
        """Freezes the node's kubelet, and kills that pod. A job on the same node goes on."""
        (pod,) = self.present(name)
        self.dead.add(pod.node)
        run(f"kubectl cordon {pod.node}")
        self.kubelets[pod.node].send_signal(signal.SIGSTOP)
        ctr = f"ctr --address /run/containerd-{pod.node}/socket --namespace k8s.io"
        run(f"{ctr} tasks kill --signal KILL {pod.container}")

    def revive_all(self) -> None:
        while self.dead:
            node = self.dead.pop()
            self.kubelets[node].send_signal(signal.SIGCONT)
            run(f"kubectl uncordon {node}")

    def follow_api_server(self) -> None:
        while True:
            found = call("GET", "namespaces/default/pods?fieldSelector=spec.nodeName!=")["items"]
            before = self.members()
            self.pods = {pod.uid: pod for pod in map(Pod, found) if not pod.is_deleted}
            for pod in before:
                if pod.uid not in self.pods and pod.is_started and pod.node not in self.dead:
                    self.stops.append((pod.name, len(self.serving())))
            time.sleep(0.2)
