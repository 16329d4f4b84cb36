"""The plan step that counts rows with noise, and calibrates DP-SGD for an epsilon (EXP-064)."""

import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple, Self

from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentStart,
    MeasureOn,
    ModelVersion,
    OnTimeout,
    RoundComplete,
    RoundStatus,
    UpdateType,
)
from roost.protocol.round.notices import Notice
from roost.protocol.round.planning import dp_calibration, dp_planning
from roost.protocol.round.planning.budget_limits import BudgetLimits
from roost.protocol.round.planning.quorum import TrainingRequest
from roost.protocol.round.preparation import PreparationError
from roost.protocol.round.privacy import DP_SGD, Mechanisms, dp_sgd_of, format_epsilon
from roost.protocol.round.timeouts import default_timeout_s
from roost.protocol.round.topics import unquantized_topic
from roost.protocol.task.runtimes import PROGRAM_SCHEME

_TIMEOUT_S: Final = 120.0
_SCRIPT_HINT: Final = " A script must use `fl.private`, with roost.train from this release."


class UnreachableEpsilonError(PreparationError):
    """The history of a request's base version rules out the request's epsilon."""


class Calibration(NamedTuple):
    """A request's hyperparameters with calibrated noise, and the notices that explain the noise."""

    hyperparams: dict[str, Any]
    notices: tuple[Notice, ...]


@dataclass(frozen=True)
class RowCount:
    """A noisy row count. Call `check`, run the round from `build_request`, and call `calibrate`.

    Attributes:
        request: The request, complete except for its noise. It names the devices that count.
        epsilon: The privacy budget of the final version, which includes the count.
        limits: The owners' privacy budgets.
        base: The base version, or None if it does not exist yet.
        carried: The spend of earlier rounds on that version which produced no later version.
        is_fresh: Whether the count restarts the accounting, because the user asked for version 0.
        unit: What the guarantee protects, such as a `row` or an `image`.
        is_table: Whether the built-in guest trains a table model.
        columns: The number of inputs of a table classifier; None for other models.
        skipped_rounds: The number of the request's rounds that a resumed experiment need not run.
    """

    request: TrainingRequest
    epsilon: float
    limits: BudgetLimits
    base: ModelVersion | None
    carried: Mechanisms = ()
    is_fresh: bool = False
    unit: str = "row"
    is_table: bool = False
    columns: int | None = None
    skipped_rounds: int = 0

    def check(self, warn: Callable[[str], None]) -> Self:
        """Return the count with only the budgets that can afford the request. Nothing is spent.

        Raises:
            UnreachableEpsilonError: If the base version has spent too much, or had no noise.
            OverBudgetError: If too few devices have enough privacy budget left.
        """
        if self.base is not None and self.base.mechanisms is None:
            raise UnreachableEpsilonError(
                f"{self.base.topic} was trained without differential privacy, so no epsilon holds "
                f"for models derived from it: {self._restart_hint()}. If it was trained only on "
                "other data, pull it and push it under a new --model name"
            )
        with self._explain_exhaustion() as target:
            dp_planning.plan_row_count(target)
            limits = self.limits.select_affordable(target, dp_planning.MIN_EPSILON, warn)
        return replace(self, limits=limits)

    def build_request(self, round_id: str) -> EvaluationStart:
        """Build the round that counts the rows."""
        request, counting = self.request, dp_calibration.noisy_row_count_settings(self._target())
        size = self.base.size if self.base else 0
        return EvaluationStart(
            round_id=round_id,
            model_uri=unquantized_topic(request.model_uri),
            task_wasm_image=request.task_wasm_image,
            participants=request.participants,
            hyperparams={**request.hyperparams, DP_SGD: counting.model_dump()},
            k_of_n=min(request.k_of_n, len(request.participants)),
            timeout_s=min(request.timeout_s, default_timeout_s(size, _TIMEOUT_S)),
            deadline_s=request.deadline_s,
            timeout_is_default=request.timeout_is_default,
            on_timeout=OnTimeout.AGGREGATE,
            max_samples=request.max_samples,
            update_type=UpdateType.SUM if request.update_type is UpdateType.SUM else None,
            sum_of=request.sum_of,
            measure_on=MeasureOn.ALL,
            restart_accounting=self.is_fresh or None,
        )

    def calibrate(
        self, start: EvaluationStart, outcome: RoundComplete, failures: Iterable[str] = ()
    ) -> Calibration:
        """Choose the DP-SGD settings from the count's outcome.

        Args:
            start: The result of `build_request`.
            outcome: The outcome of that round.
            failures: The lines that describe the devices' failures, in case the round has failed.

        Raises:
            PreparationError: If the devices reported no row counts, or no noise is strong enough.
        """
        if outcome.outcome is not RoundStatus.COMPLETED or outcome.privacy is None:
            hint = _SCRIPT_HINT if PROGRAM_SCHEME in start.task_wasm_image else ""
            summary = (
                f"the devices did not report their noisy row counts: {outcome.message}.{hint} "
                f"`roost round show {start.round_id}` has the details"
            )
            raise PreparationError("\n".join([summary, *failures]))
        counting = dp_sgd_of(start.hyperparams)
        assert counting is not None
        # Noise may have made the count negative.
        rows = max(1.0, outcome.base_evaluation[NUM_SAMPLES] / outcome.updates)
        # With delta = 1 / rows, revealing one entire row would still satisfy the guarantee.
        delta = min(counting.delta, 10.0 ** -math.ceil(math.log10(rows * outcome.updates)))
        with self._explain_exhaustion() as estimate:
            delta = estimate.hyperparams.get(DP_SGD, {}).get("delta") or delta
            target = replace(estimate, before=outcome.privacy.gaussian, delta=delta)
            plan = self.limits.fit_plan_to_budgets(target, rows, counting.mechanisms())
        if _needs_held_out_rows(self.request) and "holdout" not in target.hyperparams:
            kept = {name: value for name, value in plan.hyperparams.items() if name != "holdout"}
            plan = replace(plan, hyperparams=kept)
        notices = (
            *dp_planning.describe_plan(self.request, plan, rows, self.unit, is_table=self.is_table),
            *dp_planning.describe_evaluation_cost(target, plan),
            *self._describe_carried_spend(),
        )
        return Calibration(plan.hyperparams, notices)

    def _target(self) -> dp_calibration.PrivacyTarget:
        base, is_guest = self.base, PROGRAM_SCHEME not in self.request.task_wasm_image
        target = dp_planning.build_target(
            self.request, self.epsilon, self.limits, base.privacy if base else None, self.carried
        )
        return replace(
            target,
            rounds=target.rounds - self.skipped_rounds,
            parameters=base.size // 4 if base and is_guest else None,
            columns=self.columns,
        )

    @contextmanager
    def _explain_exhaustion(self) -> Iterator[dp_calibration.PrivacyTarget]:
        """Provide the privacy target, and explain a failure to calibrate any noise for it."""
        target = self._target()
        try:
            yield target
        except dp_calibration.BudgetExhaustedError:
            raise UnreachableEpsilonError(
                f"{unquantized_topic(self.request.model_uri)} has already spent epsilon "
                f"{format_epsilon(target.epsilon_spent())}, which leaves nothing of "
                f"{self.epsilon:g}: epsilon covers all rounds of a model. Use a larger one, or "
                f"{self._restart_hint()}"
            ) from None

    def _restart_hint(self) -> str:
        if self.base is None:
            return "fewer rounds"
        if self.base.version == 0 and self.base.mechanisms:
            return "create a model with another name"
        fresh = "--fresh or " if isinstance(self.request, ExperimentStart) else ""
        return f"restart with {fresh}--model {self.base.topic.rpartition('_v')[0]}_v0"

    def _describe_carried_spend(self) -> Iterator[Notice]:
        if self.carried:
            spent = format_epsilon(replace(self._target(), before=self.carried).epsilon_spent())
            yield Notice.info(
                f"epsilon {self.epsilon:g} includes {spent} from earlier rounds on "
                f"{unquantized_topic(self.request.model_uri)} that failed or only evaluated"
            )


def _needs_held_out_rows(request: TrainingRequest) -> bool:
    """Return whether a request asks for held-out scores, however noisy they are."""
    return isinstance(request, ExperimentStart) and bool(
        request.evaluate_every or (request.promote and not request.test_on)
    )
