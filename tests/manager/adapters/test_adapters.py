"""Launch subscriptions, the folder of bindings, and the process's composition."""

import random
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.metrics import Metrics
from roost.chassis.objects.durable_files import LOCAL_FILES
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.storage.store import SqliteReader
from roost.manager import __main__ as process
from roost.manager.adapters.launch_subscriptions import LaunchSubscriptions
from roost.manager.adapters.message_decoding import CONTROL
from roost.manager.adapters.wiring import build
from roost.manager.adapters.workloads_folder import WorkloadsFolder
from roost.manager.binding_layers import BindingLayers
from roost.manager.bindings import Bindings, load
from roost.manager.core.effects import ApplyBindings, ReadBindings
from roost.manager.core.events import BindingsApplied, BindingsRead, BindingsRefused, ForwardDropped
from roost.manager.core.handle import ManagerCore
from roost.manager.settings import ManagerSettings

from tests.manager.world import EACH_BINDING
from tests.support.memory_broker import MemoryBroker, MemorySession

AT = 5.0


class Launches:
    """Launch subscriptions on a broker in memory, and what came by them."""

    def __init__(self, *topics: str) -> None:
        self.broker = MemoryBroker()
        self.session: MemorySession = self.broker.session()
        self.session.start()
        self.arrived: list[tuple[str, bool]] = []
        self.take(topics)
        self.under_test = LaunchSubscriptions(self.session, self.take, topics)

    def take(self, topics: Sequence[str]) -> None:
        """Subscribe as the runner does for orders."""
        for topic in topics:
            self.session.subscribe(topic, self._arrive, as_published=True)

    def _arrive(self, received: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        self.arrived.append((received.topic, received.retain))

    def send(self, topic: str, *, retain: bool = False) -> None:
        """Let somebody publish."""
        self.broker.route(Publish(topic, b"x", retain=retain))


def test_applying_launch_topics_touches_only_changed_subscriptions() -> None:
    launches = Launches("a", "b")
    launches.session.subscribe("old", lambda received, _token: pytest.fail(received.topic))
    launches.under_test.apply(["b", "c"], ["old", "b"])
    for topic in ("old", "a", "b", "c"):
        launches.send(topic)
    launches.send("c", retain=True)
    assert launches.arrived == [("b", False), ("c", False), ("c", True)]
    launches.under_test.apply(["b", "c"])
    assert len(launches.arrived) == 3, "what is subscribed is not asked for again"


def test_reload_resubscribes_when_a_rule_gains_or_loses_every_message() -> None:
    """BIND-063."""
    requests: list[str] = []
    live: list[str] = []
    session = Launches().session
    subscriptions = LaunchSubscriptions(session, requests.extend, "abc", live.extend, "bc")
    subscriptions.apply("abc", live="ac")
    assert (requests, live) == (["b", "tasks/by/+/+/a", "tasks/by/+/+/b"], ["a"])


class Applied:
    """Notes what it is told to apply."""

    def __init__(self, problem: str | None = None) -> None:
        self.told: list[Any] = []
        self._problem = problem

    def apply(self, wanted: Iterable[Any], gone: Iterable[str] = (), _live: Any = ()) -> Any:
        """Note it."""
        self.told.append((list(wanted), list(gone)))
        return self._problem


def test_last_valid_bindings_are_applied_after_a_failed_reload(tmp_path: Path) -> None:
    """BIND-001."""
    launches, forwards = Applied(), Applied("not authorized")
    folder = WorkloadsFolder(BindingLayers(tmp_path), Bindings(), launches, forwards, lambda: AT)
    (tmp_path / "a.toml").write_text(EACH_BINDING)
    assert folder.read(ReadBindings("r1")) == (
        BindingsRead(AT, load(tmp_path), "r1", (str(tmp_path),)),
    )
    (tmp_path / "a.toml").write_text("x = 1")
    why = "a.toml:1: unknown key 'x'; known: launch, forward, follow, schedule, service, extends"
    assert folder.read(ReadBindings("r2")) == (BindingsRefused(AT, why, "r2"),)
    effect = ApplyBindings(launches_gone=("l",), forwards_gone=("f",), reload_id="r1")
    assert folder.apply(effect) == (BindingsApplied(AT, "r1", "not authorized"),)
    assert launches.told == [(["jobs/start"], ["l"])]
    assert forwards.told == [([("jobs/+/results/+", "results")], ["f"])]


def test_an_unacknowledged_launch_subscription_is_reported(tmp_path: Path) -> None:
    """The reload does not claim that the binding is active (WIRE-029)."""
    launches = Launches()
    launches.session.wait_subscribed = lambda _timeout_s: False
    (tmp_path / "a.toml").write_text(EACH_BINDING)
    layers = BindingLayers(tmp_path)
    folder = WorkloadsFolder(layers, load(tmp_path), launches.under_test, Applied(), lambda: AT)
    (applied,) = folder.apply(ApplyBindings(launches_gone=(), forwards_gone=()))
    assert "timed out" in str(applied.problem)


def test_build_wires_every_effect_and_posts_bindings_first(tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text(EACH_BINDING)
    bindings = load(tmp_path)
    launches = Launches()
    posted: list[Any] = []
    context: Any = SimpleNamespace(
        session=launches.session,
        fetcher=None,
        files=LOCAL_FILES,
        is_first_start=True,
        state=SqliteReader(),
        post=posted.append,
        clock=lambda: AT,
        rng=random.Random(1),
        stopping=threading.Event(),
        metrics=Metrics(),
        subscribe_requests=lambda topics: pytest.fail(str(topics)),
        subscribe_live=lambda topics: pytest.fail(str(topics)),
    )
    settings = ManagerSettings(workloads=tmp_path, broker="mqtt://127.0.0.1:1")
    wiring = build(context, settings, bindings)
    assert set(wiring.performers) == set(ManagerCore().effects)
    assert wiring.subscriptions == [
        *(topic.filter for topic in CONTROL),
        "replies/+/fleet-query",
        "jobs/start",
    ]
    assert "jobs/start" in wiring.request_filters
    assert set(wiring.request_filters) <= set(wiring.subscriptions)
    beside, *_others = wiring.background
    beside.start()
    assert posted == [BindingsRead(AT, bindings, None, (str(tmp_path),))]
    forwarder: Any = beside
    assert forwarder._forwarder._plan.sources == ("jobs/+/results/+",)
    forwarder._forwarder._dropped("name", "why")
    assert posted[1:] == [ForwardDropped(AT, "name", "why")]
    heard: list[str] = []
    launches.session.on_fatal = heard.append
    forwarder._forwarder._session.on_fatal("another one took its place")
    assert heard == ["another one took its place"]
    beside.stop()


def test_main_exits_on_invalid_bindings_before_creating_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """BIND-001."""
    (tmp_path / "a.toml").write_text("x = 1")
    monkeypatch.setenv("ROOST_WORKLOADS", str(tmp_path))
    monkeypatch.setenv("ROOST_STATE_DIR", str(tmp_path / "state"))
    assert process.main() == 2
    assert "a.toml:1: unknown key 'x'" in capsys.readouterr().err
    assert not (tmp_path / "state").exists()


def test_main_serves_with_the_loaded_settings_and_bindings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "a.toml").write_text(EACH_BINDING)
    monkeypatch.setenv("ROOST_WORKLOADS", str(tmp_path))
    monkeypatch.setattr(process, "build", lambda _context, settings, bindings: (settings, bindings))
    monkeypatch.setattr(process, "serve", lambda name, _settings, make: (name, make(None)))
    served: Any = process.main()
    name, (settings, bindings) = served
    assert (name, settings.workloads, bindings) == ("manager", tmp_path, load(tmp_path))
