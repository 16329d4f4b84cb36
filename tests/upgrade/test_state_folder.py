"""The settings, users, policies and markers in a recorded state folder keep their meaning.

``python -m tests.upgrade.test_state_folder N`` records a folder. Commit 74215343 wrote number 1.
"""

import shutil
import sys
import tempfile
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest
from roost.chassis.storage.store import Store
from roost.cli.app import main
from roost.cli.device.policy_descriptions import is_statistics_grant
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.proplet.adapters.update_program_check import ProgramRegressionCheck
from roost.proplet.core.data_grants import PrivacyBudgetLimit
from roost.site.accounts.team import Team
from roost.site.accounts.users import BrokerUsers, Role, User, hash_password, password_matches_hash
from roost.site.broker_folder import BrokerFolder
from roost.site.device.mount_rules import read_rules
from roost.site.settings import SiteSettings
from roost.site.state_dir import StateDir
from roost.site.team_admin import add_team, may_have_retained_messages, remove_team

from tests.proplet.programs import allow, entry, runtime

FOLDER = Path(__file__).with_name("state_folder")
SITE = SiteSettings(
    listen="127.0.0.1", port=8883, people_port=8884, join_port=8885, loopback_port=1884,
    hosts=("roost.example", "192.0.2.7"), prefix="lab/", workloads="/srv/roost/workloads",
    run_as="mosquitto", given_certificate=True, name="lab", chosen_hosts=True,
    builtin_workloads="/srv/roost/.roost/workloads",
)  # fmt: skip
INSTANCE = LocalInstance(
    pid=4242, broker="mqtt://127.0.0.1:1884", kind="mosquitto", port=1884, proplets=2,
    phone_ports={"port": 8443}, dashboard="http://127.0.0.1:8080", workloads=[SITE.workloads],
)  # fmt: skip
ROLES = ("service", "device", "operator", "viewer", "bridge", "sensor", "analyst", "administrator")
PARTNER = f"clinic-b:{'0123456789abcdef' * 2}"


def program_check(state: StateDir, scratch: Path, *, missing: set[str]) -> ProgramRegressionCheck:
    """Allow two programs, of which those in `missing` cannot start because their folder is gone."""
    working = entry(scratch, ["/bin/true"])
    broken = working.model_copy(update={"folder": "/no/such/folder"})
    allow(scratch, **{name: broken if name in missing else working for name in ("alarm", "camera")})
    return ProgramRegressionCheck(runtime(scratch), state.root / "updates/programs.json")


def record(state: StateDir, scratch: Path) -> None:
    """Write each file with the code that writes it in the product."""
    (state.root / "updates").mkdir(parents=True)
    state.write_instance(INSTANCE)
    program_check(state, scratch, missing={"alarm"}).record_baseline("roost-update:1")

    # Without a loopback listener, a removal cannot clear the team's messages and leaves its marker.
    site, workloads = BrokerFolder(scratch / "broker"), str(FOLDER.parents[2] / "workloads")
    local = replace(SITE, loopback_port=None, run_as=None, given_certificate=False)
    site.setup(replace(local, workloads=workloads, builtin_workloads=""), datetime.now(UTC))
    add_team(site, Team("red", "0123456789ab", workloads))
    remove_team(site, "red")
    paths = BrokerFolder(state.broker).paths
    shutil.copytree(site.paths.teams, paths.teams)

    paths.site.write_text(SITE.dump())
    users = BrokerUsers()
    for role in ROLES:
        labels = {"room": "attic"} if role == "device" else {}
        users = users.with_user(User(f"{role}-1", Role(role), hash_password("example"), labels))
    users = users.with_approved_key("device-1", "ab" * 32).with_pending_key("device-1", "cd" * 32)
    paths.users.write_text(users.dump())

    terms = (
        "--dataset patients --analyses describe --columns age,sex --min-subset 20 --min-cell 7 "
        f"--partner {PARTNER} --sum-of 4 --epsilon 2 --delta 1e-6"
    )
    rules = ["--file", str(state.root / "mounts.toml"), "--state", str(scratch)]
    assert main(["stats", "allow", *terms.split(), *rules]) == 0

    source = StateDir.at(scratch / "backed-up")
    source.service("manager").mkdir(parents=True)
    Store(source.service("manager") / "state.sqlite", {}, ()).close()
    source.write_instance(INSTANCE)
    assert main(["backup", str(state.root / "backup.tar"), "--state", str(source.root)]) == 0


@pytest.fixture(params=sorted(FOLDER.glob("*")), ids=lambda folder: folder.name)
def state(request, tmp_path) -> StateDir:
    return StateDir.at(shutil.copytree(request.param, tmp_path / "recorded"))


def test_recorded_site_settings_keep_every_value(state):
    assert BrokerFolder(state.broker).site() == SITE


def test_recorded_instance_keeps_every_value(state):
    assert state.read_instance() == INSTANCE


def test_recorded_users_keep_their_roles_passwords_and_keys(state):
    users = BrokerFolder(state.broker).users().by_name
    assert {name: user.role for name, user in users.items()} == {
        f"{role}-1": role for role in ROLES
    }
    assert all(password_matches_hash("example", user.password_hash) for user in users.values())
    device = users["device-1"]
    assert (device.labels, device.key, device.asked) == ({"room": "attic"}, "ab" * 32, "cd" * 32)


def test_recorded_marker_identifies_a_removed_team_with_uncleared_messages(state):
    site = BrokerFolder(state.broker)
    assert site.teams() == []
    assert may_have_retained_messages(site, "red")
    assert not may_have_retained_messages(site, "blue")


def test_recorded_statistics_policy_keeps_every_term(state):
    (grant,) = read_rules(state.root / "mounts.toml")
    assert is_statistics_grant(grant)
    assert (grant.mount, grant.sum_of, grant.partners) == ("patients", 4, (PARTNER,))
    assert grant.budget == PrivacyBudgetLimit(2, 1e-6)
    assert grant.settings == {
        "analyses": ["describe"],
        "columns": ["age", "sex"],
        "min_subset": 20,
        "min_cell": 7,
    }


def test_recorded_backup_is_restored(state, tmp_path):
    restored = StateDir.at(tmp_path / "restored")
    assert main(["restore", str(state.root / "backup.tar"), "--state", str(restored.root)]) == 0
    assert restored.read_instance() == INSTANCE
    assert (restored.service("manager") / "state.sqlite").is_file()


@pytest.mark.system
def test_update_fails_only_for_a_program_in_the_recorded_baseline(state, tmp_path):
    """RELEASE-010."""
    check = program_check(state, tmp_path, missing={"alarm", "camera"})
    assert check.failure("roost-update:1").startswith("cannot start the program camera")
    assert check.failure("roost-update:2") is None


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        record(StateDir.at(FOLDER / sys.argv[1]), Path(temporary))
