"""A rolling update on a running site, while one device's local broker is down."""

import json
from urllib.parse import urlsplit

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.tcp_gate import TcpGate
from tests.support.waiting import DEADLINE_S

from .test_late_rollback import TABLE

pytestmark = [pytest.mark.system, pytest.mark.thorough]


def test_an_update_skips_the_device_until_its_broker_returns(roost, make_broker, tmp_path_factory):
    """TASK-209, STREAM-028."""
    site = tmp_path_factory.mktemp("site")
    state, folder, url = StateDir.at(site / "state"), site / "bindings", make_broker().url
    folder.mkdir()
    gate = TcpGate(urlsplit(url).port)

    def run(*args):
        result = roost(*args[:2], "--state", state.root, *args[2:])
        assert result.code == 0, result.out + result.err

    def deploy(version):
        (folder / "count.toml").write_text(TABLE.replace("first", version))
        run("workload", "reload")

    def await_text(topic, text):
        with BrokerConnection.connect(state.read_instance().broker) as central:
            central.subscribe(topic)
            found = central.await_message(lambda m: text in m.payload, DEADLINE_S, f"no {text}")
        return json.loads(found.payload)

    try:
        with up(state, "--proplets", 2, "--port", free_port(), "--workloads", folder):
            run("program", "allow", "count", "--", "/bin/cat")
            for name, broker in (
                ("proplet-1", f"mqtt://127.0.0.1:{gate.port}"),
                ("proplet-2", url),
            ):
                run(
                    "data", "local-broker", broker, "--read", "in", "--publish", "out", "--on", name
                )
            deploy("first")
            await_text("tasks/count/state", b'"running":2')
            gate.close()
            await_text("tasks/problems", b"local_broker_down")
            assert "local broker proplet-1" in roost("status", "--state", state.root).out
            deploy("second")
            update = await_text("tasks/count/state", b'"completed"')["update"]
            assert update["updated"] == 1
            assert update["message"].startswith("proplet-1 cannot reach its local broker")
            gate.open()
            await_text("tasks/count/state", b'"updated":2')
            await_text("tasks/problems", b'"problems":[]')
    finally:
        gate.stop()
