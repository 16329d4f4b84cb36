"""Each fault is made, and `roost doctor` names board, cause, since when, and a command that helps.

One more fault is one more row of `site_faults` or `device_faults`.
"""

from __future__ import annotations

import errno
import itertools
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import Mock

import numpy as np
import pytest
from roost.chassis.logs import LAST_LOG_FILE, configure, get_logger
from roost.chassis.storage.state_lock import lock_state
from roost.client.formatting.timestamps import format_local_time
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.coordinator.core.round_problems import RoundProblemCode
from roost.doctor import enrolled_device as board_checks
from roost.doctor import log_parser
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.schedule import MissedRule, ScheduleState
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import (
    PRESENCE,
    PROBLEMS,
    PROPLET_STATE,
    SCHEDULE_STATE,
    STATE,
    TELEMETRY,
    WORKLOADS_STATE,
)
from roost.protocol.task.workloads import WorkloadsState
from roost.site.device.allowed_programs import allow_program, build_program_entry
from roost.site.device_enrollment import DeviceFolder
from roost.site.enrollment import JoinResponse as Answer
from roost.site.state_dir import StateDir
from roost.site.tls import certificates
from roost.updater.record import UpdateFailure, UpdateRecord
from roost.updater.release_store import ReleaseStore
from roost.wire.message import Message
from roost.wire.problems import Problem, ProblemList

from tests.support.cli import Roost, start
from tests.support.ports import free_port
from tests.support.problems import make_problem
from tests.support.processes import Process
from tests.support.secured_broker import SecuredBroker, make_site, running_broker
from tests.support.success_messages import breaks
from tests.support.waiting import DEADLINE_S


class FaultClock:
    """The times at which the faults are dated. The doctor looks back an hour from the real time."""

    def __init__(self) -> None:
        self.set(datetime.now(UTC))

    def set(self, now: datetime) -> None:
        """Date the faults 20 minutes before `now`."""
        self.since = now.replace(microsecond=0) - timedelta(minutes=20)
        self.moment = self.since.isoformat()
        self.earlier = (self.since - timedelta(days=1)).isoformat()
        self.later = (self.since + timedelta(minutes=1)).isoformat()
        self.tomorrow = self.since + timedelta(days=1)


@pytest.fixture(scope="module", autouse=True)
def _date_faults() -> None:
    """Date the faults when their tests start, which may be long after they were collected."""
    AT.set(datetime.now(UTC))


AT = FaultClock()
FULL = "cannot write to /var/lib/roost/state (disk full; 0 MB are free): make room there"
NOWHERE = "203.0.113.9"
GONE = "[warning  ] broker.disconnected reason='connection lost'"
ONLINE, OFFLINE = PresenceStatus.ONLINE, PresenceStatus.OFFLINE


class Fault(NamedTuple):
    """A row: how a fault is made, and what the doctor has to say.

    The line is about `what`, and has `cause` and `command`, and since when, unless `since` is None.
    An empty `since` stands for the usual moment.
    """

    seed: Callable[[Any], object]
    what: str
    cause: str
    command: str
    since: str | None = ""


def check(told: Sequence[dict[str, str]], fault: Fault) -> None:
    """See that one line says all of it."""
    lines = [each["found"] for each in told if each["what"] == fault.what and each["level"] != "ok"]
    since = [] if fault.since is None else [fault.since or format_local_time(AT.moment)]
    wanted = [fault.cause, fault.command, *since]
    assert any(all(text in line for text in wanted) for line in lines), (wanted, lines or told)


@contextmanager
def small_disk(folder: Path, *, is_full: bool = True) -> Iterator[None]:
    """A disk of its own, of which nothing is left; where only root may mount one, it is skipped."""
    folder.mkdir(parents=True, exist_ok=True)
    mount = ["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", str(folder)]
    if subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("SKIPPED LOUDLY: only root may mount a small disk")
    try:
        if is_full:
            fill(folder)
        yield
    finally:
        subprocess.run(["umount", "--lazy", str(folder)], check=True)


def fill(folder: Path) -> None:
    """Leave no room on a disk."""
    (folder / "others").mkdir()
    with (folder / "others" / "much").open("wb", buffering=0) as file, suppress(OSError):
        while True:
            file.write(bytes(4096))


def written(file: Path, content: str = "") -> Path:
    """A file that was written long ago."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(content)
    os.utime(file, (AT.since.timestamp(),) * 2)
    return file


def may_write(programs: Path, folder: Path) -> None:
    """Let a program write to a folder."""
    allow_program(
        programs, "dump", build_program_entry(("df",), folder.parent, write=(str(folder),))
    )


def freeze(folder: Path, kept: ExitStack) -> None:
    """A process that holds a state folder, and stands still."""
    lines = (
        "import pathlib, sys",
        "from roost.chassis.storage.state_lock import lock_state",
        "lock_state(pathlib.Path(sys.argv[1]))",
        "print(flush=True)",
        "sys.stdin.read()",
    )
    command = [sys.executable, "-c", "\n".join(lines), folder]
    program = kept.enter_context(Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    kept.callback(program.kill)
    assert program.stdout is not None
    program.stdout.readline()
    program.send_signal(signal.SIGSTOP)
    os.waitpid(program.pid, os.WUNTRACED)


# A site, as its server shows it: all faults at once, and one look.


@dataclass
class Site:
    """A broker that devices reach, with all that is wrong there."""

    broker: SecuredBroker
    state: StateDir
    kept: ExitStack
    problems: list[Problem] = field(default_factory=list)

    def tell(self, *messages: tuple[str, Message], expiry_s: float | None = None) -> None:
        """Let the broker keep what a fault leaves there."""
        with BrokerConnection.connect(f"mqtt://127.0.0.1:{self.broker.site.loopback_port}") as wire:
            for topic, message in messages:
                wire.publish(topic, message, retain=True, expiry_s=expiry_s)


def told(*messages: tuple[str, Message]) -> Callable[[Site], None]:
    """Seed retained messages."""
    return lambda site: site.tell(*messages)


def board(name: str, status: PresenceStatus = ONLINE, **more: Any) -> Callable[[Site], None]:
    """What is known of a board: its card and its manager's word."""
    protocols, drain = {"task": 1}, more.pop("drain", False)
    card = Presence(
        proplet_id=name,
        status=status,
        boot_id="b",
        protocols=protocols,
        draining=drain,
        slots=more.pop("slots", None),
    )
    known = PropletState(proplet_id=name, status=status, card=card, **{"since": AT.moment, **more})
    feels = Telemetry(trouble=more.get("trouble"))
    return told(
        (PRESENCE.format(proplet_id=name), card),
        (PROPLET_STATE.format(proplet_id=name), known),
        *([(TELEMETRY.format(proplet_id=name), feels)] if status is ONLINE else []),
    )


def older_passwords(site: Site) -> None:
    """Somebody put back a copy from before a board joined."""
    file = site.broker.folder.paths.passwords("devices")
    before = file.read_text()
    site.broker.add("newest")
    written(file, before)


def task(name: str, status: TaskStatus, **more: Any) -> Callable[[Site], None]:
    """How a task stands."""
    state = TaskState(task_id=name, state=status, **{"since": AT.moment, **more})
    return told((STATE.format(task_id=name), state))


BACKUP = ScheduleState(
    schedule_id="backup", cron="0 3 * * *", zone="Etc/UTC", missed=MissedRule.SKIP,
    image="program:backup", sha256="0" * 64,
)  # fmt: skip


def schedule(name: str, **more: Any) -> Callable[[Site], None]:
    """What the manager says of a schedule."""
    state = BACKUP.model_copy(update={"schedule_id": name, **more})
    return told((SCHEDULE_STATE.format(schedule_id=name), state))


def problem(kind: str, subject: str, code: str, **more: str) -> Callable[[Site], None]:
    """Add a problem to the manager's list."""

    def seed(site: Site) -> None:
        site.problems.append(make_problem(kind, subject, code, since=AT.moment, **more))
        site.tell((PROBLEMS.template, ProblemList(problems=tuple(site.problems))))

    return seed


def full_store(site: Site) -> None:
    """The broker's store is on a disk of its own."""
    store = site.broker.folder.paths.store
    site.kept.enter_context(small_disk(store))
    written(store / "mosquitto.db")


def full_usb(site: Site) -> None:
    """A program fills a disk of its own."""
    usb = site.state.root / "usb"
    site.kept.enter_context(small_disk(usb))
    written(usb / "dump")
    may_write(site.state.programs, usb)


def moved(site: Site) -> None:
    """The server has another address than the one that was named for it."""
    paths = site.broker.folder.paths
    other = replace(site.broker.site, hosts=(NOWHERE,), chosen_hosts=True)
    written(paths.site, other.dump())


def ended_certificate(site: Site) -> None:
    """Nobody renewed it."""
    paths = site.broker.folder.paths
    authority = certificates.CertificateAuthority(
        paths.ca_file.read_bytes(), paths.ca_key.read_bytes()
    )
    began = AT.since - timedelta(days=certificates.SERVER_DAYS)
    paths.certificate.write_bytes(certificates.issue_certificate(authority, ["hub"], began)[0])


def starting(site: Site) -> None:
    """`roost up` was started a moment ago; one service has run before and ended."""
    site.kept.enter_context(site.state.locked())
    (site.state.service("coordinator")).mkdir()
    (site.state.service("coordinator") / "lock").touch()
    why = "service=coordinator why='the thread ended'"
    line = f"{AT.since:%Y-%m-%dT%H:%M:%S.000000Z} [error    ] service.failed {why}\n"
    written(site.state.logs / "coordinator.log", line)


def stopped_manager(site: Site) -> None:
    """It has told its state, and does not answer."""
    site.tell((WORKLOADS_STATE.template, WorkloadsState()))
    written(
        site.state.logs / "manager.log", f"{AT.since:%Y-%m-%dT%H:%M:%S.000000Z} [info     ] a\n"
    )
    freeze(site.state.service("manager"), site.kept)


def revoked_device(site: Site) -> None:
    """A device's tasks have just failed, because it was revoked."""
    for n in range(3):
        more: dict[str, Any] = {"image": "program:of-revoked", "proplet": "revoked"}
        task(f"revoked-{n}", TaskStatus.FAILED, reason="exit_code", **more)(site)


def lose_devices(site: Site) -> None:
    """Two devices lost their connections at the same time."""
    for name in ("roof", "gate"):
        board(name, OFFLINE, why="no network", why_code="lost")(site)
        problem("proplet", name, "device_offline")(site)


#: The level of each subject's only finding, by its problem code. The released doctor had the same.
LEVELS = {
    ("proplet attic", "device_fault"): "problem",
    ("proplet shed", "device_fault"): "warning",  # It is offline.
    ("proplet cellar", "device_duplicate"): "problem",
    ("proplet emptied", "dataset_missing"): "problem",
    ("round r-1", RoundProblemCode.PUBLISHING_STUCK): "problem",
    ("round r-2", RoundProblemCode.AGGREGATION_SLOW): "warning",
    ("proplet late", "clock_skew"): "warning",
    ("experiment tune", "experiment_failed"): "warning",
    ("service display-2", "service_crashing"): "problem",
}


def lossy_link(site: Site) -> None:
    """One device retransmits half of its packets, another one hardly any."""
    for name, loss in (("orchard", 0.5), ("wired", 0.02)):
        board(name)(site)
        site.tell((TELEMETRY.format(proplet_id=name), Telemetry(packet_loss=loss)))


def site_faults() -> dict[str, Fault]:
    """Return the faults of a server, dated by `AT`."""
    return {
        "a device loses packets": Fault(lossy_link, "proplet orchard", "50%", "`ping", None),
        "a firewall locks all devices out": Fault(
            lose_devices, "2 boards", "gate, roof", "nft list ruleset"
        ),
        "a device was left drained": Fault(
            board("porch", drain=True, drained_since=AT.moment),
            "proplet porch", "is drained", "--undo",
        ),
        "the manager is stopped": Fault(
            stopped_manager, "manager", "is suspended", "kill -CONT"
        ),
        "the broker's passwords are an older copy": Fault(
            older_passwords, "broker", "and locks out newest", "roost broker setup"
        ),
        "a board's Roost is too new": Fault(
            problem(
                "proplet", "future", "device_incompatible", cause="it runs Roost 9.0.0",
                fix="Upgrade the server",
            ),
            "proplet future", "runs Roost 9.0.0", "Upgrade the server",
        ),
        "a new version of a service failed": Fault(
            problem(
                "service", "display", "update_failed", cause="attic: exit code 3",
                fix="`roost task show display` has the details",
            ),
            "service display", "attic: exit code 3", "roost task show display",
        ),
        "a proplet of the server itself is stopped": Fault(
            lambda site: freeze(site.state.proplet("loft") / "state", site.kept),
            "proplet loft", "is suspended", "kill -CONT", None,
        ),
        "a task is for a board that nobody has": Fault(
            problem(
                "task", "t-ghost", "task_waiting", cause="proplet 'ghost' was never seen",
                fix="To cancel it, run `roost task stop t-ghost`",
            ),
            "task t-ghost", "was never seen", "roost task stop t-ghost",
        ),
        "somebody forgot a paused schedule": Fault(
            schedule("rest", paused=True, paused_since=AT.moment), "schedule rest", "is paused",
            "--off"
        ),
        "a schedule cannot be planned": Fault(
            problem(
                "schedule", "never", "schedule_invalid", cause="there is no 30 February",
                fix="Replace it with `roost schedule add never`",
            ),
            "schedule never", "there is no 30 February", "roost schedule add never", None,
        ),
        "a service ends again and again": Fault(
            problem(
                "service", "camera", "service_crashing", text="exited 7 times on attic",
                fix="`roost task logs camera` shows what it printed",
            ),
            "service camera", "exited 7 times on attic", "roost task logs camera",
        ),
        "the broker's disk is full": Fault(
            full_store, "broker's store", "cannot be saved", "df -h"
        ),
        "a program's disk is full": Fault(
            full_usb, "program:dump", "0 of 0 MB are free", "df -h"
        ),
        "the server has another address": Fault(
            moved, "invitations", NOWHERE, "roost broker setup --host"
        ),
        "the broker's certificate has ended": Fault(
            ended_certificate, "server certificate", "expired", "roost broker renew",
            f"{AT.since:%Y-%m-%d}"
        ),
        "a service has ended": Fault(
            starting, "coordinator", "is not running", "`tail "
        ),
    }  # fmt: skip


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[dict[str, str]]]:
    """What the doctor says on a server where all of this is wrong."""
    root = tmp_path_factory.mktemp("site")
    with running_broker(root, make_site(root)) as broker, ExitStack() as kept:
        found = Site(broker, StateDir.at(root), kept)
        revoked_device(found)
        board("attic")(found)
        board("shed", OFFLINE)(found)
        for title, code in LEVELS:
            problem(*title.split(), code)(found)
        for fault in site_faults().values():
            fault.seed(found)
        url = f"mqtt://127.0.0.1:{broker.site.loopback_port}"
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("ROOST_MDNS", "off")
            with start("doctor", "--json", "--state", root, "--broker", url) as doctor:
                out, err = doctor.communicate(timeout=DEADLINE_S)
        assert doctor.returncode == 1, err
        yield [json.loads(line) for line in out.splitlines()]


@pytest.mark.system
@pytest.mark.parametrize("name", site_faults())
def test_doctor_on_the_server_diagnoses_each_site_fault(
    name: str, site: list[dict[str, str]]
) -> None:
    check(site, site_faults()[name])


@pytest.mark.parametrize("kind", ["mosquitto", "external"])
def test_stopped_site_is_reported_as_a_problem_with_the_start_command(
    kind: str, tmp_path: Path, roost: Roost
) -> None:
    state, url = StateDir.at(tmp_path), f"mqtt://127.0.0.1:{free_port()}"
    state.write_instance(LocalInstance(1, url, kind, port=1, proplets=0))
    written(state.logs / "manager.log")
    command = f"`roost up{state.option}" + (f" --broker {url}`" if kind == "external" else "`")
    told = roost("doctor", "--json", "--state", tmp_path).json
    check(told, Fault(print, "broker", f"nothing answers at {url}", command))
    assert [each["level"] for each in told if each["what"] == "broker"] == ["problem"]


@pytest.mark.system
@pytest.mark.parametrize("name", ["revoked", "wired"])
def test_resolved_faults_are_not_reported(name: str, site: list[dict[str, str]]) -> None:
    """Regression: the failed tasks of a removed device were reported."""
    assert not [each for each in site if name in each["what"]]


@pytest.mark.system
@pytest.mark.parametrize(
    ("what", "level"),
    [*((title, level) for (title, _), level in LEVELS.items()), ("proplet orchard", "warning")],
)
def test_crash_loops_and_lost_data_are_problems(what, level, site):
    """Only a problem sets the exit code."""
    assert [finding["level"] for finding in site if finding["what"] == what] == [level]


@pytest.mark.system
def test_starting_service_is_only_a_warning(site: list[dict[str, str]]) -> None:
    """Regression: services were reported as down for 15 s after `roost up`."""
    (server,) = [each for each in site if each["what"] == "model-server"]
    assert server["level"] == "warning"
    assert "is starting since" in server["found"]


# A board, as it sees itself: one fault after the other.


@dataclass
class Joined:
    """A board that joined a broker, and whose proplet does not run now."""

    board: DeviceFolder
    hub: SecuredBroker
    kept: ExitStack
    patch: pytest.MonkeyPatch

    @property
    def state(self) -> Path:
        """Its proplet's state folder."""
        return self.board.root / "state"

    @property
    def programs(self) -> Path:
        """The owner's file of programs."""
        return self.board.root / "data" / "programs.toml"

    def set(self, **settings: object) -> None:
        """Change its settings."""
        named = {f"ROOST_{name.upper()}": str(value) for name, value in settings.items()}
        self.board.write_settings({**self.board.read_settings(), **named})

    def say(self, *lines: str) -> None:
        """Let its proplet have logged this, the first of it long ago."""
        text = "".join(
            f"{AT.since + timedelta(seconds=n):%Y-%m-%dT%H:%M:%S.000000Z} {line}\n"
            for n, line in enumerate(lines)
        )
        written(
            self.state / LAST_LOG_FILE,
            f"2026-01-01T00:00:00.000000Z [info     ] broker.connected\n{text}",
        )


def cut(seed: Callable[[Joined], object]) -> Callable[[Joined], None]:
    """A fault that cost the board its connection."""

    def both(board: Joined) -> None:
        board.say(GONE)
        seed(board)

    return both


def full_disk(board: Joined, *options: str) -> None:
    """Its state is on a disk of its own."""
    board.kept.enter_context(small_disk(board.state, is_full=not options))
    written(board.state / "clock.json")
    if options:
        subprocess.run(["mount", "-o", ",".join(("remount", *options)), board.state], check=True)


def lost_program(board: Joined) -> None:
    """An upgrade took the Python that systemd starts the proplet with."""
    units = board.board.root / "units"
    written(units / board_checks.UNIT, 'ExecStart="/gone/python" -m roost.proplet\n')
    board.patch.setattr(board_checks, "SYSTEMD_UNIT_DIR", units)


def no_inodes(board: Joined) -> None:
    """Its disk has room, and too many small files."""
    full_disk(board, "size=1m", "nr_inodes=2")


def empty_mount(board: Joined) -> None:
    """The disk with its data did not come back."""
    (board.board.root / "data" / "train").mkdir(parents=True)


def cut_off_data(board: Joined) -> None:
    """A copy was interrupted."""
    folder = board.board.root / "data" / "train"
    folder.mkdir(parents=True)
    for name in ("a", "x"):
        np.save(folder / name, np.zeros((5, 3), np.float32))
    os.truncate(folder / "x.npy", (folder / "x.npy").stat().st_size - 1)
    os.utime(folder / "x.npy", (AT.since.timestamp(),) * 2)


def failed_tasks(board: Joined) -> None:
    """Just now, while those of another program went well."""
    now, lines = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}", []
    for n, image in enumerate("abbba"):
        end = "[info     ]" if n < 2 or image == "a" else "[warning  ]"
        lines += [
            f"{now} [info     ] task.accepted image=program:{image} task=t{n}\n",
            f"{now} {end} task.finished reason=trap task=t{n} why='it trapped'\n",
        ]
    written(board.state / LAST_LOG_FILE, "".join(lines))


def ending_service(board: Joined) -> None:
    """Until just now."""
    line = (
        f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ} [warning  ] service.ended task=sensor why=a\n"
    )
    written(board.state / LAST_LOG_FILE, line * 3)


def no_network(board: Joined) -> None:
    """Its interface is down."""

    def unreachable(*_place: object, **_how: object) -> None:
        raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))

    board.patch.setattr(socket, "create_connection", unreachable)


def renamed_script(board: Joined) -> None:
    """Somebody tidied up."""
    allow_program(
        board.programs, "report", build_program_entry(("sh", "report.sh"), board.board.root)
    )
    written(board.board.root / "report-old.sh")


def no_certificate(board: Joined) -> None:
    """Small packets pass, so it gets a connection, and then nothing."""
    mute = board.kept.enter_context(socket.create_server(("127.0.0.1", 0)))
    board.set(broker=f"mqtts://127.0.0.1:{mute.getsockname()[1]}")
    board.patch.setattr("roost.doctor.connectivity._CONNECT_TIMEOUT_S", 0.5)


def no_settings(board: Joined) -> None:
    """A power cut emptied the file; only the log knows who the board was."""
    board.say("[info     ] broker.connected client_id=attic generation=1")
    board.board.settings.write_text("")


def read_only_usb(board: Joined) -> None:
    """The disk that a program writes to has failed."""
    usb = board.board.root / "usb"
    board.kept.enter_context(small_disk(usb, is_full=False))
    written(usb / "dump")
    subprocess.run(["mount", "-o", "remount,ro", usb], check=True)
    may_write(board.programs, usb)


def plain_script(board: Joined) -> None:
    """It was copied there anew."""
    script = written(board.board.root / "clean.sh", "#!/bin/sh\n")
    script.chmod(0o755)
    allow_program(board.programs, "clean", build_program_entry((str(script),), script.parent))
    script.chmod(0o644)


def firewall(board: Joined) -> None:
    """Nothing comes back from the broker's port, and boards could still join."""
    joining = board.kept.enter_context(socket.create_server(("127.0.0.1", 0)))
    board.set(join_port=joining.getsockname()[1])
    board.patch.setattr(
        "roost.doctor.connectivity._find_reachable_address",
        lambda _settings: TimeoutError("timed out"),
    )


def no_names(board: Joined) -> None:
    """No server answers for names; none is asked."""

    def ask(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    board.set(broker="mqtts://hub.example:8883")
    board.patch.setattr(socket, "getaddrinfo", ask)


def stranger(board: Joined) -> None:
    """The broker was set up anew, or is somebody else's."""
    other = certificates.create_ca("other", datetime.now(UTC))
    board.board.ca_file.write_bytes(other.certificate)


def ended_there(board: Joined, days_ago: int = 0) -> None:
    """The broker shows a certificate that has ended, as the board's clock has it."""
    paths = board.hub.folder.paths
    authority = certificates.CertificateAuthority(
        paths.ca_file.read_bytes(), paths.ca_key.read_bytes()
    )
    began = AT.since - timedelta(days=certificates.SERVER_DAYS + days_ago)
    names = [board.hub.site.name, "127.0.0.1"]
    shown = written(board.board.root / "old.pem", "")
    shown.write_bytes(b"".join(certificates.issue_certificate(authority, names, began)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(shown)
    listening = board.kept.enter_context(socket.create_server(("127.0.0.1", 0)))

    def serve() -> None:
        while True:
            try:
                context.wrap_socket(listening.accept()[0], server_side=True).close()
            except (ssl.SSLError, ConnectionError):
                continue
            except OSError:
                return

    threading.Thread(target=serve, daemon=True).start()
    board.kept.callback(listening.shutdown, socket.SHUT_RDWR)
    board.set(broker=f"mqtts://127.0.0.1:{listening.getsockname()[1]}")


def frozen(board: Joined) -> None:
    """Somebody pressed Ctrl-Z."""
    board.say("[info     ] broker.connected")
    freeze(board.state, board.kept)


def bad_line(board: Joined) -> None:
    """Its proplet runs, and its Wi-Fi comes and goes."""
    wait = ["[info     ] task.started"] * 5
    board.say(*(GONE, "[info     ] broker.connected", *wait) * 6)
    board.kept.callback(os.close, lock_state(board.state))


def failed_version(board: Joined) -> None:
    """It ended again and again."""
    updates = ReleaseStore(board.board.root / "updates", board.state / "state.sqlite")
    updates.write(UpdateRecord(failure=UpdateFailure("u", "0.3.0 ended 5 times")))
    written(updates.root / "record.json", (updates.root / "record.json").read_text())


def open_programs(board: Joined) -> None:
    """Its owner allows one, and has no bubblewrap."""
    allow_program(board.programs, "disk", build_program_entry(("df",), board.board.root))
    board.patch.setenv("PATH", str(board.board.root))


WHAT = "proplet attic"
AGAIN = "roost device invite attic"


def device_faults() -> dict[str, Fault]:
    """Return the faults of a device, dated by `AT`."""
    return {
        "its disk is full": Fault(full_disk, WHAT, "No space left on device", "df -h"),
        "its disk is read-only": Fault(
            lambda board: full_disk(board, "ro"), WHAT, "Read-only file system", "remount,rw"
        ),
        "its disk has no inodes left": Fault(
            no_inodes, WHAT, "out of inodes", "du --inodes"
        ),
        "its data's disk is not mounted": Fault(
            empty_mount, WHAT, "has no data in its dataset train", "lsblk", None
        ),
        "its data was cut off": Fault(
            cut_off_data, WHAT, "train/x.npy is truncated", "Copy it again"
        ),
        "its last tasks of one program failed": Fault(
            failed_tasks, WHAT, "has failed 2 tasks of one program", "roost task show t3", None
        ),
        "its authority's file is half written": Fault(
            lambda board: (board.set(labels="room=attic"), written(board.board.ca_file, "-----")),
            WHAT, "cannot verify its broker", f"{AGAIN} --device-label room=attic",
        ),
        "its program is gone": Fault(
            lost_program, WHAT, "/gone/python is missing", "Reinstall Roost", None
        ),
        "its service is not enabled": Fault(
            lost_program, WHAT, "will not start after a reboot", "sudo systemctl enable", None
        ),
        "its settings are empty": Fault(no_settings, WHAT, "it is empty or missing", AGAIN, None),
        "its settings are gone": Fault(
            lambda board: (no_settings(board), board.board.settings.unlink()),
            WHAT, "it is empty or missing", AGAIN, None,
        ),
        "its clock is wrong": Fault(
            lambda board: board.set(least_time=int(AT.tomorrow.timestamp())),
            WHAT, "has a wrong clock", "timedatectl", format_local_time(AT.tomorrow.isoformat()),
        ),
        "its broker's name is not found": Fault(
            cut(no_names), WHAT, "cannot resolve its broker", "getent hosts hub.example"
        ),
        "no broker runs there": Fault(
            cut(lambda board: board.set(broker=f"mqtts://127.0.0.1:{free_port()}")),
            WHAT, "Connection refused", "roost up --listen",
        ),
        "the broker is another one": Fault(cut(stranger), WHAT, "does not trust its broker", AGAIN),
        "the broker's certificate has ended": Fault(
            cut(ended_there), WHAT, "whose certificate has expired", "roost broker renew"
        ),
        "its clock is years ahead": Fault(
            cut(lambda board: ended_there(board, 700)), WHAT, "its own clock is wrong",
            "timedatectl"
        ),
        "it was revoked": Fault(
            cut(lambda board: board.set(password="x" * 43)), WHAT, "is rejected by", AGAIN
        ),
        "its password was changed by hand": Fault(
            cut(lambda board: board.set(password="x" * 43)), WHAT, "was changed after",
            "previous value"
        ),
        "a full disk cut a line of its log off": Fault(
            lambda board: board.say(
                "[error    ] state.unwritable why='cannot write: ma2026-01-01T00:00:00.000000Z "
                "[info     ] state.writable_again", "[error    ] service.failed why='a thread en",
            ),
            WHAT, "last error: a thread en", "roost.updater", None,
        ),
        "its data folder is misspelt": Fault(
            lambda board: board.set(data_dir="/no/dat"), WHAT, "/no/dat, does not exist", "Correct",
            None
        ),
        "its script was renamed": Fault(
            renamed_script, "program:report", "report.sh is missing", "report-old.sh ", None
        ),
        "its line passes no certificate": Fault(
            cut(no_certificate), WHAT, "sends no certificate", "ping -M do"
        ),
        "it has no address": Fault(
            cut(no_network), WHAT, "has no address or no route", "sudo dhclient"
        ),
        "a service of its ends again and again": Fault(
            ending_service, "service sensor", "exited 3 times", "roost task logs sensor", None
        ),
        "its proplet has ended": Fault(
            lambda board: board.say("[error    ] service.failed why='a thread ended'"),
            WHAT, "is not running", "roost.updater",
        ),
        "its proplet has ended, after a task failed": Fault(
            lambda board: board.say(
                "[error    ] service.failed why='a thread ended'",
                "[info     ] task.failed reason=trap"
            ),
            WHAT, "last error: a thread ended", "roost.updater",
        ),
        "its proplet is stopped": Fault(frozen, WHAT, "is suspended", "kill -CONT"),
        "its connection comes and goes": Fault(
            bad_line, WHAT, "lost its connection 6 times", "`ping`"
        ),
        "its card was copied": Fault(
            lambda board: board.say(
                '[error    ] service.failed cause=client_id_taken why="the id is in use"'
            ),
            WHAT, "shares its name with another device", "roost device invite OTHER",
        ),
        "its card was copied, and the broker is an old one": Fault(
            lambda board: board.say(*("[info     ] broker.connected", GONE) * 6),
            WHAT, "shares its name with another device", "roost device invite OTHER",
            format_local_time((AT.since + timedelta(seconds=1)).isoformat()),
        ),
        "nothing shuts its programs in": Fault(
            open_programs, "programs", "bubblewrap is not installed", "apt install bubblewrap", None
        ),
        "a program's disk is read-only": Fault(
            read_only_usb, "program:dump", "Read-only file system", "remount,rw"
        ),
        "a script may not be run": Fault(
            plain_script, "program:clean", "clean.sh is not executable", "chmod +x", None
        ),
        "a firewall drops its broker's port": Fault(
            cut(firewall), WHAT, "but not its broker", "A firewall there"
        ),
        "a program's disk is not there": Fault(
            lambda board: may_write(board.programs, board.board.root / "usb"),
            "program:dump", "it does not exist", "lsblk", None,
        ),
        "a new version of Roost failed": Fault(
            failed_version, WHAT, "0.3.0 ended 5 times", "roost device update"
        ),
    }  # fmt: skip


@pytest.fixture(scope="module")
def hub(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredBroker]:
    """A broker that boards join."""
    root = tmp_path_factory.mktemp("hub")
    with running_broker(root, make_site(root)) as broker:
        broker.add("attic")
        yield broker


@pytest.fixture
def joined(hub: SecuredBroker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Joined]:
    """A board of its, with the settings of its proplet in the environment."""
    monkeypatch.setenv("ROOST_MDNS", "off")
    board = DeviceFolder(tmp_path / "board")
    card = Answer(name="attic", broker=hub.site.url, site=hub.site.name)
    settings = board.save_enrollment(card, hub.passwords["attic"], hub.authority.read_bytes())
    monkeypatch.setenv("ROOST_STATE_DIR", settings["ROOST_STATE_DIR"])
    with ExitStack() as kept:
        yield Joined(board, hub, kept, monkeypatch)


@pytest.mark.system
@pytest.mark.parametrize("name", device_faults())
def test_doctor_on_a_device_diagnoses_each_local_fault(
    name: str, joined: Joined, roost: Roost
) -> None:
    fault = device_faults()[name]
    fault.seed(joined)
    doctor = roost("doctor", "--json")
    check(doctor.json, fault)
    assert "instance" not in [each["what"] for each in doctor.json]


@pytest.mark.system
def test_device_reports_a_startup_failure_in_telemetry(joined: Joined) -> None:
    """Regression: a device that restarted with a full disk only appeared offline."""
    full_disk(joined)
    env = {**os.environ, **joined.board.read_settings()}
    command = [sys.executable, "-m", "roost.proplet"]
    with BrokerConnection.connect(f"mqtt://127.0.0.1:{joined.hub.site.loopback_port}") as wire:
        wire.subscribe(TELEMETRY.format(proplet_id="attic"))
        ended = subprocess.run(
            command, env=env, capture_output=True, timeout=DEADLINE_S, check=False
        )
        felt = decode_received(TELEMETRY, wire.next(DEADLINE_S), Telemetry)
    assert ended.returncode == 1, ended
    assert felt is not None
    assert felt.ended
    assert "free up disk space" in str(felt.trouble)


@pytest.mark.system
@breaks("DEVICE_RUNNING", "DEVICE_BROKER")
def test_healthy_device_passes(joined: Joined, roost: Roost) -> None:
    os.close(lock_state(joined.state))
    assert roost("doctor").code == 1
    lock = lock_state(joined.state)
    try:
        doctor = roost("doctor", "--json")
    finally:
        os.close(lock)
    found = {each["what"]: each for each in doctor.json}
    assert doctor.code == 0, doctor
    assert found["proplet attic"]["found"] == f"running with pid {os.getpid()}"
    assert found["broker"]["level"] == "ok"


def findings(roost: Roost) -> str:
    return "\n".join(finding["found"] for finding in roost("doctor", "--json").json)


def advertise(board: Joined, url: str) -> None:
    """Simulate an mDNS advertisement of the device's broker."""
    board.patch.setenv("ROOST_MDNS", "127.0.0.1")
    board.patch.setattr("roost.doctor.connectivity.discover_broker_url", lambda _settings: url)


@pytest.mark.system
@pytest.mark.parametrize("error", [TimeoutError("timed out"), OSError(errno.EHOSTUNREACH, "gone")])
def test_advertised_broker_that_accepts_no_connection_is_unreachable(error, joined, roost):
    """A firewall may pass mDNS and drop the broker's port."""
    advertise(joined, joined.hub.site.url)
    joined.patch.setattr(socket, "create_connection", Mock(side_effect=error))
    report = findings(roost)
    assert "cannot reach its broker" in report
    assert "MTU" not in report
    assert "revoke" not in report


@pytest.mark.system
def test_login_is_tested_at_the_address_that_answers(joined, roost):
    """The server moved while the proplet was stopped."""
    advertise(joined, joined.hub.site.url)
    joined.set(broker=f"mqtts://127.0.0.1:{free_port()}")
    levels = {finding["what"]: finding["level"] for finding in roost("doctor", "--json").json}
    assert levels.get("broker") == "ok"


@pytest.mark.system
def test_local_error_during_login_is_not_reported_as_revocation(joined, roost):
    error = OSError(errno.EROFS, os.strerror(errno.EROFS))
    joined.patch.setattr("roost.chassis.mqtt.client.Client.connect", Mock(side_effect=error))
    report = findings(roost)
    assert "cannot finish logging in" in report
    assert "revoke" not in report


@pytest.mark.system
@pytest.mark.parametrize("dropped", [(0, 1), (1, 0)])
def test_packet_loss_is_not_blamed_on_a_firewall_or_the_mtu(dropped, joined, roost):
    """Every other connection attempt times out."""
    connect, drops = socket.create_connection, itertools.cycle(dropped)

    def lossy(*args, **options):
        if next(drops):
            raise TimeoutError("timed out")
        return connect(*args, **options)

    joined.patch.setattr(socket, "create_connection", lossy)
    joined.kept.callback(os.close, lock_state(joined.state))
    doctor = roost("doctor", "--json")
    check(doctor.json, Fault(id, WHAT, "loses packets", "`ping", None))
    assert doctor.code == 0, doctor.out


def deleted_mount(board: Joined) -> None:
    """The proplet noticed that one of two mounts is gone."""
    (board.board.root / "data" / "kept").mkdir()
    board.say("[info     ] mounts.found mounts=kept,train", "[info     ] mounts.found mounts=kept")


@pytest.mark.system
@pytest.mark.parametrize(
    ("seed", "expected"),
    [
        (ending_service, "exited 3 times"),
        (lambda board: (board.board.root / "data").rmdir(), "data, does not exist"),
        (deleted_mount, "has lost its dataset train"),
    ],
)
def test_device_exits_with_1_on_a_crash_loop_or_lost_data(seed, expected, joined, roost):
    seed(joined)
    joined.kept.callback(os.close, lock_state(joined.state))
    doctor = roost("doctor", "--json")
    (problem,) = [finding["found"] for finding in doctor.json if finding["level"] == "problem"]
    assert expected in problem
    assert doctor.code == 1


@pytest.mark.system
def test_a_dataset_that_its_owner_removed_is_not_lost(joined, roost):
    deleted_mount(joined)
    (joined.board.root / "data/train").mkdir()
    assert roost("data", "remove", "train", "--yes", "--dir", joined.board.root).code == 0
    joined.kept.callback(os.close, lock_state(joined.state))
    assert "has lost its dataset" not in roost("doctor").out


@pytest.mark.system
def test_repeated_disconnects_suggest_an_mtu_check(
    joined: Joined, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The doctor also recognizes a device when --state is the device's own folder."""
    now = datetime.now(UTC)
    lines = [(90, GONE), (89, "[info     ] broker.connected"), (60, GONE)]
    text = (f"{now - timedelta(seconds=s):%Y-%m-%dT%H:%M:%S.%fZ} {line}\n" for s, line in lines)
    written(joined.state / LAST_LOG_FILE, "".join(text))
    monkeypatch.delenv("ROOST_STATE_DIR")
    lock = lock_state(joined.state)
    try:
        told = roost("doctor", "--json", "--state", joined.board.root).json
    finally:
        os.close(lock)
    check(told, Fault(id, WHAT, "lost its connection 2 times", "ping -M do -s 1400", None))


@pytest.mark.system
def test_resolved_duplicate_client_is_not_reported(joined: Joined, roost: Roost) -> None:
    """Regression: the warning stayed for an hour after the copy was switched off."""
    connected = "[info     ] broker.connected"
    joined.say(*(connected, GONE) * 6, connected)
    lock = lock_state(joined.state)
    try:
        assert [each for each in roost("doctor", "--json").json if each["level"] != "ok"] == []
    finally:
        os.close(lock)


@pytest.mark.parametrize("form", ["console", "json"])
def test_log_parser_round_trips_quoted_messages_among_other_lines(
    form: str, capfd: pytest.CaptureFixture[str]
) -> None:
    why = 'it\'s "full":\n no room'
    configure("proplet", "info", form)
    get_logger().info(log_parser.CONNECTED, generation=1)
    get_logger().error("service.failed", why=why, n=3)
    get_logger().warning("broker.disconnected", reason="lost")
    lines = ["Traceback:", '{"a": 1}', "{", *capfd.readouterr().err.splitlines()]
    get_logger().info(log_parser.STARTED)
    assert log_parser.last_logged_reason(lines) == "lost"
    assert log_parser.last_logged_reason([*lines, *capfd.readouterr().err.splitlines()]) is None
    said = log_parser.parse_log(lines)
    assert [(each.event, each.why) for each in said] == [
        (log_parser.CONNECTED, ""), ("service.failed", why), ("broker.disconnected", "lost"),
    ]  # fmt: skip
    assert log_parser.unwritable_since(said) is None
    full = said[1]._replace(fields={"cause": "unwritable"})
    assert (
        log_parser.unwritable_since([*said, full, full._replace(at=datetime.now(UTC))]) == full.at
    )
    assert (
        log_parser.unwritable_since([full, full._replace(event="service.started", fields={})])
        is None
    )
    assert [each.event for each in log_parser.outage_events(said)] == [
        "service.failed",
        "broker.disconnected",
    ]


@pytest.mark.system
@pytest.mark.parametrize(
    ("printed", "why"),
    [
        ("{:%Y-%m-%dT%H:%M:%S.000000Z} [error    ] service.failed why='no room'", "no room"),
        ("Traceback (most recent call last):\nImportError: no x\n", "ImportError: no x"),
        ("ROOST_PUBLIC_SEEDS: Input should be a valid boolean", "ROOST_PUBLIC_SEEDS: Input"),
    ],
    ids=["logged", "traceback", "setting"],
)
def test_failure_reason_is_read_from_the_systemd_journal(
    printed: str, why: str, joined: Joined, roost: Roost, tmp_path: Path
) -> None:
    """The proplet may have failed before it could write its own log."""
    (tmp_path / "units").mkdir()
    (tmp_path / "units" / board_checks.UNIT).touch()
    (tmp_path / "journalctl").write_text(f'#!/bin/sh\necho "{printed.format(AT.since)}"\n')
    (tmp_path / "journalctl").chmod(0o755)
    joined.patch.setattr(board_checks, "SYSTEMD_UNIT_DIR", tmp_path / "units")
    joined.patch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    written(joined.state / "clock.json")
    fault = Fault(joined.say, "proplet attic", why, "sudo systemctl restart roost-proplet")
    check(roost("doctor", "--json").json, fault)


def test_inaccessible_device_folder_suggests_sudo(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(board_checks, "SYSTEM_DEVICE_DIR", tmp_path)
    monkeypatch.setattr(board_checks.os, "access", lambda *_: False)
    assert ["sudo roost doctor" in each.found for each in board_checks.check_folder_access()] == [
        True
    ]
