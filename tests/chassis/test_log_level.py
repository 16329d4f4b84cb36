"""What a service logs changes by an order, and goes back by itself."""

import json
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import pytest
import structlog
from roost.chassis.effects import Publish
from roost.chassis.log_level import LogLevelController, call_later
from roost.chassis.logs import configure, get_logger, set_level
from roost.chassis.metrics import Metrics
from roost.wire.service_messages import LOG_LEVEL, LOG_LEVEL_NOW, Level, LogLevelNow, SetLogLevel

from tests.support.memory_broker import MemoryBroker

ORDER = LOG_LEVEL.format(service="attic")


@dataclass
class Alarm:
    """Goes off when a test says so; one that was cancelled too late still can."""

    seconds: float
    do: Callable[[], None]
    cancelled: bool = False

    def cancel(self) -> None:
        """Take note."""
        self.cancelled = True


@dataclass
class House:
    """A service that logs from ``info`` on, and an operator."""

    broker: MemoryBroker = field(default_factory=MemoryBroker)
    metrics: Metrics = field(default_factory=Metrics)
    alarms: list[Alarm] = field(default_factory=list)

    def __post_init__(self) -> None:
        configure("test", "info", "json")
        session = self.broker.session()
        LogLevelController("attic", "info", session, self.metrics, self._later, "pc:/roost")
        session.start()

    def _later(self, seconds: float, do: Callable[[], None]) -> Alarm:
        self.alarms.append(Alarm(seconds, do))
        return self.alarms[-1]

    def order(self, level: Level | None, for_s: float = 600.0, *, retain: bool = False) -> None:
        """Give an order."""
        payload = SetLogLevel(level=level, for_s=for_s).encode()
        self.broker.route(Publish(ORDER, payload, retain=retain))

    def said(self) -> list[LogLevelNow]:
        """Return what the service said of itself."""
        topic = LOG_LEVEL_NOW.format(service="attic")
        told = [each for each in self.broker.published if each.topic == topic]
        assert not any(each.retain for each in told)
        return [LogLevelNow.decode(each.payload) for each in told]

    def refusals(self) -> float:
        """Return how many orders were refused."""
        return self.metrics.messages.labels("refused")._value.get()


@pytest.fixture(autouse=True)
def logs_as_before() -> Iterator[None]:
    """Leave the process's logs to other tests as they were."""
    before = structlog.get_config()
    yield
    structlog.configure(**before)
    set_level("info")


def shown(capsys: pytest.CaptureFixture[str]) -> list[str]:
    """Log on every level, and return the levels of what was printed."""
    capsys.readouterr()
    logger = get_logger()
    for level in Level:
        getattr(logger, level.value)("thing.done")
    return [json.loads(line)["level"] for line in capsys.readouterr().err.splitlines()]


def test_an_order_counts_for_its_time(capsys: pytest.CaptureFixture[str]) -> None:
    """More is shown at once, the change is told, and all is as before after the time (WIRE-070)."""
    harness = House()
    assert shown(capsys) == ["info", "warning", "error"]
    harness.order(Level.DEBUG, 90.0)
    assert shown(capsys) == ["debug", "info", "warning", "error"]
    assert harness.alarms[0].seconds == 90.0
    harness.alarms[0].do()
    assert shown(capsys) == ["info", "warning", "error"]
    now = [(each.service, each.level, each.for_s) for each in harness.said()]
    assert now == [("attic", "debug", 90.0), ("attic", "info", None)]  # (WIRE-072)


def test_the_latest_order_counts(capsys: pytest.CaptureFixture[str]) -> None:
    """The end of an earlier order's time ends nothing, not even if it came too late to be stopped.

    (WIRE-070)
    """
    harness = House()
    harness.order(Level.DEBUG, 60.0)
    harness.order(Level.ERROR, 600.0)
    first, second = harness.alarms
    assert first.cancelled
    first.do()
    assert shown(capsys) == ["error"]
    second.do()
    assert shown(capsys) == ["info", "warning", "error"]


def test_an_order_is_ended(capsys: pytest.CaptureFixture[str]) -> None:
    """Without a level, what the settings say holds again at once (WIRE-070)."""
    harness = House()
    harness.order(Level.DEBUG)
    harness.order(None)
    assert harness.alarms[0].cancelled
    assert shown(capsys) == ["info", "warning", "error"]
    assert harness.said()[-1].level is Level.INFO


def test_who_only_asks_changes_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    """The level holds for as long as its order said, and the answer tells whose service it is.

    (WIRE-073)
    """
    harness = House()
    harness.order(Level.DEBUG)
    harness.broker.route(Publish(ORDER, SetLogLevel(ask=True).encode()))
    assert harness.said()[-1] == LogLevelNow(service="attic", level=Level.DEBUG, place="pc:/roost")
    assert not harness.alarms[0].cancelled
    assert shown(capsys) == ["debug", "info", "warning", "error"]


def test_every_change_is_logged(capsys: pytest.CaptureFixture[str]) -> None:
    """With the level that holds now, also where that level itself would hide it (WIRE-072)."""
    harness = House()
    for level in (Level.WARNING, Level.ERROR, Level.DEBUG, None):
        harness.order(level, 90.0)
    lines = [json.loads(line) for line in capsys.readouterr().err.splitlines()]
    changes = [
        (each["now"], each["for_s"]) for each in lines if each["event"] == "log.level_changed"
    ]
    assert changes == [("warning", 90.0), ("error", 90.0), ("debug", 90.0), ("info", None)]


@pytest.mark.parametrize(
    "payload", [b"debug", b'{"level":"loud"}', b'{"level":"debug","for_s":604801}', b'{"for_s":0}']
)
def test_a_bad_order_changes_nothing(capsys: pytest.CaptureFixture[str], payload: bytes) -> None:
    """It is refused, counted and logged with its reason (WIRE-071)."""
    harness = House()
    harness.broker.route(Publish(ORDER, payload))
    assert '"reason": "malformed"' in capsys.readouterr().err
    assert (harness.refusals(), harness.said(), harness.alarms) == (1, [], [])


def test_an_order_that_the_broker_kept_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    """It would be given again after each reconnect, for ever (WIRE-071, WIRE-007)."""
    harness = House()
    harness.order(Level.DEBUG, retain=True)
    assert '"reason": "retained_order"' in capsys.readouterr().err
    assert shown(capsys) == ["info", "warning", "error"]
    assert harness.refusals() == 1


def test_every_order_is_acknowledged() -> None:
    """None is given again by the broker, be it obeyed or refused (WIRE-071)."""
    harness = House()
    harness.order(Level.DEBUG)
    harness.broker.route(Publish(ORDER, b"?"))
    (session,) = harness.broker._sessions
    assert not session._unacknowledged


def test_loggers_follow_at_once(capsys: pytest.CaptureFixture[str]) -> None:
    """One that was bound and used before the change obeys it, too (WIRE-070)."""
    harness = House()
    logger = get_logger(client_id="x").bind(a=1)
    logger.debug("before.it")
    harness.order(Level.DEBUG)
    capsys.readouterr()
    logger.debug("after.it")
    assert [json.loads(x)["event"] for x in capsys.readouterr().err.splitlines()] == ["after.it"]


def test_time_passes() -> None:
    """The real alarm goes off, and one that is cancelled does not (WIRE-070)."""
    gone, never = threading.Event(), threading.Event()
    call_later(3600.0, never.set).cancel()
    call_later(0.01, gone.set)
    assert gone.wait(30)
    assert not never.is_set()
