"""A machine under qemu that runs one member, and a client that remembers what it has written."""

import base64
import http.client
import json
import socket
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from waiting import FAILURES, wait_for

HOST = "10.78.0.1"
GUEST = "10.78.0.2"
# A cut must hit work that takes only a moment.
POLL_SECONDS = 0.02


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def request(address: str, path: str, body: object, timeout: float) -> bytes:
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request("POST" if path.startswith("/v3/") else "GET", path, json.dumps(body))
        response = connection.getresponse()
        answer = response.read()
    finally:
        connection.close()
    if response.status != 200:
        raise http.client.HTTPException(answer)
    return answer


def call(address: str, path: str, timeout: float = 60, **fields: object) -> Any:
    return json.loads(request(address, f"/v3/{path}", fields, timeout))


class Guest:
    """Its disk is new. It has no power at first."""

    def __init__(self, file_system: str, flags: list[str]) -> None:
        self.arguments = " ".join([file_system, *flags])
        self.console = Path(f"{file_system}.console")
        self.qemu: subprocess.Popen[bytes] | None = None
        with open("disk.raw", "wb") as disk:
            disk.truncate(4 << 30)
        subprocess.run([f"mkfs.{file_system}", "-q", "disk.raw"], check=True, capture_output=True)
        # Only this format can keep a snapshot of the machine.
        subprocess.run(["qemu-img", "convert", "-O", "qcow2", "disk.raw", "disk"], check=True)

    def boot(self, variables: str = "") -> None:
        """Returns when the member's process starts."""
        words = (
            "qemu-system-x86_64 -cpu max -m 1G -nodefaults -display none -no-reboot -serial stdio"
            " -kernel vmlinuz -initrd initrd -drive file=disk,format=qcow2,if=virtio"
            " -nic tap,ifname=guest,script=no,downscript=no,model=virtio"
            " -qmp unix:monitor,server,wait=off"
        )
        line = f"console=ttyS0 quiet panic=-1 mitigations=off {variables} -- {self.arguments}"
        with self.console.open("ab") as console:
            begin = console.tell()
            self.qemu = subprocess.Popen(
                [*words.split(), "-append", line], stdin=subprocess.DEVNULL, stdout=console
            )
        self.wait_for("a boot", lambda: b"the member starts" in self.console.read_bytes()[begin:])

    def wait_for(self, what: str, has_happened: Callable[[], object]) -> None:
        def check() -> object:
            assert self.qemu and self.qemu.poll() is None, f"it has ended: read {self.console}"
            return has_happened()

        wait_for(what, check, POLL_SECONDS)

    def wait_until_it_serves(self) -> None:
        self.wait_for("a read", lambda: call(f"{GUEST}:2379", "kv/range", 2, key=encode("a")))

    def cut_power(self) -> None:
        """Loses the guest's memory, and with it all that its kernel has not written."""
        assert self.qemu and self.qemu.poll() is None, f"it has ended: read {self.console}"
        self.qemu.kill()
        self.qemu.wait()

    def tell_qemu(self, line: str) -> None:
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.connect("monitor")
            answers = map(json.loads, monitor.makefile())
            human = {"execute": "human-monitor-command", "arguments": {"command-line": line}}
            for command in [{"execute": "qmp_capabilities"}, human]:
                monitor.sendall(json.dumps(command).encode())
                answer = next(it for it in answers if "return" in it or "error" in it)
                assert answer in ({"return": {}}, {"return": ""}), answer


class Writer:
    """Puts new keys through these members in turn, until it is checked for the last time."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.acknowledged: list[str] = []
        self.is_over = threading.Event()
        threading.Thread(target=self.write, daemon=True).start()

    def write(self) -> None:
        number = 0
        while not self.is_over.wait(0.01):
            number += 1
            address, key = self.addresses[number % len(self.addresses)], encode(f"w/{number}")
            try:
                call(address, "kv/put", 2, key=key, value=key)
            except FAILURES:
                continue
            self.acknowledged.append(key)

    def wait_for_writes(self, guest: Guest) -> None:
        count = len(self.acknowledged) + 10
        guest.wait_for("ten writes", lambda: len(self.acknowledged) >= count)

    def lost_at(self, address: str) -> int:
        """The number of acknowledged writes that this member does not have."""
        expected = set(self.acknowledged)
        found = call(address, "kv/range", key=encode("w/"), range_end=encode("w0")).get("kvs", [])
        return len(expected - {it["key"] for it in found if it["value"] == it["key"]})
