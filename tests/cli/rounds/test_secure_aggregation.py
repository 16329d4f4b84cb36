"""An order becomes a private sum where devices let out nothing else of what it reads."""

from __future__ import annotations

from io import StringIO

import pytest
from roost.cli.output import CommandOutput
from roost.client.errors import UsageError
from roost.client.requests.device_warnings import report_secure_sum_requirements
from roost.client.requests.secure_aggregation import (
    apply_secure_aggregation_policies,
    required_secure_sum_devices,
)
from roost.client.requests.task_sums import require_enough_devices, use_secure_sum_if_required
from roost.protocol.round.messages import RoundStart
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.request import TaskRequest

from tests.support.partial_requests import partial_request


def card(name: str, **sums_of: int) -> Presence:
    """A device with wards and patients."""
    return Presence(
        proplet_id=name,
        status=PresenceStatus.ONLINE,
        boot_id="b",
        mounts=("patients", "wards"),
        guarded=tuple(sums_of),
        sums_of=sums_of,
    )


CARDS = [card("a", patients=3), card("b", patients=5, wards=4), card("c")]


def order(**fields: object) -> TaskRequest:
    """An order for all that reads patients, unless said otherwise."""
    task = {"task_id": "t", "image": "program:x", "proplets": "all", "mounts": ("patients",)}
    return TaskRequest.model_validate({**task, **fields}, strict=False)


def placed(request: TaskRequest) -> tuple[TaskRequest, str]:
    """What becomes of an order, and what is said of that."""
    told = StringIO()
    return use_secure_sum_if_required(CommandOutput(err=told).note, CARDS, request), told.getvalue()


@pytest.mark.parametrize(
    ("mounts", "needed"),
    [(["patients"], 5), (["patients?"], 5), (["wards"], 4), (["wards", "patients"], 5), ([], None)],
)
def test_required_sum_size_is_the_maximum_over_devices_and_mounts(
    mounts: list[str], needed: int | None
) -> None:
    """SUM-036."""
    assert required_secure_sum_devices(CARDS, mounts) == needed


def test_task_request_is_upgraded_to_a_secure_sum_with_a_note() -> None:
    """SUM-036."""
    request, told = placed(order())
    [output] = request.outputs
    assert (output.topic, output.sum and output.sum.at_least) == ("outputs/sum-server/t", 5)
    assert "require a secure sum over at least 5" in told
    request, _ = placed(order(outputs=[{"file": "n", "topic": "beds"}]))
    [output] = request.outputs
    assert (output.topic, output.sum and output.sum.at_least) == ("beds", 5)
    request, _ = placed(order(outputs=[{"file": "n", "topic": "beds", "sum": {"limit": 2.0}}]))
    [output] = request.outputs
    assert output.sum is not None
    assert (output.sum.at_least, output.sum.limit) == (5, 2.0)


@pytest.mark.parametrize(
    "fields",
    [
        {"mounts": []},
        {"proplets": ["c"]},
        {"outputs": [{"file": "n", "topic": "beds", "sum": {"at_least": 6}}]},
        {"outputs": [{"file": "n", "topic": "a"}, {"file": "n", "topic": "b"}]},
        {"outputs": [{"file": "n", "topic": "beds/{proplet}"}]},
        {"stream": {"topics": ["in"], "to": "out"}},
        {"restart": "always"},
    ],
)
def test_task_request_is_unchanged_if_an_upgrade_is_unneeded_or_impossible(
    fields: dict[str, object],
) -> None:
    request = order(**fields)
    assert placed(request) == (request, "")


TRAINED = [card("a", train=3), card("b", train=5, fruit=4), card("c")]
ALL = {"participants": ["a", "b", "c"]}
SUMMED = {**ALL, "update_type": "sum", "sum_of": 5}


@pytest.mark.parametrize(
    ("given", "becomes"),
    [
        (ALL, SUMMED),
        ({**ALL, "update_type": "sum"}, SUMMED),
        ({**ALL, "sum_of": 4}, SUMMED),
        ({**ALL, "sum_of": 6}, {**SUMMED, "sum_of": 6}),
        ({"participants": ["c"], "sum_of": 3}, {**SUMMED, "participants": ["c"], "sum_of": 3}),
        ({**ALL, "hyperparams": {"dataset": "fruit"}},
         {**SUMMED, "hyperparams": {"dataset": "fruit"}, "sum_of": 4}),
    ],
)  # fmt: skip
def test_round_is_upgraded_to_secure_aggregation_if_devices_require_it(
    given: dict[str, object], becomes: dict[str, object]
) -> None:
    """SUM-036."""
    assert apply_secure_aggregation_policies(TRAINED, partial_request(given)).fields == becomes


@pytest.mark.parametrize(
    "given",
    [
        {"participants": ["c"]},
        {**ALL, "hyperparams": {"dataset": "digits"}},
        {**ALL, "update_type": "F16"},
        {**ALL, "max_staleness": 2},
    ],
)
def test_round_is_unchanged_if_an_upgrade_is_unneeded_or_impossible(
    given: dict[str, object],
) -> None:
    """SUM-036."""
    assert apply_secure_aggregation_policies(TRAINED, partial_request(given)).fields == given


def test_sum_of_conflicts_with_another_update_type() -> None:
    """Otherwise `--sum-of` would be ignored and individual updates would be readable."""
    with pytest.raises(UsageError, match="conflicts with update_type F16"):
        apply_secure_aggregation_policies(
            TRAINED, partial_request({**ALL, "update_type": "F16", "sum_of": 5})
        )


def test_upgrade_to_secure_aggregation_is_reported_with_equivalent_options() -> None:
    """SUM-036."""
    rest = {"round_id": "r", "model_uri": "fl/models/m_v1", "k_of_n": 3}
    rest["task_wasm_image"] = "program:x"
    order = RoundStart.model_validate({**SUMMED, **rest}, strict=False)
    for given, is_told in (({}, True), ({"update_type": "sum"}, True), ({"sum_of": 5}, False)):
        told = StringIO()
        report_secure_sum_requirements(CommandOutput(err=told).note, order, partial_request(given))
        assert ("--secure-aggregation --sum-of 5" in told.getvalue()) is is_told


@pytest.mark.parametrize("where", [{"proplets": None}, {"proplets": ["a", "b"]}, {"proplets": 4}])
def test_secure_sum_with_too_few_devices_is_rejected_immediately(where: dict[str, object]) -> None:
    """The manager would launch nothing, so the command would get no response (SUM-002)."""
    request, _ = placed(order(**where))
    with pytest.raises(UsageError, match=r"at least 5 devices, but the task runs on [124]: use"):
        require_enough_devices(request)
    require_enough_devices(order(**where))
    require_enough_devices(placed(order())[0])
