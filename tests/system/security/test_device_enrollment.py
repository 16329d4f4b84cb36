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
from roost.client.errors import NoBroker
from roost.client.ids import SITE_PROGRAM
from roost.proplet.file_names import PROGRAMS_FILE_NAME
from roost.site.accounts.users import Role
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.broker_folder import BrokerFolder
from roost.site.device.allowed_programs import read_programs
from roost.site.device_enrollment import DeviceFolder, fetch_ca_certificate, render_systemd_unit
from roost.site.invitations import InvitationUrl
from roost.site.state_dir import StateDir
from roost.supervisor.upstream_link import UpstreamLink

from tests.support.enrolled_devices import await_online, command, json_result, proplet, up
from tests.support.ports import free_port, wait_open
from tests.support.secured_broker import NOW, WORKLOADS, Serve, invitation_url, make_site
from tests.support.waiting import DEADLINE_S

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


def test_invite_prints_an_invitation_url_and_a_qr_code(folder: BrokerFolder, roost: Roost) -> None:
    """JOIN-001."""
    code, out, err = roost("device", "invite", "attic", "--device-label", "room=attic", "--qr")
    assert code == 0
    assert "No join server is running yet" in err
    assert "attic" in out
    assert "device join 'roost-join://127.0.0.1:" in out
    line = out.partition("join '")[2].partition("'")[0]
    wanted = [bytes(row) for row in segno.make(line, error="l", micro=False).matrix_iter(border=4)]
    assert dots(out)[: len(wanted)] == wanted
    assert "█" not in roost("device", "invite", "--no-qr")[1]
    assert "█" not in roost("device", "invite")[1]
    told = json.loads(roost("device", "invite", "--json")[1])
    assert told["line"].startswith("roost-join://")
    assert told["minutes"] == 60


def test_broker_show_lists_pending_invitations(folder: BrokerFolder, roost: Roost) -> None:
    roost("device", "invite", "attic", "--no-qr")
    assert json.loads(roost("broker", "show", "--json")[1])["invited"] == ["attic"]
    assert "invited: attic, until" in roost("broker", "show")[1]
    code, out, _ = roost("device", "remove", "--kind", "proplet", "attic")
    assert (code, "had not enrolled yet" in out) == (0, True)
    assert json.loads(roost("broker", "show", "--json")[1])["invited"] == []
    roost("device", "invite", "attic", "--no-qr")
    folder.add_user("attic", Role.DEVICE, "joined")
    assert json.loads(roost("broker", "show", "--json")[1])["invited"] == []


@pytest.mark.system
def test_standalone_join_server_serves_the_ca_certificate(
    folder: BrokerFolder, roost: Roost
) -> None:
    told = json.loads(roost("device", "invite", "--json")[1])
    with command("broker", "join-server", "--folder", folder.paths.root) as process:
        try:
            assert wait_open("127.0.0.1", folder.site().join_port, DEADLINE_S)
            assert fetch_ca_certificate(InvitationUrl.parse(told["line"]))
        finally:
            process.terminate()
            process.communicate(timeout=DEADLINE_S)


def test_invite_without_a_configured_broker_suggests_setup(roost: Roost) -> None:
    code, _, err = roost("device", "invite")
    assert (code, "roost broker setup" in err) == (2, True)


@pytest.mark.parametrize("kernel", ["armv7l", "aarch64"])
def test_join_rejects_32_bit_python(
    roost: Roost, monkeypatch: pytest.MonkeyPatch, kernel: str
) -> None:
    """Wasmtime needs a 64-bit Python, regardless of the kernel's architecture."""
    monkeypatch.setattr("platform.machine", lambda: kernel)
    monkeypatch.setattr("sys.maxsize", 2**31 - 1)
    code, _, err = roost("device", "join", "roost-join://h:1/x")
    assert (code, "64-bit" in err) == (2, True)


def test_invitation_can_be_read_from_stdin(roost: Roost, monkeypatch: pytest.MonkeyPatch) -> None:
    """This hides the invitation from other users of the device."""
    monkeypatch.setattr("sys.stdin", io.StringIO("roost-join://h:1/short\n"))
    code, _, err = roost("device", "join", "-")
    assert (code, "invitation is incomplete" in err) == (2, True)


def test_join_does_not_overwrite_an_enrolled_proplet(roost: Roost, tmp_path: Path) -> None:
    (tmp_path / "board").mkdir()
    (tmp_path / "board" / "proplet.env").write_text("")
    line = f"roost-join://127.0.0.1:1/{'a' * 22}.{'A' * 43}"
    code, _, err = roost("device", "join", line, "--dir", "board")
    assert (code, "already belongs to a proplet" in err) == (2, True)


def test_join_resumes_with_a_used_invitation_once_the_broker_is_reachable(
    folder: BrokerFolder, roost: Roost, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A firewall may have allowed the enrollment port but not the broker port."""
    said = iter([NoBroker("the broker is away"), None])

    def log_in(_: object) -> None:
        if (problem := next(said)) is not None:
            raise problem

    monkeypatch.setattr("roost.site.device_enrollment.log_in", log_in)
    serve(folder)
    join = ("device", "join", str(invitation_url(folder, "attic")), "--dir", "board")
    assert roost(*join)[0] == 3
    code, out, err = roost(*join)
    assert (code, err) == (0, "")
    assert "This device is now the proplet attic" in out
    assert roost(*join)[0] == 2


def test_printed_run_command_works_with_spaces_in_the_path(
    folder: BrokerFolder, roost: Roost, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("roost.site.device_enrollment.log_in", lambda _: None)
    serve(folder)
    line = str(invitation_url(folder, "attic"))
    _, out, _ = roost("device", "join", line, "--dir", "my board")
    step = next(text for text in out.splitlines() if "until Ctrl-C:" in text)
    shown = step.partition("Ctrl-C:")[2].replace(
        "-m roost.updater", "-c 'import os;print(*os.environ)'"
    )
    ran = subprocess.run(["sh", "-c", shown], capture_output=True, text=True, check=False, env={})
    assert (ran.returncode, ran.stderr) == (0, "")
    assert {"ROOST_DATA_DIR", "ROOST_CA_FILE"} <= set(ran.stdout.split())


def test_trust_given_at_enrollment_ends_with_another_site(
    roost: Roost, folder: BrokerFolder, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """OWNER-061."""
    monkeypatch.setattr("roost.site.device_enrollment.log_in", lambda _: None)
    serve(folder)
    line = str(invitation_url(folder, "attic"))
    _, out, _ = roost("device", "join", line, "--trust-site", "--dir", "board")
    assert "You trust the site" in out
    Path("board/proplet.env").unlink()
    Path("board/ca.pem").write_text("")  # The device no longer knows the inviting site's CA.
    _, out, _ = roost("device", "join", str(invitation_url(folder, "shed")), "--dir", "board")
    assert "Everything else waits for your approval" in out


def test_site_enrolls_upstream_with_only_the_site_program(
    folder: BrokerFolder, tmp_path: Path, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("roost.site.device_enrollment.log_in", lambda _: None)
    serve(folder)
    upstream = UpstreamLink(StateDir(tmp_path / "north"))
    upstream.configure(str(invitation_url(folder, "north")), None)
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
def test_busy_port_is_reported_before_startup(roost: Roost) -> None:
    """Devices, operators and enrollment each need a port."""
    first = free_port(others=2)
    port = first + 2
    with socket.create_server(("127.0.0.1", port)):
        code, _, err = roost(
            "up", "--listen", f"0.0.0.0:{first}", "--port", free_port(),
            "--workloads", WORKLOADS,
        )  # fmt: skip
    assert (code, f"port {port} is in use by" in err) == (3, True)


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_unit_is_valid_with_spaces_in_paths(tmp_path: Path) -> None:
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
def test_device_enrolls_trains_and_is_revoked(tmp_path: Path) -> None:
    """JOIN-003, JOIN-006."""
    at = ["--state", tmp_path / "state"]
    port = free_port(others=2)
    for data in (tmp_path / "state/proplets/proplet-1/data/train", tmp_path / "board/data/train"):
        data.mkdir(parents=True)
        np.save(data / "x.npy", np.array([[0.0, 1.0], [1.0, 0.0]], np.float32))
        np.save(data / "y.npy", np.array([0, 1], np.int64))
    listen = ["--listen", f"127.0.0.1:{port}"]
    with up(*at, "--proplets", 1, "--port", free_port(), *listen, "--workloads", WORKLOADS):
        line = json_result("device", "invite", "attic", *at)["line"]
        joined = json_result("device", "join", line, "--dir", tmp_path / "board")
        assert joined["proplet"] == "attic"
        with proplet(tmp_path / "board" / "proplet.env") as board:
            json_result("model", "init", "--arch", "mlp", "--layers", "2,2", *at)
            await_online("attic", *at)
            told = json_result("round", "start", "--on", "proplet-1,attic", "-k", 2, *at)
            assert told["outcome"] == "completed", told
            assert (
                json_result("device", "remove", "--kind", "proplet", "attic", *at)["outcome"]
                == "disconnected"
            )
            assert board.wait(DEADLINE_S) == 1
        listed = command("device", "list", "--json", *at)
        out, _ = listed.communicate(timeout=DEADLINE_S)
        assert [json.loads(row)["proplet"] for row in out.splitlines()] == ["proplet-1"]
