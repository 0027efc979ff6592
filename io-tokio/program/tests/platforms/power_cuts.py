"""The stories of the script `power-cuts`: power_cuts.py PROGRAM [STORY...]

A story is a file system, `memory` or `no-sync`. A cut counts only if the work is under way then.
"""

import base64
import random
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from guest import GUEST, HOST, Guest, Writer, call, encode, request
from waiting import FAILURES, wait_for

PROGRAM = sys.argv[1]
BEGAN = time.monotonic()
CLIENT = f"{GUEST}:2379"
PEER_CLIENTS = [f"{HOST}:2379", f"{HOST}:3379"]
ALONE = [f"--{kind}-client-urls=http://{CLIENT}" for kind in ["listen", "advertise"]]


def report(what: str, writer: Writer) -> None:
    seconds, count = time.monotonic() - BEGAN, len(writer.acknowledged)
    print(f"[{seconds:4.0f} s] {what}: all {count} writes are there")


def check(guest: Guest, writer: Writer, what: str) -> None:
    guest.wait_until_it_serves()
    lost = writer.lost_at(CLIENT)
    assert not lost, f"{what}: {lost} acknowledged writes are lost"
    report(what, writer)


def overwrite(address: str, transactions: int) -> int:
    """Makes history, and returns the revision."""
    for _ in range(transactions):
        value = base64.b64encode(random.randbytes(4096)).decode()
        keys = random.sample(range(2000), 100)
        puts = [{"request_put": {"key": encode(f"k/{key}"), "value": value}} for key in keys]
        answer = call(address, "kv/txn", success=puts)
    return int(answer["header"]["revision"])


def cut_during(guest: Guest, prepare: Callable[[], Callable[[], object]]) -> None:
    """Repeats some work, and cuts at a random share of the time that it took before."""
    delay = None
    while True:
        work, is_done = prepare(), threading.Event()

        def run(work: Callable[[], object] = work, is_done: threading.Event = is_done) -> None:
            with suppress(*FAILURES):
                work()
            is_done.set()

        began = time.monotonic()
        threading.Thread(target=run, daemon=True).start()
        if not is_done.wait(delay):
            return guest.cut_power()
        delay = (time.monotonic() - began) * random.uniform(0.2, 0.9)


def compaction() -> Callable[[], object]:
    revision = overwrite(CLIENT, 10)
    return lambda: call(CLIENT, "kv/compaction", revision=revision, physical=True)


def defragmentation() -> Callable[[], object]:
    compaction()()
    return lambda: call(CLIENT, "maintenance/defragment")


def cut_only_member(file_system: str) -> None:
    """With one member, no peer can make up for a loss."""
    guest = Guest(file_system, ALONE)
    guest.boot()
    began = time.monotonic()
    guest.wait_until_it_serves()
    first_start = time.monotonic() - began
    writer = Writer([CLIENT])
    for work in [compaction, defragmentation] * 3:
        writer.wait_for_writes(guest)
        cut_during(guest, work)
        guest.boot()
        check(guest, writer, f"{file_system}, cut in a {work.__name__}")
    guest.cut_power()
    writer.is_over.set()
    for earliest in [0.2, 0.6]:
        guest, writer = Guest(file_system, ALONE), Writer([CLIENT])
        guest.boot()
        time.sleep(first_start * random.uniform(earliest, earliest + 0.4))
        guest.cut_power()
        guest.boot()
        writer.wait_for_writes(guest)
        check(guest, writer, f"{file_system}, cut in the first start")
        guest.cut_power()
        writer.is_over.set()


@contextmanager
def three_members(file_system: str) -> Iterator[tuple[Guest, Writer]]:
    """The guest, and two members on this machine. Their logs are short."""
    places = {"guest": (GUEST, 2379), "a": (HOST, 2379), "b": (HOST, 3379)}
    peers = {name: f"http://{host}:{port + 1}" for name, (host, port) in places.items()}

    def flags(name: str) -> list[str]:
        client = "http://{}:{}".format(*places[name])
        return [
            f"--name={name}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peers[name]}",
            f"--initial-advertise-peer-urls={peers[name]}",
            "--initial-cluster=" + ",".join(map("=".join, peers.items())),
            "--snapshot-count=100",
            "--snapshot-catchup-entries=50",
        ]

    with open(f"{file_system}.peers", "ab") as log:
        members = [subprocess.Popen([PROGRAM, *flags(name)], stderr=log) for name in "ab"]
    guest, writer = Guest(file_system, flags("guest")), Writer([CLIENT, *PEER_CLIENTS])
    guest.boot()
    guest.wait_until_it_serves()
    yield guest, writer
    guest.cut_power()
    writer.is_over.set()
    for name, member in zip("ab", members, strict=True):
        member.kill()
        member.wait()
        shutil.rmtree(f"{name}.quorate")


def check_equal(guest: Guest, writer: Writer, what: str) -> None:
    revision = int(call(PEER_CLIENTS[0], "kv/range", key=encode("a"))["header"]["revision"])
    check(guest, writer, what)
    hashes = [call(it, "maintenance/hashkv", revision=revision) for it in [CLIENT, *PEER_CLIENTS]]
    assert len({it["hash"] for it in hashes}) == 1, f"{what}: the members differ: {hashes}"


def is_snapshot_under_way() -> bool:
    pages = [request(address, "/metrics", None, 5).decode() for address in PEER_CLIENTS]
    return any(re.search(r"snapshot_send_inflights_total{.*} [1-9]", page) for page in pages)


def cut_in_snapshots(file_system: str) -> None:
    with three_members(file_system) as (guest, writer):
        for _ in range(2):
            guest.cut_power()
            wait_for("a leader", lambda: overwrite(PEER_CLIENTS[0], 20))
            for _ in range(300):
                call(PEER_CLIENTS[0], "kv/put", key=encode("entry"))
            guest.boot()
            guest.wait_for("a snapshot", is_snapshot_under_way)
            time.sleep(random.uniform(0, 0.3))
            guest.cut_power()
            guest.boot()
            check_equal(guest, writer, f"{file_system}, cut in a snapshot's arrival")


def put_back_with_memory() -> None:
    with three_members("ext4") as (guest, writer):
        guest.tell_qemu("savevm earlier")
        for _ in range(3):
            guest.wait_until_it_serves()
            writer.wait_for_writes(guest)
            guest.tell_qemu("loadvm earlier")
            check_equal(guest, writer, "put back to a snapshot with its memory")


def cut_without_sync() -> None:
    """Shows that these cuts can lose writes."""
    guest, writer = Guest("ext4", ALONE), Writer([CLIENT])
    # Otherwise the member would lose its first files, too, and not start again.
    guest.boot()
    guest.wait_until_it_serves()
    guest.cut_power()
    guest.boot("LD_PRELOAD=/without-sync.so")
    writer.wait_for_writes(guest)
    writer.is_over.set()
    guest.cut_power()
    guest.boot()
    guest.wait_until_it_serves()
    lost = writer.lost_at(CLIENT)
    assert lost, "a member that does not sync has lost nothing, so this test proves nothing"
    print(f"without a sync, {lost} of {len(writer.acknowledged)} writes are lost")
    guest.cut_power()


for story in sys.argv[2:] or ["no-sync", "ext4", "xfs", "btrfs", "memory"]:
    if story == "no-sync":
        cut_without_sync()
    elif story == "memory":
        put_back_with_memory()
    else:
        cut_only_member(story)
        cut_in_snapshots(story)
