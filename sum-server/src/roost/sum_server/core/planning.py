"""The choice of a sum's plan version and mask graph, and the reports of their consequences."""

from collections.abc import Collection, Mapping

from roost.protocol.task.secure_sum.sum_graph import (
    MAX_SMALL_SUM_DEVICES,
    MaskGraph,
    describe_version_1,
    fewest_inputs,
    graph_for_inputs,
)
from roost.protocol.task.secure_sum.sums import DeviceKeys, OrderSum, SummingDevice, SumPlan
from roost.sum_server.core.outgoing_messages import get_sum_plan
from roost.sum_server.core.states import Sum
from roost.sums.plan import make_plan


def describe_outdated_devices(keys: Mapping[str, DeviceKeys]) -> str | None:
    """Return a notice about the devices that restrict a large sum to plan version 1, or None."""
    outdated = [name for name, own in keys.items() if own.is_outdated]
    if not outdated or len(keys) <= MAX_SMALL_SUM_DEVICES:
        return None
    return describe_version_1(outdated)


def plan_sum(sum_id: str, request: OrderSum, keys: Mapping[str, DeviceKeys]) -> SumPlan:
    """Plan a sum of the devices with these keys, in a version that all of them support."""
    devices = [
        SummingDevice(id=name, **own.model_dump(include=set(SummingDevice.model_fields)))
        for name, own in keys.items()
    ]
    size, graph = len(devices), None
    if size > MAX_SMALL_SUM_DEVICES and describe_outdated_devices(keys) is None:
        inputs = min(2 * size // 3, request.enough or size, request.plan_for or size)
        graph = graph_for_inputs(size, max(request.at_least, inputs))
    return make_plan(
        sum_id,
        devices,
        request.at_least,
        request.limit,
        on_demand=request.on_demand,
        graph=graph,
        value_type=request.type,
    )


def describe_exclusion(state: Sum, excluded: Collection[int]) -> str:
    """Explain why the mask graph excludes some submitted inputs, and how to avoid that."""
    plan = get_sum_plan(state).content
    size = len(plan.devices)
    fix = state.outdated
    if plan.v > 1:
        planned = fewest_inputs(size, MaskGraph(plan.pair_chance, plan.least_pairs))
        fix = (
            f"the sum was planned for {planned} or more inputs; select only devices that can submit"
        )
    return (
        f"{len(state.here)} of {size} devices submitted inputs, but {len(excluded)} of the inputs "
        "share masks with too few others to be included safely" + (f": {fix}" if fix else "")
    )
