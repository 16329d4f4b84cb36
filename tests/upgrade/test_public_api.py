"""The public API of every release still resolves and accepts the same arguments."""

import inspect
import re
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest
from roost.train.totals import share_of, write_total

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
RELEASES = sorted(RECORDS.glob("*.txt"))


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


def _lines(record: Path) -> list[str]:
    return [line for line in record.read_text(encoding="utf-8").splitlines() if line[0] != "#"]


@pytest.mark.parametrize("record", RELEASES, ids=lambda path: path.stem)
def test_released_names_resolve_and_accept_their_parameters(record: Path) -> None:
    """To fix a failure, keep the old name as an alias or give the new parameter a default."""
    errors = {line: error for line in _lines(record) if (error := incompatibility(line))}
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


def test_reference_page_lists_every_public_module() -> None:
    """The page and the records declare the same API."""
    page = (ROOT / "docs" / "reference" / "public-api.md").read_text(encoding="utf-8")
    lines = [*ENTRY_POINTS, *(line for each in RELEASES for line in _lines(each))]
    modules = {line.partition(":")[0] for line in lines}
    with_own_page = ("roost.client.", "roost.stats.", "roost.train.")
    others = {name for name in modules if not name.startswith(with_own_page)}
    assert {name for name in others if f"`{name}`" not in page} == set()


def test_only_names_that_the_reference_lists_are_recorded(tmp_path: Path) -> None:
    (tmp_path / "train.md").write_text(
        "::: roost.train.trainer.Trainer\n    options:\n      members: [log]\n"
    )
    (tmp_path / "public-api.md").write_text(
        "## Other modules\n| `roost.cli.ports` | `free_port` |\n"
    )
    names = {line.partition("(")[0] for line in listed_api(tmp_path) if ":" in line}
    assert {name for name in names if not name.startswith("roost.train:Trainer")} == {
        "roost.cli.ports:free_port",
        "roost.train.trainer:Trainer",
        "roost.train.trainer:Trainer.log",
        "roost.train:log",
    }


def test_names_that_the_reference_lists_resolve() -> None:
    assert list(filter(incompatibility, listed_api(ROOT / "docs" / "reference"))) == []


def test_manual_and_examples_import_only_public_names() -> None:
    """To fix a failure, list the name in the API reference."""
    lines = listed_api(ROOT / "docs" / "reference").union(*map(_lines, RELEASES))
    public = {line.partition("(")[0].replace(":", ".") for line in lines}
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
        "roost.client.site:Roost.no_such_method(self)",
        "roost.client:connect(url=, *, state=)",
        "roost.client:connect(broker=, state=)",
        "roost.client:connect(broker=, **options)",
        "roost.client:reach(state, broker, make)",
        "roost.client:reach(broker, state)",
        "roost.client:reach(broker, state, make=)",
    ],
)
def test_each_kind_of_breaking_change_is_detected(line: str) -> None:
    """Covers removed names and renamed, reordered, keyword-only or required parameters."""
    assert incompatibility(line) is not None


def test_write_total_writes_the_released_encoding(tmp_path: Path) -> None:
    """Roost itself no longer calls it."""
    shares = (share_of(50, {"MAX_SAMPLES": "100"}), share_of(16_384, {}))
    base, new = {"w": np.zeros(2)}, {"w": np.array([1.0, -0.5])}
    write_total(
        tmp_path / "total", shares, {"loss": 8}, {"accuracy": 1}, base, new, is_private=True
    )
    header = [0.5, 0.5, 0.25, 0, 0, 0.25, 0, 0, 0.25, 0.25]
    assert np.fromfile(tmp_path / "total", "<f4").tolist() == [*header, 0.5, -0.25, 0]
