"""The design matrix of a formula, as terms that each device evaluates on its own rows."""

import itertools
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from roost.client.errors import RoostError, UsageError
from roost.stats.columns import OTHER, WORDS, Column
from roost.stats.errors import FitError
from roost.stats.formulas import Factor, Formula
from roost.stats.grids import Counts, Grid, count_rows
from roost.stats.inference import Array
from roost.stats.moments import Moments
from roost.stats.study import Study
from roost.tables.parsing.categories import CategoryLookup

INTERCEPT: Final = "Intercept"
MAX_TERMS: Final = 100
_MAX_DEGREE: Final = 4


@dataclass(frozen=True)
class Term:
    """A column of the design matrix: the product of the guest's factors, times a constant."""

    name: str
    factors: tuple[Mapping[str, Any], ...] = ()
    multiplier: float = 1.0

    @property
    def is_indicator(self) -> bool:
        """Whether the term is 1 where conditions hold, and 0 elsewhere."""
        return bool(self.factors) and all("op" in factor for factor in self.factors)

    def to_query(self, **scaling: float) -> dict[str, Any]:
        """Return the guest's form of the term without its constant (STAT-013)."""
        return {"factors": list(self.factors), **scaling}


@dataclass(frozen=True)
class Scaling:
    """The centres and scales that standardize a design matrix, for numerical accuracy."""

    terms: Sequence[Term]
    centers: Array
    scales: Array

    @classmethod
    def of(cls, terms: Sequence[Term], moments: Sequence[Moments], *, centred: bool) -> "Scaling":
        """Standardize terms by their pooled moments. The intercept stays as it is."""
        centers = [
            m.mean if centred and t.factors else 0.0 for t, m in zip(terms, moments, strict=True)
        ]
        scales = [
            math.hypot(m.spread, m.mean - center) or 1.0
            for m, center in zip(moments, centers, strict=True)
        ]
        return cls(terms, np.array(centers), np.array(scales))

    def to_query(self) -> list[dict[str, Any]]:
        """Return the guest's standardized terms."""
        return [
            term.to_query(center=float(center), scale=float(scale))
            if term.factors
            else term.to_query()
            for term, center, scale in zip(self.terms, self.centers, self.scales, strict=True)
        ]

    def to_original_units(self) -> Array:
        """Return the matrix that maps standardized coefficients to those of the formula."""
        multipliers = np.array([term.multiplier for term in self.terms])
        matrix: Array = np.diag(1 / (self.scales * multipliers))
        if not self.terms[0].factors:
            matrix[0] -= self.centers / self.scales
        return matrix


def numeric_term(study: Study, factor: Factor) -> Term:
    """Translate a factor that yields one number per row.

    Raises:
        UsageError: If it is categorical.
    """
    if factor.condition is not None:
        return Term(factor.label, (study.condition(factor.condition),))
    if factor.is_categorical:
        raise UsageError(f"{factor.label} is categorical, but a number is needed here")
    study.column(factor.column).require_numeric()
    keys = {"shift": factor.shift, "transform": factor.transform}
    query = {"column": factor.column, **{key: value for key, value in keys.items() if value}}
    if factor.power > 1:
        query["power"] = factor.power
    return Term(factor.label, (query,), factor.multiplier)


def binary_term(study: Study, factor: Factor) -> Term:
    """Translate a response or an event that is 0 or 1.

    Raises:
        UsageError: If it has words other than yes and no, so that the user must choose the outcome.
    """
    column = study.column(factor.column)
    if factor.is_plain and column.kind == WORDS and column.levels == ("no", "yes"):
        (groups,) = count_rows(study, [Grid.of_categories(column)])
        if any(counts.cells[-1].rows != 0 for counts in groups):
            raise UsageError(
                f"{column.name!r} may have rare categories besides no and yes. Exclude them with "
                f'--where "{column.name} in (no, yes)", or count them as no with '
                f"I({column.name} == 'yes') in a formula or --event \"{column.name} == yes\""
            )
        return Term(factor.label, ({"column": column.name, "op": "==", "value": "yes"},))
    if factor.is_plain and column.kind == WORDS and column.levels != ("0", "1"):
        example = f"{column.name} == {(column.levels or ('A',))[-1]!r}"
        raise UsageError(
            f"{column.name!r} is categorical ({', '.join(column.levels or ())}), so name the "
            f'outcome: I({example}) in a formula, or --event "{example}"'
        )
    if factor.multiplier != 1:
        raise UsageError(f"{factor.label} must be 0 or 1, so it cannot be scaled")
    return numeric_term(study, factor)


def build_terms(study: Study, formula: Formula, *, has_intercept: bool) -> list[Term]:
    """Expand a formula's right side, without the intercept, coding categories as patsy does.

    Raises:
        UsageError: If there are too many terms, or a reference category does not exist.
        RoostError: If a column has unnamed or rare categories.
    """
    factors = {factor for term in formula.terms for factor in term}
    categorical = [factor for factor in factors if _is_categorical(study, factor)]
    levels = _levels_in_use(study, sorted({factor.column for factor in categorical}))
    spanned: set[frozenset[Factor]] = {frozenset()} if has_intercept else set()
    terms: list[Term] = []
    for term in formula.terms:
        if len(term) > _MAX_DEGREE:
            name = ":".join(factor.label for factor in term)
            raise UsageError(f"the term {name} has a degree above {_MAX_DEGREE}")
        for contrasts in _choose_contrasts(term, categorical, spanned):
            codings = [
                _code(factor, levels[factor.column], contrasts=contrasts[factor])
                if factor in contrasts
                else [numeric_term(study, factor)]
                for factor in term
                if factor in contrasts or factor not in categorical
            ]
            if len(terms) + math.prod(map(len, codings)) >= MAX_TERMS:
                raise UsageError(f"the model has too many terms; the limit is {MAX_TERMS}")
            terms += [_multiply(parts[::-1]) for parts in itertools.product(*reversed(codings))]
    return terms


def _choose_contrasts(
    term: Sequence[Factor], categorical: Sequence[Factor], spanned: set[frozenset[Factor]]
) -> list[dict[Factor, bool]]:
    """Split a term into the parts that earlier terms do not span, and add those to `spanned`.

    A part maps each of its categorical factors to whether it omits the reference category.
    """
    own = [factor for factor in term if factor in categorical]
    numeric = frozenset(term).difference(own)
    parts = []
    for size in range(len(own) + 1):
        for subset in itertools.combinations(own, size):
            if numeric.union(subset) not in spanned:
                spanned.add(numeric.union(subset))
                parts.append(dict.fromkeys(subset, True))
    # A part and its product with a factor's contrasts equal its product with all categories.
    while pairs := [
        (short, long)
        for short, long in itertools.combinations(parts, 2)
        if len(long) == len(short) + 1 and short.items() <= long.items()
    ]:
        short, long = pairs[0]
        parts.remove(short)
        long.update(dict.fromkeys(long.keys() - short.keys(), False))
    return parts


def _multiply(parts: Sequence[Term]) -> Term:
    name = ":".join(part.name for part in parts)
    factors = tuple(factor for part in parts for factor in part.factors)
    degree = sum(factor.get("power", 1) for factor in factors if "op" not in factor)
    if degree > _MAX_DEGREE:
        raise UsageError(f"the term {name} has a degree above {_MAX_DEGREE}")
    return Term(name, factors, math.prod(part.multiplier for part in parts))


def _is_categorical(study: Study, factor: Factor) -> bool:
    return factor.is_categorical or (factor.is_plain and study.column(factor.column).kind == WORDS)


def _code(factor: Factor, levels: Sequence[str], *, contrasts: bool) -> list[Term]:
    reference = 0 if factor.reference is None else CategoryLookup(levels).index_of(factor.reference)
    if reference is None:
        raise UsageError(
            f"{factor.reference!r} is not a category of {factor.column!r} in the selection; it has "
            f"{', '.join(levels)}"
        )
    if len(levels) <= 1:
        raise FitError(
            f"cannot fit the model: {factor.label} has fewer than two categories in the "
            "selection; remove it from the formula",
            reason="collinearity",
            terms=[factor.label],
        )
    label = f"C({factor.column})" if factor.is_categorical else factor.label
    return [
        Term(
            f"{label}[{'T.' if contrasts else ''}{level}]",
            ({"column": factor.column, "op": "==", "value": level},),
        )
        for index, level in enumerate(levels)
        if not contrasts or index != reference
    ]


def _levels_in_use(study: Study, names: Sequence[str]) -> dict[str, list[str]]:
    """Return the categories that occur in the selection, for each column."""
    columns = [study.column(name) for name in names]
    counts = count_rows(study, [Grid.of_categories(column) for column in columns])
    return {
        column.name: _check_levels(study, column, groups)
        for column, groups in zip(columns, counts, strict=True)
    }


def _check_levels(study: Study, column: Column, groups: Sequence[Counts]) -> list[str]:
    names = [*column.require_levels(), OTHER]
    rows = {name: [c.cells[index].rows for c in groups] for index, name in enumerate(names)}
    used = [name for name in names[:-1] if any(rows[name])]
    select = f'--where "{column.name} in (…)"'
    if withheld := [name for name in names if None in rows[name]]:
        raise RoostError(
            f"cannot fit the model: a category of {column.name!r} has fewer than "
            f"{study.options.min_count} people (one of {', '.join(withheld)}). Select the others "
            f"with {select}, or lower --min-count"
        )
    if any(rows[OTHER]):
        raise RoostError(
            f"cannot fit the model: {column.name!r} has categories besides {', '.join(used)} that "
            f"are unlisted or too rare for any device to name. List all with --levels "
            f"'{column.name}=A,B,C', or exclude the rare ones with {select}"
        )
    return used
