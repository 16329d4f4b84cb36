"""The permissions that earlier releases generated. With 0.4.0's, devices read all states."""

import os
import re
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.doctor.broker import check_permissions
from roost.doctor.finding import PROBLEM, WARNING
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


def set_up_sites(root: Path, release: str, script: str) -> Path:
    env = os.environ | {"PYTHONPATH": export_release(root, release=release)}
    subprocess.run([sys.executable, "-c", script % (LAYOUTS,)], cwd=root, env=env, check=True)
    return root


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return set_up_sites(tmp_path_factory.mktemp("sites"), "30ccddfa", SET_UP_SITES)


@pytest.fixture(scope="module", params=["f58996fd", "cc641a43c"])
def recent_sites(request, tmp_path_factory: pytest.TempPathFactory) -> Path:
    script = re.sub(r"site\.(team|users) import", r"site.accounts.\1 import", SET_UP_SITES)
    return set_up_sites(tmp_path_factory.mktemp("sites"), request.param, script)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_missing_rules_of_new_topics_are_only_a_warning(recent_sites: Path, layout: str) -> None:
    """A site of 0.5.0 or 0.6.0 is healthy after the upgrade, unless its rules were edited."""
    call = SimpleNamespace(state=StateDir.at(recent_sites / layout))
    (finding,) = check_permissions(call)
    assert (finding.level, "this release added" in finding.found) == (WARNING, True)
    paths = BrokerFolder(call.state.broker).paths
    file = paths.accounts if layout == "cluster" else paths.acl
    file.write_text(file.read_text().replace("fl/rounds/start", "services/manager/heartbeat"))
    assert [finding.level for finding in check_permissions(call)] == [PROBLEM]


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
