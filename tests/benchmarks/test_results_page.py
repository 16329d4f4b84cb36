"""Rules for the recorded benchmark results, their generator and the figures quoted from them."""

import re
from collections import defaultdict
from pathlib import Path
from typing import Any

import pytest

from benchmarks import report
from benchmarks.__main__ import PAGE_TOPICS, README, RESULTS, record
from benchmarks.large.cases import row

ROOT = README.parent
PAGE, README_TEXT = RESULTS.read_text("utf-8"), README.read_text("utf-8")
SECTIONS = report.parse_sections(PAGE)
ROWS = [cells for text in SECTIONS.values() for cells in report.parse_rows(text)]


def section(topic: str, *results: dict[str, Any]) -> dict[str, str]:
    return {topic: f"## {topic}\n\n{report.format_table(results)}"}


def test_generated_row_without_target_is_neither_met_nor_missed() -> None:
    table = report.format_table([row("a", 2), row("b", 2, at_most=3), row("c", 2, at_most=1)])
    assert [cells.met for cells in report.parse_rows(table)] == ["–", "yes", "**no**"]


def test_recorded_row_has_a_verdict_only_with_a_target() -> None:
    assert [cells for cells in ROWS if (cells.target == "–") != (cells.met == "–")] == []


def test_figure_called_published_links_to_its_publication() -> None:
    performance = README_TEXT.split("## Performance")[1].partition("\n## ")[0]
    for line in (PAGE + performance).splitlines():
        assert not re.search(r"\bpublished\b|et al\.", line) or "](https://" in line, line
    for path in [*ROOT.glob("benchmarks/**/*.py"), *ROOT.glob("docs/**/*.md")]:
        assert " (published)" not in path.read_text("utf-8"), path


def test_every_flower_figure_is_a_measured_baseline() -> None:
    for cells in ROWS:
        assert not re.search(r"Flower \d", cells.target), cells
        assert "Flower" not in cells.baseline or cells.ratio != "–", cells


def test_quantity_has_one_figure_and_one_row_per_baseline() -> None:
    quantities = defaultdict(list)
    for cells in ROWS:
        quantities[re.sub(r" beyond .*guests", "", cells.name)].append(cells)
    for rows in quantities.values():
        assert len({cells.value for cells in rows}) == 1, rows
        assert len({cells.baseline for cells in rows}) == len(rows), rows


@pytest.mark.parametrize("devices", [4, 10])
def test_1m_round_targets_the_durable_floor_and_shows_the_bare_floor(devices: int) -> None:
    name = f"{devices} × 1M parameters, overhead"
    targets = [(cells.baseline, cells.target) for cells in ROWS if cells.name.startswith(name)]
    assert targets == [("transfer floor", "–"), ("durable floor", "≤ 1.5 ×")]


def test_summary_is_generated_and_names_every_missed_target() -> None:
    summary = PAGE.partition("\n## ")[0]
    assert summary == report.format_page(SECTIONS, PAGE_TOPICS).partition("\n## ")[0]
    for cells in ROWS:
        if cells.met == "**no**":
            assert f"| {cells.name.partition(';')[0]} | {cells.value} |" in summary


def test_summary_counts_verdicts_and_names_unrecorded_sections() -> None:
    sections = section("store", row("a", 2), row("b", 2), row("c", 2, at_most=3))
    page = report.format_page(sections, ["store", "heart"])
    assert "1 met, 0 missed.** Rows without a target: 2. Not recorded: `heart`." in page
    assert page.count("not measured") == len(report.HEADLINES)


def test_summary_has_one_line_for_a_quantity_that_misses_two_baselines() -> None:
    misses = [row("a", 6, "s", baseline, max_ratio=1) for baseline in (("x", 2), ("y", 3))]
    page = report.format_page(section("store", *misses), ["store"])
    assert "0 met, 2 missed" in page
    assert "| [store](#store) | a | 6 s | 3.00 × x; 2.00 × y | ≤ 1 ×; ≤ 1 × |" in page


def test_readme_headlines_equal_the_recorded_results() -> None:
    headlines = report.format_headlines(SECTIONS, "benchmarks/results.md")
    assert f"\n\n{headlines}\n" in README_TEXT
    assert "not measured" not in headlines


def test_partial_run_updates_summary_and_readme_and_keeps_other_sections(tmp_path: Path) -> None:
    results, readme = tmp_path / "results.md", tmp_path / "README.md"
    results.write_text(PAGE, "utf-8")
    readme.write_text(README_TEXT, "utf-8")
    measured = section("flower", row("restarted", 21, "s", ("Flower 2", 7), max_ratio=1))
    record(measured, results, readme)
    page = results.read_text("utf-8")
    assert report.parse_sections(page) == SECTIONS | measured
    assert "| [flower](#flower) | restarted | 21 s | 3.00 × Flower 2 | ≤ 1 × |" in page
    assert "| 21 s | 7 s | 3.00 (**Roost is slower**) |" in readme.read_text("utf-8")


def test_linux_guide_quotes_the_recorded_proplet_memory() -> None:
    guide = (ROOT / "docs/guides/devices/enrollment.md").read_text("utf-8")
    awake, idle = (cells.value for cells in ROWS if cells.name.startswith("idle proplet"))
    assert f"| Memory when awake | {awake}," in guide
    assert f"without work | {idle}," in guide
