"""How often an effect that raises is tried; without threads or a store."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from roost.chassis.errors import BrokerUnavailableError
from roost.chassis.runner.effect_execution import EffectPerformer
from roost.chassis.runner.queue import EffectResult
from roost.chassis.storage.disk_faults import DiskHealth


@dataclass(frozen=True, slots=True)
class Clear:
    """An effect."""

    lane: str = "clear"


class Now:
    """An executor without threads."""

    def submit(self, _lane: str, job: Callable[[], None], /) -> None:
        """Run a job at once."""
        job()

    def close(self) -> None:
        """Nothing waits."""


def done_with(
    disk: DiskHealth,
    errors: list[Exception],
    pause: Callable[[EffectPerformer], None] = lambda _performer: None,
) -> list[EffectResult]:
    """Carry out an effect that raises these errors first, and return what came of it."""
    left: Iterator[Exception] = iter(errors)
    answers: list[EffectResult] = []

    def perform(_effect: Clear) -> None:
        for error in left:
            raise error

    performer = EffectPerformer(
        {Clear: perform}, Now(), answers.append, lambda _s: pause(performer), disk
    )
    performer.submit(1, Clear())
    return answers


def test_broker_outage_does_not_consume_retries(tmp_path: Path) -> None:
    """WIRE-040."""
    away: list[Exception] = [BrokerUnavailableError("no broker within 30 s")] * 9
    assert done_with(DiskHealth(tmp_path), [*away, OSError("hiccup")]) == [EffectResult(1)]
    (given_up,) = done_with(DiskHealth(tmp_path), [*away, *[OSError("planted")] * 5])
    assert given_up.problem == "Clear: OSError('planted')"


def test_failing_effect_is_not_abandoned_during_shutdown(tmp_path: Path) -> None:
    """The next process retries the effect (WIRE-040)."""
    assert done_with(DiskHealth(tmp_path), [OSError("hiccup")] * 5, EffectPerformer.end) == []


def test_broker_recovery_does_not_clear_a_disk_fault(tmp_path: Path) -> None:
    """WIRE-067."""
    disk = DiskHealth(tmp_path)
    disk.failed(OSError("planted"))
    done_with(disk, [BrokerUnavailableError("no broker within 30 s")])
    assert disk.problem is not None
