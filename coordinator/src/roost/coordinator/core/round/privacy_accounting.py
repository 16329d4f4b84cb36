"""Privacy accounting for rounds that use differential privacy (rules DP-010 ff.).

A version's label records the privacy spend of that version and its ancestors. Rounds that leave no
version to continue from (failed, evaluation-only or rolled back) have still read the data. Their
spend is recorded against their base model until the next version derived from it takes it over.
"""

from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.model.privacy_spend import unrecorded_spend_by_base_model
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.state import Round
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import publish_unrecorded_privacy_spend
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.privacy import Mechanisms, combine_mechanisms, subtract_mechanisms
from roost.protocol.round.refusals import NOT_LAUNCHED
from roost.protocol.round.topics import MODEL, model_name
from roost.protocol.task.report import FailureReason

_RELEASES_NOTHING: Final = frozenset(
    {
        FailureReason.DATA_REFUSED,
        FailureReason.IMAGE_REFUSED,
        FailureReason.IMAGE_UNAVAILABLE,
        FailureReason.INPUT_UNAVAILABLE,
        FailureReason.MOUNT_UNKNOWN,
    }
)
"""Failures of a task that did not start, or whose device withheld its outputs."""


def record_spend(context: RoundContext) -> None:
    """Record a round's cumulative privacy spend, if it and all its ancestors added noise."""
    round_, dp_sgd = context.round, context.round.policy.dp_sgd
    base = context.index.find(round_.model_uri) if context.index else None
    if dp_sgd is None or base is None or base.mechanisms is None:
        return
    carried = unrecorded_spend_by_base_model(context.changes).get(base.topic, ())
    privacy = compose_spend((*base.mechanisms, *carried, *round_mechanisms(context)), dp_sgd.delta)
    context.update_group("accounting", spent=privacy, carried=carried)


def carry_over_spend(changes: StateChanges, round_: Round) -> None:
    """Carry a finished round's privacy spend forward, unless its model version records it."""
    if round_.policy.dp_sgd is None:
        return
    index = changes.get(kinds.MODEL_INDEX, "")
    beside, base = dict(unrecorded_spend_by_base_model(changes)), round_.model_uri
    if round_.outcome.model_topic is None:
        own = round_mechanisms(RoundContext(changes, round_, round_.started_at))
        beside[base] = combine_mechanisms((*beside.get(base, ()), *own))
    else:
        beside[base] = subtract_mechanisms(beside.get(base, ()), round_.accounting.carried)
    if (
        round_.outcome.worse_than is not None
        and round_.needs_rollback
        and round_.accounting.spent is not None
    ):
        topic = MODEL.format(name=model_name(base), version=round_.outcome.worse_than)
        better = index.find(topic) if index else None
        since = subtract_mechanisms(
            round_.accounting.spent.gaussian, (better and better.mechanisms) or ()
        )
        beside[topic] = combine_mechanisms((*beside.get(topic, ()), *since))
    # No round can start from an evicted version, so drop its entry.
    kept = {uri: sums for uri, sums in beside.items() if sums and (not index or index.find(uri))}
    publish_unrecorded_privacy_spend(changes, kept)


def total_spend(changes: StateChanges, version: ModelVersion) -> Mechanisms:
    """Return the spend that the next round from a version would inherit."""
    carried = unrecorded_spend_by_base_model(changes).get(version.topic, ())
    return combine_mechanisms((*(version.mechanisms or ()), *carried))


def add_spend(changes: StateChanges, topic: str, spend: Mechanisms) -> None:
    """Make the next version that is derived from `topic` inherit more spend."""
    if spend:
        beside = unrecorded_spend_by_base_model(changes)
        total = combine_mechanisms((*beside.get(topic, ()), *spend))
        publish_unrecorded_privacy_spend(changes, {**beside, topic: total})


def reset_spend(changes: StateChanges, base: str) -> None:
    """Clear the privacy spend that other training runs recorded against a model's version 0.

    A fresh run does not build on them.
    """
    if base == MODEL.format(name=model_name(base), version=0):
        beside = unrecorded_spend_by_base_model(changes)
        publish_unrecorded_privacy_spend(
            changes, {topic: sums for topic, sums in beside.items() if topic != base}
        )


def round_mechanisms(context: RoundContext) -> Mechanisms:
    """Return the Gaussian mechanisms that count toward a round's privacy spend.

    There are none if it was not launched, or every device refused it.
    """
    dp_sgd = context.round.policy.dp_sgd
    is_free = context.round.outcome.reason == NOT_LAUNCHED.name or did_all_participants_refuse(
        context
    )
    return () if dp_sgd is None or is_free else dp_sgd.mechanisms()


def did_all_participants_refuse(context: RoundContext) -> bool:
    """Return whether every participant refused the round, so that it spent no privacy budget."""
    round_ = context.round
    if round_.tally.updates or not 0 < round_.tally.invited <= round_.tally.failures:
        return False
    # A failure is recorded as its reason code, then a colon and the details.
    failures = (participant.failed or "" for _, participant in context.participants())
    return all(failure.partition(":")[0] in _RELEASES_NOTHING for failure in failures)
