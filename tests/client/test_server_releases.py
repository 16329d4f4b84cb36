"""A client outside the server's window of releases gets one refusal, when it connects."""

import pytest
from roost.chassis.received_message import ReceivedMessage, require_supported_release
from roost.chassis.version import VERSION
from roost.client.errors import ForbiddenError, RoostError, WaitTimeoutError
from roost.client.mqtt.server_releases import check_server_releases
from roost.wire.refusal import RejectedError
from roost.wire.releases import RELEASE_PROPERTY, SUPPORTED_RELEASES
from roost.wire.service_messages import Heartbeat

OWN = SUPPORTED_RELEASES[-1]


class _Broker:
    """A connection that delivers the manager's retained heartbeat, and then a live one."""

    def __init__(self, retained, live=None):
        self._retained, self._live = retained, live

    def retained(self, topic):
        if isinstance(self._retained, Exception):
            raise self._retained
        return self._retained and ReceivedMessage(topic, self._retained.encode(), retain=True)

    def await_message(self, *_):
        if self._live is None:
            raise WaitTimeoutError("no heartbeat", timeout_s=1)
        return ReceivedMessage("heartbeat", self._live.encode())

    def subscribe(self, *_, **__):
        pass

    unsubscribe = subscribe


def test_client_one_release_behind_adopts_the_window_of_the_server():
    """WIRE-130."""
    assert check_server_releases(_Broker(Heartbeat(releases=(OWN, "99.0")))) == (OWN, "99.0")


@pytest.mark.parametrize(
    ("heartbeat", "phrases"),
    [
        (Heartbeat(releases=("98.0", "99.0")), ["only 98.0 and 99.0. Install Roost 99.0"]),
        (Heartbeat(), ["only 0.6. Upgrade the server and restart it, or install Roost 0.6"]),
    ],
)
def test_refusal_names_both_releases_and_the_pip_command(heartbeat, phrases):
    """WIRE-130."""
    with pytest.raises(RoostError) as refusal:
        check_server_releases(_Broker(heartbeat, heartbeat))
    for phrase in (f"this client runs Roost {VERSION}", "pip install", *phrases):
        assert phrase in str(refusal.value)
    assert refusal.value.details["code"] == 108


@pytest.mark.parametrize(
    "broker",
    [
        _Broker(None),
        _Broker(ForbiddenError("may not list")),
        _Broker(Heartbeat()),
        _Broker(Heartbeat(), Heartbeat(releases=SUPPORTED_RELEASES)),
    ],
    ids=["no heartbeat", "no permission", "stopped before its upgrade", "just upgraded"],
)
def test_only_a_running_server_refuses_a_client(broker):
    """WIRE-130."""
    assert check_server_releases(broker) == SUPPORTED_RELEASES


def test_server_rejects_only_a_request_that_states_an_unsupported_release():
    """WIRE-131."""
    for properties in ((), ((RELEASE_PROPERTY, VERSION),)):
        require_supported_release(ReceivedMessage("tasks/launch", properties=properties))
    old = ReceivedMessage("tasks/launch", properties=((RELEASE_PROPERTY, "0.1.0"),))
    with pytest.raises(RejectedError, match=r"unsupported_release .* runs Roost 0\.1\.0"):
        require_supported_release(old)
