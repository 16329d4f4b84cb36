"""Observations of a feed's sensors, values and labels (TABLE-058, TABLE-060)."""

from dataclasses import dataclass, field
from typing import Any, Final
from zlib import crc32

from roost.tables.collecting.field_roles import is_free_text
from roost.tables.collecting.sample_declaration import Values

_SENSOR_MEMORY_S: Final = 86_400.0
_MAX_SENSORS: Final = 5
_MAX_CATEGORIES: Final = 50
_MIN_READINGS: Final = 15
_MIN_OUTCOMES: Final = 50
_MAX_OUTCOMES: Final = 500


@dataclass
class FeedWatch:
    """The observations, as JSON values.

    Attributes:
        sensors: For each user of a wildcard, such as `input co2`: the last arrival on each of its
            topics, in the order in which the topics appeared.
        contested: The users whose first sensor has reported after another one, which therefore
            is not its replacement.
        values: The checksums of each input's first distinct values.
        texts: The inputs that have had free text.
        readings: The number of observed readings.
        labeled: The number of recent samples that got a label. Older samples count less.
        unlabeled: Likewise, the number of samples that got none.
    """

    sensors: dict[str, dict[str, float]] = field(default_factory=dict)
    contested: list[str] = field(default_factory=list)
    values: dict[str, list[int]] = field(default_factory=dict)
    texts: list[str] = field(default_factory=list)
    readings: int = 0
    labeled: float = 0.0
    unlabeled: float = 0.0

    def record_sensor(self, user: str, topic: str, at: float, hold_s: float) -> bool:
        """Record a live message, and return whether its sensor is the first that still reports."""
        memory_s, known = max(_SENSOR_MEMORY_S, hold_s), self.sensors.get(user, {})
        kept = {topic, next(iter(known), topic) if user in self.contested else topic}
        recent = {t: last for t, last in known.items() if t in kept or at - last <= memory_s}
        if topic in recent or len(recent) < _MAX_SENSORS:
            recent[topic] = at
        self.sensors[user] = recent
        if is_first := topic == next(iter(recent)):
            self.contested = [other for other in self.contested if other != user]
            self.contested += [user] * (len(recent) > 1)
        return is_first

    def record_reading(self, values: Values) -> None:
        """Record which inputs vary, and which have free text."""
        self.readings += 1
        for name, value in values.items():
            if value is None:
                continue
            known, is_text = self.values.setdefault(name, []), isinstance(value, str)
            if len(known) <= (_MAX_CATEGORIES if is_text else 1):
                checksum = crc32(repr(value).encode())
                known += [checksum] * (checksum not in known)
            is_new_text = is_text and name not in self.texts
            if is_new_text and (len(known) > _MAX_CATEGORIES or is_free_text(str(value))):
                self.texts.append(name)

    def record_outcomes(self, labeled: int, unlabeled: int) -> None:
        """Record samples that have got their label, or have stopped waiting for one."""
        self.labeled, self.unlabeled = self.labeled + labeled, self.unlabeled + unlabeled
        if (total := self.labeled + self.unlabeled) > _MAX_OUTCOMES:
            self.labeled *= _MAX_OUTCOMES / total
            self.unlabeled *= _MAX_OUTCOMES / total

    @property
    def ambiguous_sensors(self) -> dict[str, list[str]]:
        """The topics of each wildcard that matches several sensors."""
        return {user: [*topics] for user, topics in self.sensors.items() if len(topics) > 1}

    @property
    def constant_inputs(self) -> list[str]:
        """The inputs that have had only one value, once there are enough readings to judge."""
        constant = [name for name, known in self.values.items() if len(known) == 1]
        return constant if self.readings >= _MIN_READINGS else []

    @property
    def lacks_labels(self) -> bool:
        """Whether most recent samples got no label."""
        return self.unlabeled >= _MIN_OUTCOMES and self.unlabeled > self.labeled

    def rename_inputs(self, names: dict[str, str], users: dict[str, str]) -> "FeedWatch":
        """Return the observations that an edit leaves valid, under their new names.

        Args:
            names: The new name of each input whose values stay the same.
            users: The new name of each user whose wildcard stays the same.
        """
        values: dict[str, Any] = {names[n]: v for n, v in self.values.items() if n in names}
        texts = [names[name] for name in self.texts if name in names]
        sensors = {users[user]: topics for user, topics in self.sensors.items() if user in users}
        contested = [users[user] for user in self.contested if user in users]
        return FeedWatch(sensors, contested, values, texts, self.readings)
