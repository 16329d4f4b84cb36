"""A real Mosquitto with a test-specific configuration."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.ports import free_port, is_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until


@pytest.fixture(scope="session")
def mosquitto() -> str:
    """Return Mosquitto's path, which on Debian is not on an ordinary user's PATH."""
    found = shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin")
    if found is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    return found


@pytest.fixture(scope="session")
def start_mosquitto(mosquitto: str) -> Callable[[Path, str], Iterator[int]]:
    """Return a generator function: it starts a broker, yields its port, and ends it."""

    def start(folder: Path, more: str) -> Iterator[int]:
        port = free_port()
        user = "user root\n" if folder.owner() == "root" else ""
        (folder / "mosquitto.conf").write_text(
            f"listener {port} 127.0.0.1\nallow_anonymous true\nlog_dest stderr\n{user}{more}"
        )
        log = (folder / "log").open("wb")
        process = Process([mosquitto, "-c", folder / "mosquitto.conf"], stdout=log, stderr=log)
        try:
            _await_listening(port, process, folder / "log")
            yield port
        finally:
            process.kill()
            process.wait(DEADLINE_S)
            log.close()

    return start


def _await_listening(port: int, process: Process[bytes], log: Path) -> None:

    def is_listening() -> bool:
        assert process.poll() is None, log.read_text()
        return is_open("127.0.0.1", port)

    wait_until(is_listening, "Mosquitto listens", details=log.read_text, max_pause_s=0.02)
