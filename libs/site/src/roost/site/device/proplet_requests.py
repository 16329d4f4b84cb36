"""Sending a request to the proplet that runs on this machine (OWNER-002)."""

import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.client.errors import RoostError, WaitTimeoutError
from roost.proplet.adapters.owner_requests import (
    ACCEPTED,
    PAYLOAD,
    REPLY,
    REQUEST,
    REQUESTS_DIR,
    OwnerReply,
    OwnerRequest,
)
from roost.site.device.local_proplets import LocalProplet
from roost.site.state_dir import lock_holder_pid

_POLL_S: Final = 0.05
_WAKE_S: Final = 10.0
"""How long an idle proplet may be without its lock while it wakes up."""
_ACCEPT_S: Final = 30.0


def is_running(proplet: LocalProplet) -> bool:
    """Return whether a proplet runs, also while it replaces its process to sleep or wake up."""
    deadline = time.monotonic() + _WAKE_S
    while lock_holder_pid(proplet.state) is None:
        if time.monotonic() > deadline or not _is_last_holder_alive(proplet.state):
            return False
        time.sleep(_POLL_S)
    return True


def _is_last_holder_alive(state: Path) -> bool:
    with suppress(OSError, ValueError):
        command = Path("/proc", str(int((state / "lock").read_text())), "cmdline").read_bytes()
        return b"roost.proplet" in command
    return False


@contextmanager
def request_from_proplet(proplet: LocalProplet, request: OwnerRequest) -> Iterator[Path]:
    """Have a running proplet perform a request, and provide the file with any fetched payload.

    Raises:
        WaitTimeoutError: If the proplet timed out waiting for the broker.
        RoostError: If the request fails, or the proplet does not perform it.
    """
    file = proplet.state / REQUESTS_DIR / f"{secrets.token_hex(8)}{REQUEST}"
    try:
        reply = _await_reply(proplet, file, request)
        if reply.error is not None:
            kind = WaitTimeoutError if reply.is_timeout else RoostError
            raise kind(f"{proplet.name}: {reply.error}")
        yield file.with_suffix(PAYLOAD)
    finally:
        for suffix in (REQUEST, ACCEPTED, PAYLOAD, REPLY):
            with suppress(OSError):
                file.with_suffix(suffix).unlink()


def _await_reply(proplet: LocalProplet, file: Path, request: OwnerRequest) -> OwnerReply:
    deadline = time.monotonic() + _ACCEPT_S
    while not file.with_suffix(REPLY).exists():
        if not file.with_suffix(ACCEPTED).exists():
            if time.monotonic() > deadline:
                raise RoostError(
                    f"{proplet.name} is running, but does not respond. It may have a full disk, or "
                    "still run an earlier release; update and restart it, or stop it, and repeat "
                    "this command"
                )
            if file.exists():
                file.parent.touch()  # Wake a proplet that became idle just now.
            elif file.parent.is_dir():  # Only the proplet creates the folder, for its own user.
                write_atomic(file, request.model_dump_json().encode(), mode=0o644)
        elif not file.exists():
            raise RoostError(f"{proplet.name} could not respond; check its disk space and its log")
        if not is_running(proplet):
            raise RoostError(f"{proplet.name} has stopped; repeat this command")
        time.sleep(_POLL_S)
    return OwnerReply.model_validate_json(file.with_suffix(REPLY).read_bytes())
