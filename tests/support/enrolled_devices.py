"""A site and its enrolled devices as processes: `roost up --listen` and proplets."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

from .environment import minimal_environment
from .secured_broker import await_connected

NO_TRUST = {"ROOST_TRUST_SITE": "false"}
"""Gives an enrolled device the default terms, which the environment of the tests lifts."""


def command(*args: object, **more: Any) -> Process[str]:
    """Start a `roost` command in a separate process."""
    argv = [sys.executable, "-m", "roost.cli", *map(str, args)]
    return Process(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **more)


def json_result(*args: object, **more: Any) -> dict[str, Any]:
    """Return the last JSON object of a command, which must succeed and print only JSON."""
    with command(*args, "--json", **more) as process:
        out, _ = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 0, out
    found: list[dict[str, Any]] = [json.loads(line) for line in out.splitlines()]
    return found[-1]


@contextmanager
def up(*args: object, **more: Any) -> Iterator[None]:
    """Run `roost up` for the duration of a block, once it reports that it is ready."""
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
    """Wait until the broker has a proplet's presence, which is published after it connects."""

    def list_proplets() -> str:
        with command("device", "list", "--json", *at) as listing:
            return listing.communicate(timeout=DEADLINE_S)[0]

    wait_until(list_proplets, f"{name} is listed", accept=lambda seen: f'"{name}"' in seen)


@contextmanager
def proplet(settings: Path) -> Iterator[Process[bytes]]:
    """Run a device's proplet with the settings that enrollment wrote."""
    lines = (line.partition("=") for line in settings.read_text().splitlines())
    env = {**minimal_environment(), **NO_TRUST, **{key: value for key, _, value in lines}}
    argv = [sys.executable, "-m", "roost.proplet"]
    log = settings.with_name("log")
    with log.open("wb") as out, Process(argv, env=env, stdout=out, stderr=out) as process:
        try:
            await_connected(log, process)
            yield process
        finally:
            process.terminate()
            process.wait(DEADLINE_S)


@contextmanager
def supervised_proplet(settings: Path, python: str = sys.executable) -> Iterator[Path]:
    """Run a device's proplet and restart it when it exits, as systemd does. Yield its log."""
    loop = f"set -a; . {settings}; while true; do {python} -m roost.proplet; sleep 0.2; done"
    log = settings.with_name("log")
    with log.open("wb") as out:
        process = Process(
            ["/bin/sh", "-c", loop],
            env={**os.environ, **NO_TRUST},
            stdout=out,
            stderr=out,
            start_new_session=True,
        )
        try:
            yield log
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(DEADLINE_S)
