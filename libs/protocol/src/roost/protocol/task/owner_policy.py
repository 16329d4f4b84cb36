"""The parts of a device owner's policy that programs and clients see (GUEST-051 ff., SUM-070)."""

import re
from collections.abc import Mapping
from typing import Annotated, Final

from pydantic import Field, StringConstraints
from roost.protocol.task.field_types import ShortText
from roost.wire.ids import ID_PATTERN, Id
from roost.wire.message import AnyJson, Count, MessagePart
from roost.wire.purposes import PURPOSE_PATTERN

POLICY_VARIABLE: Final = "ROOST_POLICY"
"""Environment variable with the owner's settings for a program: a JSON list of objects."""
GUARDED_VARIABLE: Final = "ROOST_GUARDED"
"""Environment variable with the number of the task's guarded datasets, unless it has none."""
REPORTS_VARIABLE: Final = "ROOST_REPORTS"
"""Environment variable that is "0" if the owner allows only results to leave the device."""
PURPOSES_VARIABLE: Final = "ROOST_PURPOSES"
"""Environment variable with the purposes that admitted a guest, as `NAME:LEVEL,…` (GUEST-114)."""
PURPOSE_VARIABLE: Final = "ROOST_PURPOSE"
"""Environment variable with which a request limits its guest to one purpose (GUEST-115)."""
MIN_COUNT_SETTING: Final = "min_count"
"""The setting with the lowest pooled threshold of a secure sum, which the proplet enforces."""
PRIVATE_CAUSE_FILE: Final = "private-cause"
"""The output in which a failing program gives its whole cause, for the owner alone (GUEST-118)."""
ANY_PROGRAM: Final = "program:*"
"""The reader that stands for every program and project that the owner has allowed."""
PROVENANCE: Final = "provenance"
"""The progress field in which a program describes its own code (CODE-003)."""
ID_VARIABLE: Final = "PROPLET_ID"
"""Environment variable with the device's id, the only one that may differ between partners."""
REFUSED_EXIT_CODE: Final = 77
"""The exit code with which a program refuses a task on the owner's behalf (`EX_NOPERM`)."""
FINGERPRINT_DIGITS: Final = 32
PARTNER_PATTERN: Final = rf"{ID_PATTERN}:[0-9a-f]{{{FINGERPRINT_DIGITS}}}"
MAX_PARTNERS: Final = 100
_NEEDS: Final = re.compile(rf"\[needs ({PURPOSE_PATTERN})\]$")

Partner = Annotated[str, StringConstraints(pattern=rf"^{PARTNER_PATTERN}$")]
"""A device's id and the fingerprint of its signing key, as ``NAME:FINGERPRINT``."""


def partner_name(partner: str) -> str:
    """Return the device id in a ``NAME:FINGERPRINT``."""
    return partner.partition(":")[0]


def format_purposes(levels: Mapping[str, int]) -> str:
    """Return the value of `PURPOSES_VARIABLE`."""
    return ",".join(f"{name}:{level}" for name, level in levels.items())


def find_needed_purpose(refusal: str) -> str | None:
    """Return the purpose that a guest's refusal names as `[needs NAME]`, or None (GUEST-114)."""
    match = _NEEDS.search(refusal.rstrip())
    return None if match is None else match[1]


class MountPolicy(MessagePart):
    """The settings and partners of one entry in a device owner's policy."""

    images: tuple[ShortText, ...] = Field(
        description="the programs that it applies to: `sha256:HEX`, `program:NAME` or `*`"
    )
    settings: dict[str, AnyJson] | None = Field(
        default=None, description="passed to these programs, which enforce them"
    )
    partners: tuple[Partner, ...] = Field(
        default=(), description="the devices that must be in each of their secure sums"
    )
    requesters: tuple[Id, ...] | None = Field(
        default=None, description="the only users whose tasks they run; absent if anyone may ask"
    )
    numbers: int | None = Field(
        default=None, ge=1, description="the required number of values in each of their secure sums"
    )
    purposes: dict[Id, Count] | None = Field(
        default=None,
        max_length=32,
        description="the purposes that it allows, with their levels; absent before 0.7.0",
    )
    sum_of: Count | None = Field(
        default=None,
        description="with `purposes`: the minimum number of devices in their secure sums",
    )

    @property
    def has_terms(self) -> bool:
        """Whether the entry has settings, partners, requesters or a required number of values."""
        values = (self.settings, self.requesters, self.numbers)
        return bool(self.partners) or any(value is not None for value in values)
