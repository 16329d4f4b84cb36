"""A stream service's faults and its late rollback, on a running site."""

import json

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.thorough]
TABLE = """\
[[service]]
name = "count"
[service.task]
image = "program:count"
proplets = "all"
env = { V = "first" }
update = { monitor_s = 0 }
stream = { topics = ["$local/in"], to = "$local/out" }
"""
SCRIPT = """echo ready $(grep -o poison "$ROOST_TASK"); while read -r line; do
case "$line $(cat "$ROOST_TASK")" in *poison*) exit 3;; esac; echo "$line"; done"""


def test_a_refusal_is_shown_until_repaired_and_a_late_crash_rolls_back(
    roost, make_broker, tmp_path_factory
):
    """TASK-193, TASK-207, TASK-208."""
    site = tmp_path_factory.mktemp("site")
    state, folder, url = StateDir.at(site / "state"), site / "bindings", make_broker().url
    folder.mkdir()

    def run(*args):
        return roost(*args[:2], "--state", state.root, *args[2:])

    def deploy(version):
        (folder / "count.toml").write_text(TABLE.replace("first", version))
        return run("workload", "reload")

    def await_state(task_id, text):
        with BrokerConnection.connect(state.read_instance().broker) as central:
            central.subscribe(f"tasks/{task_id}/state")
            found = central.await_message(lambda m: text in m.payload, DEADLINE_S, f"no {text}")
        return json.loads(found.payload)

    def send(line, until):
        local.publish("in", line)
        return await_state("count:proplet-1", until)

    with (
        up(state, "--proplets", 1, "--port", free_port(), "--workloads", folder),
        BrokerConnection.connect(url) as local,
    ):
        assert run("program", "allow", "count", "--", "/bin/sh", "-c", SCRIPT).code == 0
        deploy("first")
        await_state("count", b'"fault":"failing"')
        for command in (("task", "show", "count"), ("task", "list")):
            assert "failing" in (shown := run(*command).out)
            assert "data_refused" in shown
        assert "1 failing" in roost("status", "--state", state.root).out

        topics = ("--read", "in", "--publish", "out", "--on", "proplet-1")
        assert run("data", "local-broker", url, *topics).code == 0
        await_state("count", b'"running":1')
        assert "refuse" not in run("task", "show", "count").out

        local.subscribe("out")
        assert deploy("poison").code == 0
        local.await_message(lambda m: m.payload == b"ready poison", DEADLINE_S, "no banner")
        for crashes in (1, 2):
            send(b"1", b'"restarting":false,"early_crashes":%d' % crashes)
        local.publish("in", b"1")
        update = await_state("count", b'"rolled_back"')["update"]
        assert "crashed 3 times before it handled a message" in update["message"]
        await_state("count:proplet-1", b'"service":{"restarts":0')
        send(b"2", b'"has_handled":true')
