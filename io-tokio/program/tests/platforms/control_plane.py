"""Starts a real control plane, CoreDNS and MinIO in the working directory."""

import json
import os
import shlex
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from waiting import wait_for

# Pods reach these programs over a bridge, in the test's own network namespace.
HOST = "10.244.0.1"
TOKEN = "the-only-user"
MINIO_KEY = "the-only-key"


def run(command: str) -> str:
    result = subprocess.run(shlex.split(command), capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{command}: {result.stderr}"
    return result.stdout


def start(name: str, command: str) -> subprocess.Popen[bytes]:
    with open(f"logs/{name}.log", "ab") as log:
        return subprocess.Popen(shlex.split(command), stdout=log, stderr=log)


def call(method: str, path: str, body: object = None) -> Any:
    """Calls the core API. Returns None if the object is gone or has been replaced."""
    kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
    request = urllib.request.Request(
        f"https://{HOST}:6443/api/v1/{path}",
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"},
        method=method,
    )
    context = ssl.create_default_context(cafile="certificates/apiserver.crt")
    try:
        with urllib.request.urlopen(request, context=context) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code in (404, 409):
            return None
        error.add_note(error.read().decode())
        raise


def start_all(server: str) -> None:
    path = os.environ["PATH"]
    # Without the caller's variables, no program finds a real cluster or a proxy.
    os.environ.clear()
    os.environ.update(PATH=path, HOME=os.getcwd())
    Path("logs").mkdir()
    Path("minio/backups").mkdir(parents=True)
    start(
        "minio",
        f"env MINIO_ROOT_USER={MINIO_KEY} MINIO_ROOT_PASSWORD={MINIO_KEY} MINIO_UPDATE=off"
        f" MINIO_BROWSER=off minio server minio --address={HOST}:9000",
    )
    start("store", shlex.quote(server))
    start_api_server()
    common = "--kubeconfig=.kube/config --leader-elect=false --secure-port=0"
    start("scheduler", f"kube-scheduler {common}")
    # The pods of a failed node stay, as they do for the first five minutes.
    start(
        "controllers",
        f"""kube-controller-manager {common} --controllers=*,-nodelifecycle
        --root-ca-file=certificates/apiserver.crt""",
    )
    wait_for("the controllers", lambda: call("GET", "namespaces/default/serviceaccounts/default"))
    start_dns()


def start_dns() -> None:
    """It has kubeadm's settings for the cluster's names, and knows no other server."""
    Path("Corefile").write_text(f""". {{
        bind {HOST}
        errors
        kubernetes cluster.local in-addr.arpa {{
            kubeconfig .kube/config test
            ttl 30
        }}
    }}""")
    start("dns", "coredns")


def start_api_server() -> None:
    run("openssl genrsa -out accounts.key 2048")
    Path("users.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
    start(
        "api-server",
        f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=certificates
        --bind-address={HOST} --advertise-address={HOST} --service-cluster-ip-range=10.96.0.0/24
        --token-auth-file=users.csv --authorization-mode=RBAC
        --kubelet-preferred-address-types=InternalIP
        --disable-admission-plugins=TaintNodesByCondition --service-account-issuer=https://{HOST}
        --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key""",
    )
    authority = "--certificate-authority=certificates/apiserver.crt"
    run(f"kubectl config set-cluster test --server=https://{HOST}:6443 {authority}")
    run(f"kubectl config set-credentials admin --token={TOKEN}")
    run("kubectl config set-context test --cluster=test --user=admin")
    run("kubectl config use-context test")
    wait_for("the API server", lambda: start("kubectl", "kubectl get --raw /readyz").wait() == 0)
    run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
