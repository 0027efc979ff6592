"""Waits for something to happen."""

import http.client
import time
from collections.abc import Callable

# This limit only ends a hang. An emulated machine is slow, and a kubelet pauses between restarts.
DEADLINE = 600
FAILURES = (OSError, http.client.HTTPException)


def wait_for(what: str, has_happened: Callable[[], object], interval: float = 0.2) -> None:
    deadline = time.monotonic() + DEADLINE
    while time.monotonic() < deadline:
        try:
            if has_happened():
                return
        except FAILURES:
            pass
        time.sleep(interval)
    raise TimeoutError(what)
