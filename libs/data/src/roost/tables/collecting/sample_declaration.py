"""The owner's declaration of how messages become samples (TABLE-050)."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import MISSING, asdict, dataclass, field, fields
from decimal import Decimal
from difflib import get_close_matches
from functools import cached_property
from typing import Any, Final, Literal, Self, TypeVar

from roost.tables.collecting.sensor_wildcards import matches_pattern, patterns_overlap, to_filter
from roost.tables.collecting.time_zones import find_zone
from roost.tables.diagnostics import TableError
from roost.tables.series_rows import SeriesSpec, window_inputs
from roost.wire.topic_syntax import find_filter_error, find_topic_error, matches

InputType = Literal["number", "words", "yes/no"]
Scalar = str | float | bool
Values = dict[str, Scalar | None]

DEFAULT_HOLD_S: Final = 600.0
MAX_INPUTS: Final = 1000
MAX_WINDOW_VALUES: Final = 100_000
RESERVED_NAMES: Final = ("", "id", "missing_inputs")
"""The names that no input can have. A served model's message uses these keys."""
_Part = TypeVar("_Part")


@dataclass(frozen=True)
class InputSource:
    """The origin of one input.

    Attributes:
        topic: A topic or filter. A `*` stands for the name of one sensor.
        path: The key in a JSON message, as `outer.inner`; empty for the whole payload.
        type: The type of its values.
        hold_s: The age at which the last value becomes missing; 0 uses it only in its own message.
        range: The lowest and highest valid number; None for any.
        unit: The text that may follow a number, such as `C` in `21.5 C`.
        free_text: Whether the owner accepts that free text becomes the categories of a model.
    """

    topic: str
    path: str = ""
    type: InputType = "number"
    hold_s: float = DEFAULT_HOLD_S
    range: tuple[float, float] | None = None
    unit: str = ""
    free_text: bool = False


@dataclass(frozen=True)
class MessageLabel:
    """A label in the message that triggers the sample. See `InputSource` for `range` and `unit`."""

    name: str
    path: str
    predict: Literal["classes", "number"] = "classes"
    range: tuple[float, float] | None = None
    unit: str = ""


@dataclass(frozen=True)
class TopicLabel:
    """A label that arrives in a separate message.

    Attributes:
        name: The label's column.
        topic: A topic or filter.
        path: The key in a JSON message; empty for the whole payload.
        predict: Whether the label is a class or a number.
        wait_s: The time for which a sample waits for its label.
        id: The path of the id of the sample that the label belongs to.
        time: The path of the time of that sample.
        delay_s: The fixed time by which a label follows its sample.
        tolerance_s: The largest distance of a sample from the time that `time` or `delay_s` gives.
        applies_to: Without those three: the `last` sample, `all` waiting samples, or the `next`
            samples until another label arrives or `wait_s` has passed.
        default: The label of a sample that has waited in vain; None discards the sample.
        range: The lowest and highest valid number; None for any.
        unit: The text that may follow a number.
    """

    name: str
    topic: str
    path: str = ""
    predict: Literal["classes", "number"] = "classes"
    wait_s: float = 86_400.0
    id: str = ""
    time: str = ""
    delay_s: float = 0.0
    tolerance_s: float = 1.0
    applies_to: Literal["last", "all", "next"] = "last"
    default: Scalar | None = None
    range: tuple[float, float] | None = None
    unit: str = ""


@dataclass(frozen=True)
class FutureLabel:
    """A label that is the value of an input `horizon` readings later."""

    input: str
    horizon: int = 1


Label = MessageLabel | TopicLabel | FutureLabel


@dataclass(frozen=True)
class SampleDeclaration:
    """The rules that turn messages into samples.

    Attributes:
        inputs: The source of each input, by name.
        trigger: The topic whose messages each make a reading, or the seconds between readings.
        label: The label; None for anomaly detection.
        time: The path of a message's event time; empty to use its arrival time.
        id: The path of the sample's id in the trigger message; empty to use the sample's time.
        window: The number of consecutive readings in a sample.
        stride: The number of readings from one sample to the next.
        max_gap_s: The longest time between consecutive readings of a window.
        publish: The local topic on which a served model receives the samples; empty for none.
        store: Whether complete samples are added to the dataset.
        zone: The zone of times that state none, as an IANA name or an offset; empty for UTC.
        zones: The zones of the topics that differ from `zone`.
    """

    inputs: Mapping[str, InputSource]
    trigger: str | float
    label: Label | None = None
    time: str = ""
    id: str = ""
    window: int = 1
    stride: int = 1
    max_gap_s: float = DEFAULT_HOLD_S
    publish: str = ""
    store: bool = True
    zone: str = ""
    zones: Mapping[str, str] = field(default_factory=dict)

    def zone_of(self, topic: str) -> str:
        """Return the zone of a topic's times that state none; empty for UTC."""
        return next((z for key, z in self.zones.items() if matches_pattern(key, topic)), self.zone)

    @cached_property
    def series(self) -> SeriesSpec | None:
        """The windows for forecasting or anomaly detection; None if messages have the label."""
        if isinstance(self.label, FutureLabel):
            return SeriesSpec(self.window, self.label.input, self.label.horizon)
        return SeriesSpec(self.window) if self.label is None else None

    @property
    def readings_per_sample(self) -> int:
        """The number of consecutive readings that a stored sample needs, including a horizon."""
        return self.window + (self.label.horizon if isinstance(self.label, FutureLabel) else 0)

    @property
    def label_column(self) -> tuple[str, Literal["classes", "number"]]:
        """The name and the type of the table's label."""
        if isinstance(self.label, MessageLabel | TopicLabel):
            return self.label.name, self.label.predict
        assert self.series is not None
        return self.series.label, "number"

    @cached_property
    def columns(self) -> dict[str, InputType]:
        """The type of each of the table's inputs, including those derived from a window."""
        examples: Values = {"number": 1.0, "words": "a", "yes/no": True}
        row = {name: examples[source.type] for name, source in self.inputs.items()}
        names = self._derive([row] * self.window) or {}
        return {name: self.inputs[name].type if name in row else "number" for name in names}

    def encode_window(self, rows: Sequence[Values]) -> Values | None:
        """Return a model's inputs for a window, or None if the value to forecast is missing."""
        values = self._derive(rows)
        return values and {name: values.get(name) for name in self.columns}

    @cached_property
    def units(self) -> dict[str, str]:
        """The units of the table's columns that have one."""
        if not isinstance(self.label, MessageLabel | TopicLabel) or self.window != 1:
            return {}
        units = {name: source.unit for name, source in self.inputs.items()}
        units[self.label.name] = self.label.unit
        return {name: unit for name, unit in units.items() if unit}

    def to_row(self, values: Values, label: Scalar | None) -> Values:
        """Return a sample as a table's row. Numbers keep their units, which a model accepts."""
        row = {**values, self.label_column[0]: label}
        for name, unit in self.units.items():
            if isinstance(number := row[name], float):
                row[name] = f"{Decimal(repr(number)):f} {unit}"
        return row

    def _derive(self, rows: Sequence[Values]) -> Values | None:
        return self.series.inputs(rows) if self.series else window_inputs(rows)

    @property
    def topics(self) -> list[str]:
        """The MQTT filters of all messages that the declaration reads."""
        return [*dict.fromkeys(map(to_filter, self.patterns))]

    @property
    def patterns(self) -> list[str]:
        """The topics as the declaration spells them."""
        topics = [source.topic for source in self.inputs.values()]
        topics += [self.trigger] if isinstance(self.trigger, str) else []
        topics += [self.label.topic] if isinstance(self.label, TopicLabel) else []
        return [*dict.fromkeys(topics)]

    @classmethod
    def from_json(cls, document: object) -> Self:
        """Parse and check a declaration, or raise `TableError` with the key that is wrong."""
        values = _check_keys(cls, document, "samples")
        values["inputs"] = {
            name: _parse(InputSource, source, f"samples.inputs.{name}")
            for name, source in values["inputs"].items()
        }
        if (label := values.get("label")) is not None:
            kind = TopicLabel if "topic" in label else MessageLabel
            values["label"] = _parse(
                FutureLabel if "input" in label else kind, label, "samples.label"
            )
        declaration = cls(**values)
        _check_inputs(declaration)
        _check_timing(declaration)
        _check_label(declaration)
        if declaration.label_column[0] in declaration.columns:
            raise TableError("samples.label has the name of an input; rename one of them")
        return declaration

    def to_json(self) -> dict[str, Any]:
        """Return the stored form, without the defaults that an owner rarely changes."""
        document = _to_json(self)
        document["inputs"] = {name: _to_json(source) for name, source in self.inputs.items()}
        return document | {"label": self.label and _to_json(self.label)}


def _to_json(part: Any) -> dict[str, Any]:
    shown = ("type", "hold_s", "predict", "wait_s", "horizon", "publish")
    defaults: dict[str, object] = {f.name: f.default for f in fields(part) if f.name not in shown}
    defaults["zones"] = {}
    return {
        key: [*value] if isinstance(value, tuple) else value
        for key, value in asdict(part).items()
        if value != defaults.get(key, MISSING)
    }


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and abs(value) < math.inf


def _is_topic(value: object) -> bool:
    return isinstance(value, str) and not (value.startswith("$") or find_filter_error(value))


def _is_zone(value: object) -> bool:
    return isinstance(value, str) and find_zone(value) is not None


def _expectation(key: str, value: Any) -> str:
    """Return what the value of a key must be, or nothing if it is valid."""
    choices = {
        "type": ("number", "words", "yes/no"),
        "predict": ("classes", "number"),
        "applies_to": ("last", "all", "next"),
    }
    if key in choices:
        return "" if value in choices[key] else "one of " + ", ".join(choices[key])
    is_pair = isinstance(value, list) and [*map(_is_number, value)] == [True, True]
    is_count = type(value) is int and value > 0
    rules = {
        "inputs": (isinstance(value, dict) and bool(value), "an object with at least one input"),
        "label": (isinstance(value, dict | None), "an object or null"),
        "topic": (_is_topic(value), "a local MQTT topic or filter"),
        "trigger": (
            _is_topic(value) or (_is_number(value) and value >= 1),
            "a topic, or an interval of at least 1 second",
        ),
        "publish": (
            value == "" or (_is_topic(value) and not find_topic_error(value)),
            "a local MQTT topic without wildcards",
        ),
        "range": (value is None or (is_pair and value[0] <= value[1]), "[MIN, MAX]"),
        "default": (isinstance(value, str | bool | None) or _is_number(value), "a label's value"),
        "zone": (_is_zone(value), 'a time zone, such as "Europe/Berlin" or "+02:00"'),
        "zones": (
            isinstance(value, dict) and all(map(_is_zone, value.values())),
            'an object with the time zone of each topic, such as {"tele/a/SENSOR": "+02:00"}',
        ),
        **dict.fromkeys(("store", "free_text"), (isinstance(value, bool), "true or false")),
        **dict.fromkeys(("window", "stride", "horizon"), (is_count, "a positive integer")),
    }
    if key.endswith("_s"):
        rules[key] = (_is_number(value) and 0 <= value < 1e10, "a number of seconds")  # noqa: PLR2004
    is_valid, expected = rules.get(key, (isinstance(value, str), "text in quotes"))
    return "" if is_valid else expected


def _check_keys(kind: Any, document: object, where: str) -> dict[str, Any]:
    if not isinstance(document, dict):
        raise TableError(f"{where} must be an object, got {json.dumps(document):.40}")
    known = [entry.name for entry in fields(kind)]
    for key, value in document.items():
        if key not in known:
            close = get_close_matches(key, known, 1)
            fix = f"did you mean {close[0]!r}?" if close else f"use {', '.join(known)}"
            raise TableError(f"{where} has the unknown key {key!r}; {fix}")
        if expected := _expectation(key, value):
            raise TableError(f"{where}.{key} must be {expected}, got {json.dumps(value):.40}")
    for entry in fields(kind):
        if entry.default is entry.default_factory is MISSING and entry.name not in document:
            raise TableError(f"{where} lacks the key {entry.name!r}; add it")
    return {key: (*value,) if isinstance(value, list) else value for key, value in document.items()}


def _parse(kind: type[_Part], document: object, where: str) -> _Part:
    return kind(**_check_keys(kind, document, where))


def _check_inputs(declaration: SampleDeclaration) -> None:
    if len(declaration.inputs) > MAX_INPUTS:
        raise TableError(f"samples.inputs has more than {MAX_INPUTS} inputs; remove some")
    trigger, label = declaration.trigger, declaration.label
    for name, source in declaration.inputs.items():
        where = f"samples.inputs.{name}"
        if name in RESERVED_NAMES or name != name.strip() or not name.isprintable():
            raise TableError(f"an input cannot have the name {name!r}; rename it")
        is_target = isinstance(label, FutureLabel) and label.input == name
        if source.type != "number" and (is_target or source.range):
            user = "a range" if source.range else "a forecast"
            raise TableError(f'{where}.type must be "number" for {user}, got {source.type!r}')
        is_in_trigger = isinstance(trigger, str) and patterns_overlap(trigger, source.topic)
        if not (source.hold_s or is_in_trigger):
            raise TableError(f"{where} is not in the trigger message; raise its hold_s above 0")
    if declaration.publish and any(matches(t, declaration.publish) for t in declaration.topics):
        raise TableError(
            f"samples.publish is {declaration.publish!r}, which the declaration also reads; "
            "choose another topic"
        )


def _check_timing(declaration: SampleDeclaration) -> None:
    for topic in declaration.zones:
        if not any(patterns_overlap(topic, read) for read in declaration.patterns):
            raise TableError(f"samples.zones has {topic!r}, which is not read; correct the topic")
    steps = declaration.label.horizon if isinstance(declaration.label, FutureLabel) else 0
    if (declaration.window + steps) * len(declaration.inputs) > MAX_WINDOW_VALUES:
        raise TableError(f"a sample has more than {MAX_WINDOW_VALUES} values; lower samples.window")
    if isinstance(declaration.trigger, str):
        return
    if declaration.id or isinstance(declaration.label, MessageLabel):
        needs = "samples.id" if declaration.id else "a label without a topic"
        raise TableError(f"{needs} is read from the trigger message; make samples.trigger a topic")


def _check_label(declaration: SampleDeclaration) -> None:
    label = declaration.label
    if isinstance(label, FutureLabel) and label.input not in declaration.inputs:
        names = ", ".join(declaration.inputs)
        raise TableError(f"samples.label.input must be one of {names}, got {label.input!r}")
    if label is None or isinstance(label, FutureLabel):
        return
    if not label.name.strip():
        raise TableError("samples.label.name is empty; name the label")
    topic = label.topic if isinstance(label, TopicLabel) else str(declaration.trigger)
    for name, source in declaration.inputs.items():
        if source.path == label.path and patterns_overlap(source.topic, topic):
            raise TableError(f"the input {name!r} is the label; remove it from samples.inputs")
    if not isinstance(label, TopicLabel):
        return
    if sum(map(bool, (label.id, label.time, label.delay_s, label.applies_to != "last"))) > 1:
        raise TableError("samples.label takes only one of id, time, delay_s and applies_to")
    if label.delay_s > label.wait_s:
        raise TableError("samples.label.delay_s exceeds its wait_s; raise wait_s")
    if label.predict == "number" and not (label.default is None or _is_number(label.default)):
        raise TableError(f"samples.label.default must be a number, got {label.default!r}")
