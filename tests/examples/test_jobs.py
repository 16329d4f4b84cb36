"""Jobs that pages print work on boards that joined, too, which may not write everywhere."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from roost.manager.core.bindings.topics import WorkloadTopics
from roost.site.acl import proplet_owned_topics
from roost.wire.topic import matches

ROOT = Path(__file__).parents[2]
PAGES = [
    ROOT / "README.md",
    *ROOT.glob("docs/**/*.md"),
    *ROOT.glob("specs/*.md"),
    *ROOT.glob("examples/**/*.md"),
]
OUTPUT = re.compile(r"--out '?[\w.]+=([^\s'`]+)")
PRINTED = [(page, topic) for page in PAGES for topic in OUTPUT.findall(page.read_text())]


@pytest.mark.parametrize(
    ("page", "topic"), PRINTED, ids=[f"{page.name}:{topic}" for page, topic in PRINTED]
)
def test_documented_job_outputs_use_topics_that_devices_may_write(page: Path, topic: str) -> None:
    """WIRE-081."""
    rights = proplet_owned_topics("attic-1", WorkloadTopics())
    named = topic.replace("{proplet}", "attic-1")
    assert any(matches(right, named) for right in rights), f"{page}: {topic}"


def test_job_examples_are_found_in_the_documentation() -> None:
    """Guards against an empty parameter list in the test above."""
    assert {page.parent.name for page, _ in PRINTED} >= {"jobs", "tasks"}
