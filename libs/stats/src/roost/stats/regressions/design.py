"""The design matrix of a formula, as terms that each device evaluates on its own rows."""

import itertools
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np
from roost.client.errors import RoostError, UsageError
from roost.stats.columns import OTHER, WORDS, Column
from roost.stats.derived import MAX_DEGREE as MAX_DERIVED_DEGREE
from roost.stats.errors import FitError
from roost.stats.grids import Counts, Grid, count_rows
from roost.stats.inference import Array
from roost.stats.moments import Moments
from roost.stats.regressions.factors import Factor, parse_factor
from roost.stats.regressions.formulas import Formula, to_python_syntax
from roost.stats.study import Study
from roost.tables.decision_rule import POSITIVE_CLASS_KEY, positive_class_metadata
from roost.tables.parsing.categories import CategoryLookup

INTERCEPT: Final = "Intercept"
MAX_TERMS: Final = 100
_MAX_DEGREE: Final = 4


@dataclass(frozen=True)
class Term:
    """A column of the design matrix: the product of the guest's factors, times a constant.

    Attributes:
        name: The coefficient's name.
        factors: The guest's factors.
        multiplier: The constant.
        effect: The term of the formula that it belongs to, such as `C(stage):age`.
        reference: The name of the omitted category that it is compared with; empty if none.
    """

    name: str
    factors: tuple[Mapping[str, Any], ...] = ()
    multiplier: float = 1.0
    effect: str = ""
    reference: str = ""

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


def parse_column(study: Study, text: str) -> Factor:
    """Parse an option that is a column or, unless a column has that name, arithmetic on columns."""
    try:
        factor = parse_factor(to_python_syntax(text).strip()).as_column()
    except UsageError:
        if text.startswith("I("):
            raise
        return Factor(text, text)
    if text.startswith("I(") or (factor.derived is not None and not study.has_column(text)):
        return replace(factor, label=text)
    return Factor(text, text)


def open_factors(study: Study, factors: Sequence[Factor], *, everything: bool = False) -> list[str]:
    """Open a study for the columns that factors read or derive, and return those of the table."""
    study.open([name for factor in factors for name in factor.columns], everything=everything)
    names = list(study.columns)
    for factor in factors:
        for column in filter(None, [factor.derived, *factor.basis]):
            study.derive(column)
    return names


def numeric_term(study: Study, factor: Factor) -> Term:
    """Translate a factor that yields one number per row.

    Raises:
        UsageError: If it is categorical.
    """
    if factor.condition is not None:
        return Term(factor.label, (study.condition(factor.condition),))
    if factor.is_categorical:
        raise UsageError(f"{factor.label} is categorical, but a number is needed here")
    if factor.basis:
        raise UsageError(f"{factor.label} has several terms, but one number is needed here")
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
    levels = set(column.levels or ())
    if factor.is_plain and column.kind == WORDS and levels == {"no", "yes"}:
        (groups,) = count_rows(study, [Grid.of_categories(column)])
        if any(counts.cells[-1].rows != 0 for counts in groups):
            raise UsageError(
                f"{column.name!r} may have rare categories besides no and yes. Exclude them with "
                f'--where "{column.name} in (no, yes)", or count them as no with '
                f"I({column.name} == 'yes') in a formula or --event \"{column.name} == yes\""
            )
        return Term(factor.label, ({"column": column.name, "op": "==", "value": "yes"},))
    if factor.is_plain and column.kind == WORDS and levels != {"0", "1"}:
        names = sorted(column.levels or ("A",))
        event = positive_class_metadata(names).get(POSITIVE_CLASS_KEY, names[-1])
        example = f"{column.name} == {event!r}"
        raise UsageError(
            f"{column.name!r} is categorical ({', '.join(column.levels or ())}), so name the "
            f'outcome: I({example}) in a formula, or --event "{example}"'
        )
    if factor.multiplier != 1:
        raise UsageError(f"{factor.label} must be 0 or 1, so it cannot be scaled")
    return numeric_term(study, factor)


def build_terms(
    study: Study, formula: Formula, *, has_intercept: bool, may_drop_terms: bool = False
) -> list[Term]:
    """Expand a formula's right side, without the intercept, coding categories as patsy does.

    With `may_drop_terms`, a factor with one category is not an error. Its contrast is a term that
    is always 0, which the fit then drops.

    Raises:
        UsageError: If there are too many terms, or a reference category does not exist.
        RoostError: If a column has unnamed or rare categories.
    """
    factors = {factor for term in formula.terms for factor in term}
    categorical = [factor for factor in factors if _is_categorical(study, factor)]
    levels = levels_in_use(study, [*categorical, *(factor for factor in factors if factor.basis)])
    study.fitted_levels |= levels
    spanned: set[frozenset[Factor]] = {frozenset()} if has_intercept else set()
    terms: list[Term] = []
    for term in formula.terms:
        if len(term) > _MAX_DEGREE:
            name = ":".join(factor.label for factor in term)
            raise UsageError(f"the term {name} has a degree above {_MAX_DEGREE}")
        for contrasts in _choose_contrasts(term, categorical, spanned):
            codings = [
                _code(
                    factor,
                    levels[factor.column],
                    contrasts=contrasts[factor],
                    may_drop=may_drop_terms,
                )
                if factor in contrasts
                else _numeric_terms(study, factor)
                for factor in term
                if factor in contrasts or factor not in categorical
            ]
            if len(terms) + math.prod(map(len, codings)) >= MAX_TERMS:
                raise UsageError(f"the model has too many terms; the limit is {MAX_TERMS}")
            products = (_multiply(study, p[::-1]) for p in itertools.product(*reversed(codings)))
            terms += [replace(t, effect=":".join(map(_short_name, term))) for t in products]
    return terms


def _short_name(factor: Factor) -> str:
    return factor.short_name or (f"C({factor.column})" if factor.is_categorical else factor.label)


def _numeric_terms(study: Study, factor: Factor) -> list[Term]:
    return [
        Term(f"{factor.short_name}[{number}]", ({"column": column.name},))
        for number, column in enumerate(factor.basis, 1)
    ] or [numeric_term(study, factor)]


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


def _multiply(study: Study, parts: Sequence[Term]) -> Term:
    if len(parts) == 1:
        return parts[0]
    name = ":".join(part.name for part in parts)
    factors = tuple(factor for part in parts for factor in part.factors)
    degree = sum(factor.get("power", 1) for factor in factors if "op" not in factor)
    if degree > _MAX_DEGREE:
        raise UsageError(f"the term {name} has a degree above {_MAX_DEGREE}")
    derived = [study.derived.get(factor["column"]) for factor in factors if "op" not in factor]
    if degree + sum(column.degree - 1 for column in derived if column) > MAX_DERIVED_DEGREE:
        raise UsageError(f"the term {name} has a degree above {MAX_DERIVED_DEGREE}")
    return Term(name, factors, math.prod(part.multiplier for part in parts))


def _is_categorical(study: Study, factor: Factor) -> bool:
    return factor.is_categorical or (factor.is_plain and study.column(factor.column).kind == WORDS)


def _code(factor: Factor, levels: Sequence[str], *, contrasts: bool, may_drop: bool) -> list[Term]:
    reference = 0 if factor.reference is None else CategoryLookup(levels).index_of(factor.reference)
    if reference is None:
        raise UsageError(
            f"{factor.reference!r} is not a category of {factor.column!r} in the selection; it has "
            f"{', '.join(levels)}"
        )
    if len(levels) < (1 if may_drop else 2):
        raise FitError(
            f"cannot fit the model: {factor.label} has fewer than two categories in the "
            "selection; remove it from the formula",
            reason="collinearity",
            terms=[factor.label],
        )
    label = _short_name(factor)
    if contrasts and len(levels) == 1:
        value = level_value(factor, levels[0])
        return [Term(label, ({"column": factor.column, "op": "!=", "value": value},))]
    return [
        Term(
            f"{label}[{'T.' if contrasts else ''}{level}]",
            ({"column": factor.column, "op": "==", "value": level_value(factor, level)},),
            reference=f"{label}[{levels[reference]}]" if contrasts else "",
        )
        for index, level in enumerate(levels)
        if not contrasts or index != reference
    ]


def level_value(factor: Factor, level: str) -> str:
    """Return the guest's name for a category. It numbers the intervals of `cut`."""
    return str(factor.intervals.index(level)) if factor.intervals else level


def levels_in_use(study: Study, factors: Sequence[Factor]) -> dict[str, list[str]]:
    """Return the categories or intervals that occur in the selection, for each factor's column."""
    by_column = {f.column: f for f in sorted(factors, key=lambda factor: factor.column)}
    columns = [
        Column(name, WORDS, levels=tuple(level_value(factor, level) for level in factor.intervals))
        if factor.intervals
        else study.factor_column(name)
        for name, factor in by_column.items()
    ]
    counts = count_rows(study, [Grid.of_categories(column) for column in columns])
    return {
        column.name: _check_intervals(study, factor, groups)
        if factor.intervals
        else _check_levels(study, column, groups)
        for factor, column, groups in zip(by_column.values(), columns, counts, strict=True)
    }


def _check_intervals(study: Study, factor: Factor, groups: Sequence[Counts]) -> list[str]:
    fix = "" if factor.basis else "start and end the breaks with -Inf and Inf, or "
    if any(counts.has_withheld for counts in groups):
        raise RoostError(
            f"cannot fit the model: fewer than {study.options.min_count} people are in an interval "
            f"of {factor.label}, or outside all of them; {fix}choose wider intervals"
        )
    if any(counts.cells[-1].rows for counts in groups):
        raise RoostError(
            f"cannot fit the model: {factor.label} is undefined for some rows; {fix}exclude those "
            "rows with --where"
        )
    return [name for i, name in enumerate(factor.intervals) if any(c.cells[i].rows for c in groups)]


def _check_levels(study: Study, column: Column, groups: Sequence[Counts]) -> list[str]:
    names = [*column.require_levels(), OTHER]
    rows = {name: [c.cells[index].rows for c in groups] for index, name in enumerate(names)}
    used = [name for name in names[:-1] if any(rows[name])]
    combine = f"categories with a term such as I({column.name} in ('A', 'B'))"
    caveat = "By default, devices refuse a --where that excludes only a few people"
    if withheld := [name for name in names if None in rows[name]]:
        raise RoostError(
            f"cannot fit the model: a category of {column.name!r} has fewer than "
            f"{study.options.min_count} people (one of {', '.join(withheld)}). Combine "
            f"{combine}, or lower --min-count. {caveat}"
        )
    if any(rows[OTHER]):
        raise RoostError(
            f"cannot fit the model: {column.name!r} has categories besides {', '.join(used)} that "
            f"are unlisted or too rare for any device to name. List all with --levels "
            f"'{column.name}=A,B,C', or combine {combine}. {caveat}"
        )
    return used
