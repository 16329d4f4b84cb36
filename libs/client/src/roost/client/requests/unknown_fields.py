"""The spelling check of request fields that come from a file or a user's dictionary."""

from collections.abc import Mapping
from typing import Any

from roost.client.errors import UsageError
from roost.client.formatting.reporter import log_notice
from roost.wire.notes import Note
from roost.wire.refusal import RejectedError
from roost.wire.spelling import FieldTree, check_fields


def check_request_fields(fields: Mapping[str, Any], known: FieldTree) -> None:
    """Reject misspelled fields, and warn of other unknown ones, which are not sent."""
    if ignored := reject_misspelled_fields(fields, known):
        names = ", ".join(map(repr, ignored))
        log_notice(Note.warning(f"ignoring unknown fields: {names}"))


def reject_misspelled_fields(fields: Mapping[str, Any], known: FieldTree) -> tuple[str, ...]:
    """Raise `UsageError` for a near miss of an absent field; return the other unknown fields."""
    try:
        return check_fields(fields, known)
    except RejectedError as error:
        raise UsageError(error.detail) from None
