"""The syntax of row filters and eligibility criteria, such as `age >= 18 and sex in (f, m)`."""

import itertools
import re
from dataclasses import dataclass
from typing import Final, NoReturn

from roost.tables.diagnostics import TableError

MAX_CONDITIONS: Final = 64
_MAX_TOKENS: Final = 5_000
_MAX_DEPTH: Final = 20
_TOKEN: Final = re.compile(
    r"""\s*(?:(?P<quoted>`[^`]*`|'[^']*'|"[^"]*")"""
    r"""|(?P<symbol>[<>=!]=|&&|\|\||[<>=(),\[\]&|])|(?P<word>[^\s<>=!(),\[\]&|'"`]+))"""
)
_SYNONYMS: Final = {"=": "==", "&": "and", "&&": "and", "|": "or", "||": "or", "[": "(", "]": ")"}
ORDERINGS: Final = ("<", "<=", ">", ">=")
BOOLEANS: Final = {"no": 0.0, "false": 0.0, "yes": 1.0, "true": 1.0}
_EXAMPLES: Final = "write, for example, age >= 18, sex == f, site in (a, b) or weight is missing"


@dataclass(frozen=True)
class Condition:
    """A comparison of one column with constants, which are still as the user wrote them."""

    column: str
    op: str
    values: tuple[str, ...] = ()


Clauses = list[tuple[Condition, ...]]
"""A filter in conjunctive normal form: every clause needs one condition that holds."""


def parse_filter(text: str) -> Clauses:
    """Parse conditions that are joined by `and`, `or` and parentheses.

    Raises:
        TableError: If the text is not a filter, or has too many conditions.
    """
    return _Parser(text).parse()


class _Parser:
    """A recursive descent parser for one filter."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._tokens: list[tuple[str, str]] = []
        position, end = 0, len(text.rstrip())
        while position < end:
            if (match := _TOKEN.match(text, position)) is None:
                self._fail(f"unexpected {text[position:].strip()[:20]!r}")
            if len(self._tokens) == _MAX_TOKENS:
                self._fail("it is too long")
            kind = str(match.lastgroup)
            self._tokens.append((kind, match[kind][1:-1] if kind == "quoted" else match[kind]))
            position = match.end()
        self._tokens.reverse()

    def parse(self) -> Clauses:
        clauses = self._disjunction(0)
        if self._tokens:
            self._expected("`and` or `or`")
        return clauses

    def _disjunction(self, depth: int) -> Clauses:
        clauses = self._conjunction(depth)
        while self._accept("or"):
            pairs = itertools.product(clauses, self._conjunction(depth))
            clauses = self._limited([(*left, *right) for left, right in pairs])
        return clauses

    def _conjunction(self, depth: int) -> Clauses:
        clauses = self._operand(depth)
        while self._accept("and"):
            clauses = self._limited(clauses + self._operand(depth))
        return clauses

    def _operand(self, depth: int) -> Clauses:
        if not self._accept("("):
            return [(self._condition(),)]
        if depth == _MAX_DEPTH:
            self._fail("it has too many nested parentheses")
        clauses = self._disjunction(depth + 1)
        self._require(")")
        return clauses

    def _condition(self) -> Condition:
        column = self._text_token("a column")
        if op := self._accept("==", "!=", *ORDERINGS):
            return Condition(column, op, (self._text_token("a value"),))
        if self._accept("is"):
            is_negated = bool(self._accept("not"))
            self._require("missing", "null")
            return Condition(column, "present" if is_negated else "missing")
        op = "not in" if self._accept("not") else "in"
        if not self._accept("in", "%in%"):
            self._expected(f"a comparison after {column!r}")
        self._accept("c")
        self._require("(")
        values = [self._text_token("a value")]
        while self._accept(","):
            values.append(self._text_token("a value"))
        self._require(")")
        return Condition(column, op, tuple(values))

    def _accept(self, *keywords: str) -> str | None:
        if not self._tokens or self._tokens[-1][0] == "quoted":
            return None
        keyword = _SYNONYMS.get(self._tokens[-1][1], self._tokens[-1][1].lower())
        if keyword not in keywords:
            return None
        self._tokens.pop()
        return keyword

    def _require(self, *keywords: str) -> None:
        if not self._accept(*keywords):
            self._expected(f"`{keywords[0]}`")

    def _text_token(self, what: str) -> str:
        if not self._tokens or self._tokens[-1][0] == "symbol":
            self._expected(what)
        return self._tokens.pop()[1]

    def _limited(self, clauses: Clauses) -> Clauses:
        if sum(map(len, clauses)) > MAX_CONDITIONS:
            self._fail(f"it expands to more than {MAX_CONDITIONS} conditions")
        return clauses

    def _expected(self, what: str) -> NoReturn:
        found = repr(self._tokens[-1][1]) if self._tokens else "the end"
        self._fail(f"expected {what}, got {found}")

    def _fail(self, reason: str) -> NoReturn:
        raise TableError(
            f"invalid condition {self._text[:200]!r}: {reason}; {_EXAMPLES}. Quote names and "
            "values that contain spaces"
        )
