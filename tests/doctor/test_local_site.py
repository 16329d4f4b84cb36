"""What `roost doctor` says of a `roost up` on this machine: its shell, its logs, its processes."""

from __future__ import annotations

import os
import shlex
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.chassis.storage.state_lock import lock_state
from roost.chassis.version import VERSION, roost_version
from roost.cli.options import CommandContext
from roost.client.errors import NoBroker
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.doctor import broker as broker_checks
from roost.doctor import host_checks, service_health, service_logs
from roost.doctor.finding import Finding
from roost.doctor.suspended_processes import check_process_tree
from roost.protocol.task import failure_remedies
from roost.site.state_dir import StateDir

from tests.support.cli import Roost
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.secured_broker import make_site, running_broker


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StateDir:
    """A state folder whose `roost up` is this process."""
    monkeypatch.setenv("ROOST_MDNS", "off")
    state = StateDir.at(tmp_path / "site")
    state.root.mkdir()
    port = free_port()
    state.write_instance(
        LocalInstance(1, f"mqtt://127.0.0.1:{port}", "mosquitto", port, proplets=0)
    )
    return state


def named(roost: Roost, state: StateDir, what: str) -> list[str]:
    """What is wrong with one thing."""
    told = roost("doctor", "--json", "--state", state.root).json
    return [each["found"] for each in told if each["what"] == what and each["level"] != "ok"]


@pytest.mark.parametrize(
    ("name", "value"), [("TOPIC_PREFIX", "test"), ("BROKER", "mqtt://127.0.0.1:1")]
)
def test_stale_shell_variables_are_reported_with_an_unset_command(
    name: str, value: str, site: StateDir, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the doctor advised killing healthy services."""
    monkeypatch.setenv(f"ROOST_{name}", value)
    with site.locked():
        (told,) = named(roost, site, "this shell")
    assert f"ROOST_{name}={value}" in told
    assert f"`unset ROOST_{name}`" in told


@pytest.mark.system
def test_stale_shell_credentials_are_reported_without_the_password(
    tmp_path: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The doctor ignores these credentials for its own connection."""
    monkeypatch.setenv("ROOST_MDNS", "off")
    with running_broker(tmp_path, make_site(tmp_path)) as broker:
        state, port = StateDir.at(tmp_path), broker.site.loopback_port
        state.write_instance(LocalInstance(1, f"mqtt://127.0.0.1:{port}", "mosquitto", port, 0))
        with state.locked():
            monkeypatch.setenv("ROOST_CA_FILE", "/other.pem")  # TLS is not used there
            assert not named(roost, state, "this shell")
            monkeypatch.setenv("ROOST_USERNAME", "nobody")
            monkeypatch.setenv("ROOST_PASSWORD", "secret")
            told = " ".join(named(roost, state, "this shell"))
            assert "`unset ROOST_USERNAME`" in told
            assert "secret" not in told
            assert not named(roost, state, "broker")


def test_foreign_broker_on_the_site_port_is_reported_with_its_pid(
    tmp_path: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    with running_broker(tmp_path, make_site(tmp_path)) as broker:
        state, port = StateDir.at(tmp_path), broker.site.loopback_port
        state.write_instance(LocalInstance(1, f"mqtt://127.0.0.1:{port}", "mosquitto", port, 0))
        (told,) = named(roost, state, "broker")
        assert f"port {port} is held by pid" in told
        assert f"`kill {broker.process.pid}`" in told
        assert "`roost up --port`" in told
        assert not named(roost, state, "manager")


@pytest.mark.parametrize(
    ("why", "helps"),
    [
        ("time_limit: it still ran after 4 s", "--wall-s"),
        ("exit_code: ModuleNotFoundError: No module named 'serial'", "Install that module"),
        ("exit_code: OSError: [Errno 98] Address already in use", "`ss -ltnp`"),
        ("exit_code: [Errno 111] Connection refused", "cannot reach a server"),
        ("bad: [Errno 111] Connection refused (`roost program allow` has --network)", "the rest"),
        ("table.json has no column weight, which the model takes", "`roost data import"),
    ],
)
def test_remedy_matches_the_task_failure_reason(why: str, helps: str) -> None:
    assert helps in failure_remedies.suggest_remedy(why, "the rest")


def log(state: StateDir, name: str, *lines: tuple[float, str]) -> None:
    """What a process has logged, so many seconds ago each."""
    now = datetime.now(UTC)
    text = "".join(
        f"{now - timedelta(seconds=ago):%Y-%m-%dT%H:%M:%S.%fZ} {line}\n" for ago, line in lines
    )
    state.logs.mkdir(exist_ok=True)
    (state.logs / f"{name}.log").write_text(text)


@contextmanager
def long_running(state: StateDir) -> Iterator[None]:
    """A `roost up` that was started an hour ago."""
    with state.locked():
        os.utime(state.root / "lock", (time.time() - 3600,) * 2)
        yield


START = "[info     ] service.started service=manager"
UNSENT = "[warning  ] alert.unsent why='exit code 127: mial: not found' service=manager"
FAILED = '''[error    ] backup.failed why="[Errno 30] Read-only file system: '/'"'''
RAISED = "[warning  ] effect.raised attempt=1 problem='Send: no route' service=manager"
LOST = "[warning  ] broker.disconnected reason='connection lost' service=manager"
ENDS = "[warning  ] process.ended code={} in_a_row={}"
TROUBLES = {
    "an alert cannot be sent": (
        "beside", [(500, START), (400, UNSENT), (300, UNSENT)],
        ["mial: not found (2 times", "--alert-command"],
    ),
    "no backup can be written": (
        "backup", [(3000, FAILED)], ["Read-only file system", "remount,rw"]
    ),
    "something is tried again and again": (
        "beside", [(90, RAISED), (60, RAISED), (30, RAISED)], ["Send: no route (3 times", "tail "]
    ),
    "a device sends what nobody understands, again and again": (
        "beside",
        [(10 * n, "[warning  ] message.refused topic=a why='not JSON'") for n in range(12, 0, -1)],
        ["not JSON (12 times", "tail "],
    ),
    "a service was not started again after an update": (
        "beside", [(90, f"{START} version=0.0.1")], ["runs Roost 0.0.1", "Restart `roost up`"]
    ),
    "a process crashed once": (
        "beside", [(300, ENDS.format(-11, 0))], ["has crashed 1 time since", "SIGSEGV"]
    ),
    "a service has lost its broker": ("beside", [(300, LOST)], ["connection lost", "tail "]),
    "a process ends again and again": (
        "join",
        [(9, "Traceback"), (9, ENDS.format(1, 1)), (3, "OSError: no port"), (3, ENDS.format(1, 2))],
        ["keeps exiting", "exited 2 times", "OSError: no port", "tail "],
    ),
}  # fmt: skip


def test_an_unsent_alert_is_not_reported_beside_its_open_problem(site: StateDir) -> None:
    log(site, "beside", (500, START), (400, UNSENT))
    problem = Finding("channel command", "warning", "has not accepted alerts")
    with long_running(site):
        assert len([*service_logs.check_site_logs(site, [])]) == 1
        assert [*service_logs.check_site_logs(site, [problem])] == []


@pytest.mark.parametrize("name", TROUBLES)
def test_errors_in_service_logs_are_reported(name: str, site: StateDir, roost: Roost) -> None:
    service, lines, wanted = TROUBLES[name]
    log(site, service, *lines)
    with long_running(site):
        (told,) = named(roost, site, service)
    assert [text for text in wanted if text not in told] == [], told


USUAL = {
    "an alert was sent later": [(400, UNSENT), (300, "[info     ] alert.sent text=a")],
    "a backup was made later": [(400, FAILED), (300, "[info     ] backup.made folder=a")],
    "it is connected again": [(300, LOST), (299, "[info     ] broker.connected generation=2")],
    "it has lost its broker just now": [(2, LOST)],
    "it was tried twice": [(30, RAISED), (20, RAISED)],
    "it was tried until a while ago": [(1200, RAISED), (1199, RAISED), (1198, RAISED)],
    "it was killed": [(30, RAISED), (9, ENDS.format(-9, 1)), (3, ENDS.format(-9, 2))],
    "an old version ran only before this `roost up`": [(4000, f"{START} version=0.2.0")],
    "it was started again": [(400, UNSENT), (300, START)],
    "it did not stay up, but does now": [(500, ENDS.format(1, 5))],
    "it was before this `roost up`": [(4000, UNSENT)],
    "tasks failed": [(n, "[warning  ] task.failed reason=trap") for n in range(9, 1, -1)],
    "orders were wrong": [(n, "[warning  ] order.refused reason=unknown") for n in range(9, 1, -1)],
}  # fmt: skip


@pytest.mark.parametrize("name", USUAL)
def test_routine_log_entries_produce_no_findings(name: str, site: StateDir) -> None:
    """These include recovered errors, user mistakes and one-off events."""
    log(site, "manager", *USUAL[name])
    with long_running(site):
        assert not [*service_logs.check_site_logs(site, [])]


@pytest.mark.parametrize("running", ["0.2.0", f"{VERSION}+g00000000"])
@pytest.mark.parametrize("file", ["manager.log", "manager.log.1"])
def test_outdated_service_with_a_long_log_is_reported_until_restarted(site, running, file):
    log(site, "manager", (90, f"{START} version={running}"))
    (site.logs / "manager.log").rename(site.logs / file)
    with (site.logs / "manager.log").open("a") as out:
        out.write(f"{'x' * 99}\n" * 6000)
    with long_running(site):
        (finding,) = service_logs.check_site_logs(site, [])
        assert f"runs Roost {running}, but {roost_version()} is installed" in finding.found
        log(site, "manager", (5, f"{START} version={roost_version()}"))
        assert not [*service_logs.check_site_logs(site, [])]


def test_missing_backup_folder_is_reported_before_the_next_backup(
    site: StateDir, roost: Roost, tmp_path: Path
) -> None:
    log(site, "backup", (300, f"[info     ] backups.planned folder={tmp_path / 'usb'}"))
    with long_running(site):
        (told,) = named(roost, site, "backups")
        (tmp_path / "usb").mkdir()
        assert not named(roost, site, "backups")
    assert "Is its disk mounted?" in told


def test_disk_full_remedy_notes_that_space_is_free_again(tmp_path: Path) -> None:
    why = f"cannot write {tmp_path}/a: No space left on device"
    assert "free space again" in service_logs.suggest_remedy(why, "")


def test_crash_looping_broker_is_reported_with_its_last_error(site: StateDir, roost: Roost) -> None:
    site.logs.mkdir()
    said = f'{time.time():.0f}: Error: Unable to load server certificate "{site.root}/a.pem".\n'
    end = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ} {ENDS}\n"
    (site.logs / "broker.log").write_text(said + end.format(1, 4) + said + end.format(1, 5))
    with long_running(site):
        (told,) = named(roost, site, "broker")
    assert "keeps exiting" in told
    assert "Unable to load server certificate" in told


def test_suspended_child_process_is_reported_with_a_resume_command() -> None:
    began = time.time()
    with Process(["sleep", "60"]) as child:
        child.send_signal(signal.SIGSTOP)
        os.waitpid(child.pid, os.WUNTRACED)
        found = [*check_process_tree(os.getpid(), [])]
        assert [each.what for each in found] == ["sleep"]
        assert f"`kill -CONT {child.pid}`" in found[0].found
        if Path("/proc/self/sched").exists():
            since = datetime.fromisoformat(found[0].found.partition(" since ")[2][:19]).timestamp()
            assert began - 5 < since <= time.time()
        assert not [*check_process_tree(os.getpid(), found)]
        child.kill()


def test_missing_instance_file_of_a_running_site_is_reported(
    site: StateDir, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        CommandContext, "connect", lambda _call: pytest.fail("it asks the usual port")
    )
    site.instance_file.unlink()
    with site.locked():
        told = named(roost, site, "instance")
    assert [f"{site.instance_file} is missing" in each for each in told] == [True]


def test_low_memory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "meminfo").write_text("MemTotal: 4096000 kB\nMemAvailable: 40960 kB\n")
    (found,) = host_checks.check_free_memory(tmp_path / "meminfo")
    assert "40 of 4000 MB are left" in found.found


@pytest.mark.system
@pytest.mark.parametrize("name", ["users.json", "site.json", "ca.pem", "server.pem"])
def test_corrupt_broker_file_is_reported_and_other_checks_continue(
    name: str, tmp_path: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    with running_broker(tmp_path, make_site(tmp_path)) as broker:
        file = broker.folder.paths.root / name
        assert file.exists(), [*broker.folder.paths.root.iterdir()]
        file.write_text("{")
        doctor = roost("doctor", "--json", "--state", tmp_path)
    told = [each for each in doctor.json if name in each["what"] + each["found"]]
    assert [each["level"] for each in told] == ["problem"], doctor
    assert "instance" in [each["what"] for each in doctor.json]


def test_stale_roost_state_variable_is_reported(
    tmp_path: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setenv("ROOST_STATE", str(tmp_path / "other"))
    with StateDir.at(tmp_path / ".roost").locked():
        told = roost("doctor", "--json").json
    (found,) = [each["found"] for each in told if each["what"] == "this shell"]
    assert "`unset ROOST_STATE`" in found


def test_recently_disconnected_service_is_reported_as_reconnecting(site: StateDir) -> None:
    """Regression: the doctor advised killing healthy services after a broker restart."""
    site.service("coordinator").mkdir()
    lock = lock_state(site.service("coordinator"))
    try:
        log(site, "coordinator", (9, LOST))
        found = service_health.check_unresponsive_service(site, "coordinator", set())
        assert found is not None
        assert "reconnects automatically" in found.found
        log(site, "coordinator", (900, LOST))
        found = service_health.check_unresponsive_service(site, "coordinator", set())
        assert found is not None
        assert "kill" in found.found
    finally:
        os.close(lock)


def test_unreachable_broker_of_a_running_site_suggests_a_restart(site: StateDir) -> None:
    instance = site.read_instance()
    assert instance is not None
    with site.locked():
        found = service_health.explain_unreachable_broker(
            site, instance.broker, NoBroker("it does not answer")
        )
    assert "mosquitto.conf edited? Restart `roost up`" in found.found


@pytest.mark.system
def test_edited_acl_is_regenerated_by_the_suggested_command(
    tmp_path: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    with running_broker(tmp_path, make_site(tmp_path)) as broker:
        call = SimpleNamespace(state=StateDir.at(tmp_path))
        broker.add("attic")
        assert not [*broker_checks.check_permissions(call)]  # type: ignore[arg-type]
        # As `roost broker setup` wants it; a broker that runs opens no other listener.
        before = replace(broker.site, listen="203.0.113.9")
        broker.folder.paths.site.write_text(before.dump())
        broker.folder.paths.acl.write_text("user attic\n")
        (told,) = broker_checks.check_permissions(call)  # type: ignore[arg-type]
        assert roost(*shlex.split(told.found.split("`")[1])[1:]).code == 0
        assert not [*broker_checks.check_permissions(call)]  # type: ignore[arg-type]
        assert (broker.site.port, broker.site.workloads) == (before.port, before.workloads)
        config = broker.folder.paths.config
        assert not [*broker_checks.check_config(call)][1:]  # type: ignore[arg-type]
        config.write_text(config.read_text() + "max_packet_size 9999\n")
        os.utime(config, (time.time() + 600,) * 2)
        told, *_ = broker_checks.check_config(call)  # type: ignore[arg-type]
        assert "max_packet_size 9999" in told.found
