"""Messages for the cases in which secure aggregation differs from a plain round (UPDATE-023)."""

from collections.abc import Iterator
from typing import Final

from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.protocol.round.formats.secure_aggregation_extension import (
    FixedPointOverflow,
    SecureTotalExtension,
)
from roost.protocol.round.formats.secure_aggregation_total import max_samples_per_device
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.metric_limits import MAX_METRICS
from roost.wire.name_lists import abbreviate_names

_MAX_NAMES_SHOWN: Final = 3


def find_encoding_error(context: RoundContext, total: SecureSum) -> str | None:
    """Return an error message if a total that should be wide has mixed or truncated inputs."""
    is_cut = total.unextended or (total.is_wide and total.extension is None)
    if not is_cut or context.round.is_evaluation:
        return None
    if RoundStart.decode(context.start_payload.encode()).sum_encoding != "wide":
        return None
    shorter = abbreviate_names(total.unextended, _MAX_NAMES_SHOWN) or "all devices"
    return (
        f"the inputs of {shorter} are too short, so at least one participant did not use the wide "
        "encoding: upgrade Roost in every participant's program, or use --sum-encoding compatible"
    )


def find_overflow_error(context: RoundContext) -> str | None:
    """Return an error message if a device's update overflowed secure aggregation's encoding.

    The device clipped a change, so the total cannot become a model. Otherwise return None.
    """
    extension = context.secure_sum.extension if context.secure_sum else None
    if extension is None or not extension.overflow.devices:
        return None
    return (
        f"{_describe_location(context, extension.overflow)} changed by more than secure "
        f"aggregation can hold (samples times change must be at most {extension.limit:.2g}): "
        "standardize the features, or leave the tensor on the devices with `keep=` in the script"
    )


def warnings(context: RoundContext) -> Iterator[str]:
    """Yield the ways in which a completed round may differ from one without secure aggregation."""
    total = context.secure_sum
    if total is None:
        return
    if total.extension is None:
        yield _compact_warning(total, context.round.policy.max_samples)
    else:
        yield from _extension_warnings(context, total.extension)


def _compact_warning(total: SecureSum, max_samples: int) -> str:
    cause = (
        "an older training guest or roost.train on "
        f"{abbreviate_names(total.unextended, _MAX_NAMES_SHOWN)}"
        if total.unextended
        else "an older training guest or roost.train on every device, or an older "
        "federated-learning.toml on the server"
    )
    cap = max_samples_per_device(max_samples)
    return (
        f"secure aggregation used its compact encoding because of {cause}, so the result may "
        f"differ from a plain round's: a device counts with at most {cap:,} samples (fewer if "
        f"samples times change exceeds {cap:,}), very small changes lose precision, and the only "
        "metrics are accuracy and losses up to 16. To fix this, upgrade Roost there, including in "
        "the script's environment, and allow the current guest with `roost data allow`"
    )


def _extension_warnings(context: RoundContext, extension: SecureTotalExtension) -> Iterator[str]:
    if extension.capped:
        yield (
            f"{_devices(extension.capped)} had more samples than max_samples and counted with "
            f"{context.round.policy.max_samples:,}: raise max_samples to weight them fully"
        )
    if extension.underflow.devices:
        yield (
            f"{_describe_location(context, extension.underflow)} changed so little that secure "
            "aggregation kept fewer than five digits of the change; if that tensor should learn, "
            "raise the learning rate"
        )
    if extension.excluded:
        names = [f"{name} on {_devices(count)}" for name, count in extension.excluded.items()]
        metrics = abbreviate_names(names, _MAX_NAMES_SHOWN)
        yield f"the means exclude NaN, infinite or too large values of {metrics}"
    if extension.has_omitted:
        yield (
            "some metrics are missing: secure aggregation holds about 50 names of up to 64 bytes, "
            "for training and evaluation together; log fewer metrics or shorten their names"
            f". An experiment holds {MAX_METRICS} of each once a round has shown that every "
            "participant supports that"
        )


def _describe_location(context: RoundContext, out_of_range: FixedPointOverflow) -> str:
    names = [
        repr(name) for i, (name, _) in enumerate(context.base_tensors) if i in out_of_range.tensors
    ]
    tensors = abbreviate_names(names, _MAX_NAMES_SHOWN) or "a tensor"
    return f"on {_devices(out_of_range.devices)}, {tensors}"


def _devices(count: int) -> str:
    return "1 device" if count == 1 else f"{count} devices"
