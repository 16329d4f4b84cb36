"""`roost up` on two state folders and `roost broker serve`, with PostgreSQL and S3 on loopback.

The site's address is 127.0.0.1, where the active broker and the second server listen, so these
tests need no load balancer.
"""

import json
import sys
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import urljoin

import pytest
from roost.client.errors import NoBroker
from roost.client.mqtt.connection import BrokerConnection
from roost.client_wasm import guest_digest
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.broker_folder import BrokerFolder
from roost.site.login_check import broker_settings_from_env, find_login_error

from tests.support.cli import GREETER, Roost, roost, wasm
from tests.support.enrolled_devices import proplet
from tests.support.loopback_site import SERVICES, Machine, machine
from tests.support.ports import free_port
from tests.support.postgresql import Server, postgresql
from tests.support.seaweedfs import Bucket, s3_bucket
from tests.support.waiting import DEADLINE_S, wait_until

__all__ = ["postgresql", "roost", "s3_bucket"]
pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback addresses"),
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: needs mosquitto"),
]


def retained(server: Machine, topic_filter: str) -> str:
    """Return the names of the broker's retained topics, or nothing while it is unreachable."""
    operator = BrokerFolder(server.state / "broker").read_environment("people", "operator")
    with (
        suppress(NoBroker),
        BrokerConnection.connect_as(broker_settings_from_env(operator)) as connection,
    ):
        return " ".join(message.topic for message in connection.collect(topic_filter))
    return ""


def online_proplets(server: Machine) -> list[str]:
    """Return the online proplets from a server's REST API, or none while it is unavailable."""
    url = urljoin(server.wait_for("ready")["dashboard"], "/api/v1/proplets")
    with suppress(OSError), urllib.request.urlopen(url, timeout=DEADLINE_S) as response:
        return [row["proplet"] for row in json.load(response)["items"] if row["status"] == "online"]
    return []


@pytest.mark.thorough
def test_site_survives_the_loss_of_its_first_server_and_broker(
    roost: Roost, tmp_path: Path, postgresql: Server, s3_bucket: Bucket
) -> None:
    """BROKER-104, BROKER-105, BROKER-106, BROKER-107."""
    port, store = free_port(2), {"ROOST_STORE_URL": postgresql.new_store_url()}
    env = {**store, **s3_bucket.environment(), "ROOST_LEASE_S": "600"}
    up = ("up", "--dashboard-port", 0, "--broker", f"mqtts://127.0.0.1:{port}")
    serve = ("broker", "serve", "--listen", "127.0.0.1")
    with ExitStack() as stack:
        broker = stack.enter_context(machine(tmp_path / "broker-1", store, *serve))
        assert "no site yet" in broker.wait_for("waiting")["why"]
        first = stack.enter_context(machine(tmp_path / "first", env, *up, "--listen", "127.0.0.2"))
        first.wait_for("role", active=SERVICES)
        second = stack.enter_context(machine(tmp_path / "next", env, *up, "--listen", "127.0.0.1"))
        second.wait_for("role", standby=SERVICES)
        for server in (first, second):
            with urllib.request.urlopen(server.wait_for("ready")["dashboard"], timeout=DEADLINE_S):
                assert not server.events("ended")

        invitation = roost("device", "invite", "attic", "--json", *first.at).json[0]["line"]
        join = ("device", "join", invitation, "--dir", tmp_path / "attic")
        wait_until(lambda: roost(*join).code == 0)  # The enrollment server may still be starting.
        settings = tmp_path / "attic" / "proplet.env"
        stack.enter_context(proplet(settings))
        app = wasm(tmp_path, GREETER.replace("CODE", "0"))
        image = roost("image", "push", app, "--json", *first.at).json[-1]["image"]
        wait_until(lambda: list((second.state / "images").glob("*.wasm")))
        (tmp_path / "workloads").mkdir()
        (tmp_path / "workloads" / "notes.toml").write_text('[[forward]]\nfrom = "a/b"\nto = "c/d"')
        wait_until(lambda: roost("workload", "reload", *first.at).code == 0)

        first.kill()
        second.wait_for("role", active=SERVICES)
        broker.kill()
        stack.enter_context(machine(tmp_path / "broker-2", store, *serve)).wait_for("serving")
        wait_until(lambda: guest_digest() in retained(second, "blobs/operator/#"))
        wait_until(lambda: "notes.toml" in roost("workload", "list", *second.at).out)
        wait_until(lambda: "attic" in online_proplets(second))
        result = roost("task", "run", image, "--on", "attic", "--timeout", 180, *second.at)
        assert result.code == 0, result

        found = roost("doctor", "--json", *second.at).json
        assert any(finding["found"].startswith("active for manager") for finding in found)

        wait_until(lambda: retained(second, "proplets/attic/presence"))
        assert roost("device", "remove", "--kind", "proplet", "attic", *second.at).code == 0
        wait_until(lambda: "attic" not in retained(second, "proplets/+/presence"))
        device = dict(line.split("=", 1) for line in settings.read_text().split() if "=" in line)
        wait_until(lambda: find_login_error(broker_settings_from_env(device)))
