"""Tests wait through `tests.support.waiting`, and a failed test is never retried."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
HELPER = "tests/support/waiting.py"
#: A timer of the product is named after its subject instead, such as `ROUND_TIMEOUT_S`.
DEADLINE_NAME = re.compile(r"_?((DEADLINE|LIMIT|PATIENCE|TIMEOUT|WAIT)_S|PATIENCE|TIMEOUT)")
SLEEP = re.compile(r"((time|asyncio)\.)?sleep|(threading\.)?Event\(\)\.wait|pause\.wait")
#: Only files that match are parsed, which keeps the test fast.
SUSPECT = re.compile(rf"sleep\(|(Event\(\)|pause)\.wait\(|\n(\w+, )*{DEADLINE_NAME.pattern}\b")
RETRY_PLUGIN = re.compile(r"pytest[-_](rerunfailures|retry)|\bflaky\b[\"'=<>~]|--reruns")
#: The files that may sleep in a loop, with the reason.
MAY_SLEEP = {
    "tests/examples/flower_probe/probe.py": "a Flower app, which cannot import the tests",
    "tests/site/broker/test_embedded_protocol.py": "yields to its event loop without a delay",
    "tests/support/limited_brokers.py": "delays packets",
    "tests/support/seaweedfs.py": "writes for a fixed time to warm up the server",
    "tests/upgrade/replay/cases.py": "also runs under released versions",
}


def find_private_deadlines(module: ast.Module) -> list[int]:
    """Return the lines that define a general deadline constant."""
    return [
        node.lineno
        for statement in module.body
        if isinstance(statement, ast.Assign | ast.AnnAssign)
        for node in ast.walk(statement)
        if isinstance(node, ast.Name)
        and isinstance(node.ctx, ast.Store)
        and DEADLINE_NAME.fullmatch(node.id)
    ]


def find_sleeps_in_loops(module: ast.Module) -> list[int]:
    """Return the lines that sleep inside a loop."""
    return [
        node.lineno
        for loop in ast.walk(module)
        if isinstance(loop, ast.While | ast.For)
        for node in ast.walk(loop)
        if isinstance(node, ast.Call) and SLEEP.fullmatch(ast.unparse(node.func))
    ]


def test_tests_use_the_shared_deadline_and_polling_helper() -> None:
    deadlines, sleeps = [], {}
    for path in sorted((ROOT / "tests").rglob("*.py")):
        name, source = path.relative_to(ROOT).as_posix(), path.read_text(encoding="utf-8")
        if name != HELPER and SUSPECT.search(source):
            module = ast.parse(source)
            deadlines += [f"{name}:{line}" for line in find_private_deadlines(module)]
            if lines := find_sleeps_in_loops(module):
                sleeps[name] = lines
    assert deadlines == [], f"use DEADLINE_S from {HELPER}"
    polling = {name: lines for name, lines in sleeps.items() if name not in MAY_SLEEP}
    assert polling == {}, f"use wait_until from {HELPER}"
    assert sleeps.keys() == MAY_SLEEP.keys()


@pytest.mark.parametrize(
    "source",
    [
        "DEADLINE_S = 60",
        "_WAIT_S: Final = 20.0",
        "ROUNDS, TIMEOUT_S = 12, 180.0",
        "while not done():\n    time.sleep(0.1)",
        "for _ in range(100):\n    threading.Event().wait(0.1)",
    ],
)
def test_private_deadline_or_polling_loop_is_detected(source: str) -> None:
    module = ast.parse(source)
    assert SUSPECT.search(f"\n{source}")
    assert find_private_deadlines(module) or find_sleeps_in_loops(module)


@pytest.mark.parametrize("name", ["pyproject.toml", "uv.lock", "bootstrap.py", ".ci/jobs.sh"])
def test_no_plugin_retries_failed_tests(name: str) -> None:
    """A retry would hide a race in the product. `--strict-markers` rejects a `flaky` marker."""
    assert RETRY_PLUGIN.search((ROOT / name).read_text(encoding="utf-8")) is None
