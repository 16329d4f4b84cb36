"""The rules of a protected model, whose production alias analysts cannot move (MODEL-104 ff.).

A version that an analyst publishes while the model is protected is a *proposal*, and so is every
version that derives from a proposal. An administrator accepts a proposal by promoting it.
"""

from typing import Final

from roost.protocol.round.formats.model_label import has_same_content
from roost.protocol.round.messages import ExperimentStart, ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.topics import model_name
from roost.wire.requester import Requester, analyst_name

ANALYST_PROPERTY: Final = "for-analyst"
"""The MQTT 5 user property with which the coordinator names the analyst whose work it publishes."""


def list_trusted_versions(
    line: ModelLine, requester: Requester | None, base: ModelVersion | None = None
) -> tuple[ModelVersion, ...]:
    """Return the versions that Roost may choose for a user who did not name one, oldest first.

    Args:
        line: The model's versions.
        requester: The user. Proposals are omitted unless the user is an analyst.
        base: The version that the user trains already, if any. If it is a proposal, the user has
            chosen to work with proposals.
    """
    if analyst_name(requester) is not None or (base is not None and base.proposed_by):
        return line.versions
    return tuple(version for version in line.versions if version.proposed_by is None)


def describe_skipped_proposal(
    index: ModelIndex, base_topic: str, requester: Requester | None
) -> str | None:
    """Explain why a user's newest version is not the model's latest; None for any other base."""
    name = model_name(base_topic)
    if (line := index.models.get(name)) is None:
        return None
    trusted = list_trusted_versions(line, requester)
    if not trusted or trusted[-1].topic != base_topic or trusted[-1].version == line.latest:
        return None
    return (
        f"{name} is protected, so this trains {base_topic} instead of version {line.latest}, a "
        f"proposal by analyst {line.versions[-1].proposed_by}; to accept that proposal, run "
        f"`roost model promote {name}@{line.latest}`"
    )


def is_redundant_rollback(
    line: ModelLine, latest: ModelVersion, old: ModelVersion, analyst: str | None
) -> bool:
    """Return whether the latest version already has the content that a rollback would restore.

    An analyst's rollback does not count for anyone else, because their experiments ignore it.
    """
    is_ignored = latest.proposed_by is not None and analyst is None and old.proposed_by is None
    return not is_ignored and has_same_content(line, latest, old)


def find_promotion_refusal(
    topic: str, analyst: str | None, proposed_by: str | None, *, is_automatic: bool
) -> str | None:
    """Return why a protected model's version cannot be promoted, or None if it can.

    Args:
        topic: The version's topic. For an experiment that has yet to train, its base version.
        analyst: The analyst who asks, or None for an administrator or an operator.
        proposed_by: The version's `proposed_by`.
        is_automatic: Whether an experiment would promote the version.
    """
    name, number = model_name(topic), topic.rpartition("_v")[2]
    command = f"`roost model promote {name}@{'VERSION' if is_automatic and analyst else number}`"
    if analyst is not None:
        remedy = "train without --promote, and ask" if is_automatic else "ask"
        return (
            f"{name} is protected, so analyst {analyst} may not promote it; {remedy} an "
            f"administrator to run {command}"
        )
    if is_automatic and proposed_by is not None:
        return (
            f"{name} is protected, and {topic} is a proposal by analyst {proposed_by}; accept it "
            f"with {command}, or train from another version"
        )
    return None


def find_protection_error(
    index: ModelIndex, request: ExperimentStart, base_topic: str, requester: Requester | None
) -> str | None:
    """Return why an experiment could promote none of the versions that it trains, or None."""
    line, base = index.models.get(model_name(base_topic)), index.find(base_topic)
    if not (request.promote and line and line.protected and base):
        return None
    analyst = analyst_name(requester)
    return find_promotion_refusal(base.topic, analyst, base.proposed_by, is_automatic=True)
