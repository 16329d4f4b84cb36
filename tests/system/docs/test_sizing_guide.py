"""The sizing guide's commands run as printed."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from roost.site.accounts.users import BrokerUsers, Role, User, hash_password
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.broker_folder import BrokerFolder
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.slow]

GUIDE = Page("../guides/operations/sizing.md")


def test_a_prepared_site_has_no_rules_per_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-120, BROKER-121."""
    if find_mosquitto() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    state = StateDir.at(tmp_path / ".roost")
    ports = ("--port", free_port(), "--listen", f"127.0.0.1:{free_port(others=2)}")
    with up(state, "--proplets", 0, "--dashboard-port", "off", *ports):
        folder = BrokerFolder(state.root / "broker")
        hashed = hash_password("secret")
        devices = {f"d{n}": User(f"d{n}", Role.DEVICE, hashed) for n in range(201)}
        with folder.edit_users() as store:
            store(BrokerUsers({**folder.users().by_name, **devices}))
        assert "/d137/" in folder.paths.acl.read_text()
        command = ["bash", "-euc", GUIDE.commands["prepare"]]
        output = subprocess.check_output(
            command, stderr=subprocess.STDOUT, text=True, timeout=DEADLINE_S
        )
        GUIDE.check("prepare", output)
        assert not re.search(r"\bd137\b", folder.paths.acl.read_text())
