"""Checks of whether a model fits within a device's limits (ROUND-125).

Each check uses the least that the model can need, so a device that fails one cannot finish.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from roost.protocol.round.feature_compatibility import SITE_IMAGE
from roost.protocol.round.formats.model import ModelFormat
from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentStart,
    ModelVersion,
    RoundStart,
    UpdateType,
)
from roost.protocol.round.timeouts import is_large_model
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START, unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.request import MAX_GUEST_MB, Limits
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.workloads import WorkloadsState
from roost.wire.topic import matches

_MIB: Final = 1024 * 1024
_QUANTIZATION_RATIO: Final = 4
_COMPACT_BYTES: Final = 4
"""The size of a parameter in the smallest masked input.

Earlier guests and scripts write only this encoding, as do all under a binding without
`SUM_DEVICES`. Neither a request nor a presence shows whether a device will write a larger one.
"""
_FLOAT64_BYTES: Final = 8
_AUTO: Final = "add `auto = true` to `limits` in your copy of federated-learning.toml"
_USE_SCRIPT: Final = "train it with a script (--program)"
_COMPRESS: Final = "compress updates with --update-type"


@dataclass(frozen=True, slots=True)
class DeviceLimits:
    """The limits that a device announces in its presence. None means unknown or unlimited.

    Attributes:
        memory_mb: Its total memory in MiB.
        has_gpu: Whether it has a GPU, whose memory may hold a program's model.
        program_memory_mb: The memory limits that its owner set, by program.
        output_mb: The output limit of a phone's bridge.
    """

    memory_mb: int | None = None
    has_gpu: bool = False
    program_memory_mb: Mapping[str, int] = field(default_factory=dict)
    output_mb: int | None = None

    @classmethod
    def of(cls, presence: Presence) -> "DeviceLimits":
        """Extract the limits from a presence message."""
        return cls(
            presence.resources.memory_mb if presence.resources else None,
            presence.has_gpu,
            presence.program_memory_mb or {},
            presence.max_output_mb,
        )


@dataclass(frozen=True, slots=True)
class ModelNeeds:
    """The least that a round needs on each device.

    Attributes:
        model_mb: The size of the model in MiB.
        download_mb: The size of the file that a device downloads, which may be quantized.
        update_mb: The size of an update, or 0 if it is compressed or the round only evaluates.
        task_limits: The limits that the workload binding gives a task, or None if unknown.
        is_summed: Whether the round uses secure aggregation, whose updates are masked inputs.
    """

    model_mb: int
    download_mb: int
    update_mb: int
    task_limits: Limits | None
    is_summed: bool = False

    @classmethod
    def of(
        cls,
        request: RoundStart | ExperimentStart,
        version: ModelVersion | None,
        limits_by_topic: Mapping[str, Limits],
    ) -> "ModelNeeds | None":
        """Return the needs of a request, or None if its model is unknown or fits anywhere."""
        if version is None or version.form != ModelFormat.SAFETENSORS:
            return None
        if not is_large_model(version.size):
            return None
        size_mb, is_evaluation = version.size // _MIB, isinstance(request, EvaluationStart)
        is_quantized = unquantized_topic(request.model_uri) != request.model_uri
        is_summed = request.update_type == UpdateType.SUM
        update_mb = size_mb if request.update_type in (None, UpdateType.F32) else 0
        if is_summed:
            parameters = version.parameters or version.size // _FLOAT64_BYTES
            update_mb = parameters * _COMPACT_BYTES // _MIB
        return cls(
            size_mb,
            size_mb // _QUANTIZATION_RATIO if is_quantized else size_mb,
            0 if is_evaluation else update_mb,
            limits_by_topic.get((ROUND_EVALUATE if is_evaluation else ROUND_START).template),
            is_summed,
        )


class FitProblem(NamedTuple):
    """The reason why a model does not fit on a device, and how to resolve it."""

    reason: str
    fix: str

    def __str__(self) -> str:
        """Format the problem and its fix on one line."""
        return f"{self.reason}; {self.fix}"


class _Limit(NamedTuple):
    """A limit in MiB (None if there is none), the phrase that introduces it, and its fix."""

    mb: int | None
    source: str
    fix: str


def binding_limits(state: WorkloadsState | None) -> dict[str, Limits]:
    """Return the task limits that the manager's bindings set for rounds, by start topic."""
    return {
        start.template: limits
        for binding in (state.bindings if state else ())
        for topic, limits in (binding.limits or {}).items()
        for start in (ROUND_START, ROUND_EVALUATE)
        if matches(topic, start.template)
    }


def find_fit_problem(
    needs: ModelNeeds, images: Sequence[str], device: DeviceLimits, disk_free_mb: int | None
) -> FitProblem | None:
    """Return why a model does not fit on a device with any image, or None if it may fit.

    Args:
        needs: The needs of the round.
        images: The request's images that the device can run, in order of preference.
        device: The device's limits.
        disk_free_mb: The device's free disk space in MiB, or None if unknown.
    """
    problems = [_check_image(needs, image, device, disk_free_mb) for image in images]
    return problems[0] if problems and all(problems) else None


def _check_image(
    needs: ModelNeeds, image: str, device: DeviceLimits, disk_free_mb: int | None
) -> FitProblem | None:
    disk = _Limit(disk_free_mb, "the device has only", "free some disk space there")
    update, update_mb, disk_mb = "an update has {:,} MiB", needs.update_mb, needs.download_mb
    if needs.is_summed:
        update = "with secure aggregation, an update has at least {:,} MiB"
        disk_mb = max(disk_mb, 2 * update_mb)  # The device masks one file into another.
    checks = (
        ("the model needs at least {:,} MiB of memory", needs.model_mb, _memory_limits),
        (update, update_mb, _output_limits),
        ("the model needs {:,} MiB of free disk space", disk_mb, lambda *_: [disk]),
    )
    for template, needed_mb, find_limits in checks:
        for limit in find_limits(needs, image, device):
            if limit.mb is not None and needed_mb > limit.mb:
                reason = f"{template.format(needed_mb)}, but {limit.source} {limit.mb:,} MiB"
                return FitProblem(reason, limit.fix)
    return None


def _memory_limits(needs: ModelNeeds, image: str, device: DeviceLimits) -> list[_Limit]:
    hardware = _Limit(device.memory_mb, "the device has only", "train a smaller model")
    if not image.startswith(PROGRAM_SCHEME):
        wasm = _Limit(MAX_GUEST_MB, "a WebAssembly guest can address only", _USE_SCRIPT)
        return [wasm, hardware, *_task_limit(needs, "memory_mb", "a guest is limited to")]
    if device.has_gpu or image == SITE_IMAGE:
        return []  # The model need not be in main memory.
    name = image.removeprefix(PROGRAM_SCHEME)
    fix = f"ask the owner to run `roost program allow {name}` again with a higher --memory-mb"
    source = f"the owner limits the program {name!r} to"
    return [hardware, _Limit(device.program_memory_mb.get(name), source, fix)]


def _output_limits(needs: ModelNeeds, image: str, device: DeviceLimits) -> list[_Limit]:
    shrink = "train a smaller model" if needs.is_summed else _COMPRESS
    fix = f"raise ROOST_OUTPUT_MAX_MB of the phone bridge, or {shrink}"
    bridge = _Limit(device.output_mb, "a phone's output is limited to", fix)
    limits = [bridge, *_task_limit(needs, "out_mb", "a task's output is limited to")]
    guest = _Limit(MAX_GUEST_MB, "a WebAssembly guest's output is limited to", _USE_SCRIPT)
    return limits if image.startswith(PROGRAM_SCHEME) else [*limits, guest]


def _task_limit(needs: ModelNeeds, name: str, source: str) -> list[_Limit]:
    """Return the workload binding's limit of this name, unless it grows with the model."""
    limits = needs.task_limits
    return [] if limits is None or limits.auto else [_Limit(getattr(limits, name), source, _AUTO)]
