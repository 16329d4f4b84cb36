"""The explanations of why an experiment cannot go on with the devices that it has left."""

from collections.abc import Container, Iterable

from roost.coordinator.core.experiment.state import Experiment
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.planning.resume import advise_resume, find_needed_devices
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.name_lists import abbreviate_names


def describe_removal(
    experiment: Experiment, request: ExperimentStart, removed: Container[str]
) -> str | None:
    """Explain that an experiment's request needs removed devices, or return None if it does not."""
    if not (needed := find_needed_devices(request, removed)):
        return None
    earlier = experiment.devices.unmasked_sum
    left = [name for name in earlier.devices if name not in removed] if earlier else []
    exposure = describe_exposure(experiment, left)
    advice = f"it cannot be resumed, because {exposure}" if exposure else None
    devices = f"device{'s' * (len(needed) > 1)} {abbreviate_names(needed)}"
    return f"it needs the removed {devices}; {advice or advise_resume(request, removed)}"


def describe_exposure(experiment: Experiment, devices: Iterable[str]) -> str | None:
    """Explain whose data a secure sum over these devices could reveal, or return None (EXP-088).

    The difference between two sums for one version must cover as many devices as a sum does.
    """
    earlier = experiment.devices.unmasked_sum
    if earlier is None or earlier.model_uri != (experiment.restored_uri or experiment.model_uri):
        return None
    exposed = sorted(set(earlier.devices) ^ set(devices))
    if not 0 < len(exposed) < (experiment.request.sum_of or MIN_SUM_DEVICES):
        return None
    return (
        f"a secure sum over {abbreviate_names(earlier.devices)} was already unmasked for "
        f"{earlier.model_uri}, so the next sum could reveal the data of {abbreviate_names(exposed)}"
    )
