"""Rejection of a model that does not fit on its devices."""

from dataclasses import replace
from typing import Any

import pytest
from roost.coordinator.core.effects import FetchModel
from roost.coordinator.core.events import RoundStartsRejected, TelemetryReceived
from roost.coordinator.core.planning.client_sampling import MAINS
from roost.protocol.round.feature_compatibility import SITE_IMAGE
from roost.protocol.round.messages import EvaluationStart, RoundStart, RoundStatus
from roost.protocol.round.planning.model_fit import (
    DeviceLimits,
    ModelNeeds,
    binding_limits,
    find_fit_problem,
)
from roost.protocol.task.request import Limits
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.workloads import BindingState, WorkloadsState

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE, IMAGE, sha, version

MIB = 2**20
SCRIPT = "program:llm"
DEFAULT_LIMITS = Limits(out_mb=321, auto=True)
CURRENT_DEVICE = DeviceLimits(memory_mb=16_384)
PHONE = replace(CURRENT_DEVICE, output_mb=64)
LIMITED_DEVICE = replace(CURRENT_DEVICE, program_memory_mb={"llm": 1000})
SCRIPT_CAPABILITIES: dict[str, Any] = {"runtimes": ("program",), "programs": ("llm",)}
OWNER_LIMIT_MESSAGE = (
    "the model needs at least 2,000 MiB of memory, but the owner limits the program 'llm' to 1,000 "
    "MiB; ask the owner to run `roost program allow llm` again with a higher --memory-mb"
)


@pytest.mark.parametrize(
    ("size_mb", "images", "device", "limits", "expected"),
    [
        (2000, [SCRIPT], CURRENT_DEVICE, DEFAULT_LIMITS, None),
        (2000, [SCRIPT], LIMITED_DEVICE, DEFAULT_LIMITS, OWNER_LIMIT_MESSAGE),
        (1000, [SCRIPT], LIMITED_DEVICE, DEFAULT_LIMITS, None),
        (2000, [SCRIPT, IMAGE], LIMITED_DEVICE, DEFAULT_LIMITS, None),
        (2000, [], LIMITED_DEVICE, DEFAULT_LIMITS, None),
        (2000, [SCRIPT], replace(LIMITED_DEVICE, has_gpu=True), DEFAULT_LIMITS, None),
        (20_000, [SITE_IMAGE], CURRENT_DEVICE, DEFAULT_LIMITS, None),
        (20_000, [SCRIPT], CURRENT_DEVICE, DEFAULT_LIMITS, "the device has only 16,384 MiB"),
        (
            5000,
            [IMAGE],
            CURRENT_DEVICE,
            DEFAULT_LIMITS,
            "address only 4,096 MiB; train it with a script",
        ),
        (300, [IMAGE], CURRENT_DEVICE, DEFAULT_LIMITS, None),
        (300, [IMAGE], CURRENT_DEVICE, Limits(), "a guest is limited to 256 MiB; add `auto"),
        (400, [SCRIPT], CURRENT_DEVICE, Limits(out_mb=2000), None),
        (400, [SCRIPT], CURRENT_DEVICE, None, None),
        (400, [SCRIPT], CURRENT_DEVICE, Limits(out_mb=321), "321 MiB; add `auto = true`"),
        (
            100,
            [IMAGE],
            replace(CURRENT_DEVICE, output_mb=64),
            DEFAULT_LIMITS,
            "raise ROOST_OUTPUT_MAX_MB",
        ),
    ],
)
def test_limit_is_reported_only_if_the_model_certainly_cannot_fit(
    size_mb: int, images: list[str], device: DeviceLimits, limits: Limits | None, expected: str
) -> None:
    """The message names the limit and how to raise it (ROUND-125)."""
    problem = find_fit_problem(ModelNeeds(size_mb, size_mb, size_mb, limits), images, device, None)
    assert problem is None if expected is None else expected in str(problem)


@pytest.mark.parametrize(
    ("kind", "fields", "expected"),
    [
        (RoundStart, {}, (400, 400, 400)),
        (RoundStart, {"update_type": "I8", "model_uri": "fl/models/I8/m_v0"}, (400, 100, 0)),
        (EvaluationStart, {}, (400, 400, 0)),
    ],
)
def test_compression_and_evaluation_reduce_resource_needs(
    kind: type[RoundStart], fields: dict[str, str], expected: tuple[int, int, int]
) -> None:
    """The limits are those of the binding that launches the round's tasks (ROUND-125)."""
    usual = {"round_id": "r", "model_uri": BASE, "task_wasm_image": IMAGE, "k_of_n": 1}
    start = kind.model_validate({**usual, "participants": ("a",), **fields})
    binding = BindingState(file="fl.toml", sha256="a" * 64, limits={"fl/rounds/+": DEFAULT_LIMITS})
    limits = binding_limits(WorkloadsState(bindings=(binding,)))
    model = version(0).model_copy(update={"size": 400 * MIB})
    assert ModelNeeds.of(start, model, limits) == ModelNeeds(*expected, DEFAULT_LIMITS)
    assert ModelNeeds.of(start, model.model_copy(update={"form": "json"}), limits) is None


@pytest.mark.parametrize(
    ("size_mb", "parameter_bytes", "image", "device", "disk_mb", "expected"),
    [
        (2000, 4, SCRIPT, CURRENT_DEVICE, 4000, None),
        (2000, 4, SCRIPT, CURRENT_DEVICE, 3999, "needs 4,000 MiB of free disk space"),
        (2000, 2, SCRIPT, CURRENT_DEVICE, 7999, "needs 8,000 MiB of free disk space"),
        (200, 2, IMAGE, PHONE, None, "with secure aggregation, an update has at least 400 MiB"),
        (2100, 2, IMAGE, CURRENT_DEVICE, None, "guest's output is limited to 4,096 MiB"),
        (60, 4, IMAGE, PHONE, None, None),
        (120, 8, IMAGE, PHONE, None, None),
        (120, None, IMAGE, PHONE, None, None),
        (140, None, IMAGE, PHONE, None, "64 MiB; raise ROOST_OUTPUT_MAX_MB"),
    ],
)
def test_secure_aggregation_needs_room_for_the_compact_encoding(
    size_mb: int,
    parameter_bytes: int | None,
    image: str,
    device: DeviceLimits,
    disk_mb: int | None,
    expected: str | None,
) -> None:
    """The encoding has 4 bytes per parameter (ROUND-125)."""
    usual = {"round_id": "r", "model_uri": BASE, "task_wasm_image": image, "k_of_n": 3}
    start = RoundStart.model_validate({**usual, "participants": tuple("abc"), "update_type": "sum"})
    parameters = parameter_bytes and size_mb * MIB // parameter_bytes
    model = version(0).model_copy(update={"size": size_mb * MIB, "parameters": parameters})
    needs = ModelNeeds.of(start, model, {"fl/rounds/start": DEFAULT_LIMITS})
    assert needs is not None
    problem = find_fit_problem(needs, [image], device, disk_mb)
    assert problem is None if expected is None else expected in str(problem)


def fleet_with_limited(*names: str) -> Fleet:
    """Return a fleet of a, b, c and d, in which the named devices have too little memory."""
    fleet = Fleet(versions=[version(0).model_copy(update={"size": 2000 * MIB})])
    fleet.connect_and_sync(*"abcd", limits=CURRENT_DEVICE, **SCRIPT_CAPABILITIES)
    fleet.bring_online(*names, limits=LIMITED_DEVICE, **SCRIPT_CAPABILITIES)
    fleet.handle(RoundStartsRejected(fleet.now, {}, limits={"fl/rounds/start": DEFAULT_LIMITS}))
    return fleet


def test_a_round_that_needs_an_unfit_device_fails_before_it_opens() -> None:
    """Tasks that the manager has launched are cancelled (ROUND-126)."""
    fleet = fleet_with_limited("b")
    fleet.start_round(who="ab", task_wasm_image=SCRIPT)
    fleet.task("a", TaskStatus.DISPATCHED)
    assert fleet.outcome().reason == "model_too_large"
    assert (fleet.outcome().message or "").startswith(
        f"{BASE} does not fit on b: {OWNER_LIMIT_MESSAGE}"
    )
    assert fleet.published_on("tasks/r:a/cancel")
    assert not fleet.effects_of(FetchModel)


@pytest.mark.parametrize("is_launched_first", [False, True])
def test_a_round_continues_without_an_unfit_device(is_launched_first: bool) -> None:
    """Its download is cancelled, and an unfit reserve is skipped (ROUND-126)."""
    fleet = fleet_with_limited("b", "c")
    start = RoundStart(
        round_id="r", model_uri=BASE, task_wasm_image=SCRIPT, participants=("a", "b"), k_of_n=2,
        reserve=("c", "d"),
    )  # fmt: skip
    launch = {"start": sha(start.encode().decode())}
    if is_launched_first:
        fleet.task("b", TaskStatus.DISPATCHED, **launch)
    fleet.submit_start(start)
    if not is_launched_first:
        fleet.task("b", TaskStatus.DISPATCHED, **launch)
    assert fleet.published_on("tasks/r:b/cancel")
    fleet.send_update("a")
    fleet.train("r.reserve1")
    assert fleet.outcome().verdicts == {
        "a": "accepted", "b": f"model_too_large: {OWNER_LIMIT_MESSAGE}", "d": "accepted",
    }  # fmt: skip


def test_free_disk_space_is_checked_only_before_a_devices_first_round() -> None:
    """Afterwards it is reduced by files that the next round replaces (ROUND-126)."""
    fleet = fleet_with_limited()
    fleet.start_round("first", "a", 1, task_wasm_image=SCRIPT)
    fleet.send_update("a", "first")
    for name in "ab":
        fleet.handle(TelemetryReceived(fleet.now, name, MAINS, disk_free_mb=500))
    fleet.start_round(who="ab", k=1, task_wasm_image=SCRIPT)
    assert fleet.round().status is RoundStatus.OPEN
    assert fleet.state().failed == {
        "b": "model_too_large: the model needs 2,000 MiB of free disk space, but the device has "
        "only 500 MiB; free some disk space there"
    }


def test_an_experiment_with_at_least_waits_for_devices_that_fit() -> None:
    """The message explains why the other devices are not ready (ROUND-126)."""
    fleet = fleet_with_limited("b", "c", "d")
    fleet.start_experiment(task_wasm_image=SCRIPT)
    assert "1 of 2 devices ready; the model needs at least 2,000 MiB of memory" in fleet.message
    fleet.bring_online("c", limits=CURRENT_DEVICE, **SCRIPT_CAPABILITIES)
    fleet.advance_time(5.0)
    assert fleet.invited_names("e:0001") == "ac"
