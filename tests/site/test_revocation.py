"""Revoking credentials while the disk is full."""

import errno
import itertools
import os
from pathlib import Path

import pytest
from roost.chassis import files
from roost.site import team_admin
from roost.site.accounts.team import Team
from roost.site.accounts.users import Role
from roost.site.broker_folder import BrokerFolder

from tests.support.cli import Roost
from tests.support.secured_broker import NOW, WORKLOADS, make_site


@pytest.mark.parametrize(
    ("command", "login"),
    [
        ("user remove ada", "ada:"),
        ("device remove --kind proplet p1", "p1:"),
        ("team remove red", "red"),
    ],
)
def test_failed_revocation_says_so_and_can_be_repeated(
    tmp_path: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch, command: str, login: str
) -> None:
    """Each attempt runs out of space one write later, until one succeeds."""
    folder = BrokerFolder(tmp_path / "site" / "broker")
    folder.setup(make_site(tmp_path, loopback_port=None), NOW)
    folder.add_user("ada", Role.ANALYST, "secret")
    folder.add_user("p1", Role.DEVICE, "secret")
    team_admin.add_team(folder, Team.new("red", str(WORKLOADS)))
    remaining = [0]

    def write_until_full(_descriptor: int) -> None:
        remaining[0] -= 1
        if remaining[0] < 0:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def has_password() -> bool:
        lines = folder.paths.passwords("everyone").read_text().splitlines()
        return any(line.startswith(login) for line in lines)

    assert has_password()
    monkeypatch.setattr(files, "sync_descriptor", write_until_full)
    for writes in itertools.count():
        remaining[0] = writes
        result = roost(*command.split(), "--state", tmp_path / "site")
        if result.code == 0:
            break
        assert "still valid" in result.err
        assert "No space left on device" in result.err
    assert writes > 1
    assert not has_password()
