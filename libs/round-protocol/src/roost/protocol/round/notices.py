"""Notices and device failures, which the coordinator stores with rounds and experiments."""

import re
from collections import Counter
from collections.abc import Iterable
from enum import StrEnum
from typing import Final, Self

from pydantic import Field
from roost.wire.message import MessagePart
from roost.wire.notes import INFO, WARNING

MAX_TEXT_CHARS: Final = 1000
MAX_DEVICES: Final = 20
MAX_PER_CODE: Final = 16
"""The limit applies to each code and level, so that one noisy source cannot displace the others."""
_NUMBER: Final = re.compile(r"(?<![\w.-])-?\d+(\.\d+)?(e[+-]?\d+)?")
"""A number that is not part of a name such as `proplet-2` or `layers.0.weight`."""


class NoticeCode(StrEnum):
    """The subject of a notice. It is a string on the wire, since later releases may add codes."""

    PREPARATION = "preparation"
    LEFT_OUT = "left_out"
    DEVICE_LEFT_OUT = "device_left_out"
    LABEL_TYPE = "label_type"
    EMPTY_COLUMN = "empty_column"
    SCRIPT = "script"
    LR_SCHEDULE = "lr_schedule"
    MODEL_WORSE = "model_worse"
    CODE_MISMATCH = "code_mismatch"
    UNCHANGED = "unchanged"
    NOT_FINITE = "not_finite"
    STRATEGY_STATE = "strategy_state"
    UNTRAINED_CATEGORIES = "untrained_categories"
    SECURE_AGGREGATION = "secure_aggregation"
    STEP_BUDGET = "step_budget"
    NO_CONTRIBUTION = "no_contribution"
    NO_METRICS = "no_metrics"
    METRICS = "metrics"
    MAJORITY_CLASS = "majority_class"
    LAST_VALUE = "last_value"
    STILL_IMPROVING = "still_improving"
    PROMOTION = "promotion"
    EXTENSION = "extension"
    RETRY = "retry"
    RESUMED = "resumed"
    SKIPPED_ROWS = "skipped_rows"
    OLDER_BASE = "older_base"
    UNREAD_SETTINGS = "unread_settings"
    OMITTED = "omitted"


class Notice(MessagePart):
    """A note or warning from a request's preparation, a script or the coordinator."""

    code: str = Field(description="its subject, such as preparation, script or model_worse")
    level: str = Field(description="info or warning")
    text: str
    devices: tuple[str, ...] = Field(
        default=(), description=f"up to {MAX_DEVICES} devices that it concerns, if any"
    )
    more_devices: bool = Field(default=False, description="whether `devices` is truncated")

    @classmethod
    def of(cls, code: str, text: str, devices: Iterable[str] = (), level: str = WARNING) -> Self:
        """Create a notice, truncating its text and its list of devices."""
        names = sorted(set(devices))
        if len(text) > MAX_TEXT_CHARS:
            text = text[: MAX_TEXT_CHARS - 1] + "…"
        return cls(
            code=str(code),
            level=level,
            text=text.encode(errors="replace").decode(),
            devices=tuple(names[:MAX_DEVICES]),
            more_devices=len(names) > MAX_DEVICES,
        )

    @classmethod
    def info(cls, text: str) -> "Notice":
        """Create a plain note for display. Unlike `of`, keep its whole text."""
        return cls.model_construct(code=str(NoticeCode.PREPARATION), level=INFO, text=text)

    @classmethod
    def warning(
        cls, text: str, devices: Iterable[str] = (), code: str = NoticeCode.PREPARATION
    ) -> "Notice":
        """Create a warning for display. Unlike `of`, keep its whole text."""
        return cls.model_construct(code=str(code), level=WARNING, text=text, devices=tuple(devices))

    @property
    def key(self) -> tuple[str, str]:
        """The notice's identity. Rounds repeat a warning with other numbers, which are ignored."""
        is_exact = self.code in (
            NoticeCode.PREPARATION,
            NoticeCode.EMPTY_COLUMN,
            NoticeCode.RESUMED,
        )
        return self.code, self.text if is_exact else _NUMBER.sub("0", self.text)


class DeviceFailure(MessagePart):
    """The reason why a device contributed nothing to a round."""

    device: str
    round_id: str = Field(description="empty if it failed to create the initial model")
    task_id: str | None = Field(
        default=None, description="its task, whose state has any traceback; omitted if it had none"
    )
    kind: str = Field(
        description="failed: its task could not deliver; rejected: its update was rejected; "
        "missing: the round timed out waiting for it"
    )
    cause: str = Field(description="reason code, such as exit_code or not_finite")
    text: str | None = Field(default=None, description="explanation, such as the script's error")


def omission_notice() -> Notice:
    """Return the notice that stands for those beyond the limits."""
    return Notice.of(NoticeCode.OMITTED, "there were too many notices, so some are not listed")


def merge_notices(stored: Iterable[Notice], new: Iterable[Notice]) -> tuple[Notice, ...]:
    """Append notices within the limits. A repeated notice only adds its devices."""
    merged = {notice.key: notice for notice in stored}
    counts = Counter((notice.code, notice.level) for notice in merged.values())
    for notice in new:
        if (key := notice.key) in merged:
            merged[key] = _add_devices(merged[key], notice)
        elif counts[notice.code, notice.level] < MAX_PER_CODE:
            counts[notice.code, notice.level] += 1
            merged[key] = notice
        else:
            omitted = omission_notice()
            merged[omitted.key] = omitted
    return tuple(merged.values())


def _add_devices(first: Notice, repeated: Notice) -> Notice:
    names = list(dict.fromkeys((*first.devices, *repeated.devices)))
    has_more = first.more_devices or repeated.more_devices or len(names) > MAX_DEVICES
    return first.model_copy(
        update={"devices": tuple(sorted(names[:MAX_DEVICES])), "more_devices": has_more}
    )
