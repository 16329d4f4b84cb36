"""The owner's options, for a proposal or for an existing declaration (TABLE-050)."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal

from roost.tables.collecting.input_choice import is_left_out, select_inputs
from roost.tables.collecting.input_names import resolve_input
from roost.tables.collecting.sample_declaration import (
    FutureLabel,
    InputSource,
    MessageLabel,
    SampleDeclaration,
    TopicLabel,
)
from roost.tables.diagnostics import TableError
from roost.wire.name_lists import quote_names


@dataclass(frozen=True)
class ProposalRequest:
    """The owner's options for a proposal.

    Attributes:
        topic: The filter of the feed.
        label: The label's key or topic; empty for a forecast or for anomaly detection.
        predict: The label's type; None decides by its values.
        leave_out: The names, paths or topics that must not be inputs.
        ranges: The valid numbers of inputs.
        forecast: The input to forecast.
        horizon: The number of readings to forecast ahead; None for 1.
        window: The number of readings in a sample; None for the default.
        publish: The topic for served models; empty for none.
        requests: The topic that served models read, which is a source only if no other topic is.
        other_labels: The filter, and the key or topic, of each label of other collections.
        inputs: The owner's choice of inputs, each as `FIELD` or `NAME=FIELD`; empty to propose.
        device_zone: The IANA name of the device's time zone.
    """

    topic: str
    label: str = ""
    predict: Literal["classes", "number"] | None = None
    leave_out: Collection[str] = ()
    ranges: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    forecast: str = ""
    horizon: int | None = None
    window: int | None = None
    publish: str = ""
    requests: str = ""
    other_labels: Collection[tuple[str, str]] = ()
    inputs: Collection[str] = ()
    device_zone: str = "UTC"


def apply_options(declaration: SampleDeclaration, request: ProposalRequest) -> SampleDeclaration:
    """Return a declaration with the request's changes, or raise `TableError` if it is invalid."""
    label, inputs = declaration.label, dict(declaration.inputs)
    if request.inputs:
        listed = select_inputs(request.inputs, inputs)
        # Dropping deletes stored values, so a list of new names alone drops nothing.
        is_renaming = all("=" in option for option in request.inputs)
        others = {n: s for n, s in inputs.items() if is_renaming and s not in listed.values()}
        if taken := sorted(n for n, source in listed.items() if inputs.get(n, source) != source):
            raise TableError(
                f"--inputs uses the name of the input {taken[0]!r}; choose another, or rename or "
                "drop that input first"
            )
        inputs = _keep_order(listed | others, inputs)
    if isinstance(label, FutureLabel):
        # The input to forecast may have a new name, and need not be listed.
        source = declaration.inputs.get(label.input)
        name = next((name for name in inputs if inputs[name] is source), label.input)
        inputs |= {name: source} if source else {}
        label = FutureLabel(name, request.horizon or label.horizon)
    inputs = {n: s for n, s in inputs.items() if not is_left_out(n, s, request.leave_out)}
    ranges = dict(request.ranges)
    if isinstance(label, MessageLabel | TopicLabel):
        valid = ranges.pop(label.name, label.range)
        label = replace(label, predict=request.predict or label.predict, range=valid)
    ranges = {resolve_input(name, inputs): valid for name, valid in ranges.items()}
    target = resolve_input(request.forecast, inputs)
    for option, names in (("--range", ranges), ("--forecast", [target])):
        if unknown := sorted({*names} - {"", *inputs}):
            raise TableError(
                f"{option} names {unknown[0]!r}, which is not an input; the inputs are "
                f"{quote_names([*inputs])}"
            )
    inputs = {name: replace(s, range=ranges.get(name, s.range)) for name, s in inputs.items()}
    changed = replace(
        declaration, inputs=inputs, label=label, window=request.window or declaration.window
    )
    dropped = {s.topic for s in declaration.inputs.values()} - {s.topic for s in inputs.values()}
    if inputs and changed.trigger in dropped and not isinstance(label, MessageLabel):
        # The trigger may be a log, so the input that is held most briefly replaces it.
        changed = replace(changed, trigger=min(inputs.values(), key=lambda s: s.hold_s).topic)
    zones = {t: z for t, z in changed.zones.items() if t not in dropped or t in changed.patterns}
    return SampleDeclaration.from_json(replace(changed, zones=zones).to_json())


def _keep_order(
    inputs: Mapping[str, InputSource], earlier: Mapping[str, InputSource]
) -> dict[str, InputSource]:
    """Return inputs in their earlier order, because the first selects the sensor of a trigger."""
    sources = [*earlier.values()]
    return dict(sorted(inputs.items(), key=lambda item: sources.index(item[1])))


def list_requested_fields(request: ProposalRequest) -> list[str]:
    """Return the fields in `--inputs`, without their new names."""
    return [option.rpartition("=")[2] for option in request.inputs]
