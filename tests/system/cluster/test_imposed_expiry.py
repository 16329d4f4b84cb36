"""A cluster that keeps RMQTT's default message expiry."""

import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.cluster_site import declare, nodes_of

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]


def test_up_starts_and_names_the_setting(tmp_path):
    """BROKER-060."""
    folder = declare(tmp_path / "state")
    for file in folder.paths.cluster_settings.glob("node-*/rmqtt.toml"):
        lines = file.read_text().splitlines()
        file.write_text("\n".join(line for line in lines if "message_expiry" not in line))
    with nodes_of(folder), up(StateDir(tmp_path / "state"), "--proplets", 0) as ready:
        (problem,) = ready["broker_problems"]
        assert 'message_expiry_interval = "0s"' in problem
