"""A fitted regression as a table model, for `model predict`, `stats roc` and serving (STAT-081)."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NoReturn, Self

import numpy as np
from roost.client.errors import UsageError
from roost.protocol.round.formats.model import Model, ModelFormat
from roost.stats.columns import NUMBER, WORDS, YES_NO, Column, is_number
from roost.stats.moments import Moments
from roost.stats.regressions.design import Term
from roost.stats.study import Study
from roost.tables import InputColumn, OutputColumn, Schema
from roost.tables.decision_rule import POSITIVE_CLASS_KEY
from roost.tables.model_dictionary import dictionary_metadata
from roost.tables.parsing.categories import CategoryLookup
from roost.tables.schemas.schema import LogLink

METADATA_KEY: Final = "regression"
"""The metadata that records a model's formula, family, filters and remedies, as JSON."""
_MEMBERSHIP: Final = {"==": True, "in": True, "!=": False, "not in": False}
_ADD_COLUMN: Final = "or have the owners import its values as a column"


def refuse_publishing(cause: str, fix: str) -> NoReturn:
    """Raise `UsageError` for a fit that a table model cannot represent."""
    raise UsageError(f"cannot publish the fit as a model: {cause}; {fix}")


def check_single_fit(study: Study) -> None:
    """Raise `UsageError` if the options give several fits, of which a model could hold only one."""
    if study.options.by or study.options.per_device:
        refuse_publishing("--by and --per-device give several fits", "select one with --where")


def relative_risk(event: str) -> OutputColumn:
    """Return the output of a Cox model, which is a hazard ratio and not a column of any table."""
    return OutputColumn(f"relative risk of {event}", link=LogLink())


def expected_count(study: Study, response: Term, offset: Term | None) -> OutputColumn:
    """Return the output of a Poisson model. The column of `offset(log(x))` is its exposure."""
    exposure = None
    if offset is not None and offset.multiplier == 1:
        (factor,) = offset.factors
        name = factor["column"]
        if factor == {"column": name, "transform": "log"} and name not in study.derived:
            exposure = name
        elif "transform" in factor or name in study.derived:
            refuse_publishing(
                f"{offset.name} is computed, but a table model takes only a column as its exposure",
                "have the owners import the exposure as a column x, and write offset(log(x))",
            )
    link = LogLink(exposure, variance_power=1.0)
    return replace(output_column(study, response, is_binary=False), link=link)


@dataclass(frozen=True)
class TableModel:
    """The columns of a model whose linear predictor has one additive part per column.

    Attributes:
        study: The study.
        terms: The terms, followed by the offset if there is one and it is not an exposure.
        inputs: The input columns by name, without their means and scales.
        output: The output column, likewise. A classifier's positive class is its last.
    """

    study: Study
    terms: Sequence[Term]
    inputs: Mapping[str, InputColumn]
    output: OutputColumn

    @classmethod
    def plan(cls, study: Study, terms: Sequence[Term], output: OutputColumn) -> Self:
        """Find the model's columns, before it is fitted.

        Raises:
            UsageError: If a table model cannot represent a term.
        """
        inputs: dict[str, InputColumn] = {}
        exposure = output.link and output.link.exposure
        exposures = [Term(exposure, ({"column": exposure},))] if exposure else []
        for term in filter(lambda term: term.factors, [*terms, *exposures]):
            column = _input_column(study, term)
            earlier = inputs.get(column.name, column)
            if earlier.kind != column.kind:
                refuse_publishing(
                    f"{column.name!r} is used both as a number and as categories", "use only one"
                )
            inputs[column.name] = replace(column, words=_merge(earlier.words, column.words))
        if not inputs:
            refuse_publishing("the formula has no column to predict from", "add one")
        return cls(study, terms, inputs, output)

    def build(
        self,
        coefficients: Sequence[float],
        moments: Sequence[Moments],
        description: Mapping[str, Any],
        *,
        response: Moments | None = None,
        offset: Moments | None = None,
    ) -> Model:
        """Return the model.

        Args:
            coefficients: Each term's coefficient.
            moments: Each term's moments.
            description: The fit's formula and options, for the metadata.
            response: The response's moments. None is for a Cox model, whose linear predictor is
                relative to a row with each number at its mean and no indicator set.
                A plain yes/no column counts as an indicator of "yes".
            offset: The offset's moments; None without an offset.

        Raises:
            UsageError: If a yes/no column has only one value in the fitted rows.
        """
        inputs = {name: self._restrict(column, moments) for name, column in self.inputs.items()}
        bias, is_cox = 0.0, response is None and not self.output.classes
        for term, own in zip(self.terms, moments, strict=True):
            if term.factors and not term.is_indicator:
                (factor,) = term.factors
                if is_cox and inputs[factor["column"]].kind == YES_NO:
                    continue
                mean, scale = _round_scaling(own.mean + factor.get("shift", 0), own.spread)
                inputs[factor["column"]] = replace(inputs[factor["column"]], mean=mean, scale=scale)
        if offset is not None and self.output.link and (name := self.output.link.exposure):
            typical = float(f"{math.exp(offset.mean):.1g}")
            inputs[name] = replace(inputs[name], mean=0.0, scale=typical)
        weights = {name: np.zeros(column.width) for name, column in inputs.items()}
        for term, coefficient, own in zip(self.terms, coefficients, moments, strict=True):
            if not term.factors:
                bias += coefficient
                continue
            (factor,) = term.factors
            constant, slopes = _linear_form(factor, inputs[factor["column"]])
            if is_cox and not term.is_indicator:
                constant -= constant if inputs[factor["column"]].kind == YES_NO else own.mean
            bias += coefficient * term.multiplier * constant
            weights[factor["column"]] += coefficient * term.multiplier * np.array(slopes)
        row, output = np.concatenate([*weights.values()]), self.output
        if output.classes:
            matrix, biases = np.array([np.zeros_like(row), row]), [0.0, bias]
        elif response is None or output.link:
            matrix, biases = np.array([row]), [bias]
        else:
            mean, scale = _round_scaling(response.mean, response.spread)
            output = replace(output, mean=mean, scale=scale)
            matrix, biases = np.array([row / scale]), [(bias - mean) / scale]
        schema = Schema(tuple(inputs.values()), output)
        tensors = {
            "layers.0.weight": matrix.astype(np.float32),
            "layers.0.bias": np.array(biases, np.float32),
        }
        metadata = {"architecture": "mlp", "schema": schema.to_json()}
        metadata |= {METADATA_KEY: json.dumps(description, ensure_ascii=False)}
        metadata |= {POSITIVE_CLASS_KEY: output.classes[-1]} if output.classes else {}
        metadata |= dictionary_metadata(self.study.labels.dictionary, schema)
        return Model(ModelFormat.SAFETENSORS, tensors, metadata)

    def _restrict(self, column: InputColumn, moments: Sequence[Moments]) -> InputColumn:
        """Remove the categories that the moments show to have no fitted rows."""
        effects: dict[str, list[tuple[Mapping[str, Any], Moments]]] = {}
        for term, own in zip(self.terms, moments, strict=True):
            if term.factors and term.factors[0]["column"] == column.name:
                effects.setdefault(term.effect, []).append((term.factors[0], own))
        if column.kind == YES_NO and any(not m.spread for e in effects.values() for _, m in e):
            refuse_publishing(
                f"{column.name!r} has one value in the fitted rows, so the fit cannot predict for "
                "the other value",
                "remove the column from the formula",
            )
        if column.kind != WORDS:
            return column

        def is_fitted(word: str, effect: Sequence[tuple[Mapping[str, Any], Moments]]) -> bool:
            # The indicators of one effect are disjoint, and its reference has the remaining rows.
            totals = [own.total for factor, own in effect if _holds(factor, word, column.words)]
            remaining = effect[0][1].rows - sum(own.total for _, own in effect)
            return round(totals[0] if totals else remaining) > 0

        words = (w for w in column.words if all(is_fitted(w, e) for e in effects.values()))
        return replace(column, words=tuple(words))


def _input_column(study: Study, term: Term) -> InputColumn:
    if len(term.factors) > 1:
        refuse_publishing(
            f"{term.effect} is an interaction, but a table model adds up single columns",
            f"remove it, {_ADD_COLUMN}",
        )
    (factor,) = term.factors
    column = _stored_column(study, factor)
    if column is None:
        refuse_publishing(
            f"{term.effect or term.name} is computed, but a table model only shifts and scales "
            "single columns",
            f"use the plain column, {_ADD_COLUMN}",
        )
    if column.kind == YES_NO or "op" not in factor:
        kind = NUMBER if column.kind == WORDS else column.kind
        return InputColumn(column.name, kind, column.unit, required=True)
    # A factor's reference has no term, and a category that the fit never saw has no prediction.
    words: Sequence[str] | None = study.fitted_levels.get(column.name)
    if words is None:
        if column.kind != WORDS:
            refuse_publishing(
                f"{term.name} is a condition on a number, which a table model cannot test",
                f"write factor({column.name}), {_ADD_COLUMN}",
            )
        words = _merge(study.factor_column(column.name).levels or (), _values(factor))
    return InputColumn(column.name, WORDS, words=tuple(words), required=True)


def _stored_column(study: Study, factor: Mapping[str, Any]) -> Column | None:
    """Return the table's column, if a factor is linear in it or selects some of its categories."""
    is_curved = "transform" in factor or "power" in factor
    if is_curved or factor.get("op", "==") not in _MEMBERSHIP or factor["column"] in study.derived:
        return None
    return study.columns[factor["column"]]


def output_column(study: Study, response: Term, *, is_binary: bool) -> OutputColumn:
    """Return the output of a linear or logistic model, without its mean and scale."""
    (factor,) = response.factors
    column = _stored_column(study, factor)
    is_plain = factor.keys() == {"column"} and response.multiplier == 1
    if column is not None and is_plain:
        classes = ("no", "yes") if column.kind == YES_NO else ("0", "1")
        if is_binary:
            return OutputColumn(column.name, classes)
        return OutputColumn(column.name, unit=column.unit)
    if column is not None and is_binary and "op" in factor:
        levels = study.factor_column(column.name).levels or ()
        hits = [level for level in levels if _holds(factor, level)]
        others = [level for level in levels if level not in hits]
        if len(hits) == len(others) == 1:
            return OutputColumn(column.name, (*others, *hits))
    return refuse_publishing(
        f"the response {response.name} is neither a plain column nor, in a logistic regression, "
        "one of a column's two categories",
        f"use the plain column, {_ADD_COLUMN}",
    )


def _linear_form(factor: Mapping[str, Any], column: InputColumn) -> tuple[float, list[float]]:
    """Return a factor as a constant, and a slope for each of the column's encoded values."""
    if column.kind == WORDS:
        return 0.0, [float(_holds(factor, word, column.words)) for word in column.words]
    constant, slope = -factor.get("shift", 0.0), 1.0
    if "op" in factor:
        constant = float(_holds(factor, "no"))
        slope = _holds(factor, "yes") - constant
    return constant + slope * column.mean, [slope * column.scale]


def _values(factor: Mapping[str, Any]) -> list[Any]:
    return list(factor["values"]) if "values" in factor else [factor["value"]]


def _holds(factor: Mapping[str, Any], level: str, levels: Sequence[str] = ()) -> bool:
    """Return whether a condition holds for one of a column's categories (STAT-012)."""
    lookup = CategoryLookup(levels or [level])
    number = float(level) if is_number(level) else {"no": 0.0, "yes": 1.0}.get(level)
    is_listed = any(
        lookup.index_of(value) == lookup.index_of(level)
        if isinstance(value, str)
        else value == number
        for value in _values(factor)
    )
    return is_listed == _MEMBERSHIP[factor["op"]]


def _merge(words: Sequence[str], others: Sequence[str]) -> tuple[str, ...]:
    lookup = CategoryLookup(words)
    return (*words, *(word for word in dict.fromkeys(others) if lookup.index_of(word) is None))


def _round_scaling(mean: float, spread: float) -> tuple[float, float]:
    """Round to the standard deviation's first digit, so that a model reveals no exact moments."""
    digits = -math.floor(math.log10(spread or 1.0))
    return round(mean, digits), round(spread or 1.0, digits)
