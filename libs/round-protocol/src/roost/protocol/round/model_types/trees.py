"""Gradient-boosted trees, which the coordinator fits to secure sums of histograms."""

from collections.abc import Collection, Mapping
from types import MappingProxyType
from typing import Any, Final

from roost.boosting.errors import BoostingError
from roost.boosting.settings import BoostingSettings
from roost.protocol.round import messages
from roost.protocol.round.feature_compatibility import Feature, RoundOption
from roost.protocol.round.messages import ExperimentStart, ExperimentState, UpdateType
from roost.protocol.round.model_types.base import (
    DEFAULT_ROUNDS,
    ExtensionRules,
    Fields,
    ModelType,
    TypeConflict,
)
from roost.protocol.round.model_types.tree_progress import describe_fit_progress, running_fit
from roost.protocol.round.model_types.tree_terms import find_tree_refusal
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import INT32_SUMS
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES

_OWN_FIELDS: Final = ("histogram_image", "unmasked_histograms")
_EVALUATION_HYPERPARAMS: Final = ("dataset", "holdout", "seed", "auc")
_GUEST_AUC_VALUES: Final = 2 * 3 * 8192
"""The size of the training guest's histogram for the AUC: classes, moments and bins."""


def _untrained_tensors(inputs: int, classes: int) -> Mapping[str, Any]:
    from roost.boosting.model import untrained_tensors  # noqa: PLC0415 - it needs NumPy

    return untrained_tensors(inputs, classes)


class Trees(ModelType):
    """Boosted trees. Each round is a fresh fit, and the training guest only evaluates."""

    name = messages.TREES
    title = "boosted trees"
    origin = "`--arch trees`"
    is_table_choice = True
    conflicts = (
        TypeConflict((Feature.DP,), "histograms have no noise"),
        TypeConflict(
            (Feature.QUANTIZED_UPDATES, Feature.TOP_K, Feature.SCAFFOLD, RoundOption.STRATEGY),
            "devices send histograms, not model updates",
        ),
        TypeConflict((Feature.QUANTIZED_MODEL,), "rounding would change their splits"),
        TypeConflict(
            (
                Feature.ASYNC,
                Feature.RESERVE,
                RoundOption.SAMPLING,
                RoundOption.CHOICE,
                RoundOption.PARTIAL_AGGREGATION,
                RoundOption.PARTIAL_QUORUM,
            ),
            "every sum of a fit needs the same devices",
        ),
        TypeConflict((Feature.WORK,), "every sum covers all training rows"),
        TypeConflict((Feature.LOCAL_BASELINES,), "a device cannot grow trees alone"),
        TypeConflict((Feature.SCRIPT,), "the built-in guests compute their histograms"),
        TypeConflict((RoundOption.SUM_ENCODING,), "histograms are summed as integers"),
        TypeConflict(
            (Feature.TUNING,),
            "one round fits all the trees, so a trial cannot be stopped early",
            "start an experiment for each setting with `roost experiment start --set`, and then "
            "run `roost experiment compare`",
        ),
    )
    notes = MappingProxyType({
        Feature.SECURE_AGGREGATION: "It is the default. Asking for it also stops the survey of "
        "class and category names.",
        Feature.BUDGET: "The request is rejected, because histograms have no noise.",
        Feature.ALLOWLIST: "The owner must approve the request, or run `roost data allow --trees`.",
        Feature.SITE: "Child sites are left out.",
        Feature.PHONE: "Phones are left out.",
    })  # fmt: skip
    # Trees are always built by private queries, so that origin is not the user's choice.
    extension = ExtensionRules(
        surveyed_origins=frozenset({"plain", "private"}),
        scales_inputs=False,
        gains_categories=True,
        untrained_tensors=_untrained_tensors,
    )
    is_fitted = True
    required_runtime = INT32_SUMS

    def find_experiment_error(self, request: ExperimentStart) -> str | None:
        """Return why a request lacks the fields of a fit, or has them without being one."""
        if request.architecture != self.name:
            stray = next((name for name in _OWN_FIELDS if getattr(request, name)), None)
            fix = f'set architecture to "{self.name}"'
            return stray and f"{stray} applies only to boosted trees; {fix}"
        if problem := self.find_conflict(dict(request)):
            return problem
        if not request.histogram_image:
            return "boosted trees need histogram_image, the image of the statistics guest"
        if (request.update_type is UpdateType.SUM) == bool(request.unmasked_histograms):
            return (
                'boosted trees need either update_type "sum", with at least 3 devices, or '
                "unmasked_histograms (--sum-of 1), which reveals each device's histograms to the "
                "server"
            )
        return find_hyperparams_error(request.hyperparams)

    def find_resume_error(self, request: ExperimentStart, completed: int, total: int) -> str | None:
        """Reject a second fit without a schedule."""
        if request.cron or not (completed or total > 1):
            return None
        return (
            "one round fits all the trees, and another would fit the same ones; for more trees, "
            "start a new experiment with a larger hyperparameter `trees`"
        )

    def asks_for_secure_aggregation(self, fields: Fields) -> bool:
        """Return whether the user asked for the secure sums that a fit uses by default.

        A complete request, which has `histogram_image`, always has the `update_type` of a sum. It
        therefore records the user's choice in `sum_of` alone (TABLE-071).
        """
        if fields.get("unmasked_histograms"):
            return False
        if fields.get("histogram_image"):
            return fields.get("sum_of") is not None
        return super().asks_for_secure_aggregation(fields)

    def default_rounds(self, fields: Fields) -> int:
        """Return 1 without a schedule, because another fit would give the same trees."""
        return DEFAULT_ROUNDS if fields.get("cron") else 1

    def evaluation_hyperparams(self, hyperparams: Mapping[str, Any]) -> Mapping[str, Any]:
        """Omit the settings of the fit, which the training guest would reject."""
        return {k: v for k, v in hyperparams.items() if k in _EVALUATION_HYPERPARAMS}

    def fixed_appendix_size(self, hyperparams: Mapping[str, Any]) -> int:
        """Request room for an AUC at once, since every guest for trees supports the appendix."""
        return _GUEST_AUC_VALUES if hyperparams.get("auc") else 0

    def required_partners(
        self, request: ExperimentStart, dataset: str, terms: Presence
    ) -> list[str]:
        """Return the partners that an owner names for either guest of a fit."""
        guests = (request.histogram_image or "", request.task_wasm_image)
        images = (terms.choose_image(dataset, listed) for listed in guests)
        policies = (policy for image in images for policy in terms.policies_for(dataset, image))
        return sorted({partner_name(partner) for policy in policies for partner in policy.partners})

    def find_owner_refusal(
        self, request: ExperimentStart, dataset: str, terms: Presence, devices: Collection[str]
    ) -> str | None:
        """Return why an owner's terms rule out a fit (STAT-096), or None."""
        is_summed = request.update_type is UpdateType.SUM
        return find_tree_refusal(
            terms,
            dataset,
            statistics_image=request.histogram_image or "",
            training_image=request.task_wasm_image,
            devices=devices,
            sum_of=(request.sum_of or MIN_SUM_DEVICES) if is_summed else 1,
        )

    def describe_start(self, base: str) -> str:
        """Explain that a fit does not continue its base version."""
        return "fits new trees to the current rows; it does not add to the earlier trees"

    def describe_progress(self, state: ExperimentState) -> str | None:
        """Describe the running fit; None while the experiment waits or evaluates."""
        return describe_fit_progress(fit) if (fit := running_fit(state)) else None


TREES: Final = Trees()


def fit_hyperparams(hyperparams: Mapping[str, Any]) -> dict[str, Any]:
    """Return the hyperparameters that configure a fit, rather than only its evaluation."""
    return {name: value for name, value in hyperparams.items() if name != "auc"}


def find_hyperparams_error(hyperparams: Mapping[str, Any]) -> str | None:
    """Return why hyperparameters are invalid for a fit, or None if they are valid."""
    try:
        BoostingSettings.from_hyperparams(fit_hyperparams(hyperparams))
    except BoostingError as error:
        return str(error)
    return None
