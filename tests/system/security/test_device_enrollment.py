"""The commands of joining, and a fleet of this machine and one board: `roost up --listen`."""

from __future__ import annotations

import io
import json
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
import segno
from roost.cli import app
from roost.cli.errors import NoBroker
from roost.client.ids import SITE_PROGRAM
from roost.proplet.runtimes.program.config import PROGRAMS_FILE_NAME
from roost.site.broker_folder import BrokerFolder
from roost.site.device.allowed_programs import read_programs
from roost.site.device_enrollment import DeviceFolder, fetch_ca_certificate, render_systemd_unit
from roost.site.invitations import InvitationUrl
from roost.site.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir
from roost.site.users import Role
from roost.supervisor.upstream_link import UpstreamLink

from tests.support.enrolled_devices import DEADLINE_S, answer, await_online, command, proplet, up
from tests.support.ports import free_port, wait_open
from tests.support.secured_broker import NOW, WORKLOADS, Serve, invited, make_site

Roost = Callable[..., tuple[int, str, str]]


@pytest.fixture
def roost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> Roost:
    """Run a command line in an empty working directory: exit code, output, errors."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ROOST_BROKER", raising=False)
    monkeypatch.setenv("ROOST_MDNS", "off")

    def run(*args: object) -> tuple[int, str, str]:
        capfd.readouterr()
        code = app.main([str(arg) for arg in args])
        said = capfd.readouterr()
        return code, said.out, said.err

    return run


@pytest.fixture
def folder(tmp_path: Path) -> BrokerFolder:
    """The folder that commands in this working directory use."""
    made = BrokerFolder(tmp_path / ".roost" / "broker")
    made.setup(make_site(tmp_path), NOW)
    return made


def dots(text: str) -> list[bytes]:
    """Rows of a QR code of half blocks; light is what a terminal shows, so 1 is a gap."""
    shown = {"█": (0, 0), "▀": (0, 1), "▄": (1, 0), " ": (1, 1)}
    pairs = [[shown[each] for each in line] for line in text.splitlines() if line[:1] in "█▀▄"
             and line]  # fmt: skip
    return [bytes(pair[half] for pair in row) for row in pairs for half in (0, 1)]


def test_invite_prints_one_line_and_a_qr_code(folder: BrokerFolder, roost: Roost) -> None:
    """For people both; as JSON the line alone (JOIN-001)."""
    code, out, err = roost("proplet", "invite", "--name", "attic", "--label", "room=attic")
    assert code == 0
    assert "No join server is running yet" in err
    assert "attic" in out
    assert "bootstrap.py join 'roost-join://127.0.0.1:" in out
    line = out.partition("join '")[2].partition("'")[0]
    wanted = [bytes(row) for row in segno.make(line, error="l", micro=False).matrix_iter(border=4)]
    assert dots(out)[: len(wanted)] == wanted
    assert "█" not in roost("proplet", "invite", "--no-qr")[1]
    told = json.loads(roost("proplet", "invite", "--json")[1])
    assert told["line"].startswith("roost-join://")
    assert told["minutes"] == 60


def test_show_names_who_is_invited(folder: BrokerFolder, roost: Roost) -> None:
    """Until they have joined, or their time is over."""
    roost("proplet", "invite", "--name", "attic", "--no-qr")
    assert json.loads(roost("broker", "show", "--json")[1])["invited"] == ["attic"]
    assert "invited: attic, until" in roost("broker", "show")[1]
    code, out, _ = roost("proplet", "revoke", "attic")
    assert (code, "had not enrolled yet" in out) == (0, True)
    assert json.loads(roost("broker", "show", "--json")[1])["invited"] == []
    roost("proplet", "invite", "--name", "attic", "--no-qr")
    folder.add_user("attic", Role.DEVICE, "joined")
    assert json.loads(roost("broker", "show", "--json")[1])["invited"] == []


@pytest.mark.system
def test_joining_is_served_beside_a_broker_of_ones_own(folder: BrokerFolder, roost: Roost) -> None:
    """By a command of its own, where `roost up` does not run it; it ends at a signal."""
    told = json.loads(roost("proplet", "invite", "--json")[1])
    with command("broker", "join-server", "--folder", folder.paths.root) as process:
        try:
            assert wait_open("127.0.0.1", folder.site().join_port, DEADLINE_S)
            assert fetch_ca_certificate(InvitationUrl.parse(told["line"]))
        finally:
            process.terminate()
            process.communicate(timeout=DEADLINE_S)


def test_invite_where_no_broker_was_set_up(roost: Roost) -> None:
    """The message names the command that does it."""
    code, _, err = roost("proplet", "invite")
    assert (code, "roost broker setup" in err) == (2, True)


@pytest.mark.parametrize("kernel", ["armv7l", "aarch64"])
def test_boards_without_wasmtime_are_told_so(
    roost: Roost, monkeypatch: pytest.MonkeyPatch, kernel: str
) -> None:
    """In a sentence, before anything is asked, whatever the kernel says of itself."""
    monkeypatch.setattr("platform.machine", lambda: kernel)
    monkeypatch.setattr("sys.maxsize", 2**31 - 1)
    code, _, err = roost("proplet", "join", "roost-join://h:1/x")
    assert (code, "64-bit" in err) == (2, True)


def test_line_may_come_from_standard_input(roost: Roost, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where other users of the board cannot see it."""
    monkeypatch.setattr("sys.stdin", io.StringIO("roost-join://h:1/short\n"))
    code, _, err = roost("proplet", "join", "-")
    assert (code, "invitation is incomplete" in err) == (2, True)


def test_a_proplet_is_not_joined_over(roost: Roost, tmp_path: Path) -> None:
    """Its credentials would be lost."""
    (tmp_path / "board").mkdir()
    (tmp_path / "board" / "proplet.env").write_text("")
    line = f"roost-join://127.0.0.1:1/{'a' * 22}.{'A' * 43}"
    code, _, err = roost("proplet", "join", line, "--dir", "board")
    assert (code, "already belongs to a proplet" in err) == (2, True)


def test_a_board_goes_on_joining_when_its_broker_answers(
    folder: BrokerFolder, roost: Roost, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the same line, although it was used: a firewall may have let only that through."""
    said = iter([NoBroker("the broker is away"), None])

    def log_in(_: object) -> None:
        if (problem := next(said)) is not None:
            raise problem

    monkeypatch.setattr("roost.site.device_enrollment.log_in", log_in)
    serve(folder)
    join = ("proplet", "join", str(invited(folder, "attic")), "--dir", "board")
    assert roost(*join)[0] == 3
    code, out, err = roost(*join)
    assert (code, err) == (0, "")
    assert "This device is now the proplet attic" in out
    assert roost(*join)[0] == 2


def test_what_a_board_is_told_to_run_runs(
    folder: BrokerFolder, roost: Roost, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever its folder is called."""
    monkeypatch.setattr("roost.site.device_enrollment.log_in", lambda _: None)
    serve(folder)
    line = str(invited(folder, "attic"))
    _, out, _ = roost("proplet", "join", line, "--dir", "my board")
    told = next(each for each in out.splitlines() if each.startswith("Run it:"))
    shown = told.removeprefix("Run it:").replace(
        "-m roost.proplet", "-c 'import os;print(*os.environ)'"
    )
    ran = subprocess.run(["sh", "-c", shown], capture_output=True, text=True, check=False, env={})
    assert (ran.returncode, ran.stderr) == (0, "")
    assert {"ROOST_DATA_DIR", "ROOST_CA_FILE"} <= set(ran.stdout.split())


def test_a_whole_site_joins(
    folder: BrokerFolder, tmp_path: Path, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With an invitation as a board has it; to the other Roost it runs one program and no guest."""
    monkeypatch.setattr("roost.site.device_enrollment.log_in", lambda _: None)
    serve(folder)
    upstream = UpstreamLink(StateDir(tmp_path / "north"))
    upstream.configure(str(invited(folder, "north")), None)
    found = upstream.program("mqtt://127.0.0.1:1")
    assert found is not None
    settings = dict(found[0].env)
    assert (settings["ROOST_PROPLET_ID"], settings["ROOST_GUESTS"]) == ("north", "false")
    allowed = read_programs(Path(settings["ROOST_DATA_DIR"], PROGRAMS_FILE_NAME))
    assert list(allowed) == [SITE_PROGRAM]
    upstream.program("mqtt://127.0.0.1:2")
    moved = read_programs(Path(settings["ROOST_DATA_DIR"], PROGRAMS_FILE_NAME))[SITE_PROGRAM]
    assert "mqtt://127.0.0.1:2" in moved.command
    upstream.configure("off", None)
    assert upstream.program("mqtt://127.0.0.1:1") is None


def test_listen_needs_mosquitto(roost: Roost, monkeypatch: pytest.MonkeyPatch) -> None:
    """The embedded broker has neither TLS nor an ACL, so it is refused (BROKER-001)."""
    code, _, err = roost(
        "up", "--listen", "0.0.0.0", "--broker", "embedded", "--port", free_port(),
        "--workloads", WORKLOADS,
    )  # fmt: skip
    assert (code, "neither TLS nor an ACL" in err) == (2, True)


@pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is not installed")
def test_taken_port_is_named_before_anything_starts(roost: Roost) -> None:
    """Devices, operators and joining need one each."""
    first = free_port(others=2)
    port = first + 2
    with socket.create_server(("127.0.0.1", port)):
        code, _, err = roost(
            "up", "--listen", f"0.0.0.0:{first}", "--port", free_port(),
            "--workloads", WORKLOADS,
        )  # fmt: skip
    assert (code, f"port {port} is in use by" in err) == (3, True)


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_unit_is_one(tmp_path: Path) -> None:
    """As systemd itself reads it, also where names of folders have blanks."""
    board = DeviceFolder(tmp_path / "my board")
    board.root.mkdir()
    board.settings.write_text("")
    python = board.root / "python"
    python.symlink_to(sys.executable)
    board.unit.write_text(render_systemd_unit(board, str(python), "root"))
    argv = ["systemd-analyze", "verify", board.unit]
    told = subprocess.run(argv, capture_output=True, text=True, check=False)
    mine = [line for line in told.stderr.splitlines() if board.unit.name in line]
    assert (told.returncode, mine) == (0, [])
    assert "OOMPolicy=continue" in board.unit.read_text()  # a guest's end is not the proplet's


@pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is not installed")
@pytest.mark.system
@pytest.mark.slow
def test_a_board_joins_learns_and_is_revoked(tmp_path: Path) -> None:
    """From the invitation to a model that it helped to make, and out (JOIN-003, JOIN-006)."""
    at = ["--state", tmp_path / "state"]
    port = free_port(others=2)
    for data in (tmp_path / "state/proplets/proplet-1/data/train", tmp_path / "board/data/train"):
        data.mkdir(parents=True)
        np.save(data / "x.npy", np.array([[0.0, 1.0], [1.0, 0.0]], np.float32))
        np.save(data / "y.npy", np.array([0, 1], np.int64))
    listen = ["--listen", f"127.0.0.1:{port}"]
    with up(*at, "--proplets", 1, "--port", free_port(), *listen, "--workloads", WORKLOADS):
        line = answer("proplet", "invite", "--name", "attic", *at)["line"]
        joined = answer("proplet", "join", line, "--dir", tmp_path / "board")
        assert joined["proplet"] == "attic"
        with proplet(tmp_path / "board" / "proplet.env") as board:
            answer("model", "init", "--arch", "mlp", "--layers", "2,2", *at)
            await_online("attic", *at)
            told = answer("round", "start", "--participants", "proplet-1,attic", "-k", 2, *at)
            assert told["outcome"] == "completed", told
            assert answer("proplet", "revoke", "attic", *at)["outcome"] == "disconnected"
            assert board.wait(DEADLINE_S) == 1
        listed = command("proplet", "list", "--json", *at)
        out, _ = listed.communicate(timeout=DEADLINE_S)
        assert [json.loads(row)["proplet"] for row in out.splitlines()] == ["proplet-1"]
