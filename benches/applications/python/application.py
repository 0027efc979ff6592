"""An application with aetcd. program.go drives it, and describes the lines."""

import asyncio
import functools
import sys

import aetcd

LOCK_TTL_SECONDS = 5
THINK_SECONDS = 0.3
RETRY_SECONDS = 0.1


class Application:
    def __init__(self, endpoints: str, password: str) -> None:
        # aetcd knows only one host, and joins it with the port. gRPC takes the result as a list.
        hosts, port = f"ipv4:{endpoints}".rsplit(":", 1)
        login = {"username": "root", "password": password} if password else {}
        # Clients would otherwise share their connections.
        options = {"grpc.use_local_subchannel_pool": 1}
        self.client = aetcd.Client(hosts, int(port), options=options, **login)
        self.locks: dict[str, tuple[aetcd.Lock, asyncio.Task[None]]] = {}

    async def get(self, key: str) -> int:
        # aetcd's `get` returns no header for a missing key.
        return int((await self.client.get_prefix(key.encode())).header.member_id)

    async def put(self, key: str, value: str) -> None:
        await self.client.put(key.encode(), value.encode())

    async def increment(self, name: str) -> None:
        key, operations = name.encode(), self.client.transactions
        has_succeeded = False
        while not has_succeeded:
            read = await self.client.get(key)
            count, revision = (int(read.value), read.mod_revision) if read else (0, 0)
            await asyncio.sleep(THINK_SECONDS)
            has_succeeded, _ = await self.client.transaction(
                [operations.mod(key) == revision], [operations.put(key, b"%d" % (count + 1))], []
            )

    async def lock(self, name: str) -> None:
        lock = self.client.lock(name.encode(), LOCK_TTL_SECONDS)
        if not await lock.acquire():
            raise TimeoutError("the lock is taken")
        self.locks[name] = lock, asyncio.create_task(keep_alive(lock))

    async def unlock(self, name: str) -> None:
        lock, renewals = self.locks[name]
        await lock.release()
        renewals.cancel()

    async def watch(self, key: str) -> int:
        self.events = await self.client.watch(key.encode())
        # The watch does not tell its member, but all calls use one connection.
        return await self.get(key)

    async def await_event(self) -> None:
        await anext(aiter(self.events))


async def keep_alive(lock: aetcd.Lock) -> None:
    """Renews a lock, which aetcd leaves to the application."""
    while True:
        try:
            await lock.refresh()
            await asyncio.sleep(LOCK_TTL_SECONDS / 3)
        except aetcd.ClientError:
            await asyncio.sleep(RETRY_SECONDS)


@functools.cache
def find_application(_client: str) -> Application:
    return Application(*sys.argv[1:])


async def answer(call: str, client: str, method: str, *arguments: str) -> None:
    try:
        result = await getattr(find_application(client), method)(*arguments)
        print(call, "ok", result or "", flush=True)
    except Exception as error:  # noqa: BLE001 - The caller gets every error.
        print(call, "error", repr(error).replace("\n", " "), flush=True)


async def main() -> None:
    async with asyncio.TaskGroup() as calls:
        while line := await asyncio.to_thread(sys.stdin.readline):
            calls.create_task(answer(*line.rstrip().split(" ", 4)))


asyncio.run(main())
