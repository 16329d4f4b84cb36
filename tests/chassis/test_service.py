"""Settings, the state folder's lock, health and metrics, logs."""

import errno
import json
import math
import os
import re
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from pydantic import Field
from roost.chassis import health_server
from roost.chassis.effects import Publish
from roost.chassis.errors import InvalidSettingError, StateLockedError
from roost.chassis.health_server import HealthServer
from roost.chassis.metrics import Metrics
from roost.chassis.service import load_settings
from roost.chassis.settings import BrokerSettings, ServiceSettings
from roost.chassis.storage.disk_faults import is_storage_error
from roost.chassis.storage.state_lock import lock_state
from roost.chassis.storage.store import SqliteReader, Store

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S


def test_broker_url_determines_host_port_and_tls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ROOST_BROKER", "mqtts://broker.example")
    settings = BrokerSettings()
    assert (settings.host, settings.port, settings.tls) == ("broker.example", 8883, True)
    settings = BrokerSettings(broker="mqtt://[::1]:18830", topic_prefix="site-1")
    assert (settings.host, settings.port, settings.tls) == ("::1", 18830, False)
    assert settings.topic_prefix == "site-1/"


@pytest.mark.parametrize(
    ("name", "value", "cure"),
    [
        ("ROOST_BROKER", "localhost", "write it as mqtt://host:port"),
        ("ROOST_TOPIC_PREFIX", "a/+", "a topic prefix must not contain"),
        ("ROOST_HTTP_PORT", "70000", "less than or equal to 65535"),
    ],
)
def test_invalid_setting_exits_with_variable_value_and_fix(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    name: str,
    value: str,
    cure: str,
) -> None:
    monkeypatch.setenv(name, value)
    with pytest.raises(SystemExit, match="2"):
        load_settings(ServiceSettings)
    printed = capsys.readouterr().err
    assert name in printed
    assert value in printed
    assert cure in printed


class _Named(ServiceSettings):
    some_id: str = Field(description="this service's id")


def test_missing_setting_exits_with_its_name_and_description(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Nothing else is printed: the other settings may be secrets."""
    monkeypatch.setenv("ROOST_USERNAME", "somebody")
    with pytest.raises(SystemExit, match="2"):
        load_settings(_Named)
    assert capsys.readouterr().err == "ROOST_SOME_ID is not set: this service's id\n"


def test_state_folder_lock_is_exclusive_and_reports_the_holder_pid(tmp_path: Path) -> None:
    """WIRE-042."""
    handle = lock_state(tmp_path / "state")
    code = (
        "from pathlib import Path; from roost.chassis.storage.state_lock import lock_state; "
        f"lock_state(Path({str(tmp_path / 'state')!r}))"
    )
    second = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False)
    assert f"is used by process {os.getpid()}".encode() in second.stderr
    with pytest.raises(StateLockedError):
        lock_state(tmp_path / "state")
    os.close(handle)
    os.close(lock_state(tmp_path / "state"))


def test_unusable_state_folder_error_names_the_setting(tmp_path: Path) -> None:
    """WIRE-042."""
    (tmp_path / "file").touch()
    with pytest.raises(
        InvalidSettingError, match=r"ROOST_STATE_DIR .*/file/state: Not a directory"
    ):
        lock_state(tmp_path / "file" / "state")


def get(port: int, path: str) -> tuple[int, str]:
    """Fetch a page of the health server."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=DEADLINE_S) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_health_server_serves_healthz_and_metrics() -> None:
    metrics = Metrics()
    metrics.messages.labels("accepted").inc()
    problems = ["not connected to the broker"]
    server = HealthServer(
        "127.0.0.1", 0, metrics.registry, lambda: problems[0] if problems else None
    )
    server.start()
    assert get(server.port, "/healthz") == (503, "not connected to the broker\n")
    problems.clear()
    assert get(server.port, "/healthz") == (200, "ok\n")
    status, page = get(server.port, "/metrics")
    assert status == 200
    assert 'roost_messages_total{outcome="accepted"} 1.0' in page
    assert get(server.port, "/other")[0] == 404
    server.stop()


def test_health_server_closes_idle_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each connection holds a thread and a file descriptor."""
    monkeypatch.setattr(health_server, "IDLE_TIMEOUT_S", 0.1)
    server = HealthServer("127.0.0.1", 0, Metrics().registry, lambda: None)
    server.start()
    with socket.create_connection(("127.0.0.1", server.port), timeout=DEADLINE_S) as silent:
        assert silent.recv(1) == b"", "hung up"
    server.stop()


def test_port_in_use_error_names_the_setting() -> None:
    """WIRE-042."""
    metrics = Metrics()
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(InvalidSettingError, match=f"ROOST_HTTP_PORT {port}: Address already"):
            HealthServer("127.0.0.1", port, metrics.registry, lambda: None)


def test_json_log_format_writes_a_line_per_event_with_bound_fields() -> None:
    code = (
        "from roost.chassis.logs import configure, get_logger; "
        "configure('manager', 'info', 'json'); "
        "get_logger(task_id='t-1').info('task.finished', state='succeeded'); "
        "get_logger().debug('not.shown')"
    )
    run = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True)
    (line,) = run.stderr.splitlines()
    event = json.loads(line)
    assert (event["event"], event["task_id"]) == ("task.finished", "t-1")
    assert (event["level"], event["service"]) == ("info", "manager")


@pytest.mark.parametrize(
    ("error", "disk"),
    [
        (OSError(errno.ENOSPC, "No space left on device"), True),
        (OSError(errno.EROFS, "Read-only file system"), True),
        (FileNotFoundError(errno.ENOENT, "no such file"), False),
    ],
)
def test_storage_errors_are_distinguished_from_other_errors(error: OSError, disk: bool) -> None:
    """Bugs must keep their traceback."""
    assert is_storage_error(error) is disk


def test_metrics_report_the_outbox_size(tmp_path: Path) -> None:
    with Store(tmp_path / "state.sqlite", {}, ()) as store:
        store.add_to_outbox(Publish("left/a"))
        store.add_to_outbox(Publish("left/b"))
    store.close()
    port = free_port()
    environment = {
        **os.environ,
        "ROOST_BROKER": "mqtt://127.0.0.1:1",
        "ROOST_STATE_DIR": str(tmp_path),
        "ROOST_HTTP_PORT": str(port),
    }
    command = [sys.executable, "-m", "roost.model_server"]
    with Process(command, env=environment, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        for line in process.stderr:
            if b"service.started" in line:
                break
        status, page = get(port, "/metrics")
        process.terminate()
    found = re.search(r"^roost_outbox_entries (\S+)$", page, re.MULTILINE)
    assert status == 200
    assert found is not None
    # The service may have added what its own start wants done.
    assert float(found[1]) >= 2.0, page
    assert math.isnan(SqliteReader(tmp_path / "nothing.sqlite").outbox_size())


FULL_DISK = """
import resource, sys
from pathlib import Path
from types import SimpleNamespace
from roost.chassis.service import ServiceComponents, serve
from roost.chassis.settings import ServiceSettings

core = SimpleNamespace(kinds={}, volatile=frozenset(), effects=())
resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096))
settings = ServiceSettings(state_dir=Path(sys.argv[1]))
sys.exit(serve("test", settings, lambda _: ServiceComponents(core, lambda *_: None, [])))
"""


def test_full_disk_exits_with_a_message_and_no_traceback(tmp_path: Path) -> None:
    """WIRE-034."""
    command = [sys.executable, "-c", FULL_DISK, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, check=False, timeout=DEADLINE_S)
    said = (ended.stdout + ended.stderr).decode()
    assert ended.returncode == 1, said
    assert f"cannot write to {tmp_path}" in said
    assert "free up disk space" in said
    assert "Traceback" not in said


BROKEN = """
import sys, threading
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from roost.chassis.core import Decision, Started
from roost.chassis.service import ServiceComponents, serve
from roost.chassis.settings import ServiceSettings

@dataclass(frozen=True)
class Wait:
    lane: str = ""

def build(context):
    begun = threading.Event()

    def wait(effect):
        begun.set()
        context.post("news")
        threading.Event().wait()

    def lose():
        if begun.is_set():
            raise RuntimeError("the disk lost it")

    return ServiceComponents(core, lambda *_: None, [], {Wait: wait}, before_commit=lose)

core = SimpleNamespace(kinds={}, volatile=frozenset(), effects=(Wait,))
core.handle = lambda event, view: Decision(effects=(Wait(),))
settings = ServiceSettings(state_dir=Path(sys.argv[1]), broker="mqtt://127.0.0.1:1")
sys.exit(serve("test", settings, build))
"""


def test_fatal_error_exits_even_if_effects_are_blocked(tmp_path: Path) -> None:
    """Otherwise the supervisor would never restart the service (WIRE-034)."""
    command = [sys.executable, "-c", BROKEN, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, check=False, timeout=DEADLINE_S)
    said = ended.stderr.decode()
    assert ended.returncode == 1, said
    assert "the disk lost it" in said


DEAF = """
import sys, threading
from pathlib import Path
from types import SimpleNamespace
from roost.chassis.core import NOTHING
from roost.chassis.service import ServiceComponents, serve
from roost.chassis.background import BackgroundComponent
from roost.chassis.settings import ServiceSettings

class Listener(BackgroundComponent):
    def start(self):
        threading.Thread(target=lambda: {}["planted"], name="listener").start()

core = SimpleNamespace(kinds={}, volatile=frozenset(), effects=(), handle=lambda *_: NOTHING)
wiring = ServiceComponents(core, lambda *_: None, [], background=[Listener()])
settings = ServiceSettings(state_dir=Path(sys.argv[1]), broker="mqtt://127.0.0.1:1")
sys.exit(serve("test", settings, lambda _: wiring))
"""


def test_thread_crash_terminates_the_service(tmp_path: Path) -> None:
    """Otherwise the service would appear healthy without the thread's work (WIRE-034)."""
    command = [sys.executable, "-c", DEAF, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, check=False, timeout=DEADLINE_S)
    said = ended.stderr.decode()
    assert ended.returncode == 1, said
    assert "thread 'listener' crashed: KeyError('planted')" in said
    assert "Traceback" in said
