"""The choice of test files for a change, as pure functions of paths, source text and costs.

A test file's distance from a changed file is the number of imports between them, at most five. It
is less for each sign that the test is about that file: the mirrored folder, and words that the two
paths share. `_PATH_RULES` add the dependencies that no import shows. A distant file is selected
only if it is cheap.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from fnmatch import fnmatchcase
from posixpath import split
from typing import Final

from scripts.changed.dependencies import find_dependents

UNRECORDED_S: Final = 1.0
"""The CPU seconds assumed for a test file that is too fast to be recorded."""

_ITSELF: Final = -10
_NEAR: Final = 0
_FARTHEST_SELECTED: Final = 3
_UNRELATED: Final = 5
#: The most CPU seconds that a file at each of the greatest distances may cost.
_MAX_COST_S: Final = {2: 60.0, _FARTHEST_SELECTED: 10.0}
_COMMON_WORDS: Final = frozenset({"init", "lib", "py", "roost", "src", "test"})

_WEB_TESTS: Final = (
    "web/", "dashboard/test_web_", "ios_bridge/test_web_", "protocol/phone/", "tables/test_phone_",
)  # fmt: skip
#: Patterns of changed paths, the prefixes below tests/ that they select, and the distance.
_PATH_RULES: Final = (
    (("*",), ("planted/test_planted.py",), _NEAR),  # Any edit can keep a patch from applying.
    (("*.md", "docs/*", "specs/*"), ("specs/",), _NEAR),
    (("*.md",), ("system/docs/", "benchmarks/test_results_page.py"), _FARTHEST_SELECTED),
    (("specs/vectors/*",), ("protocol/", "sums/", "ios_bridge/"), 1),
    (("*/src/*.py",), ("architecture/", "specs/"), _FARTHEST_SELECTED),
    (("*/src/*.py",), ("specs/test_generated.py",), 2),  # The reference quotes code in any package.
    (("*.[ch]", "*.wasm"), ("client_wasm/", "swift/test_sources.py"), 1),
    (("libs/tasks/*.c", "libs/tasks/*.wasm"), ("sums/",), _NEAR),
    (("examples/*",), ("examples/",), 2),
    (("*.swift", "ios-bridge/swift/*"), ("swift/", "upgrade/test_swift_"), _NEAR),
    (("web/*", "*/src/*.js"), _WEB_TESTS, _NEAR),
    (("web/*",), ("system/browser/",), _FARTHEST_SELECTED),
    (("workloads/*",), ("upgrade/test_bindings.py",), _NEAR),
    (("workloads/*",), ("architecture/", "site/", "specs/"), 1),
    (("deploy/*", "compose.yaml", "Dockerfile", ".dockerignore"), ("deploy/",), _NEAR),
    ((".ci/*", ".github/*", ".gitignore", "Makefile", "tests/*.txt"), ("scripts/",), _NEAR),
    (("*pyproject.toml", "uv.lock", ".importlinter"), ("architecture/",), _NEAR),
    (("pyproject.toml", "uv.lock", "tests/as_installed/*"), ("",), _FARTHEST_SELECTED),
)
#: The tests of file lists and links, which a deleted or renamed file can break.
_AFTER_DELETION: Final = ("scripts/", "specs/")


def _words(path: str) -> frozenset[str]:
    singulars = (word.removesuffix("s") for word in re.findall(r"[a-z0-9]+", path.lower()))
    return frozenset(singulars) - _COMMON_WORDS


def _mirrors(path: str) -> tuple[str, ...]:
    """Return the folders that may hold the tests of a file's package."""
    package = (path.partition("/src/roost/")[2] or path.removeprefix("tests/")).partition("/")[0]
    member = path.partition("/")[0].replace("-", "_")
    return f"tests/{package}/", f"tests/{member}/"


class Selector:
    """An index of one state of the repository, which selects the tests for any change."""

    def __init__(
        self, paths: Collection[str], sources: Mapping[str, str], deleted: Collection[str] = ()
    ) -> None:
        """Index the existing `paths`, the text of the Python files, and the `deleted` paths."""
        self._deleted = deleted
        self._dependents = find_dependents([*deleted, *paths], sources)
        tests = (path for path in sources if re.fullmatch(r"tests/(.*/)?test_\w+\.py", path))
        self._test_words = {test: _words(test) for test in tests}

    def select(self, changed: Iterable[str], costs: Mapping[str, float]) -> list[str]:
        """Return the test files for the changed paths: nearest first, and then cheapest first."""
        nearest: dict[str, int] = {}
        for path in changed:
            for test, distance in [*self._related(path), *self._ruled(path)]:
                nearest[test] = min(distance, nearest.get(test, distance))
        ranked = sorted((far, costs.get(test, UNRECORDED_S), test) for test, far in nearest.items())
        return [test for far, cost, test in ranked if cost <= _MAX_COST_S.get(far, cost)]

    def _import_distances(self, path: str) -> dict[str, int]:
        distances, frontier = {path: _ITSELF}, {path}
        for distance in range(1, _UNRELATED):
            frontier = {user for file in frontier for user in self._dependents.get(file, ())}
            frontier.difference_update(distances)
            distances.update(dict.fromkeys(frontier, distance))
        return distances

    def _related(self, path: str) -> Iterable[tuple[str, int]]:
        imports, mirrors = self._import_distances(path), _mirrors(path)
        folder, name = split(path.partition("/src/roost/")[2] or path)
        folder_words, name_words = _words(folder), _words(name)
        for test, words in self._test_words.items():
            distance = imports.get(test, _UNRELATED)
            if test.startswith(mirrors):
                distance -= 2
            if not words.isdisjoint(name_words):
                distance -= 2
            if not words.isdisjoint(folder_words):
                distance -= min(len(words & folder_words), 2)
            if distance <= _FARTHEST_SELECTED:
                yield test, distance

    def _ruled(self, path: str) -> Iterable[tuple[str, int]]:
        rules = [
            (prefixes, distance)
            for patterns, prefixes, distance in _PATH_RULES
            if any(fnmatchcase(path, pattern) for pattern in patterns)
        ]
        if path in self._deleted:
            rules.append((_AFTER_DELETION, _NEAR))
        for prefixes, distance in rules:
            starts = tuple(f"tests/{prefix}" for prefix in prefixes)
            yield from ((test, distance) for test in self._test_words if test.startswith(starts))


def fit_budget(tests: Iterable[str], costs: Mapping[str, float], cpu_seconds: float) -> list[str]:
    """Return the tests that fit the CPU seconds, in order; a file that does not fit is left out."""
    fitting = []
    for test in tests:
        if (cost := costs.get(test, UNRECORDED_S)) <= cpu_seconds:
            fitting.append(test)
            cpu_seconds -= cost
    return fitting
