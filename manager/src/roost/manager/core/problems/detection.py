"""All faults in the manager's stored state."""

from collections.abc import Iterator, Mapping
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.manager.core.fleet.device_faults import OFFLINE_GRACE_S, find_device_fault
from roost.manager.core.problems.device_setup import find_setup_faults
from roost.manager.core.problems.failing_tasks import find_failing_programs
from roost.manager.core.problems.schedules import find_schedule_faults
from roost.manager.core.problems.services import find_service_faults
from roost.manager.core.problems.tasks import find_failed_updates, find_waiting_tasks
from roost.manager.core.states import ENDED, KNOWN_PROPLET, SCHEDULE, TASK, KnownProplet
from roost.protocol.task.problem_codes import ProblemCode

SCANNED_KINDS: Final = (KNOWN_PROPLET, TASK, ENDED, SCHEDULE)
_COLLECTION_TEXTS: Final[Mapping[str, tuple[str, str]]] = {
    ProblemCode.INPUT_MISSING: (
        "receives no value for {inputs}",
        "Repair the sensor, or the input's topic, path or hold in the declaration",
    ),
    ProblemCode.LABELS_UNMATCHED: (
        "receives labels that match no sample",
        "Check the labels' id or time, and the wait in the declaration",
    ),
    ProblemCode.LABELS_MISSING: (
        "gets no label for most samples",
        'If the label reports only changes, set "applies_to": "next" in the declaration',
    ),
    ProblemCode.CLOCKS_DISAGREE: (
        "reads topics whose clocks disagree",
        'Set "zone" or "zones" in the declaration',
    ),
    ProblemCode.SENSORS_AMBIGUOUS: (
        "has a wildcard that matches several sensors",
        "Name one of the sensors in the declaration",
    ),
    ProblemCode.INPUTS_UNCHOSEN: (
        "waits for its owner to choose the inputs",
        "Choose them with --inputs",
    ),
    ProblemCode.FREE_TEXT_INPUT: (
        "has an input with free text, which can reach a model's categories",
        "Drop the input with --leave-out",
    ),
    ProblemCode.DECLARATION_REFUSED: ("refuses its edited declaration", "Correct the declaration"),
    ProblemCode.COLLECTION_STALLED: (
        "cannot store its readings",
        "Check the disk, the declaration, and gaps between readings, which also stop predictions",
    ),
}
"""The symptom and the remedy of each code."""


def find_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield the current faults of devices, tasks, services and schedules."""
    for id_, known in state.all(KNOWN_PROPLET).items():
        if (fault := find_device_fault(id_, known, at - OFFLINE_GRACE_S)) is not None:
            yield fault
        yield from _find_input_faults(id_, known)
    yield from find_service_faults(state, at)
    yield from find_failed_updates(state, at)
    yield from find_waiting_tasks(state)
    yield from find_schedule_faults(state)
    yield from find_setup_faults(state, at)
    yield from find_failing_programs(state, at)


def _find_input_faults(device: str, known: KnownProplet) -> Iterator[Fault]:
    """Yield the input faults that a device last reported, if their code is known (STREAM-042)."""
    for fault in known.input_faults:
        if fault.code == ProblemCode.LOCAL_BROKER_DOWN:
            fix = "Start it. On that device, `roost data local-broker` shows its settings"
            yield Fault(fault.code, "local broker", device, "is unreachable", fix)
        elif fault.code in _COLLECTION_TEXTS:
            symptom, remedy = _COLLECTION_TEXTS[fault.code]
            command = f"roost data collect --dataset {fault.dataset}"
            yield Fault(
                fault.code,
                "collection",
                f"{fault.dataset} on {device}",
                symptom.format(inputs=", ".join(fault.inputs) or "any input"),
                f"{remedy}. On that device, `{command}` has the details",
            )
