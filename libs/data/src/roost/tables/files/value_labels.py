"""Choosing between the codes and the value labels of SPSS, Stata and SAS variables."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from roost.tables.diagnostics import ImportNote
from roost.tables.files.layout_detection import is_number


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

    def decide(
        self, name: str, labels: Mapping[Any, str], values: set[Any], notes: list[ImportNote]
    ) -> bool:
        """Return whether a variable with these distinct values is read as labels."""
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
            text = f"has codes without a label ({', '.join(unlabeled):.200})"
        elif used and not is_labeled:
            shown = ", ".join(f"{_format_code(code)} = {labels[code]}" for code in used)
            reason = "only some have labels" if unlabeled else "the dataset has codes"
            text = f"keeps its codes, because {reason} ({shown:.200})"
        else:
            return is_labeled
        advice = "declare any missing-value code with --missing"
        notes.append(ImportNote(f"warning: {name} {text}; {advice}"))
        return is_labeled

    def _is_missing(self, name: str, code: str) -> bool:
        return code in self.missing or f"{name}={code}" in self.missing


def _format_code(code: object) -> str:
    return str(code).removesuffix(".0")
