"""A pytest plugin that divides the suite into the parts that CI and the release check run.

Every test belongs to exactly one of `CI_PARTS` and `RELEASE_PARTS`. The part `quick` overlaps them:
it is the selection of `make test`, from the files that tests/quick.txt lists. `--slice K/N`
divides any selection further, so that a long part can run in several short jobs.
"""

import argparse
import re
from collections import Counter
from collections.abc import Generator, Sequence
from collections.abc import Set as AbstractSet
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import is_hypothesis_test

TESTS = Path(__file__).parents[1]
_PARAMETER_SET = type(pytest.param())
_PROCESS_MARKER = re.compile(r"\bmark\.(system|slow)\b")
_MODULE_MARKERS = re.compile(r"^pytestmark = .*(?:\n .*)*", re.MULTILINE)

#: `unit` runs in parallel and `properties` in one process; together they decide the coverage.
CI_PARTS = ("unit", "properties", "libraries", "integration", "system", "docs")

#: Prefixes of the paths whose fast tests form `libraries`. They test neither a core nor a protocol,
#: so they run without coverage measurement, which would take half as long again.
_LIBRARY_PATHS = (
    "architecture/", "benchmarks/", "client_wasm/", "datasets/", "deploy/", "doctor/", "examples/",
    "hierarchy/", "images/", "planted/", "scripts/", "simulation/", "site/", "specs/", "stats/",
    "streaming/", "supervisor/", "swift/", "system/docs/", "tables/", "train/", "updater/", "web/",
)  # fmt: skip

#: Files whose fast tests, property tests included, form `libraries` because they need PyTorch or
#: another framework. The environment that measures coverage has none of them.
_FRAMEWORK_FILES = (
    "cli/commands/test_init.py", "client/test_curve_export.py", "train/test_kept_objects.py",
    "upgrade/test_checkpoints.py", "upgrade/test_datasets.py", "upgrade/test_kept_objects.py",
    "upgrade/test_public_api.py", "train/test_schedules.py", "train/test_schedule_recipes.py",
    "upgrade/test_kept_frameworks.py",
)  # fmt: skip

#: Prefixes of the paths, below tests/, whose `thorough` tests form a separate part.
_RELEASE_PATHS = {
    "failover": ("system/failover/", "system/test_standby_", "system/docs/test_cloud_vm_guide.py"),
    "browser": ("system/browser/",),
    "proxies": ("system/proxies/",),
    "cluster": ("system/cluster/",),
    "faults": ("system/faults/", "system/hostile/", "system/simulation/"),
    "systemd": ("system/systemd/",),
    "wrappers": ("system/wrappers/",),
    "deploy": ("deploy/",),
    "examples": ("examples/", "streaming/", "system/docs/"),
    "planted": ("planted/",),
    "swift": ("swift/",),
}
RELEASE_PARTS = (*_RELEASE_PATHS, "extended")

#: A test function with this many cases is a matrix, whose cases are spread over the slices.
_MATRIX_CASES = 10
#: Files whose tests are spread in the same way, because each case takes minutes.
_LONG_FILES = (
    "tests/system/install/test_live_upgrade.py",
    "tests/system/install/test_workload_upgrade.py",
)


class Slice(NamedTuple):
    """One of `total` disjoint shares of a selection of tests, numbered from 1."""

    number: int
    total: int


def _parse_slice(text: str) -> Slice:
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if found is None or not 1 <= int(found[1]) <= int(found[2]):
        raise argparse.ArgumentTypeError(f"expected K/N with 1 <= K <= N, but got {text!r}")
    return Slice(int(found[1]), int(found[2]))


def select_slice(nodeids: Sequence[str], share: Slice) -> set[str]:
    """Return the tests of one slice, whatever the order of `nodeids`.

    Files are assigned to the slices in turn, because a file's tests share their fixtures. The cases
    of a matrix are assigned one by one, because a matrix alone can exceed the time of a slice.
    """
    functions = {nodeid: nodeid.partition("[")[0] for nodeid in nodeids}
    cases = Counter(functions.values())
    spread = {
        name for name in cases if cases[name] >= _MATRIX_CASES or name.startswith(_LONG_FILES)
    }
    units = {
        nodeid: (True, nodeid) if name in spread else (False, name.partition("::")[0])
        for nodeid, name in functions.items()
    }
    chosen = set(sorted(set(units.values()))[share.number - 1 :: share.total])
    return {nodeid for nodeid, unit in units.items() if unit in chosen}


def part_of(path: str, marks: AbstractSet[str]) -> str:
    """Return the part of a test, given its file's path below tests/ and its markers."""
    if "thorough" in marks:
        parts = (part for part, paths in _RELEASE_PATHS.items() if path.startswith(paths))
        return next(parts, "extended")
    if not marks & {"slow", "system"}:
        if path in _FRAMEWORK_FILES:
            return "libraries"
        if "hypothesis" in marks:
            return "properties"
        return "libraries" if path.startswith(_LIBRARY_PATHS) else "unit"
    if path.startswith(("examples/", "system/docs/", "system/install/")):
        return "docs"
    return "system" if path.startswith("system/") else "integration"


def sample_for_ci(cases: Sequence[object], every: int) -> list[object]:
    """Return the cases of a large matrix. CI runs one in `every`, and the others are `thorough`."""
    params = [case if isinstance(case, _PARAMETER_SET) else pytest.param(case) for case in cases]
    return [
        pytest.param(*param.values, id=param.id, marks=[*param.marks, pytest.mark.thorough])
        if index % every
        else param
        for index, param in enumerate(params)
    ]


@cache
def quick_files() -> frozenset[Path]:
    """Return the test files of `make test`."""
    lines = (TESTS / "quick.txt").read_text("utf-8").splitlines()
    return frozenset(TESTS / line for line in lines if line and not line.startswith("#"))


@cache
def _possible_parts(file: Path) -> set[str]:
    """Return the parts that a file's tests may belong to, without importing the file."""
    source, kinds = file.read_text("utf-8"), ["thorough"]
    if _PROCESS_MARKER.search(source) or ".pytestmark" in source:
        kinds.append("system")
    if not _PROCESS_MARKER.search("".join(_MODULE_MARKERS.findall(source))):
        kinds += ["fast", "hypothesis"] if "hypothesis" in source else ["fast"]
    return {part_of(file.relative_to(TESTS).as_posix(), {kind}) for kind in kinds}


def _marks(item: pytest.Item) -> set[str]:
    marks = {mark.name for mark in item.iter_markers()}
    return marks | {"hypothesis"} if is_hypothesis_test(getattr(item, "obj", None)) else marks


def _own_part(item: pytest.Item) -> str:
    return part_of(item.path.relative_to(TESTS).as_posix(), _marks(item))


def _is_misplaced(item: pytest.Item) -> bool:
    """Return whether a test's own part would not collect its file, and so would never run it."""
    is_in_suite = item.path.is_relative_to(TESTS) and item.path.match("test_*.py")
    return is_in_suite and _own_part(item) not in _possible_parts(item.path)


def _is_in_part(item: pytest.Item, part: str) -> bool:
    if _is_misplaced(item):
        return True  # It fails in any part that finds it.
    marks, own_part = _marks(item), _own_part(item)
    if part != "quick":
        return own_part == part
    needs_more = "extra" in marks or "make_broker" in getattr(item, "fixturenames", ())
    is_light = "smoke" in marks or (own_part in ("unit", "libraries") and not needs_more)
    return is_light and item.path in quick_files()


def _keep_only(nodeids: AbstractSet[str], config: pytest.Config, items: list[pytest.Item]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in nodeids])
    items[:] = [item for item in items if item.nodeid in nodeids]


def pytest_addoption(parser: pytest.Parser) -> None:
    choices = ["quick", *CI_PARTS, *RELEASE_PARTS]
    parser.addoption("--part", action="append", choices=choices, help="run this part; repeatable")
    parser.addoption("--slice", type=_parse_slice, metavar="K/N", help="run slice K of N")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import files that cannot contain a test of the selected part."""
    parts = config.getoption("--part")
    if parts == ["quick"]:
        return not any(file.is_relative_to(collection_path) for file in quick_files()) or None
    if not parts or "quick" in parts or not collection_path.match("test_*.py"):
        return None
    return _possible_parts(collection_path).isdisjoint(parts) or None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None]:
    """Select the tests of `--part` before all other plugins, and those of `--slice` after them.

    If any property test remains, Hypothesis spends seconds on parsing all loaded modules.
    """
    if parts := config.getoption("--part"):
        in_parts = {item.nodeid for item in items if any(_is_in_part(item, p) for p in parts)}
        _keep_only(in_parts, config, items)
    yield
    if share := config.getoption("--slice"):
        _keep_only(select_slice([item.nodeid for item in items], share), config, items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if _is_misplaced(item):
        pytest.fail(
            f"the part `{_own_part(item)}` would not collect this file: write `pytest.mark.system` "
            "or `pytest.mark.slow` in the file itself, or import hypothesis there",
            pytrace=False,
        )
