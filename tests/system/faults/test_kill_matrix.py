"""``kill -9`` of every real process at every telling instant of a round; nobody can tell after.

The processes of a fleet go on from case to case, and who was killed lives on. Each case is one
round on version 0 of a model of its own, in which all three proplets have to take part.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import pytest
from roost.protocol.round import topics
from roost.protocol.round.messages import RoundComplete, RoundStatus
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.wire.blob import BLOB_MANIFEST

from tests.support.parts import sample_for_ci
from tests.support.waiting import DEADLINE_S

from .cases import GUEST_RUNNING, OF_BROKER, OF_OTHERS, OF_SERVICES, UPDATE_ACCEPTED, Case
from .failpoint import SELF, KillRequest
from .fleet import SIZES, Fleet
from .leftovers import retained, unfinished
from .processes import PROPLETS
from .rounds import TIMEOUTS_S, await_cleanup, await_outcome, check_round, publish_base, start

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(
        find_mosquitto() is None,
        reason="SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)",
    ),
]
#: Fleets by what their broker does when it is killed; that of the first one never is.
LIVES, FORGETS, REMEMBERS = "broker lives", "broker forgets", "broker remembers"
BROKEN: Final = (FORGETS, pytest.param(REMEMBERS, marks=pytest.mark.thorough))


class Scene:
    """A fleet, and the outcomes of its rounds in which nobody was killed.

    Attributes:
        fleet: All its processes run.
        at_rest: Whether the last case ended well.
        undisturbed: The outcomes, by size of the model.
    """

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.undisturbed: dict[str, RoundComplete] = {}
        for size in SIZES:
            self.begin(f"undisturbed-{size}", size, {})
            self.undisturbed[size] = await_outcome(fleet, f"undisturbed-{size}")
        await_cleanup(fleet)
        self.at_rest = True

    def begin(self, name: str, size: str, orders: Mapping[str, KillRequest]) -> None:
        """Publish a model and start its round; the orders to kill are given between the two.

        Args:
            name: Of the model and the round.
            size: Of the model.
            orders: By the service that gets it.
        """
        fleet = self.fleet
        self.at_rest = False
        publish_base(fleet, name, size)
        # The index lists version 0 before its last acknowledgement, which could trigger the kill.
        fleet.until(lambda: not unfinished(fleet.state("model-server")), "version 0 is delivered")
        if fleet.broker.persistence:
            fleet.broker.save()  # all that comes now is lost with the broker
        for at, order in orders.items():
            what, contains = (
                each.replace("{round}", name) for each in (order.name, order.contains)
            )
            fleet.arm(at, replace(order, name=what, contains=contains))
        start(fleet, name, topics.MODEL.format(name=name, version=0), size)

    def play(self, case: Case) -> None:
        """Play a case to its end."""
        fleet = self.fleet
        self.begin(case.name, case.size, {case.at: case.order})
        (evidence,) = fleet.await_kills({case.at: case.victim})
        undone = unfinished(fleet.state(case.at)) if case.victim == case.at else []
        fleet.process_named(case.victim).start()
        check_in_flight(evidence, undone)
        self.end(case.name, case.size)

    def end(self, name: str, size: str) -> None:
        """Hold a round against the undisturbed one, and look for what is left behind."""
        outcome = await_outcome(self.fleet, name, TIMEOUTS_S[size] + DEADLINE_S)
        check_round(self.fleet, outcome, self.undisturbed[size])
        await_cleanup(self.fleet)
        self.at_rest = True


class FleetPool:
    """This module's fleets, each started on first use and again after a failed case."""

    def __init__(self, folder: Path, make_fleet: Callable[..., Fleet] = Fleet) -> None:
        self._folder, self._make_fleet = folder, make_fleet
        self._scenes: dict[str, Scene] = {}
        self._fleets: list[Fleet] = []

    def __getitem__(self, name: str) -> Scene:
        """Return the scene in which the broker lives, forgets or remembers."""
        if name not in self._scenes or not self._scenes[name].at_rest:
            self._scenes[name] = Scene(self._fleet(persistence=name == REMEMBERS))
        return self._scenes[name]

    def _fleet(self, *, persistence: bool) -> Fleet:
        fleet = self._make_fleet(self._folder / str(len(self._fleets)), persistence=persistence)
        self._fleets.append(fleet)
        fleet.start()
        return fleet

    def close(self) -> None:
        """End all processes."""
        for fleet in self._fleets:
            fleet.abandon()


@pytest.fixture(scope="module")
def scenes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FleetPool]:
    """The fleets that the tests of this module share."""
    made = FleetPool(tmp_path_factory.mktemp("fleets"))
    yield made
    made.close()


def check_in_flight(evidence: dict[str, Any], undone: list[str]) -> None:
    """Assert that there was something to lose: the kill came in the middle of work.

    Args:
        evidence: What the failpoint wrote down.
        undone: What the dead service has committed and not done, if the instant was its own.
    """
    in_flight = evidence["in_flight"]
    if evidence["order"]["victim"] == SELF:
        # An effect that runs ahead of its commit may not be in the stored outbox yet.
        assert in_flight.get("unacknowledged") or in_flight.get("ahead") or undone, evidence
    else:
        assert any(in_flight.values()), evidence


@pytest.mark.parametrize("case", sample_for_ci(OF_SERVICES, 4), ids=lambda case: case.name)
def test_round_completes_after_a_service_is_killed(scenes: FleetPool, case: Case) -> None:
    """TASK-080, TASK-036, MODEL-031, MODEL-033."""
    scenes[LIVES].play(case)


@pytest.mark.parametrize("case", sample_for_ci(OF_OTHERS, 4), ids=lambda case: case.name)
def test_round_completes_after_a_peer_is_killed_mid_exchange(scenes: FleetPool, case: Case) -> None:
    scenes[LIVES].play(case)


@pytest.mark.parametrize("broker", BROKEN)
def test_round_completes_after_all_processes_and_the_broker_are_killed(
    scenes: FleetPool, broker: str
) -> None:
    scene, name = scenes[broker], "power-cut"
    scene.begin(name, "large", {"coordinator": UPDATE_ACCEPTED})
    (evidence,) = scene.fleet.await_kills({"coordinator": "coordinator"})
    for life in scene.fleet.processes:
        if life.process is not None:
            life.kill()
    check_in_flight(evidence, unfinished(scene.fleet.state("coordinator")))
    scene.fleet.restart_stopped()
    scene.end(name, "large")


@pytest.mark.parametrize("broker", BROKEN)
@pytest.mark.parametrize("case", sample_for_ci(OF_BROKER, 4), ids=lambda case: case.name)
def test_round_completes_after_the_broker_is_killed(
    scenes: FleetPool, broker: str, case: Case
) -> None:
    """Messages that the broker acknowledged and lost are resent and counted once.

    TASK-012, TASK-037, ROUND-018, ROUND-031, MODEL-036, MODEL-037.
    """
    scenes[broker].play(case)


def test_round_completes_after_all_proplets_are_killed_while_training(scenes: FleetPool) -> None:
    scene, name = scenes[LIVES], "all-proplets"
    scene.begin(name, "small", dict.fromkeys(PROPLETS, GUEST_RUNNING))
    for evidence in scene.fleet.await_kills({each: each for each in PROPLETS}):
        check_in_flight(evidence, unfinished(scene.fleet.state(evidence["name"])))
    scene.fleet.restart_stopped()
    scene.end(name, "small")


def test_update_blobs_are_cleared_when_the_next_round_ends(scenes: FleetPool) -> None:
    """ROUND-073."""
    fleet, name = scenes[LIVES].fleet, "in-a-row"

    def offered() -> set[str]:
        blobs = (BLOB_MANIFEST.match(topic) for topic in retained(fleet.broker.url))
        return {f"{blob['owner']}/{blob['sha256']}" for blob in blobs if blob is not None}

    publish_base(fleet, name, "large")
    lying, made = offered(), list[set[str]]()
    for version in range(3):
        model = topics.MODEL.format(name=name, version=version)
        start(fleet, f"{name}-{version}", model, "large")
        outcome = await_outcome(fleet, f"{name}-{version}")
        assert outcome.outcome is RoundStatus.COMPLETED, outcome
        new = offered() - lying
        made.append({each for each in new if each.partition("/")[0] in PROPLETS})
        lying |= new
    assert [len(each) for each in made] == [len(PROPLETS)] * 3
    fleet.until(lambda: not offered() & (made[0] | made[1]), "the updates of two rounds are gone")
    assert offered() >= made[2]


@pytest.mark.parametrize("broker", [LIVES, *BROKEN])
def test_no_tasks_remain_after_all_deadlines_and_shutdown_is_clean(
    scenes: FleetPool, broker: str
) -> None:
    scene = scenes[broker]
    scene.at_rest = False  # A later test needs a new fleet, because this one is stopped.
    await_cleanup(scene.fleet, max(TIMEOUTS_S.values()) + DEADLINE_S, deadlines_passed=True)
    scene.fleet.stop()
