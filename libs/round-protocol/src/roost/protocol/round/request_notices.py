"""The MQTT user property that carries a request's preparation notices (NOTICE-002).

The notes of a repeated request can differ, so they must not be part of the payload that identifies
it.
"""

import json
from collections.abc import Iterable, Sequence
from typing import Final

from roost.protocol.round.notices import Notice, NoticeCode, merge_notices, omission_notice
from roost.wire.message import Message
from roost.wire.notes import INFO, WARNING
from roost.wire.refusal import RejectedError

NOTICES_PROPERTY: Final = "notices"
_ALLOWED_CODES: Final = (
    NoticeCode.PREPARATION,
    NoticeCode.LEFT_OUT,
    NoticeCode.DEVICE_LEFT_OUT,
    NoticeCode.LABEL_TYPE,
    NoticeCode.EMPTY_COLUMN,
    NoticeCode.SCRIPT,
)


class _NoticeList(Message):
    MAX_BYTES = 16_000

    notices: tuple[Notice, ...]


def encode_notices(notices: Sequence[Notice]) -> tuple[tuple[str, str], ...]:
    """Return a request's user properties. If the notices do not fit, notes are dropped first."""
    kept, value = list(notices), _to_ascii(notices)
    while len(value) > _NoticeList.MAX_BYTES:
        kept.remove(min(reversed(kept), key=lambda notice: notice.level != INFO))
        value = _to_ascii([*kept, omission_notice()])
    return ((NOTICES_PROPERTY, value),) if notices else ()


def _to_ascii(notices: Iterable[Notice]) -> str:
    """Serialize notices without control characters, for which a broker may disconnect a client."""
    return json.dumps({"notices": [notice.model_dump(exclude_defaults=True) for notice in notices]})


def decode_notices(properties: Iterable[tuple[str, str]]) -> tuple[Notice, ...]:
    """Return the notices in a request's user properties. Invalid ones never reject the request."""
    if (value := dict(properties).get(NOTICES_PROPERTY)) is None:
        return ()
    try:
        return merge_notices((), map(_normalize, _NoticeList.decode(value.encode()).notices))
    except RejectedError as error:
        return (
            Notice.of(NoticeCode.PREPARATION, f"ignored the request's notices: {error.detail}"),
        )


def _normalize(sent: Notice) -> Notice:
    """Apply the limits, and keep a request from using the coordinator's own codes."""
    if sent.code == NoticeCode.OMITTED:
        return omission_notice()
    code = sent.code if sent.code in _ALLOWED_CODES else NoticeCode.PREPARATION
    notice = Notice.of(code, sent.text, sent.devices, INFO if sent.level == INFO else WARNING)
    return notice.model_copy(update={"more_devices": notice.more_devices or sent.more_devices})
