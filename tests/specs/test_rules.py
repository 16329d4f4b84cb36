"""Every rule of the specification is named by a test, or stands on a list that only shrinks."""

from pathlib import Path

from .rules import (
    FAMILIES,
    defined_rules,
    pages,
    proving_files,
    rule_citations,
    source_files,
    untested,
    without_test,
)


def test_rule_ids_are_unique_and_every_family_has_rules() -> None:
    ids = defined_rules(pages())
    assert len(ids) == len(set(ids))
    assert {id_.split("-")[0] for id_ in ids} == set(FAMILIES)


def test_the_list_of_rules_without_test_is_exact() -> None:
    """A rule that a test names leaves the list; a rule that no test names is on it."""
    missing = without_test(defined_rules(pages()), proving_files())
    assert untested() == missing, "correct tests/specs/rules_without_test.txt"


def test_every_referenced_rule_is_defined() -> None:
    rules = set(defined_rules(pages()))
    strange = {id_: who for id_, who in rule_citations(source_files()).items() if id_ not in rules}
    assert strange == {}


def test_a_rule_without_test_is_found(tmp_path: Path) -> None:
    page, test = tmp_path / "page.md", tmp_path / "test_it.py"
    page.write_text("* **TASK-997** A rule.\n* **TASK-998** Another; see TASK-997.\n")
    test.write_text('"""Proves it (TASK-998)."""\n')
    assert defined_rules([page]) == ["TASK-997", "TASK-998"]
    assert without_test(defined_rules([page]), [test]) == ["TASK-997"]
    test.write_text('"""Proves both (TASK-998, TASK-997)."""\n')
    assert without_test(defined_rules([page]), [test]) == []
