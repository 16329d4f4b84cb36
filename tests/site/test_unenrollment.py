"""A device leaves permanently with `roost device leave` (JOIN-010)."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from roost.cli import app
from roost.client.errors import RoostError
from roost.site.accounts.users import Role, User, hash_password, new_password
from roost.site.broker_folder import BrokerFolder
from roost.site.device_enrollment import DeviceFolder, unenroll

from tests.support.secured_broker import Serve


@pytest.fixture
def board(tmp_path: Path, folder: BrokerFolder, serve: Serve) -> DeviceFolder:
    """A board that has joined, with data."""
    serve(folder)
    site, password = folder.site(), new_password()
    with folder.edit_users() as store:
        store(folder.users().with_user(User("attic", Role.DEVICE, hash_password(password))))
    place = DeviceFolder(tmp_path / "board")
    (place.root / "data").mkdir(parents=True)
    (place.root / "data/private").write_text("x")
    place.ca_file.write_bytes(folder.paths.ca_file.read_bytes())
    place.write_settings({
        "ROOST_BROKER": f"mqtts://127.0.0.1:{site.port}", "ROOST_PROPLET_ID": "attic",
        "ROOST_PASSWORD": password, "ROOST_JOIN_PORT": str(site.join_port),
    })  # fmt: skip
    return place


def settings(board: DeviceFolder) -> dict[str, str]:
    """The board's settings."""
    lines = (line.partition("=") for line in board.settings.read_text().splitlines())
    return {name: shlex.split(value)[0] for name, _, value in lines}


def test_leave_removes_the_broker_user_and_the_device_folder(
    board: DeviceFolder, folder: BrokerFolder, capsys: pytest.CaptureFixture[str]
) -> None:
    assert app.main(["device", "leave", "--yes", "--dir", str(board.root)]) == 0
    said = capsys.readouterr()
    assert "attic has left" in said.out
    assert "pip uninstall roost" in said.err
    assert not board.root.exists()
    assert folder.users().names_with_role(Role.DEVICE) == []


def test_unenroll_requires_a_device_name_and_its_password(
    board: DeviceFolder, folder: BrokerFolder
) -> None:
    stranger = {**settings(board), "ROOST_PASSWORD": "guessed"}
    with pytest.raises(RoostError, match="wrong password"):
        unenroll(stranger, board.ca_file.read_bytes())
    with pytest.raises(RoostError, match="unknown proplet operator"):
        unenroll({**stranger, "ROOST_PROPLET_ID": "operator"}, board.ca_file.read_bytes())
    assert folder.users().names_with_role(Role.DEVICE) == ["attic"]


def test_leave_succeeds_with_a_revoke_hint_if_the_site_is_unreachable(
    board: DeviceFolder, capsys: pytest.CaptureFixture[str]
) -> None:
    board.write_settings({**settings(board), "ROOST_JOIN_PORT": "1"})
    assert app.main(["device", "leave", "--yes", "--dir", str(board.root)]) == 0
    assert "run `roost device remove attic` there" in capsys.readouterr().err
    assert not board.root.exists()
    assert app.main(["device", "leave", "--yes", "--dir", str(board.root)]) == 2


@pytest.mark.parametrize("is_log_unreadable", [False, True])
def test_leave_saves_the_history_of_decisions(board, monkeypatch, is_log_unreadable) -> None:
    at = ["--dir", str(board.root)]
    if is_log_unreadable:
        reader = "roost.site.device.owner_record._read_sent"
        monkeypatch.setattr(reader, lambda *_: board.root.read_text())
    assert app.main(["stats", "allow", "--dataset", "cohort", "--note", "vote 17", *at]) == 0
    assert app.main(["device", "leave", "--yes", *at]) == 0
    (record,) = board.root.parent.glob("*-history-*.csv")
    assert "vote 17" in record.read_text("utf-8")


def test_leave_succeeds_if_the_history_is_unreadable(board: DeviceFolder, capsys) -> None:
    (board.root / "data/.decisions.jsonl").mkdir(parents=True)
    assert app.main(["device", "leave", "--yes", "--dir", str(board.root)]) == 0
    assert "history of your decisions is not saved" in capsys.readouterr().err


def test_leave_saves_the_history_once_the_disk_has_room(board: DeviceFolder, monkeypatch) -> None:
    """The home folder is no alternative here, because it is deleted."""

    def write(file, content, **_options) -> None:
        if board.root.exists() and file.parent != board.root:
            raise OSError(28, "No space left on device")
        file.write_bytes(content)

    at = ["--dir", str(board.root)]
    assert app.main(["stats", "allow", "--dataset", "cohort", *at]) == 0
    monkeypatch.setenv("HOME", str(board.root))
    monkeypatch.setattr("roost.cli.commands.devices.proplet_leave.write_atomic", write)
    assert app.main(["device", "leave", "--yes", *at]) == 0
    assert len([*board.root.parent.glob("*-history-*.csv")]) == 1
