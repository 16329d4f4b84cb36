"""Weights, and model-based, robust or clustered standard errors (STAT-075)."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Self

from roost.client.errors import UsageError
from roost.stats.inference import Array
from roost.stats.regressions import fitting
from roost.stats.regressions.design import Term, numeric_term, parse_column
from roost.stats.regressions.factors import Factor
from roost.stats.regressions.fitting import GroupFit
from roost.stats.regressions.regularization import Regularization
from roost.stats.study import Study
from roost.stats.totals import Section
from roost.wire.notes import Note

MODEL, ROBUST, CLUSTER = STANDARD_ERRORS = ("model", "robust", "cluster")
_UNITS: Final = {ROBUST: "rows", CLUSTER: "people"}
_FEW_CLUSTERS: Final = 40


@dataclass(frozen=True)
class Variance:
    """A model's weights, or None, and its kind of standard errors."""

    study: Study
    weights: Factor | None
    kind: str

    @classmethod
    def parse(
        cls, study: Study, weights: str | None, kind: str, regularization: Regularization
    ) -> Self:
        """Check the options before the study is opened."""
        if kind not in STANDARD_ERRORS:
            raise UsageError(
                f"standard_errors must be one of {', '.join(STANDARD_ERRORS)}, got {kind!r}"
            )
        if kind != MODEL:
            regularization.reject_with_penalty(f"--standard-errors {kind}")
        return cls(study, None if weights is None else parse_column(study, weights), kind)

    @property
    def terms(self) -> dict[str, Term]:
        """The weights by their key in a query; empty without weights."""
        return {"weights": numeric_term(self.study, self.weights)} if self.weights else {}

    @property
    def details(self) -> dict[str, Any]:
        """The options, for a result's details."""
        return {"weights": self.weights and self.weights.label, "standard_errors": self.kind}

    def explain_undefined(self, others: str) -> str:
        """Add invalid weights to the reasons why rows can be outside a model's domain."""
        return f"{self._invalid_weights()}. Otherwise, {others}" if self.weights else others

    def _invalid_weights(self) -> str:
        name = self.details["weights"]
        return f"the weights {name} must be positive; exclude other rows with --where"

    def mean_weight(self, group: GroupFit) -> float:
        """Return a group's mean weight, which is the last of its moments; 1 without weights."""
        mean = group.moments[-1].mean if self.weights else 1.0
        if mean <= 0:
            raise UsageError(self._invalid_weights())
        return mean

    def covariances(
        self, fitted: Sequence[GroupFit], query: Mapping[str, Any], sections: Sequence[Section]
    ) -> list[Array]:
        """Return the covariance of each group's standardized coefficients, and note its basis."""
        self._add_notes(fitted)
        breads = [group.newton.covariance for group in fitted if group.newton]
        if self.kind == MODEL:
            return breads
        query = {**query, "sandwich": _UNITS[self.kind]}
        meats = fitting.evaluate_at_estimates(self.study, fitted, query, sections)
        return [bread @ meat.information @ bread for bread, meat in zip(breads, meats, strict=True)]

    def _add_notes(self, fitted: Sequence[GroupFit]) -> None:
        study = self.study
        if any(group.newton and group.newton.penalty for group in fitted):
            if self.weights:
                study.note(f"Rows are weighted by {self.weights.label}.")
            return
        if self.weights:
            advice = " Sampling and propensity weights need --standard-errors robust."
            study.note(f"Rows are weighted by {self.weights.label}.{advice * (self.kind == MODEL)}")
        if self.kind != MODEL:
            study.note(
                f"Standard errors and Wald tests are robust (HC0), with {_UNITS[self.kind]} as the "
                "independent units. The other statistics are model-based."
            )
        for group in fitted:
            people, rows, *_ = group.block.sections[0][0].values or ()
            if self.kind != CLUSTER:
                fitting.note_repeated_rows(study, people, rows)
            elif people == rows and study.has_repeated_people:
                study.note(
                    Note.warning(
                        f"{group.block.prefix}the model uses only one row per person. The "
                        "other rows are not selected, or have a missing value."
                    )
                )
            elif people == rows:
                study.note(
                    Note.warning(
                        f"{group.block.prefix}every row is its own cluster. If people have "
                        "several rows, the owners must import the table with --id COLUMN."
                    )
                )
            elif people < _FEW_CLUSTERS:
                study.note(
                    Note.warning(
                        f"{group.block.prefix}with only {people} people, clustered standard "
                        "errors tend to be too small."
                    )
                )
