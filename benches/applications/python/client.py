"""A client on gRPC's C core, which python.go drives over HTTP.

Arguments: ENDPOINTS CA KEY CERTIFICATE. A request for /CHANNEL/METHOD/ARGUMENT... calls a method
of `Client`, and gets a line of JSON for each reply. gRPC resumes no stream, so this file does.
"""

import contextlib
import functools
import json
import sys
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

import grpc
from aetcd import rpc

Replies = Iterator[dict[str, object]]

CALL_TIMEOUT_SECONDS = 5
RETRY_SECONDS = 0.1
HEALTH_CHECKS = {
    "loadBalancingConfig": [{"round_robin": {}}],
    "healthCheckConfig": {"serviceName": ""},
}


class Client:
    def __init__(self, endpoints: str, *files: str) -> None:
        # Channels would otherwise share their connections.
        options: list[tuple[str, object]] = [("grpc.use_local_subchannel_pool", 1)]
        if "," in endpoints:
            options.append(("grpc.service_config", json.dumps(HEALTH_CHECKS)))
            # The default is the whole list, which no certificate names.
            options.append(("grpc.default_authority", endpoints.split(",")[0]))
        credentials = grpc.ssl_channel_credentials(*(Path(file).read_bytes() for file in files))
        channel = grpc.secure_channel(f"ipv4:{endpoints}", credentials, options)
        self.kv = rpc.KVStub(channel)
        self.watches = rpc.WatchStub(channel)
        self.leases = rpc.LeaseStub(channel)

    def put(self, key: str, value: str) -> Replies:
        request = rpc.PutRequest(key=f"python/{key}".encode(), value=value.encode())
        self.kv.Put(request, timeout=CALL_TIMEOUT_SECONDS)
        yield {}

    def get(self, key: str) -> Replies:
        request = rpc.RangeRequest(key=f"python/{key}".encode())
        response = self.kv.Range(request, timeout=CALL_TIMEOUT_SECONDS)
        value = response.kvs[0].value.decode() if response.kvs else ""
        yield {"member": response.header.member_id, "value": value}

    def watch(self, kind: str) -> Replies:
        metadata = [("hasleader", "true")] if kind == "leader" else []
        create = rpc.WatchCreateRequest(key=b"python/", range_end=b"python0", start_revision=1)
        while True:
            requests = iter([rpc.WatchRequest(create_request=create)])
            try:
                for response in self.watches.Watch(requests, metadata=metadata):
                    if response.created:
                        yield {"member": response.header.member_id}
                    for event in response.events:
                        create.start_revision = event.kv.mod_revision + 1
                        yield {"revision": event.kv.mod_revision, "value": event.kv.value.decode()}
            except grpc.RpcError as error:
                yield {"error": str(error)}
            time.sleep(RETRY_SECONDS)

    def session(self, lease: str, ttl: str) -> Replies:
        """Renews a lease with one call each time, and ends when the lease may have expired."""
        expiry = time.monotonic() + int(ttl)
        request = rpc.LeaseKeepAliveRequest(ID=int(lease))
        interval = int(ttl) / 3
        while (began := time.monotonic()) < expiry:
            try:
                response = next(self.leases.LeaseKeepAlive(iter([request]), timeout=interval))
            except grpc.RpcError:
                time.sleep(RETRY_SECONDS)
                continue
            expiry = began + response.TTL
            yield {"member": response.header.member_id}
            time.sleep(interval)


@functools.cache
def find_client(_channel: str) -> Client:
    return Client(*sys.argv[1:])


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        _, channel, method, *arguments = unquote(self.path).split("/")
        self.send_response_only(200)
        self.end_headers()
        with contextlib.suppress(ConnectionError):
            try:
                for reply in getattr(find_client(channel), method)(*arguments):
                    self.send_reply(reply)
            except grpc.RpcError as error:
                self.send_reply({"error": str(error)})

    def send_reply(self, reply: dict[str, object]) -> None:
        self.wfile.write(json.dumps(reply).encode() + b"\n")


class Server(ThreadingHTTPServer):
    # A full queue would delay a call by a second.
    request_queue_size = 128


Server(("127.0.0.1", 8000), Handler).serve_forever()
