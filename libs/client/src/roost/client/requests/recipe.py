"""Deciding whether a request trains with its model's recipe, and with which parts (RECIPE-002)."""

from collections.abc import Mapping
from typing import Any, Final

from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection, get_retained, list_retained
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.requests.partial_request import PartialRequest
from roost.client.state.service_faults import Notify
from roost.modeling.default_hyperparams import HYPERPARAMS_KEY, RECIPE_KEY
from roost.protocol.round.feature_compatibility import SITE_IMAGE, Features
from roost.protocol.round.messages import ModelVersion, RecipePart, RefitPart, RoundComplete
from roost.protocol.round.model_types.registry import (
    DEFAULT_ARCHITECTURE,
    find_model_type,
    type_of_version,
)
from roost.protocol.round.recipe import OPTIMIZATION_SETTINGS, RoundPosition, plan_round
from roost.protocol.round.refit import choose_refit
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE
from roost.tables import TableError, schema_from_json
from roost.tables.series_rows import is_series_label

NEW_MODEL_METADATA: Final = {"architecture": DEFAULT_ARCHITECTURE, RECIPE_KEY: "1"}
"""The metadata to assume for a table model that has yet to be built."""
_FETCH_TIMEOUT_S: Final = 120.0


def find_recipe(
    request: PartialRequest, metadata: Mapping[str, Any], extra: Features = frozenset()
) -> frozenset[RecipePart] | None:
    """Return the parts of a model's recipe that a request's options allow; None for no recipe."""
    if RECIPE_KEY not in metadata or not _uses_training_guest(request):
        return None
    parts = find_model_type(metadata.get("architecture")).choose_recipe(request.fields, extra)
    # Last night's drift is stale on tonight's rows. A model from a dictionary corrects it anyway,
    # because its mean risk depends on SCAFFOLD.
    if parts and request.cron and HYPERPARAMS_KEY not in metadata:
        return parts - {RecipePart.SCAFFOLD}
    return parts


def find_refit(request: PartialRequest, metadata: Mapping[str, Any]) -> tuple[RefitPart, ...]:
    """Return how a request follows the present rows of the tables that a model was built for."""
    if "schema" not in metadata or not _uses_training_guest(request):
        return ()
    try:
        label = schema_from_json(metadata["schema"]).output.name
    except TableError:  # The devices report it when they train.
        return ()
    return choose_refit(request.fields, is_series=is_series_label(label))


def _uses_training_guest(request: PartialRequest) -> bool:
    images = set(request.task_wasm_image.split()) - {SITE_IMAGE}
    is_fitted = find_model_type(request.architecture).is_fitted
    return all(map(is_training_guest, images)) and not is_fitted


def apply_recipe(
    wire: BrokerConnection,
    request: PartialRequest,
    base: ModelVersion | None,
    extra: Features,
    tell: Notify | None,
) -> PartialRequest:
    """Add `recipe` and `refit` to a request that has its model, image and participants.

    A single round also gets its settings, which the coordinator chooses in an experiment. `base`
    is None for a table model that has yet to be built. `tell` receives a note if the request's own
    settings replace the recipe.
    """
    request = request.replace(recipe=None, refit=None)  # A copied request gets them anew.
    if tell is None and not OPTIMIZATION_SETTINGS.isdisjoint(request.hyperparams):
        return request  # Neither the recipe nor its note can apply, so no model is downloaded.
    if base is None:
        metadata: Mapping[str, Any] = NEW_MODEL_METADATA
    elif (rules := type_of_version(base).extension) and rules.scales_inputs:
        metadata = fetch_header(wire, base, _FETCH_TIMEOUT_S).metadata
    else:
        return request
    if refit := find_refit(request, metadata):
        request = request.replace(refit=refit)
    allowed = find_recipe(request, metadata, extra)
    if allowed is None:
        _report_own_settings(request, metadata, extra, tell)
        return request
    parts = tuple(sorted(allowed & _supported_parts(wire, request)))
    if request.experiment_id:
        return request.replace(recipe=parts)
    previous = None
    if base is not None:
        previous = get_retained(wire, ROUND_COMPLETE, RoundComplete, round_id=base.publish_id)
    devices = request.participants
    planned = plan_round(parts, RoundPosition(request.model_uri, devices, previous=previous))
    steps = dict.fromkeys([*devices, *(request.reserve or ())], planned.steps)
    return request.replace(
        recipe=parts,
        hyperparams={**request.hyperparams, **planned.hyperparams},
        steps=steps if planned.steps else request.steps,
    )


def _supported_parts(wire: BrokerConnection, request: PartialRequest) -> set[RecipePart]:
    """Return the parts that all of a request's devices support."""
    if SITE_IMAGE in request.task_wasm_image.split():
        return set()  # A child site passes no steps on, and its devices' guests are unknown.
    names = {*request.participants, *(request.reserve or ())}
    devices = [card for card in list_retained(wire, PRESENCE, Presence) if card.proplet_id in names]
    # A phone retains no state between rounds, which the recipe's SCAFFOLD needs.
    has_phone = any(card.labels.get("kind") == "phone" for card in devices)
    return set() if has_phone else set(RecipePart)


def _report_own_settings(
    request: PartialRequest, metadata: Mapping[str, Any], extra: Features, tell: Notify | None
) -> None:
    """Report that a request's hyperparameters turn off the whole recipe, if they do."""
    given = request.hyperparams
    if tell is None or not request.experiment_id:
        return
    others = {name: value for name, value in given.items() if name not in OPTIMIZATION_SETTINGS}
    if find_recipe(request.replace(hyperparams=others), metadata, extra) is not None:
        tell(
            f"training with your settings ({', '.join(sorted(given.keys() - others.keys()))}) "
            "instead of the default recipe, which is usually more accurate; omit them to use it"
        )
