"""Publish ids, which show whether a round trained a version or how it was derived from another."""

from typing import Final

from roost.wire.ids import DERIVED_SEPARATOR, derive_id

_ROLLBACK: Final = "rollback"
_FINAL_FIT: Final = ".final"
CONFIGURE: Final = "configure"
"""The prefix of the publish_id of a version that changes only metadata (MODEL-122)."""
EXTEND: Final = "extend"
"""The prefix of the publish_id of a table model's version with new classes or scales."""


def experiment_id_of(round_id: str) -> str:
    """Return the id of the experiment that a round, or its version, would belong to."""
    return round_id.rpartition(DERIVED_SEPARATOR)[0]


def final_fit_id(round_id: str) -> str:
    """Return the id of the round, and so of the version, that finally fits a round's version."""
    return round_id + _FINAL_FIT


def is_final_fit_id(publish_id: str) -> bool:
    """Return whether a round or a version with this id is a final fit (SERIES-030)."""
    return publish_id.endswith(_FINAL_FIT) and DERIVED_SEPARATOR in publish_id


def rollback_publish_id(rollback_id: str) -> str:
    """Return the publish_id of the version that a rollback creates (rule MODEL-040)."""
    return derive_id(_ROLLBACK, rollback_id)


def is_rollback_publish_id(publish_id: str) -> bool:
    """Return whether the version with this publish_id was created by a rollback."""
    return publish_id.startswith(derive_id(_ROLLBACK, ""))


def is_configure_publish_id(publish_id: str) -> bool:
    """Return whether the version with this publish_id changed only its parent's metadata."""
    return publish_id.startswith(f"{CONFIGURE}-") and DERIVED_SEPARATOR not in publish_id


def is_extension_publish_id(publish_id: str) -> bool:
    """Return whether the version with this publish_id extended its parent (TABLE-070)."""
    return publish_id.startswith(f"{EXTEND}-") and DERIVED_SEPARATOR not in publish_id
