"""A site whose state an older Roost wrote goes on with this one, in the middle of a round."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.client_wasm.images import guest_files
from roost.protocol.round import topics
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, RoundStatus
from roost.protocol.task.topics import SCHEDULE_STATE
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.system.faults.fleet import OPERATOR, Fleet
from tests.system.faults.leftovers import entities, rows
from tests.system.faults.processes import PROPLETS, SERVICES

from .snapshots import MIDDLE, NAME, ROUNDS, STATES, restore

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(
        find_mosquitto() is None,
        reason="SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)",
    ),
]
#: How each version that ever was left its site behind; none is ever removed.
KEPT = sorted(STATES.iterdir(), key=lambda folder: int(folder.name))


@pytest.fixture(params=KEPT, ids=lambda path: path.name)
def fleet(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Fleet]:
    """Lay a site out as it was; its broker is a new one, which knows nothing."""
    folder: Path = request.param
    kept: dict[str, Any] = json.loads((folder / "site.json").read_text(encoding="utf-8"))
    assert set(kept) == set(SERVICES)
    found = Fleet(tmp_path)
    for name in SERVICES:
        restore(kept[name], found.state(name))
    image = folder / "guest.wasm"
    operator = found.operator
    operator.image = build_manifest(OPERATOR, image)
    # Every deployment also offers the shipped guests, which replace a released one (RELEASE-009).
    operator.session.on_connected = lambda _generation: [
        operator.session.publish(message)
        for file in (image, *guest_files().values())
        for message in blob_messages(build_manifest(OPERATOR, file), file)
    ]
    yield found
    found.abandon()


def test_recorded_site_resumes_mid_round_and_completes_its_experiment(fleet: Fleet) -> None:
    """No dead letters means that every stored state and effect was understood.

    WIRE-041, WIRE-045.
    """
    operator = fleet.operator
    before = [key for key in _spooled(fleet) if MIDDLE in key]
    assert len(before) == len(PROPLETS) - 1
    planned = entities(fleet.state("manager"), "schedule")
    fleet.start()
    middle = fleet.until(lambda: operator.outcome(MIDDLE), f"{MIDDLE} ends")
    assert middle.outcome is RoundStatus.COMPLETED, middle
    assert middle.verdicts == dict.fromkeys(PROPLETS, "accepted")
    assert middle.model_topic == topics.MODEL.format(name="kept", version=2)
    topic = topics.EXPERIMENT_STATE.format(experiment_id=NAME)

    def ended() -> ExperimentState | None:
        said = operator.last(topic)
        state = ExperimentState.decode(said) if said else None
        return state if state is not None and state.state.final else None

    state = fleet.until(ended, "the experiment ends")
    assert state.state is ExperimentStatus.COMPLETED, state
    assert operator.versions("kept") == list(range(ROUNDS + 1))
    assert all(operator.last(SCHEDULE_STATE.format(schedule_id=name)) for name in planned)
    for name in SERVICES:
        assert rows(fleet.state(name), "SELECT event, error FROM set_aside") == []
    fleet.stop()


def _spooled(fleet: Fleet) -> list[str]:
    spool = fleet.state("coordinator") / "spool"
    return [str(path.relative_to(spool)) for path in spool.rglob("*") if path.is_file()]
