"""Decides from battery, power, heat and network whether a phone may work (rules PHONE-020 ff.).

The bridge applies the policy to the last readings it received, and the phone applies it again to
its current ones. Work continues only if both allow it. ``specs/vectors/phone/policy.json`` holds
test vectors that every implementation must pass.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from roost.protocol.phone.messages import MINUTES_PER_DAY, Reading

STALE_S: Final = 900.0
LOW_BATTERY: Final = 20.0
ENOUGH_BATTERY: Final = 25.0
GOOD_BATTERY: Final = 50.0
NIGHT_FROM: Final = 22 * 60
NIGHT_UNTIL: Final = 6 * 60
HOT: Final = frozenset({"serious", "critical"})
MANUAL_AGE_FIELD: Final = "said_s"
"""The field of a reading that holds the age of a user-entered value rather than a sensor value."""


class Readiness(StrEnum):
    """A phone's readiness to work."""

    PREFERRED = "preferred"
    ELIGIBLE = "eligible"
    STANDBY = "standby"
    PAUSED = "paused"

    @property
    def allows_new_work(self) -> bool:
        """Whether new work may start."""
        return self in (Readiness.PREFERRED, Readiness.ELIGIBLE)


class Why(StrEnum):
    """The reason for a phone's readiness."""

    HEAT = "heat"
    LOW_POWER = "low_power"
    LOW_BATTERY = "low_battery"
    METERED = "metered"
    CHARGING_AT_NIGHT = "charging_at_night"
    CHARGING = "charging"
    GOOD_BATTERY = "good_battery"
    NOT_CHARGING = "not_charging"


READINESS_BY_REASON: Final[Mapping[Why, Readiness]] = {
    Why.HEAT: Readiness.PAUSED,
    Why.LOW_POWER: Readiness.PAUSED,
    Why.LOW_BATTERY: Readiness.PAUSED,
    Why.METERED: Readiness.STANDBY,
    Why.CHARGING_AT_NIGHT: Readiness.PREFERRED,
    Why.CHARGING: Readiness.ELIGIBLE,
    Why.GOOD_BATTERY: Readiness.ELIGIBLE,
    Why.NOT_CHARGING: Readiness.STANDBY,
}
"""The policy: the first reason that applies decides."""


@dataclass(frozen=True, slots=True)
class SensorValue:
    """The last known value of one sensor.

    Attributes:
        value: The value from the reading.
        at: When the value was last received, in seconds.
        since: When the value was observed. For a repeated user-entered value, this precedes ``at``.
    """

    value: Any
    at: float
    since: float


@dataclass(frozen=True, slots=True)
class SensorState:
    """The latest value of each sensor, from any source.

    Attributes:
        known: Values by the name of the field in ``Reading``.
    """

    known: dict[str, SensorValue] = field(default_factory=dict)

    def with_reading(self, reading: Reading, at: float) -> "SensorState":
        """Return a copy updated with a reading. Sensors that the reading omits keep their values.

        A user-entered value keeps its original age however often it is repeated, so any value
        observed later takes precedence (PHONE-027).
        """
        known = dict(self.known)
        for name, value in reading:
            if name == MANUAL_AGE_FIELD or value is None:
                continue
            since = at - (reading.said_s or 0.0) if name == "on_power" else at
            before = known.get(name)
            if before is not None and before.value == value:
                since = max(since, before.since)
            if before is None or since >= before.since:
                known[name] = SensorValue(value, at, since)
        return SensorState(known)

    def get(self, name: str, at: float) -> Any:
        """Return a sensor's value, or None if none was received in the last 15 minutes."""
        known = self.known.get(name)
        return known.value if known is not None and at - known.at < STALE_S else None

    def is_night(self, at: float) -> bool:
        """Return whether it is known to be night in the phone's local time."""
        minute = self.get("local_minute", at)
        if minute is None:
            return False
        now = (minute + (at - self.known["local_minute"].at) / 60) % MINUTES_PER_DAY
        return bool(now >= NIGHT_FROM or now < NIGHT_UNTIL)


@dataclass(frozen=True, slots=True)
class ReadinessDecision:
    """The policy's decision on whether a phone may work.

    Attributes:
        readiness: The phone's readiness.
        why: The deciding reason.
        low: Whether the battery was low and has not reached 25% since. Pass it to the next
            `decide_readiness`.
    """

    readiness: Readiness
    why: Why
    low: bool

    @property
    def readiness_and_reason(self) -> tuple[Readiness, Why]:
        """Whether the phone may work and why: the parts of the decision sent to the phone."""
        return (self.readiness, self.why)

    @property
    def pause(self) -> str | None:
        """The reason to pause work, or None if work may continue."""
        return self.why.value if self.readiness is Readiness.PAUSED else None


def decide_readiness(senses: SensorState, at: float, *, low: bool) -> ReadinessDecision:
    """Decide whether a phone may work now.

    Args:
        senses: The phone's latest sensor values.
        at: The current time in seconds, on the same clock as ``senses``.
        low: The previous verdict's ``low``, or False for the first verdict.
    """
    battery = senses.get("battery", at)
    if battery is not None:
        low = battery < LOW_BATTERY or (low and battery < ENOUGH_BATTERY)
    charging = bool(senses.get("on_power", at))
    applies = {
        Why.HEAT: senses.get("thermal", at) in HOT,
        Why.LOW_POWER: bool(senses.get("low_power", at)),
        Why.LOW_BATTERY: battery is not None and low,
        Why.METERED: bool(senses.get("metered", at)),
        Why.CHARGING_AT_NIGHT: charging and senses.is_night(at),
        Why.CHARGING: charging,
        Why.GOOD_BATTERY: battery is not None and battery > GOOD_BATTERY,
        Why.NOT_CHARGING: True,
    }
    why = next(reason for reason in READINESS_BY_REASON if applies[reason])
    return ReadinessDecision(READINESS_BY_REASON[why], why, low)
