"""The version from which an experiment resumes, for the coordinator and for dry runs (EXP-081)."""

from roost.protocol.round.formats.model_label import has_same_content
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.promotion import PromotionDecision, PromotionOutcome
from roost.protocol.round.protection import list_trusted_versions
from roost.protocol.round.publish_ids import (
    experiment_id_of,
    is_configure_publish_id,
    is_extension_publish_id,
    is_rollback_publish_id,
)
from roost.protocol.round.topics import model_name
from roost.wire.requester import Requester


def find_restored_version(
    index: ModelIndex, topic: str, experiment_id: str, requester: Requester | None
) -> str | None:
    """Return the topic with which a user has replaced an experiment's last version, or None.

    The user rolled the model back, configured it or extended it, and nothing has trained it since.
    """
    line, last = index.models.get(model_name(topic)), index.find(topic)
    if not (line and last):
        return None
    trusted = list_trusted_versions(line, requester, last)
    if has_same_content(line, newest := trusted[-1], last):
        return None
    later = (version.publish_id for version in trusted if version.version > last.version)
    runs = {experiment_id_of(id_) for id_ in later if not _is_copy(id_)}
    return newest.topic if _is_copy(newest.publish_id) and runs <= {experiment_id} else None


def _is_copy(publish_id: str) -> bool:
    """Return whether a version was derived from an earlier one without training."""
    checks = (is_rollback_publish_id, is_configure_publish_id, is_extension_publish_id)
    return any(check(publish_id) for check in checks)


def returns_to_production(
    decision: PromotionDecision | None, rounds_ended: int, *, is_scheduled: bool
) -> bool:
    """Return whether an experiment's last promotion makes it resume from production."""
    if decision is None or decision.round != rounds_ended:
        return False
    return is_scheduled or decision.outcome == PromotionOutcome.REJECTED


def is_in_lineage(version: ModelVersion, line: ModelLine, topic: str, experiment_id: str) -> bool:
    """Return whether an experiment produced a version, or its base `topic` descends from it."""
    ancestors: set[int | None] = set()
    for other in reversed(line.versions):
        if other.topic == topic or other.version in ancestors:
            ancestors.add(other.parent)
    return experiment_id_of(version.publish_id) == experiment_id or version.version in ancestors
