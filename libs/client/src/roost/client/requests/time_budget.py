"""Default timeouts, and requests that size each device's work to a time budget (`work_s`)."""

from typing import Any

from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.client.requests.partial_request import PartialRequest
from roost.protocol.round.messages import RoundStart, Speeds, UpdateType
from roost.protocol.round.planning.device_speeds import (
    plan_steps,
    speed_record_key,
    update_scale_factors,
)
from roost.protocol.round.timeouts import (
    default_timeout_fields,
    is_large_model,
    may_outlast_timeout,
    round_timeout_s,
)
from roost.protocol.round.topics import SPEEDS


def with_default_timeout(request: PartialRequest, size: int = 0) -> PartialRequest:
    """Give a request without a timeout one that suits its `work_s` and a model of `size` bytes."""
    work_s, deadline_s = request.work_s, request.deadline_s
    waits = bool(request.experiment_id) and may_outlast_timeout(request.fields)
    if request.has_timeout or not (waits or work_s or deadline_s or is_large_model(size)):
        return request
    is_summed = request.update_type == UpdateType.SUM
    base_s = round_timeout_s(work_s or 0.0)
    timeouts = default_timeout_fields(
        size, base_s, deadline_s=deadline_s, is_summed=is_summed, waits=waits
    )
    return request.replace(**timeouts)


def step_count_fields(wire: BrokerConnection, start: RoundStart, work_s: float) -> dict[str, Any]:
    """Return the request fields that fit each participant's step count to a round's time budget."""
    speeds = get_retained(wire, SPEEDS, Speeds, name=speed_record_key(start)) or Speeds()
    steps = plan_steps(start.participants, speeds.devices, work_s)
    return {"steps": steps, "update_scales": update_scale_factors(steps, start.strategy)}
