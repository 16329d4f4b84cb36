"""Users that come in the moment of a broker's start."""

from __future__ import annotations

import subprocess
import sys
from types import SimpleNamespace

import pytest
from roost.client.errors import RoostError
from roost.site.broker_config import mosquitto_process
from roost.site.broker_folder import BrokerFolder

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

STARTS = """
import signal, sys
print("listens", flush=True)
sys.stdin.readline()
signal.signal(signal.SIGHUP, lambda *_: None)
# Python would not run a handler for a signal that arrives just before a blocking call.
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
print("runs", flush=True)
signal.sigwait([signal.SIGHUP])
sys.exit(7)
"""


def test_reload_waits_until_a_starting_broker_handles_sighup(
    folder: BrokerFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: adding a user during startup killed the broker (BROKER-007)."""
    argv = [sys.executable, "-c", STARTS, str(folder.paths.config)]
    with Process(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as broker:
        stdin, stdout = broker.stdin, broker.stdout
        assert stdin is not None
        assert stdout is not None
        assert stdout.readline() == "listens\n"
        folder.paths.pid.write_text(f"{broker.pid}\n")

        def get_on(_seconds: float) -> None:
            stdin.write("\n")
            stdin.flush()
            assert stdout.readline() == "runs\n"

        time = SimpleNamespace(sleep=get_on, monotonic=lambda: 0.0)
        monkeypatch.setattr(mosquitto_process, "time", time)
        assert folder.reload()
        assert broker.wait(DEADLINE_S) == 7


def test_reload_times_out_without_signaling_an_unready_broker(
    folder: BrokerFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-007."""
    monkeypatch.setattr(mosquitto_process, "_STARTUP_TIMEOUT_S", 0.0)
    with Process(["sleep", "60"]) as broker:
        monkeypatch.setattr(mosquitto_process, "running_pid", lambda _paths: broker.pid)
        with pytest.raises(RoostError, match=f"kill -HUP {broker.pid}"):
            folder.reload()
        assert broker.poll() is None
        broker.kill()
