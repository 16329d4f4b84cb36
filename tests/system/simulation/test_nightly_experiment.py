"""Nightly rounds run unattended through restarts, the replacement of a device and a new class."""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

import pytest
from roost.chassis.storage import port
from roost.coordinator.core.experiment import learning_curves, result_table, time_estimate
from roost.coordinator.settings import CoordinatorSettings
from roost.model_server.settings import ModelServerSettings
from roost.protocol.round import topics
from roost.protocol.round.formats.model import parse_model
from roost.protocol.round.messages import ExperimentStatus
from roost.protocol.round.notices import NoticeCode
from roost.tables import schema_from_json

from .nightly_experiment import (
    BROKEN,
    CLASSES,
    CLOSED,
    DEVICES,
    EXPERIMENT,
    NEW_CLASS,
    OPENED,
    RESTARTS,
    Calendar,
    NightlyExperiment,
)
from .replay import redirect_logs

SHORT = Calendar(rounds=14, breakdown_day=1, new_class_day=4, rounds_kept=3, versions_kept=3)
YEAR = Calendar(
    rounds=365,
    breakdown_day=30,
    new_class_day=60,
    rounds_kept=CoordinatorSettings().keep_rounds,
    versions_kept=ModelServerSettings().keep_versions,
)
"""The default limits. The retained rounds all follow the last event by the final quarter."""
UNBOUNDED = ("coordinator past", "manager launch")
"""The round ids and launch keys, which are never deleted, so that no request runs twice."""
BYTES_TOLERANCE = 1.02
"""Later records have longer numbers, and the digits of times and scores vary."""


class Runs(NamedTuple):
    """The same calendar, without and with a restart every night."""

    calendar: Calendar
    undisturbed: NightlyExperiment
    restarted: NightlyExperiment


def lower_history_limits(patch: pytest.MonkeyPatch) -> None:
    """Lower the limits that are not settings, because a run would otherwise end before them."""
    patch.setattr(port, "MAX_CLEARED_TOPICS", 6)
    patch.setattr(time_estimate, "_MEAN_WINDOW", 3)
    patch.setattr(result_table, "MAX_PARTS", 2)
    patch.setattr(result_table, "PART_BYTES", 500)
    for module in (topics, learning_curves):
        patch.setattr(module, "MAX_CURVE_PARTS", 2)
        patch.setattr(module, "ROUNDS_PER_CURVE_PART", 2)


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(SHORT, id="short"),
        pytest.param(YEAR, id="year", marks=[pytest.mark.thorough, pytest.mark.slow]),
    ],
)
def runs(request: pytest.FixtureRequest) -> Runs:
    calendar = request.param
    both = Runs(calendar, NightlyExperiment(calendar, None), NightlyExperiment(calendar, 0))
    with pytest.MonkeyPatch.context() as patch, redirect_logs(None):
        lower_history_limits(patch)
        both.undisturbed.run()
        both.restarted.run()
    return both


def test_one_round_completes_on_every_night_with_enough_devices(runs: Runs) -> None:
    """RULE-007. The year includes both changes of daylight saving time."""
    calendar, skipped_day = runs.calendar, runs.calendar.breakdown_day + 1
    days = [day for day in range(1, calendar.rounds + 2) if day != skipped_day]
    for run in (runs.undisturbed, runs.restarted):
        assert run.state.state is ExperimentStatus.COMPLETED
        assert run.state.rounds_completed == calendar.rounds
        trained = {name: end for name, end in run.outcomes.items() if end.model_topic}
        assert [(run.round_days[name], end.updates) for name, end in trained.items()] == [
            (day, len(DEVICES)) for day in days
        ]
    assert runs.restarted.restarts.keys() == set(RESTARTS)
    assert runs.restarted.restarts.total() >= calendar.rounds / 2


def test_restarts_do_not_change_the_model_which_gains_the_new_class(runs: Runs) -> None:
    """TABLE-073."""
    model_file = runs.restarted.final_model_file()
    assert model_file == runs.undisturbed.final_model_file()
    classes = schema_from_json(parse_model(model_file).metadata["schema"]).output.classes
    assert set(classes) == {*CLASSES, NEW_CLASS}
    [notice] = (n for n in runs.restarted.state.notices if n.code == NoticeCode.EXTENSION)
    assert f"adds the class {NEW_CLASS}" in notice.text


def test_only_the_broken_device_causes_problems(runs: Runs) -> None:
    """WIRE-100. Its removal ends one problem, and the replacement's first round ends the other."""
    day = runs.calendar.breakdown_day
    expected = [
        (day, OPENED, "device_offline", BROKEN),
        (day + 1, OPENED, "experiment_waiting", EXPERIMENT),
        (day + 1, CLOSED, "device_offline", BROKEN),
        (day + 2, CLOSED, "experiment_waiting", EXPERIMENT),
    ]
    assert runs.undisturbed.problems == expected
    assert runs.restarted.problems == expected


def find_growth(sizes: dict[int, Counter[str]], rounds: int) -> Iterator[str]:
    """Describe what is larger on all of the last days than ever in the first three quarters."""
    for name in sizes[rounds]:
        earlier = max(sizes[day][name] for day in range(1, rounds * 3 // 4 + 1))
        last = min(sizes[day][name] for day in range(rounds - rounds // 10, rounds + 1))
        if last > earlier * (BYTES_TOLERANCE if name.endswith("bytes") else 1):
            yield f"{name} grew from {earlier} to {last}"


def select_bounded(sizes: Counter[str], *, sums_bytes: bool) -> Counter[str]:
    """Return the measurements that must have a bound, optionally with one total for all bytes."""
    bounded = Counter[str]()
    for name, size in sizes.items():
        if name.partition(":")[0] not in UNBOUNDED:
            bounded["total: bytes" if sums_bytes and name.endswith("bytes") else name] += size
    return bounded


def test_stored_state_stops_growing(runs: Runs) -> None:
    """The state consists of the rows and files of services and devices, and the retained topics.

    A restart on any night can add a notice to a record, so with restarts only the total of the
    bytes is compared.
    """
    calendar = runs.calendar
    for run in (runs.undisturbed, runs.restarted):
        sizes = {
            day: select_bounded(measured, sums_bytes=run is runs.restarted)
            for day, measured in run.sizes.items()
        }
        growth = list(find_growth(sizes, calendar.rounds))
        assert not growth, "; ".join(growth)
        versions = run.sizes[calendar.rounds + 1]["model-server files models: count"]
        assert calendar.versions_kept < versions <= calendar.versions_kept + 2  # 0 and the best


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(60))
def test_restart_on_the_night_of_a_new_class_does_not_delay_it(seed: int) -> None:
    """TABLE-073. The year has only one such night, and so only one such restart."""
    calendar = Calendar(rounds=2, breakdown_day=2, new_class_day=1, rounds_kept=3, versions_kept=3)
    run = NightlyExperiment(calendar, seed)
    with redirect_logs(None):
        run.run()
    assert run.outcomes[f"{EXPERIMENT}:0001"].model_topic == "fl/models/global_model_v2"
