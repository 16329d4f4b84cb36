"""The public API of the latest release still resolves and accepts the same arguments."""

import inspect
import re
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest

from .public_api import RECORDS, ROOT, listed_api, members, signature

pytestmark = pytest.mark.extra

ENTRY_POINTS = (
    "roost.cli", "roost.cli.desk", "roost.cli.readiness", "roost.cli.upstream.site_round",
    "roost.coordinator", "roost.dashboard", "roost.ios_bridge", "roost.manager",
    "roost.model_server", "roost.proplet", "roost.proplet.idle", "roost.site.join_server",
    "roost.sum_server", "roost.train", "roost.updater",
)  # fmt: skip
"""Modules that systemd units, containers, stored files or the manual start with ``python -m``."""
NO_PYTORCH = "No module named 'torch'"
(RECORD,) = RECORDS.glob("*.txt")
REFERENCE = ROOT / "docs" / "reference"


def incompatibility(line: str) -> str | None:
    """Return how today's code breaks one line of a record, or None if it does not."""
    path, is_callable, parameters = line.removesuffix(")").partition("(")
    module, _, qualified_name = path.partition(":")
    try:
        value: object = import_module(module)
        for name in filter(None, qualified_name.split(".")):
            if inspect.isclass(value) and not hasattr(value, name) and name in members(value):
                return None  # A field without a default is not a class attribute.
            value = getattr(value, name)
        if is_callable:
            _bind(value, [name for name in parameters.split(", ") if name])
    except (ImportError, AttributeError, TypeError) as error:
        return str(error)
    return None


def _bind(value: object, parameters: list[str]) -> None:
    """Raise TypeError unless `value` accepts every call that the recorded parameters did."""
    current = signature(value)
    if current is None:
        raise TypeError("not a function or class of Roost")
    kinds = {parameter.kind for parameter in current.parameters.values()}
    star = next((n for n, name in enumerate(parameters) if name[0] == "*"), len(parameters))
    for name in parameters:
        needed = (
            inspect.Parameter.VAR_KEYWORD if name[:2] == "**" else inspect.Parameter.VAR_POSITIONAL
        )
        if name[0] == "*" and name != "*" and needed not in kinds:
            raise TypeError(f"{name} is gone")
    named = [name for name in parameters if name[0] != "*"]
    for call in (named, [name for name in named if not name.endswith("=")]):
        names = [name.removesuffix("=") for name in call]
        by_position = max((n + 1 for n, name in enumerate(names) if name == "_"), default=0)
        current.bind(*names[:by_position], **{name: name for name in names[by_position:]})
    positional = [name.removesuffix("=") for name in parameters[:star]]
    for name, argument in current.bind_partial(*positional).arguments.items():
        if isinstance(argument, str) and argument not in (name, "_"):
            raise TypeError(f"{name} has taken the position of {argument}")


def dotted_name(line: str) -> str:
    """Return the name in a line of a record, such as ``roost.client.rounds.Rounds.start``."""
    return line.partition("(")[0].replace(":", ".")


def promised_lines(record: list[str], changes: str, listed: set[str]) -> list[str]:
    """Return the lines of a record that must still hold.

    A name is exempt if the first column of a table in `changes` lists the name or its class or
    module, and the reference no longer lists the name. So is an optional parameter that the first
    column lists as `FUNCTION(PARAMETER=)`.

    Args:
        record: The lines of the record.
        changes: The changelog's text since the recorded release.
        listed: The lines for today's reference.
    """
    first_cells = "".join(re.findall(r"^ *\|[^|]*", changes, re.MULTILINE))
    removed = re.findall(r"`([\w.]+)`", first_cells)
    public = set(map(dotted_name, listed))
    for function, parameter in re.findall(r"`([\w.]+)\((\w+=)\)`", first_cells):
        record = [
            line.replace(f", {parameter}", "")
            if dotted_name(line).endswith(f".{function}")
            else line
            for line in record
        ]
    return [
        line
        for line in record
        if dotted_name(line) in public
        or not any(f".{name}." in f".{dotted_name(line)}." for name in removed)
    ]


@pytest.fixture(scope="module")
def listed() -> set[str]:
    return listed_api(REFERENCE)


@pytest.fixture(scope="module")
def promised(listed: set[str]) -> list[str]:
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    changes, _ = re.split(rf"(?m)^## .*commit {RECORD.stem}", changelog)
    return promised_lines(RECORD.read_text(encoding="utf-8").splitlines(), changes, listed)


def test_released_names_resolve_and_accept_their_parameters(promised: list[str]) -> None:
    """To fix a failure, restore the name or give the new parameter a default."""
    errors = {line: error for line in promised if (error := incompatibility(line))}
    assert {line: error for line, error in errors.items() if error != NO_PYTORCH} == {}
    if errors:
        pytest.skip(f"{len(errors)} names need PyTorch: run `make torch`")


@pytest.mark.parametrize("module", ENTRY_POINTS)
def test_entry_point_can_be_started(module: str) -> None:
    """``python -m`` needs a real file, and an alias that only re-exports names runs nothing."""
    spec = find_spec(module)
    assert spec is not None
    if spec.submodule_search_locations is not None:
        assert find_spec(f"{module}.__main__") is not None
    else:
        assert '__name__ == "__main__"' in Path(str(spec.origin)).read_text(encoding="utf-8")


def test_reference_still_lists_the_released_names(promised: list[str], listed: set[str]) -> None:
    """A name that only left the reference would lose its protection with the next record."""
    assert set(map(dotted_name, promised)) - set(map(dotted_name, listed)) == set()


def test_reference_lists_every_entry_point() -> None:
    page = (REFERENCE / "public-api.md").read_text(encoding="utf-8")
    assert [name for name in ENTRY_POINTS if f"`{name}`" not in page] == []


def test_only_a_name_in_the_table_of_removed_spellings_may_go() -> None:
    """A replacement, a mention in the text and a member that is still listed exempt nothing."""
    record = ["roost.a:old(x)", "roost.a:older", "roost.a:new", "roost.a:Box.at", "roost.a:Box.lid"]
    changes = "`older` stays.\n\n| `roost.a.old`, `Box` | `roost.a.new` |\n"
    assert promised_lines(record, changes, {"roost.a:Box.at(path)"}) == [
        "roost.a:older",
        "roost.a:new",
        "roost.a:Box.at",
    ]


def test_only_names_that_the_reference_lists_are_recorded(tmp_path: Path) -> None:
    (tmp_path / "train.md").write_text(
        "::: roost.train.trainer.Trainer\n    options:\n      members: [log]\n"
    )
    (tmp_path / "public-api.md").write_text(
        "## Other modules\n| `roost.cli.ports` | `free_port` |\n"
        "| `roost.cli.state` | `StateDir.at` |\n"
    )
    names = {line.partition("(")[0] for line in listed_api(tmp_path) if ":" in line}
    assert {name for name in names if not name.startswith("roost.train:Trainer")} == {
        "roost.cli.ports:free_port",
        "roost.cli.state:StateDir",
        "roost.cli.state:StateDir.at",
        "roost.train.trainer:Trainer",
        "roost.train.trainer:Trainer.log",
        "roost.train:log",
    }


def test_names_that_the_reference_lists_resolve(listed: set[str]) -> None:
    assert list(filter(incompatibility, listed)) == []


def test_manual_and_examples_import_only_public_names(listed: set[str]) -> None:
    """To fix a failure, list the name in the API reference."""
    public = set(map(dotted_name, listed))
    statement = re.compile(r"\bfrom (roost(?:\.\w+)*) import (\([^)]*\)|\w+(?:, \w+)*)")
    patterns = ("*.md", "docs/**/*.md", "examples/**/*.md", "examples/**/*.py", "examples/*.ipynb")
    imported = {
        f"{module}.{name}"
        for pattern in patterns
        for file in ROOT.glob(pattern)
        if "site-packages" not in file.parts
        for module, names in statement.findall(file.read_text(encoding="utf-8"))
        for name in re.findall(r"\w+", names)
    }
    assert "roost.client.connect" in imported
    assert imported - public == set()


@pytest.mark.parametrize(
    "line",
    [
        "roost.client.no_such_module",
        "roost.client:no_such_name",
        "roost.client.deployment:Roost.no_such_method(self)",
        "roost.client:connect(url=, *, state=)",
        "roost.client:connect(broker=, state=)",
        "roost.client:connect(broker=, **options)",
        "roost.client:connect_with(state, broker, make)",
        "roost.client:connect_with(broker, state)",
        "roost.client:connect_with(broker, state, make=)",
    ],
)
def test_each_kind_of_breaking_change_is_detected(line: str) -> None:
    """Covers removed names and renamed, reordered, keyword-only or required parameters."""
    assert incompatibility(line) is not None
