"""Choosing between the codes and the value labels of SPSS, Stata and SAS variables."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from roost.tables.diagnostics import ImportNote
from roost.tables.files.layout_detection import is_number
from roost.tables.parsing.categories import respell
from roost.wire.name_lists import quote_names


@dataclass
class ValueLabels:
    """The choices for one file. Its values decide only for a variable that is not known yet.

    Attributes:
        applied: Whether each variable is read as labels. `decide` adds to the stored choices.
        types: The column types of the dataset or model.
        missing: The owner's missing-value markers, which need no label.
    """

    applied: dict[str, bool] = field(default_factory=dict)
    types: Mapping[str, str] = field(default_factory=dict)
    missing: Collection[str] = ()
    _findings: dict[str, dict[str, str]] = field(default_factory=dict, init=False)

    def decide(self, name: str, labels: Mapping[Any, str], values: set[Any]) -> bool:
        """Return whether a variable with these distinct values is read as labels."""
        name = respell(name, {*self.applied, *self.types})
        used = sorted(values & labels.keys())
        unlabeled = [
            code
            for code in map(_format_code, sorted(values - labels.keys()))
            if not self._is_missing(name, code)
        ]
        if not (used or unlabeled):
            return False
        if (kind := self.types.get(name)) == "number":
            default = all(map(is_number, labels.values()))
        else:
            default = kind in ("words", "yes/no") or not unlabeled
        is_labeled = self.applied.setdefault(name, default)
        if is_labeled and unlabeled:
            self._findings.setdefault("has codes without a label", {})[name] = ", ".join(unlabeled)
        elif used and not is_labeled:
            shown = ", ".join(f"{_format_code(code)} = {labels[code]}" for code in used)
            reason = "only some have labels" if unlabeled else "the dataset has codes"
            self._findings.setdefault(f"keeps its codes, because {reason}", {})[name] = shown
        return is_labeled

    def pop_notes(self) -> Iterator[ImportNote]:
        """Yield one warning for each kind of finding of `decide`, and forget the findings."""
        findings, self._findings = self._findings, {}
        for finding, codes in findings.items():
            first, *others = codes
            more = f". The same applies to {quote_names(others)}" if others else ""
            yield ImportNote.warning(
                f"{first} {finding} ({codes[first]:.200}); declare any missing-value "
                f"code with --missing{more}"
            )

    def _is_missing(self, name: str, code: str) -> bool:
        return code in self.missing or f"{name}={code}" in self.missing


def _format_code(code: object) -> str:
    return str(code).removesuffix(".0")
