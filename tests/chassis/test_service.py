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


def test_broker_urls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Host, port and TLS follow from one URL."""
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
def test_bad_settings_name_the_variable(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    name: str,
    value: str,
    cure: str,
) -> None:
    """A wrong setting ends the process with its name, its value and the cure."""
    monkeypatch.setenv(name, value)
    with pytest.raises(SystemExit, match="2"):
        load_settings(ServiceSettings)
    printed = capsys.readouterr().err
    assert name in printed
    assert value in printed
    assert cure in printed


class _Named(ServiceSettings):
    some_id: str = Field(description="this service's id")


def test_a_setting_that_is_missing_is_named_and_described(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Nothing else is printed: the other settings may be secrets."""
    monkeypatch.setenv("ROOST_USERNAME", "somebody")
    with pytest.raises(SystemExit, match="2"):
        load_settings(_Named)
    assert capsys.readouterr().err == "ROOST_SOME_ID is not set: this service's id\n"


def test_a_state_folder_has_one_user(tmp_path: Path) -> None:
    """A second process is refused with the first one's pid; after its end it may (WIRE-042)."""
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


def test_a_folder_that_cannot_be_used_is_named_with_its_setting(tmp_path: Path) -> None:
    """A service that runs as another user meets that first (WIRE-042)."""
    (tmp_path / "file").touch()
    with pytest.raises(
        InvalidSettingError, match=r"ROOST_STATE_DIR .*/file/state: Not a directory"
    ):
        lock_state(tmp_path / "file" / "state")


def get(port: int, path: str) -> tuple[int, str]:
    """Fetch a page of the health server."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_health_and_metrics() -> None:
    """/healthz tells what is wrong, /metrics counts."""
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


def test_who_asks_nothing_is_not_waited_for_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each costs a thread and a file that is open, and there are only so many."""
    monkeypatch.setattr(health_server, "IDLE_TIMEOUT_S", 0.1)
    server = HealthServer("127.0.0.1", 0, Metrics().registry, lambda: None)
    server.start()
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as silent:
        assert silent.recv(1) == b"", "hung up"
    server.stop()


def test_a_port_that_is_taken_is_named_with_its_setting() -> None:
    """So it goes with the second service of whoever gives all the same one (WIRE-042)."""
    metrics = Metrics()
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(InvalidSettingError, match=f"ROOST_HTTP_PORT {port}: Address already"):
            HealthServer("127.0.0.1", port, metrics.registry, lambda: None)


def test_logs_are_json_lines_on_request() -> None:
    """One line an event, with the service and the bound fields."""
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
def test_trouble_with_the_disk_is_told_apart(error: OSError, disk: bool) -> None:
    """What is a bug keeps its traceback."""
    assert is_storage_error(error) is disk


def test_what_is_left_to_do_is_counted(tmp_path: Path) -> None:
    """/metrics of a service without a broker shows what waits in its outbox."""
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
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE) as process:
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


def test_a_full_disk_ends_a_service_in_words(tmp_path: Path) -> None:
    """One line names the folder, what happened and what to do; no traceback (WIRE-034)."""
    command = [sys.executable, "-c", FULL_DISK, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, check=False, timeout=60)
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


def test_a_service_that_cannot_go_on_ends_whatever_its_effects_wait_for(tmp_path: Path) -> None:
    """Else nobody would start it again (WIRE-034)."""
    command = [sys.executable, "-c", BROKEN, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, check=False, timeout=60)
    said = ended.stderr.decode()
    assert ended.returncode == 1, said
    assert "the disk lost it" in said


DEAF = """
import sys, threading
from pathlib import Path
from types import SimpleNamespace
from roost.chassis.core import NOTHING
from roost.chassis.service import BackgroundComponent, ServiceComponents, serve
from roost.chassis.settings import ServiceSettings

class Listener(BackgroundComponent):
    def start(self):
        threading.Thread(target=lambda: {}["planted"], name="listener").start()

core = SimpleNamespace(kinds={}, volatile=frozenset(), effects=(), handle=lambda *_: NOTHING)
wiring = ServiceComponents(core, lambda *_: None, [], background=[Listener()])
settings = ServiceSettings(state_dir=Path(sys.argv[1]), broker="mqtt://127.0.0.1:1")
sys.exit(serve("test", settings, lambda _: wiring))
"""


def test_a_service_does_not_outlive_one_of_its_threads(tmp_path: Path) -> None:
    """It would seem well, and no longer do what that thread did (WIRE-034)."""
    command = [sys.executable, "-c", DEAF, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, check=False, timeout=60)
    said = ended.stderr.decode()
    assert ended.returncode == 1, said
    assert "thread 'listener' crashed: KeyError('planted')" in said
    assert "Traceback" in said
