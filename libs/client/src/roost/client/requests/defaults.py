"""Building round and experiment requests: filling in defaults and validating before sending."""

import json
import math
import re
import shlex
from collections.abc import Mapping, Sequence
from numbers import Integral, Real
from typing import Any, Final, NamedTuple, TypeVar

from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.mqtt.connection import BrokerConnection, image_reference, list_retained
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.requests.differential_privacy import (
    check_dp_hyperparams,
    count_rows,
    plan_row_count,
)
from roost.client.requests.guest_checks import check_guest_request, request_objective_metric
from roost.client.requests.model_defaults import apply_model_defaults
from roost.client.requests.model_fit import find_base_version, find_fit_problems
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.partners import check_training_partners
from roost.client.requests.previous_guest import add_previous_guest
from roost.client.requests.privacy_notices import report_disclosures, report_lost_guarantee
from roost.client.requests.readiness_rule import restore_device_selector
from roost.client.requests.recipe import apply_recipe
from roost.client.requests.secure_aggregation import apply_secure_aggregation_policies
from roost.client.requests.sum_encoding import choose_sum_encoding
from roost.client.requests.sum_quorum import check_sum_quorum
from roost.client.requests.time_budget import step_count_fields, with_default_timeout
from roost.client.requests.validation import (
    TrainingRequest,
    assume_approved,
    check_devices,
    check_feature_conflicts,
    check_required_secure_aggregation,
)
from roost.client.state.queries import model_index, online_proplets
from roost.client.state.service_faults import Notify
from roost.client.trainable_models import check_guest_can_train
from roost.client_wasm import guest_digest
from roost.modeling.graph_models import check_graph_allows_dp
from roost.protocol.round import feature_compatibility
from roost.protocol.round.feature_compatibility import Feature, Features
from roost.protocol.round.formats.non_trainable import declared_frozen
from roost.protocol.round.hyperparameter_limits import find_nesting_error
from roost.protocol.round.messages import (
    DEFAULT_MODEL_NAME,
    EvaluationStart,
    ExperimentStart,
    ModelIndex,
    ModelVersion,
    RoundStart,
    UpdateType,
)
from roost.protocol.round.model_types.registry import find_base_conflict, type_of_version
from roost.protocol.round.planning.base_version import restarts_accounting, select_base_topic
from roost.protocol.round.planning.device_speeds import find_step_budget_error
from roost.protocol.round.planning.quorum import choose_quorum, dataset_name, exclude_spare_devices
from roost.protocol.round.planning.row_count import RowCount
from roost.protocol.round.protection import describe_skipped_proposal
from roost.protocol.round.topics import MODEL, quantized_topic, unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE
from roost.wire.message import Message
from roost.wire.refusal import TOO_LARGE, RejectedError

AnyRequest = TypeVar("AnyRequest", bound=Message)

SITE_IMAGE: Final = feature_compatibility.SITE_IMAGE
"""The image that a whole site runs when it acts as one participant."""
_PERCENTAGE: Final = re.compile(r"([0-9]{1,3})%")
PLACEHOLDERS: Final[dict[str, Any]] = {
    "round_id": "preview",
    "experiment_id": "preview",
    "rounds": 1,
    "model_uri": MODEL.format(name="preview", version=0),
    "task_wasm_image": SITE_IMAGE,
    "participants": ["device"],
    "k_of_n": 1,
}
"""Values for the fields that a message requires, with which an incomplete request is validated."""


class CompletedRequest(NamedTuple):
    """A request with all its defaults.

    Attributes:
        request: The request, which has `epsilon` until the rows are counted.
        row_count: The count that calibrates its noise, or None if it has no epsilon.
    """

    request: PartialRequest
    row_count: RowCount | None = None

    def count_rows(self, wire: BrokerConnection, tell: Notify | None) -> "CompletedRequest":
        """Run the row count, if any, and replace `epsilon` with the calibrated DP-SGD settings."""
        if self.row_count is None:
            return self
        hyperparams = count_rows(wire, self.row_count, tell)
        return CompletedRequest(self.request.replace(epsilon=None, hyperparams=hyperparams))


def check_options(wire: BrokerConnection, given: PartialRequest, extra: Features) -> None:
    """Raise `RoostError` for the mistakes that show before any device is asked."""
    check_feature_conflicts(given, extra)
    check_test_device(wire, given.test_on)
    check_reserve_devices(wire, given.reserve or ())
    if given.epsilon is not None:
        check_dp_hyperparams(given.hyperparams)


def complete_request(
    wire: BrokerConnection,
    given: PartialRequest,
    tell: Notify | None,
    extra: Features,
    *,
    model_is_checked: bool,
    assumes_approval: bool = False,
) -> CompletedRequest:
    """Fill in a request's missing participants, model, image and quorum. No device is asked.

    Args:
        wire: The broker connection.
        given: A round or experiment request that has passed `check_options`.
        tell: Receives notes on what `epsilon` means, which devices cannot take part, and what a
            private request leaves unprotected.
        extra: Features from the compatibility table that the fields do not show.
        model_is_checked: Whether the caller has verified that the built-in guest can train the
            model. Otherwise the model may have to be downloaded to check.
        assumes_approval: Whether to check the devices as if they had approved the project.

    Raises:
        UsageError: If a default cannot be chosen (the message says what is missing), or the
            built-in guest cannot train the model.
        RoostError: If the request conflicts with its devices' policies or budgets.
    """
    chosen = resolve_labels(wire, given)
    filled = request_objective_metric(fill_round_defaults(wire, chosen))
    base = find_base_version(wire, filled.model_uri)
    model_type = type_of_version(base)
    _report_skipped_proposal(wire, base, filled, tell)
    if base is not None or model_is_checked:
        filled = apply_recipe(wire, filled, base, extra, tell if model_is_checked else None)
    if not given.task_wasm_image:
        filled = add_previous_guest(filled, list_retained(wire, PRESENCE, Presence))
    is_private = Feature.DP in feature_compatibility.request_features(filled.fields)
    if problem := find_base_conflict(base, filled.fields):
        raise UsageError(problem)
    guest_trains = given.task_wasm_image in ("", default_image())
    if base is not None and model_type.takes_samples:
        filled = apply_model_defaults(wire, filled, base)
        if is_private:
            check_graph_allows_dp(check_guest_can_train(wire, base.topic) or {}, base.topic)
    elif guest_trains and not (model_is_checked or (model_type.is_fitted and filled.measure_on)):
        check_guest_can_train(wire, unquantized_topic(filled.model_uri))
    filled = apply_time_budget(wire, filled)
    image = filled.task_wasm_image
    guest = image if is_training_guest(image) else default_image()
    preview, presences = _preview(filled, given, guest), list_retained(wire, PRESENCE, Presence)
    presences = assume_approved(preview, presences) if assumes_approval else presences
    check_guest_request(wire, preview, base)
    check_sum_quorum(preview, tell, is_at_least_explicit=given.at_least is not None)
    check_required_secure_aggregation(preview, presences, extra)
    check_devices(preview, presences, extra, tell, find_fit_problems(wire, preview, presences))
    check_training_partners(wire, preview, presences, dataset_name(preview))
    report_disclosures(wire, filled, tell)
    report_lost_guarantee(base, filled, tell)
    row_count = None
    if filled.epsilon is not None:
        check_dp_hyperparams(filled.hyperparams)
        plain, epsilon = filled.replace(epsilon=None).fields, filled.epsilon
        order = (
            build_request(ExperimentStart, plain)
            if filled.experiment_id
            else build_request(RoundStart, plain)
        )
        is_fresh = _is_fresh(given)
        row_count = plan_row_count(wire, order, epsilon, tell, preview=preview, is_fresh=is_fresh)
    filled = _with_sum_encoding(wire, filled, given, base, dataset_name(preview), tell)
    guest = filled.task_wasm_image if is_training_guest(image) else guest
    filled = restore_device_selector(filled, given, guest) if filled.experiment_id else filled
    return CompletedRequest(filled, row_count)


def _with_sum_encoding(
    wire: BrokerConnection,
    filled: PartialRequest,
    given: PartialRequest,
    base: ModelVersion | None,
    mount: str,
    tell: Notify | None,
) -> PartialRequest:
    """Choose the encoding for secure aggregation. Only the wide one omits a frozen backbone."""

    def has_frozen_backbone() -> bool:
        if base is None or not type_of_version(base).takes_samples:
            return False
        return bool(declared_frozen(check_guest_can_train(wire, base.topic) or {}))

    presences = list_retained(wire, PRESENCE, Presence)
    chosen = choose_sum_encoding(
        filled,
        presences,
        mount,
        has_frozen_backbone,
        is_default_image=not given.task_wasm_image,
        parameters=(base.parameters if base else 0) or 0,
    )
    is_undecided = not (chosen.sum_encoding or chosen.measure_on)
    if tell and chosen.update_type == UpdateType.SUM and is_undecided and has_frozen_backbone():
        NoticeReporter.of(tell).warn(
            "a participant may run a program without the wide encoding, so all will also "
            "upload the frozen parameters, at 16 bytes each. If none does, add --sum-encoding wide"
        )
    return chosen


def parse_sample_size(value: object) -> int | float | None:
    """Convert a `participants_per_round` to a count, a fraction, or None for all devices.

    Raises:
        UsageError: If it is not a count, a fraction below 1 or a percentage such as `"50%"`.
    """
    if isinstance(value, Integral) and not isinstance(value, bool) and int(value) > 0:
        return int(value)
    percentage = _PERCENTAGE.fullmatch(value) if isinstance(value, str) else None
    share = int(percentage[1]) / 100 if percentage else value
    if value is None or (percentage and share == 1):
        return None
    if isinstance(share, Real) and 0 < float(share) < 1:
        return float(share)
    raise UsageError(
        "--per-round (`per_round`, `participants_per_round`) must be a count such as 5, a fraction "
        f"such as 0.2 or a percentage such as '20%', got {value!r}"
    )


def _preview(filled: PartialRequest, given: PartialRequest, guest: str) -> TrainingRequest:
    """Build a training request as it will be sent, but listing the devices that match it now."""
    if filled.experiment_id:
        sent = restore_device_selector(filled, given, guest)
        return build_request(ExperimentStart, sent.replace(participants=filled.participants).fields)
    return build_request(EvaluationStart if filled.measure_on else RoundStart, filled.fields)


def _is_fresh(given: PartialRequest) -> bool:
    """Return whether a request asks to train from version 0 again."""
    rule: Final = "fresh" if given.fresh else "exact"
    return not given.measure_on and restarts_accounting(given.model_uri, rule)


def apply_time_budget(wire: BrokerConnection, filled: PartialRequest) -> PartialRequest:
    """Give a request its default timeout and, for one round with `work_s`, step counts.

    Raises:
        UsageError: If the work cannot fit into the time allowed.
    """
    if not filled.has_timeout:
        version = find_base_version(wire, filled.model_uri)
        filled = with_default_timeout(filled, version.size if version else 0)
    if filled.work_s is None or filled.measure_on:
        return filled
    if filled.experiment_id:
        problem = find_step_budget_error(build_request(ExperimentStart, filled.fields))
    else:
        start = build_request(RoundStart, filled.fields)
        filled = filled.replace(**step_count_fields(wire, start, filled.work_s))
        problem = find_step_budget_error(build_request(RoundStart, filled.fields))
    if problem is not None:
        raise UsageError(problem)
    return filled


def resolve_labels(wire: BrokerConnection, given: PartialRequest) -> PartialRequest:
    """Replace a request's label selector, if any, with the online proplets that match it.

    Raises:
        UsageError: If no matching proplet can train, or the request also names participants.
    """
    if not (labels := given.labels):
        return given.replace(labels=None)
    if given.has_participants:
        raise UsageError("specify either labels or participants, not both")
    image = given.task_wasm_image or None
    matching = select_trainers(
        online_proplets(wire, draining=False, image=image, labels=labels), given
    )
    if not matching and given.selector is None:
        selector = ", ".join(f"{name}={value}" for name, value in labels.items())
        raise UsageError(f"no online proplet with {selector} can accept this task")
    return given.replace(labels=None, participants=tuple(matching))


def check_test_device(wire: BrokerConnection, name: str | None) -> None:
    """Reject an unknown test device early; the coordinator would notice only after one round.

    Raises:
        UsageError: If no proplet with that name has ever connected.
    """
    if name is None or wire.retained(PRESENCE.format(proplet_id=name)):
        return
    raise UsageError(
        f"unknown proplet {name!r} as the test device; run `roost device list` to see all proplets"
    )


def check_reserve_devices(wire: BrokerConnection, names: Sequence[str]) -> None:
    """Reject an unknown reserve device early, rather than when the reserve is first needed.

    Raises:
        UsageError: If no proplet with one of the names has ever connected.
    """
    for name in names:
        if not wire.retained(PRESENCE.format(proplet_id=name)):
            raise UsageError(
                f"unknown proplet {name!r} in the reserve; run `roost device list` to see all "
                "proplets"
            )


def select_trainers(online: list[str], request: PartialRequest) -> list[str]:
    """Select the online devices for training, excluding reserve devices and the test device.

    Raises:
        UsageError: If only the test device remains.
    """
    test, reserve = request.test_on, request.reserve or ()
    others = exclude_spare_devices(online, test, reserve)
    if not others and test in online and test not in reserve and request.selector is None:
        raise UsageError(
            f"only the test device {test} is online: start other proplets, or list it in "
            "--on to train on its data as well"
        )
    return others


def fill_round_defaults(wire: BrokerConnection, given: PartialRequest) -> PartialRequest:
    """Fill in a round request's missing model, image, participants and quorum (`k_of_n`).

    Raises:
        UsageError: If the model does not exist, no proplet is online, the image is a path, or
            stale updates are allowed without `k`, so that none can occur.
    """
    model = given.model_uri or DEFAULT_MODEL_NAME
    if "/" not in model:
        model = _find_base_topic(
            wire, model, is_fresh=bool(given.fresh), promote=bool(given.promote)
        )
    elif given.fresh:
        raise UsageError(
            f"to restart from the first version, specify a model name, not the version {model}"
        )
    if given.model_type == "I8":
        model = quantized_topic(model)
    if not (image := given.task_wasm_image):
        sites = [SITE_IMAGE] if online_proplets(wire, image=SITE_IMAGE) else []
        image = " ".join([*sites, default_image()])
    check_image_reference(image)
    filled = given.replace(model_uri=model, task_wasm_image=image, fresh=None, model_type=None)
    if not filled.has_participants:
        online = online_proplets(wire, draining=False, image=image)
        filled = filled.replace(participants=tuple(select_trainers(online, filled)))
        if not filled.participants and filled.selector is None:
            but = " outside the reserve" if filled.reserve else ""
            raise UsageError(
                f"no proplet{but} is online and accepting tasks: start one, undo a drain, or list "
                "proplets with --on"
            )
    filled = _with_quorum(filled)
    return apply_secure_aggregation_policies(list_retained(wire, PRESENCE, Presence), filled)


def _with_quorum(filled: PartialRequest) -> PartialRequest:
    """Fill in the sample size and the quorum of a request that lists its participants."""
    sample = filled.participants_per_round
    count = max(len(filled.participants), filled.at_least or 0, filled.selector is not None)
    quorum = choose_quorum(count, sample, None)
    if filled.max_staleness is not None and not filled.k_of_n:
        raise UsageError(
            "late updates need a quorum, because otherwise a round waits for every device: set "
            f"the number of updates that closes a round (`-k`, in Python `k`), such as "
            f"{math.ceil(quorum.k_of_n / 2)}"
        )
    if isinstance(sample, float):
        filled = filled.replace(participants_per_round=quorum.participants_per_round)
    return filled if filled.k_of_n else filled.replace(k_of_n=quorum.k_of_n)


def default_image() -> str:
    """Return the image reference of the built-in training guest, which is the default image."""
    return image_reference(guest_digest())


def check_image_reference(image: object) -> None:
    """Reject a file path that is given instead of an image reference.

    Raises:
        UsageError: If `image` is not a reference. The message explains how to upload a file.
    """
    schemes = ("blob:", "oci://", "file:", "program:")
    if isinstance(image, str) and not all(
        reference.startswith(schemes) for reference in image.split(" ")
    ):
        name = next(iter(image.split()), "NAME")
        hint = (
            f"To run a command, allow it on the device with `roost program allow {name} -- "
            f"{image}`, then write program:{name}"
            if not {"/", "."} & set(image)
            else f"For a local file, run `roost image push {shlex.quote(image)}` first, which "
            "prints its reference"
        )
        raise UsageError(
            f"{image!r} is not an image reference (blob:…, oci://…, file:… or program:…). {hint}"
        )


def _report_skipped_proposal(
    wire: BrokerConnection, base: ModelVersion | None, request: PartialRequest, tell: Notify | None
) -> None:
    if base is None or tell is None or request.measure_on:
        return
    index = model_index(wire) or ModelIndex()
    if text := describe_skipped_proposal(index, base.topic, wire.requester):
        tell(text)


def _find_base_topic(wire: BrokerConnection, name: str, *, is_fresh: bool, promote: bool) -> str:
    """Return the topic of the version of a model that a request trains.

    Raises:
        UsageError: If the model or that version is not stored.
    """
    index = model_index(wire)
    if index is None or not index.models:
        raise UsageError(
            "there is no model yet: create one with `roost model init --arch mlp --layers 64,32,10`"
        )
    if (line := index.models.get(name)) is None:
        raise UsageError(
            f"there is no model {name!r}; available models: {', '.join(sorted(index.models))}"
            + (". Choose one with --model" if name == DEFAULT_MODEL_NAME else "")
        )
    topic = select_base_topic(name, line, wire.requester, is_fresh=is_fresh, promote=promote)
    if is_fresh and index.find(topic) is None:
        newest = select_base_topic(name, line, wire.requester, is_fresh=False, promote=False)
        raise UsageError(
            f"cannot restart from {topic}, which is not stored: choose a version from `roost model "
            f"list`, such as {newest}, or create a model with another name"
        )
    return topic


def build_request(kind: type[AnyRequest], fields: Mapping[str, Any]) -> AnyRequest:
    """Build a request message from `fields`, validating it as the receiving service would.

    Raises:
        UsageError: If a field is missing or invalid.
    """
    try:
        request = kind.decode(json.dumps(fields, default=_to_builtin).encode())
    except RejectedError as error:
        if error.refusal is TOO_LARGE and fields.get("inputs"):
            raise UsageError(
                f"the task's inputs are too large ({error.detail}): a request holds about "
                f"{kind.MAX_BYTES * 3 // 4_000_000} MB of files. Split the input across tasks, or "
                "put it in a data folder on the device and pass that with --dataset"
            ) from error
        raise UsageError(error.detail) from error
    if problem := find_nesting_error(getattr(request, "hyperparams", {})):
        raise UsageError(problem)
    return request


def _to_builtin(value: object) -> object:
    """Convert a NumPy scalar or array to built-in Python types.

    Raises:
        UsageError: If the value is of any other type that JSON cannot represent.
    """
    if hasattr(value, "tolist"):
        return value.tolist()
    raise UsageError(f"a request cannot contain {value!r}: use numbers, strings, lists and dicts")
