"""The permissions that 0.4.0 generated, with which devices read each other's states."""

import os
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.doctor.broker import check_permissions
from roost.site.broker_folder import BrokerFolder
from roost.site.state_dir import StateDir

from tests.support.releases import export_release

pytestmark = pytest.mark.system

SET_UP_SITES = """
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from roost.site import team_admin
from roost.site.broker_folder import BrokerFolder
from roost.site.cluster.declaration import declare_cluster
from roost.site.settings import ClusterSettings, SiteSettings
from roost.site.team import Team
from roost.site.users import Role

workloads, now = str(Path("workloads").absolute()), datetime.now(UTC)
site = SiteSettings(
    listen="127.0.0.1", hosts=("127.0.0.1",), name="s", workloads=workloads, prefix="", run_as=None,
    port=8883, people_port=8884, join_port=8885, loopback_port=1883,
)
folders = {name: BrokerFolder(Path(name, "broker")) for name in %r}
for name in ("listed", "team"):
    folders[name].setup(site, now)
folders["patterns"].setup(replace(site, phones=()), now)
cluster = ClusterSettings("rmqtt", ("127.0.0.2",))
declare_cluster(folders["cluster"], replace(site, cluster=cluster, loopback_port=None), now)
folders["team"] = team_admin.add_team(folders["team"], Team.new("red", workloads))
for folder in folders.values():
    folder.add_user("p1", Role.DEVICE, "secret")
"""
LAYOUTS = ("listed", "patterns", "team", "cluster")


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("sites")
    env = os.environ | {"PYTHONPATH": export_release(root, release="30ccddfa")}
    subprocess.run([sys.executable, "-c", SET_UP_SITES % (LAYOUTS,)], cwd=root, env=env, check=True)
    return root


@pytest.mark.parametrize("layout", LAYOUTS)
def test_doctor_reports_them_until_the_site_is_set_up_again(sites: Path, layout: str) -> None:
    """`roost up` sets the site up at every start (BROKER-160)."""
    call = SimpleNamespace(state=StateDir.at(sites / layout))
    (finding,) = check_permissions(call)
    assert "lets devices read each other's output" in finding.found
    assert f"roost broker {'cluster' if layout == 'cluster' else 'setup'}" in finding.found
    folder = BrokerFolder(call.state.broker)
    folder.setup(folder.site(), datetime.now(UTC))
    assert [*check_permissions(call)] == []
