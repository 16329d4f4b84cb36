"""Comparing systems in one run: alternating turns, medians, CPU time and released baselines.

A machine's speed drifts during a benchmark, so the systems take turns, and each is represented by
the median of its turns:

    with released_checkout() as release:
        systems = [partial(measure_site, checkout) for checkout in (WORKING_TREE, release)]
        value, baseline = alternating_medians(systems, turns=5, warm_up_turns=1)
    return [ratio_row("`roost up`, CPU", "s", value, baseline, 0.7, release.name)]
"""

import os
import resource
import statistics
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import psutil

from benchmarks.report import EMPTY

Result = TypeVar("Result")
ROOT = Path(__file__).parents[1]
BASELINE_COMMIT = "f58996fd"
"""Roost 0.5.0, the release that the speed targets refer to."""


def alternate(
    systems: Iterable[Callable[[], Result]], turns: int, *, warm_up_turns: int = 0
) -> list[list[Result]]:
    """Call each system once per turn, and return the list of results of each system.

    The results of `warm_up_turns` additional first turns are dropped, because those turns fill
    caches and compile bytecode.
    """
    systems = list(systems)
    results = [[system() for system in systems] for _ in range(warm_up_turns + turns)]
    return [list(column) for column in zip(*results[warm_up_turns:], strict=True)]


def median(results: Sequence[Any]) -> Any:
    """Return the median of numbers. For tuples, return a tuple of that type with each field's."""
    first = results[0]
    if not isinstance(first, tuple):
        return statistics.median(results)
    fields = map(statistics.median, zip(*results, strict=True))
    return getattr(first, "_make", tuple)(fields)


def alternating_medians(
    systems: Iterable[Callable[[], Result]], turns: int, *, warm_up_turns: int = 0
) -> list[Result]:
    """Run the systems as `alternate` does, and return the median result of each system."""
    return [median(results) for results in alternate(systems, turns, warm_up_turns=warm_up_turns)]


def numbered(system: Callable[[int], Result]) -> Callable[[], Result]:
    """Return a system that passes the number of its turn, from 0, to `system`."""
    numbers = count()
    return lambda: system(next(numbers))


def process_tree(pid: int) -> list[psutil.Process]:
    """Return a process and its running descendants."""
    root = psutil.Process(pid)
    return [root, *root.children(recursive=True)]


def tree_cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process and all its descendants, running or reaped."""
    return _cpu_s(process_tree(pid))


def descendants_cpu_s() -> float:
    """Return the CPU seconds of all descendants of this process, running or reaped."""
    own = os.times()
    return own.children_user + own.children_system + _cpu_s(process_tree(os.getpid())[1:])


def _cpu_s(processes: Iterable[psutil.Process]) -> float:
    total_s = 0.0
    for process in processes:
        with suppress(psutil.Error):  # The process has exited since it was listed.
            total_s += sum(process.cpu_times()[:4])
    return total_s


def command_cpu_s(command: Sequence[str | Path], **options: Any) -> float:
    """Run a command with `subprocess.run`'s options, and return its process tree's CPU seconds.

    Other running children of this process, such as a site, are not counted.

    Raises:
        subprocess.CalledProcessError: If the command fails.
    """
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.run(command, check=True, **options)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s


class Checkout(NamedTuple):
    """A version of Roost's sources, which runs with this interpreter and its dependencies."""

    name: str
    folder: Path

    def environment(self) -> dict[str, str]:
        """Return the variables with which `sys.executable` imports this version of Roost.

        As in a user's installation, bytecode is cached and development-only packages are hidden.
        """
        sources = [*self.folder.glob("*/src"), *self.folder.glob("libs/*/src")]
        path = os.pathsep.join(map(str, [ROOT / "tests/as_installed", *sources]))
        variables = {**os.environ, "PYTHONPATH": path, "ROOST_MDNS": "127.0.0.1"}
        variables.pop("PYTHONDONTWRITEBYTECODE", None)
        return variables


WORKING_TREE = Checkout("working tree", ROOT)


@contextmanager
def released_checkout(commit: str = BASELINE_COMMIT) -> Iterator[Checkout]:
    """Export a commit into a temporary folder. It has no bytecode, so give it a warm-up turn."""
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-xC", folder], input=archive, check=True)
        yield Checkout(f"Roost at {commit}", Path(folder))


def ratio_row(
    name: str, unit: str, value: float, baseline: float, max_ratio: float | None, peer: str
) -> dict[str, Any]:
    """Return a result row that compares a value with the `baseline` value of `peer`.

    The target is at most `max_ratio` times the baseline; `None` means that there is no target.
    """
    return {
        "row": name,
        "value": value,
        "unit": unit,
        "peer": peer,
        "peer_value": baseline,
        "ratio": value / baseline,
        "budget": EMPTY if max_ratio is None else f"≤ {max_ratio:g} ×",
        "met": max_ratio is None or value <= max_ratio * baseline,
    }
