"""Every role learns whether each service responds, and an older site is never called unhealthy."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import ForbiddenError
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.site import service_status
from roost.site.service_status import DOWN, RUNNING, UNKNOWN
from roost.site.state_dir import StateDir
from roost.wire.service_messages import HEARTBEAT, Heartbeat

CORE = ("manager", "coordinator", "model-server")


@pytest.fixture
def check(monkeypatch):
    """Return a function that checks a site on which each service has once published its state."""

    def check(running, heartbeats, ping, state=None):
        def messages(names, retain):
            topic = HEARTBEAT.format
            return [
                ReceivedMessage(topic(service=name), heartbeats[name].encode(), retain)
                for name in names
                if name in heartbeats
            ]

        replies = [SimpleNamespace(service=name) for name in running]
        outcome = {"answered": replies, "dropped": [], "denied": ForbiddenError("denied")}[ping]
        monkeypatch.setattr(service_status, "ping_services", Mock(side_effect=[outcome]))
        connection = Mock()
        connection.collect.return_value = stored = messages(heartbeats, retain=True)
        connection.next.side_effect = [*stored, *messages(running, retain=False), None]
        return service_status.check_services(connection, state)

    return check


@pytest.mark.parametrize("ping", ["answered", "denied", "dropped"])
def test_the_verdict_does_not_depend_on_the_permission_to_ping(check, ping):
    """WIRE-112, WIRE-114."""
    heartbeats = dict.fromkeys((*CORE, "sum-server"), Heartbeat())
    heartbeats["dashboard"] = Heartbeat(removed=True)
    expected = dict.fromkeys(CORE, RUNNING) | {"manager": DOWN, "sum-server": DOWN}
    assert check(CORE[1:], heartbeats, ping) == expected
    heartbeats["manager"] = Heartbeat(site_services=("dashboard",))
    assert check(CORE, heartbeats, ping) == {"manager": RUNNING, "dashboard": DOWN}


@pytest.mark.parametrize(("ping", "verdict"), [("answered", RUNNING), ("denied", UNKNOWN)])
def test_a_service_without_a_heartbeat_is_not_down(check, ping, verdict):
    """WIRE-114. The service or the ACL is from an earlier release."""
    assert check(CORE, {}, ping) == dict.fromkeys(CORE, verdict)
    upgraded = check(CORE, {"manager": Heartbeat()}, ping)
    assert upgraded == dict.fromkeys(CORE, verdict) | {"manager": RUNNING}


def test_only_the_services_that_roost_up_started_must_respond(check, tmp_path):
    """A bridge or dashboard that was turned off is not missed, but a dead sum server is."""
    state = StateDir.at(tmp_path)
    with state.locked():
        state.write_instance(LocalInstance(1, "", "embedded", 1, 0, {"ROOST_PHONE_PORT": 8470}))
        services = check(CORE, {}, "answered", state)
    assert [name for name, value in services.items() if value != RUNNING] == ["sum-server"]
