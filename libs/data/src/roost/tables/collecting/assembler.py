"""Assembling samples from messages, for both collecting and serving (TABLE-051 to TABLE-053).

The assembler does no I/O and reads no clock, so the same events always give the same samples.
"""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from roost.tables.collecting.clock_watch import ARRIVAL, ClockWatch, Stamp
from roost.tables.collecting.column_changes import ColumnChanges, match_inputs
from roost.tables.collecting.feed_watch import FeedWatch
from roost.tables.collecting.message_values import (
    Message,
    as_number,
    convert,
    format_time,
    is_unavailable,
    parse_fields,
    parse_time,
    stated_offset,
)
from roost.tables.collecting.sample_declaration import (
    InputSource,
    MessageLabel,
    SampleDeclaration,
    Scalar,
    TopicLabel,
    Values,
)
from roost.tables.collecting.sensor_wildcards import WILDCARD, matches_pattern, patterns_overlap
from roost.tables.collecting.time_zones import offset_of
from roost.tables.collecting.waiting_samples import Period, Sample, WaitingSamples
from roost.tables.diagnostics import TableError

__all__ = ["Assembler", "Message", "Output", "Sample"]

_MAX_DIGESTS: Final = 200
_MAX_CATCH_UP: Final = 10_000
_MAX_ID_LENGTH: Final = 100
_NOT_PLAIN: Final = "the message is a JSON object, but the declaration has no path for it"


@dataclass
class Output:
    """The results of an event.

    Attributes:
        ready: The new samples that need a prediction.
        complete: The samples that have their label.
        refusal: The reason why the message is invalid; empty if it is valid.
    """

    ready: list[Sample] = field(default_factory=list)
    complete: list[Sample] = field(default_factory=list)
    refusal: str = ""


class _Roles(NamedTuple):
    """The inputs that a message supplies, and whether it is the trigger or a label."""

    sources: dict[str, InputSource]
    is_trigger: bool
    is_label: bool


@dataclass
class _Progress:
    """The assembler's state apart from waiting samples, as JSON values.

    Attributes:
        arrival: The device's time at the last event; None before the first.
        offset: The last message's event time minus its arrival time.
        held: The time and the last value of each input.
        digests: The digests of the last messages that had an event time.
        due: The time of the next reading of an interval.
        times: The times of the last two readings.
        run: The last consecutive readings, each as an id, a time and values.
        length: The number of readings since the last gap.
        last_id: The last id that was made from a time, and how often it was repeated.
        live_at: The device's time at the last event that was not part of a broker's backlog.
        queued_at: The arrival of the last message of the current backlog; 0 without one.
    """

    arrival: float | None = None
    offset: float = 0.0
    held: dict[str, Any] = field(default_factory=dict)
    digests: list[str] = field(default_factory=list)
    due: float | None = None
    times: list[float] = field(default_factory=list)
    run: list[Any] = field(default_factory=list)
    length: int = 0
    last_id: tuple[str, int] = ("", 0)
    live_at: float = 0.0
    queued_at: float = 0.0


class Assembler:
    """A state machine that holds the inputs' last values, and joins samples with their labels.

    Attributes:
        declaration: The rules.
        counts: The numbers of `samples`, of those that stayed `unlabeled` or `overflowed` the
            queue, of `unmatched` labels, of `duplicates`, and of readings with `missing NAME`.
            `untimed` samples and `untimed_labels` were lost for lack of a time (TABLE-056).
            `interrupted` readings are in no stored sample, because a gap came too early.
        readings: The number of readings since this object was created.
        matched_labels: Likewise, the number of labels that found a waiting sample.
        full_windows: Likewise, the readings that ended `readings_per_sample` consecutive ones.
        interrupted_windows: Likewise, the gaps that followed fewer consecutive readings.
        holds_values: Whether a sample can have values of several messages.
        watch: The observations of the feed's sensors, values and labels.
        clocks: The observations of the topics' clocks.
    """

    def __init__(self, declaration: SampleDeclaration, state: dict[str, Any] | None = None) -> None:
        """Start empty, or continue from a `state` with the same declaration."""
        self.declaration, label = declaration, declaration.label
        self.counts = Counter[str](state["counts"] if state else {})
        self.readings = self.matched_labels = self.full_windows = self.interrupted_windows = 0
        self._progress = _Progress(**state["progress"]) if state else _Progress()
        self.watch = FeedWatch(**(state or {}).get("watch", {}))
        self.clocks = ClockWatch(**(state or {}).get("clocks", {}))
        self._topic = ""
        self._queue = WaitingSamples(label, self.counts) if isinstance(label, TopicLabel) else None
        if self._queue and state and state["queue"]:
            self._queue.restore(state["queue"])
        self.holds_values = (
            declaration.readings_per_sample > 1
            or bool(self._queue)
            or any(source.hold_s for source in declaration.inputs.values())
        )
        wildcards = {WILDCARD, "+", "#"} if self.holds_values else {WILDCARD}
        self._has_wildcards = any(wildcards & {*pattern} for pattern in declaration.patterns)
        self._sources: dict[str, dict[str, InputSource]] = {}
        for name, source in declaration.inputs.items():
            self._sources.setdefault(source.topic, {})[name] = source

    @property
    def waiting(self) -> int:
        """The number of samples that wait for a label."""
        return len(self._queue.samples) if self._queue else 0

    def state(self) -> dict[str, Any]:
        """Return the state as JSON values. Serialize it before the next event."""
        queue = self._queue and self._queue.state()
        state = {"progress": vars(self._progress), "queue": queue, "counts": dict(self.counts)}
        return state | {"watch": vars(self.watch), "clocks": vars(self.clocks)}

    def with_declaration(self, new: SampleDeclaration) -> "Assembler":
        """Return an assembler for an edited declaration, with the state that is still valid."""
        old, state = self.declaration, self.state()
        is_same_clock = (old.time, old.zone, old.zones) == (new.time, new.zone, new.zones)
        names, changes = match_inputs(old, new), ColumnChanges.between(old, new)
        unchanged = {
            name: new_name
            for name, new_name in names.items()
            if _has_same_values(old.inputs[name], new.inputs[new_name])
        }
        held = {unchanged[n]: entry for n, entry in self._progress.held.items() if n in unchanged}
        kept = replace(self._progress, held=held, due=None, run=[], length=0)
        state["progress"] = vars(kept if is_same_clock else _Progress())
        watch = self.watch.rename_inputs(unchanged, _match_wildcard_users(old, new, names))
        state["watch"], state["clocks"] = vars(watch), {}
        if queue := state["queue"]:
            is_same_row = changes.apply(old.columns) == new.columns
            is_kept = is_same_row and is_same_clock and isinstance(new.label, TopicLabel)
            state["counts"]["unlabeled"] = self.counts["unlabeled"] + (
                0 if is_kept else self.waiting
            )
            queue["samples"] = [
                (deadline, sample._replace(values=changes.apply(sample.values)))
                for deadline, sample in (queue["samples"] if is_kept else ())
            ]
            # A label that reports only changes may not be repeated for days.
            is_same_state = old.time == new.time and old.label == new.label
            state["queue"] = queue if is_kept or (is_same_state and queue["current"][0]) else None
        assembler = Assembler(new, state)
        if assembler._queue and self._queue:
            assembler._queue.postpone(assembler._queue.label.wait_s - self._queue.label.wait_s)
        return assembler

    def is_due(self, at: float) -> bool:
        """Return whether `advance` has work at the device's time `at`."""
        if self.declaration.time:
            return False
        due, queue = self._progress.due, self._queue
        is_overdue = bool(queue and queue.samples and queue.samples[0][0] < at)
        if is_overdue or isinstance(self.declaration.trigger, str):
            return is_overdue
        # A reading is more than an interval away only if the clock was set back.
        return due is None or not at < due <= at + self.declaration.trigger

    def advance(self, at: float) -> Output:
        """Let the device's time pass. With event times, only messages move the time."""
        output = Output()
        if not self.declaration.time:
            self._set_arrival(at)
            self._track_backlog(at, is_queued=False)
            unlabeled = self.counts["unlabeled"]
            self._pass_time(at, output)
            self.watch.record_outcomes(len(output.complete), self.counts["unlabeled"] - unlabeled)
        return output

    def resume(self, at: float) -> None:
        """Skip a period without a connection, whose labels the broker may still deliver."""
        last = self._progress.arrival
        if last is not None and at > last and not self.declaration.time:
            self._progress.due = None
            if self._queue:
                self._queue.postpone(at - last)
        self._set_arrival(at)

    def receive(self, message: Message) -> Output:
        """Handle a message. Those on undeclared topics change nothing."""
        declaration, output, unlabeled = self.declaration, Output(), self.counts["unlabeled"]
        sources, is_trigger, is_label = self._find_roles(message)
        if not (sources or is_trigger or is_label):
            return output
        self._topic = message.topic
        self._set_arrival(message.at)
        if not (message.is_retained or declaration.time):
            self._track_backlog(message.at, is_queued=message.is_queued)
        try:
            fields = parse_fields(message.payload)
            if not self._is_duplicate(message, fields):
                now = self._time_of(message, fields, is_reading=bool(sources) or is_trigger)
                if message.is_retained:
                    self._seed(sources, fields, now, is_label=is_label)
                else:
                    self._watch_clock(message, fields, _Roles(sources, is_trigger, is_label))
                    self._handle(sources, fields, now, output, (is_trigger, is_label))
        except TableError as error:
            output.refusal = "" if message.is_retained else str(error)
        self.watch.record_outcomes(len(output.complete), self.counts["unlabeled"] - unlabeled)
        return output

    def _find_roles(self, message: Message) -> _Roles:
        declaration, topic = self.declaration, message.topic
        trigger, label = declaration.trigger, self._queue.label if self._queue else None
        sources = {
            name: source
            for pattern, group in self._sources.items()
            if matches_pattern(pattern, topic)
            for name, source in group.items()
        }
        is_trigger = isinstance(trigger, str) and matches_pattern(trigger, topic)
        is_label = label is not None and matches_pattern(label.topic, topic)
        if not (self._has_wildcards and (sources or is_trigger or is_label)):
            return _Roles(sources, is_trigger, is_label)
        fields: dict[str, Any] = {}
        with suppress(TableError):
            fields = parse_fields(message.payload)

        def accepts(user: str, pattern: str, hold_s: float, *, has_path: bool) -> bool:
            """Return whether the message's sensor is the one that a `*` stands for (TABLE-058)."""
            is_own = has_path and next(iter(self.watch.sensors.get(user, ())), topic) == topic
            # Several machines can share an MQTT filter if no value outlasts its message.
            is_shared = not hold_s and declaration.readings_per_sample == 1
            is_one_sensor = WILDCARD in pattern or (pattern != topic and not is_shared)
            if has_path and is_one_sensor and not message.is_retained:
                is_own = self.watch.record_sensor(user, topic, message.at, hold_s)
            return is_own or WILDCARD not in pattern

        sources = {
            name: source
            for name, source in sources.items()
            if accepts(f"input {name}", source.topic, source.hold_s, has_path=source.path in fields)
        }
        if label and is_label:
            hold_s = label.wait_s if label.applies_to == "next" else 0.0
            is_label = accepts("label", label.topic, hold_s, has_path=label.path in fields)
        if is_trigger and isinstance(trigger, str) and WILDCARD in trigger:
            lead = next((n for n, s in declaration.inputs.items() if s.topic == trigger), None)
            is_trigger = lead in sources if lead else accepts("trigger", trigger, 0, has_path=True)
        return _Roles(sources, is_trigger, is_label)

    def _watch_clock(self, message: Message, fields: dict[str, Any], roles: _Roles) -> None:
        """Record the time of a reading, or the time that a label names (TABLE-059)."""
        label, is_reading = (
            self._queue and self._queue.label,
            bool(roles.sources or roles.is_trigger),
        )
        path = self.declaration.time if is_reading else label.time if label else ""
        if not path and is_reading and label and label.time and not message.is_queued:
            self.clocks.record(ARRIVAL, Stamp(message.at, message.at))
        if path and not is_unavailable(fields.get(path)):
            time, zone = self._read_time(fields, path), self.declaration.zone_of(message.topic)
            stamp = Stamp(time, message.at, is_label=not is_reading)
            if stated_offset(fields[path]) is None:
                stamp = stamp._replace(zone=zone, offset_s=offset_of(zone, time))
            self.clocks.record(message.topic, stamp)

    def _read_time(self, fields: dict[str, Any], path: str) -> float:
        """Return a time in the current message. Its topic's last delay resolves a repeated hour."""
        skew_s = self.clocks.last_skew_s(self._topic)
        near = (self._progress.arrival or 0.0) + (
            self._progress.offset if skew_s is None else skew_s
        )
        if (time := parse_time(fields[path], self.declaration.zone_of(self._topic), near)) is None:
            raise TableError(f"{path!r} must be an ISO 8601 or Unix time, got {fields[path]!r:.40}")
        return time

    def _handle(
        self,
        sources: dict[str, InputSource],
        fields: dict[str, Any],
        now: float,
        output: Output,
        roles: tuple[bool, bool],
    ) -> None:
        is_trigger, is_label = roles
        if (sources or is_trigger or not self.declaration.time) and not self._period:
            self._pass_time(now, output)
        is_label_first = self._queue is not None and self._queue.label.applies_to == "next"
        if is_label and is_label_first:
            self._add_label(fields, now, output)
        own = self._hold(sources, fields, now)
        if is_trigger and (own or not sources):
            self._add_reading(now, own, fields, output)
        if is_label and not is_label_first:
            self._add_label(fields, now, output)
        label = self._queue.label if self._queue and is_label else None
        paths = [source.path for source in sources.values()] + ([label.path] if label else [])
        if paths and not own and not (label and label.path in fields):
            raise TableError(f"the message lacks {paths[0]!r}" if paths[0] else _NOT_PLAIN)

    def _set_arrival(self, at: float) -> None:
        progress = self._progress
        step = 0.0 if progress.arrival is None else min(0.0, at - progress.arrival)
        progress.arrival = at
        if step and self.declaration.time:
            progress.offset -= step
        elif step:  # The device's clock was set back, so ages and deadlines move with it.
            progress.held = {n: (time + step, value) for n, (time, value) in progress.held.items()}
            progress.due = None
            if self._queue:
                self._queue.postpone(step)

    def _track_backlog(self, at: float, *, is_queued: bool) -> None:
        progress, interval = self._progress, self.declaration.trigger
        if not is_queued:
            progress.live_at, progress.queued_at = at, 0.0
            return
        since = min(at, progress.queued_at or progress.live_at or at)
        if not isinstance(interval, str):  # The values at these times are unknown.
            self.counts["untimed"] += (skipped := int(at // interval - since // interval))
            if skipped and self._queue:
                self._queue.skip_reading()
        progress.live_at, progress.queued_at, progress.due = min(progress.live_at, at), at, None

    @property
    def _period(self) -> Period | None:
        """The bounds on the current message's time; None if the time is known."""
        progress = self._progress
        return (progress.live_at, progress.queued_at) if progress.queued_at else None

    def _is_duplicate(self, message: Message, fields: dict[str, Any]) -> bool:
        """Return whether a message repeats a recent one. Only a time or an id can prove that."""
        label = self._queue.label if self._queue else None
        keys = (self.declaration.time, *((label.id, label.time) if label else ()))
        if not any(key and fields.get(key) is not None for key in keys):
            return False
        digest = blake2b(f"{message.topic} ".encode() + message.payload, digest_size=8).hexdigest()
        if digest in self._progress.digests:
            self.counts["duplicates"] += not message.is_retained
            return True
        if not message.is_retained:  # The broker may also have queued it.
            self._progress.digests = [*self._progress.digests[1 - _MAX_DIGESTS :], digest]
        return False

    def _time_of(self, message: Message, fields: dict[str, Any], *, is_reading: bool) -> float:
        path = self.declaration.time
        if not path or is_unavailable(fields.get(path)):
            return max(0.0, message.at + self._progress.offset)
        time = self._read_time(fields, path)
        if is_reading and not message.is_retained:
            self._progress.offset = time - message.at
        return time

    def _seed(
        self, sources: dict[str, InputSource], fields: dict[str, Any], now: float, *, is_label: bool
    ) -> None:
        """Use a retained message, whose age is unknown, only where nothing else has arrived."""
        self._hold({n: s for n, s in sources.items() if n not in self._progress.held}, fields, now)
        queue = self._queue
        if is_label and queue and queue.label.applies_to == "next" and not queue.current[0]:
            self._add_label(fields, now, Output())

    def _hold(self, sources: dict[str, InputSource], fields: dict[str, Any], now: float) -> Values:
        """Store and return a message's values. An invalid value makes its input missing."""
        own: Values = {}
        problem = None
        for name, source in sources.items():
            if source.path in fields or ("" in fields and is_unavailable(fields[""])):
                try:
                    own[name] = _read_value(name, source, fields.get(source.path))
                except TableError as error:
                    own[name], problem = None, problem or error
                last = self._progress.held.get(name)
                if not (last and 0 < last[0] - now <= source.hold_s):  # Else it was overtaken.
                    self._progress.held[name] = (now, own[name])
        if problem:
            raise problem
        return own

    def _pass_time(self, now: float, output: Output) -> None:
        progress, interval = self._progress, self.declaration.trigger
        if not isinstance(interval, str):
            longest = max(interval, *(s.hold_s for s in self.declaration.inputs.values()))
            due, is_event = progress.due, bool(self.declaration.time)
            if due is not None and due - now > longest + interval:  # The sensor's clock went back.
                due = None
            # After a longer silence, or a wrong time, further readings would be invented.
            for _ in range(1 if due is None or now - due > longest else _MAX_CATCH_UP):
                # Several messages can have the event time at which a reading is due.
                if due is None or due > now or (is_event and due == now):
                    break
                self._add_reading(due, {}, {}, output)
                due += interval
            if due is None or due < now:
                due = (now // interval + (not is_event or now % interval > 0)) * interval
            progress.due = due
        if self._queue and not self.declaration.time:
            output.complete += self._queue.expire(now, float("inf"))

    def _add_reading(self, now: float, own: Values, fields: dict[str, Any], output: Output) -> None:
        declaration, progress = self.declaration, self._progress
        values: Values = {}
        for name, source in declaration.inputs.items():
            since, value = progress.held.get(name, (now, None))
            is_fresh = source.hold_s and abs(now - since) <= source.hold_s
            values[name] = own.get(name, value if is_fresh else None)
        label = declaration.label
        known = None
        if isinstance(label, MessageLabel):
            known = _read_value(label.name, label, fields.get(label.path))
        missing = [name for name, value in values.items() if value is None]
        self.counts.update(f"missing {name}" for name in missing)
        self.readings += 1
        self.watch.record_reading(values)
        step = now - progress.times[-1] if progress.times else 0.0
        progress.times = [*progress.times[-1:], now]
        if self._queue and declaration.time and len(progress.times) > 1:
            # One wrong time must not end every sample's wait.
            output.complete += self._queue.expire(min(progress.times), max(progress.times))
        is_usable = len(missing) < len(values)
        has_history = declaration.readings_per_sample > 1
        if has_history and (period := self._period) and now - period[0] > declaration.max_gap_s:
            self.counts["untimed"] += is_usable  # The backlog could hide a gap.
            is_usable = False
        interval = 0 if isinstance(declaration.trigger, str) else declaration.trigger
        limit = 1.5 * interval or declaration.max_gap_s
        if not (is_usable and 0 <= step <= limit):
            self._restart_window()
        if self._queue:
            self._queue.is_last_waiting = False
        if is_usable:
            self._add_samples((self._make_id(now, fields), now, values), known, output)

    def _restart_window(self) -> None:
        progress = self._progress
        if 0 < progress.length < self.declaration.readings_per_sample:
            self.counts["interrupted"] += progress.length
            self.interrupted_windows += 1
        progress.run, progress.length = [], 0

    def _add_samples(self, entry: tuple[Any, ...], known: Scalar | None, output: Output) -> None:
        declaration, progress, series = self.declaration, self._progress, self.declaration.series
        window, horizon = declaration.window, series.horizon if series else 0
        run = progress.run = [*progress.run, entry][-declaration.readings_per_sample :]
        progress.length += 1
        self.full_windows += progress.length >= declaration.readings_per_sample
        rows = [values for _, _, values in run]

        def is_window_end(ago: int) -> bool:
            start = progress.length - ago - window
            return start >= 0 and start % declaration.stride == 0

        if series and is_window_end(horizon) and (row := series.sample(rows)):
            id_, time, _ = run[window - 1]
            inputs = {name: row.get(name) for name in declaration.columns}
            output.complete.append(Sample(id_, time, inputs, row[series.label]))
        if not (is_window_end(0) and (values := declaration.encode_window(rows[-window:]))):
            return
        sample = Sample(entry[0], entry[1], values, known)
        self.counts["samples"] += 1
        (output.ready if known is None else output.complete).append(sample)
        if self._queue:
            output.complete += self._queue.add_sample(sample, self._period)
        elif known is None and not series:
            self.counts["unlabeled"] += 1

    def _make_id(self, now: float, fields: dict[str, Any]) -> str | int:
        given = fields.get(self.declaration.id) if self.declaration.id else None
        if type(given) in (str, int) and 0 < len(str(given)) <= _MAX_ID_LENGTH:
            return given if isinstance(given, int) else str(given)
        text, (last, repeats) = format_time(now), self._progress.last_id
        self._progress.last_id = (text, repeats := repeats + 1 if text == last else 0)
        return f"{text}+{repeats}" if repeats else text

    def _add_label(self, fields: dict[str, Any], now: float, output: Output) -> None:
        assert self._queue is not None
        label = self._queue.label
        if label.path not in fields:
            return
        key: str | float | None = now - label.delay_s if label.delay_s else None
        if (path := label.id or label.time) and fields.get(path) is None:
            raise TableError(f"the label lacks {path!r}, which names its sample")
        if path:
            key = str(fields[path]) if label.id else self._read_time(fields, path)
        value = _read_value(label.name, label, fields[label.path])
        if label.delay_s and value is not None and self._period:
            self._queue.drop_delayed_label(self._period)
        else:
            labeled = self._queue.add_label(value, key, now, self._period)
            output.complete += labeled
            self.matched_labels += bool(labeled)


def _match_wildcard_users(
    old: SampleDeclaration, new: SampleDeclaration, names: dict[str, str]
) -> dict[str, str]:
    """Return the new name of each user whose `*` must stand for the same sensor after an edit."""
    users = {
        f"input {before}": f"input {after}"
        for before, after in names.items()
        if WILDCARD in old.inputs[before].topic
        and old.inputs[before].topic == new.inputs[after].topic
    }
    topics = {
        "trigger": (old.trigger, new.trigger),
        "label": (getattr(old.label, "topic", ""), getattr(new.label, "topic", "")),
    }
    return users | {u: u for u, (a, b) in topics.items() if a == b and WILDCARD in str(a)}


def _has_same_values(old: InputSource, new: InputSource) -> bool:
    is_same_sensor = old.topic == new.topic or (
        WILDCARD in new.topic and patterns_overlap(old.topic, new.topic)
    )
    return is_same_sensor and replace(old, topic=new.topic, hold_s=new.hold_s) == new


def _read_value(
    name: str, source: InputSource | MessageLabel | TopicLabel, raw: object
) -> Scalar | None:
    kind = source.type if isinstance(source, InputSource) else source.predict
    value = convert(raw, kind, name, source.unit)
    if source.range and (number := as_number(value)) is not None:
        low, high = source.range
        if not low <= number <= high:
            raise TableError(f"{name!r} must be from {low:g} to {high:g}, got {number:g}")
    return value
