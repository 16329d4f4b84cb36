"""Completing and checking an experiment request for gradient-boosted trees."""

from dataclasses import dataclass
from typing import Final

from roost.boosting.errors import BoostingError
from roost.boosting.layout import read_layout
from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.models import check_model_name, find_newest_trusted_version, find_version
from roost.client.mqtt.connection import list_retained
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.built_in_guests import is_training_guest, needs_secure_sum
from roost.client.requests.defaults import (
    CompletedRequest,
    apply_time_budget,
    build_request,
    check_test_device,
    default_image,
    fill_round_defaults,
    resolve_labels,
    select_trainers,
)
from roost.client.requests.draft import Draft, QueryContext
from roost.client.requests.guest_checks import check_guest_request, request_objective_metric
from roost.client.requests.model_fit import find_base_version
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.partners import check_training_partners
from roost.client.requests.privacy_notices import evaluation_notices, model_schema
from roost.client.requests.readiness_rule import has_readiness_rule, restore_device_selector
from roost.client.requests.tree_notices import histogram_notice
from roost.client.requests.validation import check_devices
from roost.client.state.queries import model_index, online_proplets
from roost.client.tabular.dictionaries import describe_conformance
from roost.client.tabular.dictionary_check import check_model_columns
from roost.client.trees.devices import (
    check_owner_terms,
    choose_sum_size,
    list_fit_guests,
    select_capable_devices,
    setup_protection,
)
from roost.client.trees.objective import (
    check_objective,
    describe_objective,
    preview_objective,
    preview_settings,
    read_settings,
)
from roost.client_wasm.images import statistics_images
from roost.protocol.round.feature_compatibility import Features
from roost.protocol.round.messages import ExperimentStart, ModelVersion, UpdateType
from roost.protocol.round.model_types.trees import TREES, find_hyperparams_error
from roost.protocol.round.planning.base_version import find_last_fit
from roost.protocol.round.pooled_metrics import AUC
from roost.protocol.round.timeouts import may_outlast_timeout
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.protocol.task.topics import PRESENCE
from roost.tables import Schema
from roost.wire.notes import format_sentence

_ONE_FIT: Final = "one round fits all the trees, and stops early by itself"


def check_tree_options(given: PartialRequest, extra: Features = frozenset()) -> None:
    """Raise `UsageError` if an option or hyperparameter does not apply to boosted trees."""
    problem = _find_client_option_error(given) or TREES.find_conflict(given.fields, extra)
    hyperparams = given.hyperparams
    if problem := problem or _find_repetition_error(given) or find_hyperparams_error(hyperparams):
        raise UsageError(problem)


def _find_client_option_error(given: PartialRequest) -> str | None:
    if given.project or not is_training_guest(given.task_wasm_image or default_image()):
        return "boosted trees run in the built-in guests; omit the project, --program and --image"
    size = given.sum_of
    if size is not None and not 1 <= size <= MAX_SUM_DEVICES:
        return f"sum_of must be an integer from 1 to {MAX_SUM_DEVICES:,}, got {size!r}"
    if given.update_type == UpdateType.F32:
        return "boosted trees send histograms, not model updates; omit --update-type"
    return None


def _find_repetition_error(given: PartialRequest) -> str | None:
    """Reject several rounds without a schedule, since each would fit the same trees."""
    if given.cron:
        return None
    if (rounds := given.rounds) > 1:
        return (
            f"with boosted trees, {_ONE_FIT}; omit --rounds (`rounds`), or limit the number of "
            f"trees with --set trees={rounds}"
        )
    if given.until and given.until.model_fields_set:
        return (
            f"with boosted trees, {_ONE_FIT}; instead of --until (`until`), use --set patience=10"
        )
    return None


@dataclass
class FitDraft(Draft):
    """The draft of a fit. Its request has `sum_of` only if the user asked for secure sums.

    Attributes:
        sum_of: The user's fewest devices of a sum, which may be too few for a secure one; or None.
        candidates: The number of devices with the dataset, including those that cannot fit trees.
    """

    sum_of: int | None = None
    candidates: int = 0

    @property
    def protection(self) -> PrivacyProtection:
        """The protection of the queries about tables, which are always the private ones."""
        return setup_protection(self._choose_sum_size())

    def complete(self) -> CompletedRequest:
        """Fill in the fit's defaults, and check it against the owners' terms."""
        context, size = self.context, self._choose_sum_size()
        request, devices = self.request.replace(sum_of=None), self.request.participants
        if (schema := self.read_schema()) is not None:
            columns = [*(column.name for column in schema.inputs), schema.output.name]
            check_owner_terms(context.wire, str(self.dataset), devices, size, columns)
        is_reduced = len(devices) < self.candidates
        if (is_reduced or size < MIN_SUM_DEVICES) and request.selector is not None:
            request = request.replace(selector=None)
            reason = "a device is left out" if is_reduced else "histograms are unmasked"
            context.tell(f"because {reason}, devices that join later do not take part")
        filled = _fill_defaults(context, request, size)
        if size == MIN_SUM_DEVICES and self.request.sum_of is None:
            # The default; see `Trees.asks_for_secure_aggregation`.
            filled = filled.replace(sum_of=None)
        _check_request(context, filled)
        if schema is not None:
            self._report_objective(schema, filled.model_uri)
        NoticeReporter.of(context.tell).report(histogram_notice(filled))
        for notice in evaluation_notices(filled, schema):
            context.tell(notice)
        rule = self.request.replace(k_of_n=None)
        return CompletedRequest(restore_device_selector(filled, rule, filled.task_wasm_image))

    def preview_reading(self) -> PartialRequest:
        """Add the guest that computes the histograms, and the size of their sums."""
        size = self._choose_sum_size()
        is_masked = size >= MIN_SUM_DEVICES
        return (
            super()
            .preview_reading()
            .replace(
                histogram_image=" ".join(statistics_images()),
                update_type=UpdateType.SUM if is_masked else None,
                sum_of=size if is_masked else None,
            )
        )

    def preview_schema(self, schema: Schema) -> Schema:
        """Return the schema with the fit's objective; see `check_objective`."""
        return check_objective(read_settings(self.request.hyperparams), schema)

    def settle_objective(self) -> None:
        """Make an existing model's objective and exposure the defaults, and check the result."""
        context, hyperparams = self.context, self.request.hyperparams
        if (last_fit := self._find_last_fit()) is not None:
            schema = _require_schema(context, last_fit)
            hyperparams = preview_objective(hyperparams, schema, is_trained=last_fit.version > 0)
            check_objective(read_settings(hyperparams), schema)
            self.update(hyperparams=hyperparams)

    def _find_last_fit(self) -> ModelVersion | None:
        """Return the version whose settings the fit inherits; None for a new model."""
        wire = self.context.wire
        name = model_name(unquantized_topic(self.model)) if "/" in self.model else self.model
        index = None if self.is_new else model_index(wire)
        line = index.models.get(name) if index else None
        return find_last_fit(line, wire.requester) if line and line.versions else None

    def _report_objective(self, schema: Schema, base_topic: str) -> None:
        """Check and report the objective and constraints that a fit from this version gets."""
        base, last_fit = find_base_version(self.context.wire, base_topic), self._find_last_fit()
        metadata = self.read_metadata(base) if base else {"schema": schema.to_json()}
        inherited = self.read_metadata(last_fit) if last_fit else {}
        settings = preview_settings(self.request.hyperparams, inherited, metadata)
        check_objective(settings, schema)
        for note in describe_objective(settings, schema, metadata):
            self.context.tell(note)

    def _choose_sum_size(self) -> int:
        devices = self.participants or ()
        return choose_sum_size(self.context.wire, str(self.dataset), devices, self.sum_of)

    def read_schema(self) -> Schema | None:
        """Return the model's schema, or None if the model does not exist yet."""
        version = None if self.is_new else _find_model(self.context, self.model)
        return None if version is None else _require_schema(self.context, version)


def draft_fit(context: QueryContext, given: PartialRequest, extra: Features) -> FitDraft:
    """Select the devices of a fit, and check it as far as possible without asking any of them.

    Raises:
        UsageError: If an option does not apply, or there are too few devices.
        RoostError: If an owner's terms rule out the fit.
    """
    check_tree_options(given, extra)
    wire, request = context.wire, resolve_labels(context.wire, given)
    # A copy of an earlier request has `unmasked_histograms`.
    sum_of = given.sum_of or (1 if given.unmasked_histograms else None)
    dataset, model = given.data or given.hyperparams.get("dataset"), given.model_uri or given.data
    if not (dataset and model):
        raise UsageError("boosted trees train on a table; name it with --dataset NAME (`data`)")
    check_test_device(wire, request.test_on)
    names = request.participants or select_trainers(online_proplets(wire, draining=False), request)
    capable, unable = select_capable_devices(context, dataset, [*dict.fromkeys(names)])
    request = request.replace(
        data=dataset,
        model_uri=model,
        participants=tuple(capable),
        unmasked_histograms=None,
        sum_of=sum_of,
    )
    check_tree_options(request)  # The quorum depends on the devices.
    size = choose_sum_size(wire, dataset, capable, sum_of)
    is_masked = TREES.asks_for_secure_aggregation(request.fields) and size >= MIN_SUM_DEVICES
    request = request.replace(sum_of=size if is_masked else None)
    check_owner_terms(wire, dataset, capable, size)
    is_new, candidates = _find_model(context, model) is None, len(capable) + len(unable)
    draft = FitDraft.of(context, request, is_new=is_new, sum_of=sum_of, candidates=candidates)
    draft.settle_objective()
    if (schema := draft.read_schema()) is not None:
        presences = [p for p in list_retained(wire, PRESENCE, Presence) if p.proplet_id in capable]
        for note in describe_conformance(presences, dataset):
            context.tell(format_sentence(note))
        check_model_columns(context, presences, dataset, schema, gains_categories=True)
        # An owner who requires secure sums would refuse the unmasked check, and log the refusal.
        draft.unchecked = {p.proplet_id for p in presences if needs_secure_sum(p, dataset)}
    return draft


def _find_model(context: QueryContext, model: str) -> ModelVersion | None:
    """Return the named version or a model's latest one; None if the name is free."""
    if "/" in model:
        return find_version(context.wire, model, model)
    check_model_name(model)
    index = model_index(context.wire)
    return (
        find_newest_trusted_version(context.wire, model)
        if index and model in index.models
        else None
    )


def _require_schema(context: QueryContext, version: ModelVersion) -> Schema:
    if (schema := model_schema(context.wire, version.topic)) is None:
        raise UsageError(f"{version.topic} has no table schema; create it with `roost model init`")
    try:
        read_layout(schema.to_json())
    except BoostingError as error:
        raise UsageError(f"cannot train {version.topic}: {error}") from None
    return schema


def _fill_defaults(context: QueryContext, request: PartialRequest, sum_size: int) -> PartialRequest:
    filled = request.replace(**list_fit_guests(context.wire, request.hyperparams["dataset"]))
    if sum_size >= MIN_SUM_DEVICES:
        filled = filled.replace(update_type=UpdateType.SUM, sum_of=sum_size)
    elif filled.update_type:
        raise UsageError(
            f"a secure sum needs {MIN_SUM_DEVICES} devices; add devices, omit --secure-aggregation "
            "(--update-type sum), or override an experiment file with --no-secure-aggregation"
        )
    else:
        filled = filled.replace(unmasked_histograms=True)
    filled = filled.replace(
        k_of_n=None
    )  # It is no lower than the participants, all of which count.
    if has_readiness_rule(filled):
        if may_outlast_timeout(filled.fields):  # The added `at_least` is not the user's.
            filled = filled.replace(timeout_is_default=True)
        filled = filled.replace(at_least=max(sum_size, filled.at_least or 0))
    has_held_out_rows = filled.hyperparams.get("holdout") != 0
    if filled.cron and has_held_out_rows and not filled.test_on:
        # A fit does not evaluate its base version.
        filled = filled.replace(evaluate_every=filled.evaluate_every or 1)
    filled = request_objective_metric(fill_round_defaults(context.wire, filled))
    return apply_time_budget(context.wire, filled)


def _check_request(context: QueryContext, filled: PartialRequest) -> None:
    """Run the checks that a fit's evaluations share with other training requests."""
    wire = context.wire
    request = build_request(ExperimentStart, filled.fields)
    presences = list_retained(wire, PRESENCE, Presence)
    scoring = {name: value for name, value in request.hyperparams.items() if name == AUC}
    evaluation = request.model_copy(update={"hyperparams": scoring})
    check_guest_request(wire, evaluation, find_base_version(wire, request.model_uri))
    check_devices(request, presences, tell=context.tell)
    check_training_partners(wire, request, presences, filled.hyperparams["dataset"])
