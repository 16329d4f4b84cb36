"""Tracking of the participants that support secure aggregation's wide encoding (UPDATE-028)."""

from collections.abc import Iterable
from dataclasses import replace

from roost.coordinator.core.experiment_state import Experiment
from roost.coordinator.core.round.context import RoundContext


def record_wide_support(experiment: Experiment, context: RoundContext) -> Experiment:
    """Update the devices known to support the wide encoding from a finished round's total.

    A total reveals only how many devices support it, so it confirms all contributors or none.
    """
    total = context.secure_sum
    if total is None or total.extension is None:
        return experiment
    contributors = set(context.invited) - set(total.missing)
    if total.extension.wide_devices != len(contributors):
        return experiment
    confirmed = dict.fromkeys(sorted(contributors), context.round.round_id)
    devices = experiment.devices
    known = {**confirmed, **devices.wide_encoding}
    return replace(experiment, devices=replace(devices, wide_encoding=known))


def all_support_wide(experiment: Experiment, round_id: str, participants: Iterable[str]) -> bool:
    """Return whether rounds before this one confirmed the wide encoding for all participants."""
    return all(
        experiment.devices.wide_encoding.get(name, round_id) != round_id for name in participants
    )
