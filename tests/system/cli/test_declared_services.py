"""The guide's declared service, on a running site."""

import re
from pathlib import Path

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.site.state_dir import StateDir

from tests.support.cli import Roost, up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system
GUIDE = Path(__file__).parents[3] / "docs/guides/tasks/services.md"
REFUSES = "proplet-2 still refuses the service: data_refused: "
SCRIPT = 'case "$(cat "$ROOST_TASK")" in *broken*) exit 3;; esac; exec sleep 600'


def test_devices_follow_the_file_and_a_reload_reports_each_result(
    roost: Roost, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-300, BIND-033."""
    table = re.findall(r"```toml\n(\[\[service.*?)```", GUIDE.read_text(), re.DOTALL)[0]
    site = tmp_path_factory.mktemp("site")
    state, folder = StateDir.at(site / "state"), site / "bindings"
    at = ("--state", state.root)
    folder.mkdir()
    monkeypatch.setenv("ROOST_LABELS", "room=attic")

    def reload(text: str, code: int, expected: str) -> None:
        (folder / "display.toml").write_text(text)
        result = roost("workload", "reload", *at)
        assert (result.code, f"service display: {expected}" in result.err) == (code, True), result

    with up(state, "--proplets", 2, "--port", free_port(), "--workloads", folder):
        reload(table, 0, "started; running on 0 of 0 devices; waiting for a matching device")
        assert roost("program", "allow", "display", *at, "--", "/bin/sh", "-c", SCRIPT).code == 0
        instance = state.read_instance()
        assert instance is not None
        with BrokerConnection.connect(instance.broker) as connection:
            connection.subscribe("tasks/display/state")
            connection.await_message(
                lambda m: b'"running":2' in m.payload, DEADLINE_S, "not deployed"
            )
        member = roost("service", "restart", "display:proplet-1", *at)
        assert (member.code, "`roost service restart display`" in member.err) == (1, True), member
        assert "withholds" in roost("task", "logs", "display", *at).err
        assert "running on 2 of 2 devices" in roost("task", "show", "display", *at).out
        for _ in range(2):
            reload(table.replace("small", "broken"), 1, "the update failed")
        reload(table.replace('"all"', '["proplet-2"]'), 0, "updated: 1 of 1")
        local = table.replace('name = "display"', 'name = "local"')
        local += 'stream = { topics = ["$local/in"], to = "$local/out" }\n'
        (folder / "local.toml").write_text(local)
        roost("workload", "reload", *at)
        with BrokerConnection.connect(instance.broker) as connection:
            connection.subscribe("tasks/local/state")
            connection.await_message(
                lambda m: b'"unhealthy":2' in m.payload, DEADLINE_S, "not refused"
            )
        (folder / "local.toml").write_text(local.replace("small", "big"))
        refused = roost("workload", "reload", *at)
        assert (refused.code, REFUSES in refused.err) == (1, True), refused
        (folder / "local.toml").unlink()
        reload(table.replace('name = "display"', 'name = "other"'), 0, "stopped")
        single = table.replace('proplets = "all"', 'proplet = "proplet-1"')
        reload(single, 0, "started; running on 1 of 1")
        reload(single.replace("proplet-1", "proplet-2"), 1, "refused; display.toml:1")
        assert "not applied: display.toml:1" in roost("doctor", *at).out
