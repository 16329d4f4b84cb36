"""Detecting topics whose clocks disagree, from the order of their messages (TABLE-059)."""

from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from roost.tables.collecting.time_zones import MAX_CLOCK_ERROR_S, offset_of, round_offset

_MIN_GAP_S: Final = 1500.0
_MIN_STREAK: Final = 5
_MIN_STEADY_S: Final = 600.0
_MAX_TOPICS: Final = 50
ARRIVAL: Final = ""
"""The name of the device's own clock, which stands for readings without an event time."""


class Stamp(NamedTuple):
    """The time of one message.

    Attributes:
        time: The Unix time that the declaration reads from the message.
        at: The Unix time of its arrival.
        zone: The declared zone that was applied; None if the message states its own.
        offset_s: The offset of that zone from UTC.
        is_label: Whether the time names a sample, so that it may be old.
    """

    time: float
    at: float
    zone: str | None = None
    offset_s: float = 0.0
    is_label: bool = False

    @property
    def skew_s(self) -> float:
        """The seconds by which the time is ahead of the arrival."""
        return self.time - self.at


class Disagreement(NamedTuple):
    """A topic without a zone, the topic that contradicts it, and its likely offset at `at`."""

    topic: str
    other: str
    offset_s: float
    at: float


@dataclass
class ClockWatch:
    """The latest time on each topic, and the evidence against its zone, as JSON values.

    Attributes:
        stamps: The last `Stamp` of each topic.
        steady: For each topic, the skew, the first arrival and the length of its current run of
            messages with the same skew. The messages of a replay have no such run.
        ahead: For each topic, and each other topic: how often in a row, and by how many seconds,
            the first was ahead of a reading that arrived later on the second.
    """

    stamps: dict[str, Any] = field(default_factory=dict)
    steady: dict[str, Any] = field(default_factory=dict)
    ahead: dict[str, dict[str, Any]] = field(default_factory=dict)

    def record(self, topic: str, stamp: Stamp) -> None:
        """Compare the time of a live message with the latest times of the other topics."""
        if topic not in self.stamps and len(self.stamps) >= _MAX_TOPICS:
            return
        previous = Stamp(*self.stamps.pop(topic)) if topic in self.stamps else None
        # A late label is behind without an error.
        for other, earlier in () if stamp.is_label else self._read_stamps().items():
            if previous and earlier.at < previous.at:
                continue
            gaps, gap_s = self.ahead.setdefault(other, {}), earlier.skew_s - stamp.skew_s
            if earlier.time - stamp.time > _MIN_GAP_S:
                gaps[topic] = (gaps.get(topic, (0,))[0] + 1, gap_s)
            else:
                gaps.pop(topic, None)
        skew_s, since, length = self.steady.get(topic, (stamp.skew_s, stamp.at, 0))
        if abs(stamp.skew_s - skew_s) > MAX_CLOCK_ERROR_S:
            skew_s, since, length = stamp.skew_s, stamp.at, 0
        self.stamps[topic], self.steady[topic] = stamp, (skew_s, since, length + 1)

    def last_skew_s(self, topic: str) -> float | None:
        """Return the skew of a topic's last message; None before the first."""
        return Stamp(*self.stamps[topic]).skew_s if topic in self.stamps else None

    def find_disagreement(self, device_zone: str) -> Disagreement | None:
        """Return a disagreement that a zone can fix, if any."""
        stamps = self._read_stamps()
        for topic, stamp in sorted(stamps.items()):
            if self._has_wrong_zone(topic, stamp, device_zone):
                for other, reference in sorted(stamps.items()):
                    is_alike = reference.zone == stamp.zone and (
                        reference.is_label or abs(reference.skew_s - stamp.skew_s) < _MIN_GAP_S
                    )
                    if not is_alike:
                        return Disagreement(topic, other, stamp.offset_s + stamp.skew_s, stamp.at)
        for early, gaps in sorted(self.ahead.items()):
            for late, (streak, gap_s) in sorted(gaps.items()):
                suspects = [(early, late, gap_s), (late, early, -gap_s)]
                suspects = [entry for entry in suspects if stamps[entry[0]].zone is not None]
                if streak >= _MIN_STREAK and suspects:
                    topic, other, error_s = max(suspects, key=lambda s: abs(stamps[s[0]].skew_s))
                    stamp = stamps[topic]
                    return Disagreement(topic, other, stamp.offset_s + error_s, stamp.time)
        return None

    def find_doubtful_label(self) -> str:
        """Return the topic of labels that are either late by their zone's offset, or in UTC."""
        for topic, stamp in self._read_stamps().items():
            is_live_in_utc = abs(stamp.skew_s + stamp.offset_s) <= MAX_CLOCK_ERROR_S
            if stamp.is_label and stamp.offset_s > 0 and is_live_in_utc:
                return topic
        return ""

    def _has_wrong_zone(self, topic: str, stamp: Stamp, device_zone: str) -> bool:
        """Return whether a topic's messages are live, but in another zone than the declared one."""
        _, since, length = self.steady[topic]
        offset_s = stamp.offset_s + stamp.skew_s
        # A label may be late instead, but hardly by exactly the offset of the device's zone.
        is_local = round_offset(offset_s) == offset_of(device_zone, stamp.at)
        is_local &= not stamp.zone or device_zone != "UTC"
        return (
            stamp.zone is not None
            and (is_local or not stamp.is_label)
            and length >= _MIN_STREAK
            and stamp.at - since >= _MIN_STEADY_S
            and abs(stamp.skew_s) > _MIN_GAP_S
            and abs(offset_s - round_offset(offset_s)) <= MAX_CLOCK_ERROR_S
        )

    def _read_stamps(self) -> dict[str, Stamp]:
        return {topic: Stamp(*stamp) for topic, stamp in self.stamps.items()}
