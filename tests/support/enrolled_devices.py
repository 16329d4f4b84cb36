"""A site and its boards as processes, for tests: `roost up --listen`, and what a board runs."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .environment import minimal_environment
from .secured_broker import await_connected

DEADLINE_S = 120.0


def command(*args: object, **more: Any) -> subprocess.Popen[str]:
    """A `roost` process of its own."""
    argv = [sys.executable, "-m", "roost.cli", *map(str, args)]
    return subprocess.Popen(
        argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **more
    )


def answer(*args: object, **more: Any) -> dict[str, Any]:
    """The last JSON object that a command printed, and nothing else; it must succeed."""
    with command(*args, "--json", **more) as process:
        out, _ = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 0, out
    found: list[dict[str, Any]] = [json.loads(line) for line in out.splitlines()]
    return found[-1]


@contextmanager
def up(*args: object, **more: Any) -> Iterator[None]:
    """`roost up` until it says that it is ready, and then for the length of a block."""
    process = command("up", "--json", *args, **more)
    said = []
    assert process.stdout is not None
    try:
        for text in process.stdout:
            said.append(text)
            if json.loads(text).get("event") == "ready":
                break
        else:
            raise AssertionError("".join(said))
        yield
    finally:
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=DEADLINE_S)


def await_online(name: str, *at: object) -> None:
    """Wait until a proplet's presence is at the broker: it is connected before it says so."""
    ends, seen = time.monotonic() + DEADLINE_S, ""
    while f'"{name}"' not in seen:
        assert time.monotonic() < ends, seen
        with command("proplet", "list", "--json", *at) as listing:
            seen, _ = listing.communicate(timeout=DEADLINE_S)


@contextmanager
def proplet(settings: Path) -> Iterator[subprocess.Popen[bytes]]:
    """The proplet of a board, with what joining wrote."""
    lines = (line.partition("=") for line in settings.read_text().splitlines())
    env = {**minimal_environment(), **{key: value for key, _, value in lines}}
    argv = [sys.executable, "-m", "roost.proplet"]
    log = settings.with_name("log")
    with log.open("wb") as out, subprocess.Popen(argv, env=env, stdout=out, stderr=out) as process:
        try:
            await_connected(log, process)
            yield process
        finally:
            process.terminate()
            process.wait(DEADLINE_S)


@contextmanager
def kept_up(settings: Path) -> Iterator[Path]:
    """The proplet of a board, started again whenever it ends, as systemd does; yields its log."""
    loop = (
        f"set -a; . {settings}; while true; do {sys.executable} -m roost.proplet; sleep 0.2; done"
    )
    log = settings.with_name("log")
    with log.open("wb") as out:
        process = subprocess.Popen(
            ["/bin/sh", "-c", loop], stdout=out, stderr=out, start_new_session=True
        )
        try:
            yield log
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(DEADLINE_S)
