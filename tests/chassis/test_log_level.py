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
from tests.support.waiting import DEADLINE_S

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


def test_requested_level_applies_until_its_duration_expires(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """WIRE-070."""
    harness = House()
    assert shown(capsys) == ["info", "warning", "error"]
    harness.order(Level.DEBUG, 90.0)
    assert shown(capsys) == ["debug", "info", "warning", "error"]
    assert harness.alarms[0].seconds == 90.0
    harness.alarms[0].do()
    assert shown(capsys) == ["info", "warning", "error"]
    now = [(each.service, each.level, each.for_s) for each in harness.said()]
    assert now == [("attic", "debug", 90.0), ("attic", "info", None)]  # (WIRE-072)


def test_earlier_request_timer_does_not_reset_a_later_level(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """WIRE-070."""
    harness = House()
    harness.order(Level.DEBUG, 60.0)
    harness.order(Level.ERROR, 600.0)
    first, second = harness.alarms
    assert first.cancelled
    first.do()
    assert shown(capsys) == ["error"]
    second.do()
    assert shown(capsys) == ["info", "warning", "error"]


def test_request_without_a_level_restores_the_configured_level(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """WIRE-070."""
    harness = House()
    harness.order(Level.DEBUG)
    harness.order(None)
    assert harness.alarms[0].cancelled
    assert shown(capsys) == ["info", "warning", "error"]
    assert harness.said()[-1].level is Level.INFO


def test_query_reports_the_level_without_changing_it(capsys: pytest.CaptureFixture[str]) -> None:
    """WIRE-073."""
    harness = House()
    harness.order(Level.DEBUG)
    harness.broker.route(Publish(ORDER, SetLogLevel(ask=True).encode()))
    assert harness.said()[-1] == LogLevelNow(service="attic", level=Level.DEBUG, place="pc:/roost")
    assert not harness.alarms[0].cancelled
    assert shown(capsys) == ["debug", "info", "warning", "error"]


def test_level_change_is_logged_at_every_level(capsys: pytest.CaptureFixture[str]) -> None:
    """WIRE-072."""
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
def test_malformed_request_is_rejected_counted_and_logged(
    capsys: pytest.CaptureFixture[str], payload: bytes
) -> None:
    """WIRE-071."""
    harness = House()
    harness.broker.route(Publish(ORDER, payload))
    assert '"reason": "malformed"' in capsys.readouterr().err
    assert (harness.refusals(), harness.said(), harness.alarms) == (1, [], [])


def test_retained_request_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    """A retained request would be redelivered after every reconnect (WIRE-071, WIRE-007)."""
    harness = House()
    harness.order(Level.DEBUG, retain=True)
    assert '"reason": "retained_order"' in capsys.readouterr().err
    assert shown(capsys) == ["info", "warning", "error"]
    assert harness.refusals() == 1


def test_accepted_and_rejected_requests_are_acknowledged() -> None:
    """WIRE-071."""
    harness = House()
    harness.order(Level.DEBUG)
    harness.broker.route(Publish(ORDER, b"?"))
    (session,) = harness.broker._sessions
    assert not session._unacknowledged


def test_existing_loggers_use_the_new_level_immediately(capsys: pytest.CaptureFixture[str]) -> None:
    """WIRE-070."""
    harness = House()
    logger = get_logger(client_id="x").bind(a=1)
    logger.debug("before.it")
    harness.order(Level.DEBUG)
    capsys.readouterr()
    logger.debug("after.it")
    assert [json.loads(x)["event"] for x in capsys.readouterr().err.splitlines()] == ["after.it"]


def test_call_later_fires_unless_cancelled() -> None:
    """WIRE-070."""
    gone, never = threading.Event(), threading.Event()
    call_later(3600.0, never.set).cancel()
    call_later(0.01, gone.set)
    assert gone.wait(DEADLINE_S)
    assert not never.is_set()
