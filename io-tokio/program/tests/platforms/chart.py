"""What happens to a release of the Helm chart: chart.py PROGRAM [STORY...]

The script `chart` runs this. The operator in these stories only runs Helm, and deletes volumes with
their pods.
"""

import base64
import itertools
import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import threading
import time
import traceback
import urllib.request
from pathlib import Path
from typing import Any

from control_plane import HOST, MINIO_KEY, run, start, start_all
from nodes import Nodes
from waiting import FAILURES, wait_for

PACKAGING = Path(__file__).resolve().parents[3] / "packaging"
CHART = shlex.quote(str(PACKAGING / "helm/quorate"))
BACKUP = f"s3://backups/store?endpoint=http://{HOST}:9000"
UPGRADE = f"helm upgrade store {CHART} --reuse-values"


def expect_refusal(command: str, reason: str) -> None:
    result = subprocess.run(shlex.split(command), capture_output=True, text=True, check=False)
    assert result.returncode == 1 and reason in result.stderr, f"{command}: {result.stderr}"


class Release:
    """The release `store`, and a client that writes a new key ten times a second."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        nodes.stops.clear()
        # The time at which each key was acknowledged.
        self.written: dict[str, float] = {}
        self.is_over = False
        self.tls = ssl.create_default_context(cafile="client/ca.crt")
        self.tls.check_hostname = False
        self.tls.load_cert_chain("client/tls.crt", "client/tls.key")
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()

    def call(self, method: str, request: object) -> Any:
        for pod in self.nodes.serving():
            url, body = f"https://{pod.address}:2379/v3/{method}", json.dumps(request).encode()
            try:
                with urllib.request.urlopen(url, body, timeout=10, context=self.tls) as response:
                    return json.load(response)
            except FAILURES:
                continue
        return None

    def write(self) -> None:
        numbers = itertools.count()
        while not self.is_over:
            key = base64.b64encode(b"%d" % next(numbers)).decode()
            if self.call("kv/put", {"key": key}):
                self.written[key] = time.monotonic()
            time.sleep(0.1)

    def wait_for_writes(self) -> None:
        wanted = len(self.written) + 20
        wait_for("more writes", lambda: len(self.written) >= wanted)

    def wait_for_voters(self, size: int = 3) -> None:
        def is_settled() -> bool:
            members = (self.call("cluster/member/list", {}) or {}).get("members", [])
            voters = [member for member in members if not member.get("isLearner")]
            ready = [pod.is_ready for pod in self.nodes.members()]
            return len(voters) == size and ready == [True] * size

        wait_for(f"{size} voters", is_settled)
        self.wait_for_writes()

    def lost_keys(self) -> set[str]:
        expected = set(self.written)
        found = self.call("kv/range", {"key": "AA==", "range_end": "AA=="})
        return expected - {pair["key"] for pair in found["kvs"]}

    def install(self, flags: str = "", chart: str = CHART) -> None:
        run(f"helm install store {chart} {flags}")
        self.wait_for_voters()

    def begin_upgrade(self, flags: str) -> subprocess.Popen[bytes]:
        return start("helm", f"{UPGRADE} {flags}")

    def wait_for_log(self, pods: str, text: str) -> None:
        wait_for(text, lambda: any(text in pod.log() for pod in self.nodes.present(pods)))

    def expect_stops(self, *ordinals: int) -> None:
        """Checks that just these members were stopped, each while the two others served."""
        stops, self.nodes.stops = self.nodes.stops, []
        assert stops == [(f"store-{ordinal}", 2) for ordinal in ordinals], stops
        self.wait_for_writes()

    def delete_volumes(self, *ordinals: int) -> None:
        run("kubectl delete pvc --wait=false " + " ".join(f"data-store-{n}" for n in ordinals))
        run("kubectl delete pod " + " ".join(f"store-{n}" for n in ordinals))
        self.replace_unscheduled_pods()

    def replace_unscheduled_pods(self) -> None:
        """A pod that is created while its old claim is being deleted may get no new claim."""
        claims = "kubectl get pvc --output=json"
        wait_for("the end of the old claims", lambda: "deletionTimestamp" not in run(claims))
        run("kubectl delete pod --wait=false --field-selector=spec.nodeName=")

    def kill_members_and_delete_volumes(self) -> None:
        """Uses SIGKILL, so that no member can complete the backup while it stops."""
        for pod in self.nodes.members():
            self.nodes.fail_node_of(pod.name)
        run("kubectl delete pvc --wait=false data-store-0 data-store-1 data-store-2")
        run("kubectl delete pod --wait=false store-0 store-1 store-2")
        wait_for("the deletion of all pods", lambda: not self.nodes.members())
        self.nodes.revive_all()
        self.replace_unscheduled_pods()

    def forget_last_second(self) -> None:
        end = max(self.written.values())
        self.written = {key: at for key, at in self.written.items() if at < end - 1}

    def uninstall(self) -> None:
        self.is_over = True
        self.writer.join()
        run("helm uninstall store")
        run("kubectl delete jobs,pvc --all")


def released_chart_is_upgraded_and_resized(release: Release) -> None:
    release.install(chart="released")
    run(f"{UPGRADE} --set podAnnotations.round=first")
    release.expect_stops(2, 1, 0)
    run(f"{UPGRADE} --set size=5")
    release.wait_for_voters(5)
    release.expect_stops()
    for change in ["size=20Gi", "className=-"]:
        expect_refusal(f"{UPGRADE} --set size=1,storage.{change}", "cannot change")
    release.wait_for_voters(5)
    run(f"{UPGRADE} --set size=1,storage.size=8192Mi")
    release.wait_for_voters(1)


def wrong_first_installation_is_repaired(release: Release) -> None:
    run(f"helm install store {CHART} --set image.tag=wrong")
    wait_for("three pods", lambda: len(release.nodes.members()) == 3)
    wrong_flag = "--set image.tag=latest,extraArgs={--wrong},jobs.timeoutSeconds=10"
    assert release.begin_upgrade(wrong_flag).wait() == 1
    # Without a leader, nobody can take the votes of the pods that would end.
    assert release.begin_upgrade("--set image.tag=latest,size=1").wait() == 1
    assert run("kubectl get statefulset store -o jsonpath={.spec.replicas}") == "3"
    run(f"helm upgrade store {CHART} --reset-values")
    release.wait_for_voters()
    assert {pod.node for pod in release.nodes.members()} == set("abc")


def wrong_image_or_flag_keeps_the_quorum(release: Release) -> None:
    release.install()
    assert release.begin_upgrade("--set image.tag=wrong --timeout=10s").wait() == 1
    release.expect_stops()
    for wrong, repair in [
        ("image.tag=wrong,jobs.image=quorate:latest", "helm rollback store 1"),
        ("extraArgs={--wrong}", f"helm upgrade store {CHART} --reset-values"),
    ]:
        assert release.begin_upgrade(f"--set {wrong},jobs.timeoutSeconds=20").wait() == 1
        release.expect_stops(2)
        run(repair)
        release.wait_for_voters()
        release.expect_stops()


def upgrade_waits_for_a_pod_that_is_down(release: Release) -> None:
    release.install()
    release.nodes.fail_node_of("store-0")
    upgrade = release.begin_upgrade("--set podAnnotations.round=first")
    release.wait_for_log("store-rollout-.*", "store-0 does not answer")
    release.expect_stops()
    release.nodes.revive_all()
    assert upgrade.wait() == 0
    # The first pod may be replaced before or after its member has started again.
    release.nodes.stops = [stop for stop in release.nodes.stops if stop != ("store-0", 2)]
    release.expect_stops(2, 1)


def upgrade_waits_for_a_pod_that_fails_meanwhile(release: Release) -> None:
    release.install()
    upgrade = release.begin_upgrade("--set podAnnotations.round=first")
    wait_for("the first stop", lambda: release.nodes.stops)
    release.nodes.fail_node_of("store-0")
    release.wait_for_log("store-rollout-.*", "store-0 does not answer")
    release.wait_for_writes()
    release.expect_stops(2)
    release.nodes.revive_all()
    assert upgrade.wait() == 0


def two_lost_volumes_are_recovered(release: Release) -> None:
    release.install()
    release.delete_volumes(0, 2)
    # The survivor need not have the very last writes.
    release.forget_last_second()
    run(f"{UPGRADE} --set recover.enabled=true")
    release.wait_for_voters()
    members = release.call("cluster/member/list", {})["members"]
    run(UPGRADE)
    assert release.call("cluster/member/list", {})["members"] == members


def three_lost_volumes_are_restored(release: Release) -> None:
    release.install(f"--set backup.url={BACKUP},backup.secretName=minio,backup.keySecretName=key")
    run(f"{UPGRADE} --set restore.from={BACKUP.replace('store', 'wrong')}")
    release.expect_stops(2, 1, 0)
    release.kill_members_and_delete_volumes()
    release.forget_last_second()
    release.wait_for_log("store-0", "no backup")
    run(f"{UPGRADE} --set restore.from={BACKUP}")
    release.wait_for_voters()
    # With the right value in place, the next loss needs no command.
    release.kill_members_and_delete_volumes()
    release.forget_last_second()
    release.wait_for_voters()


def manual_commands_work(release: Release) -> None:
    release.install()
    run("kubectl wait statefulset/store --for=jsonpath={.status.readyReplicas}=3 --timeout=5m")
    assert "store-2" in run("kubectl exec store-0 -- quorate ctl cluster status")
    run("kubectl exec store-0 -- etcdctl --endpoints=https://store:2379 put through service")


def rendered_chart_is_applied(release: Release) -> None:
    """Like Argo CD, the script renders the chart without a cluster, and always runs the hooks."""
    apply = f"{CHART}/apply store"
    run(apply)
    release.wait_for_voters()
    run(f"{apply} --set extraArgs={{--log-level=warn}}")
    release.expect_stops(2, 1, 0)
    run(f"{apply} --set extraArgs={{--log-level=warn}},size=1")
    release.wait_for_voters(1)
    run(f"helm install store {CHART} --take-ownership --force-conflicts --set size=1")


STORIES = [
    manual_commands_work,
    released_chart_is_upgraded_and_resized,
    wrong_first_installation_is_repaired,
    wrong_image_or_flag_keeps_the_quorum,
    upgrade_waits_for_a_pod_that_is_down,
    upgrade_waits_for_a_pod_that_fails_meanwhile,
    two_lost_volumes_are_recovered,
    three_lost_volumes_are_restored,
    rendered_chart_is_applied,
]


def check_rendered_values() -> None:
    render = f"helm template store {CHART} --set"
    for values, expected in [
        ("global.imageRegistry=b.test,image.repository=a.test/q", '"b.test/q:latest"'),
        ("image.digest=sha256:12ab", '"quorate@sha256:12ab"'),
        ("image.tag=", r'"quorate:\d+\.\d+'),
        ("image.tag=20260301", '"quorate:20260301"'),
        ("image.pullSecrets={pull}", '"name":"pull"'),
        # Without the last dot, the resolver also asks the DNS of the node.
        ("clusterDomain=a.test", r'without=store-3\.store-members\.default\.svc\.a\.test\."'),
        ("storage.className=-", 'storageClassName: ""'),
    ]:
        assert re.search(expected, run(f"{render} {values}")), values
    assert not re.search("runAsUser|fsGroup", run(f"{render} podSecurityContext.enabled=false"))
    for conflict in ["requests.memory=4Gi", "limits.cpu=100m"]:
        expect_refusal(f"{render} resources.{conflict}", "above the limit")
    assert "WARNING" in run(f"helm install store {CHART} --dry-run=client --set backup.url=/backup")


def check_pod_security() -> None:
    """The API server warns of each manifest whose pods a restricted namespace would refuse."""
    run("kubectl create namespace strict")
    run("kubectl label namespace strict pod-security.kubernetes.io/warn=restricted")
    Path("chart.yaml").write_text(run(f"helm template store {CHART} --namespace strict"))
    simulator = PACKAGING / "../../docs/ci/quorate-sim.job.yaml"
    for manifest in [Path("chart.yaml"), PACKAGING / "kubernetes", simulator]:
        apply = "kubectl apply --namespace strict --dry-run=server --warnings-as-errors --filename"
        run(f"{apply} {shlex.quote(str(manifest))}")


def create_secrets(program: str) -> None:
    run(f"{program} secret new quorate.secret")
    run(f"{program} secret issue quorate.secret --user writer --out client")
    run("kubectl create secret generic store --from-file=quorate.secret")
    Path("backup.key").write_bytes(os.urandom(32))
    run("kubectl create secret generic key --from-file=backup.key")
    run(
        f"kubectl create secret generic minio --from-literal=AWS_ACCESS_KEY_ID={MINIO_KEY}"
        f" --from-literal=AWS_SECRET_ACCESS_KEY={MINIO_KEY}"
    )


def end_with_thread(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    assert os.getppid() == 1, "this changes addresses and mounts: run `.ci/release chart`"
    program, *names = sys.argv[1:]
    stories = {story.__name__: story for story in STORIES}
    threading.excepthook = end_with_thread
    start_all(program)
    check_rendered_values()
    check_pod_security()
    create_secrets(shlex.quote(program))
    nodes = Nodes()
    for name in names or stories:
        began = time.monotonic()
        release = Release(nodes)
        stories[name](release)
        assert not release.lost_keys(), f"{name} lost acknowledged writes"
        release.uninstall()
        print(f"{name}: ok, {len(release.written)} writes, {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()
