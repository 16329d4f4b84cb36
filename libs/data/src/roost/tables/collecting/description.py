"""A sample declaration in words, for its owner."""

from collections import defaultdict
from collections.abc import Iterator, Mapping

from roost.tables.collecting.sample_declaration import (
    FutureLabel,
    Label,
    MessageLabel,
    SampleDeclaration,
)
from roost.wire.topic_syntax import matches


def describe(declaration: SampleDeclaration, left_out: Mapping[str, str]) -> Iterator[str]:
    """Yield one line for each decision. `left_out` has the proposal's reasons by field."""
    for name, source in declaration.inputs.items():
        held = f", held for {source.hold_s:g} s" if source.hold_s else ""
        valid = ", from {:g} to {:g}".format(*source.range) if source.range else ""
        kind = f"{source.type} in {source.unit}" if source.unit else source.type
        yield f"input {name}: {_origin(source.topic, source.path)} ({kind}{held}{valid})"
    trigger = declaration.trigger
    when = f"at each message on {trigger}" if isinstance(trigger, str) else f"every {trigger:g} s"
    shape = "a row" if declaration.window == 1 else f"a window of {declaration.window} readings"
    clock = f"the time in {declaration.time!r}" if declaration.time else "the time of arrival"
    yield f"sample: {shape} {when}, with {clock}"
    if declaration.zone not in ("", "UTC") or declaration.zones:
        exceptions = "".join(f"; {zone} on {topic}" for topic, zone in declaration.zones.items())
        yield f"times without a zone: {declaration.zone or 'UTC'}{exceptions}"
    if declaration.readings_per_sample > 1 and isinstance(trigger, str):
        yield f"a window starts again after a pause of more than {declaration.max_gap_s:g} s"
    yield _describe_label(declaration.label)
    used = {*declaration.inputs, *(source.path for source in declaration.inputs.values())}
    groups = defaultdict[str, list[str]](list)
    for name in (name for name in left_out if name not in used):
        if "/" not in name or not any(matches(topic, name) for topic in declaration.topics):
            groups[left_out[name]].append(name)
    if groups:
        yield "left out: " + "; ".join(f"{', '.join(v)} ({why})" for why, v in groups.items())
    if declaration.publish:
        which = " whose message lacks the label" * isinstance(declaration.label, MessageLabel)
        yield f"a served model receives the samples{which} on {declaration.publish}"
    elif not isinstance(declaration.label, MessageLabel):
        yield 'no served model receives the samples; set "publish" to a topic that it reads'
    if not declaration.store:
        yield "the samples are not stored"


def _origin(topic: str, path: str) -> str:
    return f"{path!r} on {topic}" if path else topic


def _describe_label(label: Label | None) -> str:
    if label is None:
        return "label: none, for anomaly detection"
    if isinstance(label, FutureLabel):
        return f"label: the future value of {label.input}, with the horizon {label.horizon}"
    if isinstance(label, MessageLabel):
        return f"label {label.name} ({label.predict}): {label.path!r} in the same message"
    if label.id:
        target = f"the sample with the id in {label.id!r}"
    elif label.time:
        target = f"the sample at the time in {label.time!r}"
    elif label.delay_s:
        target = f"the sample {label.delay_s:g} s earlier"
    else:
        targets = {"last": "the last sample", "all": "all waiting samples"}
        target = targets.get(label.applies_to, "the next samples")
    default = "" if label.default is None else f", otherwise {label.default!r}"
    return (
        f"label {label.name} ({label.predict}): {_origin(label.topic, label.path)}, for {target}, "
        f"within {label.wait_s:g} s{default}"
    )
