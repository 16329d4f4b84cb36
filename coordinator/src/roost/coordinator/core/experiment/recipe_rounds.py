"""The inputs of the MLP's training recipe in an experiment's round (RECIPE-003)."""

from collections.abc import Collection
from dataclasses import replace
from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.experiment import phases
from roost.coordinator.core.experiment.start_requests import awaits_fit, round_id_of
from roost.coordinator.core.experiment.state import Experiment, Training
from roost.coordinator.core.external_state import PropletInfo
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ModelIndex, RecipePart, RoundComplete, RoundStart
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.recipe import RoundPosition, choose_parts, plan_round
from roost.protocol.round.topics import unquantized_topic

_MAX_ROUNDS_BACK: Final = 10


def apply_recipe(changes: StateChanges, experiment: Experiment, start: RoundStart) -> Training:
    """Return an experiment's training phase with the recipe's settings for its round `start`."""
    request, training = experiment.request, phases.expect(experiment, Training)
    allowed = choose_parts(dict(request))  # A resume may have changed the options.
    if allowed is None:
        return training
    parts = set(allowed).intersection(start.recipe or ())
    has_phone = any(_is_phone(changes, device) for device in start.participants)
    if has_phone or _shares_dataset(changes, experiment):
        parts.discard(RecipePart.SCAFFOLD)  # Some devices would have no stored drift (GUEST-062).
    previous = _find_previous(changes, experiment)
    last_id = round_id_of(experiment, experiment.rounds_ended)
    position = RoundPosition(
        start.model_uri,
        start.participants,
        fleet_size=len(experiment.devices.ready or request.participants),
        previous=previous,
        follows_failure=bool(experiment.rounds_ended and previous and previous.round_id != last_id),
        rounds=request.rounds if request.cron is None else None,
        is_scheduled=request.cron is not None,
        remaining=max(0, request.rounds - experiment.completed - 1),
    )
    planned = plan_round(parts, position)
    return replace(training, default_steps=planned.steps, recipe_hyperparams=planned.hyperparams)


def _is_phone(changes: StateChanges, device: str) -> bool:
    capabilities = (changes.get(kinds.PROPLET, device) or PropletInfo()).capabilities
    return capabilities.labels.get("kind") == "phone"


def _shares_dataset(changes: StateChanges, experiment: Experiment) -> bool:
    """Return whether another experiment's round competes for the guest's storage on a device."""
    request = experiment.request
    return any(
        other.experiment_id != experiment.experiment_id
        and isinstance(other.phase, Training)
        and not awaits_fit(other)
        and dataset_name(other.request) == dataset_name(request)
        and _may_share_devices(other.request.participants, request.participants)
        for other in changes.all(kinds.EXPERIMENT).values()
    )


def _may_share_devices(first: Collection[str], second: Collection[str]) -> bool:
    """Return whether two lists overlap. An empty one is filled before each round."""
    return not (first and second and set(first).isdisjoint(second))


def _find_previous(changes: StateChanges, experiment: Experiment) -> RoundComplete | None:
    """Return the experiment's latest completed round, or else the one that trained its base."""
    numbers = range(experiment.rounds_ended, 0, -1)[:_MAX_ROUNDS_BACK]
    round_ids = [round_id_of(experiment, number) for number in numbers]
    index = changes.get(kinds.MODEL_INDEX, "") or ModelIndex()
    if base := index.find(unquantized_topic(experiment.model_uri)):
        round_ids.append(base.publish_id)
    stored = filter(None, (changes.get(kinds.OUTCOME, round_id) for round_id in round_ids))
    outcomes = (RoundComplete.decode(outcome.payload.encode()) for outcome in stored)
    return next((outcome for outcome in outcomes if outcome.model_topic), None)
