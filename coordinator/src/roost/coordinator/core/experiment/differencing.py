"""The secure sums of failed rounds, and the devices whose data a further sum would reveal.

A failed round is repeated from the same version. If its sum was unmasked, a second sum over almost
the same devices would reveal the updates of the few that differ (EXP-088).
"""

from collections.abc import Collection, Container, Sequence
from dataclasses import dataclass, replace
from typing import Final

from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit.state import FIT
from roost.coordinator.core.round.reports import participants_with_masked_updates
from roost.coordinator.core.round.task_tracking import abandons_sum
from roost.protocol.round.messages import ExperimentStart, OnTimeout, RoundStatus
from roost.protocol.round.planning.resume import (
    advise_resume,
    describe_needed_devices,
    find_needed_devices,
)
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.name_lists import abbreviate_names

MAX_RECORDED_SUMS: Final = 16
_MAX_NAMES_IN_COMMAND: Final = 100


@dataclass(frozen=True, slots=True)
class Exposure:
    """A possible sum that differs from an unmasked one by fewer devices than a sum must have.

    Attributes:
        summed: The devices of the unmasked sum.
        exposed: The devices that are in only one of the two sums.
    """

    summed: tuple[str, ...]
    exposed: tuple[str, ...]

    def __str__(self) -> str:
        """Explain whose data the next sum could reveal."""
        return (
            f"a secure sum over {abbreviate_names(self.summed)} may already have been unmasked, "
            f"so the next sum could reveal the data of {abbreviate_names(self.exposed)}"
        )


def find_exposure(
    experiment: Experiment,
    devices: Collection[str],
    sizes: range | None = None,
    removed: Container[str] = (),
) -> Exposure | None:
    """Return an exposure by a sum over all the devices, or over any number of them in `sizes`.

    An exposure of a `removed` device takes precedence.
    """
    sums, limit = experiment.devices.unmasked_sums, _min_sum_size(experiment.request)
    if not sums:
        return None
    pool, sizes = set(devices), sizes or range(len(devices), len(devices) + 1)
    if sizes.start == len(pool) and tuple(sorted(pool)) in sums:
        return None  # The repeat of a known sum reveals nothing new.
    for summed in sorted(sums, key=lambda names: not any(name in removed for name in names)):
        new, lost = sorted(pool.difference(summed)), set(summed) - pool
        droppable = sorted(summed, key=lambda name: name not in lost)
        for added in range(min(len(new) + 1, limit)):
            size = len(summed) + added
            dropped = max(len(lost), size - sizes[-1], 1 - added)
            if size - dropped >= sizes.start and added + dropped < limit:
                return Exposure(summed, tuple(sorted((*droppable[:dropped], *new[:added]))))
    return None


def list_sum_sizes(request: ExperimentStart, devices: int) -> range:
    """Return the numbers of devices that a round's sum may contain, if `devices` are selected."""
    is_lenient = request.on_timeout is OnTimeout.AGGREGATE
    needed = request.min_updates if is_lenient else request.at_least or request.k_of_n
    most = min(devices, request.participants_per_round or devices)
    return range(min(max(min(needed, request.k_of_n), _min_sum_size(request)), most), most + 1)


def advise_on_exposure(
    request: ExperimentStart, exposure: Exposure, removed: Container[str], safe: Sequence[str] = ()
) -> str:
    """Explain an exposure, and the ways in which the experiment can continue.

    Args:
        request: The experiment's request.
        exposure: What the next sum could reveal.
        removed: The devices that an operator removed.
        safe: Devices whose sum reveals nothing if it contains all of them, if these are known.
    """
    if lost := [name for name in exposure.summed if name in removed]:
        if safe:
            return f"{exposure}. Require all devices in every sum: `{_resume_with(request, safe)}`"
        missing = _min_sum_size(request) - len(exposure.exposed)
        return (
            f"{exposure}. To resume, enroll {abbreviate_names(lost)} again with its data, or add "
            f"{missing} device{'s' * (missing != 1)} with --on. A new experiment needs neither, "
            "but may reveal the same data, so ask the owners first"
        )
    command = _resume_with(request, exposure.summed)
    return f"{exposure}. Continue with exactly the devices of that sum: `{command}`"


def _resume_with(request: ExperimentStart, devices: Sequence[str]) -> str:
    """Return the command that resumes an experiment with sums of exactly these devices."""
    count = len(devices)
    names = ",".join(devices) if count <= _MAX_NAMES_IN_COMMAND else "DEVICES_OF_THAT_SUM"
    options = f"--on {names} -k {count}"
    options += f" --at-least {count}" if request.at_least else ""
    options += f" --per-round {count}" if request.participants_per_round else ""
    options += " --on-timeout fail" if request.on_timeout is OnTimeout.AGGREGATE else ""
    return f"roost experiment resume {request.experiment_id} {options}"


def describe_removal(
    experiment: Experiment, request: ExperimentStart, removed: Container[str]
) -> str | None:
    """Explain that an experiment's request needs removed devices, or return None if it does not."""
    if not (needed := find_needed_devices(request, removed)):
        return None
    left = [name for name in request.participants if name not in removed]
    exposure = find_exposure(experiment, left)
    advice = exposure and advise_on_exposure(request, exposure, removed)
    return describe_needed_devices(needed, advice or advise_resume(request, removed))


def record_unmasked_sum(experiment: Experiment, context: RoundContext) -> Experiment:
    """Record a failed training round's sum if it may have been unmasked. A new version clears all.

    A scheduled fit is exempt, because each of its runs sums the same tables again anyway.
    """
    round_, sums = context.round, experiment.devices.unmasked_sums
    is_exempt = round_.policy.is_fit and experiment.request.cron is not None
    if round_.is_evaluation or is_exempt or not round_.policy.is_summed:
        return experiment
    if round_.status is not RoundStatus.FAILED:
        sums = ()
    elif len(summed := _list_summed_devices(context)) >= _min_sum_size(experiment.request):
        sums = tuple(dict.fromkeys((tuple(sorted(summed)), *sums)))[:MAX_RECORDED_SUMS]
    return replace(experiment, devices=replace(experiment.devices, unmasked_sums=sums))


def _min_sum_size(request: ExperimentStart) -> int:
    return request.sum_of or MIN_SUM_DEVICES


def _list_summed_devices(context: RoundContext) -> Collection[str]:
    """Return the devices whose inputs the sum server has added, or will add once tasks end."""
    total, fit = context.secure_sum, context.round.fit
    if context.round.policy.is_fit:
        run = context.changes.get(FIT, context.round.round_id)
        return context.invited if (fit and fit.sums) or (run and run.has_summed) else ()
    if total is not None and total.ended:
        return () if total.problem else set(context.invited) - set(total.missing)
    masked = participants_with_masked_updates(context)
    is_open = len(masked) < context.round.tally.possible and len(masked) < context.round.policy.k
    return () if is_open and abandons_sum(context) else masked
