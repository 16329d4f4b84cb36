"""The manual's pages can be found through the navigation and by the field's standard terms."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
TERMS = (
    "aggregation strategies", "asynchronous", "authentication", "backup", "checkpoint",
    "client sampling", "compression", "differential privacy", "early stopping", "enrollment",
    "evaluation", "fault tolerance", "fine-tuning", "hierarchical", "hyperparameter tuning",
    "inference", "LoRA", "monitoring", "multi-tenancy", "non-IID", "ONNX", "privacy budget",
    "quantization", "robust aggregation", "secure aggregation", "simulation", "straggler",
    "threat model", "troubleshooting",
)  # fmt: skip


def test_navigation_lists_every_page_once() -> None:
    """Every page of the manual and every specification has one entry, and every entry a file."""
    nav = (DOCS / "mkdocs.yml").read_text(encoding="utf-8").partition("\nnav:\n")[2]
    listed = [
        ROOT / path.removeprefix("repository/") if path.startswith("repository/") else DOCS / path
        for path in re.findall(r"\S+\.md$", nav, re.MULTILINE)
    ]
    assert len(listed) == len(set(listed))
    assert {*DOCS.rglob("*.md"), *ROOT.glob("specs/*.md")} - set(listed) == set()
    assert [path for path in listed if not path.is_file()] == []


def test_standard_terms_occur_in_headings() -> None:
    """A reader who knows another framework finds each feature by its usual name."""
    text = "\n".join(page.read_text(encoding="utf-8") for page in DOCS.rglob("*.md"))
    prose = re.sub(r"```.*?```", "", text, flags=re.DOTALL)
    headings = "\n".join(re.findall(r"^#+ (.+)$", prose, re.MULTILINE)).lower()
    assert [term for term in TERMS if term.lower() not in headings] == []


def test_code_walkthrough_names_files_that_define_what_it_describes() -> None:
    page = (DOCS / "concepts/code-walkthrough.md").read_text(encoding="utf-8")
    steps = re.findall(r"^\d+\. `(\w+)` in `([^`]+)`", page, re.MULTILINE)
    assert len(steps) == 12
    for name, file in steps:
        source = (ROOT / file).read_text(encoding="utf-8")
        assert re.search(rf"^(def |class |static void )?{name}\b", source, re.MULTILINE), file
