"""A channel that fails in any service is one problem, which the other channels report."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.chassis.heartbeats import HeartbeatSender
from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters.problems import monitor_host
from roost.manager.settings import ManagerSettings

from tests.support.alerts import AlertService

SERVICES = ("manager", "coordinator", "model-server")


class Site:
    """Three services with the channels `a` and `b`, and the manager's monitor."""

    def __init__(self, folder):
        self.handlers, self.services = [], {}
        for name in SERVICES:
            (folder / name).mkdir()
            self.services[name] = AlertService(folder / name, "a", "b")
        self.manager = self.services["manager"]
        session = Mock(generation=1, subscribe=self._subscribe, publish=self._publish)
        self.context = SimpleNamespace(
            session=session, clock=lambda: self.manager.at, trouble=lambda: None,
            metrics=Mock(), state=Mock(),
        )  # fmt: skip
        settings = ManagerSettings(state_dir=folder, alert_command="unused", alert_after_min=1)
        self.monitor = monitor_host(self.context, settings, self.manager.alerts)

    def _subscribe(self, topic_filter, handler, **_):
        self.handlers += [handler] if "heartbeat" in topic_filter else []

    def _publish(self, message, _done=None):
        for handler in self.handlers:
            handler(ReceivedMessage(message.topic, message.payload), None)

    def wait(self, seconds, silent=()):
        """Let time pass, and return the causes of the channels' problems."""
        for _ in range(seconds // 5):
            for name, service in self.services.items():
                service.at += 5
                service.send()
                if name not in silent:
                    failing = service.alerts.failing_channels
                    HeartbeatSender(self.context, name, failing_channels=failing).send()
            self.monitor.check()
            self.monitor.send_alerts()
        problems = self.monitor.problems().message().problems
        return {p.title: p.cause for p in problems if p.code == "alerts_undelivered"}


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


@pytest.mark.parametrize("senders", [SERVICES, ("model-server",)])
def test_a_broken_channel_is_one_problem_that_alerts_once_and_clears(site, senders):
    """WIRE-122."""
    for name, service in site.services.items():
        service.broken = {"a"}
        service.send(*["news"] * (name in senders))
    assert site.wait(30) == {}
    assert site.wait(300) == {"channel a": "; ".join(f"{s}: HTTP 404" for s in sorted(senders))}
    for service in site.services.values():
        service.broken = set()
    assert site.wait(120) == {}
    alerts = {
        name: [text for text in site.manager.received.get(name, ()) if text.startswith("channel")]
        for name in "ab"
    }
    assert (alerts["a"], ["no longer" in text for text in alerts["b"]]) == ([], [False, True])


def test_the_problem_outlasts_a_silent_service_and_ends_with_its_channel(site):
    """WIRE-122."""
    coordinator = site.services["coordinator"]
    coordinator.broken = {"a"}
    coordinator.send("news")
    assert site.wait(90) == site.wait(90, silent=["coordinator"]) != {}
    coordinator.restart("b")
    assert site.wait(5) == {}
