"""What is generated is up to date, complete, and sound in itself."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.protocol.phone.refusals import PHONE_REFUSALS
from roost.protocol.phone.topics import TOPICS as PHONE_TOPICS
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.refusals import ROUND_REFUSALS
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.refusals import TASK_REFUSALS
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.refusal import WIRE_REFUSALS
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS

from specs.generate.__main__ import main
from specs.generate.diagrams import END, MACHINES, Row, image, image_path
from specs.generate.generated import MESSAGE_SECTIONS
from specs.generate.pages import UnknownSectionError, fill
from specs.generate.schemas import json_schema, messages
from specs.generate.settings import SERVICES, settings_class

SPECS = Path(__file__).parents[2] / "specs"
DOCS = SPECS.parent / "docs"
TOPICS = (*BLOB_TOPICS, *SERVICE_TOPICS, *TASK_TOPICS, *ROUND_TOPICS, *PHONE_TOPICS)
ASYNCAPI = ("asyncapi-task.json", "asyncapi-round.json", "asyncapi-phone.json")


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """Return a copy of the pages and of what is generated."""
    specs = tmp_path / "specs"
    shutil.copytree(SPECS / "generated", specs / "generated")
    shutil.copytree(DOCS, tmp_path / "docs")
    (tmp_path / "cli").mkdir()
    shutil.copy(SPECS.parent / "cli/COMMANDS.md", tmp_path / "cli")
    for page in SPECS.glob("*.md"):
        shutil.copy(page, specs)
    return specs


def test_generated_files_are_up_to_date(capsys: pytest.CaptureFixture[str]) -> None:
    """To fix a failure, run `python -m specs.generate`."""
    stale = main(["--check", str(SPECS)])
    assert not stale, capsys.readouterr().err


def test_a_stale_file_fails_with_a_diff(copy: Path, capsys: pytest.CaptureFixture[str]) -> None:
    changes = {
        "task-protocol.md": ("| `boot_id` | id |", "| `queued` | `dispatched` |"),
        "round-protocol.md": ("| `k_of_n` |",),
        "../docs/reference/error-codes.md": ("| 320 | `duplicate` |",),
        "../docs/reference/settings.md": ("`ROOST_BROKER`", "`ROOST_CA_PASSPHRASE`"),
        "../cli/COMMANDS.md": ("Usage: roost data dictionary publish",),
        "generated/schemas/Report.json": ('"boot_id"',),
    }
    right = {path: (copy / path).read_text() for path in changes}
    for path, texts in changes.items():
        stale = right[path]
        for text in texts:
            assert text in stale
            stale = stale.replace(text, "something else")
        (copy / path).write_text(stale)
    gone = copy / "generated/schemas/StartTask.json"
    gone.unlink()
    assert main(["--check", str(copy)]) == 1
    told = capsys.readouterr().err
    assert "StartTask.json" in told
    for path, texts in changes.items():
        assert f"{path} (expected)" in told
        for text in texts:
            assert re.search(rf"^\+.*{re.escape(text)}", told, re.MULTILINE)
    assert main([str(copy)]) == 0
    assert gone.exists()
    assert {path: (copy / path).read_text() for path in changes} == right


def test_schema_folder_has_no_orphaned_files() -> None:
    named = {topic.payload.__name__ for topic in TOPICS if topic.payload}
    assert {path.stem for path in (SPECS / "generated" / "schemas").iterdir()} == named


def test_unknown_section_marker_is_rejected() -> None:
    with pytest.raises(UnknownSectionError, match="unknown section 'nothing'"):
        fill("<!-- generated: nothing -->\n<!-- end of generated -->\n", {})


@pytest.mark.parametrize("name", ASYNCAPI)
def test_asyncapi_references_parameters_and_channels_are_consistent(name: str) -> None:
    document = json.loads((SPECS / "generated" / name).read_text())
    assert document["asyncapi"] == "3.0.0"
    for reference in references(document):
        is_inside = reference.startswith("#")
        assert is_inside or (SPECS / "generated" / reference).is_file(), reference
        assert not is_inside or resolve(document, reference) is not None, reference
    for channel in document["channels"].values():
        declared = set(channel.get("parameters", {}))
        assert declared == set(re.findall(r"\{(\w+)\}", channel["address"]))
    channels = {each["channel"]["$ref"] for each in document["operations"].values()}
    assert channels == {f"#/channels/{name}" for name in document["channels"]}


def test_asyncapi_has_every_topic() -> None:
    """Each topic of every table is a channel."""
    found = {
        channel["address"]
        for name in ASYNCAPI
        for channel in json.loads((SPECS / "generated" / name).read_text())["channels"].values()
    }
    assert found == {topic.template for topic in TOPICS}


def references(node: Any) -> Iterator[str]:
    """Yield all ``$ref`` texts of a document."""
    if isinstance(node, dict):
        if isinstance(node.get("$ref"), str):
            yield node["$ref"]
        for value in node.values():
            yield from references(value)
    elif isinstance(node, list):
        for value in node:
            yield from references(value)


def resolve(document: Any, reference: str) -> Any:
    """Return what a JSON pointer points to, or None."""
    node = document
    for part in reference.removeprefix("#/").split("/"):
        node = node.get(part) if isinstance(node, dict) else None
    return node


@pytest.mark.parametrize("path", sorted((SPECS / "generated" / "schemas").iterdir()), ids=str)
def test_schemas_are_objects_with_resolvable_references(path: Path) -> None:
    schema = json.loads(path.read_text())
    assert schema["type"] == "object"
    assert schema["title"] == path.stem
    for reference in references(schema):
        assert resolve(schema, reference) is not None, reference


def test_schemas_list_exactly_the_required_fields() -> None:
    assert json_schema(TaskRequest)["required"] == ["image", "task_id"]
    wanted = {"task_wasm_image", "participants", "k_of_n", "round_id", "model_uri"}
    assert set(json_schema(RoundStart)["required"]) == wanted


def test_refusal_numbers_are_unique_and_in_range() -> None:
    """The ranges are 1xx for wire, 2xx for task, 3xx for round and 4xx for phone errors.

    WIRE-021.
    """
    ranges = (WIRE_REFUSALS, TASK_REFUSALS, ROUND_REFUSALS, PHONE_REFUSALS)
    numbers = [each.code for refusals in ranges for each in refusals]
    names = [each.name for refusals in ranges for each in refusals]
    assert len(set(numbers)) == len(numbers)
    assert len(set(names)) == len(names)
    for first, refusals in enumerate(ranges, 1):
        assert {each.code // 100 for each in refusals} == {first}


def test_every_failure_reason_is_explained() -> None:
    """The task protocol's page has a row for each reason, and for no other (TASK-040)."""
    page = (SPECS / "task-protocol.md").read_text()
    table = page.split("## How a task fails")[1].split("## ")[0]
    assert set(re.findall(r"^\| `(\w+)` \|", table, re.MULTILINE)) == set(FailureReason)


@pytest.mark.parametrize("name", MACHINES)
def test_every_diagram_state_is_reachable_and_can_reach_a_final_state(name: str) -> None:
    rows = MACHINES[name]()
    last = "ended" if name == "an experiment" else END  # It can be resumed from there.
    ends = {row.target for row in rows} - {row.source for row in rows} or {last}
    assert reachable(rows, {rows[0].source}) >= {row.source for row in rows} | ends
    back = [Row(row.target, row.why, row.source) for row in rows]
    assert reachable(back, ends) >= {row.source for row in rows}


def reachable(rows: list[Row], start: set[str]) -> set[str]:
    """Return the states that rows lead to from some state of ``start``, those included."""
    seen = set(start)
    while more := {row.target for row in rows if row.source in seen} - seen:
        seen |= more
    return seen


def test_only_a_changed_state_machine_needs_graphviz(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    rows, stored = MACHINES["a round"](), SPECS / image_path("a round")
    assert ">aggregating</text>" in image(rows, stored)
    with pytest.raises(SystemExit, match=r"round\.svg is stale: install Graphviz"):
        image([*rows, Row("failed", "retry", "open")], stored)


@pytest.mark.parametrize("service", SERVICES)
def test_every_setting_is_described(service: str) -> None:
    page = (DOCS / "reference" / "settings.md").read_text()
    for name, field in settings_class(service).model_fields.items():
        assert field.description, name
        assert f"`ROOST_{name.upper()}`" in page


def test_relative_links_and_anchors_resolve() -> None:
    others = (*SPECS.parent.glob("*.md"), *SPECS.parent.glob("*/*.md"))
    for page in (*others, *SPECS.glob("*/*.md"), *DOCS.rglob("*.md")):
        prose = re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)
        for target in re.findall(r"\]\(([^)\s]+)\)", prose):
            if "://" in target:
                continue
            file, _, heading = target.partition("#")
            place = (page.parent / file) if file else page
            assert place.exists(), f"{page.name}: {target}"
            if heading:
                assert heading in headings(place), f"{page.name}: {target}"


def headings(page: Path) -> set[str]:
    """Return the anchors of a page's headings, as GitHub makes them."""
    found = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-") for text in found}


def test_every_topic_is_in_the_correct_ownership_table() -> None:
    passing, retained = (SPECS / "redelivery.md").read_text().split("## Retained topics")
    for topic in TOPICS:
        here, there = (retained, passing) if topic.retained else (passing, retained)
        assert f"`{topic.template}`" in here, topic.template
        assert f"`{topic.template}`" not in there, topic.template


def test_message_tables_omit_no_field() -> None:
    """A field is named in its message's section, or in the section whose fields that one has."""
    text = "".join((SPECS / page).read_text() for page, _ in MESSAGE_SECTIONS.values())
    sections = dict(re.findall(r"^### (\w+)\n(.*?)(?=^#|\Z)", text, re.MULTILINE | re.DOTALL))
    for name, message in messages(TOPICS).items():
        bases = re.findall(r"the fields of \[(\w+)\]", sections[name])
        described = "".join(sections[section] for section in (name, *bases))
        for field in json_schema(message)["properties"].keys() - {"v"}:
            assert f"`{field}`" in described, f"{name}.{field}"
