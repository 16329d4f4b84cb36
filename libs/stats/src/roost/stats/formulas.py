"""Model formulas, such as `died ~ age * sex + log(dose)`. Nothing in a formula is executed."""

import ast
import importlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NoReturn

from roost.client.errors import UsageError
from roost.stats.filters import Condition, parse_filter

_TRANSFORMS: Final = ("log", "log2", "log10", "sqrt", "abs")
_MAX_POWER: Final = 4
_MAX_LENGTH: Final = 10_000
_MAX_OPERATORS: Final = 16
"""The maximum number of `*`, each of which can double the number of terms."""
_QUOTED: Final = re.compile(r"""'[^']*'|"[^"]*"|`([^`]*)`""")
_CARET: Final = re.compile(rf"{_QUOTED.pattern}|\^")
_DOT: Final = re.compile(r"(?:^|[~+(\s])\.(?:$|[-+)\s*:^])")
_GROUP_POWER: Final = re.compile(r"(?<![\w(])\(([^()]*)\)\s*(?:\*\*|\^)\s*(\d+)")
_MAX_PRODUCTS: Final = 20_000
_COMPARISON: Final = re.compile(r"[<>=]|\s(?:in|is)\b")
_SUPPORTED: Final = (
    "x, `a name`, C(x), C(x, ref='a'), log(x), log2, log10, sqrt, abs, I(x - 50), I(x / 10), "
    "I(x ** 2), I(x > 3) and offset(log(x))"
)


@dataclass(frozen=True)
class Factor:
    """A column, a function of one, or a condition on one.

    Attributes:
        label: The factor as written.
        column: The column.
        condition: The condition, if the factor is 1 where that holds and 0 elsewhere.
        is_categorical: Whether `C()` requests one term per category.
        reference: The reference category; None for the first.
        shift: The number subtracted from the column first.
        transform: The function applied next, such as `log`.
        power: The power applied after that.
        multiplier: The constant by which the result is multiplied.
        is_offset: Whether the factor has the fixed coefficient 1.
    """

    label: str
    column: str
    condition: Condition | None = None
    is_categorical: bool = False
    reference: str | None = None
    shift: float = 0.0
    transform: str | None = None
    power: int = 1
    multiplier: float = 1.0
    is_offset: bool = False

    @property
    def is_plain(self) -> bool:
        """Whether the factor is just its column."""
        return self == Factor(self.label, self.column)


@dataclass(frozen=True)
class Formula:
    """A parsed formula.

    Attributes:
        response: The left side; None if there is none.
        terms: The terms of the right side, each a product of factors, by degree.
        has_intercept: False after `0 +` or `- 1`.
        offset: The factor of `offset()`, or None.
    """

    response: Factor | None
    terms: tuple[tuple[Factor, ...], ...]
    has_intercept: bool
    offset: Factor | None

    @property
    def columns(self) -> list[str]:
        """The columns that the formula reads."""
        factors = (self.response, self.offset, *(factor for term in self.terms for factor in term))
        return list(dict.fromkeys(factor.column for factor in factors if factor is not None))


def uses_all_columns(text: str) -> bool:
    """Return whether a formula has `.`, which stands for all other columns."""
    return bool(_DOT.search(_QUOTED.sub("x", text)))


def parse_formula(text: str, columns: Sequence[str] = ()) -> Formula:
    """Parse a formula in the syntax of R and statsmodels. `columns` are those that `.` covers.

    Raises:
        UsageError: If the formula is invalid or uses an unsupported function.
    """
    formulaic = importlib.import_module("formulaic")
    if len(text) > _MAX_LENGTH or _has_too_many_interactions(text):
        _fail(text, "it is too long, or has too many interactions")
    context = {"__formulaic_variables_available__": list(columns)}
    # Python parses `2 * x ^ 2` as `(2 * x) ^ 2`, whereas `**` has the precedence of R's `^`.
    source = _CARET.sub(lambda match: "**" if match[0] == "^" else match[0], text)
    try:
        parsed = formulaic.Formula(source if "~" in text else f"~ {source}", _context=context)
    except Exception as error:  # noqa: BLE001 - formulaic also raises the errors of Python's parser
        _fail(text, str(error).partition("\n")[0].rstrip("."))
    left, right = getattr(parsed, "lhs", None), getattr(parsed, "rhs", parsed)
    if not all(isinstance(side, formulaic.SimpleFormula | None) for side in (left, right)):
        _fail(text, "it has several parts; random effects and `|` are not supported")
    response = [_parse_term(text, term) for term in left or ()]
    if left is not None and [len(term) for term in response] != [1]:
        _fail(text, "the left side must be one column or condition")
    terms = [_parse_term(text, term) for term in right]
    offsets = [term for term in terms if any(factor.is_offset for factor in term)]
    if offsets and [len(term) for term in offsets] != [1]:
        _fail(text, "it can have one offset, outside any interaction")
    return Formula(
        response[0][0] if response else None,
        tuple(term for term in terms if term and term not in offsets),
        () in terms,
        offsets[0][0] if offsets else None,
    )


def _has_too_many_interactions(text: str) -> bool:
    """Return whether expanding a formula's products and powers would take too long."""
    powers = ((group.count("+") + 1, int(power[:2])) for group, power in _GROUP_POWER.findall(text))
    return text.replace("**", "").count("*") > _MAX_OPERATORS or any(
        terms**power > _MAX_PRODUCTS for terms, power in powers
    )


def parse_event(text: str) -> Factor:
    """Parse the name of an event column, or a condition such as `status == dead`."""
    if not _COMPARISON.search(text):
        return Factor(text, text)
    return _condition_factor(text, text)


def _condition_factor(label: str, text: str) -> Factor:
    clauses = parse_filter(text)
    if [len(clause) for clause in clauses] != [1]:
        raise UsageError(f"{label!r} must be a single condition; use `in (a, b)` for alternatives")
    return Factor(label, clauses[0][0].column, condition=clauses[0][0])


def _parse_term(text: str, term: Any) -> tuple[Factor, ...]:
    if str(term) == "1":
        return ()
    factors = []
    for factor in term.factors:
        label, method = str(factor.expr), factor.eval_method.value
        parsed = Factor(label, label) if method == "lookup" else _parse_expression(label)
        if parsed is None:
            _fail(text, f"{label} is not supported; a term can be {_SUPPORTED}")
        factors.append(parsed)
    return tuple(factors)


def _parse_expression(label: str) -> Factor | None:
    names: dict[str, str] = {}

    def alias(match: re.Match[str]) -> str:
        if match[1] is None:
            return match[0]
        names[key := f"_quoted_{len(names)}"] = match[1]
        return key

    try:
        node = ast.parse(_QUOTED.sub(alias, label), mode="eval").body
    except (SyntaxError, ValueError, RecursionError):
        return None
    is_wrapped = isinstance(node, ast.Call) and ast.unparse(node.func) == "I" and node.args
    if isinstance(node.args[0] if isinstance(node, ast.Call) and is_wrapped else node, ast.Compare):
        return _condition_factor(label, label[2:-1] if is_wrapped else label)
    factor = _parse_node(node, names)
    return None if factor is None else replace(factor, label=label)


def _parse_node(node: ast.expr, names: Mapping[str, str]) -> Factor | None:
    """Translate an expression, if it is multiplier * transform(column - shift) ** power."""
    if isinstance(node, ast.Name | ast.Attribute):  # R allows dots in names.
        return Factor("", names.get(ast.unparse(node), ast.unparse(node)))
    if isinstance(node, ast.Call) and node.args:
        inner = _parse_node(node.args[0], names)
        return None if inner is None or inner.is_offset else _parse_call(node, inner)
    if not isinstance(node, ast.BinOp):
        return None
    left, right = node.left, node.right
    if isinstance(node.op, ast.Add | ast.Mult) and _constant(left) is not None:
        left, right = right, left
    inner, number = _parse_node(left, names), _constant(right)
    if inner is None or number is None or inner.is_categorical or inner.is_offset:
        return None
    return _apply_operator(inner, node.op, number)


def _apply_operator(inner: Factor, operator: ast.operator, number: float) -> Factor | None:
    if isinstance(operator, ast.Add | ast.Sub) and inner.is_plain:
        return replace(inner, shift=number if isinstance(operator, ast.Sub) else -number)
    if isinstance(operator, ast.Mult | ast.Div) and number:
        factor = number if isinstance(operator, ast.Mult) else 1 / number
        return replace(inner, multiplier=inner.multiplier * factor)
    is_power = isinstance(operator, ast.Pow) and inner.power == 1
    if is_power and number in range(1, _MAX_POWER + 1):
        return replace(inner, power=int(number), multiplier=inner.multiplier**number)
    return None


def _parse_call(node: ast.Call, inner: Factor) -> Factor | None:
    function = ast.unparse(node.func).removeprefix("np.")
    others = [*node.args[1:], *(keyword.value for keyword in node.keywords)]
    if function in ("C", "factor") and inner.is_plain:
        if not others:
            return replace(inner, is_categorical=True)
        is_known = len(others) == 1 and all(k.arg in ("ref", "reference") for k in node.keywords)
        reference = _parse_reference(others[0]) if is_known else None
        return (
            None if reference is None else replace(inner, is_categorical=True, reference=reference)
        )
    if others or inner.is_categorical:
        return None
    if function in ("I", "offset"):
        return replace(inner, is_offset=function == "offset")
    is_linear = replace(inner, shift=0.0).is_plain
    return replace(inner, transform=function) if function in _TRANSFORMS and is_linear else None


def _parse_reference(node: ast.expr) -> str | None:
    """Return the category in `'a'`, `Treatment('a')` or `contr.treatment('a')`."""
    if isinstance(node, ast.Call) and ast.unparse(node.func) in ("Treatment", "contr.treatment"):
        arguments = [*node.args, *(keyword.value for keyword in node.keywords)]
        return _parse_reference(arguments[0]) if len(arguments) == 1 else None
    return str(node.value) if isinstance(node, ast.Constant) else None


def _constant(node: ast.expr) -> float | None:
    try:
        value = ast.literal_eval(node)
        return float(value) if isinstance(value, int | float) and abs(value) < 1e50 else None  # noqa: PLR2004
    except (ValueError, TypeError):
        return None


def _fail(text: str, reason: str) -> NoReturn:
    raise UsageError(f"invalid formula {text[:200]!r}: {reason}")
