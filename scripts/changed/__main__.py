"""Run the static checks and the tests that the changed files select, for at most five minutes."""
# ruff: noqa: T201 - it prints for the user

import argparse
import os
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from scripts.changed.repository import UnknownBaseError, changed_paths, default_base, read_selector
from scripts.changed.runner import LIMIT_S, Runner
from scripts.changed.time_limit import GRACE_S, run_limited
from tests.support.timings import recorded_seconds

ROOT: Final = Path(__file__).parents[2]
NOT_RUN: Final = Path("build/not-run.txt")
_FILES_SHOWN: Final = 10
_MAX_CORES: Final = 8


def _static_checks() -> dict[str, list[str]]:
    tools = Path(sys.executable).parent
    sources = [*ROOT.glob("*/src"), *ROOT.glob("libs/*/src")]
    members = sorted(str(s) for s in sources if (s.parent / "pyproject.toml").exists())
    return {
        "format": [f"{tools}/ruff", "format", "--quiet", "--check", "."],
        "lint": [f"{tools}/ruff", "check", "--quiet", "."],
        "import contracts": [f"{tools}/lint-imports", "--no-logo"],
        "types": [f"{tools}/mypy", *members, "specs/generate", "scripts/changed"],
    }


def report_not_run(checks: Sequence[str], tests: Sequence[str]) -> None:
    """Print what the time limit left out, and the commands that run it."""
    if checks:
        print(f"No time for these checks: {', '.join(checks)}. Run them with: make lint")
    if tests:
        NOT_RUN.parent.mkdir(exist_ok=True)
        NOT_RUN.write_text("".join(f"{test}\n" for test in tests), "utf-8")
        print(f"No time for {len(tests)} of the selected test files. The nearest are:")
        print(*(f"  {test}" for test in tests[:_FILES_SHOWN]), sep="\n")
        print(f"Run them all with: make test-all ARGS=\"-m 'not thorough' @{NOT_RUN}\"")
    print("`.ci/run` runs the unselected files too, and `make release-check` the thorough tests.")


def main() -> int:
    """Return 1 if a check or a test failed. Reaching the time limit is not a failure."""
    deadline = float(os.environ.get("TESTS_BEGAN", time.time())) + LIMIT_S - GRACE_S
    parser = argparse.ArgumentParser(prog="make changed", description=__doc__)
    parser.add_argument("base", nargs="?", help="a commit; default: the upstream branch, or main")
    parser.add_argument("--list", action="store_true", help="only print the selected test files")
    options = parser.parse_args()
    base = options.base or default_base(ROOT)
    try:
        changed = changed_paths(ROOT, base)
    except UnknownBaseError as error:
        parser.error(str(error))
    costs = recorded_seconds()
    tests = read_selector(ROOT, changed).select(changed, costs)
    summary = f"Files changed since {base}: {len(changed)}. Test files selected: {len(tests)}."
    print(summary, file=sys.stderr)
    if options.list:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # for `| head`
        sys.stdout.writelines(f"{test}\n" for test in tests)
        return 0
    NOT_RUN.unlink(missing_ok=True)
    cores = min(os.cpu_count() or 1, _MAX_CORES)
    runner = Runner(lambda: deadline - time.time(), run_limited, cores)
    report_not_run(runner.run_checks(_static_checks()), runner.run_tests(tests, costs))
    print(f"FAILED: {', '.join(dict.fromkeys(runner.failed))}" if runner.failed else "No failures.")
    return int(bool(runner.failed))


if __name__ == "__main__":
    # The commands run in their own sessions, so only this process can stop them.
    for stop_signal in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop_signal, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
