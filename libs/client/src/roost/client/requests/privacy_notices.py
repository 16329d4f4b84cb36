"""Notices that name what a private request leaves unprotected, before it starts."""

from typing import Final

from roost.client.formatting.notices import format_notice
from roost.client.formatting.reporter import NoticeReporter, log_notice
from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.secure_aggregation import apply_secure_aggregation_policies
from roost.client.requests.tree_notices import histogram_notice
from roost.client.state.queries import model_index, online_proplets
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, ModelVersion, UpdateType
from roost.protocol.round.model_types.registry import find_model_type, type_of_version
from roost.protocol.round.objective import metric_of
from roost.protocol.round.planning.base_version import select_base_topic
from roost.protocol.round.pooled_metrics import AUC
from roost.protocol.round.privacy import format_epsilon
from roost.protocol.round.topics import unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.protocol.task.topics import PRESENCE
from roost.tables import Schema, TableError, schema_from_json
from roost.tables.schemas.schema import MIN_CATEGORY_ROWS, SchemaSource
from roost.wire.name_lists import abbreviate_names

_FETCH_TIMEOUT_S: Final = 120.0
_HELD_OUT_METRICS: Final = (
    "only devices with at least 200 rows hold out validation rows, so the held-out metrics may "
    "come from a single device; set the hyperparameter `holdout` to 0.1 to include smaller devices"
)
_REPEATED_SCORES: Final = (
    "one version may be scored in several secure sums; if their devices differ by one, the "
    "difference reveals that device's row count and scores. Use --test-on or --epsilon, or have "
    "the owners name their partners"
)
_AUC_HISTOGRAM: Final = (
    "the AUC comes from a histogram without a minimum count, so even its total reveals each "
    "evaluated row's class and nearly exact score. Someone who knows a person's inputs can then "
    "find that person's outcome. Use --objective min:loss, without the hyperparameter `auc`, to "
    "send no histogram"
)
_IN_MODEL: Final = {
    None: "the exact means, standard deviations and categories of the tables "
    "that it was built from",
    SchemaSource.SECURE_SUM: "the exact means and standard deviations over all devices, "
    "and the common categories",
    SchemaSource.ROUNDED: "rounded means and standard deviations, and the common categories",
}


def report_disclosures(
    wire: BrokerConnection, request: PartialRequest, tell: Notify | None
) -> None:
    """Report what a fully prepared private request leaves unprotected; ignore other requests.

    Args:
        wire: The connection.
        request: A round or experiment request, with a model and participants.
        tell: Receives each notice; None logs them.
    """
    if PrivacyProtection.of(dict(request)).is_private:
        for notice in disclosure_notices(request, model_schema(wire, request.model_uri)):
            (tell or log_notice)(notice)


def report_lost_guarantee(
    base: ModelVersion | None, request: PartialRequest, tell: Notify | None
) -> None:
    """Warn if a request trains a differentially private model without noise (DP-011)."""
    if base is None or base.privacy is None or request.measure_on:
        return
    # A configured or extended copy of an untrained version has spent nothing, and loses nothing.
    if base.privacy.gaussian and not PrivacyProtection.of(dict(request)).has_noise:
        NoticeReporter.of(tell).warn(
            f"{base.topic} is differentially private (epsilon "
            f"{format_epsilon(base.privacy.epsilon)}), but this request adds no noise, so the new "
            "versions will have no privacy guarantee. To keep one, use a larger --epsilon"
        )


def preview_disclosures(
    wire: BrokerConnection, request: PartialRequest, mount: str | None
) -> list[str]:
    """Return worst-case notices of what a request would leave unprotected, without sending it.

    Args:
        wire: The connection.
        request: A round or experiment request, as the user gave it.
        mount: The tables to train on, for which a missing model would be built.
    """
    name = request.model_uri or mount or DEFAULT_MODEL_NAME
    index = model_index(wire)
    if index is not None and name in index.models:
        is_fresh, promote = bool(request.fresh), bool(request.promote)
        line = index.models[name]
        name = select_base_topic(name, line, wire.requester, is_fresh=is_fresh, promote=promote)
    version = index.find(name) if index else None
    stored = type_of_version(version)
    model_type = find_model_type(request.architecture or stored.name)
    if model_type.is_fitted:
        return _preview_fit(request, model_schema(wire, name) if stored is model_type else None)
    is_new = mount is not None and "/" not in name
    if not is_new:
        cards = list_retained(wire, PRESENCE, Presence)
        invited = request.participants or online_proplets(wire, draining=False)
        hyperparams = {**({"dataset": mount} if mount else {}), **request.hyperparams}
        request = request.replace(participants=tuple(invited), hyperparams=hyperparams)
        request = apply_secure_aggregation_policies(cards, request)
    protection = PrivacyProtection.of(dict(request))
    if not protection.is_private:
        return ["this request has no privacy protection: the server sees each device's update"]
    if not is_new or PROGRAM_SCHEME in request.task_wasm_image:
        return disclosure_notices(request, model_schema(wire, name))
    has_secure_sum = protection.sum_of is not None
    return [
        setup_notice(protection, has_secure_sum=has_secure_sum),
        *disclosure_notices(request, None),
    ]


def _preview_fit(request: PartialRequest, schema: Schema | None) -> list[str]:
    """Describe what a fit of boosted trees reveals. `schema` is None if it builds its model."""
    size = request.sum_of
    is_small = size is not None and size < MIN_SUM_DEVICES
    is_masked = not (is_small or request.unmasked_histograms)
    fit = request.replace(
        update_type=UpdateType.SUM if is_masked else None,
        sum_of=MIN_SUM_DEVICES if is_masked else None,
        evaluate_every=request.evaluate_every or (1 if request.cron else None),
    )
    setup = setup_notice(PrivacyProtection.of(dict(fit)), has_secure_sum=is_masked)
    return [
        *([setup] if schema is None else []),
        format_notice(histogram_notice(request)),
        *evaluation_notices(fit, schema),
    ]


def setup_notice(protection: PrivacyProtection, *, has_secure_sum: bool) -> str:
    """Describe what leaves the devices unprotected while a private request builds its model."""
    if not has_secure_sum:
        numbers = (
            "each device also sends the rounded count, mean and standard deviation of its "
            "numeric columns"
        )
    elif protection.has_noise:
        numbers = (
            "a secure sum reveals the overall count, mean and standard deviation, computed from "
            "each device's rounded values"
        )
    else:
        numbers = (
            "a secure sum reveals the exact count, mean and standard deviation over all devices"
        )
    return (
        "to build the model, each device sends in the clear the names, kinds and units of its "
        f"columns, and the categories that at least {MIN_CATEGORY_ROWS} of its rows have (people, "
        f"with --id); {numbers}. None of this has noise, and it ends up in the model"
    )


def disclosure_notices(request: PartialRequest, schema: Schema | None) -> list[str]:
    """Describe what the rounds of a private request reveal.

    Args:
        request: A round or experiment request.
        schema: The schema of its model; None if it has none.
    """
    protection = PrivacyProtection.of(dict(request))
    exposed = ["which devices take part, when, and whether they fail"]
    if protection.sum_of is None:
        exposed.append("each device's update, row count and metrics, with noise")
    else:
        precision = "with noise" if protection.has_noise else "without noise"
        exposed.append(f"the totals of updates, row counts and metrics, {precision}")
    if test_device := request.test_on:
        exposed.append(f"the row count and metrics of the test device {test_device}")
    if schema is not None:
        exposed.append("whether each table fits the model, with column names if it does not")
        if schema.source in _IN_MODEL:
            exposed.append(f"in the model, without noise or an epsilon, {_IN_MODEL[schema.source]}")
    return [f"the server still sees: {'; '.join(exposed)}", *evaluation_notices(request, schema)]


def evaluation_notices(request: PartialRequest, schema: Schema | None) -> list[str]:
    """Describe what a private request's scores reveal, and which values its model ignores."""
    protection, test_device = PrivacyProtection.of(dict(request)), request.test_on
    lines = []
    has_holdout = "holdout" in request.hyperparams
    is_script = PROGRAM_SCHEME in request.task_wasm_image
    if not (protection.has_noise or has_holdout or is_script):
        lines.append(_HELD_OUT_METRICS)
    asks_for_auc = request.hyperparams.get(AUC)
    ranks_by_auc = metric_of(str(request.objective)) == AUC
    if (asks_for_auc or ranks_by_auc) and not protection.has_noise:
        lines.append(_AUC_HISTOGRAM)
    rescores = (request.promote and test_device is None) or request.evaluate_every
    if rescores and protection.sum_of is not None and not protection.has_noise:
        lines.append(_REPEATED_SCORES)
    if schema is not None and schema.output.classes:
        lines.append(rare_class_notice(schema))
    if schema is not None and schema.source is SchemaSource.PUBLIC:
        lines += _sample_category_notices(schema, has_noise=protection.has_noise)
    return lines


def _sample_category_notices(schema: Schema, *, has_noise: bool) -> list[str]:
    columns = [
        f"{column.name!r} ({abbreviate_names([*map(repr, column.words)])})"
        for column in schema.inputs
        if column.words
    ]
    detection = (
        "With noise, Roost cannot detect this"
        if has_noise
        else "A round warns only of categories that no device has"
    )
    notice = (
        f"the model has the sample's categories for {abbreviate_names(columns)}. "
        f"Devices treat any other spelling as missing. {detection}, so confirm the spellings with "
        "the owners, or have them import with --dictionary"
    )
    return [notice] if columns else []


def rare_class_notice(schema: Schema) -> str:
    """Return a notice that devices skip rows whose class is rare and missing from the model."""
    classes = [repr(name) for name in schema.output.classes]
    return (
        f"the model's classes are {abbreviate_names(classes)}; rows of any "
        f"other class that has fewer than {MIN_CATEGORY_ROWS} rows (people, with --id) on a device "
        "are skipped"
    )


def model_schema(wire: BrokerConnection, model_uri: str) -> Schema | None:
    """Return the schema of a model version; None if it has none, or does not exist."""
    index = model_index(wire)
    version = index.find(unquantized_topic(model_uri)) if index else None
    if version is None or type_of_version(version).extension is None:
        return None
    text = fetch_header(wire, version, _FETCH_TIMEOUT_S).metadata.get("schema")
    try:
        return None if text is None else schema_from_json(text)
    except TableError:  # The devices report it when they train.
        return None
