"""Proplets that `roost up` starts have no access to the site's storage."""

import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.cli.simulation import demo
from roost.client.errors import UsageError
from roost.manager.binding_layers import BindingLayers
from roost.site.broker import BrokerLaunchPlan
from roost.site.state_dir import StateDir
from roost.supervisor.local_roost import build_process_specs
from roost.supervisor.processes.child_process import ChildProcess

from tests.support.waiting import DEADLINE_S

SECRETS = ("ROOST_STORE_URL", "ROOST_BLOB_URL", "PGPASSWORD", "AWS_SECRET_ACCESS_KEY")


@pytest.mark.parametrize(("name", "expected"), [("proplet-1", ()), ("manager", SECRETS)])
def test_only_services_inherit_the_storage_settings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, expected: tuple[str, ...]
) -> None:
    """BROKER-109."""
    for variable in SECRETS:
        monkeypatch.setenv(variable, "secret")
    plan = BrokerLaunchPlan("external", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    specs = build_process_specs(StateDir.at(tmp_path), plan, ["proplet-1"], BindingLayers(tmp_path))
    spec = next(spec for spec in specs if spec.name == name)
    child = ChildProcess(
        replace(spec, argv=(sys.executable, "-c", "import os; print(*os.environ)"))
    )
    child.start()
    assert child.process is not None
    with child.stdout as output:
        child.process.wait(DEADLINE_S)
        inherited = output.read().decode().split()
    assert tuple(variable for variable in SECRETS if variable in inherited) == expected


def test_a_team_has_its_own_schemas(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a team's services would stand by for the site's."""
    monkeypatch.setenv("ROOST_STORE_URL", "postgresql://roost@127.0.0.1/roost")
    (tmp_path / "broker" / "teams").mkdir(parents=True)
    plan = BrokerLaunchPlan("external", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    manager, *_ = build_process_specs(
        StateDir(tmp_path).team("red"), plan, [], BindingLayers(tmp_path)
    )
    assert manager.env["ROOST_STORE_URL"].endswith("?schema=roost_team_red")


def test_the_demo_never_uses_a_sites_storage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """STORE-023."""
    for variable in SECRETS:
        monkeypatch.setenv(variable, "secret")
    start, state = Mock(side_effect=InterruptedError), StateDir(tmp_path)
    monkeypatch.setattr(demo, "running_roost", start)
    monkeypatch.setattr(demo, "_prepare_data", Mock())

    def run() -> None:
        demo.run_demo(Mock(), state, rounds=1, port=1, broker="auto", stays=False)

    with pytest.raises(InterruptedError):
        run()
    assert {"PATH", *SECRETS[:2]} & start.call_args.kwargs["env"].keys() == {"PATH"}
    state.service("manager").mkdir()
    (state.service("manager") / "store.json").touch()
    with pytest.raises(UsageError, match="state is in PostgreSQL"):
        run()
