"""Debian's ejabberd as an MQTT broker on a loopback port, without Erlang distribution."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.programs import require_program
from tests.support.waiting import DEADLINE_S

CONFIG = """\
loglevel: warning
hosts: [localhost]
acme: {{auto: false}}
auth_method: [anonymous]
anonymous_protocol: both
allow_multiple_connections: true
listen:
  - {{port: {port}, ip: 127.0.0.1, module: mod_mqtt, backlog: 1000}}
modules:
  mod_mqtt: {options}
"""
RECOMMENDED = "{match_retained_limit: infinity, max_queue: unlimited, session_expiry: 1 day}"
"""The options that docs/reference/brokers.md recommends."""
USERNAME, PASSWORD = "roost@localhost", "any"


@dataclass
class Ejabberd:
    """A broker that can be killed and started again on the same port and database."""

    folder: Path
    options: str = "{}"
    port: int = field(default_factory=free_port)
    process: Process[bytes] | None = None

    @property
    def url(self) -> str:
        """The broker's URL."""
        return f"mqtt://127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the broker, and wait until it listens."""
        erl = require_program("erl")
        app = next(Path("/usr/lib").glob("*/ejabberd-*/ebin/ejabberd.app"), None)
        if app is None:
            pytest.skip("SKIPPED LOUDLY: ejabberd is not installed (apt install ejabberd)")
        config, log = self.folder / "ejabberd.yml", self.folder / "output.log"
        config.write_text(CONFIG.format(port=self.port, options=self.options))
        env = {
            **os.environ,
            "HOME": str(self.folder),
            "ERL_LIBS": str(app.parents[2]),
            "ERL_CRASH_DUMP_SECONDS": "0",
            "EJABBERD_CONFIG_PATH": str(config),
            "EJABBERD_LOG_PATH": str(self.folder / "ejabberd.log"),
        }
        # Idle schedulers would otherwise spin, on cores that other tests need.
        no_spinning = ["+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none"]
        database = ["-mnesia", "dir", f'"{self.folder / "database"}"']
        argv = [erl, "-noinput", *no_spinning, *database, "-s", "ejabberd"]
        with log.open("ab") as output:
            self.process = Process(argv, env=env, cwd=self.folder, stdout=output, stderr=output)
        assert wait_open("127.0.0.1", self.port, DEADLINE_S), log.read_text()

    def kill(self) -> None:
        """Stop the broker as `kill -9` does."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(DEADLINE_S)
            self.process = None


@contextmanager
def running_ejabberd(folder: Path, options: str = "{}") -> Iterator[Ejabberd]:
    """Run a broker with the given `mod_mqtt` options, and put a login into the environment."""
    broker = Ejabberd(folder, options)
    try:
        broker.start()
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("ROOST_USERNAME", USERNAME)
            patch.setenv("ROOST_PASSWORD", PASSWORD)
            yield broker
    finally:
        broker.kill()
