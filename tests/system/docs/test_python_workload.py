"""The tutorial on Python and JavaScript workloads, as printed except for the broker's port."""

import json
import shutil
from collections.abc import Iterator
from importlib.util import find_spec

import pytest

from tests.support.ports import free_port
from tests.support.tutorial import Tutorial
from tests.support.workload_tutorial import PAGE, build
from tests.system.install.user import User

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow]


@pytest.fixture
def tutorial(learner: User) -> Iterator[Tutorial]:
    """Start the tutorial's Roost from the installed package."""
    port = free_port()
    ports = {"-p 1883": f"-p {port}", "roost up": f"roost up --port {port}"}
    with Tutorial(PAGE, learner, ports) as tutorial, tutorial.running("up", "round start"):
        yield tutorial


@pytest.mark.skipif(
    find_spec("componentize_py") is None, reason="SKIPPED LOUDLY: componentize-py is missing"
)
@pytest.mark.thorough
def test_python_workload_runs_within_default_limits_and_reports_tracebacks(
    tutorial: Tutorial,
) -> None:
    """GUEST-005, GUEST-008."""
    build("python", tutorial.user.home)
    tutorial.run("push", "launch python", "failure", fails=True)


@pytest.mark.thorough
@pytest.mark.skipif(shutil.which("npm") is None, reason="SKIPPED LOUDLY: npm is missing")
@pytest.mark.parametrize("main", ["function main() {", "async function main() { await null;"])
def test_javascript_workload_runs_and_reports_errors(
    tutorial: Tutorial, monkeypatch: pytest.MonkeyPatch, main: str
) -> None:
    """`make test-javascript` runs this test, which downloads jco (GUEST-005, GUEST-008)."""
    source = PAGE.files["app.js"].replace("function main() {", main)
    monkeypatch.setitem(PAGE.files, "app.js", source)
    build("javascript", tutorial.user.home)
    tutorial.run("launch javascript")
    printed = tutorial.user.run(tutorial.command("push") + tutorial.command("failure"), code=1)
    state = json.loads(tutorial.user.run("roost task show means-2 --json", code=None))
    assert "not a temperature: warm" in state["stderr_tail"], printed
